//! Tells Redis Sentinels that still run beside this program who is master.
//!
//! After `redis-failover takeover` the Sentinels of a group no longer act, but still answer clients. They accept a new
//! master when another Sentinel announces it with a higher configuration epoch. Otherwise they would send clients to
//! the old master, and would make a replica of the new one. So the leader reads the announcements of Sentinels on the
//! new master, and repeats them with the new address. Without Sentinels it sends nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::notice::What;
use failover_core::view::{GroupView, StatusView};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::feed::{Feed, FeedItem};
use crate::plural::counted;
use crate::published::Published;
use crate::redis::{Client, Frame, Login, Logins, Unanswered};

/// Where Sentinels announce themselves and their masters, every 2 s on every server.
const CHANNEL: &str = "__sentinel__:hello";
/// The leader waits, so that the failover has priority. The other nodes check later, in case the leader has died.
const LEADER_DELAY: Duration = Duration::from_secs(1);
const FOLLOWER_DELAY: Duration = Duration::from_secs(4);
/// Maximum number of groups that are announced at the same time.
const CONCURRENT_GROUPS_MAX: usize = 16;
/// Maximum time until all Sentinels announce the new master. The number of those that do not is logged.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(15);

/// What a Sentinel announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// Address and id of the Sentinel.
    pub(crate) ip: String,
    pub(crate) port: u16,
    pub(crate) id: String,
    pub(crate) epoch: u64,
    /// The group, its master, and the epoch in which that became one.
    pub(crate) group: String,
    pub(crate) master: (String, u16),
    pub(crate) master_epoch: u64,
}

impl Hello {
    fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split(',').collect();
        let [ip, port, id, epoch, group, master_ip, master_port, master_epoch] = words[..] else {
            return None;
        };
        Some(Self {
            ip: ip.to_owned(),
            port: port.parse().ok()?,
            id: id.to_owned(),
            epoch: epoch.parse().ok()?,
            group: group.to_owned(),
            master: (master_ip.to_owned(), master_port.parse().ok()?),
            master_epoch: master_epoch.parse().ok()?,
        })
    }

    /// The same with another master. All Sentinels accept it, except the one that it seems to come from.
    pub(crate) fn with_master(&self, master: (String, u16)) -> Self {
        let master_epoch = self.master_epoch.saturating_add(1);
        Self { master, master_epoch, epoch: self.epoch.max(master_epoch), ..self.clone() }
    }

    /// For a single Sentinel, which accepts only announcements with another id.
    pub(crate) fn with_other_id(self) -> Self {
        Self { id: self.id.chars().rev().collect(), ..self }
    }

    /// Publishes it through a server or a Sentinel.
    pub(crate) async fn publish(&self, client: &mut Client) -> Result<(), Unanswered> {
        let Self { ip, port, id, epoch, group, master: (host, master_port), master_epoch } = self;
        let text = format!("{ip},{port},{id},{epoch},{group},{host},{master_port},{master_epoch}");
        client.ask(&["PUBLISH", CHANNEL, &text]).await.map(|_| ())
    }
}

/// Follows all changes of masters until the program stops.
pub(crate) async fn follow(mut feed: Feed, published: Arc<Published>, logins: Logins) {
    let mut announcements = JoinSet::new();
    let permits = Arc::new(Semaphore::new(CONCURRENT_GROUPS_MAX));
    loop {
        let news = tokio::select! {
            Some(_) = announcements.join_next() => continue,
            news = feed.next() => news,
        };
        let notice = match news {
            None => return,
            Some(FeedItem::Missed) => continue,
            Some(FeedItem::Notice(notice)) => notice,
        };
        // A pause may have begun before the Sentinels were told.
        if !matches!(notice.what, What::MasterChanged { .. } | What::Resumed) {
            continue;
        }
        let leads = published.leader().as_ref() == Some(published.node());
        let after = if leads { LEADER_DELAY } else { FOLLOWER_DELAY };
        let (published, permits) = (Arc::clone(&published), Arc::clone(&permits));
        let login = logins.of(&notice.group);
        announcements.spawn(async move {
            sleep(after).await;
            let _permit = permits.acquire().await;
            let Some(group) = published.named(notice.group.as_str()) else { return };
            let is_outdated = matches!(
                &notice.what,
                What::MasterChanged { new_master, .. } if *new_master != group.master
            );
            if !is_outdated && may_announce(&published, &group) {
                announce_master(&published, &group, login).await;
            }
        });
    }
}

/// Whether the group still has this master, and is not paused. During a pause others may act, perhaps these Sentinels.
fn may_announce(published: &Published, group: &GroupView) -> bool {
    let now = published.named(group.name.as_str());
    now.is_some_and(|now| now.master == group.master && now.status != StatusView::Paused)
}

