//! A group may be registered by a virtual address: a floating IP address, a load balancer or a Kubernetes service.
//!
//! It looks like the master's own address until it leads to another instance. The server that was behind it must stay in the
//! group then, or it would return as a second master.

use super::See;
use super::identity::is_of_another_host;
use crate::addr::Addr;
use crate::watch::Watch;

/// An instance that has turned out to be a virtual address.
pub(crate) struct VirtualAddress<'a> {
    pub(crate) addr: &'a Addr,
    /// The instance that it leads to now.
    pub(crate) leads_to: &'a Addr,
    /// The server that it led to before, if its replicas or the operator have named it.
    pub(crate) former: Option<&'a Addr>,
}

impl See<'_> {
    /// Finds an address of a present or former master at which another instance answers now.
    pub(crate) fn moved_address(&self) -> Option<VirtualAddress<'_>> {
        let suspects = self.watches.iter().filter(|(addr, watch)| self.may_be_virtual(addr, watch));
        let moved = suspects.filter_map(|(addr, watch)| {
            let socket = watch.last_address().unwrap_or(addr);
            let (leads_to, _) = self.watches.except(addr).find(|(other, there)| {
                watch.is_twin_of(there)
                    && watch.current().and(there.current()).is_some()
                    && there.last_address().unwrap_or(other) != socket
                    && self.was_separate(addr, other, there)
                    && watch.was_read_here()
                    && there.was_read_here()
            })?;
            let known = self.record.instances.get(addr)?;
            let own = known.aliases.iter().chain(&known.names).filter(|own| {
                *own != socket && !is_of_another_host(own, leads_to) && !self.is_foreign(own)
            });
            // A host name may be that of the virtual address.
            let former = own.min_by_key(|own| own.is_name());
            (former.is_some() || *leads_to == self.record.master).then_some(VirtualAddress {
                addr,
                leads_to,
                former,
            })
        });
        // Either of two may be the virtual one. A server that is only given another of its own addresses is not lost.
        moved.min_by_key(|moved| (moved.former.is_none(), *moved.addr == self.record.master))
    }

    fn may_be_virtual(&self, addr: &Addr, watch: &Watch) -> bool {
        let record = &self.record;
        let is_suspect = if *addr == record.master {
            let is_replaced = match &record.master_run_id {
                Some(recorded) => watch.process_id() != Some(recorded),
                None => watch.has_new_mark_since(self.reign.since()),
            };
            // Each node finds another server at a loopback address.
            is_replaced && !addr.is_loopback()
        } else {
            record.has_been_master(addr)
                && !self.master_facts().is_some_and(|master| record.is_listed_by(master, addr))
        };
        // A name that resolves to another address than before is a matter of `names`.
        is_suspect && record.instance_of(watch.last_address().unwrap_or(addr)) == Some(addr)
    }

    /// Whether `other` was a member while `addr` was the master. Otherwise it may be the same server, listed as a replica now.
    fn was_separate(&self, addr: &Addr, other: &Addr, there: &Watch) -> bool {
        self.record.is_attached(other)
            && (*addr == self.record.master || there.watched_since() <= self.reign.since())
    }
}
