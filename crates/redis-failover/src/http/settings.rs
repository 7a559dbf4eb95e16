//! `/v1/groups/{group}/settings`: the settings of a group that can change at run time, and the source of each value.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::Response;
use failover_core::event::{self, Tunable};
use failover_core::view::GroupView;
use serde::Serialize;
use serde_json::{Map, Value};

use super::groups::{find, find_here, path_param};
use super::reply::{self, Problem};
use super::{ApiState, body};

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Settings"))]
pub(super) struct SettingsAnswer {
    settings: BTreeMap<&'static str, SettingAnswer>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Setting"))]
struct SettingAnswer {
    /// What is in force.
    value: u64,
    /// `request` if it was changed at run time, else `configuration`.
    from: &'static str,
}

pub(super) async fn show(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
) -> Result<Response<Body>, Problem> {
    let group = find(&context, &path_param(which)?).await?;
    Ok(answer(&context, &group))
}

pub(super) async fn change(
    State(context): State<ApiState>,
    which: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let name = find(&context, &path_param(which)?).await?.name.clone();
    let object: Map<String, Value> = body::json(request.into_body(), &context.limits).await?;
    let changes = object.iter().map(read).collect::<Result<Vec<_>, Problem>>()?;
    context.ask(event::Request::Tune { group: name.clone(), changes }).await?;
    let group = find_here(&context, name.as_str())?;
    Ok(answer(&context, &group))
}

fn read((name, value): (&String, &Value)) -> Result<(Tunable, Option<u64>), Problem> {
    let setting = Tunable::ALL.into_iter().find(|setting| setting.name() == name);
    let names = || Tunable::ALL.map(Tunable::name).join(", ");
    let setting = setting.ok_or_else(|| {
        Problem::bad_request(format!(
            "{name:?} cannot be changed at run time; {} can; nothing was changed",
            names()
        ))
    })?;
    match (value, value.as_number().and_then(body::integer)) {
        (Value::Null, _) => Ok((setting, None)),
        (_, Some(number)) => Ok((setting, Some(number))),
        (_, None) => Err(Problem::bad_request(format!(
            "{name} is {value}, and must be a whole number, or null for the configured value; nothing was changed"
        ))),
    }
}

fn answer(context: &ApiState, group: &GroupView) -> Response<Body> {
    let policy = context.doctor.policy_of(group);
    let settings = Tunable::ALL.into_iter().map(|setting| {
        let is_given = group.settings.get(setting).is_some();
        let from = if is_given { "request" } else { "configuration" };
        (setting.name(), SettingAnswer { value: setting.value(&policy, group), from })
    });
    reply::read(&context.published, SettingsAnswer { settings: settings.collect() })
}
