//! Replacing a dead master.
//!
//! 1. *Doubt* ([`doubt`]): the master is down for this node. The other voters and the replicas are asked whether it is dead.
//! 2. *Vet* ([`vet`]): the best candidate is elected, and hooks may refuse the failover. Then it is proposed.
//! 3. *Promote* ([`promote`]): the decision is committed. The master must still be dead ([`due`]) when the candidate is told to
//!    become the master; its role is read back, and recorded.
//! 4. *Repoint* ([`repoint`]): the other replicas are pointed at the new master, and the failover is finished.
//!
//! What a step leaves behind for the next leader is in the record; a command that timed out is *unknown*, never *failed*.

use super::{Group, Leading};
use crate::addr::Addr;
use crate::notice::What;
use crate::record::Phase;
use crate::time::Time;

mod doubt;
mod due;
mod promote;
mod recheck;
mod relink;
mod repoint;
mod vet;

pub(super) use doubt::Doubt;
pub(super) use promote::{Candidate, Promotion};
pub(super) use relink::Relink;
pub(super) use repoint::Repointing;
pub(super) use vet::Vetting;

impl Group {
    /// Continues an open failover, including one that another leader began.
    pub(super) fn drive_failover(&mut self, ctx: &Leading<'_>) {
        let Some(saga) = &self.record.saga else { return };
        match saga.phase {
            Phase::Decided => self.drive_promotion(ctx),
            Phase::Promoted => self.drive_repointing(ctx),
            Phase::Demoting | Phase::Undoing => self.drive_switchover(ctx),
        }
    }

    /// Publishes the warnings of a command.
    pub(super) fn warn(&mut self, now: Time, addr: &Addr, warnings: &[String]) {
        for warning in warnings {
            let sentence = format!("{addr}: {warning}");
            self.publish(now, What::Warned { addr: Some(addr.clone()) }, sentence);
        }
    }
}
