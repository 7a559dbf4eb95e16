//! There is at most one promotion per group and epoch. Each epoch is used by only one decision.

use std::collections::BTreeMap;

use failover_core::record::{GroupEntry, Kind, Phase};

use super::{Observation, Truth};

#[derive(Debug, Default)]
pub(crate) struct OnePromotion {
    /// The server that was promoted in each epoch.
    promoted: BTreeMap<u64, usize>,
    /// The largest epoch that a decision has used.
    highest_epoch: u64,
}

impl OnePromotion {
    pub(crate) fn observe(
        &mut self,
        seen: &Observation<'_>,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        match seen {
            Observation::Promoted { server, epoch, .. } => {
                let first = *self.promoted.entry(*epoch).or_insert(*server);
                if first == *server {
                    return Ok(());
                }
                Err(format!(
                    "{} and {} were both promoted under epoch {epoch}",
                    truth.addrs[first], truth.addrs[*server]
                ))
            }
            Observation::Committed { before } => {
                let Some(entry) = truth.entry else {
                    // The epochs start over when the group is added again.
                    *self = Self::default();
                    return Ok(());
                };
                let (Some(decided), was) = (decision(entry), before.and_then(decision)) else {
                    return Ok(());
                };
                if was == Some(decided) {
                    return Ok(());
                }
                if entry.epoch <= self.highest_epoch {
                    return Err(format!("epoch {} was used a second time", entry.epoch));
                }
                self.highest_epoch = entry.epoch;
                Ok(())
            }
            Observation::Vetted { .. }
            | Observation::Proposed { .. }
            | Observation::Commanded { .. }
            | Observation::Sent { .. }
            | Observation::Acknowledged { .. }
            | Observation::Testified { .. }
            | Observation::TestimonyArrived { .. }
            | Observation::Emitted { .. } => Ok(()),
        }
    }
}

/// The history id and the attempt number of the promotion that is decided but not complete.
fn decision(entry: &GroupEntry) -> Option<(&str, usize)> {
    entry
        .saga
        .as_ref()
        .filter(|saga| saga.history.kind == Kind::Failover && saga.phase == Phase::Decided)
        .map(|saga| (saga.history.id.as_str(), saga.attempts.len()))
}
