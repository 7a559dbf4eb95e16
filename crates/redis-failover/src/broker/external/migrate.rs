//! Reads and writes the whole record, to move it between brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::node::NodeId;
use failover_core::record::Record;
use tokio::time::timeout;

use super::StorePlace;
use super::groups::{StoredGroups, put};
use super::layout::{self, ParsedPath, StoredGroup, StoredHistory, StoredMarker};
use super::session::{StoreSession, StoreWatch};
use super::store::{Expect, NotWritten, OPS_MAX, Op, StoreNews, WRITE_BYTES_MAX};

/// Maximum time to read or write everything.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);

/// A store from which, or to which, a record is copied.
pub(crate) struct RecordStore {
    session: StoreSession,
    watch: StoreWatch,
}

/// The content of a store.
pub(crate) struct FoundRecord {
    pub(crate) record: Record,
    /// Whether it is only a part, left by an interrupted copy.
    pub(crate) is_unfinished: bool,
    /// The nodes that are running now.
    pub(crate) nodes: Vec<NodeId>,
}

impl RecordStore {
    /// # Errors
    /// A sentence, if the store cannot be reached.
    pub(crate) async fn open(place: &StorePlace) -> Result<Self, String> {
        let opened = timeout(COPY_TIMEOUT, StoreSession::open(place)).await;
        let (session, watch) =
            opened.map_err(|_| format!("{} does not answer", place.name()))??;
        Ok(Self { session, watch })
    }

    /// Reads everything.
    ///
    /// # Errors
    /// A sentence, when it cannot be read.
    pub(crate) async fn read(&mut self) -> Result<FoundRecord, String> {
        let loaded = timeout(COPY_TIMEOUT, self.watch.load()).await;
        let loaded = loaded.map_err(|_| "it was not read in time".to_owned())??;
        let items = match loaded {
            StoreNews::AllValues { items, .. } => items,
            StoreNews::Changed { .. } | StoreNews::Reconnected | StoreNews::Lost(_) => Vec::new(),
        };
        let (mut groups, mut nodes) = (StoredGroups::default(), Vec::new());
        for (path, item) in items {
            groups.apply_value(&path, Some((&item.value, item.version)), item.changed)?;
            match ParsedPath::of(&path) {
                ParsedPath::Node(id) => nodes.push(id),
                ParsedPath::Masters
                | ParsedPath::Secret
                | ParsedPath::Marker
                | ParsedPath::Group(_)
                | ParsedPath::History(..)
                | ParsedPath::Member(_)
                | ParsedPath::Candidate
                | ParsedPath::Other => {}
            }
        }
        Ok(FoundRecord {
            record: groups.record(),
            is_unfinished: groups.is_unfinished_copy(),
            nodes,
        })
    }

    /// Writes a record to an empty place.
    ///
    /// # Errors
    /// A sentence, if something was not written. It says what was written before.
    pub(crate) async fn write(&self, record: &Record, base: &str) -> Result<(), String> {
        let writes = writes(record)?;
        let count = writes.len();
        self.session.prepare().await?;
        for (at, ops) in writes.iter().enumerate() {
            let written = timeout(COPY_TIMEOUT, self.session.write(None, ops)).await;
            let why = match written {
                Ok(Ok(_)) => continue,
                Ok(Err(NotWritten::Fenced | NotWritten::Conflict)) => {
                    "the destination already has data".to_owned()
                }
                Ok(Err(NotWritten::Refused(why) | NotWritten::Unknown(why))) => why,
                Err(_) => "it was not written in time".to_owned(),
            };
            return Err(format!(
                "part {} of {count} was not written: {why}. Remove {base} there before you try again",
                at + 1
            ));
        }
        Ok(())
    }
}

/// The values to write, in parts that a store accepts. The marker is written last.
fn writes(record: &Record) -> Result<Vec<Vec<Op>>, String> {
    let mut all: Vec<Op> = Vec::new();
    for (name, entry) in record.entries() {
        let Some(group) = record.group(name) else { continue };
        // Each entry needs a different revision, and the old ones do not matter any more.
        let count = u64::try_from(group.history.len()).unwrap_or_default();
        let first = group.revision.saturating_sub(count) + 1;
        let stored = StoredGroup::V1 {
            revision: group.revision,
            history_at: (count > 0).then_some(group.revision),
            what: format!("{name} was copied from another broker"),
            entry: entry.clone(),
        };
        all.push(put(&layout::group(name), &stored, Expect::Absent)?);
        for (at, entry) in (first..).zip(&group.history) {
            let stored = StoredHistory::V1 { entry: entry.clone() };
            all.push(put(&layout::history(name, at), &stored, Expect::Absent)?);
        }
    }
    let mut writes = Vec::new();
    let (mut part, mut bytes) = (Vec::new(), 0);
    for op in all {
        if part.len() >= OPS_MAX || (bytes + op.bytes() > WRITE_BYTES_MAX && !part.is_empty()) {
            writes.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += op.bytes();
        part.push(op);
    }
    writes.push(part);
    let masters: BTreeMap<_, _> =
        record.entries().filter(|(_, entry)| entry.leaving.is_none()).collect();
    let masters: Vec<_> = masters.values().map(|entry| &entry.master).collect();
    let marker = StoredMarker::V1 { removed: record.removed() };
    writes.push(vec![
        put(layout::MASTERS, &masters, Expect::Anything)?,
        put(layout::MARKER, &marker, Expect::Anything)?,
    ]);
    writes.retain(|part| !part.is_empty());
    Ok(writes)
}

#[cfg(test)]
mod tests {
    use failover_core::addr::Addr;
    use failover_core::node::GroupName;
    use failover_core::record::{Change, GroupEntry};

    use super::*;

    #[test]
    fn a_record_that_is_larger_than_a_write_is_written_in_parts_and_is_the_same() {
        let mut record = Record::default();
        for number in 0..4000_u16 {
            let addr = Addr::new("redis.example", number + 1).expect("an address");
            let change = Change {
                group: GroupName::new(&format!("group-{number}")).expect("a name"),
                expect: 0,
                what: String::new(),
                entry: Some(GroupEntry::new(addr).into()),
                history: None,
            };
            record.apply(&[change]).expect("new");
        }
        let writes = writes(&record).expect("it can be written down");
        let bytes = |ops: &Vec<Op>| ops.iter().map(Op::bytes).sum::<usize>();
        assert!(writes.iter().map(bytes).sum::<usize>() > WRITE_BYTES_MAX);
        assert!(writes.iter().all(|ops| bytes(ops) <= WRITE_BYTES_MAX && ops.len() <= OPS_MAX));
        let mut groups = StoredGroups::default();
        for op in writes.iter().flatten() {
            let Op::Put { path, value, .. } = op else { panic!("{op:?}") };
            groups.apply_value(path, Some((value, 1)), 1).expect("it is understood");
        }
        assert_eq!(groups.record(), record);
    }
}
