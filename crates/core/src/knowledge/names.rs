//! Host names: where they lead, and what follows when that changes.
//!
//! A name may mean one server, and stays with it when its address changes. Or it means the current master, and people or
//! scripts move it to the next one: then the server that it led to before is still there, under its old address.
//!
//! Nodes need not agree on where a name leads: on Debian, each host resolves its own name to 127.0.1.1.

use super::identity::{merge_instances, same_process};
use super::{Knowledge, See};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::instance::Facts;
use crate::record::GroupEntry;
use crate::watch::Watch;

impl See<'_> {
    /// The entry that says that an instance known by a name was reached at this address; `None` if that is nothing new.
    pub(crate) fn entry_with_socket(&self, name: &Addr, socket: &Addr) -> Option<GroupEntry> {
        if self.record.instances.get(name)?.aliases.contains(socket) || self.is_foreign(socket) {
            return None;
        }
        let mut entry = self.record.draft();
        match self.record.instance_of(socket).filter(|other| self.is_at(other, socket)) {
            // Keep the master's address, because clients are given it.
            Some(other) if *other == entry.master => self.join(&mut entry, other, name),
            Some(other) => self.join(&mut entry, name, other),
            None => {
                let left = self.watches.get(name).and_then(Watch::former_address);
                entry.move_name(name, left.map(|left| &left.addr), socket);
            }
        }
        Some(entry)
    }

    /// Two instances are one server: `goes` becomes another name of `stays`. If one of them is a name that led to another server
    /// before, that one stays an instance.
    pub(crate) fn join(&self, entry: &mut GroupEntry, stays: &Addr, goes: &Addr) {
        for (name, other) in [(goes, stays), (stays, goes)] {
            if let Some(server) = self.former_server(entry, name, other) {
                entry.split_name(name, &server);
                return;
            }
        }
        merge_instances(entry, stays, goes);
    }

    /// The address of the server that a name meant before it led to `other`. The master is taken for another one only if both
    /// were seen at the same time: it may have restarted at the address of the other.
    fn former_server(&self, entry: &GroupEntry, name: &Addr, other: &Addr) -> Option<Addr> {
        if name.socket().is_some() {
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

/// Whether an alias of a server that this node knows at `here` was only valid on the host of the leader that recorded it.
fn is_of_another_host(alias: &Addr, here: &Addr) -> bool {
    alias.is_loopback() && !here.is_loopback()
}

impl Knowledge {
    /// Whether the server that answered with `facts` at a recorded address is not the instance that was once reached there.
    pub(crate) fn is_another_server(&self, socket: &Addr, facts: Option<&Facts>) -> bool {
        let Some(addr) = self.record.instance_of(socket) else { return false };
        let is_elsewhere = match self.watches.get(addr).and_then(Watch::last_address) {
            Some(last) => last != socket,
            None => is_of_another_host(socket, addr),
        };
        is_elsewhere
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
