//! Servers come back with an old role, or without their data.

use crate::incident::*;

fn keys(world: &World, at: usize) -> usize {
    world.server(at).data().len()
}

fn follows(world: &World, at: usize, master: usize) -> bool {
    world.server(at).role() == ModelRole::Replica(master) && world.server(at).is_link_up()
}

/// Server 0 is dead and replaced. Returns the new master and its replica.
fn after_a_failover(run: &mut Incident) -> (usize, usize) {
    let master = run.fail_over();
    run.wait_for("a replica", |world| follows(world, 3 - master, master));
    run.run_for(SECOND * 3);
    (master, 3 - master)
}

#[test]
fn the_last_copy_is_not_wiped_for_an_empty_master() {
    play(&[Servers::Redis], |run| {
        let (master, replica) = after_a_failover(run);
        let had = keys(run, 0);
        run.inject_all(&[Fault::Kill(replica), Fault::Kill(master)]);
        run.inject_all(&[
            Fault::ReturnEmpty(master),
            Fault::ReturnEmpty(replica),
            Fault::Return(0),
        ]);
        assert!(!run.run_until(SECOND * 5, |world| keys(world, 0) < had));
    });
}

#[test]
fn an_empty_old_master_is_not_adopted_while_a_replica_has_the_data() {
    play(&[Servers::RedisInContainers], |run| {
        let (master, replica) = after_a_failover(run);
        run.operate(Operation::Pause { ms: None });
        run.run_for(SECOND);
        run.inject(Fault::Cut(Place::Server(replica), Place::Server(master)));
        run.inject_all(&[Fault::ReturnEmpty(0), Fault::Kill(master), Fault::Return(master)]);
        run.wait_for("a copy of the empty server", |world| follows(world, master, 0));
        let had = keys(run, replica);
        run.operate(Operation::Resume);
        assert!(!run.run_until(SECOND * 15, |world| world.recorded() == 0));
        assert!(keys(run, replica) >= had);
    });
}

#[test]
fn a_master_that_restarts_as_a_replica_again_and_again_is_no_conflict_with_an_operator() {
    play(&[Servers::RedisInContainers, Servers::Ledisdb], |run| {
        let (master, replica) = after_a_failover(run);
        run.inject(Fault::Kill(replica));
        for _ in 0..5 {
            run.inject_all(&[Fault::Kill(master), Fault::Return(master)]);
            assert_eq!(run.server(master).role(), ModelRole::Replica(0));
            run.run_for(SECOND * 3);
            assert_eq!(run.server(master).role(), ModelRole::Master);
        }
    });
}

#[test]
fn an_old_master_is_demoted_at_once_while_a_replica_gets_no_link() {
    play(&[Servers::Redis, Servers::RedisInContainers], |run| {
        let [one, two] = [1, 2].map(Place::Server);
        run.inject_all(&[Fault::Cut(one, two), Fault::Cut(two, one), Fault::Kill(0)]);
        run.wait_for("a new master", |world| world.recorded() != 0);
        run.run_for(SECOND / 2);
        run.inject(Fault::Return(0));
        assert!(run.run_until(SECOND / 5, |world| world.server(0).role() != ModelRole::Master));
        assert_eq!(run.entry().saga.as_ref().map(|saga| saga.phase), Some(Phase::Promoted));
    });
}

#[test]
fn a_replica_that_slept_through_many_masters_is_not_elected() {
    play(&[Servers::Redis], |run| {
        run.inject(Fault::Hang(2));
        run.run_for(SECOND * 5);
        for _ in 0..6 {
            let (old, new) = (run.recorded(), run.fail_over());
            run.inject(Fault::Return(old));
            run.wait_for("a replica", |world| follows(world, old, new));
            run.run_for(SECOND * 25);
        }
        run.inject(Fault::Wake(2));
        run.wait_for("its copy to begin", |world| world.server(2).is_syncing());
        assert_eq!(run.fail_over(), 1);
    });
}

/// Its flags make it a replica of the old master, which has accepted other writes than the third server has.
#[test]
fn a_master_that_lost_its_log_and_replayed_another_gives_its_replicas_a_full_copy() {
    play(&[Servers::Ledisdb], |run| {
        run.inject(Fault::Hang(0));
        run.wait_for("a failover", |world| world.recorded() != 0);
        run.run_for(SECOND * 2);
        run.operate(Operation::Pause { ms: Some(7_000) });
        run.run_for(SECOND / 10);
        let master = run.recorded();
        run.inject_all(&[Fault::Kill(master), Fault::ReturnEmpty(master)]);
        run.run_for(SECOND / 10);
        run.inject(Fault::Wake(0));
        run.run_for(SECOND * 30);
    });
}

/// Its flags make it a replica of the old master, which is read-only and has all data.
#[test]
fn a_master_that_lost_its_log_replays_all_of_it_before_it_gets_its_role_back() {
    let script = |run: &mut Incident| {
        run.inject_all(&[Fault::Kill(2), Fault::ReturnEmpty(2)]);
        run.operate(Operation::Switchover { to: Some(1) });
        run.wait_for("the promotion", |world| world.recorded() == 1);
        let log = run.server(0).data().len();
        run.inject_all(&[Fault::Kill(2), Fault::Kill(1), Fault::ReturnEmpty(1)]);
        run.run_for(SECOND * 5);
        assert_eq!(run.masters(), [run.recorded()]);
        assert!(run.server(run.recorded()).data().len() >= log);
    };
    play(&[Servers::Ledisdb], keeping_data(script));
}

#[test]
fn the_writes_since_the_last_dump_survive_a_restart_of_the_master() {
    play(&[Servers::Redis, Servers::Redis6], |run| {
        run.run_for(SECOND * 30);
        run.inject(Fault::Ail(0, Ailment::Save));
        run.run_for(SECOND * 3);
        let at = keys(run, 1).min(keys(run, 2)) - 1;
        let write = |world: &World, of| Some(world.server(of).data().get(at)?.value);
        let newest = write(run, 1);
        run.inject_all(&[Fault::Kill(0), Fault::Ail(0, Ailment::ReturnSaved)]);
        assert_ne!(write(run, 0), newest);
        run.wait_for("the write on all servers", |world| {
            (0..3).all(|of| write(world, of) == newest)
        });
    });
}
