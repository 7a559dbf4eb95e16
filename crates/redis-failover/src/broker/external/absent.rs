//! Which members are reported as missing. A node that is only restarted is not.

use std::time::Duration;

use failover_core::node::NodeId;
use failover_core::time::Time;

/// Time after which a missing member is reported.
const GRACE: Duration = Duration::from_secs(2);

/// The members that were reported as missing, and the change that may be reported next.
#[derive(Debug, Default)]
pub(super) struct MissingMembers {
    reported: Vec<NodeId>,
    /// Members that are missing now, if they are not the reported ones, and since when.
    pending: Option<(Vec<NodeId>, Time)>,
}

impl MissingMembers {
    /// Whether this member was reported as missing.
    pub(super) fn includes(&self, node: &NodeId) -> bool {
        self.reported.contains(node)
    }

    /// Whether to report these members now. A member that came back is reported at once.
    pub(super) fn should_report(&mut self, absent: &[NodeId], now: Time) -> bool {
        if absent == self.reported {
            self.pending = None;
            return false;
        }
        let since = match &self.pending {
            Some((same, since)) if same == absent => *since,
            Some(_) | None => now,
        };
        let is_new = absent.iter().any(|id| !self.reported.contains(id));
        if is_new && now.since(since) < GRACE {
            self.pending = Some((absent.to_vec(), since));
            return false;
        }
        (self.reported, self.pending) = (absent.to_vec(), None);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_away_for_a_moment_is_not_missing() {
        let [a, b] = ["a", "b"].map(NodeId::new);
        let at = |ms: u64| Time::from_millis(1_000_000 + ms);
        let mut absent = MissingMembers::default();
        assert!(!absent.should_report(&[], at(0)));
        assert!(!absent.should_report(std::slice::from_ref(&a), at(0)));
        assert!(!absent.should_report(&[], at(1900)), "it was restarted");
        assert!(!absent.should_report(std::slice::from_ref(&a), at(2000)));
        assert!(!absent.should_report(std::slice::from_ref(&a), at(3900)));
        assert!(absent.should_report(std::slice::from_ref(&a), at(4000)));
        assert!(!absent.should_report(&[a.clone(), b], at(4100)));
        assert!(absent.should_report(&[], at(4200)), "it is back");
    }
}
