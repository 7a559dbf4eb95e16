//! The leader does not reach a server, and acts on it through another node.

use super::*;

/// The leader cannot reach the only candidate, but its peers can. It uses their reports, and sends
/// the command through one of them, which checks the term against its own.
#[test]
fn a_leader_that_does_not_reach_the_candidate_promotes_it_through_a_peer() {
    common::store::on_each_broker(promotes_through_a_peer);
}

fn promotes_through_a_peer(agree: Agree) {
    let Some(mut stage) = Stage::set_by(agree, 3, 1) else { return };
    let leader = stage.cluster.leader();
    let candidate = stage.group.replicas[0].addr();
    stage.network.cut(stage.node_host(leader), stage.replica_host(0));
    stage.wait_for_state(leader, &candidate, "down");
    stage.group.master.kill9();
    stage.cluster.wait_masters(&[&candidate], PATIENCE);
    stage.group.replicas[0].wait_for_role("master");
    assert_promoted_once(&stage.replicas(), &candidate);
    stage.network.heal(stage.node_host(leader), stage.replica_host(0));
    let entry = stage.cluster.wait_for_failover(&stage.name);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &1.into()), "{entry:#}");
    wait_until_settled(&stage.cluster, &stage.name, &stage.replicas(), &candidate);
    holds_quiet(&stage.cluster, &stage.name, &candidate, 1, 1);
}

#[test]
fn a_leader_that_reaches_no_replica_saves_the_data_of_a_master_that_restarts_empty() {
    // The master is back before it counts as down, and waits before it sends its empty copy.
    let options = Options::new().set("repl-diskless-sync-delay", "5");
    let args = ["-max_down_time=3", "-crash_down_time=3"];
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 1, &options, &args) else { return };
    let mut hosts = [stage.replica_host(0).clone(), stage.master_host().clone()];
    for round in 1..=3 {
        let leader = stage.cluster.leader();
        let new = stage.group.replicas[0].addr();
        stage.group.master.cmd(&["INCR", "kept"]);
        stage.group.wait_in_step();
        stage.network.cut(stage.node_host(leader), &hosts[0]);
        stage.wait_for_state(leader, &new, "down");
        stage.group.master.kill9();
        stage.group.master.restart();
        stage.cluster.wait_masters(&[&new], PATIENCE);
        let entry = stage.wait_for_failover_at(leader);
        assert_eq!(entry["cause"], "MasterRestartedEmpty", "{entry:#}");
        stage.network.heal(stage.node_host(leader), &hosts[0]);
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        assert_eq!(stage.group.master.cmd(&["GET", "kept"]), round.to_string());
        holds_quiet(&stage.cluster, &stage.name, &new, round as u64, round);
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
        hosts.reverse();
    }
}

#[test]
fn a_leader_that_does_not_reach_the_old_master_demotes_it_through_a_peer() {
    let Some(mut stage) = Stage::set(3, 1) else { return };
    let leader = stage.cluster.leader();
    let new = stage.group.replicas[0].addr();
    stage.network.cut(stage.node_host(leader), stage.master_host());
    stage.wait_for_state(leader, &stage.name, "down");
    stage.group.master.kill9();
    stage.cluster.wait_masters(&[&new], PATIENCE);
    stage.group.master.restart();
    stage.group.master.wait_for_role("slave");
    stage.network.heal(stage.node_host(leader), stage.master_host());
    let servers: Vec<&Server> = stage.group.servers().collect();
    wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
}

#[test]
fn a_candidate_that_refuses_a_relayed_promotion_is_not_tried_in_a_loop() {
    // A refusal that comes too late on a busy machine leaves the outcome unknown, and that halts the group.
    let args = ["-command_timeout_ms=1000", "-raft_election_max_ms=1400"];
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 1, &Options::new(), &args) else {
        return;
    };
    let mut hosts = [stage.replica_host(0).clone(), stage.master_host().clone()];
    for _ in 0..3 {
        let leader = stage.cluster.leader();
        let new = stage.group.replicas[0].addr();
        let epoch = |stage: &Stage| stage.view(leader)["epoch"].as_u64().expect("a number");
        let before = epoch(&stage);
        stage.group.replicas[0].cmd(&["ACL", "SETUSER", "default", "-replicaof", "-slaveof"]);
        stage.network.cut(stage.node_host(leader), &hosts[0]);
        stage.wait_for_state(leader, &new, "down");
        stage.group.master.kill9();
        wait_until("a failover is tried", PATIENCE, || (epoch(&stage) > before).then_some(()));
        holds_for(CUT, "it is tried only a few times", || epoch(&stage) < before + 10);
        stage.group.replicas[0].cmd(&["ACL", "SETUSER", "default", "+@all"]);
        stage.cluster.wait_masters(&[&new], PATIENCE);
        stage.network.heal(stage.node_host(leader), &hosts[0]);
        stage.group.master.restart();
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
        hosts.reverse();
    }
}

