//! The lock of a product, which all programs that change its tree share.
//!
//! Lock nodes are persistent, so the lock of a dead owner would block all programs. Each owner therefore also registers an
//! ephemeral node, and a waiting program deletes locks whose owners are not registered. This program registers under a
//! unique name for each attempt; otherwise a lock left by an earlier attempt would appear to have a live owner.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use zookeeper_client::{Client, CreateMode, Error};

use super::tree::{self, Paths};
use super::{ACLS, ANSWER_LIMIT, PERSISTENT, children, timeout_message, value, with_timeout};

/// How often to check that the owners ahead in the queue are alive.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of owners ahead in the queue that are checked.
const WAITING_READ_MAX: usize = 64;
/// The pause between attempts to release a lock.
const RELEASE_RETRY: Duration = Duration::from_millis(200);
/// The xcodis programs misread numeric process IDs from this value on, and would delete our lock as an orphan.
const PID_MISREAD: u32 = 1_000_000;
/// Maximum length of a holder's description in messages, in characters.
const DESC_CHARS_MAX: usize = 100;

/// The number of locks that are not released yet.
#[derive(Clone, Default)]
pub(super) struct HeldLocks(Arc<watch::Sender<usize>>);

impl HeldLocks {
    /// Waits until all are released.
    pub(super) async fn all_released(&self) {
        let mut count = self.0.subscribe();
        let _ = count.wait_for(|count| *count == 0).await;
    }
}

/// The lock, or our place in its queue. Dropping it releases it a moment later.
pub(super) struct Lock {
    client: Client,
    /// Our node in the queue, once it is created.
    path: Option<String>,
    /// The ephemeral node that shows that the owner is alive.
    owner_node: String,
    held: HeldLocks,
    is_released: bool,
}

impl Lock {
    /// Takes the lock, for this purpose and within this time.
    ///
    /// # Errors
    /// A sentence that names the holder of the lock, or describes another failure.
    pub(super) async fn acquire(
        client: &Client,
        paths: &Paths,
        held: &HeldLocks,
        (purpose, limit): (&str, Duration),
    ) -> Result<Self, String> {
        let deadline = Instant::now() + limit;
        let (locks, living) = (paths.locks(), paths.live_owners());
        with_timeout(client.mkdir(&locks, &PERSISTENT)).await?;
        with_timeout(client.mkdir(&living, &PERSISTENT)).await?;
        let mut owner = new_owner()?;
        let living_node = format!("{living}/{}", name_of(&owner));
        held.0.send_modify(|count| *count += 1);
        let mut lock = Self {
            client: client.clone(),
            path: None,
            owner_node: living_node,
            held: held.clone(),
            is_released: false,
        };
        // Register the owner first, so that the lock never looks like an orphan.
        let mode = CreateMode::Ephemeral.with_acls(ACLS);
        with_timeout(client.create(&lock.owner_node, &tree::to_json(&owner), &mode)).await?;
        owner.insert("desc".to_owned(), Value::from(format!("redis-failover: {purpose}")));
        let mode = CreateMode::PersistentSequential.with_acls(ACLS);
        let prefix = format!("{locks}/lock-");
        let (_, number) =
            with_timeout(client.create(&prefix, &tree::to_json(&owner), &mode)).await?;
        lock.path = Some(format!("{prefix}{number}"));
        lock.wait(&locks, &living, deadline, limit).await?;
        Ok(lock)
    }

    /// The node that exists while we hold the lock.
    pub(super) fn path(&self) -> &str {
        self.path.as_deref().unwrap_or_default()
    }

    /// Releases the lock. If ZooKeeper is unavailable, a background task keeps trying.
    pub(super) async fn release(mut self) {
        let work = tokio::spawn(self.delete_nodes());
        let _ = timeout(ANSWER_LIMIT, work).await;
    }

