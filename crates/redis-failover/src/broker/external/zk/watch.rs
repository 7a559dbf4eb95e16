//! Reads all values from ZooKeeper once, and then those that a watch reports as changed.
//!
//! A watch reports the path and not the value. Its events arrive before the answers to later requests, so what is read
//! is never older than the event.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::mpsc;
use zookeeper_client::{
    AddWatchMode, Client, Error, EventType, PersistentWatcher, SessionState, WatchedEvent,
};

use super::super::feed::StoreFeed;
use super::super::layout::{self, ParsedPath};
use super::super::store::{Item, StoreNews, Update};
use super::number;

/// Maximum number of concurrent reads.
const READS_MAX: usize = 64;
/// Pause before a read is repeated after the connection broke.
const RETRY: Duration = Duration::from_millis(20);

/// The changes below the base.
#[derive(Debug)]
pub(in super::super) struct ZkWatch {
    client: Client,
    base: String,
    feed: StoreFeed,
}

impl ZkWatch {
    pub(super) fn new(client: Client, base: String) -> Self {
        Self { client, base, feed: StoreFeed::default() }
    }

    pub(in super::super) async fn load(&mut self) -> Result<StoreNews, String> {
        // The old watch must end before a new one begins.
        self.feed.stop().await;
        let mut reader = TreeReader::new(self.client.clone(), self.base.clone());
        let news = reader.load().await?;
        self.feed.begin(|sender| reader.run(sender));
        Ok(news)
    }

    pub(in super::super) async fn next(&mut self) -> StoreNews {
        self.feed.next().await
    }
}

/// Reads everything, and then each change.
struct TreeReader {
    client: Client,
    base: String,
    watcher: Option<PersistentWatcher>,
    /// Paths that changed and have not been read again.
    dirty: BTreeSet<String>,
    /// The connection was lost, so changes may have been missed.
    is_disconnected: bool,
    index: u64,
}

/// What an event means.
enum EventMeaning {
    Nothing,
    Reconnected,
    SessionEnded(String),
}

impl TreeReader {
    fn new(client: Client, base: String) -> Self {
        Self {
            client,
            base,
            watcher: None,
            dirty: BTreeSet::new(),
            is_disconnected: false,
            index: 0,
        }
    }

    /// Sends news until everything has to be read again.
    async fn run(mut self, sender: mpsc::Sender<StoreNews>) {
        loop {
            let news = self.next().await;
            let goes_on = matches!(news, StoreNews::Changed { .. });
            if sender.send(news).await.is_err() || !goes_on {
                return;
            }
        }
    }

