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
use crate::record::{GroupEntry, Known};
use crate::watch::{FormerAddress, Watch};

mod join;

impl See<'_> {
    /// The entry that says that an instance known by a name was reached at this address; `None` if that is nothing new.
    pub(crate) fn entry_with_socket(&self, name: &Addr, socket: &Addr) -> Option<GroupEntry> {
        let aliases = &self.record.instances.get(name)?.aliases;
        // An answer that came too late has not been taken in.
        let watch = self.watches.get(name).filter(|watch| watch.last_address() == Some(socket))?;
        let left = watch.former_address().map(|left| &left.addr);
        if let Some(master) = self.master_left_by(name, watch) {
            let mut entry = self.record.draft();
            entry.split_moved_name(name, Some(socket), master);
            return Some(entry);
        }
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
        let holder = self.record.instance_of(socket);
        match holder.filter(|other| self.is_at(other, socket)) {
            Some(other) if self.must_stay_apart(name, other) => return None,
            Some(other) => self.join(&mut entry, name, other),
            None if holder.is_some_and(|other| self.may_still_hold(other, socket, name)) => {
                return None;
            }
            None => entry.move_name(name, left, socket),
        }
        Some(entry)
    }

    /// The address of the recorded master, if its name was moved to one of its replicas. A new process at another address could be
    /// the master after a restart, but not if it receives the history of the recorded one.
    fn master_left_by<'a>(&self, name: &Addr, watch: &'a Watch) -> Option<&'a Addr> {
        let facts = watch.current().filter(|_| *name == self.record.master)?;
        let left = watch.former_address().filter(|left| !self.is_foreign(&left.addr))?;
        let was_there = left.run_id.is_some() && left.run_id == self.record.master_run_id;
        (was_there && self.is_fed(facts) && self.is_another_server(facts, facts.follows()?))
            .then_some(&left.addr)
    }

    /// Whether a name may have been moved to the server of `other`, which does not answer at that address at the moment.
    fn may_still_hold(&self, other: &Addr, socket: &Addr, name: &Addr) -> bool {
        let at = self.watches.last_address(other);
        let is_unread = at.is_none() && !self.watches.is_down(other);
        (is_unread || self.record.may_follow_master(name, other))
            && at.is_none_or(|at| at == socket)
            && !self.is_settled(name)
    }

    /// Whether two instances that seem to be one server are not joined yet.
    pub(crate) fn must_stay_apart(&self, one: &Addr, other: &Addr) -> bool {
        let (name, to) = if self.is_established_name(one) { (one, other) } else { (other, one) };
        let both = self.watches.serving(name).zip(self.watches.serving(to));
        let socket = |addr| self.watches.last_address(addr);
        // Facts that came from another node may be of another server, because names can lead elsewhere on its host.
        let was_read_here = |addr| self.watches.get(addr).is_some_and(Watch::was_read_here);
        if !self.is_established_name(name) {
            false
        } else if socket(name).is_some() && !was_read_here(name) {
            true
        } else if !to.is_name() {
            // Clients would be given the name, which may still be outdated on their hosts.
            *to == self.record.master && !self.was_moved(name, to) && !self.is_settled(to)
        } else if !both.is_some_and(|(watch, there)| watch.has_process_of(there)) {
            // One of them was last read before the address was passed on.
            true
        } else if !self.is_established_name(to) {
            false
        } else if socket(name) != socket(to) {
            !was_read_here(to)
        } else {
            // One of them may be outdated.
            !self.was_moved(name, to) && !self.was_moved(to, name)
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
        addr.is_name() && !self.is_new_name(addr)
    }

    /// Whether an instance is a host name that has not been seen to mean a server before.
    fn is_new_name(&self, addr: &Addr) -> bool {
        addr.is_name()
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
        let (entry, master) = (&self.record, &self.record.master);
        let has_listed_names = entry.instances.keys().any(|addr| entry.is_listed_name(addr));
        let is_promoted = to == master
            && !there.began_as_master()
            && there.same_process_since() <= self.reign.since();
        // A listed name means one server, and the registered one can only follow the master. The master's own name is an
        // exception, because a master that is alive must not be forgotten.
        let may_move =
            !has_listed_names || name == master || !entry.is_listed_name(name) && is_promoted;
        if left_beside(watch, there)
            .is_some_and(|left| may_move || left.was_settled && !entry.is_listed_name(name))
        {
            return true;
        }
        if !to.is_name() {
            let is_about_master = name == master || watch.is_master() || entry.has_been_master(to);
            return !has_listed_names && is_about_master;
        }
        // This node has started after the old master died.
        let follows_failover = is_promoted
            && entry.has_been_master(name)
            && [watch, there].iter().all(|watch| watch.is_first_process());
        may_move && follows_failover || self.is_settled(to)
    }

    /// The replica or former master to which a name seems to have been moved, while the two instances stay apart.
    pub(crate) fn moved_to(&self, name: &Addr) -> Option<&Addr> {
        let watch = self.watches.serving(name)?;
        let (other, _) = self.others().find(|(other, there)| {
            left_beside(watch, there).is_some()
                && watch.is_twin_of(there)
                && there.same_process_since() < watch.same_process_since()
                && self.could_serve(other)
        })?;
        Some(other)
    }

    /// Whether an instance is at this address now. An instance that is known by a name may have been there once.
    fn is_at(&self, addr: &Addr, socket: &Addr) -> bool {
        addr == socket || self.watches.get(addr).is_some_and(|watch| watch.socket() == Some(socket))
    }

    /// Whether this node reaches the master at an address that the record does not have yet.
    pub(super) fn is_unrecorded_address_of_master(&self, addr: &Addr) -> bool {
        self.is_at(&self.record.master, addr)
            && self.record.instance_called(addr).is_none()
            && !self.is_foreign(addr)
            && !addr.is_loopback()
    }

    /// Whether a name may have been moved to the recorded master, which has restarted and was read under only one of its names.
    pub(crate) fn may_be_restarted_master(&self, name: &Addr) -> bool {
        let Some((watch, master)) = self.watches.get(name).zip(self.master()) else { return false };
        name.is_name()
            && self.record.may_follow_master(name, &self.record.master)
            && watch.is_master()
            && watch.last_address().is_some_and(|at| master.last_address() == Some(at))
            && self.now
                < watch.process_since().max(master.process_since()) + self.policy.max_down_time
    }

    /// Whether the server at an address of the group is the recorded master under another address.
    pub(crate) fn is_the_master_itself(&self, addr: &Addr) -> bool {
        let master = &self.record.master;
        let (Some(watch), Some(recorded)) = (self.watches.get(addr), self.watches.get(master))
        else {
            return false;
        };
        watch.is_twin_of(recorded)
            || watch.socket().is_some_and(|socket| self.is_at(master, socket))
    }
}

