//! Host names: where they lead, and what follows when that changes.
//!
//! A name may mean one server, and stays with it when its address changes. Or it means the current master, and people or
//! scripts move it to the next one: then the server that it led to before is still there, under its old address.
//!
//! A name may also be outdated, and lead to a server that has been given its last address.
//!
//! Nodes need not agree on where a name leads: on Debian, each host resolves its own name to 127.0.1.1.

use super::identity::{is_of_another_host, merge_instances, same_process};
use super::{Knowledge, See};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::instance::Facts;
use crate::limits::NAME_OUTDATED_MAX;
use crate::record::GroupEntry;
use crate::watch::Watch;

impl See<'_> {
    /// The entry that says that an instance known by a name was reached at this address; `None` if that is nothing new.
    pub(crate) fn entry_with_socket(&self, name: &Addr, socket: &Addr) -> Option<GroupEntry> {
        let aliases = &self.record.instances.get(name)?.aliases;
        let left = self.watches.get(name).and_then(Watch::former_address).map(|left| &left.addr);
        if aliases.contains(socket) {
            return None;
        }
        if self.is_foreign(socket) {
            // The other group may be waiting in the same way for the address that this name has left.
            let left = left.filter(|left| aliases.contains(left))?;
            let mut entry = self.record.draft();
            entry.edit(name, |known| known.aliases.retain(|alias| alias != left));
            return Some(entry);
        }
        let mut entry = self.record.draft();
        match self.record.instance_of(socket).filter(|other| self.is_at(other, socket)) {
            Some(other) if self.has_outdated_name(name, other) => return None,
            // Keep the master's address, because clients are given it.
            Some(other) if *other == entry.master => self.join(&mut entry, other, name),
            Some(other) => self.join(&mut entry, name, other),
            None => entry.move_name(name, left, socket),
        }
        Some(entry)
    }

    /// Whether two names that meant different servers lead to one address only because one of them is outdated.
    pub(crate) fn has_outdated_name(&self, one: &Addr, other: &Addr) -> bool {
        let socket = |name| self.watches.get(name).and_then(Watch::socket);
        socket(one) == socket(other)
            && [(one, other), (other, one)].into_iter().all(|(name, to)| {
                name.socket().is_none() && !self.is_new_name(name) && !self.was_moved(name, to)
            })
    }

    /// Whether an instance is a host name that has not been seen to mean a server before.
    fn is_new_name(&self, addr: &Addr) -> bool {
        addr.socket().is_none()
            && *addr != self.record.master
            && self
                .record
                .instances
                .get(addr)
                .is_some_and(|known| known.aliases.is_empty() && !known.was_master)
            && self.watches.get(addr).and_then(Watch::previous_position).is_none()
    }

    /// Whether a name was pointed at a process that is certainly the instance `to`.
    fn was_moved(&self, name: &Addr, to: &Addr) -> bool {
        let Some((watch, there)) = self.watches.get(name).zip(self.watches.get(to)) else {
            return false;
        };
        let left_at = watch.former_address().map(|left| left.at);
        // An outdated name finds a new process at the same address.
        let has_moved = left_at >= watch.previous_position().map(|last| last.read_at);
        let is_master =
            *to == self.record.master && self.run_id_here(to) == self.record.master_run_id;
        let ran_beside_master = *name == self.record.master
            && there.previous_position().is_none()
            && left_at >= Some(there.process_since());
        let is_settled = self.now.since(there.process_since()) >= NAME_OUTDATED_MAX;
        has_moved && (is_master || ran_beside_master || is_settled)
    }

    /// Two instances are one server: `goes` becomes another name of `stays`. If one of them is a name that led to another server
    /// before, that one stays an instance. A name whose server has only changed its address stays in place of that.
    pub(crate) fn join(&self, entry: &mut GroupEntry, stays: &Addr, goes: &Addr) {
        for (name, other) in [(goes, stays), (stays, goes)] {
            let Some(before) = self.former_server(entry, name, other) else { continue };
            if self.has_restarted_at(name, other) {
                merge_instances(entry, name, other);
                return entry.move_name(name, Some(&before), other);
            }
            return entry.split_name(name, &before);
        }
        merge_instances(entry, stays, goes);
    }

    /// Whether `ip` is the server of a name itself, which its master listed before the name led there. The two must not have
    /// answered at the same time. A name that leaves the master or leads to one may mean the role, and not a server.
    fn has_restarted_at(&self, name: &Addr, ip: &Addr) -> bool {
        let Some((watch, there)) = self.watches.get(name).zip(self.watches.get(ip)) else {
            return false;
        };
        let is_about_master = [name, ip].contains(&&self.record.master)
            || watch.is_master()
            || self.record.instances.get(ip).is_some_and(|known| known.was_master);
        let left = watch.former_address().filter(|left| !left.may_be_reused);
        let has_run_beside = left.is_some_and(|left| {
            there.process_since() <= left.at || there.previous_position().is_some()
        });
        ip.socket().is_some() && !is_about_master && !has_run_beside
    }

    /// The address of the server that a name meant before it led to `other`. The master is taken for another one only if both
    /// were seen at the same time: it may have restarted at the address of the other.
    fn former_server(&self, entry: &GroupEntry, name: &Addr, other: &Addr) -> Option<Addr> {
        if name.socket().is_some() || self.is_new_name(other) {
            return None;
        }
        let (watch, there) = (self.watches.get(name)?, self.watches.get(other)?);
        let left = watch.former_address();
        let since = there.process_since().max(there.answers_since());
        if *name == entry.master && left.is_none_or(|left| left.at < since) {
            return None;
        }
        // What this node has not seen itself is in the record.
        let known = entry.instances.get(name)?.aliases.iter();
        let mut known = known.filter(|addr| {
            addr.socket().is_some() && !is_of_another_host(addr, watch.socket().unwrap_or(other))
        });
        let before = left
            .map(|left| &left.addr)
            .or_else(|| known.find(|addr| watch.socket() != Some(*addr)))?;
        (entry.instance_of(before) != Some(other)).then(|| before.clone())
    }

    /// Whether an instance is at this address now. An instance that is known by a name may have been there once.
    fn is_at(&self, addr: &Addr, socket: &Addr) -> bool {
        addr == socket || self.watches.get(addr).is_some_and(|watch| watch.socket() == Some(socket))
    }

    /// Whether the server at an address of the group is the recorded master under another address.
    pub(crate) fn is_the_master_itself(&self, addr: &Addr) -> bool {
        let master = &self.record.master;
        let (Some(watch), Some(recorded)) = (self.watches.get(addr), self.watches.get(master))
        else {
            return false;
        };
        let same = watch.facts().zip(recorded.facts()).is_some_and(|(a, b)| same_process(a, b));
        same || watch.socket().is_some_and(|socket| self.is_at(master, socket))
    }
}

