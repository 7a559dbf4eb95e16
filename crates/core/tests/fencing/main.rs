//! Fencing at the level of the fleet: which servers get the setting and when, under any leader.
//! Fencing must never block a healthy master; the desk asserts that for each command.

mod desk;
mod lost_replicas;
mod removal;
mod settings;
mod strangers;
#[path = "../common/timers.rs"]
mod timers;

use desk::*;

/// Asserts that the group has settled in the correct fenced state.
#[track_caller]
fn assert_fenced(desk: &Desk, master: u16, doing: &str) {
    assert_eq!(desk.master(), master, "{doing}");
    assert_eq!(desk.settings(), vec![ON; desk.servers.len()], "{doing}");
    assert!(desk.takes_writes(master), "{doing}");
    assert_eq!(desk.view().fencing.min_replicas, Some(1), "{doing}");
    assert_eq!(desk.view().diagnosis.name, "Healthy", "{doing}: {:?}", desk.view().diagnosis);
    for known in desk.entry().instances.values() {
        let fenced = known.fenced.as_ref().expect("it is recorded");
        assert_eq!((fenced.former, fenced.set), (FORMER, ON), "{doing}");
    }
}

/// Runs a scenario in which the leader dies after n requests, for every n until the leader survives
/// the scenario, and with every outcome of its first proposals.
fn with_every_leader_change(mut start: impl FnMut() -> Desk, play: impl Fn(&mut Desk, &str)) {
    for after in 0..60 {
        let mut desk = start();
        desk.dies_after = Some(after);
        let doing = format!("the leader dies after {after}");
        play(&mut desk, &doing);
        if desk.dies_after.is_some() && !desk.dead {
            assert!(after > 2, "nothing was asked for");
            break;
        }
        assert!(after < 59, "it never ends");
    }
    for fate in [Fate::Lose, Fate::Forget, Fate::CommitUnheard] {
        for times in 1..4 {
            for first in 0..6 {
                let mut desk = start();
                desk.fates.extend(vec![Fate::Commit; first]);
                desk.fates.extend(vec![fate; times]);
                play(&mut desk, &format!("{times} proposals after {first} are {fate:?}"));
            }
        }
    }
}

/// Lets time pass. If the leader has died, another node takes over.
fn settle(desk: &mut Desk) {
    desk.pass(8_000);
    if desk.dead {
        desk.succeed();
        desk.pass(8_000);
    }
}

#[test]
fn every_instance_is_fenced_and_the_former_values_are_recorded() {
    with_every_leader_change(
        || Desk::new(2),
        |desk, doing| {
            desk.configure(fenced());
            settle(desk);
            assert_fenced(desk, 1, doing);
        },
    );
    let mut desk = Desk::new(2);
    desk.configure(fenced());
    desk.pass(5000);
    assert_eq!(desk.fences(), [(2, ON), (3, ON), (1, ON)], "the master is the last");
    desk.pass(60_000);
    assert_eq!(desk.commands.len(), 3, "no server gets the command twice");
}

#[test]
fn without_fencing_nothing_is_set_and_nothing_recorded() {
    let mut desk = Desk::new(2);
    desk.server(1).set = Some(MinReplicas { to_write: 1, max_lag_secs: 5 });
    desk.pass(5000);
    desk.kill(1);
    desk.pass(5000);
    assert!(desk.fences().is_empty());
    assert!(desk.entry().instances.values().all(|known| known.fenced.is_none()));
    assert_eq!((desk.view().fencing.mode, desk.view().fencing.min_replicas), ("none", None));
}

#[test]
fn a_candidate_is_unfenced_by_its_promotion_and_fenced_when_a_replica_follows() {
    with_every_leader_change(
        || Desk::fenced(2),
        |desk, doing| {
            desk.kill(1);
            settle(desk);
            let new = desk.master();
            assert_ne!(new, 1, "{doing}");
            desk.start(1);
            assert!(!desk.takes_writes(1), "{doing}: the old master waits for replicas");
            settle(desk);
            settle(desk);
            assert_fenced(desk, new, doing);
        },
    );
    let mut desk = Desk::fenced(2);
    desk.kill(1);
    let fence = desk.commands.iter().find_map(|(_, command)| match command {
        Command::Promote { fence, .. } => *fence,
        Command::Follow { .. }
        | Command::Demote { .. }
        | Command::Part
        | Command::Relink
        | Command::Snapshot
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Fence { .. } => None,
    });
    assert_eq!(fence, Some(OPEN));
    let failover = desk.of_kind(Kind::Failover).pop().expect("it is done");
    assert!(!failover.reason.contains("not fenced"), "{}", failover.reason);
}

