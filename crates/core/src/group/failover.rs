//! Replacing a dead master.
//!
//! 1. *Doubt* ([`doubt`]): the master is down for this node. The other voters and the replicas are asked whether it is dead.
//! 2. *Vet* ([`vet`]): the best candidate is elected, and hooks may refuse the failover. Then it is proposed.
//! 3. *Promote* ([`promote`]): the decision is committed. The master must still be dead ([`due`]) when the candidate is told to
//!    become the master; its role is read back, and recorded.
//!
//! The group then continues with `repoint.rs`.
//!
//! What a step leaves behind for the next leader is in the record; a command that timed out is *unknown*, never *failed*.

mod doubt;
mod due;
mod promote;
mod recheck;
mod relink;
mod vet;

pub(super) use doubt::Doubt;
pub(super) use promote::Promotion;
pub(super) use relink::Relink;
pub(super) use vet::Vetting;
