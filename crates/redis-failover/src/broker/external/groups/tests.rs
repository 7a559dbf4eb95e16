use failover_core::node::NodeId;
use failover_core::policy::HISTORY_PER_GROUP_MAX;
use failover_core::record::{Kind, Outcome};
use failover_core::time::Time;

use super::*;

fn name(text: &str) -> GroupName {
    GroupName::new(text).expect("a name")
}

fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

fn history(id: &str) -> HistoryEntry {
    HistoryEntry {
        id: id.to_owned(),
        kind: Kind::Failover,
        epoch: 1,
        old_master: addr(1),
        new_master: Some(addr(2)),
        cause: "MasterCrashed".to_owned(),
        reason: "it is gone".to_owned(),
        outcome: Outcome::Done,
        started_at: Time::from_millis(1),
        finished_at: Some(Time::from_millis(2)),
        leader: NodeId::new("n"),
        write_gap_ms: Some(1.5),
        bytes_possibly_lost: Some(0),
        steps: Vec::new(),
        ranking: Vec::new(),
    }
}

fn change(group: &str, expect: Revision, epoch: u64, id: Option<&str>) -> Change {
    let mut entry = GroupEntry::new(addr(1));
    entry.epoch = epoch;
    Change {
        group: name(group),
        expect,
        what: String::new(),
        entry: Some(entry.into()),
        history: id.map(|id| history(id).into()),
    }
}

/// A store in memory: values with versions.
#[derive(Clone, Default)]
struct MemoryStore {
    values: BTreeMap<String, (Vec<u8>, u64)>,
    index: u64,
}

impl MemoryStore {
    /// Writes, and returns the updates that a watch would report.
    fn write(&mut self, ops: &[Op]) -> Written {
        self.index += 1;
        let mut updates = Vec::new();
        for op in ops {
            let gone: Vec<&String> = match op {
                Op::Put { path, value, expect } => {
                    let found = self.values.get(path).map(|(_, version)| *version);
                    match expect {
                        Expect::Absent => assert_eq!(found, None, "{path}"),
                        Expect::Version(version) => assert_eq!(found, Some(*version), "{path}"),
                        Expect::Anything => {}
                    }
                    self.values.insert(path.clone(), (value.clone(), self.index));
                    updates.push((path.clone(), Some((value.clone(), self.index))));
                    Vec::new()
                }
                Op::Delete { path } => vec![path],
                Op::DeleteTree { path, below } => below.iter().chain([path]).collect(),
            };
            for path in gone {
                assert!(self.values.remove(path).is_some(), "{path}");
                updates.push((path.clone(), None));
            }
        }
        updates
    }
}

type Written = Vec<(String, Option<(Vec<u8>, u64)>)>;

fn hear(groups: &mut StoredGroups, updates: &Written) -> Vec<Event> {
    for (path, value) in updates {
        let value = value.as_ref().map(|(value, version)| (value.as_slice(), *version));
        let as_of = value.map_or(u64::MAX, |(_, version)| version);
        groups.apply_value(path, value, as_of).expect("it is understood");
    }
    groups.take_events()
}

fn load(groups: &mut StoredGroups, shelf: &MemoryStore) -> Vec<Event> {
    groups.clear_stored(shelf.index);
    let all: Written =
        shelf.values.iter().map(|(path, value)| (path.clone(), Some(value.clone()))).collect();
    hear(groups, &all)
}

/// Plans and writes as the leader, and returns the updates that a follower would receive.
fn write(
    leader: &mut StoredGroups,
    shelf: &mut MemoryStore,
    changes: &[Change],
) -> Result<Written, String> {
    let mut plan = leader.plan(changes, &WritePlan::default())?;
    leader.finish_plan(&mut plan)?;
    let updates = shelf.write(&plan.ops);
    hear(leader, &updates);
    Ok(updates)
}

