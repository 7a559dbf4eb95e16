//! `/master`: the list of masters for simple programs, as comma-separated text.
//!
//! `masters=` is in the query or in a form body. It may be repeated; all of its lists are combined, and empty items are
//! ignored, as in the configuration. If it is in both places, the request is refused, because a replacement with the
//! wrong list would remove groups. A successful change is answered with 200 and an empty body, or with warnings.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Response, StatusCode, header};
use axum::response::IntoResponse;
use failover_core::addr::Addr;
use failover_core::event::{self, GroupSpec};
use failover_core::group::Diagnosis;
use failover_core::node::GroupName;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::reply::{ErrorCode, Problem};
use super::{ApiState, body, ignored_fields};
use crate::config::parse_servers;

const FIELD: &str = "masters";
/// If there are more new groups than this, they are not examined before the answer.
const EXAMINED_MAX: usize = 4;
/// Maximum time to wait for a new master and its replicas before they are examined.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The recorded masters of all groups, sorted by the names of the groups, including masters that are down and halted
/// groups. The header `Age` has the age of the answer, because a node that is cut off may still name an old master.
pub(super) async fn list(State(context): State<ApiState>) -> Response<Body> {
    let age = context.published.age();
    let masters: Vec<String> =
        context.published.groups().iter().map(|group| group.master.to_string()).collect();
    let mut answer = masters.join(",").into_response();
    if let Some(age) = age {
        answer.headers_mut().insert(header::AGE, age.as_secs().into());
    }
    answer
}

/// Adds masters. The answer has the problems that would make the first failover fail; it is empty if there are none.
pub(super) async fn add(
    State(context): State<ApiState>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let specs = specs(&items(&context, request).await?)?;
    check_new_masters(&context, &specs).await?;
    let known = context.published.groups();
    let is_new = |spec: &&GroupSpec| known.iter().all(|group| !group.has_instance(&spec.master));
    let new: Vec<Addr> = specs.iter().filter(is_new).map(|spec| spec.master.clone()).collect();
    context.ask(event::Request::Add(specs)).await?;
    if new.len() > EXAMINED_MAX {
        return Ok(StatusCode::OK.into_response());
    }
    let examined = join_all(new.iter().map(|master| examine(&context, master))).await;
    Ok(match examined.concat() {
        errors if errors.is_empty() => StatusCode::OK.into_response(),
        errors => errors.into_response(),
    })
}

async fn examine(context: &ApiState, master: &Addr) -> String {
    let heard = timeout(FIRST_PROBE_TIMEOUT, async {
        loop {
            let groups = context.published.groups();
            let group = groups.into_iter().find(|group| group.has_instance(master));
            if let Some(group) = group
                && group.diagnosis.name != Diagnosis::NotYetSeen.name()
            {
                return group;
            }
            tokio::time::sleep(FIRST_PROBE_TIMEOUT / 50).await;
        }
    });
    let Ok(group) = heard.await else { return String::new() };
    let errors = context.rounds.examine(&group).await;
    errors.iter().map(|error| format!("{}: {error}\n", group.name)).collect()
}

pub(super) async fn replace(
    State(context): State<ApiState>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let specs = specs(&items(&context, request).await?)?;
    check_new_masters(&context, &specs).await?;
    context.ask(event::Request::Replace(specs)).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn remove(
    State(context): State<ApiState>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let which = items(&context, request).await?;
    if let Some(item) = which.iter().find(|item| !names_a_group(item)) {
        return Err(Problem::bad_request(format!(
            "{item:?} is neither an address (host:port) nor the name of a group; nothing was changed"
        )));
    }
    context.ask(event::Request::Remove(which)).await?;
    Ok(StatusCode::OK)
}

/// Refuses a new master that no replica could follow. Otherwise this would be noticed only at the first failover.
pub(super) async fn check_new_masters(
    context: &ApiState,
    specs: &[GroupSpec],
) -> Result<(), Problem> {
    let groups = context.published.groups();
    let is_known = |addr: &Addr| groups.iter().any(|group| group.has_instance(addr));
    let masters = specs.iter().map(|spec| &spec.master).filter(|addr| !is_known(addr));
    match context.doctor.why_unsupported(masters).await {
        Some(why) => Err(Problem::new(ErrorCode::Refused, format!("{why}; nothing was changed"))),
        None => Ok(()),
    }
}

fn names_a_group(item: &str) -> bool {
    GroupName::new(item).is_ok() || item.parse::<Addr>().is_ok()
}

/// The items in the client's list, at least one.
async fn items(context: &ApiState, request: Request) -> Result<Vec<String>, Problem> {
    let (head, body) = request.into_parts();
    let body = body::read(body, &context.limits).await?;
    let query = head.uri.query().unwrap_or_default().as_bytes();
    ignored_fields::refuse_dry_run(query)?;
    ignored_fields::refuse_dry_run(&body)?;
    let in_query = body::values(query, FIELD);
    let in_form = body::form_values(&head.headers, &body, FIELD)?;
    if !in_query.is_empty() && !in_form.is_empty() {
        return Err(Problem::bad_request(format!(
            "{FIELD} is given both in the query and in the body; nothing was changed"
        )));
    }
    let items: Vec<String> = in_query
        .iter()
        .chain(&in_form)
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect();
    if items.is_empty() {
        return Err(Problem::bad_request(format!(
            "{FIELD} is missing or empty: give addresses separated by commas, in the query or in a form; nothing was changed"
        )));
    }
    Ok(items)
}

fn specs(items: &[String]) -> Result<Vec<GroupSpec>, Problem> {
    let masters = parse_servers(&items.join(","))
        .map_err(|error| Problem::bad_request(format!("{error}; nothing was changed")))?;
    let spec = |master| GroupSpec { name: None, master, replicas: Vec::new() };
    Ok(masters.into_iter().map(spec).collect())
}