/// The address that a name has left for the process of `there`, if both servers ran at the same time. Then they are two servers.
fn left_beside<'a>(name: &'a Watch, there: &Watch) -> Option<&'a FormerAddress> {
    name.former_address()
        .filter(|left| name.has_process_of(there) && there.same_process_since() <= left.certain_at)
}

impl Knowledge {
    /// Whether the server that answered with `facts` at a recorded address is not the instance that was once reached there.
    pub(crate) fn disowns(&self, socket: &Addr, facts: Option<&Facts>) -> bool {
        let Some(addr) = self.record.instance_of(socket) else { return false };
        let is_elsewhere = match self.watches.last_address(addr) {
            Some(last) => last != socket,
            None => is_of_another_host(socket, addr),
        };
        // A name keeps its last address while its server is down.
        let is_reused = addr.is_name()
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
    pub(super) fn has_been_master(&self, addr: &Addr) -> bool {
        *addr == self.master || self.was_master(addr)
    }

    /// The former address of the master's name, while the leader checks whether the master still runs there.
    pub(crate) fn searched_address(&self) -> Option<&Addr> {
        // Any other instance that has a name of the master has been the master, and so is attached.
        let is_searched = |known: &Known| !known.attached && known.names.contains(&self.master);
        self.instances.iter().find(|(_, known)| is_searched(known)).map(|(addr, _)| addr)
    }

    fn is_listed_name(&self, addr: &Addr) -> bool {
        addr.is_name() && self.instances.get(addr).is_some_and(|known| known.listed)
    }

    /// Whether a name that leads to the instance `to` could be one that is moved to each new master.
    fn may_follow_master(&self, name: &Addr, to: &Addr) -> bool {
        !self.is_listed_name(name) && self.has_been_master(name) && self.has_been_master(to)
    }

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

    /// Like [`Self::split_name`]. The address `now_at`, to which the name leads now, does not go to its former server.
    pub(crate) fn split_moved_name(&mut self, name: &Addr, now_at: Option<&Addr>, server: &Addr) {
        self.edit(name, |known| known.aliases.retain(|alias| Some(alias) != now_at));
        self.split_name(name, server);
    }

    /// A name leads to another instance now; the server that it meant is known by its address from here on.
    pub(crate) fn split_name(&mut self, name: &Addr, server: &Addr) {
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
        self.forget_name(name);
        self.role_names.insert(name.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::event::{Health, Probed};
    use crate::instance::Link;
    use crate::policy::Policy;
    use crate::sample::{addr, answered, at, master, replica, watches, with_see};

    /// The server of the name would leave the group, and could stay a second master.
    #[test]
    fn a_name_is_joined_with_an_address_only_if_this_node_has_reached_that_server_under_it() {
        let name = Addr::new("db", 1).expect("an address");
        let mut entry = GroupEntry::new(addr(3));
        entry.instances.insert(name.clone(), Known { was_master: true, ..Known::default() });
        entry.instances.insert(addr(2), Known::default());
        let second = |ms| replica(at(ms), &addr(3), Link::Up { last_io_secs: 0 });
        let stays_apart = |named| {
            let watches = watches([(name.clone(), named), (addr(2), answered(2, second(0)))]);
            let look = |see: &See<'_>| see.must_stay_apart(&name, &addr(2));
            with_see(at(10), &entry, &watches, &Policy::default(), look)
        };
        assert!(!stays_apart(answered(2, second(0))));
        let mut commanded_by_other_node = answered(1, master(at(0)));
        commanded_by_other_node.read(at(5), second(5));
        assert!(stays_apart(commanded_by_other_node));
    }

    /// Otherwise a server that restarts at a reused address looks like two, and loses its name.
    #[test]
    fn an_answer_that_is_read_late_only_shows_that_its_server_ran_when_it_was_asked() {
        let policy = Policy::default();
        let probe = |watch: &mut Watch, port, asked_ms, read_ms| {
            let (seq, _) = watch.due(at(asked_ms), &policy).expect("asked");
            let facts = Facts { run_id: Some(format!("at {port}").into()), ..master(at(asked_ms)) };
            let (facts, socket) = (Some(Box::new(facts)), Some(Arc::new(addr(port))));
            let reply = Probed::Replied { health: Health::Fine, facts, socket };
            watch.probed(at(read_ms), seq, reply, &policy);
        };
        let ran_together = |asked_ms| {
            let [mut name, mut there] = [1, 2].map(|port| Watch::new(at(0), &addr(port), &policy));
            probe(&mut name, 1, asked_ms, 300);
            probe(&mut there, 2, 200, 210);
            probe(&mut name, 2, 5000, 5001);
            left_beside(&name, &there).is_some()
        };
        assert!(ran_together(250));
        assert!(!ran_together(100));
    }
}
