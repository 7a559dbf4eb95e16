//! Nodes stall or are down for longer than every time limit of a change. The invariants accept a halted group, and all servers
//! return at the end of a run. But the absence of a node is no reason to halt, or to wait for a dead master.

use failover_core::record::Status;

use crate::incident::*;

/// Longer than `failover_timeout`, and than a replica needs to drop a silent link and become too old.
const ABSENCE: Duration = Duration::from_secs(120);

/// The faults with which a node leaves and returns.
type Absence = [fn(usize) -> Fault; 2];

/// Interrupts the procedure that `begin` starts after each of its steps.
fn leave_after_every_step(begin: fn(&mut Incident)) {
    let absences: [Absence; 2] =
        [[Fault::StopNode, Fault::ResumeNode], [Fault::KillNode, Fault::StartNode]];
    for steps in 0..count_steps(Servers::Redis, begin) {
        for absence in absences {
            play(&Servers::ALL, |run| {
                // An old master that has doubled its data meanwhile is left to the operator.
                let _ = run.fill();
                begin(run);
                run.take_steps(steps);
                leave(run, absence);
                assert_eq!(run.entry().status, Status::Active, "after {steps} steps");
                assert_eq!(run.masters(), [run.recorded()], "after {steps} steps");
            });
        }
    }
}

/// All nodes leave, so that no other one continues. They get some time after their return.
fn leave(run: &mut Incident, faults: Absence) {
    for (fault, time) in faults.into_iter().zip([ABSENCE, SECOND * 20]) {
        (0..run.nodes()).for_each(|node| run.inject(fault(node)));
        run.run_for(time);
    }
}

#[test]
fn the_failover_of_a_killed_master() {
    leave_after_every_step(|run| run.inject(Fault::Kill(0)));
}

#[test]
fn the_failover_of_a_hung_master() {
    leave_after_every_step(|run| run.inject(Fault::Hang(0)));
}

#[test]
fn the_failover_of_a_master_that_restarted_empty() {
    leave_after_every_step(|run| run.inject_all(&[Fault::Kill(0), Fault::ReturnEmpty(0)]));
}

#[test]
fn a_forced_failover() {
    leave_after_every_step(|run| run.operate(Operation::Failover { to: Some(1), force: true }));
}

#[test]
fn a_switchover() {
    leave_after_every_step(|run| run.operate(Operation::Switchover { to: Some(1) }));
}

#[test]
fn the_demotion_of_an_old_master() {
    leave_after_every_step(|run| {
        run.fail_over();
        run.run_for(SECOND * 2);
        run.inject(Fault::Return(0));
    });
}
