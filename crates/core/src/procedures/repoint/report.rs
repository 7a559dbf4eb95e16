//! What the history and the log say about repointed replicas, and about the old master.

use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::notice::What;
use crate::plan::Plan;
use crate::plan::commands::cut_clients;
use crate::sentence::list;
use crate::time::Time;

/// How many bytes the old master of a failover loses, if these are its facts right after it was told to follow.
fn lost_with_old_master(see: &See<'_>, addr: &Addr, facts: &Facts) -> Option<u64> {
    let saga = see.record.saga.as_ref().filter(|_| see.record.switched_from().is_none())?;
    // Only in the history that the new master left can the offsets be compared.
    let left = see.record.lineage.get(1)?;
    let is_it = *addr == saga.history.old_master && facts.replication_id.as_ref() == Some(left);
    let grown = facts.offset.checked_sub(saga.promoted_at.filter(|_| is_it)?)?;
    Some(see.manners().possibly_written(grown))
}

/// Notes the steps of a replica that accepted the command, and publishes them.
pub(super) fn report_repointed(
    plan: &mut Plan<'_>,
    addr: &Addr,
    facts: &Facts,
    warnings: &[String],
) {
    plan.note_lost(lost_with_old_master(plan.see, addr, facts));
    plan.publish_warnings(addr, warnings);
    let second = plan.end_second_master(addr, Some(facts));
    let had_clients = second.is_some() || plan.see.record.switched_from() == Some(addr);
    if let Some((note, _)) = second {
        plan.note_step("demoted", addr, Some(note));
    }
    plan.note_step("repointed", addr, None);
    if had_clients && cut_clients(facts, warnings) {
        plan.note_step("clients_cut", addr, None);
    }
    let sentence = format!("{addr} was told to follow the new master {}", plan.see.record.master);
    plan.publish(What::Repointed { addr: addr.clone() }, sentence);
}

/// Why the old master may still accept writes after a failover has done all it could.
pub(super) fn not_fenced_because(see: &See<'_>, old: &Addr) -> Option<String> {
    if see.policy.fence().is_none() || see.follows(old, see.reign.since()) {
        return None;
    }
    if see.record.fence_for(old).is_some_and(|set| set.to_write == 0) {
        return Some(format!(
            "the old master {old} is not fenced, because no replica followed it when it was lost"
        ));
    }
    let may_follow_old = |addr: &&Addr| {
        *addr != old && see.record.is_attached(addr) && !see.follows(addr, Time::ZERO)
    };
    let left = list(see.other_addrs().filter(may_follow_old), ", ")?;
    Some(format!("the old master {old} is not fenced as long as it is followed by {left}"))
}
