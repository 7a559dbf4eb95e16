//! The master loses its data while no node sees it, or may act. Replicas then copy it by themselves, and nothing can prevent that.
//! But one that has kept the data must not be overwritten on our command.

use crate::incident::*;

const MASTER: usize = 0;
/// The replica that keeps the data, because it does not reach the master.
const HOLDER: usize = 1;
/// The replica that copies the empty master.
const COPY: usize = 2;

/// Why the nodes see nothing.
#[derive(Clone, Copy, Debug)]
enum Blindness {
    Stopped,
    Killed,
    CutOff,
}

impl Blindness {
    const ALL: [Self; 3] = [Self::Stopped, Self::Killed, Self::CutOff];

    /// The faults that begin and end it for one node.
    fn faults(self, node: usize) -> Vec<(Fault, Fault)> {
        let cut = |server: &usize| {
            let (from, to) = (Place::Node(node), Place::Server(*server));
            [(from, to), (to, from)].map(|(from, to)| (Fault::Cut(from, to), Fault::Heal(from, to)))
        };
        match self {
            Self::Stopped => vec![(Fault::StopNode(node), Fault::ResumeNode(node))],
            Self::Killed => vec![(Fault::KillNode(node), Fault::StartNode(node))],
            Self::CutOff => [MASTER, HOLDER, COPY].iter().flat_map(cut).collect(),
        }
    }
}

fn empty_the_master(run: &mut Incident) {
    run.cut(Place::Server(HOLDER), Place::Server(MASTER));
    run.inject_all(&[Fault::Kill(MASTER), Fault::ReturnEmpty(MASTER)]);
    run.run_for(SECOND * 7);
}

/// `unseen` happens right before the nodes see again, and `then` right after that.
fn play_blind(unseen: &[Fault], then: impl Fn(&mut Incident) + Sync) {
    for blindness in Blindness::ALL {
        play(
            &Servers::ALL,
            keeping_data(|run| {
                let (begin, end): (Vec<_>, Vec<_>) =
                    (0..run.nodes()).flat_map(|node| blindness.faults(node)).unzip();
                run.inject_all(&begin);
                empty_the_master(run);
                run.inject_all(unseen);
                run.inject_all(&end);
                then(run);
            }),
        );
    }
}

fn keeps_the_data(unseen: &[Fault], later: &[Fault]) {
    play_blind(unseen, |run| {
        run.run_for(SECOND * 10);
        run.inject_all(later);
    });
}

#[test]
fn the_master_serves() {
    keeps_the_data(&[], &[]);
}

#[test]
fn the_master_crashes() {
    keeps_the_data(&[Fault::Kill(MASTER)], &[Fault::Return(MASTER)]);
}

#[test]
fn the_master_hangs() {
    keeps_the_data(&[Fault::Hang(MASTER)], &[Fault::Wake(MASTER)]);
}

#[test]
fn the_master_restarts_again() {
    keeps_the_data(&[Fault::Kill(MASTER), Fault::Return(MASTER)], &[]);
}

#[test]
fn the_master_crashes_and_the_holder_hangs() {
    keeps_the_data(&[Fault::Kill(MASTER), Fault::Hang(HOLDER)], &[Fault::Wake(HOLDER)]);
}

#[test]
fn the_master_crashes_and_the_holder_is_slow() {
    keeps_the_data(&[Fault::Kill(MASTER), Fault::Ail(HOLDER, Ailment::Slow { ms: 150 })], &[]);
}

#[test]
fn the_master_crashes_and_a_failover_is_requested_at_once() {
    play_blind(&[Fault::Kill(MASTER)], |run| {
        run.operate(Operation::Failover { to: None, force: false });
    });
}

#[test]
fn the_master_fails_again_after_a_pause_while_the_holder_hangs() {
    let restart = [Fault::Kill(MASTER), Fault::ReturnEmpty(MASTER)];
    for faults in [&[Fault::Kill(MASTER)], &[Fault::Hang(MASTER)], &restart[..]] {
        play(
            &Servers::ALL,
            keeping_data(|run| {
                run.operate(Operation::Pause { ms: Some(8_000) });
                run.run_for(SECOND);
                run.inject(Fault::Hang(HOLDER));
                empty_the_master(run);
                for _ in 0..3 {
                    run.run_for(SECOND * 7);
                    run.inject_all(faults);
                }
                run.inject(Fault::Wake(HOLDER));
            }),
        );
    }
}
