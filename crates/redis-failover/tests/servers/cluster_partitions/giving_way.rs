//! A repair needs a server that only the leader does not reach, so another node leads.

use super::*;

#[test]
fn a_replica_that_the_leader_does_not_reach_follows_the_new_master() {
    common::store::on_each_broker(|agree| {
        let Some(mut stage) = Stage::set_by(agree, 3, 2) else { return };
        let leader = stage.cluster.leader();
        stage.network.cut(stage.node_host(leader), stage.replica_host(1));
        stage.wait_for_state(leader, &stage.group.replicas[1].addr(), "down");
        stage.group.master.kill9();
        stage.wait_for_failover_at(leader);
        wait_until("the other replica follows", PATIENCE, || {
            let view = stage.view(stage.others(&[leader])[0]);
            let mut instances = view["instances"].as_array()?.iter();
            // Until this node has read the new master, a link may be one to the old master.
            instances.next().filter(|it| it["addr"] != stage.name && it["role"] == "master")?;
            instances.any(|it| it["link"] == "up" && it["lag_bytes"] == 0).then_some(())
        });
    });
}

#[test]
fn a_new_group_is_guarded_although_the_leader_does_not_reach_its_master() {
    common::store::on_each_broker(|agree| {
        let Some(stage) = Stage::set_by(agree, 3, 1) else { return };
        let on = |host| Options::new().on(host);
        let added = Group::start_each(
            ServerKind::Redis,
            &on(stage.master_host()),
            &[on(stage.replica_host(0))],
        );
        let (leader, name) = (stage.cluster.leader(), added.master.addr());
        stage.network.cut(stage.node_host(leader), stage.master_host());
        let follower = stage.others(&[leader])[0];
        register(&stage.cluster, follower, &name);
        stage.cluster.node(follower).wait_until_healthy(&name, &added.addrs());
    });
}

#[test]
fn a_master_that_the_leader_does_not_reach_is_unfenced_when_its_last_replica_is_gone() {
    let args = ["-fencing=min-replicas"];
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 1, &Options::new(), &args) else {
        return;
    };
    for _ in 0..3 {
        let leader = stage.cluster.leader_of_all();
        let wait_for_fence = |stage: &Stage, replicas: u64| {
            let follower = stage.cluster.node(stage.others(&[leader])[0]);
            follower
                .wait_for(&stage.name, PATIENCE, |view| view["fencing"]["min_replicas"] == replicas)
        };
        wait_for_fence(&stage, 1);
        stage.network.cut(stage.node_host(leader), stage.master_host());
        stage.wait_for_state(leader, &stage.name, "down");
        stage.group.replicas[0].kill9();
        assert_eq!(wait_for_fence(&stage, 0)["epoch"], 0);
        stage.network.heal(stage.node_host(leader), stage.master_host());
        stage.group.replicas[0].restart();
    }
}

#[test]
fn the_data_are_saved_if_the_master_restarts_empty_and_refuses_the_login_of_the_leader() {
    common::store::on_each_broker(|agree| {
        let (mut cluster, mut options) = (Cluster::plan_by(agree, 3), Options::new());
        for node in 0..3 {
            options = options.user(&format!("node{node}"), "on >secret ~* &* +@all");
            cluster.set_for(node, &format!("-redis_user=node{node}"));
            cluster.set_env(node, "REDIS_FAILOVER_REDIS_PASSWORD", "secret");
        }
        let mut group = Group::start_with(ServerKind::Redis, 1, &options);
        group.master.fill(500);
        let keys = group.master.cmd(&["DBSIZE"]);
        let cluster = start_guard(cluster, &group, &["-crash_down_time=5", "-max_down_time=5"]);
        // Its open connection keeps working.
        group.master.cmd(&["ACL", "SETUSER", &format!("node{}", cluster.leader_of_all()), "off"]);
        group.master.cmd(&["CONFIG", "SET", "repl-diskless-sync-delay", "15"]);
        group.master.cmd(&["CONFIG", "REWRITE"]);
        group.master.kill9();
        group.master.restart();
        assert_eq!(
            cluster.wait_for_failover(&group.master.addr())["cause"],
            "MasterRestartedEmpty"
        );
        assert_eq!(group.replicas[0].cmd(&["DBSIZE"]), keys);
    });
}
