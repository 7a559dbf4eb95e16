//! Who leads a Raft cluster during and after a partition.

use super::*;

#[test]
fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    // The time-outs are so long that a busy host causes no election.
    let args = ["-raft_election_min_ms=1000", "-raft_election_max_ms=2000"];
    let Some(stage) = Stage::set_with(Agree::Raft, 3, 1, &Options::new(), &args) else { return };
    let Stage { cluster, network, .. } = &stage;
    let term = |node| {
        let view = cluster.node(node).get("/v1/cluster").json;
        view["term"].as_u64().expect("Raft has terms")
    };
    let (leader, follower) = (cluster.leader_of_all(), cluster.follower());
    let before = term(leader);
    for lost in [stage.others(&[follower]), vec![leader]] {
        let (own, lost) = (stage.node_host(follower), stage.node_hosts(&lost));
        lost.iter().for_each(|other| network.cut(own, other));
        wait_until("it has no leader", PATIENCE, || {
            cluster.named_by(follower).is_none().then_some(())
        });
        holds_for(CUT, "it starts no election", || term(follower) == before);
        lost.iter().for_each(|other| network.heal(own, other));
        assert_eq!((cluster.leader_of_all(), term(leader)), (leader, before));
    }
}

#[test]
fn a_leader_without_a_majority_does_not_keep_the_last_voter_from_the_others() {
    let Some(mut stage) = Stage::set(5, 1) else { return };
    let leader = stage.cluster.leader_of_all();
    let [dead, one, other, between] = stage.others(&[leader])[..] else { panic!("five nodes") };
    stage.cluster.kill9(dead);
    for lost in stage.node_hosts(&[one, other]) {
        stage.network.cut(stage.node_host(leader), lost);
    }
    stage.group.master.kill9();
    let replica = stage.group.replicas[0].addr();
    wait_until("the master is replaced", PATIENCE, || {
        stage.cluster.masters(between).contains(&replica).then_some(())
    });
}
