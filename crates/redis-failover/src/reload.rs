//! Reading the settings again while the program runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use failover_core::addr::Addr;
use failover_core::event::{Answer, Event, GroupSpec, RefusalCode, Request};
use failover_core::fleet::Policies;
use failover_core::node::GroupName;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::config::{Config, ConfigError, GroupConfig};
use crate::configured::{
    logins, policies, registration_request, skip_registered, warn_of_other_names,
};
use crate::events::Events;
use crate::plural::counted;
use crate::published::Published;
use crate::redis::{Logins, LoginsByGroup};
use crate::requests::{Refused, Requests};
use crate::start_error::StartError;

/// Maximum time to read the files. A password file may be a pipe, or on a disk that hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for the registration of new groups.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads all sources of the settings again.
type ReadSettings = Arc<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;
/// Called with the settings that are valid from now on.
type OnReloaded = Arc<dyn Fn(&Config) + Send + Sync>;

/// The host's callbacks that read the settings and apply its own part of them.
#[derive(Clone)]
pub(crate) struct ReloadCallbacks {
    pub(crate) read: ReadSettings,
    pub(crate) on_reloaded: OnReloaded,
}

impl fmt::Debug for ReloadCallbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReloadCallbacks")
    }
}

/// What reading the settings again has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Reloaded {
    /// The groups that the reload registered.
    pub added: Vec<GroupName>,
    /// Settings that differ from those in force and are read only at the start. They stay as they are.
    pub needs_restart: Vec<String>,
}

/// Why a reload failed. Nothing was changed, unless the code is [`RefusalCode::UnknownOutcome`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReloadError {
    /// The program was started without a way to read its settings again.
    #[error("this program cannot read its settings again; restart it")]
    NotPossible,
    /// The guard has stopped.
    #[error("the guard has stopped; a new one needs the settings at its start")]
    Stopped,
    /// The settings are invalid.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The new groups were refused.
    #[error("the configured groups were refused: {0}")]
    Groups(Refused),
}

/// Reads the settings again on request. A clone is the same reloader.
#[derive(Clone, Debug)]
pub struct Reloader(Arc<ReloaderInner>);

struct ReloaderInner {
    callbacks: Option<ReloadCallbacks>,
    /// The present settings. Locked during a reload, so that there is only one at a time.
    config: Mutex<Config>,
    policies: Arc<ArcSwap<Policies>>,
    logins: Logins,
    events: Events,
    requests: Requests,
    published: Arc<Published>,
    cluster: Cluster,
}

impl fmt::Debug for ReloaderInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloaderInner").field("callbacks", &self.callbacks).finish_non_exhaustive()
    }
}

impl Reloader {
    pub(crate) fn new(
        callbacks: Option<ReloadCallbacks>,
        config: Config,
        (policies, logins): (Arc<ArcSwap<Policies>>, Logins),
        (events, requests): (Events, Requests),
        (published, cluster): (Arc<Published>, Cluster),
    ) -> Self {
        let config = Mutex::new(config);
        Self(Arc::new(ReloaderInner {
            callbacks,
            config,
            policies,
            logins,
            events,
            requests,
            published,
            cluster,
        }))
    }

    /// Reads the settings again, and applies those that can change while the program runs: new groups, the rules and
    /// passwords of all groups, and the part that the host changes itself. The result is logged.
    ///
    /// # Errors
    /// If there is a mistake in the settings, or the new groups are refused. Nothing is changed then.
    pub async fn reload(&self) -> Result<Reloaded, ReloadError> {
        let inner = Arc::clone(&self.0);
        // A task of its own, so that the reload is completed and logged even if the caller goes away.
        let reload = tokio::spawn(async move {
            let result = inner.reload().await;
            log(&result);
            result
        });
        reload.await.unwrap_or(Err(ReloadError::NotPossible))
    }
}

fn log(result: &Result<Reloaded, ReloadError>) {
    match result {
        Ok(Reloaded { added, needs_restart }) => {
            let mut line = "the settings were read again".to_owned();
            if !added.is_empty() {
                let added: Vec<&str> = added.iter().map(GroupName::as_str).collect();
                line += &format!("; new groups: {}", added.join(", "));
            }
            if needs_restart.is_empty() {
                tracing::info!("{line}");
            } else {
                let names = needs_restart.join(", ");
                tracing::warn!("{line}; these changes need a restart: {names}");
            }
        }
        Err(error) => {
            tracing::error!("the settings were not read again, and stay as they were: {error}");
        }
    }
}

impl ReloadCallbacks {
    async fn read(&self) -> Result<Config, ConfigError> {
        let read = Arc::clone(&self.read);
        let why = match timeout(READ_TIMEOUT, spawn_blocking(move || read())).await {
            Ok(Ok(result)) => return result,
            Ok(Err(_)) => "the function that reads the settings panicked".to_owned(),
            Err(_) => format!(
                "the settings could not be read within {} s: check whether a file that they name is a pipe, or its disk hangs",
                READ_TIMEOUT.as_secs()
            ),
        };
        Err(ConfigError::Invalid(why))
    }
}

