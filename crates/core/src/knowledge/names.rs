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
            Some(other) if self.must_stay_apart(name, other) => return None,
            Some(other) => self.join(&mut entry, name, other),
            None => entry.move_name(name, left, socket),
        }
        Some(entry)
    }

    /// Whether two instances that seem to be one server are not joined yet.
    pub(crate) fn must_stay_apart(&self, one: &Addr, other: &Addr) -> bool {
        let (name, to) = if self.is_established_name(one) { (one, other) } else { (other, one) };
        let both = self.watches.serving(name).zip(self.watches.serving(to));
        let socket = |addr| self.watches.get(addr).and_then(Watch::last_address);
        if !self.is_established_name(name) {
            false
        } else if to.socket().is_some() {
            // Clients would be given the name, which may still be outdated on their hosts.
            *to == self.record.master && !self.was_moved(name, to) && !self.is_settled(to)
        } else if !both.is_some_and(|(watch, there)| watch.has_process_of(there)) {
            // One of them was last read before the address was passed on.
            true
        } else {
            // One of them may be outdated.
            self.is_established_name(to)
                && socket(name) == socket(to)
                && !self.was_moved(name, to)
                && !self.was_moved(to, name)
        }
    }

    /// Joins a former master that was known by its address with its name, if it has died while the two had to stay apart.
    pub(crate) fn join_dead_twins(&self, entry: &mut GroupEntry) {
        let process = |addr| self.watches.facts(addr).map(|facts| &facts.run_id);
        for (name, watch) in self.watches.iter().filter(|(name, _)| name.socket().is_none()) {
            if let Some(ip) = watch.last_address().filter(|ip| **ip != entry.master)
                && [name, ip]
                    .iter()
                    .all(|addr| self.watches.is_down(addr) && entry.instances.contains_key(addr))
                && process(name) == process(ip)
            {
                self.join(entry, name, ip);
            }
        }
    }

    /// Whether a process has been at its address for so long that all names which lead there mean it.
    fn is_settled(&self, addr: &Addr) -> bool {
        self.watches
            .get(addr)
            .is_some_and(|watch| self.now.since(watch.same_process_since()) >= NAME_OUTDATED_MAX)
    }

    /// Whether an instance is a host name that has meant a server before.
    fn is_established_name(&self, addr: &Addr) -> bool {
        addr.socket().is_none() && !self.is_new_name(addr)
    }

    /// Whether an instance is a host name that has not been seen to mean a server before.
    fn is_new_name(&self, addr: &Addr) -> bool {
        addr.socket().is_none()
            && *addr != self.record.master
            && self.record.instances.get(addr).is_some_and(|known| {
                known.aliases.is_empty() && !known.was_master && !(known.listed && known.attached)
            })
            && self.watches.get(addr).and_then(Watch::previous_position).is_none()
    }

    /// Whether a name was pointed at the server of the instance `to`. Otherwise its own server has restarted at that address,
    /// or one of two names is outdated.
    fn was_moved(&self, name: &Addr, to: &Addr) -> bool {
        let Some((watch, there)) = self.watches.get(name).zip(self.watches.get(to)) else {
            return false;
        };
        let GroupEntry { master, instances, .. } = &*self.record;
        let was_master =
            |addr| addr == master || instances.get(addr).is_some_and(|known| known.was_master);
        let is_listed = |addr: &Addr| {
            addr.socket().is_none() && instances.get(addr).is_some_and(|known| known.listed)
        };
        let has_listed_names = instances.keys().any(is_listed);
        let is_promoted = to == master
            && !there.began_as_master()
            && there.same_process_since() <= self.reign.since();
        // A listed name means one server, and the registered one can only follow the master. The master's own name is an
        // exception, because a master that is alive must not be forgotten.
        let may_move = !has_listed_names || name == master || !is_listed(name) && is_promoted;
        let ran_beside = watch.has_process_of(there)
            && watch
                .former_address()
                .is_some_and(|left| there.same_process_since() <= left.certain_at);
        if to.socket().is_some() {
            let is_about_master = name == master || watch.is_master() || was_master(to);
            return may_move && ran_beside || !has_listed_names && is_about_master;
        }
        // This node has started after the old master died.
        let follows_failover = is_promoted
            && was_master(name)
            && [watch, there].iter().all(|watch| watch.is_first_process());
        may_move && (ran_beside || follows_failover) || self.is_settled(to)
    }

    /// Two instances are one server, and become one. A name that was moved leaves its former server in the group.
    pub(crate) fn join(&self, entry: &mut GroupEntry, one: &Addr, other: &Addr) {
        let mut pairs = [(one, other), (other, one)];
        // The name that has moved is the one that came to this process last.
        pairs.sort_by_key(|(_, to)| self.watches.get(to).map(Watch::same_process_since));
        for (name, to) in pairs {
            let before = self.former_server(entry, name, to);
            if self.is_established_name(name)
                && self.watches.get(name).and_then(Watch::last_address) == Some(to)
                && !self.was_moved(name, to)
            {
                merge_instances(entry, name, to);
                return entry.move_name(name, before.as_ref(), to);
            } else if let Some(before) = before {
                return entry.split_name(name, &before);
            }
        }
        let master = self.watches.facts(&entry.master);
        let rank = |addr: &Addr, beside: &Addr| {
            // Clients are given the master's address. A name finds the server again at its next address.
            let has_moved = master.is_some_and(|master| entry.has_moved(master, beside, addr));
            (*addr == entry.master, has_moved, self.is_at(addr, beside))
        };
        match rank(one, other) >= rank(other, one) {
            true => merge_instances(entry, one, other),
            false => merge_instances(entry, other, one),
        }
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
