//! The replica that a failover or a switchover makes the master: what is certain about it, and how it is recorded.

use super::{Group, Leading};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::record::{GroupEntry, Kind, Phase, Saga};
use crate::time::millis;

/// What this leader knows for certain about the candidate that the record names.
#[derive(Debug, Default)]
pub(super) struct Candidate {
    /// The epoch in which it has certainly not been promoted: this leader made the decision, and every command was refused.
    untold_in: Option<u64>,
    /// The epoch in which it was read as a replica, after its promotion was found half done.
    reread_in: Option<u64>,
}

impl Candidate {
    /// The record now names the candidate. Either this leader decided that and has sent nothing yet, or another leader did.
    pub(super) fn decided(&mut self, epoch: u64, here: bool) {
        self.untold_in = here.then_some(epoch);
    }

    /// Whether the candidate has certainly not received a promotion.
    pub(super) fn is_untold(&self, epoch: u64) -> bool {
        self.untold_in == Some(epoch)
    }

    /// Records that the candidate may have received a promotion.
    pub(super) fn note_told(&mut self) {
        self.untold_in = None;
    }

    /// Whether a promotion can be sent without reading the role of the candidate first.
    pub(super) fn is_known_replica(&self, epoch: u64) -> bool {
        self.is_untold(epoch) || self.reread_in == Some(epoch)
    }

    /// Records the epoch in which the candidate was read as a replica; `None`: it has to be read again.
    pub(super) fn note_reread(&mut self, epoch: Option<u64>) {
        self.reread_in = epoch;
    }

    /// Forgets everything, so that the role of the candidate is read again.
    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }
}

impl Group {
    /// Proposes the candidate as the recorded master, after it reported with these facts that it is a master.
    ///
    /// # Errors
    /// A sentence, if it no longer has the data for which it was elected.
    pub(super) fn propose_new_master(
        &mut self,
        ctx: &Leading<'_>,
        target: &Addr,
        facts: &Facts,
    ) -> Result<(), String> {
        let elected = self.record.target_process().cloned();
        let any = self.policy.has(Mutation::AnyProcess);
        if elected.is_some() && elected != facts.run_id && !any {
            return Err("it restarted after it was elected, and may have lost its data".to_owned());
        }
        if let Some(elected_at) =
            self.record.offset_elected(target).filter(|at| goes_back(facts, *at))
        {
            return Err(format!(
                "it is at offset {}, but was at {elected_at} when it was elected: it copied another history before its \
                 promotion",
                facts.offset
            ));
        }
        self.record.note_step(
            ctx,
            "promoted",
            Some(target),
            Some(format!("at offset {}", facts.offset)),
        );
        let Some(mut saga) = self.record.saga_so_far() else { return Ok(()) };
        saga.phase = Phase::Promoted;
        saga.history.new_master = Some(target.clone());
        saga.history.write_gap_ms =
            Some(millis(self.record.saga_age(ctx.now)) - writable_until_ms(&saga));
        saga.promoted_at = facts.second_offset;
        let mut entry = GroupEntry { saga: Some(saga), ..self.record.draft() };
        entry.succeed(target);
        // A master that was already dead at the first probe never reported its flavor.
        entry.flavor = Some(facts.flavor);
        self.note_owed_copies(&mut entry, facts);
        for id in [&facts.second_replication_id, &facts.replication_id].into_iter().flatten() {
            entry.begin_history(id);
        }
        entry.master_run_id.clone_from(&facts.run_id);
        if let Some(known) = entry.instances.get_mut(target) {
            known.attached = true;
            known.abandoned = None;
        }
        let what = format!("{target} was promoted in {} under epoch {}", self.name, entry.epoch);
        self.propose(ctx, what, entry, None);
        Ok(())
    }
}

/// Whether a promoted replica has less than it had. A replica of a master that came back empty copies that as soon as it
/// connects, and a process without a run id may have restarted. Redis without replication ids begins to count again as a
/// master.
fn goes_back(promoted: &Facts, elected_at: u64) -> bool {
    let counts_on =
        promoted.second_replication_id.is_some() || promoted.flavor.manners().counts_alone;
    counts_on && promoted.offset < elected_at
}

/// For how long after its beginning the group could still be written to, in ms: a switchover's gap begins with the
/// pause, any other change of master with the first sign.
fn writable_until_ms(saga: &Saga) -> f64 {
    let ends = |name: &str| matches!(name, "write_paused" | "demoted");
    let paused = saga.history.steps.iter().find(|step| ends(&step.name));
    paused.filter(|_| saga.history.kind == Kind::Switchover).map_or(0.0, |step| step.at_ms)
}
