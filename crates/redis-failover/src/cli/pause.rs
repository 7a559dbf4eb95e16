//! `redis-failover pause`: stops all actions on one group or on all groups.

use clap::{Arg, ArgMatches, Command};
use hyper::Method;
use serde_json::{Map, json};

use super::consent::Preview;
use super::nodes::segment;
use super::operate::{self, ChangeRequest, Expiry, Operator};
use super::output::{Output, clean, format_time};
use super::overview::GroupHealth;
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;

const REASON: &str = "reason";

pub(super) fn command() -> Command {
    let command = Command::new("pause")
        .about("Stops all actions on one group or all groups, for maintenance")
        .arg(operate::group_arg())
        .arg(Arg::new(REASON).long(REASON).value_name("TEXT").help("shown with the group"));
    operate::args(Expiry::args(command))
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let operator = Operator::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let group = operate::group(matches);
    let reason = matches.get_one::<String>(REASON).cloned();
    let end = Expiry::read(matches)?;
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        pause(&operator, group.as_deref(), reason, end, output).await
    })))
}

async fn pause(
    operator: &Operator,
    named: Option<&str>,
    reason: Option<String>,
    end: Expiry,
    output: &Output,
) -> Result<Exit, Failure> {
    let groups = operator.groups(named).await?;
    let until = end.resolve(&operator.nodes).await?;
    let mut body = Map::new();
    body.extend(reason.map(|reason| ("reason".to_owned(), json!(reason))));
    body.extend(until.map(|until| ("until_at".to_owned(), json!(until.to_string()))));
    let which = operate::describe_groups(&groups);
    let path = match named {
        Some(group) => format!("/v1/groups/{}/pause", segment(group)),
        None => "/v1/pause".to_owned(),
    };
    let until = match until {
        Some(until) => format!("until {}", format_time(until)),
        None => "until it is resumed".to_owned(),
    };
    let steps = vec![format!("no server is changed {until}, even if a master dies")];
    let unwell = groups.iter().filter(|group| GroupHealth::of(group) < GroupHealth::Paused);
    let mut warnings: Vec<String> = unwell
        .take(operate::NAMED_MAX)
        .map(|group| format!("{} has a problem now: {}", group.name, group.diagnosis.reason))
        .collect();
    let paused = groups.iter().filter(|group| group.status == "paused");
    warnings.extend(paused.take(operate::NAMED_MAX).map(|group| {
        let reason = group.status_reason.as_deref().unwrap_or("no reason is recorded");
        format!("this may replace the reason and the end of the pause of {}: {reason}", group.name)
    }));
    let change = ChangeRequest { method: Method::POST, path, body: Some(body.into()) };
    let plan = Preview { title: format!("pause {which}"), steps, warnings };
    let answer = operator.change(&change, &plan, output).await?;
    answer.print(output, || clean(&format!("Paused {which} {until}.")));
    Ok(Exit::Done)
}
