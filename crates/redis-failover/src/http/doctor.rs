//! `/v1/groups/{group}/doctor`: problems that would make a failover fail, lose data or behave unexpectedly.
//!
//! Every node answers from its own observations.

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::Response;
use failover_core::addr::Addr;
use failover_core::node::GroupName;
use serde::Serialize;

use super::ApiState;
use super::groups::{find, path_param};
use super::reply::{self, ErrorCode, Problem};
use crate::doctor::Finding;

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Findings<'a> {
    group: &'a GroupName,
    master: &'a Addr,
    findings: Vec<Finding>,
}

pub(super) async fn show(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let group = find(&context, &path_param(which)?).await?;
    let findings = context.doctor.examine(&group, &context.cluster.view()).await;
    let findings = findings.ok_or_else(|| {
        let why = "too many groups are being examined here; ask again in a moment, or another node";
        Problem::new(ErrorCode::Busy, why)
    })?;
    let (group, master) = (&group.name, &group.master);
    Ok(reply::read(&context.published, Findings { group, master, findings }))
}
