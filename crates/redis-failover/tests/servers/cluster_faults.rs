//! The leader exits or is stopped at each recorded step of a failover.
//!
//! Each step is in the record before it is carried out, so the next leader knows exactly how far
//! the last one can have come. It asks the candidate for its role, and continues. It promotes no
//! other server, because the epoch belongs to *this* candidate. A leader that resumes sees by its
//! own clock that its lease has expired, so it sends nothing, regardless of its progress.

use crate::common;

use common::scenario::{SCENES_MAX, holds, times_told};
use common::together::{
    assert_complete, assert_promoted_once, came_to_fault, guard_by_with_faulty_leader, holds_quiet,
    wait_until_settled,
};
use common::{Agree, Cluster, Group, PATIENCE, Server, ServerKind};

/// The scenario for one fault point.
struct Scene {
    point: &'static str,
    group: Group,
    name: String,
    cluster: Cluster,
    broken: usize,
}

/// Kills a master, and waits until the leader reaches this point.
fn break_at(agree: Agree, point: &'static str, how: &str) -> Scene {
    let scenes = (0..SCENES_MAX).map(|_| set(agree, point, how));
    scenes.into_iter().find(Scene::has_broken).expect("the faulty node leads when the master dies")
}

fn set(agree: Agree, point: &'static str, how: &str) -> Scene {
    let mut group = Group::start(ServerKind::Redis, 2);
    let name = group.master.addr();
    let fault = format!("{point}={how}");
    let (cluster, broken) = guard_by_with_faulty_leader(agree, &group, &[], &fault);
    group.wait_in_step();
    group.master.kill9();
    Scene { point, group, name, cluster, broken }
}

impl Scene {
    /// Whether the faulty node reached its fault point, and no other node had become the leader
    /// before.
    fn has_broken(&self) -> bool {
        came_to_fault(&self.cluster, self.broken, self.point, &self.name)
    }

    fn replicas(&self) -> Vec<&Server> {
        self.group.replicas.iter().collect()
    }

    /// Waits until the other nodes have finished the failover, or run a new one if none was begun.
    /// Returns the new master.
    fn wait_until_the_heir_has_ended_it(&self) -> String {
        let entry = self.cluster.wait_for_failover(&self.name);
        let new = entry["new_master"].as_str().expect("there is one").to_owned();
        assert_complete(&entry, (&self.name, &new, 1), self.cluster.id(self.broken));
        // A failover can only be resumed after its decision was committed.
        let decided_by = self.cluster.number_of(entry["leader"].as_str().expect("there is one"));
        let is_decided = self.point != "before-decision-commit";
        assert_eq!(decided_by == Some(self.broken), is_decided, "{entry:#}");
        wait_until_settled(&self.cluster, &self.name, &self.replicas(), &new);
        assert_promoted_once(&self.replicas(), &new);
        new
    }

    /// Checks that nothing changes when all nodes and servers are back.
    fn end(mut self, new: &str) {
        self.group.master.restart();
        let all: Vec<&Server> = self.group.servers().collect();
        wait_until_settled(&self.cluster, &self.name, &all, new);
        self.cluster.wait_for_failover(&self.name);
        self.cluster.leader_of_all();
        assert_promoted_once(&self.replicas(), new);
        holds_quiet(&self.cluster, &self.name, new, 1, 1);
    }
}

fn ends_at(agree: Agree, point: &'static str) {
    let mut scene = break_at(agree, point, "exit");
    let status = scene.cluster.wait_for_end(scene.broken);
    assert_eq!(status.code(), Some(1), "{point}");
    let new = scene.wait_until_the_heir_has_ended_it();
    scene.cluster.clear_fault(scene.broken);
    scene.cluster.start(scene.broken);
    scene.end(&new);
}

fn stops_at(agree: Agree, point: &'static str) {
    let mut scene = break_at(agree, point, "stop");
    scene.cluster.wait_until_frozen(scene.broken);
    let new = scene.wait_until_the_heir_has_ended_it();
    let told: Vec<u64> = scene.replicas().into_iter().map(times_told).collect();
    scene.cluster.thaw(scene.broken);
    // The old leader was between two steps, and must not carry out the next one.
    let replicas = scene.replicas();
    holds("it tells nobody anything", || {
        replicas.iter().zip(&told).all(|(replica, told)| times_told(replica) == *told)
    });
    scene.cluster.wait_masters(&[&new], PATIENCE);
    scene.end(&new);
}

/// Runs the external brokers in parallel, because each run mostly waits for its lease.
fn on_each_external(play: fn(Agree, &'static str), point: &'static str) {
    common::store::on_each_external(|agree| play(agree, point));
}

macro_rules! at_each_point {
    ($($name:ident: $point:literal,)*) => {
        mod a_leader_that_ends {
            $(#[test] fn $name() { super::ends_at(super::Agree::Raft, $point); })*
        }
        mod a_leader_that_stops_and_wakes_up_later {
            $(#[test] fn $name() { super::stops_at(super::Agree::Raft, $point); })*
        }
        mod a_leader_in_a_store_that_ends {
            $(#[test] fn $name() { super::on_each_external(super::ends_at, $point); })*
        }
        mod a_leader_in_a_store_that_stops_and_wakes_up_later {
            $(#[test] fn $name() { super::on_each_external(super::stops_at, $point); })*
        }
    };
}

at_each_point! {
    before_the_decision_is_committed: "before-decision-commit",
    after_the_decision_is_committed: "after-decision-commit",
    before_it_promotes: "before-promote-send",
    after_it_sent_the_promotion: "after-promote-send",
    after_it_saw_the_candidate_promoted: "after-promote-verify",
    before_the_result_is_committed: "before-result-commit",
    after_the_result_is_committed: "after-result-commit",
    before_it_repoints: "before-repoint",
    after_it_repointed_the_first: "after-first-repoint",
    before_the_end_is_committed: "before-done-commit",
}