/// Like [`write`], but the leader applies its write before its watch reports it.
fn write_and_apply(leader: &mut StoredGroups, shelf: &mut MemoryStore, change: Change) -> Written {
    let changes = [change];
    let mut plan = leader.plan(&changes, &WritePlan::default()).expect("new");
    leader.finish_plan(&mut plan).expect("small");
    let updates = shelf.write(&plan.ops);
    leader.apply_written(plan, shelf.index, |_| shelf.index, &changes);
    updates
}

#[expect(clippy::wildcard_enum_match_arm, reason = "nothing else is told by a follower")]
fn record_of(events: &[Event], mut record: Record) -> Record {
    for event in events {
        match event {
            Event::Restored(whole) => record = whole.clone(),
            Event::Committed { id: None, changes } => record.apply(changes).expect("in order"),
            other => panic!("{other:?}"),
        }
    }
    record
}

#[test]
fn followers_receive_every_change_as_the_leader_made_it() {
    let (mut leader, mut follower, mut shelf) =
        (StoredGroups::default(), StoredGroups::default(), MemoryStore::default());
    let mut record = record_of(&load(&mut follower, &shelf), Record::default());
    load(&mut leader, &shelf);
    let mut truth = Record::default();
    for changes in [
        vec![change("a", 0, 0, None), change("b", 0, 0, None)],
        vec![change("a", 1, 1, Some("a-1"))],
        vec![change("a", 2, 2, None)],
        vec![Change { entry: None, ..change("b", 1, 0, None) }],
        vec![change("b", 0, 5, None)],
    ] {
        truth.apply(&changes).expect("in order");
        let updates = write(&mut leader, &mut shelf, &changes).expect("it fits");
        let events = hear(&mut follower, &updates);
        assert!(matches!(events.first(), Some(Event::Committed { .. })), "{events:?}");
        record = record_of(&events, record);
        assert_eq!(record, truth);
        assert_eq!(leader.record(), truth);
    }
    let stale = write(&mut leader, &mut shelf, &[change("a", 1, 9, None)]);
    assert!(stale.expect_err("an older revision").contains("at revision 3"));
    let masters = &shelf.values["masters"].0;
    assert_eq!(masters, br#"["127.0.0.1:1","127.0.0.1:1"]"#);
}

#[test]
fn missed_changes_are_reported_with_their_history() {
    let (mut leader, mut follower, mut shelf) =
        (StoredGroups::default(), StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    write(&mut leader, &mut shelf, &[change("a", 0, 0, None)]).expect("it fits");
    let record = record_of(&load(&mut follower, &shelf), Record::default());
    let mut missed = Written::new();
    for revision in 1..5 {
        let id = format!("a-{revision}");
        let change = change("a", revision, revision, Some(&id));
        missed.extend(write(&mut leader, &mut shelf, &[change]).expect("it fits"));
    }
    // The entry as it was read last, and the history in any order.
    let entry = missed.iter().rfind(|(path, _)| path == "groups/a").expect("written").clone();
    let mut histories: Written =
        missed.into_iter().filter(|(path, _)| path.starts_with("groups/a/")).collect();
    assert_eq!(histories.len(), 4);
    let last = histories.pop().expect("there are four");
    assert!(hear(&mut follower, &vec![entry]).is_empty(), "its history is still to come");
    assert!(hear(&mut follower, &histories).is_empty());
    let events = hear(&mut follower, &vec![last]);
    assert_eq!(events.len(), 4, "one for each revision");
    assert_eq!(record_of(&events, record), leader.record());
}

/// What a follower tells its core when it has `known`, and reads the store again only after all of `missed`.
fn events_after(known: Change, missed: &[Change]) -> Vec<Event> {
    let (mut leader, mut follower, mut shelf) =
        (StoredGroups::default(), StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    write(&mut leader, &mut shelf, &[known]).expect("it fits");
    let record = record_of(&load(&mut follower, &shelf), Record::default());
    for change in missed {
        write(&mut leader, &mut shelf, std::slice::from_ref(change)).expect("it fits");
    }
    let events = load(&mut follower, &shelf);
    assert_eq!(record_of(&events, record), leader.record());
    events
}

fn sentences(events: &[Event]) -> Vec<&str> {
    let changes = events.iter().flat_map(|event| {
        let Event::Committed { changes, .. } = event else { panic!("{event:?}") };
        changes
    });
    changes.map(|change| change.what.as_str()).collect()
}

/// The first sentence goes to the log.
#[test]
fn a_new_group_that_has_changed_since_is_reported_as_new() {
    let learned = Change { what: "it has a replica".to_owned(), ..change("b", 1, 0, None) };
    let events = events_after(change("a", 0, 0, None), &[change("b", 0, 0, None), learned]);
    assert_eq!(sentences(&events), ["127.0.0.1:1 is monitored from now on", "it has a replica"]);
}

#[test]
fn a_group_that_was_removed_and_registered_again_loses_its_history() {
    let entry = GroupEntry { epoch: 1, history_next: 2, ..GroupEntry::new(addr(1)) };
    let known = Change { entry: Some(entry.into()), ..change("a", 0, 1, Some("a-1")) };
    let gone = Change { entry: None, ..change("a", 1, 0, None) };
    let events = events_after(known, &[gone, change("a", 0, 0, None)]);
    assert_eq!(
        sentences(&events),
        ["a is no longer monitored", "127.0.0.1:1 is monitored from now on"]
    );
}

#[test]
fn a_state_that_no_changes_lead_to_is_reported_as_a_restored_record() {
    let (mut leader, mut follower, mut shelf) =
        (StoredGroups::default(), StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    for revision in 0..3 {
        write(&mut leader, &mut shelf, &[change("a", revision, revision, None)]).expect("it fits");
    }
    load(&mut follower, &shelf);
    // An older state, as after a backup was restored.
    let (mut other, mut old) = (StoredGroups::default(), MemoryStore::default());
    load(&mut other, &old);
    write(&mut other, &mut old, &[change("a", 0, 7, None)]).expect("it fits");
    let events = load(&mut follower, &old);
    let [Event::Restored(record)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(record.entry(&name("a")).expect("kept").epoch, 7);
    assert!(load(&mut follower, &old).is_empty(), "nothing is new");
    assert_eq!(follower.lost_group_count(), None);
    // Another group only: the one before was removed.
    let (mut third, mut few) = (StoredGroups::default(), MemoryStore::default());
    load(&mut third, &few);
    write(&mut third, &mut few, &[change("b", 0, 1, None)]).expect("it fits");
    let record = record_of(&load(&mut follower, &few), other.record());
    assert_eq!(record, third.record());
}

/// Otherwise the leader takes its own write for a restored backup, and drops its open requests.
#[test]
fn a_time_with_many_decimals_is_read_back_as_it_was_written() {
    let written = HistoryEntry { write_gap_ms: Some(1_804.218_999_999_999_8), ..history("1") };
    let stored = serde_json::to_vec(&written).expect("it is JSON");
    assert_eq!(serde_json::from_slice::<HistoryEntry>(&stored).expect("it is JSON"), written);
}

/// A node applies its own writes at once. The watch reports them later, possibly after further writes.
#[test]
fn a_leader_ignores_late_watch_events_for_its_own_writes() {
    let (mut leader, mut shelf) = (StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    let mut heard = Vec::new();
    let gone = Change { entry: None, ..change("a", 2, 0, None) };
    for change in [change("a", 0, 0, None), change("a", 1, 1, None), gone] {
        heard.push(write_and_apply(&mut leader, &mut shelf, change));
    }
    let truth = leader.record();
    for (index, updates) in (1..).zip(&heard) {
        for (path, value) in updates {
            let value = value.as_ref().map(|(value, version)| (value.as_slice(), *version));
            leader.apply_value(path, value, index).expect("it is understood");
        }
        leader.mark_read_up_to(index);
        assert_eq!(leader.take_events(), [], "{index}");
        assert_eq!(leader.record(), truth);
    }
    write(&mut leader, &mut shelf, &[change("a", 0, 0, None)]).expect("it is free again");
}

#[test]
fn a_store_that_lost_everything_differs_from_one_whose_groups_were_removed() {
    let (mut groups, mut shelf) = (StoredGroups::default(), MemoryStore::default());
    load(&mut groups, &shelf);
    assert_eq!(groups.lost_group_count(), None, "there never was anything");
    write(&mut groups, &mut shelf, &[change("a", 0, 0, None)]).expect("it fits");
    groups.clear_stored(shelf.index);
    assert_eq!(groups.lost_group_count(), Some(1));
    load(&mut groups, &shelf);
    assert_eq!(groups.lost_group_count(), None);
    let gone = Change { entry: None, ..change("a", 1, 0, None) };
    write(&mut groups, &mut shelf, &[gone]).expect("it fits");
    load(&mut groups, &shelf);
    assert_eq!(groups.lost_group_count(), None);
}

#[test]
fn the_history_is_a_ring_in_the_store_too() {
    let (mut leader, mut shelf) = (StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    write(&mut leader, &mut shelf, &[change("a", 0, 0, None)]).expect("it fits");
    let count = u64::try_from(HISTORY_PER_GROUP_MAX).expect("small");
    for revision in 1..count + 10 {
        let change = change("a", revision, 0, Some(&format!("a-{revision}")));
        write(&mut leader, &mut shelf, &[change]).expect("it fits");
    }
    let stored = shelf.values.keys().filter(|path| path.starts_with("groups/a/")).count();
    assert_eq!(stored, HISTORY_PER_GROUP_MAX);
    let mut again = StoredGroups::default();
    load(&mut again, &shelf);
    assert_eq!(again.record(), leader.record());
    let gone = Change { entry: None, ..change("a", count + 10, 0, None) };
    write(&mut leader, &mut shelf, &[gone]).expect("it fits");
    let left: Vec<&String> = shelf.values.keys().collect();
    assert_eq!(left, ["groups", "masters"]);
}

#[test]
fn an_entry_of_a_newer_release_is_refused() {
    let mut groups = StoredGroups::default();
    let why =
        groups.apply_value("groups/a", Some((br#"{"version":"9"}"#, 1)), 1).expect_err("unknown");
    assert!(why.contains("newer release"), "{why}");
}

/// After a compaction, all values are read while the leader continues to write.
#[test]
fn a_leader_keeps_its_writes_against_an_earlier_reading_of_the_same_session() {
    let (mut leader, mut shelf) = (StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    write_and_apply(&mut leader, &mut shelf, change("a", 0, 0, None));
    let (earlier, earlier_record) = (shelf.clone(), leader.record());
    write_and_apply(&mut leader, &mut shelf, change("a", 1, 1, Some("1")));
    write_and_apply(&mut leader, &mut shelf, change("b", 0, 0, None));
    let truth = leader.record();
    assert_eq!(load(&mut leader, &earlier), []);
    assert_eq!(leader.record(), truth);

    leader.forget_own_writes();
    assert_eq!(load(&mut leader, &earlier), [Event::Restored(earlier_record)]);
}

#[test]
fn older_and_lost_groups_count_as_reverted_and_removed_ones_do_not() {
    let (mut leader, mut follower, mut shelf) =
        (StoredGroups::default(), StoredGroups::default(), MemoryStore::default());
    load(&mut leader, &shelf);
    write_and_apply(&mut leader, &mut shelf, change("older", 0, 0, None));
    write_and_apply(&mut leader, &mut shelf, change("same", 0, 0, None));
    let backup = shelf.clone();
    write_and_apply(&mut leader, &mut shelf, change("older", 1, 1, None));
    write_and_apply(&mut leader, &mut shelf, change("later", 0, 0, None));
    load(&mut follower, &shelf);
    write_and_apply(&mut leader, &mut shelf, Change { entry: None, ..change("later", 1, 0, None) });
    for (shelf, expected) in [(&backup, vec!["later", "older"]), (&shelf, vec![])] {
        follower.clear_stored(shelf.index);
        for (path, (value, version)) in &shelf.values {
            follower
                .apply_value(path, Some((value, *version)), *version)
                .expect("it is understood");
        }
        let reverted: Vec<String> = follower.reverted().map(|(name, _)| name.to_string()).collect();
        assert_eq!(reverted, expected);
    }
}
