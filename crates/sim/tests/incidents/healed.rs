//! A partition ends. Each node notices that for each path at another moment.

use crate::incident::*;

fn all_places(run: &Incident) -> Vec<Place> {
    (0..run.nodes()).map(Place::Node).chain((0..3).map(Place::Server)).collect()
}

fn cut_between(run: &mut Incident, some: &[Place], others: &[Place]) {
    for one in some {
        others.iter().filter(|other| *other != one).for_each(|other| run.cut(*one, *other));
    }
}

fn heal_among(run: &mut Incident, places: &[Place]) {
    for one in places {
        for other in places {
            run.inject(Fault::Heal(*one, *other));
        }
    }
}

fn heal_all_but_the_master(run: &mut Incident) {
    let mut places = all_places(run);
    places.retain(|place| *place != Place::Server(0));
    heal_among(run, &places);
}

/// Ends the outage after this time. A real host repeats a lost connection attempt only after a second.
fn assert_master_outlasts(run: &mut Incident, outage: Duration) {
    run.run_for(outage);
    heal_all_but_the_master(run);
    run.run_for(SECOND);
    heal_among(run, &all_places(run));
    run.run_for(SECOND * 10);
    assert_eq!((run.recorded(), run.entry().epoch), (0, 0));
}

#[test]
fn the_master_stays_after_an_outage_of_the_whole_network() {
    for tenths in [60, 203, 207, 700] {
        play(&Servers::ALL, |run| {
            let all = all_places(run);
            cut_between(run, &all, &all);
            assert_master_outlasts(run, SECOND / 10 * tenths);
        });
    }
}

#[test]
fn a_node_that_is_back_does_not_complete_the_quorum_against_a_master_that_is_back_too() {
    play_in_cluster(&Servers::ALL, |run| {
        let follower = Place::Node((run.leader().expect("a node leads") + 1) % 3);
        run.cut_leader_from(0);
        (1..3).for_each(|replica| run.cut(Place::Server(0), Place::Server(replica)));
        let rest: Vec<Place> = (0..3).map(Place::Node).chain([Place::Server(0)]).collect();
        cut_between(run, &[follower], &rest);
        assert_master_outlasts(run, SECOND * 20);
    });
}

#[test]
fn a_master_that_does_not_come_back_with_the_network_is_replaced() {
    play(&Servers::ALL, |run| {
        let places = all_places(run);
        cut_between(run, &places, &places);
        run.run_for(SECOND * 20);
        heal_all_but_the_master(run);
        assert!(run.run_until(SECOND * 6, |world| world.recorded() != 0));
    });
}
