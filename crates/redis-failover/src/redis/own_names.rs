//! The host names that servers give for themselves with `replica-announce-ip`.
//!
//! Such a name means one server for good. If it leads to a server that gives another one of these names, it is outdated. This
//! is known with the first answer, before the core can take one server for the other.

use std::collections::BTreeSet;
use std::sync::Mutex;

use failover_core::addr::Addr;

use crate::mutex::lock;

/// The instances whose servers have announced the name by which they were reached.
#[derive(Debug, Default)]
pub(crate) struct OwnNames(Mutex<BTreeSet<Addr>>);

impl OwnNames {
    /// Notes the host that the server behind `addr` announces. Returns the instance that it is instead, if any.
    pub(super) fn identify(&self, addr: &Addr, announced: &str) -> Option<Addr> {
        let mut names = lock(&self.0);
        match Addr::new(announced, addr.port()) {
            Ok(own) if own == *addr => names.insert(own),
            Ok(own) if names.contains(addr) && names.contains(&own) => return Some(own),
            // The server may have been renamed.
            Ok(_) | Err(_) => names.remove(addr),
        };
        None
    }

    /// Forgets an instance that is no longer monitored.
    pub(super) fn remove(&self, addr: &Addr) {
        lock(&self.0).remove(addr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_name_of_one_instance_can_lead_to_another() {
        let names = OwnNames::default();
        let [a, b, role] = ["a", "b", "master"].map(|host| Addr::new(host, 1).expect("an address"));
        for (addr, announced) in [(&a, "a"), (&b, "b"), (&role, "a"), (&role, "b")] {
            assert_eq!(names.identify(addr, announced), None);
        }
        assert_eq!(names.identify(&a, "b"), Some(b.clone()));
        assert_eq!(names.identify(&b, "a"), Some(a.clone()));
        names.remove(&b);
        assert_eq!(names.identify(&a, "b"), None);
    }

    #[test]
    fn a_renamed_server_is_accepted_under_both_names() {
        let names = OwnNames::default();
        let [old, new] = ["old", "new"].map(|host| Addr::new(host, 1).expect("an address"));
        for (addr, announced) in [(&old, "old"), (&old, "new"), (&new, "new"), (&old, "new")] {
            assert_eq!(names.identify(addr, announced), None);
        }
    }
}
