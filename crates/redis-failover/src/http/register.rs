//! `PUT /v1/groups/{group}`: monitors a group under a name, paused from the start if that is asked for.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::addr::Addr;
use failover_core::event::{self, GroupSpec};
use failover_core::node::GroupName;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::groups::{path_param, reply_with_group};
use super::masters::check_new_masters;
use super::operate::check_reason;
use super::reply::{ErrorCode, Problem};
use super::{ApiState, body};
use crate::config::{parse_server, parse_servers};

/// Maximum time until this node shows a committed change.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);
const SHOWN_POLL: Duration = Duration::from_millis(5);

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NewGroup {
    /// Address of the master, or of any instance that leads to it.
    #[cfg_attr(test, schemars(with = "Addr"))]
    master: String,
    /// Replicas that are known even if the master is dead.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<Addr>"))]
    replicas: Vec<String>,
    /// Whether a new group is paused from the start, because another program acts on it.
    #[serde(default)]
    paused: bool,
    /// Why it is paused; up to 1,024 bytes.
    reason: Option<String>,
}

/// Registers a group. The request is idempotent, so scripts may repeat it.
pub(super) async fn add(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let refuse = |why: String| Problem::bad_request(format!("{why}; nothing was changed"));
    let name = GroupName::new(&path_param(which)?).map_err(refuse)?;
    let NewGroup { master, replicas, paused, reason } =
        body::json(request.into_body(), &context.limits).await?;
    check_reason(reason.as_deref())?;
    let master = parse_server(&master).map_err(|fault| refuse(fault.to_string()))?;
    let replicas = parse_servers(&replicas.join(",")).map_err(|fault| refuse(fault.to_string()))?;
    let groups = vec![GroupSpec { name: Some(name.clone()), master: master.clone(), replicas }];
    check_new_masters(&context, &groups).await?;
    context
        .ask(match paused {
            true => {
                let paused = BTreeSet::from([name.clone()]);
                event::Request::AddPaused { groups, paused, reason }
            }
            false => event::Request::Add(groups),
        })
        .await?;
    let published = timeout(SHOWN_WITHIN, async {
        while context.published.named(name.as_str()).is_none() {
            sleep(SHOWN_POLL).await;
        }
    });
    // An address that is known already adds nothing.
    if published.await.is_err() || is_of_another_group(&context, &name, &master) {
        return Err(Problem::new(
            ErrorCode::Refused,
            format!("{master} belongs to a group with another name: see GET /v1/groups"),
        ));
    }
    reply_with_group(&context, &name)
}

fn is_of_another_group(context: &ApiState, name: &GroupName, addr: &Addr) -> bool {
    let is_own = context.published.named(name.as_str()).is_some_and(|own| own.has_instance(addr));
    !is_own && context.published.groups().iter().any(|group| group.has_instance(addr))
}
