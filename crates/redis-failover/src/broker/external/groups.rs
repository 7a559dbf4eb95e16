//! Translates between the store and the record of the core: stored values become changes for the core, and proposed
//! changes become values to store.
//!
//! Each group is a value of its own, and so is each entry of the history. So no value grows with the number of groups,
//! and each step of a failover writes little.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::event::Event;
use failover_core::node::GroupName;
use failover_core::record::{Change, GroupEntry, GroupRecord, HistoryEntry, Record, Revision};
use serde::Serialize;

use super::layout::{self, ParsedPath, StoredGroup, StoredHistory, StoredMarker};
use super::store::{Expect, Op};

/// Maximum number of missed changes of a group that are sent one by one. If there are more, the group is sent as a
/// whole.
const MISSED_MAX: u64 = 64;

/// One group as it is stored.
#[derive(Clone, Debug, Default)]
struct GroupInStore {
    entry: Option<SeenEntry>,
    history: BTreeMap<Revision, Arc<HistoryEntry>>,
}

#[derive(Clone, Debug)]
struct SeenEntry {
    revision: Revision,
    history_at: Option<Revision>,
    what: String,
    entry: Arc<GroupEntry>,
    /// The version of the value in the store.
    version: u64,
}

impl GroupInStore {
    fn revision(&self) -> Revision {
        self.entry.as_ref().map_or(0, |seen| seen.revision)
    }

    /// The master that is reported to clients.
    fn master(&self) -> Option<&Addr> {
        let entry = &self.entry.as_ref()?.entry;
        entry.leaving.is_none().then_some(&entry.master)
    }

    /// Whether the newest entry of its history was read as well. The store may send them in any order.
    fn is_complete(&self) -> bool {
        let at = self.entry.as_ref().and_then(|seen| seen.history_at);
        at.is_none_or(|at| self.history.contains_key(&at))
    }

    fn record(&self) -> Option<GroupRecord> {
        let SeenEntry { revision, entry, .. } = self.entry.as_ref()?;
        let history = self.history.range(..=*revision).map(|(_, entry)| entry.clone()).collect();
        Some(GroupRecord { revision: *revision, entry: entry.clone(), history })
    }
}

/// All groups, as they are stored and as they were sent to the core.
#[derive(Debug, Default)]
pub(super) struct StoredGroups {
    seen: BTreeMap<GroupName, GroupInStore>,
    seen_removed: Revision,
    /// Whether the store has ever had a record.
    is_marked: bool,
    sent: Option<Record>,
    touched: BTreeSet<GroupName>,
    /// The changes that this node wrote itself, by group. Older updates are ignored.
    own: BTreeMap<GroupName, u64>,
    own_marker_index: u64,
}

/// A value that cannot be read: a sentence.
pub(super) type UnreadableValue = String;

impl StoredGroups {
    /// Applies a value that the store had at the change `as_of`. Ignores values that do not belong to groups, and
    /// those that are older than what this node wrote itself.
    ///
    /// # Errors
    /// If the value cannot be read, for example because a newer release wrote it.
    pub(super) fn apply_value(
        &mut self,
        path: &str,
        value: Option<(&[u8], u64)>,
        as_of: u64,
    ) -> Result<(), UnreadableValue> {
        let strange = |error: serde_json::Error| {
            format!(
                "what is stored under {path} cannot be read ({error}): it is damaged, or a newer release wrote it"
            )
        };
        match ParsedPath::of(path) {
            ParsedPath::Marker if as_of < self.own_marker_index => {}
            ParsedPath::Marker => {
                // It is empty until the first change.
                let value = value.filter(|(value, _)| !value.is_empty());
                self.is_marked = value.is_some();
                if let Some((value, _)) = value {
                    let StoredMarker::V1 { removed } =
                        serde_json::from_slice(value).map_err(strange)?;
                    self.seen_removed = removed;
                }
            }
            ParsedPath::Group(name) if self.own.get(&name).is_some_and(|own| as_of < *own) => {}
            ParsedPath::Group(name) => {
                let entry = match value {
                    Some((value, version)) => {
                        let StoredGroup::V1 { revision, history_at, what, entry } =
                            serde_json::from_slice(value).map_err(strange)?;
                        Some(SeenEntry { revision, history_at, what, entry, version })
                    }
                    None => None,
                };
                self.seen.entry(name.clone()).or_default().entry = entry;
                self.touched.insert(name);
            }
            ParsedPath::History(name, revision) => {
                let history = &mut self.seen.entry(name.clone()).or_default().history;
                match value {
                    Some((value, _)) => {
                        let StoredHistory::V1 { entry } =
                            serde_json::from_slice(value).map_err(strange)?;
                        history.insert(revision, entry);
                    }
                    None => {
                        history.remove(&revision);
                    }
                }
                self.touched.insert(name);
            }
            ParsedPath::Masters
            | ParsedPath::Secret
            | ParsedPath::Member(_)
            | ParsedPath::Node(_)
            | ParsedPath::Candidate
            | ParsedPath::Other => {}
        }
        Ok(())
    }