async fn announce_master(published: &Published, group: &GroupView, login: Login) {
    let GroupView { name, master, .. } = group;
    let mut heard = Announcements::default();
    let result =
        timeout(ANNOUNCE_TIMEOUT, announce_until_agreed(published, group, login, &mut heard)).await;
    if !may_announce(published, group) {
        return;
    }
    let Announcements { notified, stale, has_subscribers, .. } = heard;
    let count = counted(stale.len(), "running Sentinel");
    match result {
        Ok(Err(why)) if notified.is_empty() && has_subscribers => {
            tracing::warn!(group = %name, "running Sentinels may not know the new master {master}, because their announcements cannot be read: {why}");
        }
        // LedisDB and users with few rights refuse the question.
        Ok(Err(why)) if notified.is_empty() => {
            tracing::debug!(group = %name, "{master} cannot be asked for running Sentinels: {why}");
        }
        _ if notified.is_empty() => {}
        _ if stale.is_empty() => {
            tracing::info!(group = %name, "running Sentinels were told about the new master {master}");
        }
        Ok(Err(why)) => {
            tracing::warn!(group = %name, "a master other than {master} is reported by {count}, which could not be updated: {why}");
        }
        Ok(Ok(())) | Err(_) => {
            tracing::warn!(group = %name, "a master other than {master} is reported by {count}: stop the Sentinels");
        }
    }
}

/// The announcements of Sentinels, by id.
#[derive(Default)]
struct Announcements {
    /// Whether any program listens for announcements on the master.
    has_subscribers: bool,
    agreeing: BTreeSet<String>,
    /// Sentinels that have announced another master, and those that still do.
    notified: BTreeSet<String>,
    stale: BTreeSet<String>,
}

/// Returns when the number of Sentinels that announce the master equals the number of subscribers. Other subscribers
/// may never announce anything.
async fn announce_until_agreed(
    published: &Published,
    group: &GroupView,
    mut login: Login,
    heard: &mut Announcements,
) -> Result<(), Unanswered> {
    let master = &group.master;
    let mut client = Client::log_in(master, &mut login).await?;
    let counted = client.ask(&["PUBSUB", "NUMSUB", CHANNEL]).await?;
    let Frame::Array(counted) = counted else { return Ok(()) };
    let Some(Frame::Integer(count @ 1..)) = counted.get(1) else { return Ok(()) };
    let count = usize::try_from(*count).unwrap_or(usize::MAX);
    heard.has_subscribers = true;
    let mut listener = Client::log_in(master, &mut login).await?;
    listener.ask(&["SUBSCRIBE", CHANNEL]).await?;
    // This node's own announcements come back to it, and must not count as the agreement of a Sentinel.
    let mut echoes = Vec::new();
    while heard.agreeing.len() < count {
        let Frame::Array(message) = listener.next(ANNOUNCE_TIMEOUT).await? else { continue };
        // After a pause the Sentinels may have chosen another master, which this would take back.
        if !may_announce(published, group) {
            break;
        }
        let text = message.get(2).and_then(Frame::text).unwrap_or_default();
        let Some(hello) = Hello::parse(&String::from_utf8_lossy(text)) else { continue };
        if let Some(at) = echoes.iter().position(|echo| *echo == hello) {
            echoes.swap_remove(at);
            continue;
        }
        let Ok(named) = Addr::new(&hello.master.0, hello.master.1) else { continue };
        if !group.has_instance(&named) {
            continue;
        }
        let id = hello.id.clone();
        if named == *master {
            heard.stale.remove(&id);
            heard.agreeing.insert(id);
            continue;
        }
        heard.agreeing.remove(&id);
        heard.notified.insert(id.clone());
        heard.stale.insert(id);
        let corrected = hello.with_master((master.host().to_owned(), master.port()));
        let corrected = if count == 1 { corrected.with_other_id() } else { corrected };
        corrected.publish(&mut client).await?;
        echoes.push(corrected);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_rewritten_with_the_new_master_and_a_higher_epoch() {
        let text = "10.0.0.1,26379,abc,3,cache,10.0.0.4,6379,5";
        let hello = Hello::parse(text).expect("it is one");
        let corrected = hello.with_master(("10.0.0.5".to_owned(), 6380));
        assert_eq!(
            (corrected.epoch, corrected.master_epoch),
            (6, 6),
            "no epoch is above the present one"
        );
        assert_eq!((corrected.master.1, corrected.id.as_str()), (6380, "abc"));
        assert_eq!(corrected.with_other_id().id, "cba");
        for text in ["", "a,b", "10.0.0.1,x,abc,3,cache,10.0.0.4,6379,5"] {
            assert_eq!(Hello::parse(text), None, "{text}");
        }
    }
}
