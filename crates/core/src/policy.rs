//! Every timeout, limit, quorum and threshold, with its unit in its type or name, validated in one place.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::addr::Addr;
pub use crate::deprecated::*;
use crate::instance::MinReplicas;
pub use crate::limits::*;
use crate::mutation::Mutation;
use crate::named::named_enum;
use crate::record::Rule;

/// What happens to a group after a failover failed that had changed something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailedFailover {
    /// The group is halted until an operator resumes it.
    #[default]
    Halt,
    /// It is tried again, with every candidate, after `failover_timeout`.
    Retry,
}

/// Whether a replica in a different location than the master may be promoted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AcrossLocations {
    /// It is treated like any other replica.
    #[default]
    Allow,
    /// It is never promoted.
    Deny,
    /// It ranks after equally advanced replicas in the master's location.
    Last,
}

named_enum! {
    /// How an old master is kept from accepting writes that would be lost.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Fencing {
        /// It accepts writes until it is made a replica.
        #[default]
        None = "none",
        /// Every instance is set up to refuse writes while no replica acknowledges them.
        MinReplicas = "min-replicas",
    }
    /// The name as it is written in settings and answers.
    pub const fn name;
}

/// The configuration of one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstancePolicy {
    /// Overrides the priority that the server reports.
    pub priority: Option<u32>,
    /// Its location.
    pub location: Option<String>,
    /// A rule on its promotion.
    pub rule: Option<Rule>,
}

