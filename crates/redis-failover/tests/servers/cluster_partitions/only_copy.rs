//! One server has data that the recorded master lacks. They survive the next change of master.

use super::*;
use crate::common::scenario::force_failover;

impl Stage {
    fn wait_until_said(&self, words: &str) {
        self.cluster.node(self.cluster.leader()).wait_until_said(&self.name, words);
    }

    fn force_failover(&self, to: &str) -> Value {
        force_failover(self.cluster.node(self.cluster.leader()), &self.name, to)
    }

    /// Waits until all servers follow the first replica, and have this key. It is the master of the next round.
    fn end_round(&mut self, key: &str) {
        std::mem::swap(&mut self.group.master, &mut self.group.replicas[0]);
        let servers: Vec<&Server> = self.group.servers().collect();
        wait_until_settled(&self.cluster, &self.name, &servers, &self.group.master.addr());
        for server in servers {
            assert_eq!(server.cmd(&["EXISTS", key]), "1", "{key} on {}", server.addr());
        }
    }
}

#[test]
fn the_copy_of_an_empty_master_is_not_promoted_while_the_replica_with_the_data_is_not_eligible() {
    // A replica writes no dump, so each master restarts empty.
    let options =
        Options::new().set("repl-ping-replica-period", "1").set("repl-diskless-load", "swapdb");
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &options, &[]) else { return };
    stage.group.master.fill(1000);
    stage.group.wait_in_step();
    for _ in 0..3 {
        stage.request("pause", "");
        stage.group.replicas[0].cmd(&["CONFIG", "SET", "replica-priority", "0"]);
        stage.group.master.kill9();
        stage.network.cut(stage.master_host(), stage.replica_host(0));
        stage.group.master.restart();
        stage.group.master.fill(50);
        wait_until("the other replica has copied the empty master", PATIENCE, || {
            stage.group.replicas[1].try_cmd(&["DBSIZE"]).ok().filter(|keys| keys == "50")
        });
        stage.request("resume", "");
        stage.wait_until_said("restarted with less data");
        stage.group.master.kill9();
        stage.wait_until_said("far less data than another replica");

        stage.group.replicas[0].cmd(&["CONFIG", "SET", "replica-priority", "100"]);
        stage.cluster.wait_masters(&[&stage.group.replicas[0].addr()], PATIENCE);
        stage.network.heal(stage.master_host(), stage.replica_host(0));
        stage.group.master.restart();
        stage.end_round("key:1000");
    }
}

/// From the second round on it is an earlier master. Without a file for its role, that is expected to return as a master.
#[test]
fn a_replica_that_was_promoted_by_hand_keeps_its_writes_through_a_switchover() {
    let options = Options::new().set("repl-ping-replica-period", "1").without_config();
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &options, &[]) else { return };
    for key in ["one", "two", "three"] {
        let [interim, other] = [0, 1].map(|at| stage.group.replicas[at].addr());
        stage.request("pause", "");
        stage.group.master.stop();
        stage.group.replicas[0].promote_by_hand();
        stage.group.replicas[0].cmd(&["SET", key, "written"]);
        for node in 0..stage.nodes {
            stage.cluster.node(node).wait_for(&stage.name, PATIENCE, |view| {
                let master = instance(view, &stage.group.master.addr());
                master.is_some_and(|seen| seen["state"] == "down")
                    && instance(view, &interim).is_some_and(|seen| seen["role"] == "master")
            });
        }
        stage.group.master.cont();
        stage.wait_for_state(stage.cluster.leader(), &stage.group.master.addr(), "up");
        stage.request("resume", "");
        stage.wait_until_said("writes that no other instance has");
        stage.request("switchover", &format!(r#"{{"to":"{other}","timeout_ms":10000}}"#));
        stage.cluster.wait_masters(&[&other], PATIENCE);
        stage.wait_until_said("writes that no other instance has");

        stage.force_failover(&interim);
        stage.end_round(key);
    }
}

#[test]
fn a_forced_failover_to_an_empty_replica_can_be_taken_back_after_clients_have_written() {
    let options = Options::new().set("repl-diskless-load", "swapdb");
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 1, &options, &[]) else { return };
    let leader = stage.cluster.leader();
    for round in 1..=3 {
        let (full, empty) = (stage.group.master.addr(), stage.group.replicas[0].addr());
        stage.group.master.fill(10_000);
        stage.network.cut(stage.master_host(), stage.replica_host(0));
        stage.group.replicas[0].kill9();
        stage.wait_for_state(leader, &empty, "down");
        stage.group.replicas[0].restart();
        stage.wait_for_state(leader, &empty, "up");
        let answer = stage.force_failover(&empty).to_string();
        assert!(answer.contains("clients will not find their data"), "{answer}");
        stage.network.heal(stage.master_host(), stage.replica_host(0));

        stage.group.replicas[0].fill(round * 1_000);
        // A node counts the keys of a server when it connects.
        stage.group.replicas[0].cmd(&["CLIENT", "KILL", "TYPE", "normal"]);
        stage.wait_until_said(&format!("more than {}", round * 1_000));
        stage.force_failover(&full);
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &full);
        assert_eq!(stage.group.replicas[0].cmd(&["GET", "key:10000"]), "10000");
    }
}
