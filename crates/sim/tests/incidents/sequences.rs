//! A few random faults and requests in quick succession, in a group with much data. They can wipe all servers, and replicas can
//! copy an empty master by themselves. But the data must not be lost because a server that had them was told to follow one with
//! less than half as much.
//!
//! The long runs of the seeds rarely get there, because most of their faults are far apart. About one sequence in 3,000 meets
//! a limit that `docs/failover.md` or `docs/ledisdb.md` names, so compare a failure in a larger sample with these pages first.

use failover_sim::on_all_cores;
use fastrand::Rng;

use crate::incident::*;

const SEQUENCES_PER_ROUND: u64 = 600;

/// How often the roles are compared.
const TICK: Duration = Duration::from_millis(10);

/// The pauses after a fault: none, that of a failover, of a reconnect, and of a full copy.
const PAUSES: [Duration; 4] = [Duration::ZERO, TICK, SECOND, Duration::from_secs(6)];

fn inject_any(run: &mut Incident, rng: &mut Rng) {
    let (at, leader) = (rng.usize(..3), run.leader().unwrap_or(0));
    match rng.u8(..22) {
        0..2 => run.inject(Fault::Kill(at)),
        2..4 => run.inject_all(&[Fault::Kill(at), Fault::Return(at)]),
        4..8 => run.inject_all(&[Fault::Kill(at), Fault::ReturnEmpty(at)]),
        8..10 => run.inject_all(&[Fault::Kill(at), Fault::Ail(at, Ailment::Load { ms: 5_000 })]),
        10..12 => run.inject(Fault::Hang(at)),
        12 => run.cut(Place::Server(at), Place::Server((at + 1) % 3)),
        13 => run.cut(Place::Node(leader), Place::Server(at)),
        14 => run.inject_all(&[Fault::KillNode(leader), Fault::StartNode(leader)]),
        15 => run.operate(Operation::Pause { ms: Some(7_000) }),
        16 => run.operate(Operation::Failover { to: None, force: false }),
        17..19 => run.operate(Operation::Failover { to: Some(at), force: true }),
        19..21 if run.server(at).is_link_up() && run.server(at).is_serving() => {
            run.operate(Operation::PromoteByHand(at));
        }
        19.. => run.operate(Operation::Switchover { to: None }),
    }
}

fn play_sequence(run: &mut Incident) {
    let mut rng = Rng::with_seed(run.seed());
    let has_data = run.fill();
    let mut was_misled = false;
    let mut watch = |run: &mut Incident, time: Duration| {
        for _ in 0..time.as_millis() / TICK.as_millis() {
            let roles = [0, 1, 2].map(|at| run.server(at).role());
            let had_data = [0, 1, 2].map(|at| has_data(run, at));
            let had = [0, 1, 2].map(|at| run.server(at).data().len());
            run.run_for(TICK);
            was_misled |= (0..3).any(|at| {
                let role @ ModelRole::Replica(of) = run.server(at).role() else { return false };
                let has_less = had[of].max(run.server(of).data().len()) < had[at] / 2;
                role != roles[at] && had_data[at] && has_less
            });
        }
    };
    if run.seed() & INSTALLATIONS != 0 {
        run.allow_giving_way();
    }
    if rng.bool() {
        run.aim_clients(Aim::Everyone);
    }
    for _ in 0..rng.usize(3..7) {
        inject_any(run, &mut rng);
        watch(run, PAUSES[rng.usize(..PAUSES.len())]);
    }
    for at in 0..3 {
        run.inject_all(&[Fault::Wake(at), Fault::Return(at)]);
        watch(run, SECOND * 2);
    }
    watch(run, SECOND * 20);
    assert!(!was_misled || (0..3).any(|at| has_data(run, at)), "a command has lost the data");
}

#[test]
fn no_command_overwrites_the_last_copy() {
    let seeds: Vec<u64> = (0..rounds() * SEQUENCES_PER_ROUND).collect();
    let servers = |seed: &u64| Servers::ALL[(seed % 3) as usize];
    assert_all(&on_all_cores(&seeds, |seed| play_once(servers(seed), *seed, play_sequence)));
}
