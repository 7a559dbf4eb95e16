//! Tracks the servers of one group through the nodes.
//!
//! Events bring changes at once. Polls find a node that knows a leader. The two may come from different nodes, behind a load
//! balancer or when a node is full, and the one that sends the events may be cut off from the others.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::cli::answers::{OneGroup, ReadMetadata};
use crate::cli::events::EventSource;
use crate::cli::nodes::{Nodes, segment};
use crate::cli::{Exit, Failure};
use crate::front::RouteUpdater;
use crate::http_addr::HttpAddr;
use crate::routed_group::{ChangeStatus, RoutedGroup};

/// How often a node is polled in addition to its event stream, to check that it is alive and to read the lag of replicas.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long it may take to answer, or to open a stream. There are no polls meanwhile.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after no node has accepted another listener.
const LISTEN_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Follower<'a> {
    updater: RouteUpdater,
    group: String,
    nodes: &'a Nodes,
    events: Option<EventSource>,
    /// The epochs in the last poll and the last event.
    polled_epoch: u64,
    event_epoch: u64,
    /// The master in the last poll, unless it was being changed.
    polled_master: Option<Arc<str>>,
    /// Whether the last event showed a change in progress whose end a poll has shown.
    is_event_stuck: bool,
    /// Why polls fail.
    trouble: Option<String>,
    /// When the last attempt to listen failed.
    refused_at: Option<Instant>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(updater: RouteUpdater, group: String, nodes: &'a Nodes) -> Self {
        Self {
            updater,
            group,
            nodes,
            events: None,
            polled_epoch: 0,
            event_epoch: 0,
            polled_master: None,
            is_event_stuck: false,
            trouble: None,
            refused_at: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        loop {
            let are_events_behind = self.event_epoch < self.polled_epoch || self.is_event_stuck;
            let polled = self.poll().await;
            self.log_trouble(polled.as_ref().err());
            if let Ok(node) = polled
                && (are_events_behind
                    || self.events.as_ref().is_none_or(|events| events.node != node))
            {
                self.listen().await;
            }
            let mut poll_at = pin!(sleep(POLL_INTERVAL));
            loop {
                tokio::select! {
                    () = &mut poll_at => break,
                    changed = self.next_change() => match changed {
                        Some(group) => self.updater.update(group),
                        // Another node is asked at once.
                        None => break,
                    },
                }
            }
        }
    }

    /// Asks for the group, and returns the node that has answered.
    async fn poll(&mut self) -> Result<HttpAddr, Failure> {
        let path = format!("/v1/groups/{}", segment(&self.group));
        let mut answer = pin!(self.nodes.ask(&Method::GET, &path, None, POLL_TIMEOUT));
        let mut has_event = false;
        let answer = loop {
            tokio::select! {
                answer = &mut answer => break answer?,
                Some(group) = self.next_change() => {
                    has_event = true;
                    self.updater.update(group);
                }
            }
        };
        // A node without a leader may be cut off, and name a master that was replaced.
        if !answer.knows_leader() && self.updater.knows_master() {
            return Err(Failure::new(Exit::NotAsked, "no node knows a leader".to_owned()));
        }
        let ReportedGroup { name, epoch, routed } =
            answer.read::<ReadMetadata<OneGroup<ReportedGroup>>>()?.content.group;
        // The address of the master finds the group only until a failover.
        if let Some(name) = name {
            self.group = name;
        }
        self.polled_epoch = epoch;
        self.polled_master =
            (routed.status == ChangeStatus::Settled).then(|| Arc::clone(&routed.master));
        // The answer may be older than an event that has arrived meanwhile.
        if !has_event || self.event_epoch < epoch {
            self.updater.update(routed);
        }
        Ok(answer.node)
    }

    fn log_trouble(&mut self, failure: Option<&Failure>) {
        let trouble = failure.map(|failure| failure.message.clone());
        match &trouble {
            _ if trouble == self.trouble => {}
            None => tracing::info!("a node answers again"),
            Some(why) if self.updater.knows_master() => {
                tracing::warn!("clients are forwarded to the last known servers: {why}");
            }
            Some(why) => tracing::warn!("no master is known, so clients get errors: {why}"),
        }
        self.trouble = trouble;
    }

    /// Opens a new stream of events, if possible at the node that has answered last.
    async fn listen(&mut self) {
        if self.refused_at.is_some_and(|at| at.elapsed() < LISTEN_PAUSE) {
            return;
        }
        let opened = EventSource::of_group(self.nodes, &self.group, POLL_TIMEOUT).await;
        match (&opened, self.refused_at) {
            (Err(failure), None) => tracing::warn!(
                "no node sends events, so a new master is found up to a second late: {}",
                failure.message
            ),
            (Ok(_), Some(_)) => tracing::info!("a node sends events again"),
            (Ok(_), None) | (Err(_), Some(_)) => {}
        }
        self.refused_at = opened.is_err().then(Instant::now);
        self.events = opened.ok();
    }

    /// Waits for the next change that is not outdated; `None` when the stream ends. Waits for ever if there is no stream.
    async fn next_change(&mut self) -> Option<RoutedGroup> {
        let Some(events) = &mut self.events else { return std::future::pending().await };
        while let Ok(event) = events.next().await {
            let event = serde_json::from_str::<GroupEvent>(&event.data).ok();
            if let Some(group) = event.and_then(|mut event| event.group.or(event.groups.pop())) {
                self.event_epoch = group.epoch;
                // The epoch rises with the decision, and a node may be cut off before the master changes.
                self.is_event_stuck = group.epoch == self.polled_epoch
                    && group.routed.status != ChangeStatus::Settled
                    && self
                        .polled_master
                        .as_ref()
                        .is_some_and(|master| *master != group.routed.master);
                if group.epoch >= self.polled_epoch && !self.is_event_stuck {
                    return Some(group.routed);
                }
            }
        }
        self.events = None;
        None
    }
}