    fn delete_nodes(&mut self) -> impl Future<Output = ()> + Send + 'static {
        self.is_released = true;
        let (client, held) = (self.client.clone(), self.held.clone());
        // Delete the lock before the owner, or another program could mistake it for an orphan.
        let nodes: Vec<String> =
            self.path.take().into_iter().chain([std::mem::take(&mut self.owner_node)]).collect();
        async move {
            for node in nodes {
                while !try_delete(&client, &node).await {
                    sleep(RELEASE_RETRY).await;
                }
            }
            held.0.send_modify(|count| *count = count.saturating_sub(1));
        }
    }

    /// Waits for our turn.
    async fn wait(
        &self,
        locks: &str,
        living: &str,
        deadline: Instant,
        limit: Duration,
    ) -> Result<(), String> {
        let mine = self.path().rsplit('/').next().unwrap_or_default();
        loop {
            let mut queue = children(&self.client, locks).await?;
            queue.sort();
            let before = queue.iter().position(|name| name == mine).ok_or_else(|| {
                format!(
                    "the entry of this node in {locks} was deleted while it waited for the lock"
                )
            })?;
            let Some(last) = before.checked_sub(1) else { return Ok(()) };
            let holder = self.clear_orphans(locks, living, &queue[..before]).await?;
            let Some(holder) = holder else { continue };
            if Instant::now() >= deadline {
                return Err(format!(
                    "{holder} has held the lock of xcodis ({locks}/{}) for longer than {} s",
                    queue[0],
                    limit.as_secs_f64()
                ));
            }
            let path = format!("{locks}/{}", queue[last]);
            let asked = timeout(ANSWER_LIMIT, self.client.check_and_watch_stat(&path)).await;
            let (stat, watch) = match asked {
                Ok(answer) => answer.map_err(|error| format!("{path} cannot be read: {error}"))?,
                Err(_) => return Err(timeout_message()),
            };
            if stat.is_none() {
                continue;
            }
            let next_look = deadline.min(Instant::now() + CHECK_INTERVAL);
            tokio::select! {
                _ = watch.changed() => {}
                () = sleep_until(next_look) => {}
            }
        }
    }

    /// Deletes the locks of dead owners. Returns the first live owner; `None` if the queue must be read again.
    async fn clear_orphans(
        &self,
        locks: &str,
        living: &str,
        before: &[String],
    ) -> Result<Option<String>, String> {
        let mut owners = Vec::new();
        for name in before.iter().take(WAITING_READ_MAX) {
            let path = format!("{locks}/{name}");
            let Some((value, version)) = value(&self.client, &path).await? else {
                return Ok(None);
            };
            owners.push((path, value, version));
        }
        // Read the owners after the locks: each owner registers before it creates its lock.
        let alive = children(&self.client, living).await?;
        let mut holder = None;
        for (path, value, version) in owners {
            // A lock whose value cannot be parsed is kept, because its owner may be alive.
            let owner: Option<Map<String, Value>> = serde_json::from_slice(&value).ok();
            let name = owner.as_ref().map(name_of);
            if name.as_ref().is_none_or(|name| alive.contains(name)) {
                holder.get_or_insert_with(|| describe_owner(owner.as_ref()));
                continue;
            }
            match timeout(ANSWER_LIMIT, self.client.delete(&path, Some(version))).await {
                Ok(Ok(())) => tracing::warn!(
                    "removed the stale lock {path}: its owner {} ended without releasing it",
                    describe_owner(owner.as_ref())
                ),
                Ok(Err(Error::NoNode)) => {}
                Ok(Err(error)) => return Err(format!("{path} cannot be deleted: {error}")),
                Err(_) => return Err(timeout_message()),
            }
        }
        Ok(holder)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.is_released
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.delete_nodes());
        }
    }
}

/// Tries to delete a node. Returns whether the node is gone or the session has ended.
async fn try_delete(client: &Client, node: &str) -> bool {
    if node.is_empty() || client.state().is_terminated() {
        // The ephemeral node ends with the session, so all programs treat our lock as an orphan.
        return true;
    }
    let deleted = timeout(ANSWER_LIMIT, client.delete(node, None)).await;
    matches!(deleted, Ok(Ok(()) | Err(Error::NoNode | Error::SessionExpired)))
}

/// The owner of a new lock, with a random suffix that is unique to this attempt.
fn new_owner() -> Result<Map<String, Value>, String> {
    let mut mark = [0; 4];
    getrandom::fill(&mut mark)
        .map_err(|error| format!("cannot generate a random number: {error}"))?;
    let mark = u32::from_be_bytes(mark);
    let host = rustix::system::uname().nodename().to_string_lossy().replace('/', "_");
    let pid = std::process::id();
    let pid = if pid < PID_MISREAD { json!(pid) } else { json!(pid.to_string()) };
    let hostname = format!("{host}.redis-failover-{mark:08x}");
    Ok(Map::from_iter([("hostname".to_owned(), Value::from(hostname)), ("pid".to_owned(), pid)]))
}

/// The name of an owner's ephemeral node.
fn name_of(owner: &Map<String, Value>) -> String {
    let word = |key: &str| match owner.get(key) {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => String::new(),
    };
    format!("{}-{}", word("hostname"), word("pid"))
}

fn describe_owner(owner: Option<&Map<String, Value>>) -> String {
    let Some(owner) = owner else { return "an unknown program".to_owned() };
    let clean = |text: &str| -> String {
        text.chars().filter(|c| !c.is_control()).take(DESC_CHARS_MAX).collect()
    };
    match owner.get("desc").and_then(Value::as_str).filter(|desc| !desc.is_empty()) {
        Some(desc) => format!("{} (\"{}\")", clean(&name_of(owner)), clean(desc)),
        None => clean(&name_of(owner)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_named_as_xcodis_names_them() {
        let owner = |text: &str| serde_json::from_str::<Map<String, Value>>(text).expect("JSON");
        assert_eq!(name_of(&owner(r#"{"hostname": "h", "pid": 12}"#)), "h-12");
        assert_eq!(name_of(&owner(r#"{"hostname": "h", "pid": "1234567"}"#)), "h-1234567");
        let said =
            describe_owner(Some(&owner(r#"{"hostname":"h","pid":1,"desc":"promote server x"}"#)));
        assert_eq!(said, "h-1 (\"promote server x\")");
        let (one, other) = (new_owner().expect("an owner"), new_owner().expect("another"));
        assert_ne!(name_of(&one), name_of(&other));
        assert!(!name_of(&one).contains('/'));
    }
}
