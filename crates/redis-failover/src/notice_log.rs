//! The level at which a notice is logged, and how often.
//!
//! A missing leader concerns all groups, and is logged once for the node. Thousands of groups that report it as well
//! would hide everything else.

mod repeats;

use std::collections::BTreeSet;

use failover_core::group::Diagnosis;
use failover_core::node::GroupName;
use failover_core::notice::{Notice, Weight, What};

use self::repeats::Repeats;

/// The level of a line in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoticeLevel {
    Debug,
    Info,
    Warn,
    Error,
}

/// Which notices of the groups were logged.
#[derive(Debug, Default)]
pub(crate) struct NoticeLog {
    leaderless_groups: LeaderlessGroups,
    repeats: Repeats,
}

impl NoticeLog {
    /// The line of a notice in the log.
    pub(crate) fn line(&mut self, notice: &Notice, leaderless: bool) -> (NoticeLevel, String) {
        let sentence = notice.sentence.clone();
        match (self.leaderless_groups.level(notice, leaderless), self.repeats.note(notice)) {
            (NoticeLevel::Debug, _) | (_, None) => (NoticeLevel::Debug, sentence),
            (level, Some(0)) => (level, sentence),
            (level, Some(more)) => {
                (level, format!("{sentence} (repeated {more} times since the last line)"))
            }
        }
    }
}

/// Groups whose missing leader was not logged at a high level.
#[derive(Debug, Default)]
struct LeaderlessGroups(BTreeSet<GroupName>);

impl LeaderlessGroups {
    /// The level of a notice. `leaderless`: the missing leader was already logged for the whole node.
    fn level(&mut self, notice: &Notice, leaderless: bool) -> NoticeLevel {
        let level = match notice.what.weight() {
            Weight::Info => NoticeLevel::Info,
            Weight::Warning => NoticeLevel::Warn,
            Weight::Error => NoticeLevel::Error,
        };
        if notice.what == What::GroupRemoved {
            self.0.remove(&notice.group);
        }
        let What::Diagnosed { name, healthy } = &notice.what else { return level };
        if leaderless && name == Diagnosis::QuorumLost.name() {
            self.0.insert(notice.group.clone());
            return NoticeLevel::Debug;
        }
        // The recovery of a group is logged only if its problem was.
        let leaderless_groups = self.0.remove(&notice.group);
        if leaderless_groups && *healthy { NoticeLevel::Debug } else { level }
    }
}

#[cfg(test)]
mod tests {
    use failover_core::time::Time;

    use super::*;

    fn diagnosed(group: &str, diagnosis: Diagnosis, healthy: bool) -> Notice {
        Notice {
            at: Time::ZERO,
            group: GroupName::new(group).expect("a name"),
            what: What::Diagnosed { name: diagnosis.name().to_owned(), healthy },
            sentence: String::new(),
        }
    }

    #[test]
    fn a_node_without_a_leader_does_not_warn_for_each_group() {
        let mut leaderless_groups = LeaderlessGroups::default();
        let lost = |group| diagnosed(group, Diagnosis::QuorumLost, false);
        let well = |group| diagnosed(group, Diagnosis::Healthy, true);
        for group in ["a", "b"] {
            assert_eq!(leaderless_groups.level(&lost(group), true), NoticeLevel::Debug);
        }
        assert_eq!(leaderless_groups.level(&well("a"), false), NoticeLevel::Debug);
        assert_eq!(leaderless_groups.level(&well("a"), false), NoticeLevel::Info, "that is news");
        let dead = diagnosed("b", Diagnosis::MasterCrashed, false);
        assert_eq!(leaderless_groups.level(&dead, false), NoticeLevel::Warn);
        assert_eq!(leaderless_groups.level(&well("b"), false), NoticeLevel::Info, "it was unwell");
    }

    #[test]
    fn the_end_of_a_problem_is_logged_only_if_the_problem_was_logged() {
        let mut log = NoticeLog::default();
        let mut is_logged = |diagnosis| {
            let notice = diagnosed("a", diagnosis, diagnosis == Diagnosis::Healthy);
            log.line(&notice, false).0 != NoticeLevel::Debug
        };
        for problem in [Diagnosis::MasterCrashed, Diagnosis::TwoMasters] {
            for time in 1..=7 {
                assert_eq!([problem, Diagnosis::Healthy].map(&mut is_logged), [time <= 5; 2]);
            }
        }
    }

    #[test]
    fn a_lost_quorum_of_one_group_is_logged_as_a_warning() {
        let lost = diagnosed("a", Diagnosis::QuorumLost, false);
        assert_eq!(LeaderlessGroups::default().level(&lost, false), NoticeLevel::Warn);
    }
}
