//! The host names that servers give for themselves with `replica-announce-ip`.
//!
//! Such a name means one server for good. If it leads to a server that gives another one of these names, it is outdated. A
//! driver checks that on each new connection, before the fleet can take one server for the other.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::event::Event;
use crate::limits::NAME_OUTDATED_MAX;
use crate::record::GroupEntry;

/// Which instances are known by the names that their servers announce.
#[derive(Debug, Default)]
pub struct OwnNames(BTreeMap<Addr, NameEvidence>);

/// Why a name counts as the own name of a server, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NameEvidence {
    /// Its server announces another name, or none. It may be a name for the current master.
    Disproved,
    /// The record has it as a member of a group, and no server has answered this node under it yet. Nodes often restart
    /// together with servers, which is when addresses are passed on.
    Recorded,
    Announced,
}

impl OwnNames {
    /// Learns the names of the record from an event, before the fleet gets it.
    pub fn note_event(&mut self, event: &Event) {
        if let Event::Restored(record) = event {
            record.entries().for_each(|(_, entry)| self.note_entry(entry));
        } else if let Event::Committed { changes, .. } = event {
            changes
                .iter()
                .flat_map(|change| &change.entry)
                .for_each(|entry| self.note_entry(entry));
        }
    }

    fn note_entry(&mut self, entry: &GroupEntry) {
        for (addr, known) in &entry.instances {
            if known.attached && addr.is_name() {
                self.0.entry(addr.clone()).or_insert(NameEvidence::Recorded);
            }
        }
    }

    /// Notes the host that the server behind `addr` announces, which is empty if there is none. Returns the instance that this
    /// server is instead, if any. The driver then reports the connection as refused.
    pub fn identify(&mut self, addr: &Addr, announced: &str, uptime: Duration) -> Option<Addr> {
        // A name that leads to an old process was pointed at it on purpose.
        let needed = match uptime < NAME_OUTDATED_MAX {
            true => NameEvidence::Recorded,
            false => NameEvidence::Announced,
        };
        let is_own = |name| self.0.get(name).is_some_and(|evidence| *evidence >= needed);
        let evidence = match &Addr::new(announced, addr.port()) {
            Ok(own) if own == addr => NameEvidence::Announced,
            Ok(own) if is_own(addr) && is_own(own) => return Some(own.clone()),
            // The server may have been renamed.
            Ok(_) | Err(_) => NameEvidence::Disproved,
        };
        self.0.insert(addr.clone(), evidence);
        None
    }

    /// Forgets an instance that is no longer monitored.
    pub fn remove(&mut self, addr: &Addr) {
        self.0.remove(addr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Known;

    const NEW: Duration = Duration::ZERO;
    const OLD: Duration = NAME_OUTDATED_MAX;

    fn name(host: &str) -> Addr {
        Addr::new(host, 1).expect("an address")
    }

    /// A group of `a` and `b`. The name `c` was only listed, and may be another name of either.
    fn recorded() -> GroupEntry {
        let mut entry = GroupEntry::new(name("a"));
        for (host, attached) in [("a", true), ("b", true), ("c", false)] {
            entry.instances.insert(name(host), Known { attached, ..Known::default() });
        }
        entry
    }

    #[test]
    fn only_the_own_name_of_one_instance_can_lead_to_another() {
        let mut names = OwnNames::default();
        let [a, b, role] = ["a", "b", "master"].map(name);
        for (addr, announced) in [(&a, "a"), (&b, "b"), (&role, "a"), (&role, "b")] {
            assert_eq!(names.identify(addr, announced, NEW), None);
        }
        assert_eq!(names.identify(&a, "b", NEW), Some(b.clone()));
        assert_eq!(names.identify(&b, "a", OLD), Some(a.clone()));
        names.remove(&b);
        assert_eq!(names.identify(&a, "b", NEW), None);
    }

    #[test]
    fn a_renamed_server_is_accepted_under_both_names() {
        let mut names = OwnNames::default();
        let [old, new] = ["old", "new"].map(name);
        for (addr, announced) in [(&old, "old"), (&old, "new"), (&new, "new"), (&old, "new")] {
            assert_eq!(names.identify(addr, announced, NEW), None);
        }
    }

    #[test]
    fn a_node_that_has_just_started_trusts_the_record_while_a_name_can_be_outdated() {
        let mut names = OwnNames::default();
        names.note_entry(&recorded());
        assert_eq!(names.identify(&name("a"), "b", NEW), Some(name("b")));
        assert_eq!(names.identify(&name("c"), "b", NEW), None);
        assert_eq!(names.identify(&name("a"), "b", OLD), None);
    }

    #[test]
    fn a_name_for_the_current_master_moves_although_it_is_recorded() {
        let mut names = OwnNames::default();
        assert_eq!(names.identify(&name("a"), "first", NEW), None);
        names.note_entry(&recorded());
        assert_eq!(names.identify(&name("a"), "b", NEW), None);
    }
}