    /// Forgets what was stored, before all values are applied as they were at this change. Later writes of this node stay.
    pub(super) fn clear_stored(&mut self, index: u64) {
        self.mark_read_up_to(index);
        self.touched.extend(self.seen.keys().cloned());
        self.seen.retain(|name, _| self.own.contains_key(name));
        if self.own.is_empty() {
            self.seen_removed = 0;
            self.is_marked = false;
            self.own_marker_index = 0;
        }
    }

    /// From now on the store is believed, even against what this node wrote.
    pub(super) fn forget_own_writes(&mut self) {
        self.own.clear();
        self.own_marker_index = 0;
    }

    /// Records that all changes up to this one were read.
    pub(super) fn mark_read_up_to(&mut self, index: u64) {
        self.own.retain(|_, own| *own > index);
    }

    /// Whether groups are stored without the marker, which is written last.
    pub(super) fn is_unfinished_copy(&self) -> bool {
        !self.is_marked && self.seen.values().any(|group| group.entry.is_some())
    }

    /// The number of groups on this node, if the store shows no sign that it ever had a record: it lost its data.
    pub(super) fn lost_group_count(&self) -> Option<usize> {
        let sent = self.sent.as_ref().map_or(0, Record::len);
        (sent > 0 && !self.is_marked).then_some(sent)
    }

    /// The groups that are older in the store than on this node, or missing although they were not removed; with their
    /// masters on this node.
    pub(super) fn reverted(&self) -> impl Iterator<Item = (&GroupName, &Addr)> {
        let stored = |name| self.seen.get(name).and_then(|seen| seen.entry.as_ref());
        let revision = move |name| stored(name).map_or(self.seen_removed, |seen| seen.revision);
        self.sent.iter().flat_map(move |sent| {
            let older =
                sent.entries().filter(move |(name, _)| revision(*name) < sent.revision(name));
            older.map(|(name, entry)| (name, &entry.master))
        })
    }

    /// The changes to send to the core for what was read.
    pub(super) fn take_events(&mut self) -> Vec<Event> {
        let touched = std::mem::take(&mut self.touched);
        for name in &touched {
            if self
                .seen
                .get(name)
                .is_some_and(|seen| seen.entry.is_none() && seen.history.is_empty())
            {
                self.seen.remove(name);
            }
        }
        let Some(mut sent) = self.sent.take() else { return vec![self.restore()] };
        let mut events = Vec::new();
        for name in touched {
            let seen = self.seen.get(&name);
            if seen.is_some_and(|seen| !seen.is_complete()) {
                self.touched.insert(name);
                continue;
            }
            let Some(changes) = missed_changes(&sent, &name, seen) else {
                return vec![self.restore()];
            };
            for change in changes {
                if sent.apply(std::slice::from_ref(&change)).is_err() {
                    return vec![self.restore()];
                }
                events.push(Event::Committed { id: None, changes: vec![change] });
            }
            let found = seen.and_then(|seen| seen.entry.as_ref());
            let same = match (found, sent.group(&name)) {
                (None, None) => true,
                (Some(seen), Some(sent)) => {
                    (seen.revision, &seen.entry) == (sent.revision, &sent.entry)
                }
                (Some(_), None) | (None, Some(_)) => false,
            };
            if !same {
                return vec![self.restore()];
            }
        }
        self.sent = Some(sent);
        events
    }

    /// The whole record, which replaces what the core had.
    fn restore(&mut self) -> Event {
        let record = self.record();
        self.sent = Some(record.clone());
        Event::Restored(record)
    }

    /// The stored record.
    pub(super) fn record(&self) -> Record {
        let groups =
            self.seen.iter().filter_map(|(name, seen)| Some((name.clone(), seen.record()?)));
        Record::of_parts(groups.collect(), self.seen_removed)
    }

    /// Whether there are no groups.
    pub(super) fn is_empty(&self) -> bool {
        self.seen.values().all(|seen| seen.entry.is_none())
    }

