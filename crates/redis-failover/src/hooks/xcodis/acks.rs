//! Acknowledgements of an action: each proxy creates a child node of the action when it has switched to the new master.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::time::{Instant, sleep_until, timeout};
use zookeeper_client::{Client, Error};

use super::tree::{self, WrittenAction};
use super::{ANSWER_LIMIT, Xcodis, timeout_message, value, with_timeout};
use crate::hooks::ProxyUpdate;

/// How often to check that the proxies that have not acknowledged are still online.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many proxies are named in a sentence.
const NAMED_MAX: usize = 5;

impl Xcodis {
    /// Waits until every online proxy has acknowledged the action. As in xcodis, a proxy that misses the limit is told to
    /// exit, because it would keep writing to the old master.
    ///
    /// # Errors
    /// A sentence that names the proxies that were told to exit, or describes another failure.
    pub(super) async fn wait_for_acks(
        &self,
        client: &Client,
        action: &WrittenAction,
        (limit, update): (Duration, &ProxyUpdate<'_>),
    ) -> Result<(), String> {
        let deadline = Instant::now() + limit;
        let mut look_at = Instant::now();
        loop {
            let listed = timeout(ANSWER_LIMIT, client.list_and_watch_children(&action.path)).await;
            let (answers, watch) = match listed {
                Ok(Ok(listed)) => listed,
                Ok(Err(error)) => {
                    return Err(format!("{} in ZooKeeper cannot be read: {error}", action.path));
                }
                Err(_) => return Err(timeout_message()),
            };
            let answers: BTreeSet<String> = answers.into_iter().collect();
            let mut missing: Vec<String> =
                action.receivers.iter().filter(|id| !answers.contains(*id)).cloned().collect();
            if !missing.is_empty() && Instant::now() >= look_at {
                // An offline proxy reads the tree again when it restarts.
                missing = self.filter_online(client, missing).await?;
                look_at = deadline.min(Instant::now() + CHECK_INTERVAL);
                if !missing.is_empty() && Instant::now() >= deadline {
                    update.check()?;
                    return Err(self.give_up(client, &missing, limit).await);
                }
            }
            if missing.is_empty() {
                return Ok(());
            }
            tokio::select! {
                _ = watch.changed() => {}
                () = sleep_until(look_at) => {}
            }
        }
    }

    /// Whether one of these proxies has started after an action was written. It acknowledges only newer ones.
    pub(super) async fn has_restarted(
        &self,
        client: &Client,
        proxies: &[String],
        action: &str,
    ) -> Result<bool, String> {
        let created = async |path: &str| {
            with_timeout(client.check_stat(path)).await.map(|stat| stat.map(|stat| stat.czxid))
        };
        let written = created(action).await?;
        for proxy in proxies {
            if created(&self.paths.proxy(proxy)).await? > written {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a proxy is online. A node with an invalid value counts as offline, so that it does not delay the change.
    pub(super) async fn is_online(&self, client: &Client, id: &str) -> Result<bool, String> {
        let Some((value, _)) = value(client, &self.paths.proxy(id)).await? else {
            return Ok(false);
        };
        let proxy: Option<Map<String, Value>> = serde_json::from_slice(&value).ok();
        let state = proxy.as_ref().and_then(|proxy| proxy.get("state")?.as_str());
        Ok(state == Some(tree::ONLINE))
    }

    /// Tells proxies to exit, and returns the error message.
    async fn give_up(&self, client: &Client, missing: &[String], limit: Duration) -> String {
        let named: Vec<&str> = missing.iter().take(NAMED_MAX).map(String::as_str).collect();
        let more = match missing.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let what = format!(
            "the proxies {}{more} did not follow the new master within {} s",
            named.join(", "),
            limit.as_secs_f64()
        );
        for id in missing {
            if let Err(why) = self.mark_offline(client, id).await {
                return format!("{what}, and {id} could not be told to exit: {why}");
            }
        }
        format!("{what} and were told to exit (mark_offline): start them again and set them online")
    }

    async fn mark_offline(&self, client: &Client, id: &str) -> Result<(), String> {
        let path = self.paths.proxy(id);
        let Some((value, version)) = value(client, &path).await? else { return Ok(()) };
        let mut proxy: Map<String, Value> = tree::parse(&value, &path)?;
        proxy.insert("state".to_owned(), Value::from(tree::MARK_OFFLINE));
        match timeout(ANSWER_LIMIT, client.set_data(&path, &tree::to_json(&proxy), Some(version)))
            .await
        {
            // The proxy is marked offline, or has already exited.
            Ok(Ok(_) | Err(Error::NoNode)) => Ok(()),
            Ok(Err(error)) => Err(format!("{path} in ZooKeeper cannot be written: {error}")),
            Err(_) => Err(timeout_message()),
        }
    }
}
