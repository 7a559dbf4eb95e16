//! The master's name leads to another process, at another address. Usually it has restarted there. But if a replica still has its
//! link, or that process is a member under another name, the name may have been moved. Both a failover and accepting the other
//! process would then leave two masters.
//!
//! Only instances are probed. So the former address joins the group until it has answered: it becomes the master's address if
//! the recorded process still runs there, and leaves again otherwise. If the name has moved to the address of another instance,
//! the former address is a member already, and no search is needed.

use std::sync::Arc;

use crate::addr::Addr;
use crate::knowledge::See;
use crate::knowledge::death::SeenDeath;
use crate::knowledge::identity::is_of_another_host;
use crate::knowledge::reign::Restarted;
use crate::limits::INSTANCES_PER_GROUP_MAX;
use crate::plan::Plan;
use crate::record::{GroupEntry, Known};
use crate::time::Time;
use crate::watch::Watch;

/// The search for the recorded master at the address that its name has left.
#[derive(Debug, Default)]
pub(super) struct MovedName {
    /// The run id of the process that had the name when the last search found nothing.
    searched_for: Option<Arc<str>>,
}

impl MovedName {
    /// Proposes that the former address joins the group, if the master may still run there. Returns whether it did. `seen` is
    /// `None` if the other process would be accepted as the master.
    pub(super) fn begin(&self, plan: &mut Plan<'_>, seen: Option<SeenDeath>) -> bool {
        let Some(former) = self.address_to_try(plan.see) else { return false };
        // Without a quorum no failover follows. The name may be outdated on this host alone, so it stays.
        if seen.is_some_and(|seen| plan.count_votes(seen.first_sign).why_no_quorum.is_some()) {
            return false;
        }
        let name = &plan.see.record.master;
        let mut entry = plan.see.record.draft();
        entry.edit(name, |known| known.aliases.retain(|alias| *alias != former));
        let what = format!("{name} may still run at {former}");
        entry.instances.insert(former, Known { names: [name.clone()].into(), ..Known::default() });
        plan.propose(what, entry, None);
        true
    }

    /// Continues a search, which another leader may have begun, or begins one before a restart is accepted. Returns whether
    /// everything else has to wait.
    pub(super) fn look(&mut self, plan: &mut Plan<'_>) -> bool {
        let (see, name) = (plan.see, &plan.see.record.master);
        let Some(former) = see.record.searched_address() else {
            let is_accepted = see.reign.restarted() == Some(&Restarted::Kept)
                && (see.facts_as_master().is_some() || leads_to_named_member(see));
            return find_among_members(plan) || is_accepted && self.begin(plan, None);
        };
        let Some((watch, there)) = see.master().zip(see.watches.get(former)) else { return false };
        let since = there.watched_since().max(see.term.since());
        if !plan.read_all(since) {
            return true;
        }
        let mut entry = see.record.draft();
        // If that server has a name of its own, the master's name was outdated, and has only now found its server.
        let has_own_name = see.watches.except(former).any(|(_, other)| other.is_twin_of(there));
        if other_process(see, watch, since).is_some()
            && runs_master(see, there, since)
            && !has_own_name
        {
            entry.split_moved_name(name, watch.last_address(), former);
            propose_found(plan, entry);
        } else {
            self.searched_for = watch.facts().and_then(|facts| facts.run_id.clone());
            entry.instances.remove(former);
            if leads_to_named_member(see) && !has_own_name {
                // The master may have restarted there. Its address stays in the group when the two names are joined.
                entry.edit(name, |known| known.aliases.extend([former.clone()]));
            }
            plan.propose(format!("{name} was not found at {former}"), entry, None);
        }
        true
    }

    /// The address that the master's name has left, if the master may still run there.
    fn address_to_try(&self, see: &See<'_>) -> Option<Addr> {
        let (name, watch) = (&see.record.master, see.master()?);
        let (socket, process) =
            (watch.socket()?, other_process(see, watch, see.record.process_known_at())?);
        let is_free =
            |addr: &Addr| see.record.instance_of(addr).is_none_or(|holder| holder == name);
        if Some(process) == self.searched_for.as_ref()
            || !(leads_to_named_member(see) || has_linked_replica(see, watch))
            || see.record.instances.len() >= INSTANCES_PER_GROUP_MAX
        {
            return None;
        }
        see.former_server(&see.record, name, socket).filter(|former| {
            is_free(former) && !see.is_foreign(former) && !is_of_another_host(former, socket)
        })
    }
}

/// Proposes that the address which the name has left is the master's, if that is a member and the recorded process still answers
/// there. Returns whether it did. The name stays an instance, because it may only be outdated.
fn find_among_members(plan: &mut Plan<'_>) -> bool {
    let Some(former) = member_with_master(plan.see) else { return false };
    let entry = GroupEntry { master: former.clone(), ..plan.see.record.draft() };
    propose_found(plan, entry);
    true
}

fn member_with_master<'a>(see: &'a See<'_>) -> Option<&'a Addr> {
    let (name, watch) = (&see.record.master, see.master()?);
    other_process(see, watch, see.record.process_known_at())?;
    let (former, _) = see.others().find(|(addr, there)| {
        let had_name = see.record.instances.get(addr).is_some_and(|it| it.names.contains(name));
        had_name && !addr.is_name() && runs_master(see, there, watch.process_since())
    })?;
    Some(former)
}

/// Proposes an entry in which the master is known by the address that its name has left.
fn propose_found(plan: &mut Plan<'_>, entry: GroupEntry) {
    let (see, name, former) = (plan.see, &plan.see.record.master, &entry.master);
    let what = format!("{name} leads to another server now");
    let reason = format!("{what}; the master still runs, and is monitored as {former}");
    plan.warn(name, format!("clients that connect to {name} do not reach the master: point that name at {former} again"));
    plan.propose(what, entry, Some(see.replica_event(see.now, see.ctx.me, name, reason)));
}

/// Whether an instance was read as the recorded process, and as a master, at `since` or later.
fn runs_master(see: &See<'_>, there: &Watch, since: Time) -> bool {
    there
        .facts_since(since)
        .is_some_and(|facts| facts.is_master() && facts.run_id == see.record.master_run_id)
}

/// The run id that was read under the master's name at `since` or later, if it is not the recorded one.
fn other_process<'a>(see: &See<'_>, master: &'a Watch, since: Time) -> Option<&'a Arc<str>> {
    let recorded = see.record.master_run_id.as_ref()?;
    master.facts_since(since)?.run_id.as_ref().filter(|found| *found != recorded)
}

/// Whether the process under the master's name also answers under the name of another instance.
fn leads_to_named_member(see: &See<'_>) -> bool {
    let is_twin = |other: &Watch| see.master().is_some_and(|master| other.is_twin_of(master));
    see.others().any(|(addr, other)| addr.is_name() && is_twin(other))
}

/// Whether a replica has reported a link to the recorded process since the new one was found.
fn has_linked_replica(see: &See<'_>, master: &Watch) -> bool {
    let since = master.process_since();
    see.others().filter_map(|(_, watch)| watch.facts_since(since)).any(|facts| {
        see.is_fed(facts) && see.record.followed_by(facts).is_none_or(|of| *of == see.record.master)
    })
}
