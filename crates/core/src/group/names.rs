//! Host names: where they lead, and what follows when that changes.
//!
//! A name may mean one server, and stays with it when its address changes. Or it means the current master, and people or
//! scripts move it to the next one: then the server that it led to before is still there, under its old address.

use super::identity::{same_process, unite};
use super::{Context, Group};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::record::GroupEntry;
use crate::watch::Watch;

impl Group {
    /// An instance that is known by a name was reached at this address. Returns whether that was news.
    pub(super) fn learn_socket(&mut self, ctx: &Context<'_>, name: &Addr, socket: &Addr) -> bool {
        let known =
            self.record.instances.get(name).is_none_or(|known| known.aliases.contains(socket));
        let foreign = ctx.owners.of(socket).is_some_and(|owner| *owner != self.name);
        let busy = !self.is_idle();
        let Some(ctx) = &ctx.leading().filter(|_| !known && !foreign && !busy) else {
            return false;
        };
        let mut entry = self.record.draft();
        let other = entry.instance_of(socket).filter(|other| self.is_at(other, socket)).cloned();
        match other {
            // Keep the master's address, because clients are given it.
            Some(other) if other == entry.master => self.join(&mut entry, &other, name),
            Some(other) => self.join(&mut entry, name, &other),
            None => {
                let left = self.watches.get(name).and_then(Watch::left);
                entry.move_name(name, left.map(|left| &left.addr), socket);
            }
        }
        self.propose(ctx, format!("{name} leads to {socket}"), entry, None);
        true
    }

    /// Two instances are one server: `goes` becomes another name of `stays`. If one of them is a name that led to another server
    /// before, that one stays an instance.
    pub(super) fn join(&self, entry: &mut GroupEntry, stays: &Addr, goes: &Addr) {
        for (name, other) in [(goes, stays), (stays, goes)] {
            if let Some(server) = self.left_behind(entry, name, other) {
                entry.part(name, &server);
                return;
            }
        }
        unite(entry, stays, goes);
    }

    /// The address of the server that a name meant before it led to `other`. The master is taken for another one only if both
    /// were seen at the same time: it may have restarted at the address of the other.
    fn left_behind(&self, entry: &GroupEntry, name: &Addr, other: &Addr) -> Option<Addr> {
        if name.socket().is_some() {
            return None;
        }
        let (watch, there) = (self.watches.get(name)?, self.watches.get(other)?);
        let left = watch.left();
        let since = there.process_since().max(there.answers_since());
        if *name == entry.master && left.is_none_or(|left| left.at < since) {
            return None;
        }
        // What this node has not seen itself is in the record.
        let known = entry.instances.get(name)?.aliases.iter();
        let mut known = known.filter(|addr| addr.socket().is_some());
        let before = left
            .map(|left| &left.addr)
            .or_else(|| known.find(|addr| watch.socket() != Some(*addr)))?;
        (entry.instance_of(before) != Some(other)).then(|| before.clone())
    }

    /// Whether an instance is at this address now. An instance that is known by a name may have been there once.
    fn is_at(&self, addr: &Addr, socket: &Addr) -> bool {
        addr == socket || self.watches.get(addr).is_some_and(|watch| watch.socket() == Some(socket))
    }

    /// Whether the master of another group is this one's, and answers as a master to both.
    pub(crate) fn has_master_of(&self, other: &Self) -> bool {
        let [ours, theirs] =
            [self, other].map(|group| group.watches.current_master(&group.record.master));
        ours.zip(theirs).is_some_and(|(a, b)| same_process(a, b))
    }

    /// Whether the server at an address of the group is the recorded master under another address.
    pub(super) fn is_the_master_itself(&self, addr: &Addr) -> bool {
        let master = &self.record.master;
        let (Some(watch), Some(recorded)) = (self.watches.get(addr), self.watches.get(master))
        else {
            return false;
        };
        let same = watch.facts().zip(recorded.facts()).is_some_and(|(a, b)| same_process(a, b));
        same || watch.socket().is_some_and(|socket| self.is_at(master, socket))
    }

    /// The instance that a client means by an address.
    pub(super) fn instance_named(&self, addr: &Addr) -> Result<&Addr, Refusal> {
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
        if let Some(known) = self.instances.get_mut(name) {
            if let Some(left) = left {
                known.aliases.remove(left);
            }
            known.aliases.insert(socket.clone());
        }
    }

    /// A name leads to another instance now; the server that it meant is known by its address from here on.
    fn part(&mut self, name: &Addr, server: &Addr) {
        let Some(mut known) = self.instances.remove(name) else { return };
        known.aliases.remove(server);
        if self.instances.contains_key(server) {
            self.instances.insert(name.clone(), known);
            unite(self, server, name);
            if let Some(known) = self.instances.get_mut(server) {
                known.aliases.remove(name);
            }
        } else {
            self.instances.insert(server.clone(), known);
        }
        if self.master == *name {
            self.master = server.clone();
        }
        self.role_names.insert(name.clone());
    }
}
