//! Settings of one group that were changed at run time. They are part of the record, and override the configuration.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::event::{Refusal, RefusalCode, Tunable};
use crate::policy::Policy;
use crate::record::{GivenSettings, GroupEntry};
use crate::time::whole_millis;
use crate::view::GroupView;

impl Policy {
    /// This policy with the run-time settings applied.
    pub fn with(&self, given: &GivenSettings) -> Self {
        let mut policy = self.clone();
        if let Some(quorum) = given.quorum {
            policy.quorum = quorum;
        }
        if let Some(ms) = given.max_down_time_ms {
            let time = Duration::from_millis(ms);
            // These settings depend on `max_down_time`, as they do in the configuration.
            if policy.max_loading_time == policy.max_down_time {
                policy.max_loading_time = time;
            }
            policy.crash_down_time = policy.crash_down_time.min(time);
            policy.max_down_time = time;
        }
        if let Some(ms) = given.failover_timeout_ms {
            policy.failover_timeout = Duration::from_millis(ms);
        }
        if let Some(count) = given.parallel_syncs {
            policy.parallel_syncs = count;
        }
        policy
    }
}

/// The rules that apply to one group.
#[derive(Debug)]
pub(crate) struct GroupPolicy {
    /// The configured rules.
    configured: Arc<Policy>,
    /// The configured rules with the run-time settings applied.
    in_force: Arc<Policy>,
}

impl Deref for GroupPolicy {
    type Target = Policy;

    fn deref(&self) -> &Policy {
        &self.in_force
    }
}

impl GroupPolicy {
    pub(crate) fn new(configured: Arc<Policy>, entry: &GroupEntry) -> Self {
        let in_force = match entry.settings == GivenSettings::default() {
            true => Arc::clone(&configured),
            false => Arc::new(configured.with(&entry.settings)),
        };
        Self { configured, in_force }
    }

    /// Applies the settings from the record.
    pub(crate) fn follow(&mut self, entry: &GroupEntry) {
        *self = Self::new(Arc::clone(&self.configured), entry);
    }

    /// Replaces the configured rules. Run-time settings still override them. Returns whether anything changed.
    pub(crate) fn configure(&mut self, configured: Arc<Policy>, entry: &GroupEntry) -> bool {
        let is_new = self.configured != configured;
        if is_new {
            *self = Self::new(configured, entry);
        }
        is_new
    }

    /// The entry with these settings, for a cluster with `voters` voters; `None` resets a setting.
    ///
    /// # Errors
    /// A sentence that names the setting, when the group could not be guarded with it.
    pub(crate) fn tune(
        &self,
        mut entry: GroupEntry,
        voters: usize,
        changes: &[(Tunable, Option<u64>)],
    ) -> Result<GroupEntry, Refusal> {
        for (setting, value) in changes {
            entry.settings.set(*setting, *value);
        }
        let policy = self.configured.with(&entry.settings);
        match policy.validate().and_then(|()| policy.quorum_of(voters)) {
            Ok(_) => Ok(entry),
            Err(why) => Err((RefusalCode::Refused, format!("{why}; nothing was changed"))),
        }
    }
}

impl Tunable {
    /// The value of the setting, in its unit, for a group under these rules.
    pub fn value(self, policy: &Policy, group: &GroupView) -> u64 {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        match self {
            // The rules may say only that it is a majority.
            Self::Quorum => count(group.quorum),
            Self::MaxDownTimeMs => whole_millis(policy.max_down_time),
            Self::FailoverTimeoutMs => whole_millis(policy.failover_timeout),
            Self::ParallelSyncs => count(policy.parallel_syncs),
        }
    }
}

impl GivenSettings {
    fn set(&mut self, setting: Tunable, value: Option<u64>) {
        let count = value.map(|value| usize::try_from(value).unwrap_or(usize::MAX));
        match setting {
            Tunable::Quorum => self.quorum = count,
            Tunable::MaxDownTimeMs => self.max_down_time_ms = value,
            Tunable::FailoverTimeoutMs => self.failover_timeout_ms = value,
            Tunable::ParallelSyncs => self.parallel_syncs = count,
        }
    }

    /// The run-time value of a setting.
    pub fn get(&self, setting: Tunable) -> Option<u64> {
        let count = |count: Option<usize>| count.and_then(|count| u64::try_from(count).ok());
        match setting {
            Tunable::Quorum => count(self.quorum),
            Tunable::MaxDownTimeMs => self.max_down_time_ms,
            Tunable::FailoverTimeoutMs => self.failover_timeout_ms,
            Tunable::ParallelSyncs => count(self.parallel_syncs),
        }
    }
}
