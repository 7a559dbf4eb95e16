//! Nodes and servers that are paused for a while, and then continue as if nothing had happened.
//!
//! A stopped process does not know that it was stopped. A follower must not vote with its old view,
//! and a leader must not act on its old leadership. A server executes the commands that wait in its
//! socket.

use crate::common;

use std::time::Duration;

use serde_json::Value;

use common::scenario::{holds_for, play, times_told, wait_for_entry};
use common::together::{
    QUIET, assert_complete, assert_promoted_once, came_to_fault, guard, guard_by,
    guard_with_faulty_leader, holds_quiet, holds_quiet_for, wait_until_settled,
};
use common::{Agree, Group, Options, PATIENCE, Server, ServerKind, Writer};

/// Longer than `max_down_time`, the lease and any election.
const STOPPED: Duration = Duration::from_secs(5);
/// How long a client may see two masters. One probe cycle takes a fiftieth of this, but a busy
/// machine may stall for a second.
const BOTH_MAX: Duration = Duration::from_secs(5);

/// The group is healthy, so nothing may be done to it. A paused node has had no answer from the
/// servers for five seconds, and must not count that as their silence.
#[test]
fn paused_nodes_start_no_failover_of_a_healthy_group() {
    common::store::on_each_broker(stand_still_between_failovers);
}

fn stand_still_between_failovers(agree: Agree) {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut cluster = guard_by(agree, &group, &[]);
    let follower = cluster.follower();
    cluster.freeze(follower);
    holds_quiet_for(STOPPED, &cluster, &name, &name, 0, 0);
    cluster.thaw(follower);
    holds_quiet(&cluster, &name, &name, 0, 0);

    let leader = cluster.leader_of_all();
    cluster.freeze(leader);
    let heir = cluster.leader();
    assert_ne!(heir, leader);
    holds_quiet_for(STOPPED, &cluster, &name, &name, 0, 0);
    cluster.thaw(leader);
    holds_quiet(&cluster, &name, &name, 0, 0);
    cluster.leader_of_all();
    assert!(group.servers().all(|server| times_told(server) == 0), "nobody was told anything");

    // The nodes can still perform a failover.
    group.master.kill9();
    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    wait_until_settled(&cluster, &name, &group.replicas.iter().collect::<Vec<_>>(), &new);
    holds_quiet(&cluster, &name, &new, 1, 1);
}

/// The whole failover happens while a follower is paused. The follower learns of the new master
/// from the others, and its old view is ignored.
#[test]
fn a_follower_that_is_paused_during_a_failover_learns_of_it() {
    play(follower_stands_still);
}

fn follower_stands_still() -> bool {
    // No delay before the promotion is sent, because the promotion would then come close to its
    // timeout.
    let slowly = [
        "before-decision-commit",
        "after-decision-commit",
        "after-promote-send",
        "after-promote-verify",
        "before-result-commit",
        "after-result-commit",
        "before-repoint",
        "after-first-repoint",
        "before-done-commit",
    ]
    .map(|point| format!("{point}=sleep:100"));
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let (mut cluster, leader) = guard_with_faulty_leader(&group, &[], &slowly.join(","));
    group.wait_in_step();
    let follower = cluster.follower();
    group.master.kill9();
    if !came_to_fault(&cluster, leader, "before-decision-commit", &name) {
        return false;
    }
    let frozen_at = cluster.freeze(follower);
    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    assert_complete(&entry, (&name, &new, 1), "nobody");
    let left = STOPPED.saturating_sub(frozen_at.elapsed());
    holds_quiet_for(left, &cluster, &name, &new, 1, 1);
    cluster.thaw(follower);
    cluster.wait_masters(&[&new], PATIENCE);
    cluster.wait_for_failover(&name);
    let replicas: Vec<&Server> = group.replicas.iter().collect();
    wait_until_settled(&cluster, &name, &replicas, &new);
    assert_promoted_once(&replicas, &new);
    holds_quiet(&cluster, &name, &new, 1, 1);
    true
}

/// The leader is paused from the moment when the master dies. The others no longer hear from it,
/// and first elect a new leader. When the old leader resumes, it must not carry out its pending
/// actions.
#[test]
fn a_leader_paused_when_the_master_dies_is_replaced_and_does_not_act_later() {
    common::store::on_each_broker(stand_still_when_the_master_dies);
}

