//! xcodis: its proxies read from ZooKeeper which server of a group is the master.
//!
//! Before a failover this hook checks that xcodis knows the old master. If it does not, the failover is vetoed, because
//! the clients would keep writing to the old master. After a failover it changes the group in ZooKeeper, under the lock
//! of xcodis, in one transaction with an action for the proxies. Then it waits until they have confirmed it. If it is
//! interrupted, the next attempt reads the state first and continues from there.
//!
//! `tree` has the paths and values, `problems` checks before a failover, `link` is the session, `lock` is the
//! lock that other programs use as well, and `acks` reads the confirmations of the proxies.

mod acks;
mod link;
mod lock;
mod problems;
mod tree;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::GroupName;
use failover_core::record::HookEvent;
use failover_core::time::Time;
use failover_core::view::GroupView;
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error, MultiWriteResult};

use self::link::XcodisLink;
use self::lock::{HeldLocks, Lock};
use self::tree::{ActionTarget, Paths, ProxyAction, XcodisPlan, XcodisServer};
use super::proxy::{Proxy, ProxyError, ProxyFuture, ProxyUpdate};
use super::{FailoverPlan, HandlerError, MasterChange, Verdict};
use crate::config::{GroupSet, XcodisConfig};

/// Maximum time for an answer of ZooKeeper.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of groups in a product, and of servers in a group.
const GROUPS_MAX: usize = 10_000;
const SERVERS_PER_GROUP_MAX: usize = 256;
/// Maximum number of proxies in a product.
const PROXIES_MAX: usize = 4096;
/// Maximum number of the newest actions that are searched for the one of a group.
const ACTIONS_READ_MAX: usize = 256;
/// Maximum number of announcements of a change, while new proxies keep joining.
const ANNOUNCEMENTS_MAX: usize = 5;
/// Maximum length of a value in bytes.
const VALUE_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of concurrent reads.
const READS_MAX: usize = 64;
/// Everyone has all rights, as for all nodes of xcodis: the proxies write below the actions.
const ACLS: Acls<'static> = Acls::anyone_all();
const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(ACLS);

/// A product of xcodis, and the session with its ZooKeeper.
pub(super) struct Xcodis {
    product: String,
    paths: Paths,
    groups: GroupSet,
    lock_timeout: Duration,
    ack_timeout: Duration,
    link: XcodisLink,
    held: HeldLocks,
}

/// A group in ZooKeeper.
#[derive(Debug)]
struct XcodisGroup {
    id: i64,
    /// By the names of their nodes, with the versions of the values.
    servers: BTreeMap<String, (XcodisServer, i32)>,
}

impl Proxy for Xcodis {
    fn update<'a>(
        &'a self,
        update: &'a ProxyUpdate<'a>,
    ) -> ProxyFuture<'a, Result<(), ProxyError>> {
        Box::pin(async move { self.handle_update(update).await.map_err(ProxyError::Retry) })
    }

    fn events(&self) -> Vec<HookEvent> {
        use HookEvent::{AfterFailover, BeforeFailover, MasterReturned, Switchover};
        vec![BeforeFailover, AfterFailover, Switchover, MasterReturned]
    }

    fn serves(&self, group: &GroupName) -> bool {
        self.groups.contains(group)
    }

    /// All changes need the same lock.
    fn is_concurrent(&self) -> bool {
        false
    }

    fn before_failover<'a>(
        &'a self,
        plan: &'a FailoverPlan,
    ) -> ProxyFuture<'a, Result<Verdict, HandlerError>> {
        Box::pin(async move {
            Ok(self.veto_reason(&plan.old_master).await?.map_or(Verdict::Allow, Verdict::Veto))
        })
    }

    fn problems<'a>(
        &'a self,
        groups: &'a [Arc<GroupView>],
    ) -> ProxyFuture<'a, Option<Vec<String>>> {
        Box::pin(self.find_problems(groups))
    }

    fn close(&self) -> ProxyFuture<'_, ()> {
        Box::pin(self.held.all_released())
    }
}

impl Xcodis {
    /// Starts to connect. Needs a runtime.
    pub(super) fn new(config: &XcodisConfig) -> Self {
        Self {
            product: config.product.clone(),
            paths: Paths::new(config.base()),
            groups: config.groups.clone(),
            lock_timeout: config.lock_timeout,
            ack_timeout: config.ack_timeout,
            link: XcodisLink::open(config.servers().join(","), config.session_timeout),
            held: HeldLocks::default(),
        }
    }

