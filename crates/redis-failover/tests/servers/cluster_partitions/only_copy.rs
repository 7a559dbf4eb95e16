//! One server has data that the recorded master lacks. They survive the next change of master.

use super::*;

impl Stage {
    fn wait_until_said(&self, words: &str) {
        self.cluster.node(self.cluster.leader()).wait_for(&self.name, PATIENCE, |view| {
            let why = view["diagnosis"]["not_acting_because"].as_str().unwrap_or_default();
            view["status"] == "active" && why.contains(words)
        });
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

fn fill(server: &Server, keys: &str) {
    server.cmd(&["EVAL", "for i = 1, ARGV[1] do redis.call('SET', i, i) end", "0", keys]);
}

#[test]
fn the_copy_of_an_empty_master_is_not_promoted_while_the_replica_with_the_data_is_not_eligible() {
    // A replica writes no dump, so each master restarts empty.
    let options =
        Options::new().set("repl-ping-replica-period", "1").set("repl-diskless-load", "swapdb");
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &options, &[]) else { return };
    fill(&stage.group.master, "1000");
    stage.group.wait_in_step();
    for _ in 0..3 {
        stage.request("pause", "");
        stage.group.replicas[0].cmd(&["CONFIG", "SET", "replica-priority", "0"]);
        stage.group.master.kill9();
        stage.network.cut(stage.master_host(), stage.replica_host(0));
        stage.group.master.restart();
        fill(&stage.group.master, "50");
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
        stage.end_round("1000");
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

        stage.request("failover", &format!(r#"{{"to":"{interim}","force":true}}"#));
        stage.end_round(key);
    }
}