#[test]
fn the_most_advanced_replica_is_promoted_although_the_leader_has_only_just_lost_it() {
    let args = ["-check_interval=1000", "-max_down_time=3"];
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &Options::new(), &args) else {
        return;
    };
    let mut hosts = [stage.replica_host(0).clone(), stage.master_host().clone()];
    for round in 1..=3 {
        let leader = stage.cluster.leader();
        let new = stage.group.replicas[0].addr();
        stage.network.cut(&hosts[1], stage.replica_host(1));
        stage.group.replicas[1].cmd(&["CLIENT", "KILL", "TYPE", "master"]);
        stage.group.master.cmd(&["INCR", "kept"]);
        wait_until("one replica has the write", PATIENCE, || {
            (stage.group.replicas[0].cmd(&["GET", "kept"]) == round.to_string()).then_some(())
        });
        stage.network.cut(stage.node_host(leader), &hosts[0]);
        stage.group.master.kill9();
        stage.cluster.wait_masters(&[&new], PATIENCE);
        stage.network.heal(stage.node_host(leader), &hosts[0]);
        stage.network.heal(&hosts[1], stage.replica_host(1));
        stage.group.master.restart();
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        assert_eq!(stage.group.replicas[1].cmd(&["GET", "kept"]), round.to_string());
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
        hosts.reverse();
    }
}

#[test]
fn a_crash_that_only_the_other_nodes_see_does_not_wait_for_the_cooldown() {
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 1, &Options::new(), &["-cooldown=300"])
    else {
        return;
    };
    let mut hosts = [stage.master_host().clone(), stage.replica_host(0).clone()];
    for _ in 0..3 {
        let leader = stage.cluster.leader();
        let new = stage.group.replicas[0].addr();
        stage.network.cut(stage.node_host(leader), &hosts[0]);
        stage.wait_for_state(leader, &stage.group.master.addr(), "down");
        stage.group.master.kill9();
        stage.cluster.wait_masters(&[&new], PATIENCE);
        stage.network.heal(stage.node_host(leader), &hosts[0]);
        stage.group.master.restart();
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
        hosts.reverse();
    }
}

#[test]
fn a_switch_by_hand_is_adopted_whichever_of_the_two_servers_the_leader_does_not_reach() {
    let Some(mut stage) = Stage::set(3, 1) else { return };
    let (unreached, host) = (stage.group.replicas[0].addr(), stage.replica_host(0).clone());
    for _ in 0..4 {
        let leader = stage.cluster.leader();
        let new = stage.group.replicas[0].addr();
        stage.network.cut(stage.node_host(leader), &host);
        stage.wait_for_state(leader, &unreached, "down");
        stage.group.replicas[0].promote_by_hand();
        stage.group.master.replica_of(&stage.group.replicas[0]);
        stage.cluster.wait_masters(&[&new], PATIENCE);
        stage.network.heal(stage.node_host(leader), &host);
        let servers: Vec<&Server> = stage.group.servers().collect();
        wait_until_settled(&stage.cluster, &stage.name, &servers, &new);
        std::mem::swap(&mut stage.group.master, &mut stage.group.replicas[0]);
    }
}

#[test]
fn a_replica_that_was_detached_during_a_pause_does_not_replace_a_master_that_peers_reach() {
    let Some(stage) = Stage::set(3, 1) else { return };
    let (master, replica) = (&stage.group.master, &stage.group.replicas[0]);
    for _ in 0..3 {
        let leader = stage.cluster.leader();
        let set_status = |request: &str, status: &str| {
            let node = stage.cluster.node(leader);
            node.post(&format!("/v1/groups/{}/{request}", stage.name), "");
            node.wait_for(&stage.name, PATIENCE, |view| view["status"] == status)
        };
        set_status("pause", "paused");
        stage.network.cut(stage.node_host(leader), stage.master_host());
        stage.wait_for_state(leader, &stage.name, "down");
        replica.promote_by_hand();
        set_status("resume", "active");
        holds_for(CUT, "the master stays", || stage.view(leader)["epoch"] == 0);
        replica.replica_of(master);
        stage.network.heal(stage.node_host(leader), stage.master_host());
        wait_until_settled(&stage.cluster, &stage.name, &[master, replica], &master.addr());
    }
}

#[test]
fn an_old_master_follows_an_unreached_successor_that_was_empty_when_the_nodes_started() {
    let Some(mut stage) = Stage::set(3, 1) else { return };
    let leader = stage.cluster.leader();
    let new = stage.group.replicas[0].addr();
    stage.group.master.fill(5000);
    stage.group.master.save();
    stage.group.wait_in_step();
    stage.network.cut(stage.node_host(leader), stage.replica_host(0));
    stage.wait_for_state(leader, &new, "down");
    stage.group.master.kill9();
    stage.cluster.wait_masters(&[&new], PATIENCE);
    stage.group.master.restart();
    stage.group.master.wait_for_link(&stage.group.replicas[0]);
}