    async fn load(&mut self) -> Result<StoreNews, String> {
        let mut state = self.client.state_watcher();
        loop {
            match self.load_once().await {
                Ok(news) => return Ok(news),
                Err(Error::Unimplemented) => {
                    return Err("this ZooKeeper has no persistent watches: 3.6 or newer is needed"
                        .to_owned());
                }
                Err(error) if is_transient(&error) => {
                    // The connection may be restored by now.
                    while state.peek_state() == SessionState::Disconnected {
                        state.changed().await;
                    }
                    if state.peek_state().is_terminated() {
                        return Err(format!("its session is {}", state.peek_state()));
                    }
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => {
                    return Err(format!("{} in ZooKeeper cannot be read: {error}", self.base));
                }
            }
        }
    }

    async fn load_once(&mut self) -> Result<StoreNews, Error> {
        // A watch may miss events while the connection changes.
        self.watcher = None;
        self.dirty.clear();
        self.is_disconnected = false;
        match self.client.watch(&self.base, AddWatchMode::PersistentRecursive).await {
            Ok(watcher) => self.watcher = Some(watcher),
            // Nothing has been written yet.
            Err(Error::NoNode) => return Ok(StoreNews::AllValues { items: Vec::new(), index: 0 }),
            Err(error) => return Err(error),
        }
        // Everything that happened before this is included in the values that are read after it.
        let marker = self.get(layout::MARKER).await?;
        self.index = marker.as_ref().map_or(0, |item| item.changed);
        // Masters without groups would be taken for those of the original, so they must not be newer than the list of groups.
        let mut updates = self.read([layout::MASTERS.to_owned()]).await?;
        let mut paths = vec![layout::SECRET.to_owned()];
        for dir in [layout::MEMBERS, layout::NODES, layout::CANDIDATES] {
            paths.extend(self.children(dir).await?);
        }
        let groups = self.children(layout::GROUPS).await?;
        // Groups without a marker would be taken for an interrupted copy, but the first commit may have come just now.
        let is_set = |marker: &Option<Item>| marker.as_ref().is_some_and(|it| !it.value.is_empty());
        if !groups.is_empty() && !is_set(&marker) && is_set(&self.get(layout::MARKER).await?) {
            return Box::pin(self.load_once()).await;
        }
        let this = &*self;
        let histories: Vec<_> = stream::iter(groups.clone())
            .map(|group| async move { this.children(&group).await })
            .buffer_unordered(READS_MAX)
            .collect()
            .await;
        paths.extend(groups);
        for history in histories {
            paths.extend(history?);
        }
        updates.extend(self.read(paths).await?);
        let mut items: Vec<(String, Item)> =
            updates.into_iter().filter_map(|(path, item)| Some((path, item?))).collect();
        if let Some(item) = marker {
            items.push((layout::MARKER.to_owned(), item));
        }
        Ok(StoreNews::AllValues { items, index: self.index })
    }

    async fn next(&mut self) -> StoreNews {
        loop {
            if self.dirty.is_empty() || self.is_disconnected {
                let Some(watcher) = &mut self.watcher else { return std::future::pending().await };
                let event = watcher.changed().await;
                if let Some(news) = self.handle_event(&event) {
                    return news;
                }
            }
            if let Some(news) = self.drain() {
                return news;
            }
            if self.is_disconnected || self.dirty.is_empty() {
                continue;
            }
            match self.read_dirty().await {
                Ok(Some(news)) => return news,
                Ok(None) => {}
                Err(error) if is_transient(&error) => self.is_disconnected = true,
                Err(error) => {
                    return StoreNews::Lost(format!(
                        "{} in ZooKeeper cannot be read: {error}",
                        self.base
                    ));
                }
            }
        }
    }

    async fn read_dirty(&mut self) -> Result<Option<StoreNews>, Error> {
        let mut updates = Vec::new();
        if self.dirty.remove(layout::MARKER) {
            // All events for changes before the marker arrive before the marker is read.
            let marker = self.get(layout::MARKER).await?;
            if let Some(news) = self.drain() {
                return Ok(Some(news));
            }
            if let Some(item) = marker {
                self.index = item.changed;
                updates.push((layout::MARKER.to_owned(), Some(item)));
            }
        }
        let paths: BTreeSet<String> =
            self.dirty.iter().filter(|path| *path != layout::MARKER).cloned().collect();
        updates.extend(self.read(paths).await?);
        // Deletions that include the marker are a loss of data, and must not be reported without it.
        let is_removal = |(path, item): &Update| {
            item.is_none() && matches!(ParsedPath::of(path), ParsedPath::Group(_))
        };
        if updates.iter().any(is_removal)
            && self.get(layout::MARKER).await?.is_none_or(|item| item.value.is_empty())
        {
            updates.push((layout::MARKER.to_owned(), None));
        }
        // The marker may have been written again after it was read.
        self.dirty.retain(|path| path == layout::MARKER);
        Ok(Some(StoreNews::Changed { updates, index: self.index }))
    }

    /// Handles the events that have arrived.
    fn drain(&mut self) -> Option<StoreNews> {
        while let Some(watcher) = &mut self.watcher
            && let Some(event) = watcher.changed().now_or_never()
        {
            if let Some(news) = self.handle_event(&event) {
                return Some(news);
            }
        }
        None
    }

    fn handle_event(&mut self, event: &WatchedEvent) -> Option<StoreNews> {
        match self.apply_event(event) {
            EventMeaning::Nothing => None,
            EventMeaning::Reconnected => Some(StoreNews::Reconnected),
            EventMeaning::SessionEnded(why) => Some(StoreNews::Lost(why)),
        }
    }

    fn apply_event(&mut self, event: &WatchedEvent) -> EventMeaning {
        if event.event_type == EventType::Session {
            return match event.session_state {
                SessionState::Disconnected => {
                    self.is_disconnected = true;
                    EventMeaning::Nothing
                }
                SessionState::SyncConnected => {
                    if std::mem::replace(&mut self.is_disconnected, false) {
                        EventMeaning::Reconnected
                    } else {
                        EventMeaning::Nothing
                    }
                }
                SessionState::ConnectedReadOnly => EventMeaning::Nothing,
                SessionState::Expired => {
                    EventMeaning::SessionEnded("its session has expired".to_owned())
                }
                SessionState::AuthFailed => {
                    EventMeaning::SessionEnded("it refuses the login".to_owned())
                }
                SessionState::Closed => {
                    EventMeaning::SessionEnded("its session is closed".to_owned())
                }
            };
        }
        let below = event.path.strip_prefix(&self.base).and_then(|path| path.strip_prefix('/'));
        if let Some(path) = below.filter(|path| ParsedPath::of(path) != ParsedPath::Other) {
            self.dirty.insert(path.to_owned());
        }
        EventMeaning::Nothing
    }

    async fn read(&self, paths: impl IntoIterator<Item = String>) -> Result<Vec<Update>, Error> {
        let reads: Vec<Result<Update, Error>> = stream::iter(paths)
            .map(|path| async move {
                let item = self.get(&path).await?;
                Ok((path, item))
            })
            .buffer_unordered(READS_MAX)
            .collect()
            .await;
        reads.into_iter().collect()
    }

    async fn get(&self, path: &str) -> Result<Option<Item>, Error> {
        match self.client.get_data(&format!("{}/{path}", self.base)).await {
            Ok((value, stat)) => {
                let version = u64::try_from(stat.version).unwrap_or_default();
                let (created, changed) = (number(stat.czxid), number(stat.mzxid));
                Ok(Some(Item { value, created, version, changed }))
            }
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, Error> {
        match self.client.list_children(&format!("{}/{path}", self.base)).await {
            Ok(names) => Ok(names.iter().map(|name| format!("{path}/{name}")).collect()),
            Err(Error::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

/// Whether an error is caused by the connection, so that a new one solves it.
fn is_transient(error: &Error) -> bool {
    matches!(error, Error::ConnectionLoss | Error::Timeout | Error::Custom(_))
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use zookeeper_client::{Acls, CreateMode};

    use super::*;
    use crate::redis::tests::common::{Agree, PATIENCE, Store};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_last_of_several_quick_writes_of_the_marker_is_reported() {
        if !Agree::Zk.is_there() {
            return;
        }
        let (store, base) = (Store::start(Agree::Zk, 1), Store::new_place());
        let (addrs, marker) = (store.addrs(), format!("{base}/{}", layout::MARKER));
        let connect = async || Client::connect(&addrs).await.expect("it answers");
        let (writer, options) =
            (connect().await, CreateMode::Persistent.with_acls(Acls::anyone_all()));
        writer.mkdir(&marker, &options).await.expect("it is writable");
        let mut watch = ZkWatch::new(connect().await, base);
        watch.load().await.expect("it is readable");
        for round in 0..300 {
            let writes = (0..2 + round % 5).map(|_| writer.set_data(&marker, b"", None));
            let last = join_all(writes).await.pop().expect("several").expect("it is writable");
            let reported = async {
                while !matches!(watch.next().await, StoreNews::Changed { index, .. } if index == number(last.mzxid))
                {
                }
            };
            assert!(tokio::time::timeout(PATIENCE, reported).await.is_ok(), "round {round}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_first_masters_are_never_read_without_their_groups() {
        if !Agree::Zk.is_there() {
            return;
        }
        let store = Store::start(Agree::Zk, 1);
        let client = Client::connect(&store.addrs()).await.expect("it answers");
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        // The requests of one client are answered in order, so each round writes at another step of the reading.
        for steps in 0..12 {
            let base = Store::new_place();
            client.mkdir(&format!("{base}/groups"), &options).await.expect("it is writable");
            let write = async {
                for _ in 0..steps {
                    client.check_stat(&base).await.expect("it answers");
                }
                let mut writer = client.new_multi_writer();
                for path in [layout::MASTERS, "groups/g"] {
                    writer.add_create(&format!("{base}/{path}"), b"", &options).expect("a path");
                }
                writer.commit().await.expect("it is writable");
            };
            let mut reader = TreeReader::new(client.clone(), base.clone());
            let (news, ()) = tokio::join!(biased; reader.load(), write);
            let Ok(StoreNews::AllValues { items, .. }) = news else { panic!("{news:?}") };
            let has = |wanted| items.iter().any(|(path, _)| path == wanted);
            assert!(has("groups/g") || !has(layout::MASTERS), "after {steps} steps");
        }
    }
}
