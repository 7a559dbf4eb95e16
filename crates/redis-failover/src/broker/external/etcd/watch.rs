//! Reads all values from etcd once, and then every change after that.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep};

use super::super::feed::StoreFeed;
use super::super::store::{StoreNews, Update};
use super::http::{EtcdClient, RequestError};
use super::refusal::{EtcdRefusal, Remedy};
use super::{CHECK_INTERVAL, KeyValue, Keys, Range, decode, encode};

/// Maximum length of a message in bytes. etcd sends missed changes in a few long ones.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// Pause before an ended watch begins again: the first one, and the longest.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// After this number of refusals in a row, everything is read again.
const REFUSED_MAX: u32 = 5;

/// The source of news.
#[derive(Debug)]
pub(in super::super) struct EtcdWatch {
    http: Arc<EtcdClient>,
    keys: Keys,
    feed: StoreFeed,
}

#[derive(Deserialize)]
struct WatchMessage {
    result: WatchResult,
}

#[derive(Deserialize)]
struct WatchResult {
    #[serde(default)]
    canceled: bool,
    #[serde(default)]
    cancel_reason: String,
    #[serde(default, deserialize_with = "super::number")]
    compact_revision: u64,
    #[serde(default)]
    events: Vec<WatchEvent>,
}

#[derive(Deserialize)]
struct WatchEvent {
    #[serde(default, rename = "type")]
    kind: String,
    kv: KeyValue,
}

impl WatchEvent {
    fn is_put(&self) -> bool {
        self.kind != "DELETE"
    }
}

/// Why a watch ended.
enum WatchEnd {
    /// It can continue where it ended.
    Broken,
    /// The server refuses the watch, for this reason.
    Refused(String),
    /// etcd no longer has the missed changes.
    Compacted,
    /// etcd lacks changes that this node has read. A backup includes the leases, so the session does not show that.
    Reverted,
    /// Nothing receives the news any more.
    ReceiverDropped,
}

impl WatchEnd {
    fn of(failed: RequestError) -> Self {
        match failed {
            RequestError::Refused(refusal) if refusal.is_compacted() => Self::Compacted,
            RequestError::Refused(refusal) if refusal.is_future_revision() => Self::Reverted,
            RequestError::Refused(refusal) if refusal.remedy() != Remedy::AskAnother => {
                Self::Refused(refusal.message)
            }
            RequestError::Refused(_) | RequestError::NotSent(_) | RequestError::Unknown(_) => {
                Self::Broken
            }
        }
    }
}

impl EtcdWatch {
    pub(super) fn new(http: Arc<EtcdClient>, keys: Keys) -> Self {
        Self { http, keys, feed: StoreFeed::default() }
    }

    pub(in super::super) async fn load(&mut self) -> Result<StoreNews, String> {
        self.feed.stop().await;
        let (news, progress) = load(&self.http, &self.keys).await?;
        let (http, keys) = (Arc::clone(&self.http), self.keys.clone());
        self.feed.begin(|sender| run(http, keys, progress, sender));
        Ok(news)
    }

    pub(in super::super) async fn next(&mut self) -> StoreNews {
        self.feed.next().await
    }
}

async fn load(http: &EtcdClient, keys: &Keys) -> Result<(StoreNews, WatchProgress), String> {
    let (first, behind) = keys.below("");
    let body = json!({ "key": encode(first), "range_end": encode(behind) });
    let range: Range = http
        .call("/v3/kv/range", &body)
        .await
        .map_err(|error| format!("etcd cannot be read: {error}"))?;
    let index = range.header.revision;
    let item = |kv: &KeyValue| Some((keys.path(&decode(&kv.key))?, kv.item()));
    let items = range.kvs.iter().filter_map(item).collect();
    let newest = range.kvs.into_iter().max_by_key(|kv| kv.mod_revision).map(|kv| (kv, index));
    let progress = WatchProgress { next: index + 1, newest, refused: 0 };
    Ok((StoreNews::AllValues { items, index }, progress))
}

/// The progress of a watch.
struct WatchProgress {
    /// The first change that has not been received.
    next: u64,
    /// The value that was written last, and the revision at which it was read.
    newest: Option<(KeyValue, u64)>,
    /// The number of refusals in a row.
    refused: u32,
}

