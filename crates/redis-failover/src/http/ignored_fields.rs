//! Refuses a change with a field that is meant to limit it, and that its route would ignore. More would happen than was asked
//! for. Other unknown fields stay allowed, so that later versions can add some.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::middleware::Next;
use serde_json::{Map, Value};

use super::reply::Problem;
use super::{Limits, body};

/// No change reads these from its query.
const LIMITING_FIELDS: [&str; 7] =
    ["dry_run", "to", "group", "until_at", "expires_at", "paused", "replaces"];

/// What clients may call the end of a pause or a rule.
const END_FIELDS: [&str; 3] = ["until", "until_at", "expires_at"];

const NO_DRY_RUN: &str = "dry_run has no effect here: only switchover and failover have a dry run";

/// Passes on all other requests.
pub(super) async fn guard(
    State(limits): State<Limits>,
    request: Request,
    next: Next,
) -> Result<Response<Body>, Problem> {
    if request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    let (head, body) = request.into_parts();
    let body = body::read(body, &limits).await?;
    match in_query(head.uri.query().unwrap_or_default()).or_else(|| in_body(head.uri.path(), &body))
    {
        Some(why) => Err(Problem::bad_request(format!("{why}; nothing was changed"))),
        None => Ok(next.run(Request::from_parts(head, body.into())).await),
    }
}

/// For a route that reads a query or a form itself.
pub(super) fn refuse_dry_run(form: &[u8]) -> Result<(), Problem> {
    let is_dry_run = form_urlencoded::parse(form)
        .any(|(key, value)| is_same_name("dry_run", &key) && !matches!(&*value, "false" | "0"));
    match is_dry_run {
        true => Err(Problem::bad_request(format!("{NO_DRY_RUN}; nothing was changed"))),
        false => Ok(()),
    }
}

/// Which field of a query would be ignored, and what to do.
fn in_query(query: &str) -> Option<String> {
    let field = form_urlencoded::parse(query.as_bytes())
        .find_map(|(key, _)| LIMITING_FIELDS.into_iter().find(|field| is_same_name(field, &key)))?;
    Some(format!(
        "{field} has no effect in the query: the group belongs in the path, and all other fields in a JSON body"
    ))
}

/// Which field of a body would be ignored, and what to do. A body that is not a JSON object is left to the route.
fn in_body(path: &str, body: &[u8]) -> Option<String> {
    let mut given: Map<String, Value> = serde_json::from_slice(body).ok()?;
    // Some programs always send every field.
    given.retain(|_, value| !(value.is_null() || *value == false || *value == ""));
    let find = |field| given.keys().find(|key| is_same_name(field, key));
    let route: Vec<&str> = path.strip_prefix("/v1/")?.split('/').collect();

    if find("dry_run").is_some() && !matches!(route[..], ["groups", _, "switchover" | "failover"]) {
        return Some(NO_DRY_RUN.to_owned());
    }
    if find("group").is_some() && matches!(route[..], ["pause" | "resume"]) {
        return Some("group has no effect here: the group belongs in the path".to_owned());
    }
    let end = match route[..] {
        ["pause"] | ["groups", _, "pause"] => "until_at",
        ["groups", _, "rules", _] => "expires_at",
        _ => return None,
    };
    let other = END_FIELDS.into_iter().find_map(find).filter(|_| !given.contains_key(end))?;
    Some(format!("{other} has no effect here: write {end}"))
}

/// Whether two names differ at most in letter case and separators.
fn is_same_name(one: &str, other: &str) -> bool {
    let letters = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
    letters(one) == letters(other)
}
