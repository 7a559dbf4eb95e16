//! `/metrics` for Prometheus. Present values are read from the published groups at each request. Events are counted
//! when they happen.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Response, header};
use failover_core::notice::What;
use failover_core::record::{HistoryEntry, Kind, Outcome};
use failover_core::time::Time;
use failover_core::view::{self, GroupView, StatusView};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::ApiState;
use super::reply::{ErrorCode, Problem};
use crate::feed::{Feed, FeedItem};
use crate::hooks;
use crate::published::Published;

/// Upper limits of the buckets for durations, in seconds.
const DURATIONS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 3.0, 10.0, 60.0];

type Label = (&'static str, String);

/// All metrics of one node.
#[derive(Debug)]
pub(super) struct Metrics {
    registry: Registry,
    changes: Family<[Label; 4], Counter>,
    write_gaps: Histogram,
    announce_times: Histogram,
    lost: Counter,
}

impl Metrics {
    pub(super) fn new(published: Arc<Published>, hooks: hooks::HookViews) -> Self {
        let mut registry = Registry::with_prefix("redis_failover");
        let (changes, lost) = (Family::default(), Counter::default());
        let [write_gaps, announce_times] = [(), ()].map(|()| Histogram::new(DURATIONS));
        registry.register(
            "changes",
            "Changes of the master and repairs since this node was started, by kind, cause and outcome",
            changes.clone(),
        );
        registry.register_with_unit(
            "write_gap",
            "How long a group had no master, from the first sign to the verified promotion",
            Unit::Seconds,
            write_gaps.clone(),
        );
        registry.register_with_unit(
            "told",
            "How long it took until the nodes named the new master, from the first sign or the request",
            Unit::Seconds,
            announce_times.clone(),
        );
        registry.register(
            "possibly_lost_bytes",
            "Data that the old masters had last reported and the new masters did not have",
            lost.clone(),
        );
        registry.register_collector(Box::new(CurrentValues { published, hooks }));
        Self { registry, changes, write_gaps, announce_times, lost }
    }

    /// Counts what happens until the program stops.
    pub(super) async fn count(&self, mut feed: Feed) {
        while let Some(news) = feed.next().await {
            let FeedItem::Notice(notice) = news else { continue };
            let Some(group) = feed.group(notice.group.as_str()) else { continue };
            let mut history = group.history.iter();
            if let Some(entry) =
                history.find(|entry| is_end_of(&notice.what, entry.kind, entry.outcome))
            {
                self.record(&group, entry);
            }
        }
    }

    fn record(&self, group: &GroupView, entry: &HistoryEntry) {
        let word = |value: serde_json::Result<serde_json::Value>| {
            value.ok().and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
        };
        let labels = [
            ("group", group.name.to_string()),
            ("kind", word(serde_json::to_value(entry.kind))),
            ("cause", entry.cause.clone()),
            ("outcome", word(serde_json::to_value(entry.outcome))),
        ];
        self.changes.get_or_create(&labels).inc();
        if let Some(ms) = entry.write_gap_ms {
            self.write_gaps.observe(ms / 1000.0);
        }
        if let Some(step) = entry.steps.iter().find(|step| step.name == "told") {
            self.announce_times.observe(step.at_ms / 1000.0);
        }
        self.lost.inc_by(entry.bytes_possibly_lost.unwrap_or_default());
    }
}

/// Whether a notice reports the end of such an entry. When it is read, the history may already have newer ones.
fn is_end_of(what: &What, kind: Kind, outcome: Outcome) -> bool {
    let is_of_kind = match kind {
        Kind::Failover | Kind::ManualFailover => matches!(
            what,
            What::FailoverDone { .. }
                | What::FailoverFailed
                | What::FailoverUndone
                | What::FailoverVetoed
        ),
        Kind::Switchover => matches!(
            what,
            What::SwitchoverDone { .. } | What::SwitchoverFailed | What::SwitchoverUndone
        ),
        Kind::Demotion | Kind::Repair => {
            matches!(what, What::Repaired { .. } | What::RepairFailed { .. })
        }
        Kind::Adoption | Kind::ReplicaEvent => false,
    };
    is_of_kind && outcome != Outcome::Running
}

pub(super) async fn show(State(context): State<ApiState>) -> Result<Response<Body>, Problem> {
    let mut text = String::new();
    encode(&mut text, &context.metrics.registry).map_err(|error| {
        Problem::new(ErrorCode::Busy, format!("the metrics cannot be written: {error}"))
    })?;
    Response::builder()
        .header(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")
        .body(Body::from(text))
        .map_err(|error| Problem::new(ErrorCode::Busy, error.to_string()))
}

/// The present values.
#[derive(Debug)]
struct CurrentValues {
    published: Arc<Published>,
    hooks: hooks::HookViews,
}

impl Collector for CurrentValues {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let groups = self.published.groups();
        encode_node(&mut encoder, &self.published)?;
        encode_groups(&mut encoder, &groups, &self.published)?;
        encode_instances(&mut encoder, &groups)?;
        encode_hooks(&mut encoder, &self.hooks.all())
    }
}

fn encode_node(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    const NO_LABELS: [Label; 0] = [];
    let leader = published.leader();
    let has_leader = [(NO_LABELS, i64::from(leader.is_some()))];
    gauges(encoder, "has_leader", "Whether this node knows a leader", has_leader)?;
    let is_leader = [(NO_LABELS, i64::from(leader.as_ref() == Some(published.node())))];
    gauges(encoder, "is_leader", "Whether this node is the leader", is_leader)?;
    gauges_with_unit(
        encoder,
        ("stale", Some(&Unit::Seconds)),
        "How long ago this node last heard from the leader, or the leader from a majority",
        published.age().map(|age| (NO_LABELS, age.as_secs_f64())),
    )?;
    let connections = published
        .connections()
        .counts()
        .map(|(protocol, count)| ([("protocol", protocol.to_owned())], saturated(count)));
    gauges(encoder, "client_connections", "Clients that are connected to this node", connections)?;
    encoder
        .encode_descriptor(
            "leader_changes",
            "Leader elections since this node was started, including those that the same node won again",
            None,
            MetricType::Counter,
        )?
        .encode_counter::<NoLabelSet, _, u64>(&published.leader_changes(), None)
}

fn encode_groups(
    encoder: &mut DescriptorEncoder<'_>,
    groups: &[Arc<GroupView>],
    published: &Published,
) -> fmt::Result {
    let label = |group: &GroupView| ("group", group.name.to_string());
    let mut gauge = |name, help, value: &dyn Fn(&GroupView) -> i64| {
        gauges(encoder, name, help, groups.iter().map(|group| ([label(group)], value(group))))
    };
    gauge(
        "group_writable",
        "Whether the master of the group answers as a master, and is not known to refuse writes",
        &|group| is_writable(group).into(),
    )?;
    gauge("group_acted_on", "0 while the group is paused or halted", &|group| {
        i64::from(!matches!(group.status, StatusView::Paused | StatusView::Halted))
    })?;
    gauge(
        "group_halted",
        "Whether the group is halted after a failed failover, until it is resumed",
        &|group| i64::from(group.status == StatusView::Halted),
    )?;
    gauge("group_candidates", "Replicas that could be promoted now", &|group| {
        saturated(group.instances.iter().filter(|instance| instance.eligible).count())
    })?;
    gauge(
        "group_errors",
        "Problems found by the doctor that would make the next failover fail",
        &|group| saturated(published.errors(&group.name).len()),
    )?;
    let diagnoses = groups
        .iter()
        .map(|group| ([label(group), ("diagnosis", group.diagnosis.name.to_owned())], 1));
    gauges(encoder, "group_diagnosis", "The current diagnosis of the group", diagnoses)?;
    for (name, help, find) in TIMESTAMP_GAUGES {
        let moments = groups.iter().filter_map(|group| {
            let entry = find(group)?;
            Some(([label(group)], seconds(entry.finished_at.unwrap_or(entry.started_at))))
        });
        gauges_with_unit(encoder, (name, Some(&Unit::Seconds)), help, moments)?;
    }
    Ok(())
}

fn encode_instances(encoder: &mut DescriptorEncoder<'_>, groups: &[Arc<GroupView>]) -> fmt::Result {
    let instances = || {
        groups.iter().flat_map(|group| {
            group.instances.iter().map(move |instance| {
                let labels =
                    [("group", group.name.to_string()), ("addr", instance.addr.to_string())];
                (labels, group, instance)
            })
        })
    };
    let masters = instances()
        .map(|(labels, group, instance)| (labels, i64::from(instance.addr == group.master)));
    gauges(encoder, "instance_is_master", "Whether it is the recorded master", masters)?;
    let up = instances()
        .map(|(labels, _, instance)| (labels, i64::from(instance.state == view::State::Up)));
    gauges(encoder, "instance_up", "Whether it answers this node", up)?;
    let lags = instances()
        .filter_map(|(labels, _, instance)| Some((labels, saturated(instance.lag_bytes?))));
    gauges(encoder, "instance_lag_bytes", "How far it is behind the most advanced one", lags)
}

fn encode_hooks(encoder: &mut DescriptorEncoder<'_>, hooks: &[hooks::HookView]) -> fmt::Result {
    gauges(
        encoder,
        "hook_calls_waiting",
        "Calls of hooks that are in progress or wait for a retry",
        hooks.iter().map(|hook| ([("hook", hook.name.clone())], saturated(hook.queued))),
    )?;
    let mut calls = encoder.encode_descriptor(
        "hook_calls",
        "Calls of hooks that succeeded or were given up since this node was started",
        None,
        MetricType::Counter,
    )?;
    for hook in hooks {
        for (outcome, count) in [("delivered", hook.delivered), ("failed", hook.failed)] {
            let labels = [("hook", hook.name.clone()), ("outcome", outcome.to_owned())];
            calls.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
    }
    Ok(())
}

/// A count as the value of a gauge.
fn saturated(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// Selects an entry of the history.
type FindEntry = fn(&GroupView) -> Option<&HistoryEntry>;

/// Times from the history, which all nodes share and which is kept after a restart: name, help, and the entry that counts.
const TIMESTAMP_GAUGES: [(&str, &str, FindEntry); 3] = [
    (
        "group_last_failover_timestamp",
        "When a dead master of the group was last replaced",
        |group| failovers(group).next(),
    ),
    (
        "group_last_flapping_timestamp",
        "When the master was last replaced for the third time within a minute",
        |group| {
            let mut pairs = failovers(group).zip(failovers(group).skip(2));
            pairs
                .find(|(third, first)| {
                    third.started_at.since(first.started_at) < Duration::from_mins(1)
                })
                .map(|(third, _)| third)
        },
    ),
    (
        "group_last_loss_timestamp",
        "When the group last possibly lost acknowledged writes",
        |group| {
            entries(group).find(|entry| entry.bytes_possibly_lost.is_some_and(|bytes| bytes > 0))
        },
    ),
];

/// The history, newest first.
fn entries(group: &GroupView) -> impl Iterator<Item = &HistoryEntry> {
    group.history.iter().map(|entry| &**entry)
}

fn failovers(group: &GroupView) -> impl Iterator<Item = &HistoryEntry> {
    entries(group).filter(|entry| entry.kind == Kind::Failover && entry.outcome == Outcome::Done)
}

/// Seconds since the Unix epoch.
fn seconds(at: Time) -> f64 {
    Duration::from_micros(at.as_micros()).as_secs_f64()
}

fn gauges<L: EncodeLabelSet, V: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (L, V)>,
) -> fmt::Result {
    gauges_with_unit(encoder, (name, None), help, values)
}

/// The same with a unit, which is appended to the name.
fn gauges_with_unit<L: EncodeLabelSet, V: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, unit): (&str, Option<&Unit>),
    help: &str,
    values: impl IntoIterator<Item = (L, V)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, unit, MetricType::Gauge)?;
    for (labels, value) in values {
        metric.encode_family(&labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

fn is_writable(group: &GroupView) -> bool {
    let master = group.instances.iter().find(|instance| instance.addr == group.master);
    master.is_some_and(|master| {
        master.state == view::State::Up
            && master.role == "master"
            && matches!(master.how, view::How::Replied)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_not_counted_as_the_entry_that_follows_it() {
        assert!(is_end_of(&What::FailoverFailed, Kind::Failover, Outcome::Failed));
        assert!(!is_end_of(&What::FailoverFailed, Kind::Failover, Outcome::Running));
        assert!(!is_end_of(&What::FailoverFailed, Kind::ReplicaEvent, Outcome::Done));
    }
}