/// Watches for ever, and moves to another server if necessary. Reports when all of them refuse.
async fn run(
    http: Arc<EtcdClient>,
    keys: Keys,
    mut progress: WatchProgress,
    sender: mpsc::Sender<StoreNews>,
) {
    let mut pause = RETRY_MIN;
    loop {
        let before = progress.next;
        match watch(&http, &keys, &mut progress, &sender).await {
            WatchEnd::ReceiverDropped => return,
            WatchEnd::Broken => {}
            WatchEnd::Refused(why) if progress.refused == REFUSED_MAX => {
                let why = format!("it does not send changes to this node: {why}");
                let _ = sender.send(StoreNews::Lost(why)).await;
                return;
            }
            WatchEnd::Refused(_) => progress.refused += 1,
            WatchEnd::Reverted => {
                let why = "it has lost changes, probably because a backup was restored";
                let _ = sender.send(StoreNews::Lost(why.to_owned())).await;
                return;
            }
            WatchEnd::Compacted => {
                if let Ok((news, loaded)) = load(&http, &keys).await {
                    progress = loaded;
                    if sender.send(news).await.is_err() {
                        return;
                    }
                }
            }
        }
        if progress.next > before {
            pause = RETRY_MIN;
        }
        sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Checks that etcd has the changes that were read. Its revision alone does not show that, because other programs raise it.
async fn check_history(http: &EtcdClient, progress: &WatchProgress) -> Result<(), WatchEnd> {
    let Some((newest, read_at)) = &progress.newest else { return Ok(()) };
    let body = json!({ "key": newest.key, "revision": read_at.to_string() });
    let range: Range = http.call("/v3/kv/range", &body).await.map_err(WatchEnd::of)?;
    let is_same = range.kvs.first() == Some(newest) && range.header.revision + 1 >= progress.next;
    if is_same { Ok(()) } else { Err(WatchEnd::Reverted) }
}

/// Watches until it ends.
async fn watch(
    http: &EtcdClient,
    keys: &Keys,
    progress: &mut WatchProgress,
    sender: &mpsc::Sender<StoreNews>,
) -> WatchEnd {
    let (first, behind) = keys.below("");
    let body = json!({ "create_request": {
        "key": encode(first),
        "range_end": encode(behind),
        "start_revision": progress.next.to_string(),
    } });
    let mut streamed = match http.stream("/v3/watch", &body).await {
        Ok(streamed) => streamed,
        Err(failed) => return WatchEnd::of(failed),
    };
    // Only now that the stream is open: a restore after this check ends it.
    if let Err(end) = check_history(http, progress).await {
        return end;
    }
    let mut buffer = Vec::new();
    let mut look = interval(CHECK_INTERVAL);
    loop {
        let frame = tokio::select! {
            frame = streamed.body.frame() => frame,
            () = sender.closed() => return WatchEnd::ReceiverDropped,
            // A server that hangs sends nothing. Other requests notice that, and move to another server.
            _ = look.tick() => {
                if http.current() == streamed.server {
                    continue;
                }
                return WatchEnd::Broken;
            }
        };
        let Some(Ok(frame)) = frame else { return WatchEnd::Broken };
        let Ok(data) = frame.into_data() else { continue };
        buffer.extend_from_slice(&data);
        if buffer.len() > MESSAGE_BYTES_MAX {
            return WatchEnd::Broken;
        }
        // A long message must not be searched from its beginning with every frame.
        if !data.contains(&b'\n') {
            continue;
        }
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            if let Some(refusal) = EtcdRefusal::of(&line) {
                return WatchEnd::of(http.handle_stream_refusal(&streamed, refusal));
            }
            match handle_line(&line, keys, progress, sender).await {
                None => {}
                Some(end) => {
                    if matches!(end, WatchEnd::Refused(_)) {
                        // Some releases do not say that the login has expired.
                        http.expire_login(&streamed);
                    }
                    return end;
                }
            }
        }
    }
}

async fn handle_line(
    line: &[u8],
    keys: &Keys,
    progress: &mut WatchProgress,
    sender: &mpsc::Sender<StoreNews>,
) -> Option<WatchEnd> {
    let Ok(WatchMessage { result: watched }) = serde_json::from_slice(line) else {
        return Some(WatchEnd::Broken);
    };
    if watched.compact_revision > 0 {
        return Some(WatchEnd::Compacted);
    }
    if watched.canceled {
        return Some(WatchEnd::Refused(watched.cancel_reason));
    }
    progress.refused = 0;
    if watched.events.is_empty() {
        return None;
    }
    let update = |event: &WatchEvent| -> Option<Update> {
        let path = keys.path(&decode(&event.kv.key))?;
        Some((path, event.is_put().then(|| event.kv.item())))
    };
    let updates: Vec<Update> = watched.events.iter().filter_map(update).collect();
    let last = watched.events.iter().map(|event| event.kv.mod_revision).max();
    let index = last.unwrap_or_default();
    progress.next = progress.next.max(index + 1);
    if let Some(WatchEvent { kv, .. }) = watched.events.into_iter().rfind(WatchEvent::is_put) {
        let read_at = kv.mod_revision;
        progress.newest = Some((kv, read_at));
    }
    sender
        .send(StoreNews::Changed { updates, index })
        .await
        .is_err()
        .then_some(WatchEnd::ReceiverDropped)
}
