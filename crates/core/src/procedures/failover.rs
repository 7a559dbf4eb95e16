//! Replacing a dead master.
//!
//! 1. *Doubt* ([`doubt`]): the master is down for this node. The other voters and the replicas are asked whether it is dead.
//! 2. *Vet* ([`vet`]): the best candidate is elected, and hooks may refuse the failover. Then it is proposed.
//! 3. *Promote* ([`promote`]): the decision is committed. The master must still be dead ([`confirm`]) when the candidate is
//!    told to become the master; its role is read back, and recorded.
//!
//! What a step leaves behind for the next leader is in the record; a command that timed out is *unknown*, never *failed*.

use std::time::Duration;

use crate::knowledge::See;
use crate::knowledge::conclusion::Dissent;
use crate::plan::Orders;
use crate::plan::commands::Owner;
use crate::time::Time;

mod candidate;
mod confirm;
mod corroborate;
mod doubt;
mod hold;
mod partition_end;
mod promote;
mod recheck;
mod relink;
mod vet;

use candidate::Candidate;
use doubt::Doubt;
use hold::Hold;
use partition_end::PartitionEnd;
use promote::Promotion;
use relink::Relinks;
use vet::Vetting;

/// The replacement of a dead master.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    stage: Stage,
    /// What is certain of the candidate that the record names.
    candidate: Candidate,
    /// The objection of other nodes or replicas to what this node sees of the master.
    dissent: Option<Dissent>,
    /// The wait after a failover that failed or was vetoed.
    hold: Hold,
    /// The replicas that were told to reconnect to a silent master.
    relinks: Relinks,
    /// The pause at the end of a partition.
    partition_end: PartitionEnd,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Doubting(Doubt),
    Vetting(Vetting),
    Promoting(Promotion),
}

impl Failover {
    /// What outlives a change of leader.
    pub(crate) fn next_term(self) -> Self {
        Self { stage: Stage::Idle, candidate: Candidate::Unknown, ..self }
    }

    /// Forgets what no longer applies.
    pub(crate) fn expire(&mut self, see: &See<'_>) {
        self.hold.expire(see);
    }

    /// The record has a new epoch. Either this leader decided that and has sent nothing yet, or another leader did.
    pub(crate) fn decided(&mut self, here: bool) {
        self.candidate = if here { Candidate::Untouched } else { Candidate::Unknown };
    }

    /// Stops, because a proposal was made or another procedure runs.
    pub(crate) fn stop(&mut self, orders: &mut Orders) {
        self.enter(orders, Stage::Idle);
    }

    /// The master is alive, or an operator resumed the group: the next failure counts as a new one.
    pub(crate) fn reset_hold(&mut self) {
        self.hold = Hold::default();
    }

    /// An operator has decided, so nothing that spoke against a failover applies any longer.
    pub(crate) fn end_hold_and_dissent(&mut self) {
        self.hold.end();
        self.end_dissent();
    }

    /// The objection to what this node sees of the master, if there is one.
    pub(crate) fn dissent(&self) -> Option<&Dissent> {
        self.dissent.as_ref()
    }

    pub(crate) fn end_dissent(&mut self) {
        self.dissent = None;
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    pub(crate) fn is_doubting(&self) -> bool {
        self.doubt().is_some()
    }

    pub(crate) fn is_vetting(&self) -> bool {
        matches!(self.stage, Stage::Vetting(_))
    }

    /// Whether it is on hold, or waits for nodes or replicas that see the master alive. Both may last long.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_doubting() && (self.hold.is_active() || self.dissent.is_some())
    }

    /// This node stalled: that time does not count.
    pub(crate) fn exclude_stall(&mut self, now: Time, stalled: Duration) {
        match &mut self.stage {
            Stage::Idle | Stage::Doubting(_) => {}
            Stage::Vetting(vetting) => vetting.exclude_stall(stalled),
            Stage::Promoting(promotion) => promotion.exclude_stall(now, stalled),
        }
    }

    fn doubt(&self) -> Option<Doubt> {
        if let Stage::Doubting(doubt) = self.stage { Some(doubt) } else { None }
    }

    fn contradict(&mut self, dissent: Dissent) {
        self.dissent = Some(dissent);
    }

    /// Begins another stage. The result of a promotion that was sent before is not awaited any more.
    fn enter(&mut self, orders: &mut Orders, stage: Stage) {
        self.stage = stage;
        orders.commands.forget(|owner| owner == Owner::Failover);
    }
}