/// The rules for one group. The first part is set by people, the rest are limits that rarely need to change.
/// [`Policy::validate`] does not check these limits: keep them above zero and below a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// How often an instance is probed.
    pub check_interval: Duration,
    /// How long a master may be silent, from the first unanswered probe, until it counts as down.
    pub max_down_time: Duration,
    /// How long a master's host must have refused connections until it counts as down; zero: at once when proven.
    pub crash_down_time: Duration,
    /// How many voters must see the master down; zero: a majority of the committed membership.
    pub quorum: usize,
    /// How many replicas are repointed at the same time.
    pub parallel_syncs: usize,
    /// A candidate that is further behind the last known offset of the master is refused; zero: no limit.
    pub max_lag_bytes: u64,
    /// The time limit of one failover. Also the retry delay after a veto, or after a failed failover that changed something.
    /// A failover that changed nothing is retried sooner.
    pub failover_timeout: Duration,
    /// What follows a failover that failed after it had changed something.
    pub on_failed_failover: OnFailedFailover,
    /// How long all before-failover handlers together may take.
    pub before_failover_timeout: Duration,
    /// Whether a replica in a different location than the master may be promoted. Applies only if both locations are known.
    pub across_locations: AcrossLocations,
    /// Settings of individual instances, by one of their addresses.
    pub instances: BTreeMap<Addr, InstancePolicy>,
    /// How an old master is kept from taking writes.
    pub fencing: Fencing,
    /// How long after a failover a master that is only silent is not replaced. It does not apply to a master whose host
    /// refuses connections.
    pub cooldown: Duration,
    /// How long a master that restarted may say LOADING until it counts as down, when a replica could take over.
    pub max_loading_time: Duration,

    /// The probe interval of a replica whose link is up is longer by this factor. A crash is noticed at once whatever the
    /// interval, and the replica is probed as soon as its master is suspected.
    pub settled_replica_intervals: u32,
    /// How long a promotion may stay unknown until its candidate is abandoned.
    pub promote_timeout: Duration,
    /// How long one command may be in flight; shorter than any broker's lease. People raise it for distant servers.
    pub command_timeout: Duration,
    /// How long the leader may be unknown before every group's diagnosis reports it. Elections are normal.
    pub election_grace: Duration,
    /// How long another node's testimony is valid, from the moment it was requested.
    pub testimony_age_max: Duration,
    /// Maximum age of the votes on which a master is replaced, so that a master that has come back is not replaced. The
    /// vote of a slow node may be as old as two of its round trips.
    pub vote_age_max: Duration,
    /// How long another node is waited for before it is asked again.
    pub testimony_timeout: Duration,
    /// The shortest pause between two questions to a node that does not see a master down yet; it grows with the time
    /// that the master has been down here.
    pub testimony_interval: Duration,
    /// How long a decision waits for the answer of a server, such as a replica that is asked about a suspected master. Short
    /// pauses before a retry are fractions of it.
    pub corroboration_timeout: Duration,
    /// The pause between two such questions to one replica.
    pub corroboration_interval: Duration,
    /// A replica whose link was lost this much earlier than its master was is too old to be promoted.
    pub max_link_down: Duration,
    /// How often an idle master pings its replicas (`repl-ping-replica-period`), where it is not known.
    pub ping_period: Duration,
    /// Longest pause between the rapid reconnects after a connection ended.
    pub reconnect_interval_max: Duration,
    /// How long the rapid reconnects continue after a connection ended.
    pub reconnect_dense: Duration,
    /// Pause between two probes of an instance that has been dead for `reconnect_dense`. It is longer if thousands are dead.
    pub dead_interval: Duration,
    /// A loop that was woken later than this was stalled: silence during that time proves nothing.
    pub stall_limit: Duration,
    /// How long a repointed replica may take to establish its link before its repointing counts as failed.
    /// `failover_timeout` limits the wait for all replicas together.
    pub link_timeout: Duration,
    /// How long a link must be up after a full copy was ordered before the copy counts as complete, if there is no other
    /// evidence. The link is also reported as up just before the copy begins.
    pub copied_after: Duration,
    /// How long a replica stays detached to clear such an order. Its master must have noticed that it left, which takes
    /// LedisDB 1.6 s, or it would remove the new registration from its list.
    pub part_wait: Duration,
    /// How long a role that was changed by hand is left alone before it is changed back.
    pub drift_wait: Duration,
    /// The pause until a failed repair is tried again.
    pub repair_interval: Duration,
    /// How long a master that restarted empty is not followed, while instances that may have its data do not answer.
    pub empty_wait: Duration,
    /// How long the settings of a removed group's servers may take to be put back.
    pub removal_timeout: Duration,
    /// After three failovers within this time, a dead master is always replaced only after `max_down_time`.
    pub flapping_window: Duration,
    /// A mistake that is made on purpose.
    #[cfg(feature = "mutations")]
    #[serde(skip)]
    pub mutation: Option<Mutation>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            check_interval: Duration::from_millis(1000),
            max_down_time: Duration::from_secs(3),
            crash_down_time: Duration::ZERO,
            quorum: 0,
            parallel_syncs: 1,
            max_lag_bytes: 0,
            failover_timeout: Duration::from_secs(60),
            on_failed_failover: OnFailedFailover::Halt,
            before_failover_timeout: Duration::from_millis(1000),
            across_locations: AcrossLocations::Allow,
            instances: BTreeMap::new(),
            fencing: Fencing::None,
            cooldown: Duration::from_secs(30),
            max_loading_time: Duration::from_secs(3),
            settled_replica_intervals: 2,
            promote_timeout: Duration::from_secs(1),
            command_timeout: Duration::from_millis(250),
            election_grace: Duration::from_secs(2),
            testimony_age_max: Duration::from_secs(1),
            vote_age_max: Duration::from_millis(200),
            testimony_timeout: Duration::from_millis(200),
            testimony_interval: Duration::from_millis(2),
            corroboration_timeout: Duration::from_millis(200),
            corroboration_interval: Duration::from_millis(1),
            max_link_down: Duration::from_secs(30),
            ping_period: Duration::from_secs(10),
            reconnect_interval_max: Duration::from_millis(25),
            reconnect_dense: Duration::from_secs(60),
            dead_interval: Duration::from_millis(250),
            stall_limit: Duration::from_millis(50),
            link_timeout: Duration::from_secs(60),
            copied_after: Duration::from_secs(1),
            part_wait: Duration::from_secs(2),
            drift_wait: Duration::from_secs(10),
            repair_interval: Duration::from_secs(5),
            empty_wait: Duration::from_secs(60),
            removal_timeout: Duration::from_secs(10),
            flapping_window: Duration::from_secs(60),
            #[cfg(feature = "mutations")]
            mutation: None,
        }
    }
}

/// The capacity of one node, as determined by the program that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// Maximum number of instances that it can be connected to at a time.
    pub instances_max: usize,
    /// What sets that bound and what can be done about it, in a sentence.
    pub why: String,
}

/// From the third failure in a row on each pause is twice as long, up to 2^6 times `repair_interval`.
const PAUSE_DOUBLINGS_MAX: u32 = 6;

impl Policy {
    /// Whether this mistake is made on purpose.
    #[cfg(feature = "mutations")]
    pub(crate) fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// Whether this mistake is made on purpose: never, in this build.
    #[cfg(not(feature = "mutations"))]
    pub(crate) const fn has(&self, _: Mutation) -> bool {
        false
    }