#[derive(Deserialize)]
struct ReportedGroup {
    name: Option<String>,
    #[serde(default)]
    epoch: u64,
    #[serde(flatten)]
    routed: RoutedGroup,
}

/// An event of one group: the first has a list, the others what changed.
#[derive(Deserialize)]
struct GroupEvent {
    group: Option<ReportedGroup>,
    #[serde(default)]
    groups: Vec<ReportedGroup>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::cli::login::NodeLogin;
    use crate::config::Origin;

    /// Acts as a load balancer that sends polls to a current node, and three listeners to one that is cut off.
    async fn balance(listener: TcpListener, (old_epoch, old_status): (u64, &str)) {
        let group = |epoch: u64, master: &str, status: &str| {
            json!({
                "node": "a", "leader": "a", "as_of": "2026-01-01T00:00:00.000Z",
                "group": { "name": "g", "epoch": epoch, "master": master, "status": status, "instances": [] },
            })
        };
        let mut streams = Vec::new();
        while streams.len() < 3 {
            let (mut client, _) = listener.accept().await.expect("a client");
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(client.read_u8().await.expect("a whole request"));
            }
            let listens = request.starts_with(b"GET /v1/events");
            let body = match listens {
                true => {
                    format!("event: change\ndata: {}\n\n", group(old_epoch, "old:1", old_status))
                }
                false => group(2, "new:1", "active").to_string(),
            };
            let answer = format!("HTTP/1.1 200 OK\r\n\r\n{body}");
            client.write_all(answer.as_bytes()).await.expect("it reads");
            streams.extend(listens.then_some(client));
        }
    }

    #[tokio::test]
    async fn outdated_events_are_ignored_and_their_stream_is_replaced() {
        tokio::join!(
            follow_with_events_of((1, "active")),
            follow_with_events_of((2, "failing_over"))
        );
    }

    async fn follow_with_events_of(cut_off: (u64, &str)) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let nodes = Nodes::parse(&addr, &Origin::Flag { name: "nodes" }, NodeLogin::default());
        let (nodes, (updater, mut route)) = (nodes.expect("an address"), RouteUpdater::new(0));
        tokio::select! {
            () = Follower::new(updater, "g".to_owned(), &nodes).run() => panic!("it has ended"),
            _ = route.wait_for(|route| route.master.as_deref() == Some("old:1")) => panic!("the old master is used"),
            ended = timeout(Duration::from_secs(20), balance(listener, cut_off)) => ended.expect("new streams"),
        }
        assert_eq!(route.borrow().master.as_deref(), Some("new:1"));
    }
}
