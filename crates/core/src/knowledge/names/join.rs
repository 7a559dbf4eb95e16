//! Two instances lead to one server: which of their addresses stay in the group.

use crate::addr::Addr;
use crate::knowledge::See;
use crate::knowledge::identity::{is_of_another_host, merge_instances};
use crate::record::{GroupEntry, Known};
use crate::watch::Watch;

impl See<'_> {
    /// Two instances are one server, and become one. A name that was moved leaves its former server in the group.
    pub(crate) fn join(&self, entry: &mut GroupEntry, one: &Addr, other: &Addr) {
        let mut pairs = [(one, other), (other, one)];
        // The name that has moved is the one that came to this process last.
        pairs.sort_by_key(|(_, to)| self.watches.get(to).map(Watch::same_process_since));
        for (name, to) in pairs {
            let before = self.former_server(entry, name, to);
            let at = self.watches.last_address(name);
            let may_have_restarted = *name == entry.master && !self.has_answered_beside(name, to);
            if self.is_established_name(name)
                && at == Some(to)
                && (may_have_restarted || !self.was_moved(name, to))
            {
                return self.give_name(entry, name, before, to);
            }
            let has_address_of_other = at.and_then(|at| entry.instance_of(at)) == Some(to);
            if let Some(before) = before.filter(|_| has_address_of_other || !may_have_restarted) {
                let process = self.watches.facts(to).and_then(|facts| facts.run_id.as_ref());
                if may_have_restarted
                    && process.is_some()
                    && process == entry.master_run_id.as_ref()
                {
                    // The other server was promoted under this name.
                    entry.succeed(to);
                }
                return entry.split_name(name, &before);
            }
        }
        let master = self.watches.facts(&entry.master);
        let rank = |addr: &Addr, beside: &Addr| {
            // Clients are given the master's address. A name finds the server again at its next address.
            let has_moved = master.is_some_and(|master| entry.has_moved(master, beside, addr));
            // What the master lists is the server's own address, and no virtual one.
            let is_listed = master.is_some_and(|master| entry.is_listed_by(master, addr));
            (*addr == entry.master, has_moved, self.is_at(addr, beside), is_listed)
        };
        match rank(one, other) >= rank(other, one) {
            true => merge_instances(entry, one, other),
            false => merge_instances(entry, other, one),
        }
    }

    /// Joins a former master that was known by its address with its name, if it has died while the two had to stay apart.
    pub(crate) fn join_dead_twins(&self, entry: &mut GroupEntry) {
        let process =
            |addr| self.watches.get(addr).map(|watch| watch.facts().map(|_| watch.process_id()));
        for (name, watch) in self.watches.iter().filter(|(name, _)| name.is_name()) {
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

    /// The server at the address `to` is known by `name` from now on, because it seems to have restarted there. If the name may
    /// have been moved instead, the address `before` stays in the group: an old master could return there.
    fn give_name(&self, entry: &mut GroupEntry, name: &Addr, before: Option<Addr>, to: &Addr) {
        let former = entry.instances.get(name).cloned();
        let may_have_moved = *name == entry.master || entry.may_follow_master(name, to);
        merge_instances(entry, name, to);
        entry.move_name(name, before.as_ref(), to);
        if let Some((before, mut former)) = before.zip(former)
            && may_have_moved
            && !self.was_found_after(to, name, &before)
            && entry.instance_of(&before).is_none()
            && !self.is_foreign(&before)
        {
            entry.edit(name, |known| known.names = &known.names - &former.names);
            former.names.insert(name.clone());
            entry
                .instances
                .insert(before, Known { aliases: [].into(), was_master: true, ..former });
        }
    }

    /// Whether this node saw an address join the group after the last answer of `name` at `before`, as after a restart. An
    /// address that the name has left behind was there all along.
    fn was_found_after(&self, addr: &Addr, name: &Addr, before: &Addr) -> bool {
        let left = self.watches.get(name).and_then(Watch::former_address);
        self.record.instances.get(addr).is_some_and(|known| !known.names.contains(name))
            && left.zip(self.watches.get(addr)).is_some_and(|(left, there)| {
                left.addr == *before && left.at < there.watched_since()
            })
    }

    /// Whether the server that a name has left answered at the same time as the process of `other`.
    fn has_answered_beside(&self, name: &Addr, other: &Addr) -> bool {
        let left = self.watches.get(name).and_then(Watch::former_address);
        left.zip(self.watches.get(other)).is_some_and(|(left, there)| {
            left.at >= there.process_since().max(there.answers_since())
        })
    }

    /// The address of the server that a name meant before it led to `other`.
    pub(crate) fn former_server(
        &self,
        entry: &GroupEntry,
        name: &Addr,
        other: &Addr,
    ) -> Option<Addr> {
        if !name.is_name() || self.is_new_name(other) {
            return None;
        }
        let watch = self.watches.get(name)?;
        let now_at = watch.last_address().unwrap_or(other);
        let left = watch.former_address().map(|left| &left.addr);
        // The record comes first: on its way the name may have led to other instances.
        let recorded =
            entry.instances.get(name)?.aliases.iter().filter(|addr| {
                !addr.is_name() && *addr != now_at && !is_of_another_host(addr, now_at)
            });
        let before = recorded.min_by_key(|addr| Some(*addr) != left).or(left)?;
        (entry.instance_of(before) != Some(other)).then(|| before.clone())
    }
}
