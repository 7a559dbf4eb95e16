//! A replica was promoted by hand while the master was down, and has writes of its own. The master is back, and the operator has
//! not chosen between them yet.

use crate::incident::*;

const MASTER: usize = 0;
const INTERIM: usize = 1;

fn keeps_its_writes(then: fn(&mut Incident)) {
    play(&Servers::ALL, |run| {
        // An earlier master that cannot save its role is expected to return as a master.
        for to in [INTERIM, MASTER] {
            run.operate(Operation::Switchover { to: Some(to) });
            run.run_for(SECOND * 35);
        }
        run.operate(Operation::Pause { ms: Some(15_000) });
        run.run_for(SECOND);
        run.wait_for_replica(INTERIM, MASTER);
        run.inject(Fault::Kill(MASTER));
        run.operate(Operation::PromoteByHand(INTERIM));
        run.aim_clients(Aim::Everyone);
        run.run_for(SECOND * 10);
        run.aim_clients(Aim::Recorded);
        let own = run.server(INTERIM).data().last().expect("it has data").value;
        run.inject(Fault::Return(MASTER));
        run.run_for(SECOND * 20);
        then(run);
        run.run_for(SECOND * 30);
        assert!(run.server(INTERIM).data().iter().any(|write| write.value == own));
    });
}

#[test]
fn through_a_failover() {
    keeps_its_writes(|run| run.inject(Fault::Kill(MASTER)));
}

#[test]
fn through_a_switchover() {
    keeps_its_writes(|run| run.operate(Operation::Switchover { to: None }));
}

#[test]
fn through_a_hang() {
    keeps_its_writes(|run| {
        run.inject(Fault::Hang(INTERIM));
        run.run_for(SECOND * 10);
        run.inject(Fault::Wake(INTERIM));
    });
}

/// At the end of every run, all replicas must have exactly the data of their master.
#[test]
fn through_a_forced_failover() {
    keeps_its_writes(|run| {
        // A replica that is ahead of the new master gets a full copy in any case.
        run.cut(Place::Server(2), Place::Server(MASTER));
        run.aim_clients(Aim::Everyone);
        run.run_for(SECOND * 30);
        run.aim_clients(Aim::Recorded);
        run.operate(Operation::Failover { to: Some(INTERIM), force: true });
    });
}

#[test]
fn through_a_forced_failover_that_fails() {
    keeps_its_writes(|run| {
        run.operate(Operation::Failover { to: Some(INTERIM), force: true });
        run.wait_for("the decision", |world| world.entry().saga.is_some());
        run.inject(Fault::Hang(INTERIM));
        run.run_for(SECOND * 10);
        run.inject(Fault::Wake(INTERIM));
    });
}
