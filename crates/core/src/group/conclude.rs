//! When the diagnosis that operators see changes. It must not flicker, so a new finding may have to wait.

use super::{Context, Diagnosis, Group};
use crate::addr::Addr;
use crate::knowledge::See;
use crate::notice::What;
use crate::time::Time;
use crate::watch::Watch;

impl Group {
    /// Diagnoses the group, and publishes the diagnosis if it changed. `because` is why the leader does nothing.
    pub(super) fn conclude(&mut self, ctx: &Context<'_>, because: Option<String>) {
        let see = self.knowledge.see(ctx);
        if !see.record.roles_are_changing()
            && see.record.leaving.is_none()
            && !see.master_needs_new_answer()
        {
            let (diagnosis, reason) = see.diagnose(self.lead.failover.dissent());
            let outdated = outdated_roles(&see, diagnosis);
            if !outdated.is_empty() {
                // During a rush the regular probes are soon enough.
                let at = if ctx.rushes { ctx.now + see.policy.check_interval } else { ctx.now };
                let patience = see.policy.max_down_time;
                for (addr, since) in outdated {
                    self.orders.wake_at(since + patience);
                    self.knowledge.watches.ask(&addr, at.max(since), since);
                }
            } else if let Some(until) = awaits_record_until(&see, diagnosis)
                .or_else(|| awaits_restored_master_until(&see, diagnosis))
                .or_else(|| awaits_relapse_until(&see, diagnosis))
            {
                self.orders.wake_at(until);
            } else if diagnosis == see.conclusion.diagnosis() {
                self.knowledge.conclusion.confirm(ctx.now);
            } else if !awaits_master(&see, diagnosis) {
                let name = diagnosis.name();
                let what = What::Diagnosed {
                    name: name.to_owned(),
                    healthy: diagnosis == Diagnosis::Healthy,
                };
                self.orders.announce(&see, [(what, format!("{name}: {reason}"))]);
                self.orders.mark_view_changed(true);
                self.knowledge.conclusion.conclude(ctx.now, diagnosis, reason);
            }
        }
        let diagnosis = self.knowledge.conclusion.diagnosis();
        let is_idle =
            self.is_idle() || self.lead.failover.is_doubting() && self.entry().saga.is_none();
        let flapping = || self.knowledge.see(ctx).describe_flapping();
        let because = match because {
            _ if diagnosis == Diagnosis::Healthy => None,
            None if is_idle => diagnosis.why_idle().map(str::to_owned).or_else(flapping),
            because => because,
        };
        self.knowledge.conclusion.note_idle(because);
        if ctx.leads()
            && let Some(sentence) = self.knowledge.conclusion.take_explanation(ctx.now)
        {
            self.orders
                .announce(&self.knowledge.see(ctx), [(What::Warned { addr: None }, sentence)]);
        }
    }
}

/// Whether the present problem stands until the master answers or is down. A master that answers late would otherwise end
/// it with every probe, and bring it back with every answer.
fn awaits_master(see: &See<'_>, next: Diagnosis) -> bool {
    let is_failing = |master: &Watch| master.trouble_since().is_some() && master.death().is_none();
    let present = see.conclusion.diagnosis();
    see.master().is_some_and(is_failing)
        && !matches!(present, Diagnosis::Healthy | Diagnosis::NotYetSeen)
        && next != Diagnosis::MasterUnreachableFromHere
        && ![present, next].contains(&Diagnosis::QuorumLost)
}

/// The instances that a follower has to read again before it reports a problem with roles or links, each with the earliest time
/// of that reading. The leader may have changed them, and not every server closes its connections when it gets another role.
fn outdated_roles(see: &See<'_>, next: Diagnosis) -> Vec<(Addr, Time)> {
    let depends_on_roles = matches!(
        next,
        Diagnosis::NotYetSeen
            | Diagnosis::TwoMasters
            | Diagnosis::ReplicaOfWrongMaster
            | Diagnosis::ReplicationBroken
            | Diagnosis::NoEligibleReplica
    );
    if see.ctx.leads() || !depends_on_roles {
        return Vec::new();
    }
    let outdated = see.watches.iter().filter_map(|(addr, watch)| {
        let mut since = see.reign.roles_changed_at();
        // The leader makes such a second master read-only without a commit.
        if !see.manners().pause_ends && *addr != see.record.master && watch.takes_writes() {
            since = since.max(watch.follows_since() + see.policy.testimony_age_max / 2);
        }
        let is_awaited = see.now < since + see.policy.max_down_time;
        (is_awaited && watch.current()?.asked_at < since).then(|| (addr.clone(), since))
    });
    outdated.collect()
}

/// A follower may see a new role before the commit that explains it, and waits for that before it reports a problem.
fn awaits_record_until(see: &See<'_>, next: Diagnosis) -> Option<Time> {
    use Diagnosis::{MasterBecameReplica, MasterMisconfigured, ReplicaOfWrongMaster, TwoMasters};
    if see.ctx.leads() {
        return None;
    }
    let changed_at = if matches!(next, TwoMasters | MasterBecameReplica | ReplicaOfWrongMaster) {
        see.watches.values().map(Watch::follows_since).max()?
    } else if next == MasterMisconfigured && see.master_facts()?.read_only {
        see.master()?.standing_since()
    } else {
        return None;
    };
    Some(changed_at + see.policy.testimony_age_max).filter(|until| see.now < *until)
}

/// After a switchover was undone, the last answer of the master may be from the time when it was demoted or read-only.
fn awaits_restored_master_until(see: &See<'_>, next: Diagnosis) -> Option<Time> {
    let undone_at = see.reign.switchover_failed_at()?;
    let is_outdated =
        matches!(next, Diagnosis::MasterBecameReplica | Diagnosis::MasterMisconfigured)
            && see.master()?.facts_since(undone_at).is_none();
    Some(undone_at + see.policy.max_down_time).filter(|until| is_outdated && see.now < *until)
}

/// A problem that comes and goes is not replaced by a milder diagnosis in its short breaks.
fn awaits_relapse_until(see: &See<'_>, next: Diagnosis) -> Option<Time> {
    let until = see.conclusion.over_at().filter(|until| see.now < *until)?;
    let is_milder = next.is_milder_than(see.conclusion.diagnosis());
    (is_milder && !see.watches.is_down(&see.record.master)).then_some(until)
}
