//! A node that does not see every state of a group. ZooKeeper and etcd give it the newest entry, and each entry of the history.

use std::sync::Arc;

use failover_core::record::GroupEntry;

use super::desk::*;

/// The commits of a failover to `REPLICA` that another node leads. The first is the decision.
fn commits_of_failover() -> Vec<Change> {
    let (mut leader, mut commits) = (Desk::new(), Vec::new());
    leader.slow = true;
    leader.kill_master();
    leader.testify("b", 1, leader.now, Some(Death::Refusing));
    for _ in 0..100 {
        if let Some((id, changes)) = leader.proposed.pop() {
            commits.extend(changes.clone());
            leader.handle(Event::Committed { id: Some(id), changes });
        }
        if let Some((port, .., id)) = leader.commands.pop() {
            let role = if port == REPLICA { master_of_other() } else { following(REPLICA) };
            leader.servers.insert(port, Server::Is(role.clone()));
            leader.command_done(id, port, role);
        }
        if commits.last().is_some_and(|change| change.history.is_some()) {
            return commits;
        }
        leader.pass(10);
    }
    panic!("the failover did not end: {:?}", leader.notices);
}

fn master_of_other() -> Role {
    Role::Master { replicas: vec![addr(OTHER)] }
}

fn following(port: u16) -> Role {
    Role::Replica { master: addr(port), link: up() }
}

/// A follower that reads the first `seen` commits one by one, and the others only after the last.
fn follower(commits: &[Change], seen: usize) -> Desk {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
    let newest = &commits[commits.len() - 1];
    for (index, change) in commits.iter().enumerate() {
        let entry = if index < seen { &change.entry } else { &newest.entry }.clone();
        let changes = vec![Change { entry, ..change.clone() }];
        desk.handle(Event::Committed { id: None, changes });
    }
    desk
}

fn changes_of_master(desk: &Desk) -> Vec<&What> {
    let all = desk.notices.iter().map(|notice| &notice.what);
    all.filter(|what| matches!(what, What::MasterChanged { .. } | What::MasterFound { .. }))
        .collect()
}

/// `client_reconfig_script` runs for this notice.
#[test]
fn the_new_master_is_announced_once_whichever_states_were_seen() {
    let commits = commits_of_failover();
    let changed =
        What::MasterChanged { old_master: addr(MASTER), new_master: addr(REPLICA), epoch: 1 };
    for seen in 0..=commits.len() {
        assert_eq!(changes_of_master(&follower(&commits, seen)), [&changed], "{seen} were seen");
    }
    let mut restored = follower(&commits[..1], 1);
    restored.handle(Event::Restored(follower(&commits, 0).fleet.record().clone()));
    assert_eq!(changes_of_master(&restored), [&changed]);
}

/// The node becomes the leader after that failover, and the new master hangs.
fn why_a_hung_master_stays(mut desk: Desk) -> String {
    desk.servers.extend([
        (MASTER, Server::Refuses),
        (REPLICA, Server::Is(master_of_other())),
        (OTHER, Server::Is(following(REPLICA))),
    ]);
    desk.pass(1);
    desk.lead(2);
    desk.pass(2_000);
    let cut_off = Server::Is(Role::Replica { master: addr(REPLICA), link: down() });
    desk.servers.extend([(REPLICA, Server::Silent), (OTHER, cut_off)]);
    for _ in 0..60 {
        desk.pass(100);
        desk.testify("c", 2, desk.now, Some(Death::Hung));
    }
    desk.view().diagnosis.not_acting_because.unwrap_or_default()
}

#[test]
fn the_cooldown_applies_whichever_states_were_seen() {
    let commits = commits_of_failover();
    for seen in 0..=commits.len() {
        let why = why_a_hung_master_stays(follower(&commits, seen));
        assert!(why.contains("(cooldown)"), "{seen} were seen: {why}");
    }
}

/// `OTHER` was not reached when the master got its role back, so nobody made that chain on purpose.
#[test]
fn a_replica_is_repaired_that_was_left_behind_when_the_master_changed_and_changed_back() {
    let mut commits = commits_of_failover();
    let last = commits.last().expect("there are some").clone();
    let mut entry = GroupEntry::clone(last.entry.as_ref().expect("the group stays"));
    entry.succeed(&addr(MASTER));
    entry.epoch += 1;
    let expect = last.expect + 1;
    commits.push(Change { expect, entry: Some(Arc::new(entry)), history: None, ..last });
    for seen in [commits.len(), 1, 0] {
        let mut desk = follower(&commits, seen);
        desk.servers
            .extend([(MASTER, master(&[REPLICA])), (OTHER, Server::Is(following(REPLICA)))]);
        desk.pass(2_000);
        desk.lead(2);
        desk.pass(2_000);
        let commanded: Vec<u16> = desk.commands.iter().map(|(port, ..)| *port).collect();
        assert_eq!(
            commanded.first(),
            Some(&OTHER),
            "{seen} were seen: {:?}",
            desk.view().diagnosis
        );
    }
}

/// Hooks drop their waiting runs for this notice, and Sentinel clients get `-monitor`.
#[test]
fn a_group_that_a_restored_record_lacks_is_announced_as_removed() {
    let mut desk = follower(&commits_of_failover(), 0);
    desk.handle(Event::Restored(Record::default()));
    assert_eq!(desk.notices.last().map(|notice| &notice.what), Some(&What::GroupRemoved));
}

/// A backup was restored, or the group was registered again.
#[test]
fn a_failover_counts_under_an_epoch_that_was_used_before() {
    let commits = commits_of_failover();
    let mut desk = follower(&commits, 0);
    desk.pass(60_000);
    desk.handle(Event::Restored(Desk::new().fleet.record().clone()));
    for change in commits {
        desk.handle(Event::Committed { id: None, changes: vec![change] });
    }
    let why = why_a_hung_master_stays(desk);
    assert!(why.contains("(cooldown)"), "{why}");
}
