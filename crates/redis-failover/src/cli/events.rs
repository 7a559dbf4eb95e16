//! Reads the server-sent events of `/v1/events`.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use memchr::memmem;
use tokio::time::{Instant, timeout_at};

use super::Failure;
use super::nodes::{Nodes, READ_TIMEOUT, segment};
use crate::http_addr::HttpAddr;

/// An idle node sends a keepalive every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(25);
/// Longest event: ten thousand groups with a replica each take about a third of it.
const EVENT_BYTES_MAX: usize = 64 << 20;
/// The separator between two events.
const END: &[u8] = b"\n\n";

/// Listens to one node.
pub(super) struct EventSource {
    /// The address of that node.
    pub(super) node: HttpAddr,
    body: Incoming,
    /// Received bytes that were not returned yet.
    pending: Vec<u8>,
    /// The length of the prefix of `pending` that is known to contain no separator.
    searched: usize,
    /// When the wait for more bytes ends. A wait that is cancelled does not start the time again.
    silent_at: Option<Instant>,
}

/// One server-sent event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServerSentEvent {
    /// `snapshot`, `change`, `update`, or a kind that a later version adds.
    pub(super) kind: String,
    /// JSON.
    pub(super) data: String,
}

impl EventSource {
    /// Opens the stream on the first node that accepts another subscriber.
    ///
    /// # Errors
    /// If no node accepts it.
    pub(super) async fn open(nodes: &Nodes) -> Result<Self, Failure> {
        Self::open_path(nodes, "/v1/events", READ_TIMEOUT).await
    }

    /// Like `open`, and also for groups that change without a line in the log.
    ///
    /// # Errors
    /// If no node accepts another subscriber.
    pub(super) async fn with_updates(nodes: &Nodes) -> Result<Self, Failure> {
        Self::open_path(nodes, "/v1/events?updates=true", READ_TIMEOUT).await
    }

    /// Like `open`, for one group only. Each node has `limit` to begin its answer.
    ///
    /// # Errors
    /// If no node accepts another subscriber.
    pub(super) async fn of_group(
        nodes: &Nodes,
        group: &str,
        limit: Duration,
    ) -> Result<Self, Failure> {
        Self::open_path(nodes, &format!("/v1/events?group={}", segment(group)), limit).await
    }

    async fn open_path(nodes: &Nodes, path: &str, limit: Duration) -> Result<Self, Failure> {
        let (node, body) = nodes.listen(path, limit).await?;
        Ok(Self { node, body, pending: Vec::new(), searched: 0, silent_at: None })
    }

    /// Waits for the next event. Cancel safe: no data is lost if the future is dropped.
    ///
    /// # Errors
    /// A sentence, if the stream has ended.
    pub(super) async fn next(&mut self) -> Result<ServerSentEvent, String> {
        loop {
            if let Some(event) = self.take_event() {
                return Ok(event);
            }
            let node = &self.node;
            if self.pending.len() > EVENT_BYTES_MAX {
                return Err(format!("an event of {node} is longer than {EVENT_BYTES_MAX} bytes"));
            }
            let silent_at = *self.silent_at.get_or_insert_with(|| Instant::now() + SILENCE_MAX);
            match timeout_at(silent_at, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    self.silent_at = None;
                    self.pending.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                }
                Ok(Some(Err(_)) | None) => return Err(format!("the connection to {node} ended")),
                Err(_) => {
                    let seconds = SILENCE_MAX.as_secs();
                    return Err(format!("{node} has sent nothing for {seconds} s"));
                }
            }
        }
    }

    /// Takes the first complete event from the buffer.
    fn take_event(&mut self) -> Option<ServerSentEvent> {
        loop {
            let Some(at) = memmem::find(&self.pending[self.searched..], END) else {
                self.searched = self.pending.len().saturating_sub(END.len() - 1);
                return None;
            };
            let end = self.searched + at;
            let event = parse(&String::from_utf8_lossy(&self.pending[..end]));
            self.pending.drain(..end + END.len());
            self.searched = 0;
            if event.is_some() {
                return event;
            }
        }
    }
}

/// Parses an event from its lines; `None` for a keepalive.
fn parse(lines: &str) -> Option<ServerSentEvent> {
    let field = |name: &str| {
        lines
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            .map(str::to_owned)
    };
    Some(ServerSentEvent { kind: field("event")?, data: field("data")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_has_a_kind_and_data() {
        let event = parse("id: 7\nevent: change\ndata: {\"a\": \"event: b\"}").expect("an event");
        assert_eq!((event.kind.as_str(), event.data.as_str()), ("change", "{\"a\": \"event: b\"}"));
        assert_eq!(parse(":"), None);
    }
}
