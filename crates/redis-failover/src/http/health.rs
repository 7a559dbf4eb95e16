//! `/v1/health`: whether this node works, and the problems that people should look at.
//!
//! `ok` and the status depend only on the program: false and 503 if no leader is known or its loop has stopped. Halted
//! or unhealthy groups are listed as problems, but do not change the status: a supervisor that restarts the program
//! cannot repair a Redis server.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Response, StatusCode};
use failover_core::group::Diagnosis;
use failover_core::node::NodeId;
use failover_core::view::{GroupView, StatusView};
use serde::Serialize;

use super::{ApiState, HEALTH_PROBLEMS_MAX, reply};
use crate::cluster::Cluster;
use crate::open_files::instance_capacity;
use crate::published::Published;
use crate::reverted_roles::reverted_role_warning;

/// The loop completes ten rounds a second. After this time without one, it is broken or lacks processor time.
pub(super) const LOOP_STALL_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Health"))]
pub(super) struct HealthAnswer<'a> {
    ok: bool,
    version: &'static str,
    node: &'a NodeId,
    leader: Option<NodeId>,
    broker: &'static str,
    groups: usize,
    problems: Vec<String>,
}

pub(super) async fn show(State(context): State<ApiState>) -> Response<Body> {
    let published = &context.published;
    let leader = published.leader();
    let ok = leader.is_some() && published.since_last_round() < LOOP_STALL_MAX;
    let health = HealthAnswer {
        ok,
        version: env!("CARGO_PKG_VERSION"),
        node: published.node(),
        leader,
        broker: published.broker(),
        groups: published.len(),
        problems: problems(published, &context.cluster),
    };
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    reply::json(status, &health)
}

/// The problems, a sentence each: first those of this node, then of other nodes, then of the groups.
pub(crate) fn problems(published: &Published, cluster: &Cluster) -> Vec<String> {
    let groups = published.groups();
    let still = published.since_last_round();
    let mut problems = Vec::new();
    if published.leader().is_none() {
        problems.push("no leader is known: no node acts".to_owned());
    }
    problems.extend(published.problem());
    if still >= LOOP_STALL_MAX {
        problems.push(format!(
            "the decision loop of this node has not run for {} ms, so its answers are outdated; restart the node",
            still.as_millis()
        ));
    }
    problems.extend(capacity_problem(published));
    problems.extend(absence_problems(published, cluster));
    problems.extend(groups.iter().filter_map(|group| halt_or_pause_problem(group)));
    let now = published.now();
    problems.extend(groups.iter().filter_map(|group| {
        // The diagnosis of a group that keeps failing over already says so.
        let why = reverted_role_warning(&group.history, now)
            .filter(|why| !group.diagnosis.reason.contains(why))?;
        Some(format!("the group {}: {why}", group.name))
    }));
    let mut unhealthy = groups.iter().filter(|group| !is_healthy(group));
    while problems.len() < HEALTH_PROBLEMS_MAX
        && let Some(group) = unhealthy.next()
    {
        problems.push(diagnosis(group));
    }
    for group in &groups {
        let errors = published.errors(&group.name).into_iter();
        problems.extend(errors.map(|error| {
            format!("the next failover of the group {} would fail: {error}", group.name)
        }));
    }
    truncate_problems(&mut problems, unhealthy.count());
    problems
}

/// The problem that this node cannot connect to all instances. They were found later, or added by a node with a higher
/// limit.
fn capacity_problem(published: &Published) -> Option<String> {
    let room = instance_capacity(published.has_fronts())?;
    let instances = published.instance_count();
    (instances > room.instances_max).then(|| {
        format!(
            "this node cannot watch all of the {instances} instances, because it can connect to only {}: {}",
            room.instances_max, room.why
        )
    })
}

/// The other nodes that cannot take part in decisions. The groups stay healthy until one more is lost.
fn absence_problems(published: &Published, cluster: &Cluster) -> Vec<String> {
    let view = cluster.view();
    let others = view.absent_voters().filter(|member| member.id != *published.node());
    others
        .map(|member| {
            format!("the node {}; check its log, and the network to it", member.describe_absence())
        })
        .collect()
}

fn is_healthy(group: &GroupView) -> bool {
    group.diagnosis.name == Diagnosis::Healthy.name()
}

fn halt_or_pause_problem(group: &GroupView) -> Option<String> {
    match group.status {
        StatusView::Halted => Some(format!(
            "the group {} is halted until it is resumed: {}",
            group.name,
            group.status_reason.as_deref().unwrap_or("the reason is not known")
        )),
        StatusView::Paused => Some(format!(
            "nothing is done to the group {}: {}",
            group.name,
            group.status_reason.as_deref().unwrap_or("it was paused")
        )),
        StatusView::Active | StatusView::FailingOver | StatusView::SwitchingOver => None,
    }
}

fn diagnosis(group: &GroupView) -> String {
    let mut sentence =
        format!("the group {} is {}: {}", group.name, group.diagnosis.name, group.diagnosis.reason);
    // For a halted or paused group, the sentence about that is sufficient.
    if halt_or_pause_problem(group).is_none()
        && let Some(why) = &group.diagnosis.not_acting_because
        && !sentence.contains(why)
    {
        sentence.push_str("; nothing is done: ");
        sentence.push_str(why);
    }
    sentence
}

/// Limits the length of the list. `more` is the number of problems that were not added to it.
fn truncate_problems(problems: &mut Vec<String>, more: usize) {
    let left_out = problems.len().saturating_sub(HEALTH_PROBLEMS_MAX) + more;
    problems.truncate(HEALTH_PROBLEMS_MAX);
    if left_out > 0 {
        problems.push(format!("{left_out} more problems are not listed; see /v1/groups"));
    }
}