impl ReloaderInner {
    async fn reload(&self) -> Result<Reloaded, ReloadError> {
        let callbacks = self.callbacks.as_ref().ok_or(ReloadError::NotPossible)?;
        if self.events.has_loop_ended() {
            return Err(ReloadError::Stopped);
        }
        let mut in_force = self.config.lock().await;
        let new = callbacks.read().await?;
        let replaces_groups = new.replaces_groups();
        let mut next = in_force.clone();
        let needs_restart = next.apply_reload(new, &|name| {
            let group = self.published.named(name)?;
            Some(group.instances.iter().map(|instance| instance.addr.clone()).collect())
        });
        self.check_quorum(&in_force, &next)?;
        let translated = self.policies_and_logins(&next)?;

        let added = self.added(&next);
        if !added.is_empty() || replaces_groups && self.lists_other_groups(&in_force, &next) {
            // A new group needs its rules before it is registered. Rules of groups that do not exist yet have no
            // effect.
            let mut early = in_force.clone();
            let is_added =
                |group: &GroupConfig| added.iter().any(|name| name.as_str() == group.name);
            early.groups.retain(|group| !is_added(group));
            early.groups.extend(next.groups.iter().filter(|group| is_added(group)).cloned());
            self.apply(self.policies_and_logins(&early)?).await;
            if let Err(refused) = self.register(&in_force, &next).await {
                self.apply(self.policies_and_logins(&in_force)?).await;
                return Err(ReloadError::Groups(refused));
            }
        }
        self.apply(translated).await;
        if catch_unwind(AssertUnwindSafe(|| (callbacks.on_reloaded)(&next))).is_err() {
            tracing::error!(
                "the new settings are in force, but the program that embeds the library panicked when it received them"
            );
        }
        warn_of_other_names(next.groups.clone(), &self.published);
        *in_force = next;
        Ok(Reloaded { added, needs_restart })
    }

    /// Refuses to raise a quorum above the number of voters. The file may describe a cluster that needs a restart first.
    fn check_quorum(&self, before: &Config, next: &Config) -> Result<(), ConfigError> {
        let highest = |config: &Config| {
            let of_groups = config.groups.iter().filter_map(|group| group.policy.as_ref());
            of_groups.fold(config.policy.quorum, |most, policy| most.max(policy.quorum))
        };
        let (quorum, voters) = (highest(next), self.cluster.view().voters().count());
        if quorum > highest(before) && (1..quorum).contains(&voters) {
            return Err(ConfigError::Invalid(format!(
                "quorum is {quorum}, but the cluster has only {}, so no master could be replaced: add the nodes first",
                counted(voters, "member")
            )));
        }
        Ok(())
    }

    /// Whether the list has changed, or lacks a registered group. Otherwise a reload needs no leader.
    fn lists_other_groups(&self, before: &Config, next: &Config) -> bool {
        let listed = masters_by_name(next);
        let is_listed = |name: &GroupName| listed.contains_key(name.as_str());
        listed != masters_by_name(before)
            || !self.published.groups().iter().all(|group| is_listed(&group.name))
    }

    /// The configured groups that are not registered. A known address does not add a group.
    fn added(&self, config: &Config) -> Vec<GroupName> {
        let groups = self.published.groups();
        let instances = groups.iter().flat_map(|group| &group.instances);
        let known: BTreeSet<&Addr> = instances.map(|instance| &instance.addr).collect();
        let is_new = |group: &GroupConfig| {
            self.published.named(&group.name).is_none() && !known.contains(&group.master)
        };
        let new = config.all_groups().filter(is_new);
        new.filter_map(|group| GroupName::new(&group.name).ok()).collect()
    }

    /// Translates a configuration for the core and for the connections to servers.
    fn policies_and_logins(
        &self,
        config: &Config,
    ) -> Result<(Policies, LoginsByGroup), ConfigError> {
        let invalid = |error: StartError| ConfigError::Invalid(error.to_string());
        let told = self.policies.load().told.clone();
        let policies = Policies { told, ..policies(config).map_err(invalid)? };
        Ok((policies, logins(config).map_err(invalid)?))
    }

    async fn apply(&self, (policies, logins): (Policies, LoginsByGroup)) {
        self.logins.replace(logins);
        self.policies.store(Arc::new(policies.clone()));
        self.events.send(Event::Configured(Box::new(policies))).await;
    }

    async fn register(&self, before: &Config, next: &Config) -> Result<(), Refused> {
        let refuse =
            |error: StartError| Refused { code: RefusalCode::Refused, message: error.to_string() };
        let Some(mut request) = registration_request(next).map_err(refuse)? else {
            return Ok(());
        };
        skip_registered(&mut request, &self.published);
        if let Request::Replace(specs) = &mut request {
            self.keep_unchanged(specs, &masters_by_name(before));
        }
        match self.requests.ask_within(request, REGISTER_TIMEOUT).await {
            Some(Answer::Done | Answer::Replaced(_)) => Ok(()),
            Some(Answer::Refused { code, message }) => Err(Refused { code, message }),
            None => Err(Refused {
                code: RefusalCode::UnknownOutcome,
                message: "no answer came in time; they may still be registered".to_owned(),
            }),
        }
    }

    /// Names the recorded master of each group whose configured one has not changed. That server may have left the group long
    /// ago, and the group would be replaced by it.
    fn keep_unchanged(&self, specs: &mut [GroupSpec], before: &BTreeMap<String, Addr>) {
        for spec in specs {
            if let Some(name) = &spec.name
                && before.get(name.as_str()) == Some(&spec.master)
                && let Some(group) = self.published.named(name.as_str())
            {
                spec.master = group.master.clone();
                spec.replicas.retain(|replica| *replica != group.master);
            }
        }
    }
}

fn masters_by_name(config: &Config) -> BTreeMap<String, Addr> {
    config.all_groups().map(|group| (group.name, group.master)).collect()
}