    /// The values to write for these changes, on top of a plan for other groups that is not written yet.
    ///
    /// # Errors
    /// A sentence, if something else was changed first.
    pub(super) fn plan(&self, changes: &[Change], behind: &WritePlan) -> Result<WritePlan, String> {
        let mut groups: BTreeMap<GroupName, GroupInStore> = BTreeMap::new();
        let mut removed = self.removed(behind);
        for change in changes {
            let name = &change.group;
            let stored = || self.seen.get(name).cloned().unwrap_or_default();
            let before = groups.remove(name).unwrap_or_else(stored);
            let record = before.record().map(|record| (name.clone(), record));
            let mut small = Record::of_parts(record.into_iter().collect(), removed);
            small.apply(std::slice::from_ref(change)).map_err(|conflict| {
                format!(
                    "another change of {} came first: it is at revision {}, but this change was made for {}",
                    conflict.group, conflict.found, conflict.expected
                )
            })?;
            removed = small.removed();
            groups
                .insert(name.clone(), group_after_change(&before, small.group(name), &change.what));
        }
        let mut ops = Vec::new();
        for (name, after) in &groups {
            let before = self.seen.get(name).cloned().unwrap_or_default();
            write_group(name, &before, after, &mut ops)?;
        }
        Ok(WritePlan { ops, groups, removed: Some(removed) })
    }

    /// Adds the last operations to a plan: the list of masters if it changed, and the marker.
    pub(super) fn finish_plan(&self, plan: &mut WritePlan) -> Result<(), String> {
        let is_changed = |(name, after): (&GroupName, &GroupInStore)| {
            self.seen.get(name).and_then(GroupInStore::master) != after.master()
        };
        if plan.groups.iter().any(is_changed) {
            plan.ops.push(put(layout::MASTERS, &self.masters(&plan.groups), Expect::Anything)?);
        }
        let marker = StoredMarker::V1 { removed: self.removed(plan) };
        plan.ops.push(put(layout::MARKER, &marker, Expect::Anything)?);
        Ok(())
    }

    /// Takes over the written values with their new versions. The core already knows these changes.
    pub(super) fn apply_written(
        &mut self,
        plan: WritePlan,
        index: u64,
        version_after: impl Fn(Expect) -> u64,
        changes: &[Change],
    ) {
        self.own_marker_index = index;
        for (name, mut after) in plan.groups {
            let before = self.seen.get(&name).and_then(|seen| seen.entry.as_ref());
            let expect = before.map_or(Expect::Absent, |seen| Expect::Version(seen.version));
            if let Some(entry) = &mut after.entry {
                entry.version = version_after(expect);
                self.seen.insert(name.clone(), after);
            } else {
                self.seen.remove(&name);
            }
            self.own.insert(name, index);
        }
        self.seen_removed = plan.removed.unwrap_or(self.seen_removed);
        self.is_marked = true;
        if let Some(sent) = &mut self.sent
            && sent.apply(changes).is_err()
        {
            // This cannot happen, because the plan was made from what was sent. If it did, the whole record would be
            // sent again.
            self.sent = None;
        }
    }

    fn removed(&self, plan: &WritePlan) -> Revision {
        plan.removed.unwrap_or(self.seen_removed)
    }

    /// The masters of all groups by name, with the groups of a plan instead of the stored ones.
    fn masters<'a>(&'a self, changed: &'a BTreeMap<GroupName, GroupInStore>) -> Vec<&'a Addr> {
        let names: BTreeSet<&GroupName> = self.seen.keys().chain(changed.keys()).collect();
        let group = |name| changed.get(name).or_else(|| self.seen.get(name));
        names.into_iter().filter_map(|name| group(name)?.master()).collect()
    }
}

/// The values of one write.
#[derive(Debug, Default)]
pub(super) struct WritePlan {
    pub(super) ops: Vec<Op>,
    groups: BTreeMap<GroupName, GroupInStore>,
    removed: Option<Revision>,
}

impl WritePlan {
    /// Whether the plan has this group already. A write can set a value only once.
    pub(super) fn overlaps(&self, changes: &[Change]) -> bool {
        changes.iter().any(|change| self.groups.contains_key(&change.group))
    }

    /// Adds another plan that was made on top of this one.
    pub(super) fn extend(&mut self, other: Self) {
        self.ops.extend(other.ops);
        self.groups.extend(other.groups);
        self.removed = other.removed;
    }

