//! Translates the configuration for the core and for the connections to servers, and registers its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use failover_core::event::{Answer, GroupSpec, RefusalCode, Request};
use failover_core::fleet::Policies;
use failover_core::node::GroupName;

use crate::broker::Broker;
use crate::config::{Config, ConfigError, GroupConfig, SavedState};
use crate::open_files::instance_capacity;
use crate::published::Published;
use crate::redis::{Login, LoginsByGroup};
use crate::requests::Requests;
use crate::start_error::StartError;

/// Pause before the configured groups are registered again, if there was no leader.
const REGISTER_RETRY: Duration = Duration::from_millis(200);

/// The request that registers the configured groups, in addition to the present ones or in their place; `None` if there
/// is nothing to do.
pub(crate) fn registration_request(config: &Config) -> Result<Option<Request>, StartError> {
    let specs = specs(config)?;
    if specs.is_empty() {
        // A missing list is not a request to remove all groups.
        return Ok(None);
    }
    let is_paused = |group: &&GroupConfig| group.paused;
    let paused: Result<BTreeSet<GroupName>, String> =
        config.groups.iter().filter(is_paused).map(|group| GroupName::new(&group.name)).collect();
    let paused = paused.map_err(StartError::Groups)?;
    Ok(Some(match config.masters_state {
        SavedState::New => Request::Replace(specs),
        SavedState::Existing if !paused.is_empty() => {
            let reason = Some("it was configured as paused".to_owned());
            Request::AddPaused { groups: specs, paused, reason }
        }
        SavedState::Existing => Request::Add(specs),
    }))
}

/// Adds the masters that the original redis-failover stored under the same path. They come last, so that a configured group
/// keeps its name, and in the same request, because the first one replaces the stored list.
pub(crate) async fn with_inherited(
    request: Option<Request>,
    state: SavedState,
    broker: Broker,
) -> Option<Request> {
    let (SavedState::Existing, Broker::External(broker)) = (state, broker) else { return request };
    let masters = broker.inherited().await;
    if masters.is_empty() {
        return request;
    }
    tracing::info!("{} masters from an earlier run are still monitored", masters.len());
    let mut request = request.unwrap_or(Request::Add(Vec::new()));
    if let Request::Add(specs) | Request::AddPaused { groups: specs, .. } = &mut request {
        let spec = |master| GroupSpec { name: None, master, replicas: Vec::new() };
        specs.extend(masters.into_iter().map(spec));
    }
    Some(request)
}

/// Registers the configured groups once, as soon as there is a leader.
pub(crate) async fn register(
    requests: Requests,
    request: impl Future<Output = Option<Request>>,
    published: Arc<Published>,
) {
    let Some(mut request) = request.await else { return };
    while let Err(why) = ask_until_answered(&requests, &request).await {
        if !skip_registered(&mut request, &published) {
            return tracing::error!("the configured groups were refused: {why}");
        }
        tracing::warn!("{why}; registering only the configured groups that are new");
    }
}

/// Repeats a request until a leader has carried it out. The error says why it never will.
async fn ask_until_answered(requests: &Requests, request: &Request) -> Result<(), String> {
    use RefusalCode::{Busy, NoLeader, NoQuorum, UnknownOutcome};
    loop {
        match requests.ask(request.clone()).await {
            Answer::Done | Answer::Replaced(_) => return Ok(()),
            Answer::Refused { code: NoLeader | NoQuorum | Busy | UnknownOutcome, message } => {
                tracing::debug!("the configured groups are not registered yet: {message}");
            }
            Answer::Refused { message, .. } => return Err(message),
        }
        tokio::time::sleep(REGISTER_RETRY).await;
    }
}

/// Leaves the names that are registered out of a request to add groups, and returns whether there were any. The configuration
/// may still name a server that such a group has replaced, and then the whole request would be refused.
pub(crate) fn skip_registered(request: &mut Request, published: &Published) -> bool {
    let (Request::Add(specs) | Request::AddPaused { groups: specs, .. }) = request else {
        return false;
    };
    let all = specs.len();
    specs.retain(|spec| {
        spec.name.as_ref().is_none_or(|name| published.named(name.as_str()).is_none())
    });
    specs.len() < all
}

/// Calls [`warn_of_other_names`] until all groups were found, which needs a leader in a cluster, or for an hour.
pub(crate) async fn watch_names(mut groups: Vec<GroupConfig>, published: Arc<Published>) {
    for doublings in 0..12 {
        if groups.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1 << doublings)).await;
        groups = warn_of_other_names(groups, &published);
    }
}

/// Warns of each `[[group]]` whose servers are registered under another name, because its settings then apply to nothing.
/// Returns those that are not registered under any name.
pub(crate) fn warn_of_other_names(
    mut groups: Vec<GroupConfig>,
    published: &Published,
) -> Vec<GroupConfig> {
    let registered = published.groups();
    let owners: BTreeMap<_, _> = registered
        .iter()
        .flat_map(|group| group.instances.iter().map(|one| (&one.addr, &group.name)))
        .collect();
    groups.retain(|GroupConfig { name, master, .. }| {
        if published.named(name).is_some() {
            return false;
        }
        let Some(owner) = owners.get(master) else { return true };
        tracing::warn!(
            "the settings of the group {name} are not used, because {master} is monitored as {owner}: use that name, or remove that group first"
        );
        false
    });
    groups
}

fn specs(config: &Config) -> Result<Vec<GroupSpec>, StartError> {
    config
        .all_groups()
        .map(|group| {
            let name = GroupName::new(&group.name).map_err(StartError::Groups)?;
            Ok(GroupSpec { name: Some(name), master: group.master, replicas: group.replicas })
        })
        .collect()
}

pub(crate) fn policies(config: &Config) -> Result<Policies, StartError> {
    let default = config.policy.clone();
    let mut policies = Policies {
        default,
        room: instance_capacity(!config.fronts.is_empty()),
        ..Policies::default()
    };
    for group in &config.groups {
        if let Some(policy) = &group.policy {
            let name = GroupName::new(&group.name).map_err(StartError::Groups)?;
            policies.by_group.insert(name, policy.clone());
        }
    }
    Ok(policies)
}

pub(crate) fn logins(config: &Config) -> Result<LoginsByGroup, StartError> {
    let login = |credentials| {
        Login::try_from(credentials).map_err(|why| StartError::Config(ConfigError::Invalid(why)))
    };
    let (default, by_group) = (login(&config.credentials)?, BTreeMap::new());
    let mut logins = LoginsByGroup { default, by_group };
    for group in &config.groups {
        if let Some(credentials) = &group.credentials {
            let name = GroupName::new(&group.name).map_err(StartError::Groups)?;
            logins.by_group.insert(name, login(credentials)?);
        }
    }
    Ok(logins)
}
