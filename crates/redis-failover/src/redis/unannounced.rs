//! The replicas that are set to `replica-announced no`, so that Sentinel clients do not read from them.
//!
//! No decision depends on this setting, so the core does not get it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use failover_core::addr::Addr;

use crate::mutex::lock;

/// The servers that last reported this setting. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unannounced(Arc<Mutex<BTreeSet<Addr>>>);

/// Keeps the entry of one server up to date, for one connection.
#[derive(Debug)]
pub(super) struct Announcement {
    all: Unannounced,
    addr: Addr,
    /// What this connection reported last.
    is_announced: Option<bool>,
}

impl Unannounced {
    fn addrs(&self) -> MutexGuard<'_, BTreeSet<Addr>> {
        lock(&self.0)
    }

    pub(crate) fn contains(&self, addr: &Addr) -> bool {
        self.addrs().contains(addr)
    }

    pub(super) fn of(&self, addr: &Addr) -> Announcement {
        Announcement { all: self.clone(), addr: addr.clone(), is_announced: None }
    }

    pub(super) fn remove(&self, addr: &Addr) {
        self.addrs().remove(addr);
    }
}

impl Announcement {
    /// Notes what the server reports. Every probe calls this, so only a change takes the lock.
    pub(super) fn note(&mut self, is_announced: bool) {
        if self.is_announced.replace(is_announced) == Some(is_announced) {
            return;
        }
        if is_announced {
            self.all.remove(&self.addr);
        } else {
            self.all.addrs().insert(self.addr.clone());
        }
    }
}
