//! Procedures are interrupted right after one of their steps, by a fault of a server together with a fault of the leader.
//! Faults at random times rarely hit these moments, which are often less than a millisecond apart.

use failover_sim::{SERVERS, on_all_cores};
use fastrand::Rng;

use crate::incident::*;

/// How often a procedure is interrupted at each step, for each kind of servers.
const RUNS_PER_STEP: u64 = INSTALLATIONS * 6;

/// The faults that begin an interruption, and those that end it.
type Interruption = (Vec<Fault>, Vec<Fault>);

fn of_server(at: usize) -> Vec<Interruption> {
    use Fault::{Ail, Cut, Hang, Heal, Kill, Return, ReturnEmpty, Wake};
    let (here, next) = (Place::Server(at), Place::Server((at + 1) % SERVERS));
    vec![
        (vec![], vec![]),
        (vec![Hang(at)], vec![Wake(at)]),
        (vec![Kill(at)], vec![Return(at)]),
        (vec![Kill(at)], vec![ReturnEmpty(at)]),
        (vec![Kill(at), Return(at)], vec![]),
        (vec![Kill(at), ReturnEmpty(at)], vec![]),
        (vec![Kill(at), Ail(at, Ailment::Load { ms: 4_000 })], vec![]),
        (vec![Ail(at, Ailment::Script)], vec![Wake(at)]),
        (vec![Ail(at, Ailment::ShutOut)], vec![Ail(at, Ailment::LetIn)]),
        (vec![Cut(here, next), Cut(next, here)], vec![Heal(here, next), Heal(next, here)]),
    ]
}

fn of_leader(leader: usize, server: usize) -> Vec<Interruption> {
    use Fault::{Cut, Heal, KillNode, ResumeNode, StartNode, StopNode};
    let (node, server) = (Place::Node(leader), Place::Server(server));
    vec![
        (vec![], vec![]),
        (vec![StopNode(leader)], vec![ResumeNode(leader)]),
        (vec![KillNode(leader)], vec![StartNode(leader)]),
        (vec![Cut(server, node)], vec![Heal(server, node)]),
        (vec![Cut(node, server)], vec![Heal(node, server)]),
    ]
}

/// Interrupts what goes on after this many more steps.
fn interrupt_after(run: &mut Incident, steps: u64, rng: &mut Rng) {
    run.take_steps(steps);
    let (leader, server) = (run.leader().unwrap_or(0), rng.usize(..SERVERS));
    let both = [of_leader(leader, server), of_server(server)].map(|all| rng.choice(all));
    let pauses = rng.u8(..8) == 0;
    if pauses {
        run.operate(Operation::Pause { ms: None });
        // A pause holds from its answer on. A leader that is stopped before that may still send a command.
        run.run_for(SECOND / 20);
    }
    for (begin, _) in both.iter().flatten() {
        run.inject_all(begin);
    }
    run.run_for(Duration::from_millis([300, 2_000, 8_000][rng.usize(..3)]));
    for (_, end) in both.iter().flatten() {
        run.inject_all(end);
    }
    if pauses {
        run.operate(Operation::Resume);
    }
}

fn interrupt_every_step(begin: fn(&mut Incident)) {
    let runs = Servers::ALL.map(|servers| {
        let moments = count_steps(servers, begin);
        let seeds: Vec<u64> = (0..rounds() * moments * RUNS_PER_STEP).collect();
        on_all_cores(&seeds, |seed| {
            play_once(servers, *seed, |run| {
                let mut rng = Rng::with_seed(*seed);
                begin(run);
                interrupt_after(run, seed / INSTALLATIONS % moments, &mut rng);
                if rng.bool() {
                    // The recovery is interrupted too.
                    interrupt_after(run, rng.u64(1..6), &mut rng);
                }
                run.run_for(SECOND * 5);
            })
        })
    });
    assert_all(&runs.concat());
}

#[test]
fn the_failover_of_a_killed_master() {
    interrupt_every_step(|run| run.inject(Fault::Kill(0)));
}

#[test]
fn the_failover_of_a_hung_master() {
    interrupt_every_step(|run| run.inject(Fault::Hang(0)));
}

#[test]
fn the_failover_of_a_master_that_restarted_empty() {
    interrupt_every_step(|run| run.inject_all(&[Fault::Kill(0), Fault::ReturnEmpty(0)]));
}

#[test]
fn a_failover_with_slow_hooks() {
    interrupt_every_step(|run| {
        run.delay_hooks(SECOND * 3);
        run.inject(Fault::Hang(0));
        run.wait_for("the hooks", World::awaits_hooks);
    });
}

#[test]
fn a_switchover() {
    interrupt_every_step(|run| run.operate(Operation::Switchover { to: Some(1) }));
}

#[test]
fn the_demotion_of_an_old_master() {
    interrupt_every_step(|run| {
        run.fail_over();
        run.run_for(SECOND * 2);
        run.inject(Fault::Return(0));
    });
}

#[test]
fn a_second_failover() {
    interrupt_every_step(|run| {
        let master = run.fail_over();
        run.inject(Fault::Return(0));
        run.wait_for("the old master to follow", |world| world.server(0).is_link_up());
        run.run_for(SECOND * 5);
        run.inject(Fault::Kill(master));
    });
}

#[test]
fn the_undoing_of_a_switchover() {
    interrupt_every_step(|run| {
        run.operate(Operation::Switchover { to: Some(1) });
        run.wait_for("the demotion", |world| {
            world.entry().saga.as_ref().is_some_and(|saga| saga.phase == Phase::Demoting)
        });
        run.inject(Fault::Hang(1));
    });
}

#[test]
fn a_failover_that_abandons_its_first_candidate() {
    interrupt_every_step(|run| {
        run.inject(Fault::Kill(0));
        run.wait_for("the decision", |world| world.entry().saga.is_some());
        let candidate = run.candidate();
        run.inject(Fault::Hang(candidate));
    });
}

#[test]
fn a_forced_failover() {
    interrupt_every_step(|run| run.operate(Operation::Failover { to: Some(1), force: true }));
}

#[test]
fn the_adoption_of_a_master_that_was_made_by_hand() {
    interrupt_every_step(|run| {
        run.operate(Operation::PromoteByHand(1));
        run.operate(Operation::FollowByHand { server: 0, of: 1 });
    });
}

#[test]
fn the_restart_of_all_servers_after_a_failover() {
    interrupt_every_step(|run| {
        run.fail_over();
        run.run_for(SECOND * 2);
        run.inject_all(&[1, 2].map(Fault::Kill));
        run.run_for(SECOND);
        run.inject_all(&[0, 1, 2].map(Fault::Return));
    });
}