#[test]
fn a_replica_that_missed_the_failover_leaves_it_unfenced_until_it_is_repointed() {
    let mut desk = Desk::fenced(2);
    desk.server(3).mood = Mood::Silent;
    desk.pass(5000);
    desk.kill(1);
    desk.pass(5000);
    assert_eq!(desk.master(), 2);
    let failover = desk.of_kind(Kind::Failover).pop().expect("it is done");
    let why = format!(
        "the old master {} is not fenced as long as it is followed by {}",
        addr(1),
        addr(3)
    );
    assert!(failover.reason.contains(&why), "{}", failover.reason);
    assert!(desk.takes_writes(2) && desk.view().fencing.min_replicas == Some(0));
    // The other servers return. One of them gets the first command, before the new master is
    // fenced.
    desk.commands.clear();
    desk.start(1);
    desk.start(3);
    desk.pass(5000);
    let first = desk.commands.iter().map(|(port, _)| *port).next();
    assert!(matches!(first, Some(1 | 3)), "{:?}", desk.commands);
    assert_fenced(&desk, 2, "all are back");
}

#[test]
fn a_failover_of_an_opened_master_says_that_the_old_one_is_not_fenced() {
    let mut desk = Desk::fenced(1);
    desk.kill(2);
    desk.pass(5000);
    assert!(desk.takes_writes(1));
    // The replica returns, and the master dies before the replica has acknowledged anything.
    desk.server(1).mood = Mood::Silent;
    desk.server(2).mood = Mood::Serves;
    desk.pass(10_000);
    assert_eq!(desk.master(), 2);
    let failover = desk.of_kind(Kind::Failover).pop().expect("it is done");
    assert!(failover.reason.contains("is not fenced, because no replica"), "{}", failover.reason);
}

#[test]
fn a_switchover_leaves_a_master_that_takes_writes_under_any_leader() {
    with_every_leader_change(
        || Desk::fenced(2),
        |desk, doing| {
            let timeout = Duration::from_secs(2);
            let request = Request::Switchover {
                group: group(),
                to: Some(addr(2)),
                timeout,
                dry_run: false,
                by: None,
            };
            desk.handle(Event::Request { id: 2, request });
            settle(desk);
            settle(desk);
            let master = desk.master();
            assert_fenced(desk, master, doing);
        },
    );
}

/// Its replicas can follow it again only after it is a master.
#[test]
fn a_master_restored_after_a_manual_change_is_unfenced_until_its_replica_is_back() {
    let mut desk = Desk::fenced(1);
    desk.server(1).follows = Some(2);
    desk.server(2).copies = true;
    desk.pass(20_000);
    assert_eq!(desk.servers[&1].follows, None, "{:?}", desk.view().diagnosis);
    assert!(desk.takes_writes(1));
    desk.server(2).copies = false;
    desk.pass(10_000);
    assert_fenced(&desk, 1, "its replica is back");
}

#[test]
fn nothing_is_set_on_a_paused_group() {
    let mut desk = Desk::fenced(1);
    let pause = Request::Pause { group: Some(group()), reason: None, until: None };
    assert_eq!(desk.ask(pause), Answer::Done);
    desk.kill(2);
    desk.pass(20_000);
    assert!(desk.commands.is_empty() && !desk.takes_writes(1));
    assert_eq!(desk.ask(Request::Resume(group())), Answer::Done);
    desk.pass(5_000);
    assert!(desk.takes_writes(1));
}

/// The promotion of the candidate may still happen, so this takes a new epoch.
#[test]
fn a_switchover_that_another_leader_undoes_leaves_a_master_that_takes_writes() {
    let mut desk = Desk::fenced(1);
    // The decision, the pause, the decision to demote, and the demotion.
    desk.dies_after = Some(4);
    let (to, timeout) = (None, Duration::from_secs(2));
    let request = Request::Switchover { group: group(), to, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(20);
    assert_eq!(desk.servers[&1].follows, Some(2));
    desk.kill(2);
    desk.succeed();
    desk.pass(500);
    assert_eq!((desk.entry().epoch, desk.takes_writes(1)), (2, true));
}
