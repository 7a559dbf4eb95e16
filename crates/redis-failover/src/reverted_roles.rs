//! Finds a pattern that no single entry of the history shows: something outside restores old roles again and again, and
//! each time looks like a new accident.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::record::{HistoryEntry, Kind, Outcome};
use failover_core::time::Time;

/// This number of times within [`WINDOW`] is not an accident.
const TIMES_MIN: usize = 3;
const WINDOW: Duration = Duration::from_secs(3600);

/// Which server is made a master again and again, and what to do about it: a sentence. The history is newest first.
pub(crate) fn reverted_role_warning(history: &[Arc<HistoryEntry>], now: Time) -> Option<String> {
    let mut times: BTreeMap<&Addr, usize> = BTreeMap::new();
    // A master that was replaced while it was away comes back as a master by itself, once.
    let mut replaced = BTreeSet::new();
    for entry in history.iter().rev().filter(|entry| entry.outcome == Outcome::Done) {
        let addr = &entry.old_master;
        if matches!(entry.kind, Kind::Failover | Kind::ManualFailover) {
            replaced.insert(addr);
        } else if entry.kind == Kind::Demotion
            && !replaced.remove(addr)
            && now.since(entry.started_at) < WINDOW
        {
            *times.entry(addr).or_default() += 1;
        }
    }
    let (addr, times) = times.into_iter().max_by_key(|(_, times)| *times)?;
    (times >= TIMES_MIN).then(|| {
        format!(
            "{addr} came back as a master {times} times within an hour and was made a replica each time: something restores its \
             old configuration, such as Ansible, Puppet or a container image; let it keep the replicaof line that the server saves"
        )
    })
}

#[cfg(test)]
mod tests {
    use failover_core::node::NodeId;

    use super::*;

    fn demotion(addr: &str, minute: u64) -> Arc<HistoryEntry> {
        Arc::new(HistoryEntry {
            id: format!("{addr}-{minute}"),
            kind: Kind::Demotion,
            epoch: 1,
            old_master: addr.parse().expect("an address"),
            new_master: None,
            cause: "TwoMasters".to_owned(),
            reason: String::new(),
            outcome: Outcome::Done,
            started_at: at(minute),
            finished_at: None,
            leader: NodeId::new("a"),
            write_gap_ms: None,
            bytes_possibly_lost: None,
            steps: Vec::new(),
            ranking: Vec::new(),
        })
    }

    fn at(minute: u64) -> Time {
        Time::ZERO + Duration::from_secs(60 * minute)
    }

    #[test]
    fn a_server_that_comes_back_as_a_master_again_and_again_is_named() {
        let history =
            [demotion("a:1", 90), demotion("a:1", 60), demotion("b:1", 50), demotion("a:1", 40)];
        let why = reverted_role_warning(&history, at(91)).expect("it is a pattern");
        assert!(why.starts_with("a:1 came back as a master 3 times"), "{why}");
        assert_eq!(reverted_role_warning(&history, at(100)), None, "the first is too long ago");
        assert_eq!(reverted_role_warning(&history[1..], at(91)), None);
    }

    fn failover(addr: &str, minute: u64) -> Arc<HistoryEntry> {
        Arc::new(HistoryEntry {
            kind: Kind::Failover,
            ..HistoryEntry::clone(&demotion(addr, minute))
        })
    }

    #[test]
    fn a_master_that_returns_after_each_of_its_failovers_is_not_named() {
        let crash = |minute| [demotion("a:1", minute + 1), failover("a:1", minute)];
        let mut history = [50, 40, 30].map(crash).concat();
        assert_eq!(reverted_role_warning(&history, at(60)), None);
        history.splice(..0, [58, 56, 54].map(|minute| demotion("a:1", minute)));
        let why = reverted_role_warning(&history, at(60)).expect("no failover explains these");
        assert!(why.starts_with("a:1 came back as a master 3 times"), "{why}");
    }

    #[test]
    fn attempts_that_failed_do_not_count() {
        let failed = |minute| {
            let entry = HistoryEntry::clone(&demotion("a:1", minute));
            Arc::new(HistoryEntry { outcome: Outcome::Failed, ..entry })
        };
        let history = [demotion("a:1", 4), failed(3), failed(2), failed(1)];
        assert_eq!(reverted_role_warning(&history, at(5)), None);
    }
}
