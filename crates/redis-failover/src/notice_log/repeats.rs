//! Limits the rate of repeated notices in the log. A damaged server that is restarted whenever it dies would fill a
//! disk in a few days, and hide everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover_core::node::GroupName;
use failover_core::notice::{Notice, What};
use failover_core::time::Time;

/// This many notices of a kind are logged before the limit applies.
const BURST: u32 = 5;
/// After that, one notice is logged per interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Old kinds are removed only when at least this many are stored.
const REMEMBERED_MIN: usize = 1024;

/// How often each kind was logged lately.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    logged: BTreeMap<(GroupName, String), LoggedLine>,
    /// The groups whose last diagnosis in the log is a problem. Its end is always logged.
    unhealthy: BTreeSet<GroupName>,
    /// The size at which old kinds are removed next.
    prune_at_len: usize,
}

#[derive(Debug)]
struct LoggedLine {
    /// From this time on it counts as new again.
    new_at: Time,
    left_out: u64,
}

impl Repeats {
    /// Whether to log a notice, with the number of similar ones that were left out before.
    pub(super) fn note(&mut self, notice: &Notice) -> Option<u64> {
        if notice.what == What::GroupRemoved {
            self.forget(&notice.group);
        }
        if !is_repeated(&notice.what) {
            return Some(0);
        }
        let now = notice.at;
        if self.logged.len() >= self.prune_at_len.max(REMEMBERED_MIN) {
            self.logged.retain(|_, said| said.new_at > now);
            self.prune_at_len = self.logged.len() * 2;
        }
        let key = (notice.group.clone(), format!("{:?}", notice.what));
        let said = self.logged.entry(key).or_insert(LoggedLine { new_at: now, left_out: 0 });
        let is_healthy = matches!(notice.what, What::Diagnosed { healthy: true, .. });
        let ends_problem = is_healthy && self.unhealthy.remove(&notice.group);
        if said.new_at.since(now) <= REPEAT_INTERVAL * (BURST - 1) {
            said.new_at = said.new_at.max(now) + REPEAT_INTERVAL;
        } else if !ends_problem {
            said.left_out += 1;
            return None;
        }
        if let What::Diagnosed { healthy: false, .. } = notice.what {
            self.unhealthy.insert(notice.group.clone());
        }
        Some(std::mem::take(&mut said.left_out))
    }

    fn forget(&mut self, group: &GroupName) {
        self.unhealthy.remove(group);
        let keys = self.logged.range((group.clone(), String::new())..).map(|(key, _)| key);
        for key in Vec::from_iter(keys.take_while(|(name, _)| name == group).cloned()) {
            self.logged.remove(&key);
        }
    }
}

/// All others are decisions or actions, which have their own limits.
fn is_repeated(what: &What) -> bool {
    matches!(
        what,
        What::InstanceDown { .. }
            | What::InstanceUp { .. }
            | What::ReplicaEvent { .. }
            | What::Diagnosed { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_dies_for_days_is_logged_a_hundred_times_a_day() {
        let mut repeats = Repeats::default();
        let notice = |second: u64, what| Notice {
            at: Time::ZERO + Duration::from_secs(second),
            group: GroupName::new("a").expect("a name"),
            what,
            sentence: String::new(),
        };
        let down =
            |port: u16| What::InstanceDown { addr: format!("a:{port}").parse().expect("address") };
        let day = 24 * 3600;
        let said: Vec<u64> = (0..day)
            .step_by(6)
            .filter_map(|second| repeats.note(&notice(second, down(1))))
            .collect();
        assert_eq!(said[..5], [0; 5], "the first ones");
        assert_eq!(said[5], 145, "and then how many there were in a quarter of an hour");
        assert!((95..=101).contains(&said.len()), "{}", said.len());
        assert_eq!(repeats.note(&notice(day, down(2))), Some(0), "another server is news");
        assert_eq!(repeats.note(&notice(day, What::GroupAdded)), Some(0));
        let later = day + REPEAT_INTERVAL.as_secs() * 5;
        let said = (0..6).filter(|_| repeats.note(&notice(later, down(1))).is_some());
        assert_eq!(said.count(), 5, "after a quiet time it is news again");
        repeats.note(&notice(later, What::GroupRemoved));
        assert_eq!(
            repeats.note(&notice(later, down(1))),
            Some(0),
            "so is a new group of that name"
        );
    }
}
