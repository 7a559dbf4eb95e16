//! Requests of the host program to a guard. Each returns when the change is committed or the operation has ended.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{
    Answer, GroupSpec, RefusalCode, Replacement, Request, SWITCHOVER_TIMEOUTS,
};
use failover_core::node::GroupName;
use failover_core::record::GivenRule;
use failover_core::time::Time;

use super::Guard;
use crate::requests::{REASON_BYTES_MAX, Refused};

impl Guard {
    /// Starts monitoring these masters, and returns when the change is committed. An address that is already known, in any
    /// role, is ignored.
    ///
    /// # Errors
    /// If the request was refused; nothing was changed.
    pub async fn add_masters(&self, masters: Vec<Addr>) -> Result<(), Refused> {
        let spec = |master| GroupSpec { name: None, master, replicas: Vec::new() };
        self.ask(Request::Add(masters.into_iter().map(spec).collect())).await
    }

    /// Stops monitoring groups, each given by its master's address or its name. Unknown groups are ignored.
    ///
    /// # Errors
    /// If the request was refused, for example during a failover; nothing was changed.
    pub async fn remove_masters(&self, which: Vec<String>) -> Result<(), Refused> {
        self.ask(Request::Remove(which)).await
    }

    /// Suspends all actions on a group until it is resumed, or until the time `until`. Monitoring continues. The
    /// reason is cut after 1,024 bytes.
    ///
    /// # Errors
    /// If the group does not exist, has an operation in progress, or is halted; nothing was changed.
    pub async fn pause(
        &self,
        group: &GroupName,
        reason: Option<String>,
        until: Option<Time>,
    ) -> Result<(), Refused> {
        let reason = reason.map(|all| all[..all.floor_char_boundary(REASON_BYTES_MAX)].to_owned());
        self.ask(Request::Pause { group: Some(group.clone()), reason, until }).await
    }

    /// Resumes a group that was paused, or halted after a failed failover.
    ///
    /// # Errors
    /// When there is no such group.
    pub async fn resume(&self, group: &GroupName) -> Result<(), Refused> {
        self.ask(Request::Resume(group.clone())).await
    }

    /// Replaces a healthy master with `to` or the best replica, without losing a write. Returns when the switchover has
    /// ended or was undone, or only slow replicas remain. Writes are paused until the old master is demoted, for at most
    /// `timeout` (half a second to a minute). With `dry_run` it only returns the plan.
    ///
    /// # Errors
    /// If the request was refused; nothing was changed, unless the code is [`RefusalCode::UnknownOutcome`].
    pub async fn switchover(
        &self,
        group: &GroupName,
        to: Option<Addr>,
        timeout: Duration,
        dry_run: bool,
    ) -> Result<Replacement, Refused> {
        if !SWITCHOVER_TIMEOUTS.contains(&timeout) {
            let (least, most) = (SWITCHOVER_TIMEOUTS.start(), SWITCHOVER_TIMEOUTS.end());
            let message = format!(
                "the time-out of a switchover must be between {} and {} ms: writes may be paused for that long",
                least.as_millis(),
                most.as_millis()
            );
            return Err(Refused { code: RefusalCode::Refused, message });
        }
        let group = group.clone();
        self.replace(Request::Switchover { group, to, timeout, dry_run, by: None }).await
    }

    /// Immediately replaces a dead master with `to` or the best replica. With `force` the master need not be down. Returns
    /// when the failover has ended, or only slow replicas remain. With `dry_run` it only returns the plan.
    ///
    /// # Errors
    /// If the request was refused; nothing was changed, unless the code is [`RefusalCode::UnknownOutcome`].
    pub async fn failover(
        &self,
        group: &GroupName,
        to: Option<Addr>,
        force: bool,
        dry_run: bool,
    ) -> Result<Replacement, Refused> {
        let group = group.clone();
        self.replace(Request::Failover { group, to, force, dry_run, by: None }).await
    }

    /// Forgets a permanently removed replica. A replica that is still attached to its master would be rediscovered at once.
    ///
    /// # Errors
    /// When there is no such group or instance, it is the master, or it is attached; nothing was changed.
    pub async fn forget_replica(&self, group: &GroupName, addr: Addr) -> Result<(), Refused> {
        self.ask(Request::Forget { group: group.clone(), addr }).await
    }

    /// Sets or removes the promotion rule of an instance.
    ///
    /// # Errors
    /// When there is no such group or instance; nothing was changed.
    pub async fn set_rule(
        &self,
        group: &GroupName,
        addr: Addr,
        rule: Option<GivenRule>,
    ) -> Result<(), Refused> {
        self.ask(Request::Rule { group: group.clone(), addr, rule }).await
    }

    async fn replace(&self, request: Request) -> Result<Replacement, Refused> {
        match self.requests.ask(request).await {
            Answer::Replaced(replaced) => Ok(*replaced),
            Answer::Refused { code, message } => Err(Refused { code, message }),
            Answer::Done => {
                let message =
                    "the answer does not include the outcome: read the history".to_owned();
                Err(Refused { code: RefusalCode::UnknownOutcome, message })
            }
        }
    }

    async fn ask(&self, request: Request) -> Result<(), Refused> {
        match self.requests.ask(request).await {
            Answer::Done | Answer::Replaced(_) => Ok(()),
            Answer::Refused { code, message } => Err(Refused { code, message }),
        }
    }
}
