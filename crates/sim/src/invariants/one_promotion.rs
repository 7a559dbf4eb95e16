//! There is at most one promotion per group and epoch. Each epoch is used by only one decision.

use std::collections::BTreeMap;

use failover_core::record::{GroupEntry, Kind, Phase};

use super::{Seen, Truth};

#[derive(Debug, Default)]
pub(crate) struct OnePromotion {
    /// The server that was promoted in each epoch.
    promoted: BTreeMap<u64, usize>,
    /// The largest epoch that a decision has used.
    taken: u64,
}

impl OnePromotion {
    pub(crate) fn observe(&mut self, seen: &Seen<'_>, truth: &Truth<'_>) -> Result<(), String> {
        match seen {
            Seen::Promoted { server, epoch, .. } => {
                let first = *self.promoted.entry(*epoch).or_insert(*server);
                if first == *server {
                    return Ok(());
                }
                Err(format!(
                    "{} and {} were both promoted under epoch {epoch}",
                    truth.addrs[first], truth.addrs[*server]
                ))
            }
            Seen::Committed { before } => {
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
                if entry.epoch <= self.taken {
                    return Err(format!("epoch {} was used a second time", entry.epoch));
                }
                self.taken = entry.epoch;
                Ok(())
            }
            Seen::Vetted { .. }
            | Seen::Proposed { .. }
            | Seen::Commanded { .. }
            | Seen::Sent { .. }
            | Seen::Took { .. }
            | Seen::Testified { .. }
            | Seen::Did { .. } => Ok(()),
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
