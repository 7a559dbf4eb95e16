//! `/v1/events`: all groups, and then everything that happens to them, as server-sent events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Response, header};
use bytes::Bytes;
use failover_core::node::GroupName;
use failover_core::notice::Notice;
use failover_core::time::{Time, rfc3339};
use failover_core::view::{GroupView, InstanceView};
use futures_util::stream;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::ApiState;
use super::reply::{ErrorCode, Problem};
use crate::feed::{Feed, FeedItem};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Wanted {
    /// The name of a group; all groups by default.
    group: Option<String>,
    /// Whether to also send changes that have no notice, such as a replica that falls behind.
    #[serde(default)]
    updates: bool,
}

/// The groups that a client begins with, or that changed without a log line.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Groups"))]
pub(super) struct GroupsEvent {
    groups: Vec<Arc<GroupView>>,
}

/// Something that happened to a group, as it appears in the log.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Change"))]
pub(super) struct ChangeEvent<'a> {
    /// When it happened.
    #[serde(serialize_with = "rfc3339::serialize")]
    at: Time,
    /// The name of the group.
    name: &'a GroupName,
    /// What happened, for people.
    sentence: &'a str,
    /// The group as it is now; `None` if it is no longer monitored.
    group: Option<Arc<GroupView>>,
}

/// One client.
struct Subscriber {
    feed: Feed,
    group: Option<String>,
    /// The number of events that were sent.
    id: u64,
    /// Whether the client must receive all groups first.
    needs_snapshot: bool,
    /// The groups as they were sent, if the client also wants changes without a notice.
    sent: Option<BTreeMap<GroupName, Arc<GroupView>>>,
    compare_at: Instant,
    compare_every: Duration,
    keepalive_after: Duration,
    _counted: Arc<()>,
}

pub(super) async fn listen(
    State(context): State<ApiState>,
    wanted: Result<Query<Wanted>, QueryRejection>,
) -> Result<Response<Body>, Problem> {
    let Query(Wanted { group, updates }) =
        wanted.map_err(|error| Problem::bad_request(error.body_text()))?;
    let group = group.filter(|group| !group.is_empty());
    let full =
        || Problem::new(ErrorCode::Busy, "too many clients listen to this node; ask another one");
    let counted =
        context.streams.admit(group.is_some(), context.limits.connections_max).ok_or_else(full)?;
    let feed = context.feed().ok_or_else(full)?;
    let listener = Subscriber {
        feed,
        group,
        id: 0,
        needs_snapshot: true,
        sent: updates.then(BTreeMap::new),
        compare_at: Instant::now(),
        compare_every: context.limits.updates_every,
        keepalive_after: context.limits.keepalive_after,
        _counted: counted,
    };
    let events = stream::unfold(listener, |mut listener| async {
        let event = listener.next().await?;
        Some((Ok::<_, Infallible>(event), listener))
    });
    let response = Response::builder()
        .header(header::CONTENT_TYPE, "text/event-stream")
        .header(header::CACHE_CONTROL, "no-store")
        // Otherwise nginx holds events back until its buffer is full.
        .header("x-accel-buffering", "no")
        .body(Body::from_stream(events));
    response.map_err(|error| Problem::new(ErrorCode::Refused, error.to_string()))
}

impl Subscriber {
    async fn next(&mut self) -> Option<Bytes> {
        let silence_ends = Instant::now() + self.keepalive_after;
        loop {
            if std::mem::take(&mut self.needs_snapshot) {
                let groups = self.groups();
                if let Some(sent) = &mut self.sent {
                    *sent =
                        groups.iter().map(|group| (group.name.clone(), group.clone())).collect();
                }
                self.compare_at = Instant::now() + self.compare_every;
                return Some(self.event("snapshot", &GroupsEvent { groups }));
            }
            let wake_at = match self.sent {
                Some(_) => silence_ends.min(self.compare_at),
                None => silence_ends,
            };
            match timeout_at(wake_at, self.feed.next()).await {
                Err(_) => return Some(self.update().unwrap_or(Bytes::from_static(b":\n\n"))),
                Ok(None) => return None,
                Ok(Some(FeedItem::Missed)) => self.needs_snapshot = true,
                Ok(Some(FeedItem::Notice(notice))) if self.wants(notice.group.as_str()) => {
                    return Some(self.change(&notice));
                }
                Ok(Some(FeedItem::Notice(_))) => {}
            }
        }
    }

    fn groups(&self) -> Vec<Arc<GroupView>> {
        match &self.group {
            Some(name) => Vec::from_iter(self.feed.group(name)),
            None => self.feed.groups(),
        }
    }

    fn wants(&self, group: &str) -> bool {
        self.group.as_deref().is_none_or(|wanted| wanted == group)
    }

    fn change(&mut self, notice: &Notice) -> Bytes {
        let group = self.feed.group(notice.group.as_str());
        if let Some(sent) = &mut self.sent {
            match &group {
                Some(group) => sent.insert(group.name.clone(), Arc::clone(group)),
                None => sent.remove(&notice.group),
            };
        }
        let Notice { at, group: name, sentence, .. } = notice;
        self.event("change", &ChangeEvent { at: *at, name, sentence, group })
    }

    /// The groups that have changed since they were sent, if there are any.
    fn update(&mut self) -> Option<Bytes> {
        let mut groups = self.groups();
        let sent = self.sent.as_mut()?;
        self.compare_at = Instant::now() + self.compare_every;
        groups.retain(|group| {
            let before = sent.get(&group.name);
            !before.is_some_and(|before| Arc::ptr_eq(before, group) || is_same(before, group))
        });
        sent.extend(groups.iter().map(|group| (group.name.clone(), Arc::clone(group))));
        (!groups.is_empty()).then(|| self.event("update", &GroupsEvent { groups }))
    }

    fn event(&mut self, kind: &str, data: &impl Serialize) -> Bytes {
        self.id += 1;
        let data = serde_json::to_string(data).expect("all map keys in views are strings");
        // The JSON contains no line ends.
        Bytes::from(format!("id: {}\nevent: {kind}\ndata: {data}\n\n", self.id))
    }
}

/// Whether two views are the same, apart from numbers that change all the time.
fn is_same(before: &GroupView, now: &GroupView) -> bool {
    let state = |instance: &InstanceView| {
        (
            instance.role,
            instance.state,
            instance.how,
            instance.link,
            instance.eligible,
            instance.rule,
        )
    };
    let instances = |group: &GroupView| group.instances.iter().map(state).collect::<Vec<_>>();
    before.status == now.status
        && before.severity == now.severity
        && before.diagnosis == now.diagnosis
        && before.successor == now.successor
        && instances(before) == instances(now)
}
