//! An acknowledged write may only be lost because a master died, was cut off or restarted without it, or because of an
//! operator. A switchover must lose none. (`best-promoted` checks that the loss is minimal.)

use failover_core::record::{GroupEntry, Kind};

use super::{Observation, Truth};
use crate::model_redis::{ModelRole, ProcessState, Values};

#[derive(Debug, Default)]
pub(crate) struct KeptWrites {
    /// Acknowledged writes whose loss is excused.
    excused_losses: Values,
    /// The recorded master at the last check, and its process number.
    master: Option<(usize, u32)>,
    /// The server that was promoted last, and its process number.
    promoted: Option<(usize, u32)>,
    /// The servers that were promoted since the last check.
    recently_promoted: Vec<(usize, u32)>,
    /// The successor in the last planned demotion of the recorded master, and its process number at the decision.
    successor: Option<(usize, u32)>,
    /// Something happened since then that may cost writes.
    is_loss_excused: bool,
}

impl KeptWrites {
    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        if let Observation::Promoted { server, .. } = seen {
            let heir = (*server, truth.servers[*server].life());
            self.promoted = Some(heir);
            self.recently_promoted.push(heir);
        }
        let Observation::Committed { before } = seen else { return Ok(()) };
        let kind = |entry: Option<&GroupEntry>| {
            entry.and_then(|entry| entry.saga.as_ref()).map(|saga| saga.history.kind)
        };
        let (was, is) = (kind(*before), kind(truth.entry));
        for kind in [was, is].into_iter().flatten() {
            self.is_loss_excused |= match kind {
                Kind::Failover | Kind::ManualFailover | Kind::Repair | Kind::Adoption => true,
                Kind::Switchover | Kind::Demotion | Kind::ReplicaEvent => false,
            };
        }
        if was.is_none() && is == Some(Kind::Switchover) {
            let saga = truth.entry.and_then(|entry| entry.saga.as_ref());
            let target = saga.and_then(|saga| truth.index(&saga.target));
            self.successor = target.map(|index| (index, truth.servers[index].life()));
        } else if is.is_none() {
            // The master may already have followed the successor when that restarted empty, with no node awake to undo it.
            self.is_loss_excused |= self.successor.take().is_some_and(|(successor, life)| {
                let successor = &truth.servers[successor];
                let back_for = truth.now.since(successor.started_at());
                successor.life() != life && truth.reachability.all_awake_for(truth.now) < back_for
            });
        }
        let another = before.is_none_or(|before| {
            was.is_none() && truth.entry.is_none_or(|entry| entry.master != before.master)
        });
        // A manual change of master was adopted.
        self.is_loss_excused |= another || truth.changed_by_hand.contains(&true);
        if was.is_some() == is.is_some() { Ok(()) } else { self.check(truth) }
    }

    /// Checks the writes of the recorded master after a change.
    pub(crate) fn check(&mut self, truth: &Truth<'_>) -> Result<(), String> {
        let Some(entry) = truth.entry else { return Ok(()) };
        let Some(index) = truth.recorded else { return Ok(()) };
        let master = &truth.servers[index];
        if master.role() != ModelRole::Master || master.running() == ProcessState::Dead {
            return Ok(());
        }
        let held = Values::of(master);
        let now = Some((index, master.life()));
        // A master that restarted since the last check may have lost its data by itself.
        let restarted = self.master.is_some() && self.master != now && self.promoted != now;
        // The same holds for the previous master, if it restarted and accepted writes while the master was unknown.
        let old_restarted =
            self.master.is_some_and(|(old, life)| truth.servers[old].life() != life);
        // It also holds for a server that was promoted and then died: its replicas have the data that it restarted with.
        let heir_restarted = std::mem::take(&mut self.recently_promoted)
            .into_iter()
            .any(|(heir, life)| heir != index && truth.servers[heir].life() != life);
        // An old master that was cut off may have accepted writes again after its write pause ended.
        let cut_off = self.master.is_some_and(|(old, _)| old != index && truth.counts_as_dead(old));
        let excused = std::mem::take(&mut self.is_loss_excused) || cut_off;
        let excused =
            excused || truth.has_undetected_loss() || restarted || old_restarted || heir_restarted;
        self.master = now;
        // A server that returns may restore writes that counted as lost.
        self.excused_losses.remove(&held);
        let mut count = 0;
        for value in truth.written.acknowledged().filter(|value| !held.contains(*value)) {
            if self.excused_losses.insert(value) {
                count += 1;
            }
        }
        if count > 0 && !excused {
            return Err(format!("{count} acknowledged writes are gone from {}", entry.master));
        }
        Ok(())
    }
}