fn stand_still_when_the_master_dies(agree: Agree) {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut cluster = guard_by(agree, &group, &[]);
    let leader = cluster.leader_of_all();
    let frozen_id = cluster.id(leader).to_owned();
    group.master.process().signal(rustix::process::Signal::KILL);
    let frozen_at = cluster.freeze(leader);
    group.master.kill9();
    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    // The leader may have finished between the two signals.
    let is_resumed = common::scenario::step_names(&entry).contains(&"resumed_by");
    assert_complete(&entry, (&name, &new, 1), if is_resumed { &frozen_id } else { "nobody" });
    let replicas: Vec<&Server> = group.replicas.iter().collect();
    wait_until_settled(&cluster, &name, &replicas, &new);
    let left = STOPPED.saturating_sub(frozen_at.elapsed());
    holds_quiet_for(left, &cluster, &name, &new, 1, 1);
    let told: Vec<u64> = group.replicas.iter().map(times_told).collect();
    cluster.thaw(leader);
    holds_for(QUIET, "it tells nobody anything", || {
        group.replicas.iter().zip(&told).all(|(replica, told)| times_told(replica) == *told)
    });
    cluster.wait_for_failover(&name);
    assert_promoted_once(&replicas, &new);
    holds_quiet(&cluster, &name, &new, 1, 1);
}

/// A follower is paused, and the master dies before it resumes. The other two nodes are a majority.
/// The follower resumes while the failover may still be running, and is asked for a new vote.
#[test]
fn a_follower_that_wakes_up_right_after_the_master_died_disturbs_nothing() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    cluster.leader_of_all();
    let follower = cluster.follower();
    cluster.freeze(follower);
    holds_quiet_for(STOPPED, &cluster, &name, &name, 0, 0);
    group.master.kill9();
    cluster.thaw(follower);
    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    let replicas: Vec<&Server> = group.replicas.iter().collect();
    wait_until_settled(&cluster, &name, &replicas, &new);
    assert_promoted_once(&replicas, &new);
    holds_quiet(&cluster, &name, &new, 1, 1);
}

/// The candidate stops answering while its promotion is in flight (the delay before the command is
/// shorter than its timeout). It may be promoted now, later or never. After `promote_timeout`, a
/// separate decision abandons it, and gives the next candidate a new epoch. If it executes the old
/// command later, it is demoted at the next probe, because the record names another master.
#[test]
fn a_candidate_that_hangs_during_its_promotion_is_abandoned_and_later_demoted() {
    play(stops_under_its_promotion);
}

/// Returns whether the candidate stopped between its last probe and its promotion.
fn stops_under_its_promotion() -> bool {
    let options = ["1", "100", "100"].map(|at| Options::new().set("replica-priority", at));
    let mut group = Group::start_each(ServerKind::Redis, &Options::new(), &options);
    let name = group.master.addr();
    let lost = group.replicas[0].addr();
    let (cluster, leader) = guard_with_faulty_leader(&group, &[], "before-promote-send=sleep:150");
    group.wait_in_step();
    let mut writer = Writer::start_on(group.replicas.iter());
    group.master.kill9();
    if !came_to_fault(&cluster, leader, "before-promote-send", &name) {
        return false;
    }
    group.replicas[0].stop();

    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    let steps = entry["steps"].as_array().expect("the steps are a list");
    let is_unknown = |step: &Value| {
        step["note"].as_str().is_some_and(|why| why.contains("it did not confirm in time"))
    };
    let Some(given_up) = steps.iter().find(|step| step["name"] == "failed" && is_unknown(step))
    else {
        return false;
    };
    assert_eq!(given_up["addr"], *lost, "{entry:#}");
    assert_ne!(new, lost);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()), "{entry:#}");
    writer.wait_for_write(&new);

    let woken_at = group.replicas[0].cont();
    wait_until_settled(&cluster, &name, &group.replicas.iter().collect::<Vec<_>>(), &new);
    if group.replicas[0].times_promoted() == 0 {
        // The leader resumed after the command's deadline, and correctly did not send it.
        return false;
    }
    wait_for_entry(cluster.node(cluster.leader()), &name, ("demotion", &lost, "done"));
    writer.stop();
    if let Some(last) = writer.acknowledged_after(&lost, woken_at).last() {
        let both = last.answered_at - woken_at;
        assert!(both < BOTH_MAX, "two masters took writes for {both:?}");
    }
    group.master.restart();
    wait_until_settled(&cluster, &name, &group.servers().collect::<Vec<_>>(), &new);
    holds_quiet(&cluster, &name, &new, 2, 1);
    true
}