    /// Checks the settings against each other.
    ///
    /// # Errors
    /// A sentence that names the setting, its value and what it must be.
    pub fn validate(&self) -> Result<(), String> {
        let ms = |d: Duration| d.as_secs_f64() * 1000.0;
        if self.check_interval < Duration::from_millis(10) {
            return Err(format!(
                "check_interval is {} ms, but must be at least 10 ms",
                ms(self.check_interval)
            ));
        }
        if self.check_interval > Duration::from_secs(3600) {
            return Err("check_interval must be at most one hour".to_owned());
        }
        if self.max_down_time < Duration::from_millis(100) {
            return Err(format!(
                "max_down_time is {} s, but must be at least 0.1 s",
                self.max_down_time.as_secs_f64()
            ));
        }
        if self.max_down_time > Duration::from_secs(86_400) {
            return Err("max_down_time must be at most one day".to_owned());
        }
        if self.crash_down_time > self.max_down_time {
            return Err(format!(
                "crash_down_time ({} s) must not be longer than max_down_time ({} s): a refused connection is stronger \
                 evidence than no reply",
                self.crash_down_time.as_secs_f64(),
                self.max_down_time.as_secs_f64()
            ));
        }
        if self.parallel_syncs == 0 {
            return Err("parallel_syncs must be at least 1".to_owned());
        }
        if self.failover_timeout < Duration::from_secs(1) {
            return Err("failover_timeout must be at least 1 s".to_owned());
        }
        if self.cooldown > Duration::from_secs(86_400) {
            return Err("cooldown must be at most one day".to_owned());
        }
        if self.before_failover_timeout > Duration::from_secs(60) {
            return Err("before_failover_timeout_ms must be at most 60000".to_owned());
        }
        Ok(())
    }

    /// What every instance of a fenced group is set to; `None` where groups are not fenced.
    pub fn fence(&self) -> Option<MinReplicas> {
        match self.fencing {
            Fencing::None => None,
            Fencing::MinReplicas => {
                let secs = self.max_down_time.as_secs_f64().ceil();
                // At most a day, see `validate`.
                let secs =
                    u32::try_from(Duration::from_secs_f64(secs).as_secs()).unwrap_or(u32::MAX);
                let max_lag_secs = secs.max(FENCE_LAG_SECS_MIN);
                Some(MinReplicas { to_write: FENCE_REPLICAS, max_lag_secs })
            }
        }
    }

    /// The retry delay after this many consecutive failures. The first failure may be transient, and a second master must be
    /// handled quickly.
    pub fn pause_after(&self, failures: u32) -> Duration {
        match failures {
            0 | 1 => self.check_interval,
            2.. => {
                let doublings = (failures - 2).min(PAUSE_DOUBLINGS_MAX);
                self.repair_interval * 2_u32.pow(doublings)
            }
        }
    }

    /// How long after a command its result should have come, even if that is a time-out.
    pub(crate) fn result_timeout(&self) -> Duration {
        self.command_timeout * 2
    }

    /// The longest wait for new readings of all servers, however distant they are. A request expires only after it.
    pub(crate) fn reading_wait_max(&self) -> Duration {
        self.corroboration_timeout * 4
    }

    /// The pause before a change of role is sent again to a server that still has its old role.
    pub(crate) fn resend_pause(&self) -> Duration {
        self.corroboration_interval * 10
    }

    /// How many voters must agree, of `voters` in the committed membership.
    ///
    /// # Errors
    /// When the quorum that was set is larger than the membership: it could never be reached.
    pub fn quorum_of(&self, voters: usize) -> Result<usize, String> {
        match self.quorum {
            0 if self.has(Mutation::QuorumTooLow) => Ok((voters / 2).max(1)),
            0 => Ok(voters / 2 + 1),
            set if set <= voters => Ok(set),
            set => Err(format!(
                "quorum is {set}, but the cluster has {voters} {}",
                if voters == 1 { "voter" } else { "voters" }
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_contradictions_are_named() {
        assert_eq!(Policy::default().validate(), Ok(()));
        let policy = Policy { crash_down_time: Duration::from_secs(9), ..Policy::default() };
        assert!(policy.validate().expect_err("contradiction").contains("crash_down_time (9 s)"));
        let policy = Policy { parallel_syncs: 0, ..Policy::default() };
        assert!(policy.validate().expect_err("zero").contains("parallel_syncs"));
    }

    #[test]
    fn quorum_is_counted_over_voters() {
        let policy = Policy::default();
        assert_eq!(policy.quorum_of(1), Ok(1));
        assert_eq!(policy.quorum_of(3), Ok(2));
        assert_eq!(policy.quorum_of(4), Ok(3));
        let policy = Policy { quorum: 2, ..policy };
        assert!(policy.quorum_of(1).expect_err("too large").contains("1 voter"));
    }
}
