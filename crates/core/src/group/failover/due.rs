//! Whether a promotion that was decided is still due when it is about to be sent, and taking the decision back.

use std::sync::Arc;

use super::Doubt;
use crate::group::conclusion::Dissent;
use crate::group::death::SeenDeath;
use crate::group::reign::Restarted;
use crate::group::{Context, Group, Leading};
use crate::mutation::Mutation;
use crate::record::{Kind, Outcome, Saga};
use crate::time::Time;
use crate::watch::Death;

impl Group {
    /// Whether the first promotion of a decision may be sent. The decision that the master is dead may be old: the commit
    /// was slow, another leader made it, or this node was paused. So the master must still be dead now.
    pub(super) fn confirm_death(&mut self, ctx: &Leading<'_>) -> bool {
        let saga = self.record.saga.as_ref();
        if saga.is_some_and(|saga| saga.forced) || self.policy.has(Mutation::DecisionsKeep) {
            return true;
        }
        let manual = saga.is_some_and(|saga| saga.history.kind == Kind::ManualFailover);
        let Some(SeenDeath { death, sign, .. }) = self.sees_dead(ctx.now) else {
            // First wait for the master's next answer, or for its timeout.
            self.lead.work_mut().doubt_until(ctx.now + self.policy.check_interval);
            self.undo_when_master_answers(ctx);
            return false;
        };
        if manual {
            // The operator's request replaces the votes of the other nodes.
            return true;
        }
        let agreement = self.agreement(ctx, sign);
        let noticed_at = self.lead.work().doubt().map_or(ctx.now, Doubt::noticed_at);
        // A voter that sees it down only by its silence needs this long.
        let until = noticed_at + self.policy.max_down_time + self.policy.corroboration_timeout;
        let Some(missing) = agreement.missing else {
            self.conclusion.end_dissent();
            if ctx.now >= until && !self.is_still_best(ctx, sign) {
                self.undo(
                    ctx,
                    "the other nodes agreed late, and another replica is more advanced now",
                );
                return false;
            }
            let Some(again_at) = self.renew_old_votes(ctx, death, sign) else { return true };
            self.keep_doubting(ctx.now, again_at);
            return false;
        };
        // Voters that do not answer are busy: this node would not lead if they were gone. A new decision would cost them
        // more work than this one.
        let are_busy = agreement.silent && death == Death::Refusing;
        let may_wait = are_busy && self.record.saga_age(ctx.now) < self.policy.failover_timeout;
        if ctx.now >= until && !may_wait {
            // If the other nodes see the master alive, it accepts writes, and the most advanced replica may change.
            self.undo(ctx, &missing);
            return false;
        }
        let later = if may_wait { ctx.now + self.policy.check_interval } else { until };
        let again_at = agreement.again_at.map_or(later, |at| at.min(later));
        self.keep_doubting(ctx.now, again_at);
        self.conclusion.contradict(Dissent::of_voters(agreement.silent, missing));
        false
    }

    /// Whether the elected candidate would be elected now, too.
    fn is_still_best(&self, ctx: &Context<'_>, sign: Time) -> bool {
        let Some(saga) = &self.record.saga else { return false };
        self.elect(ctx, sign, None, &saga.attempts).chosen.as_ref() == Some(&saga.target)
    }

    /// Undoes the decision if the master answers. If its state is unclear, the next probe decides.
    fn undo_when_master_answers(&mut self, ctx: &Leading<'_>) {
        let master = &self.record.master;
        let Some(facts) = self.watches.current(master) else { return };
        let Some(of) = facts.follows() else {
            if matches!(self.reign.restarted(), Some(Restarted::Asking { .. })) {
                // If it came back without its data, the failover goes on: to decide it again would take longer than its replicas
                // need to copy what is left.
                return;
            }
            let why = format!("{master} answers as master again");
            self.undo(ctx, &why);
            return;
        };
        let why = format!("{master} answers again, as a replica of {of}");
        let Some(mut saga) = self.record.saga_so_far() else { return };
        let mut entry = self.record.draft();
        if !self.lead.candidate.is_untold(self.record.epoch) && !self.has_restarted(ctx.now, &saga)
        {
            let why =
                "it may have received the promotion, but was still a replica when it was asked";
            self.note_attempt(&mut entry, &mut saga, true, why.to_owned());
        }
        // No instance is a master then, or a candidate was promoted and not seen as one.
        match saga.attempts.iter().any(|attempt| attempt.changed) {
            true => self.fail(ctx, entry, saga, &why),
            false => self.undo(ctx, &why),
        }
    }

    /// Whether the candidate has restarted since its election and is a replica. Commands to the old process then have no
    /// effect.
    fn has_restarted(&self, now: Time, saga: &Saga) -> bool {
        let facts = self.facts_of(now, &saga.target);
        let is_other =
            |run_id: &Option<Arc<str>>| run_id.is_some() && *run_id != saga.target_run_id;
        facts.is_some_and(|facts| {
            saga.target_run_id.is_some() && is_other(&facts.run_id) && !facts.is_master()
        })
    }

    /// The reason for a promotion is gone before it was sent.
    fn undo(&mut self, ctx: &Leading<'_>, why: &str) {
        let Some((mut entry, mut history)) = self.record.close_saga(ctx.now, Outcome::Undone)
        else {
            return;
        };
        // An earlier leader may have sent a promotion that is still to happen.
        if !self.lead.candidate.is_untold(self.record.epoch)
            && let Some(target) = self.record.target().cloned()
            && let Some(known) = entry.instances.get_mut(&target)
        {
            known.abandoned = Some(self.record.epoch);
        }
        history.reason = format!("{}; but {why}", history.reason);
        let what = format!("the failover of {} is undone", self.name);
        self.propose(ctx, what, entry, Some(history));
    }
}