impl Knowledge {
    /// Whether the server that answered with `facts` at a recorded address is not the instance that was once reached there.
    pub(crate) fn disowns(&self, socket: &Addr, facts: Option<&Facts>) -> bool {
        let Some(addr) = self.record.instance_of(socket) else { return false };
        let is_elsewhere = match self.watches.get(addr).and_then(Watch::last_address) {
            Some(last) => last != socket,
            None => is_of_another_host(socket, addr),
        };
        // A name keeps its last address while its server is down.
        let is_reused = addr.socket().is_none()
            && facts.is_some_and(|facts| self.record.is_unrelated(facts))
            && !self.record.lineage.is_empty();
        is_reused
            || is_elsewhere
                && !self.watches.facts(addr).zip(facts).is_some_and(|(a, b)| same_process(a, b))
    }

    /// The instance that a client means by an address.
    pub(crate) fn instance_named(&self, addr: &Addr) -> Result<&Addr, Refusal> {
        self.record.instance_of(addr).ok_or_else(|| {
            let why = format!("{addr} is not an instance of the group {}", self.name);
            (RefusalCode::UnknownInstance, why)
        })
    }
}

impl GroupEntry {
    /// A server is at another address than before, or is reached there too.
    fn move_name(&mut self, name: &Addr, left: Option<&Addr>, socket: &Addr) {
        for known in self.instances.values_mut() {
            known.aliases.remove(socket);
        }
        self.edit(name, |known| {
            known.aliases.retain(|alias| Some(alias) != left);
            known.aliases.insert(socket.clone());
        });
    }

    /// A name leads to another instance now; the server that it meant is known by its address from here on.
    fn split_name(&mut self, name: &Addr, server: &Addr) {
        let Some(mut known) = self.instances.remove(name) else { return };
        known.aliases.remove(server);
        if self.instances.contains_key(server) {
            self.instances.insert(name.clone(), known);
            merge_instances(self, server, name);
            self.edit(server, |known| known.aliases.retain(|alias| alias != name));
        } else {
            self.instances.insert(server.clone(), known);
        }
        if self.master == *name {
            self.master = server.clone();
        }
        self.role_names.insert(name.clone());
    }
}