    pub(super) fn bytes(&self) -> usize {
        self.ops.iter().map(Op::bytes).sum()
    }

    pub(super) fn op_count(&self) -> usize {
        self.ops.iter().map(Op::op_count).sum()
    }
}

/// The changes that lead from the sent state of a group to the stored one; `None` if changes cannot express that.
///
/// States in between are lost, except for the history: its entry is sent in its present form, once for each revision.
fn missed_changes(
    sent: &Record,
    name: &GroupName,
    seen: Option<&GroupInStore>,
) -> Option<Vec<Change>> {
    let known = sent.revision(name);
    let removal = (known != 0).then(|| Change {
        group: name.clone(),
        expect: known,
        what: format!("{name} is no longer monitored"),
        entry: None,
        history: None,
    });
    let Some(stored) = seen.and_then(|seen| seen.entry.as_ref()) else {
        return Some(Vec::from_iter(removal));
    };
    // Only a group that was removed and registered again has a shorter history than before.
    let is_new = sent.entry(name).is_none_or(|sent| stored.entry.history_next < sent.history_next);
    let from = if is_new { sent.removed().max(known) } else { known };
    if stored.revision < from || stored.revision - from > MISSED_MAX {
        return None;
    }
    let change = |revision: Revision| {
        let (expect, what) = match is_new && revision == from + 1 {
            true => (0, format!("{} is monitored from now on", stored.entry.master)),
            false => (revision - 1, stored.what.clone()),
        };
        let history = seen.and_then(|seen| seen.history.get(&revision)).cloned();
        Change { group: name.clone(), expect, what, entry: Some(stored.entry.clone()), history }
    };
    let changes = (from + 1..=stored.revision).map(change);
    Some(removal.filter(|_| is_new).into_iter().chain(changes).collect())
}

/// The stored group after a change.
fn group_after_change(
    before: &GroupInStore,
    record: Option<&GroupRecord>,
    what: &str,
) -> GroupInStore {
    let Some(record) = record else { return GroupInStore::default() };
    // The history has a maximum length, and drops the oldest entries.
    let mut known = before.history.iter();
    let history: BTreeMap<Revision, Arc<HistoryEntry>> = record
        .history
        .iter()
        .map(|entry| {
            let at = known.find(|(_, known)| known.id == entry.id).map(|(at, _)| *at);
            (at.unwrap_or(record.revision), entry.clone())
        })
        .collect();
    let entry = SeenEntry {
        revision: record.revision,
        history_at: history.keys().next_back().copied(),
        what: what.to_owned(),
        entry: record.entry.clone(),
        version: before.entry.as_ref().map_or(0, |seen| seen.version),
    };
    GroupInStore { entry: Some(entry), history }
}

/// Adds to `ops` the operations that change the stored group from `before` to `after`.
fn write_group(
    name: &GroupName,
    before: &GroupInStore,
    after: &GroupInStore,
    ops: &mut Vec<Op>,
) -> Result<(), String> {
    let gone = before.history.keys().filter(|at| !after.history.contains_key(at));
    let gone: Vec<Op> = gone.map(|at| Op::Delete { path: layout::history(name, *at) }).collect();
    let Some(entry) = &after.entry else {
        if before.entry.is_some() {
            let below = before.history.keys().map(|at| layout::history(name, *at)).collect();
            ops.push(Op::DeleteTree { path: layout::group(name), below });
        }
        return Ok(());
    };
    let expect = before.entry.as_ref().map_or(Expect::Absent, |seen| Expect::Version(seen.version));
    let stored = StoredGroup::V1 {
        revision: entry.revision,
        history_at: entry.history_at,
        what: entry.what.clone(),
        entry: entry.entry.clone(),
    };
    if before.revision() != after.revision() {
        ops.push(put(&layout::group(name), &stored, expect)?);
    }
    for (at, entry) in after.history.iter().filter(|(at, _)| !before.history.contains_key(at)) {
        let stored = StoredHistory::V1 { entry: entry.clone() };
        ops.push(put(&layout::history(name, *at), &stored, Expect::Absent)?);
    }
    ops.extend(gone);
    Ok(())
}

pub(super) fn put(path: &str, value: &impl Serialize, expect: Expect) -> Result<Op, String> {
    let value = serde_json::to_vec(value)
        .map_err(|error| format!("the value for {path} cannot be encoded: {error}"))?;
    Ok(Op::Put { path: path.to_owned(), value, expect })
}

#[cfg(test)]
mod tests;
