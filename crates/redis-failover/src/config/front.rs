//! Settings of fronts: addresses that forward Redis clients to the servers of one group.

use std::time::Duration;

use failover_front::{Role, Settings};

use super::value::{Value, ValueError, store};
use super::{Config, InvalidSetting, ListenAddr, RepeatedTable, check_group_name};

/// Upper limit of the hold time. No client waits longer for a reply.
const HOLD_MAX: Duration = Duration::from_secs(3600);

/// An address where clients connect as if it were Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontConfig {
    /// Where it listens.
    pub listen: ListenAddr,
    /// The name of the group. It may be registered later.
    pub group: String,
    /// Which servers it forwards to, and how long requests may wait.
    pub settings: Settings,
    /// Maximum lag in bytes of a replica that receives clients; 0: no limit.
    pub max_lag_bytes: u64,
}

impl FrontConfig {
    /// A front that forwards to the master of a group.
    pub fn new(listen: ListenAddr, group: &str) -> Self {
        Self { listen, group: group.to_owned(), settings: Settings::default(), max_lag_bytes: 0 }
    }

    /// Sets a setting by its name in the file, which is also its flag. Returns whether the setting exists.
    pub(crate) fn set(&mut self, name: &str, value: &Value) -> Result<bool, ValueError> {
        let settings = &mut self.settings;
        match name {
            "group" => store(&mut self.group, value.text().map(str::to_owned))?,
            "role" => store(
                &mut settings.role,
                value.choice(&[
                    ("master", Role::Master),
                    ("replica", Role::Replica),
                    ("prefer-replica", Role::PreferReplica),
                ]),
            )?,
            "hold_max_ms" => store(&mut settings.hold_max, value.millis())?,
            "hold_max_mb" => {
                store(
                    &mut settings.hold_bytes_max,
                    value.count().map(|mb| mb.saturating_mul(1 << 20)),
                )?;
            }
            "max_lag_bytes" => store(&mut self.max_lag_bytes, value.unsigned())?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Checks that the values are plausible.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_group_name(&self.group).map_err(|why| format!("group: {why}"))?;
        if self.settings.hold_max > HOLD_MAX {
            return Err("hold_max_ms must be at most an hour".to_owned());
        }
        if self.settings.role == Role::Master && self.max_lag_bytes > 0 {
            return Err(
                "max_lag_bytes is for replicas: set role to replica or prefer-replica".to_owned()
            );
        }
        Ok(())
    }
}

impl Config {
    pub(super) fn check_fronts(&self) -> Result<(), InvalidSetting> {
        for (index, front) in self.fronts.iter().enumerate() {
            let fail = |message| {
                Err(InvalidSetting::new(&[], message).within(RepeatedTable::Front(index)))
            };
            let listen = &front.listen;
            if let Err(why) = front.check() {
                return fail(format!("the front at {listen}: {why}"));
            }
            let others = self.fronts[..index].iter().map(|front| &front.listen);
            let own = self.addr.iter().chain(&self.sentinel_addr).chain(&self.sentinel_more_addrs);
            if let Some(other) = others.chain(own).find(|other| other.overlaps(listen)) {
                return fail(format!(
                    "the front at {listen} cannot listen there: another listener of this node has {other}"
                ));
            }
        }
        Ok(())
    }
}
