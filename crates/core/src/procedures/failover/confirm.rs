//! Whether a promotion that was decided is still due when it is about to be sent, and taking the decision back.

use super::Failover;
use super::doubt::report_age_max;
use super::promote::{has_deleted_data, is_master_back, may_have_changed, note_attempt};
use crate::knowledge::See;
use crate::knowledge::conclusion::Dissent;
use crate::knowledge::contest::Contest;
use crate::knowledge::death::SeenDeath;
use crate::knowledge::diagnosis::Diagnosis;
use crate::knowledge::elect::{IS_FLUSHED, elect_successor, is_ahead};
use crate::knowledge::identity::same_process;
use crate::mutation::Mutation;
use crate::plan::Plan;
use crate::record::{Kind, Outcome, Saga};
use crate::view::State;
use crate::watch::Death;

impl Failover {
    /// Whether the first promotion of a decision may be sent. The decision that the master is dead may be old: the commit
    /// was slow, another leader made it, or this node stalled. So the master must still be dead now.
    pub(super) fn confirm_death(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> bool {
        let see = plan.see;
        let (now, policy) = (see.now, &see.policy);
        if saga.forced || policy.has(Mutation::DecisionsKeep) {
            return true;
        }
        let Some(seen @ SeenDeath { death, first_sign, down }) = see.sees_dead() else {
            // First wait for the master's next answer, or for its timeout.
            plan.wake_at(now + policy.check_interval);
            plan.seek_lost_data_through_voters();
            self.undo_when_master_answers(plan);
            return false;
        };
        if saga.history.kind == Kind::ManualFailover {
            // The operator's request replaces the votes of the other nodes.
            return true;
        }
        let votes = plan.count_votes(first_sign);
        // A voter that sees it down only by its silence needs this long, also if the master has failed for a second time.
        let until =
            self.noticed_at(now).max(down) + policy.max_down_time + policy.corroboration_timeout;
        self.keep_doubting(plan);
        let Some(missing) = votes.why_no_quorum else {
            return self.confirm_replicas(plan, saga, seen, now >= until)
                && !plan.renews_old_votes(seen);
        };
        // Voters that do not answer are busy: this node would not lead if they were gone. A new decision would cost them
        // more work than this one.
        let are_busy = votes.silent && death == Death::Refusing;
        let may_wait = are_busy && see.has_time_left();
        // If the other nodes see the master alive, it accepts writes, and the most advanced replica may change.
        if now >= until && !may_wait && self.end_unconfirmed(plan, &missing) {
            return false;
        }
        let later = if may_wait || now >= until { now + policy.check_interval } else { until };
        plan.wake_at(votes.again_at.map_or(later, |at| at.min(later)));
        // The votes may have expired during a slow hook or commit, and the voters were only just asked again.
        if !votes.silent || now >= self.noticed_at(now) + policy.testimony_age_max {
            self.contradict(Dissent::of_voters(votes.silent, missing));
        }
        false
    }

    /// Whether the replicas still support the decision. `is_late`: the votes took so long that any other choice counts.
    fn confirm_replicas(
        &mut self,
        plan: &mut Plan<'_>,
        saga: &Saga,
        seen: SeenDeath,
        is_late: bool,
    ) -> bool {
        let see = plan.see;
        self.end_dissent();
        // The master may have come back and accepted writes since another leader decided.
        let is_resumed = self.candidate.may_be_promoted();
        if is_resumed && !plan.read_all(see.term.since()) {
            return false;
        }
        if seen.death == Death::Emptied && !is_resumed && !self.confirm_not_wiped(plan, saga) {
            return false;
        }
        let is_stale = may_have_served_since_election(see, seen);
        if is_stale && !plan.read_all(self.noticed_at(see.now).max(seen.down)) {
            return false;
        }
        let is_old = is_stale || see.record.decision_age(see.now) > see.silence_max();
        if see.may_be_only_cut_off(seen.death)
            && let Some(addr) = see.replica_with_news(see.decided_at())
        {
            let why = format!("its replica {addr} receives data from it again");
            if !self.end_unconfirmed(plan, &why) {
                plan.wake_at(see.now + see.policy.check_interval);
                self.contradict(Dissent::Contradicted(why));
            }
            return false;
        }
        if !(is_late || is_old || is_resumed || may_have_changed(saga)) {
            return true;
        }
        let Some(why) = why_outdated(see, saga, seen, is_late) else { return true };
        self.drop_candidate(plan, saga, why);
        false
    }

    /// Whether the candidate has not copied the emptied master while a hook or the commit was slow. If it has, the next one
    /// takes its place in the same failover: asking the hooks again would give that one the time to copy, too.
    fn confirm_not_wiped(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> bool {
        let (see, target) = (plan.see, &saga.target);
        let committed_at = self.noticed_at(see.now);
        let since = committed_at - report_age_max(see, Death::Emptied);
        let Some(facts) = plan.read_anywhere(target, since) else {
            // A slow candidate may have the only copy.
            return !plan.waits_until(committed_at + see.policy.corroboration_timeout);
        };
        // One that still waits for the copy has its data, whatever offset it reports.
        let is_wiped = facts.link_up() && Some(facts.offset) < see.record.offset_elected(target);
        if is_wiped {
            let why = format!("it has copied {} since it was elected", see.record.master);
            self.abandon(plan, false, why);
        }
        !is_wiped
    }

    /// Whether the candidate still has its data, as far as its last answer shows.
    pub(super) fn confirm_data(&mut self, plan: &mut Plan<'_>, saga: &Saga) -> bool {
        let target = &saga.target;
        let facts = plan.see.current(target).filter(|facts| facts.may_have_failed_to_load());
        let is_empty = facts.map_or(Some(false), |facts| has_deleted_data(plan, target, facts));
        if is_empty == Some(true) {
            self.drop_candidate(plan, saga, format!("{target} {IS_FLUSHED}"));
        }
        is_empty == Some(false)
    }

    /// Drops a candidate to which no promotion was sent. The failover stays open if an earlier one may have become a master.
    fn drop_candidate(&mut self, plan: &mut Plan<'_>, saga: &Saga, why: String) {
        match may_have_changed(saga) {
            true => self.abandon(plan, self.candidate.may_be_promoted(), why),
            false => self.undo(plan, &why),
        }
    }

    /// Ends a failover whose master may be alive, and returns whether it did. One that may have changed a server is undone
    /// only for a verified master. Without one it stays open, so that it can still succeed, and fails when its time is over.
    fn end_unconfirmed(&mut self, plan: &mut Plan<'_>, why: &str) -> bool {
        let see = plan.see;
        let Some(mut saga) =
            plan.saga().filter(|saga| may_have_changed(saga) && !is_master_back(see))
        else {
            self.undo(plan, why);
            return true;
        };
        if see.has_time_left() {
            return false;
        }
        let (mut entry, why) = (see.record.draft(), format!("the master may be alive: {why}"));
        note_attempt(&mut entry, &mut saga, self.candidate.may_be_promoted(), why.clone());
        self.fail(plan, entry, saga, &why);
        true
    }

    /// Undoes the decision if the master answers. If its state is unclear, the next probe decides.
    fn undo_when_master_answers(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let master = &see.record.master;
        let Some((facts, mut saga)) = see.watches.current(master).zip(plan.saga()) else { return };
        let Some(of) = facts.follows() else {
            // If it came back without its data, the failover goes on: to decide it again would take longer than its replicas
            // need to copy what is left.
            if !see.reign.is_being_checked() {
                let why = match saga.history.cause == Diagnosis::MasterRestartedEmpty.name() {
                    true => {
                        "no instance that can be promoted is known to have more data now".to_owned()
                    }
                    false => format!("{master} answers as master again"),
                };
                self.undo(plan, &why);
            }
            return;
        };
        let is_restarted = has_candidate_restarted(see, &saga);
        // The new process may yet prove to be an instance that has not answered this node so far.
        let until = see.term.since() + see.policy.max_down_time;
        let has_unseen = see.watches.values().any(|watch| watch.state() == State::Unknown);
        let is_unclear = self.candidate.may_be_promoted() && is_restarted && has_unseen;
        if is_unclear && plan.waits_until(until) {
            return;
        }
        let mut entry = see.record.draft();
        if self.candidate.may_be_promoted() && !is_restarted {
            let why =
                "it may have received the promotion, but was still a replica when it was asked";
            note_attempt(&mut entry, &mut saga, true, why.to_owned());
        }
        let why = format!("{master} answers again, as a replica of {of}");
        // No instance is a master then, or a candidate was promoted and not seen as one.
        match may_have_changed(&saga) {
            true => self.fail(plan, entry, saga, &why),
            false => self.undo(plan, &why),
        }
    }

    /// The reason for a promotion is gone before it was sent.
    fn undo(&self, plan: &mut Plan<'_>, why: &str) {
        let (record, name) = (&plan.see.record, &plan.see.name);
        let Some((mut entry, mut history)) = plan.draft_closed_saga(Outcome::Undone) else {
            return;
        };
        // An earlier leader may have sent a promotion that is still to happen.
        if let Some(target) = record.target().filter(|_| self.candidate.may_be_promoted()) {
            entry.edit(target, |known| known.abandoned = Some(record.epoch));
        }
        history.add_reason(&format!("but {why}"));
        plan.propose(format!("the failover of {name} is undone"), entry, Some(history));
    }
}

/// Whether the elected process has ended, and any promotion with it. Another process at its address does not show that if it is
/// a stranger or another instance of the group: then the address was moved, and the elected process may still run.
fn has_candidate_restarted(see: &See<'_>, saga: &Saga) -> bool {
    let Some(facts) = see.facts_of(&saga.target) else { return false };
    let ids = facts.run_id.as_ref().zip(saga.target_run_id.as_ref());
    let is_another_instance = see.watches.keys().any(|other| {
        *other != saga.target && see.facts_of(other).is_some_and(|its| same_process(its, facts))
    });
    !facts.is_master()
        && see.is_ours(&saga.target)
        && !is_another_instance
        && ids.is_some_and(|(found, elected)| found != elected)
}

/// Whether the master may have fed its replicas after the election, while a hook or the commit was slow.
fn may_have_served_since_election(see: &See<'_>, seen: SeenDeath) -> bool {
    let age = see.record.decision_age(see.now);
    match seen.death {
        // A node that has stalled can miss a whole restart.
        Death::Refusing | Death::Loading => {
            age > see.policy.testimony_age_max
                || see.master_refused_since() > Some(see.decided_at())
        }
        // The election itself uses readings of this age.
        Death::Hung | Death::Unreachable => age > see.policy.corroboration_timeout,
        // Its new writes are given up, and every delay lets it wipe a replica.
        Death::Emptied => false,
    }
}

/// Why the election no longer holds. Another candidate counts only with more data, unless `is_late`.
fn why_outdated(see: &See<'_>, saga: &Saga, seen: SeenDeath, is_late: bool) -> Option<String> {
    // After its promotion it would be given up for that offset, although it may be the best candidate.
    if see.facts_of(&saga.target).is_some_and(|facts| {
        facts.asked_at > see.decided_at()
            && Some(facts.offset) < see.record.offset_elected(&saga.target)
    }) {
        return Some(format!("{} has other data than when it was elected", saga.target));
    }
    let contest = Contest { tried: &saga.attempts, ..see.contest(Some(seen.first_sign)) };
    let best = elect_successor(&contest).chosen;
    if is_late && best.as_ref() != Some(&saga.target) {
        let why = "the other nodes agreed late, and another replica is more advanced now";
        return Some(why.to_owned());
    }
    let best = best.filter(|best| is_ahead(&contest, best, &saga.target))?;
    Some(format!("{best} is more advanced than {} now", saga.target))
}