    /// Tells the proxies about an event.
    ///
    /// # Errors
    /// A sentence that says which step is not complete.
    async fn handle_update(&self, update: &ProxyUpdate<'_>) -> Result<(), String> {
        let call = update.call();
        if let Some(change) = call.master_change() {
            return self.switch(&change, update).await;
        }
        match call.group.as_ref().zip(call.addr.as_ref()) {
            Some((group, addr)) if call.event == HookEvent::MasterReturned => {
                self.warn_if_offline(group, addr).await
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn switch(&self, change: &MasterChange, update: &ProxyUpdate<'_>) -> Result<(), String> {
        let client = self.link.client().await?;
        with_timeout(client.sync(&self.paths.base)).await?;
        // An unknown server is reported without taking the lock.
        self.find(&client, change).await?;
        let why = format!("{} is the master of {}", change.new_master, change.group);
        let lock =
            Lock::acquire(&client, &self.paths, &self.held, (&why, self.lock_timeout)).await?;
        let switched = self.switch_locked(&client, &lock, change, update).await;
        lock.release().await;
        switched
    }

    /// Switches the master while the lock is held, so that other programs cannot change the group.
    async fn switch_locked(
        &self,
        client: &Client,
        lock: &Lock,
        change: &MasterChange,
        update: &ProxyUpdate<'_>,
    ) -> Result<(), String> {
        let mut found = self.find(client, change).await?;
        let mut known = match found.plan(change) {
            XcodisPlan::Done => self.newest_action(client, found.id, change).await?,
            XcodisPlan::Change(_) => None,
        };
        for _ in 0..ANNOUNCEMENTS_MAX {
            let action = match known.take() {
                Some(action) => action,
                None => self.announce(client, lock, &found, change, update).await?,
            };
            self.wait_for_acks(client, &action, (self.ack_timeout, update)).await?;
            found = self.read(client, found.id).await?;
            let online = self.online_proxies(client).await?;
            if online.iter().all(|proxy| action.receivers.contains(proxy)) {
                found.log_done(change, online.len());
                return Ok(());
            }
            // A proxy that came online during the change may have read the old group.
        }
        Err(format!(
            "new xcodis proxies kept starting while the change of group {} was announced",
            found.id
        ))
    }

    /// Changes the group and announces that to the proxies, in one transaction.
    async fn announce(
        &self,
        client: &Client,
        lock: &Lock,
        found: &XcodisGroup,
        change: &MasterChange,
        update: &ProxyUpdate<'_>,
    ) -> Result<tree::WrittenAction, String> {
        let receivers = self.online_proxies(client).await?;
        let set = match found.plan(change) {
            XcodisPlan::Done => BTreeMap::new(),
            XcodisPlan::Change(set) => set,
        };
        let mut after: BTreeMap<&str, &XcodisServer> =
            found.servers.iter().map(|(node, (server, _))| (node.as_str(), server)).collect();
        after.extend(set.iter().map(|(node, server)| (node.as_str(), server)));
        let action = ProxyAction {
            kind: tree::GROUP_CHANGED.to_owned(),
            desc: format!(
                "redis-failover: {} to {} in epoch {}",
                change.old_master, change.new_master, change.epoch
            ),
            target: ActionTarget {
                id: found.id,
                product_name: self.product.clone(),
                servers: after.into_values().cloned().collect(),
            },
            ts: update.now().since(Time::ZERO).as_secs().to_string(),
            receivers: receivers.clone(),
        };
        self.create_path(client, &self.paths.actions()).await?;
        let group = self.paths.group(found.id);
        let mut writer = client.new_multi_writer();
        let built = (|| {
            writer.add_check_version(lock.path(), 0)?;
            for (node, server) in &set {
                let (path, value) = (format!("{group}/{node}"), tree::to_json(server));
                match found.servers.get(node) {
                    Some((_, version)) => writer.add_set_data(&path, &value, Some(*version))?,
                    None => writer.add_create(&path, &value, &PERSISTENT)?,
                }
            }
            let mode = CreateMode::PersistentSequential.with_acls(ACLS);
            writer.add_create(&self.paths.action_prefix(), &tree::to_json(&action), &mode)
        })();
        built.map_err(|error| format!("{} cannot be switched: {error}", self.paths.base))?;
        // Another leader would need the lock, which the transaction checks.
        update.check()?;
        let results = match timeout(ANSWER_LIMIT, writer.commit()).await {
            Ok(results) => results.map_err(|error| {
                format!("group {} could not be switched in {}: {error}", found.id, self.paths.base)
            })?,
            Err(_) => return Err(timeout_message()),
        };
        match results.into_iter().next_back() {
            Some(MultiWriteResult::Create { path, .. }) => {
                Ok(tree::WrittenAction { path, receivers })
            }
            Some(_) | None => Err("ZooKeeper did not return the name of the action".to_owned()),
        }
    }

    /// Logs what to do if a returned old master is still offline in xcodis.
    async fn warn_if_offline(&self, group: &GroupName, addr: &Addr) -> Result<(), String> {
        let client = self.link.client().await?;
        let Some(id) = self.group_of(&client, addr).await? else { return Ok(()) };
        let found = self.read(&client, id).await?;
        if found.node_of(addr).is_some_and(|(_, server)| server.kind == tree::OFFLINE) {
            tracing::warn!(
                %group,
                "{addr} is back as a replica and still offline in xcodis, which does not change that by itself: when it is in \
                 sync, run xcodis-config server add {id} {addr} slave"
            );
        }
        Ok(())
    }

    /// The group with the old master, or else with the new one.
    async fn find(&self, client: &Client, change: &MasterChange) -> Result<XcodisGroup, String> {
        let (old, new) = (&change.old_master, &change.new_master);
        let of_new = self.group_of(client, new).await?;
        let id = match (self.group_of(client, old).await?, of_new) {
            (Some(old_id), Some(new_id)) if old_id != new_id => {
                return Err(format!(
                    "{old} is in group {old_id} of xcodis and {new} in group {new_id}, so one cannot replace \
                     the other ({})",
                    self.paths.servers()
                ));
            }
            (Some(id), _) | (None, Some(id)) => id,
            (None, None) => {
                return Err(format!(
                    "neither {old} nor {new} is in a group of xcodis ({}), so its proxies cannot be updated: add them \
                     there, with exactly these addresses, or leave this group out of groups in [xcodis]",
                    self.paths.servers()
                ));
            }
        };
        self.read(client, id).await
    }

    /// The number of the group with a server.
    async fn group_of(&self, client: &Client, addr: &Addr) -> Result<Option<i64>, String> {
        let ids = self.group_ids(client).await?;
        let has = |id: i64| async move {
            let nodes = children(client, &self.paths.group(id)).await?;
            Ok::<_, String>(nodes.iter().any(|node| tree::is_same_addr(node, addr)).then_some(id))
        };
        let mut looks = stream::iter(ids).map(has).buffer_unordered(READS_MAX);
        while let Some(found) = looks.next().await {
            if let Some(id) = found? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    async fn group_ids(&self, client: &Client) -> Result<Vec<i64>, String> {
        let names = children(client, &self.paths.servers()).await?;
        let ids: Vec<i64> = names.iter().filter_map(|name| tree::group_id(name)).collect();
        check_limit(ids.len(), GROUPS_MAX, "groups", &self.paths.base)?;
        Ok(ids)
    }

    async fn read(&self, client: &Client, id: i64) -> Result<XcodisGroup, String> {
        let group = self.paths.group(id);
        let nodes = children(client, &group).await?;
        check_limit(nodes.len(), SERVERS_PER_GROUP_MAX, "servers", &group)?;
        let mut servers = BTreeMap::new();
        for node in nodes {
            let path = format!("{group}/{node}");
            let Some((value, version)) = value(client, &path).await? else { continue };
            let server = tree::parse(&value, &path)?;
            servers.insert(node, (server, version));
        }
        Ok(XcodisGroup { id, servers })
    }

    /// The proxies that are online.
    async fn online_proxies(&self, client: &Client) -> Result<Vec<String>, String> {
        let ids = children(client, &self.paths.proxies()).await?;
        check_limit(ids.len(), PROXIES_MAX, "proxies", &self.paths.base)?;
        self.filter_online(client, ids).await
    }

    /// Those of these proxies that are online, sorted.
    async fn filter_online(
        &self,
        client: &Client,
        ids: Vec<String>,
    ) -> Result<Vec<String>, String> {
        let looks = stream::iter(ids).map(|id| async move {
            let is_online = self.is_online(client, &id).await?;
            Ok::<_, String>(is_online.then_some(id))
        });
        let looks: Vec<_> = looks.buffer_unordered(READS_MAX).collect().await;
        let mut online: Vec<String> =
            looks.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?;
        online.sort();
        Ok(online)
    }

    /// The newest action for a group, if it has the new master and can still be acknowledged.
    async fn newest_action(
        &self,
        client: &Client,
        id: i64,
        change: &MasterChange,
    ) -> Result<Option<tree::WrittenAction>, String> {
        let mut names = children(client, &self.paths.actions()).await?;
        names.retain(|name| tree::is_action(name));
        names.sort_by(|one, other| other.cmp(one));
        for name in names.iter().take(ACTIONS_READ_MAX) {
            let path = format!("{}/{name}", self.paths.actions());
            let Some((value, _)) = value(client, &path).await? else { continue };
            // Actions for slots have another format.
            let Ok(action) = serde_json::from_slice::<ProxyAction>(&value) else { continue };
            if action.kind == tree::GROUP_CHANGED && action.target.id == id {
                let is_usable = action.target.has_only_master(&change.new_master)
                    && !self.has_restarted(client, &action.receivers, &path).await?;
                return Ok(
                    is_usable.then_some(tree::WrittenAction { path, receivers: action.receivers })
                );
            }
        }
        Ok(None)
    }

    async fn create_path(&self, client: &Client, path: &str) -> Result<(), String> {
        with_timeout(client.mkdir(path, &PERSISTENT)).await
    }
}

impl XcodisGroup {
    fn plan(&self, change: &MasterChange) -> XcodisPlan {
        let servers = self.servers.iter().map(|(node, (server, _))| (node.as_str(), server));
        tree::plan(servers.collect(), self.id, (&change.old_master, &change.new_master))
    }

    fn log_done(&self, change: &MasterChange, proxies: usize) {
        let (id, old) = (self.id, &change.old_master);
        let is_offline = self.node_of(old).is_some_and(|(_, server)| server.kind == tree::OFFLINE);
        let what_is_left = if is_offline {
            format!(
                "; {old} is offline there until you add it again (xcodis-config server add {id} {old} slave)"
            )
        } else {
            String::new()
        };
        tracing::info!(
            group = %change.group,
            "xcodis has {} as the master of its group {id}, and {proxies} proxies follow it{what_is_left}",
            change.new_master
        );
    }

    fn node_of(&self, addr: &Addr) -> Option<(&str, &XcodisServer)> {
        let found = self.servers.iter().find(|(node, _)| tree::is_same_addr(node, addr));
        found.map(|(node, (server, _))| (node.as_str(), server))
    }
}

/// The names of the nodes below a path; empty if it does not exist.
async fn children(client: &Client, path: &str) -> Result<Vec<String>, String> {
    match timeout(ANSWER_LIMIT, client.list_children(path)).await {
        Ok(Ok(names)) => Ok(names),
        Ok(Err(Error::NoNode)) => Ok(Vec::new()),
        Ok(Err(error)) => Err(format!("{path} in ZooKeeper cannot be read: {error}")),
        Err(_) => Err(timeout_message()),
    }
}

/// The value of a node and its version; `None` if it does not exist.
async fn value(client: &Client, path: &str) -> Result<Option<(Vec<u8>, i32)>, String> {
    match timeout(ANSWER_LIMIT, client.get_data(path)).await {
        Ok(Ok((value, stat))) => {
            check_limit(value.len(), VALUE_BYTES_MAX, "bytes", path)?;
            Ok(Some((value, stat.version)))
        }
        Ok(Err(Error::NoNode)) => Ok(None),
        Ok(Err(error)) => Err(format!("{path} in ZooKeeper cannot be read: {error}")),
        Err(_) => Err(timeout_message()),
    }
}

async fn with_timeout<T>(asked: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    match timeout(ANSWER_LIMIT, asked).await {
        Ok(answer) => answer.map_err(|error| format!("ZooKeeper refuses: {error}")),
        Err(_) => Err(timeout_message()),
    }
}

fn timeout_message() -> String {
    format!("ZooKeeper does not answer within {} s", ANSWER_LIMIT.as_secs())
}

fn check_limit(count: usize, max: usize, what: &str, path: &str) -> Result<(), String> {
    if count <= max {
        return Ok(());
    }
    Err(format!("{path} has {count} {what}, but at most {max} are supported"))
}
