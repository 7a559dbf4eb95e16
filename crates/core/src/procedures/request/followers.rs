//! Which instances follow the new master after a requested change, and which are left alone.

use crate::addr::Addr;
use crate::knowledge::See;
use crate::sentence::list;

/// The lines of the plan for all instances but `target`.
pub(super) fn plan_for_others(
    see: &See<'_>,
    target: &Addr,
    is_forced: bool,
) -> impl Iterator<Item = String> {
    let old = &see.record.master;
    let old_follows = see.watches.current_master(old).is_some();
    let (mut others, mut later) = (Vec::new(), Vec::new());
    for (addr, watch) in see.others().filter(|(addr, _)| *addr != target) {
        if watch.away() {
            later.push(format!("{addr} does not answer, and follows {target} when it is back"));
        } else if let Some(why) = why_left_alone(see, addr, target, is_forced) {
            later.push(format!("{addr} {why}: it is left alone"));
        } else {
            others.push(addr);
        }
    }
    let are = if others.len() == 1 { "is" } else { "are" };
    let others = list(others, ", ").map(|all| format!("{all} {are} told to follow {target}"));
    others.into_iter().chain(later).chain([match old_follows {
        true => format!(
            "{old} follows {target}, and its clients are disconnected, so that they look for the new master"
        ),
        false => format!("{old} is made a replica of {target} when it is back"),
    }])
}

/// Whether a forced failover to `target` makes an instance a member: it has the data of `target` and is its master or follows the
/// same one; or it is the master of a new group, or follows that.
pub(super) fn joins_by_force(see: &See<'_>, addr: &Addr, target: &Addr) -> bool {
    let (record, facts) = (&see.record, see.facts_of(addr));
    let has_its_data = facts.zip(see.facts_of(target)).is_some_and(|(facts, chosen)| {
        let has_same_history =
            facts.replication_id.is_some() && facts.replication_id == chosen.replication_id;
        let is_replicated = chosen.link_up() || chosen.offset >= facts.offset;
        has_same_history
            && (facts.is_master() && is_replicated || facts.follows() == chosen.follows())
    });
    let is_old = *addr == record.master || facts.is_some_and(|facts| record.follows_master(facts));
    has_its_data || is_old && !record.confirmed
}

/// Why an instance does not follow `target` after a change of master, as the rest of a sentence about it.
pub(super) fn why_left_alone(
    see: &See<'_>,
    addr: &Addr,
    target: &Addr,
    is_forced: bool,
) -> Option<String> {
    if see.facts_of(addr).and_then(|facts| see.record.followed_by(facts)) == Some(target) {
        return None;
    }
    let joins =
        is_forced && joins_by_force(see, addr, target) && see.members.stood_in_for(addr).is_none();
    if !(joins || see.has_only_group_data(addr)) {
        return Some("may have other data".to_owned());
    }
    let is_unreachable = see.record.address_for(addr, target).is_none();
    is_unreachable.then(|| format!("is on another host, where {target} is a different server"))
}
