//! How long a command to a server may take. It must end before another node can become the leader.

use std::time::Duration;

use failover_core::policy::Policy;

use super::{BrokerKind, Config, InvalidSetting};

/// The largest `command_timeout_ms`. A longer command would outlast the wait for a promotion.
pub(crate) const COMMAND_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// The setting that decides how long a silent leader keeps its place.
pub(super) struct LeaseSetting {
    key: &'static str,
    time: Duration,
    /// How many eighths of that time a command may take.
    eighths: u32,
}

impl LeaseSetting {
    pub(super) fn command_timeout_max(&self) -> Duration {
        self.time * self.eighths / 8
    }
}

impl Config {
    /// `None` without a broker.
    pub(super) fn lease(&self) -> Option<LeaseSetting> {
        let (key, time, eighths) = match self.broker {
            BrokerKind::None => return None,
            BrokerKind::Raft => ("raft_election_max_ms", self.raft.election_max, 6),
            BrokerKind::Zk => ("zk_session_timeout_ms", self.zk.session_timeout, 1),
            BrokerKind::Etcd => ("etcd_lease_ttl_ms", self.etcd.lease_ttl, 1),
        };
        Some(LeaseSetting { key, time, eighths })
    }

    /// Refuses a `command_timeout_ms` that would not take effect. The default, and a value that a host program sets in
    /// its [`Policy`], are shortened to fit instead.
    pub(super) fn check_command_timeouts(&self) -> Result<(), InvalidSetting> {
        self.check_each_policy(|policy| {
            let (timeout, default) = (policy.command_timeout, Policy::default().command_timeout);
            let [ms, min, max] = [timeout, default, COMMAND_TIMEOUT_MAX].map(|time| time.as_millis());
            if !(default..=COMMAND_TIMEOUT_MAX).contains(&timeout) {
                return Err(format!("command_timeout_ms is {ms}, but must be {min} to {max}"));
            }
            match self.lease() {
                Some(lease) if timeout > lease.command_timeout_max().max(default) => Err(format!(
                    "command_timeout_ms is {ms}, but a command must end before another node can lead: raise {} to at \
                     least {}",
                    lease.key,
                    (timeout.as_micros() * 8).div_ceil(u128::from(lease.eighths) * 1000)
                )),
                Some(_) | None => Ok(()),
            }
        })
    }
}
