//! `/v1/history`: past operations, newest first, with every step and the whole ranking.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Response, Uri};
use failover_core::addr::Addr;
use failover_core::instance::Flavor;
use failover_core::node::{GroupName, NodeId};
use failover_core::record::{HistoryEntry, Kind, Outcome, RankedCandidate, Step};
use failover_core::time::{Time, rfc3339};
use failover_core::view::GroupView;
use serde::Serialize;

use super::reply::{self, Problem};
use super::{ApiState, HISTORY_LIMIT, HISTORY_LIMIT_MAX, body};

/// One entry of the history. Unlike the stored form, it has times as text and names the group.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "HistoryEntry"))]
struct HistoryAnswerEntry<'a> {
    id: &'a str,
    group: &'a GroupName,
    /// The kind of the group's servers. For LedisDB, `bytes_possibly_lost` counts log entries.
    flavor: Option<Flavor>,
    kind: Kind,
    epoch: u64,
    old_master: &'a Addr,
    new_master: &'a Option<Addr>,
    cause: &'a str,
    reason: &'a str,
    outcome: Outcome,
    #[serde(serialize_with = "rfc3339::serialize")]
    started_at: Time,
    #[serde(serialize_with = "rfc3339::option::serialize")]
    finished_at: Option<Time>,
    leader: &'a NodeId,
    write_gap_ms: Option<f64>,
    bytes_possibly_lost: Option<u64>,
    steps: &'a [Step],
    ranking: &'a [RankedCandidate],
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct History<'a> {
    history: Vec<HistoryAnswerEntry<'a>>,
}

/// The history of one group, or of all groups if `group=` is missing or empty.
pub(super) async fn list(
    State(context): State<ApiState>,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let group = body::value(uri.query(), "group")?.filter(|group| !group.is_empty());
    let limit = limit(body::value(uri.query(), "limit")?)?;
    let Some(which) = group else {
        return reply::list(context, move |published| {
            reply::read(published, newest(&published.groups(), limit))
        })
        .await;
    };
    let group = super::groups::find(&context, &which).await?;
    Ok(reply::read(&context.published, newest(std::slice::from_ref(&group), limit)))
}

fn limit(given: Option<String>) -> Result<usize, Problem> {
    let Some(given) = given else { return Ok(HISTORY_LIMIT) };
    given.parse().ok().filter(|limit| (1..=HISTORY_LIMIT_MAX).contains(limit)).ok_or_else(|| {
        Problem::bad_request(format!(
            "limit is {given:?}, but must be a number between 1 and {HISTORY_LIMIT_MAX}"
        ))
    })
}

fn newest(groups: &[Arc<GroupView>], limit: usize) -> History<'_> {
    let mut entries = Vec::new();
    for group in groups.iter().rev() {
        // A failover starts at the first sign of the fault, which may be before the entries that were made ahead of it.
        let mut place = Time::ZERO;
        for entry in group.history.iter().rev() {
            place = place.max(entry.started_at);
            entries.push((place, &**group, &**entry));
        }
    }
    // The sort is stable: entries of one group with the same place keep their order.
    entries.sort_by_key(|(place, ..)| *place);
    let newest = entries.into_iter().rev().take(limit);
    History { history: newest.map(|(_, group, entry)| answer_entry(group, entry)).collect() }
}

fn answer_entry<'a>(group: &'a GroupView, entry: &'a HistoryEntry) -> HistoryAnswerEntry<'a> {
    HistoryAnswerEntry {
        id: &entry.id,
        group: &group.name,
        flavor: group.flavor,
        kind: entry.kind,
        epoch: entry.epoch,
        old_master: &entry.old_master,
        new_master: &entry.new_master,
        cause: &entry.cause,
        reason: &entry.reason,
        outcome: entry.outcome,
        started_at: entry.started_at,
        finished_at: entry.finished_at,
        leader: &entry.leader,
        write_gap_ms: entry.write_gap_ms,
        bytes_possibly_lost: entry.bytes_possibly_lost,
        steps: &entry.steps,
        ranking: &entry.ranking,
    }
}
