//! The recorded master has lost the group's data, and clients fill it again. Another server still has the data, and cannot take
//! over by itself. It keeps them while the operator is being woken up.

use crate::incident::*;

/// The old master stays down with the data on its disk. Its successor restarts empty, and so does the third server.
fn lose_all_but_the_old_master(run: &mut Incident, before: fn(&mut Incident, usize)) {
    let master = run.fail_over();
    run.run_for(SECOND * 5);
    before(run, master);
    run.inject_all(&[Fault::Kill(1), Fault::Kill(2), Fault::ReturnEmpty(1), Fault::ReturnEmpty(2)]);
}

#[test]
fn the_old_master_returns_when_it_is_no_longer_awaited() {
    let script = |run: &mut Incident| {
        run.run_for(SECOND * 200);
        lose_all_but_the_old_master(run, |_, _| {});
        run.run_for(SECOND * 70);
        run.inject(Fault::Return(0));
    };
    play(&Servers::ALL, keeping_data(script));
}

#[test]
fn the_leader_does_not_reach_the_master() {
    let script = |run: &mut Incident| {
        lose_all_but_the_old_master(run, Incident::cut_leader_from);
        run.run_for(SECOND * 7);
        run.inject(Fault::Return(0));
    };
    play_in_cluster(&Servers::ALL, keeping_data(script));
}

#[test]
fn the_leader_reaches_the_master_only_when_it_has_new_keys() {
    let script = |run: &mut Incident| {
        lose_all_but_the_old_master(run, Incident::cut_leader_from);
        run.run_for(SECOND * 10);
        let (leader, master) = (Place::Node(run.leader().unwrap()), Place::Server(run.recorded()));
        run.inject_all(&[Fault::Heal(leader, master), Fault::Heal(master, leader)]);
        run.run_for(SECOND * 7);
        run.inject(Fault::Return(0));
    };
    play_in_cluster(&Servers::ALL, keeping_data(script));
}

/// A LedisDB replica does not answer while it tries to reach its master, so it cannot be chosen.
#[test]
fn a_failover_is_forced_to_an_empty_replica() {
    let script = |run: &mut Incident| {
        run.cut(Place::Server(0), Place::Server(2));
        run.inject_all(&[Fault::Kill(2), Fault::ReturnEmpty(2)]);
        run.run_for(SECOND * 3);
        run.operate(Operation::Failover { to: Some(2), force: true });
        run.wait_for("the failover", |world| world.recorded() == 2);
        let (old, new) = (Place::Server(0), Place::Server(2));
        run.inject_all(&[Fault::Heal(old, new), Fault::Heal(new, old)]);
    };
    play(&[Servers::Redis, Servers::RedisInContainers], keeping_data(script));
}

#[test]
fn only_the_other_nodes_have_seen_the_restart() {
    let script = |run: &mut Incident| {
        let master = run.fail_over();
        run.run_for(SECOND * 5);
        let leader = run.leader().expect("a node leads");
        run.cut(Place::Node(leader), Place::Server(master));
        run.inject_all(&[Fault::Kill(master), Fault::ReturnEmpty(master), Fault::Return(0)]);
    };
    play_in_cluster(&Servers::ALL, keeping_data(script));
}
