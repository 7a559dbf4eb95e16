//! `redis-failover rule`: sets the promotion rule of an instance.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use failover_core::addr::Addr;
use hyper::Method;
use serde_json::{Map, json};

use super::answers::{OneGroup, ShownGroup};
use super::consent::Preview;
use super::node_answer::NodeAnswer;
use super::nodes::segment;
use super::operate::{self, ChangeRequest, Expiry, Operator};
use super::output::{Output, clean, format_time};
use super::{Environment, Exit, Job, Parsed};
use crate::config::ConfigError;

const RULE: &str = "rule";
const NONE: &str = "none";

pub(super) fn command() -> Command {
    let command = Command::new("rule")
        .about("Sets whether an instance is promoted: never, or before or after replicas with the same data")
        .arg(operate::group_arg().required(true))
        .arg(operate::instance_arg())
        .arg(
            Arg::new(RULE)
                .value_name("RULE")
                .required(true)
                .value_parser(PossibleValuesParser::new(["never", "prefer", "prefer_not", NONE]))
                .help("none removes the rule"),
        );
    operate::args(Expiry::args(command))
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let operator = Operator::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let group = operate::group(matches).unwrap_or_default();
    let instance = operate::instance(matches);
    let rule = matches.get_one::<String>(RULE).cloned().unwrap_or_default();
    let end = Expiry::read(matches)?;
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        let path = format!("/v1/groups/{}/rules/{}", segment(&group), segment(&instance));
        let until = end.resolve(&operator.nodes).await?;
        let mut body = Map::from_iter([("rule".to_owned(), json!(rule))]);
        body.extend(until.map(|until| ("expires_at".to_owned(), json!(until.to_string()))));
        let until = until.map(|until| format!(" until {}", format_time(until))).unwrap_or_default();
        let effect = match rule.as_str() {
            NONE => format!("{instance} has no rule for its promotion any more"),
            "never" => format!("{instance} is not promoted{until}"),
            "prefer" => format!("{instance} is promoted before replicas with the same data{until}"),
            _ => format!("{instance} is promoted after replicas with the same data{until}"),
        };
        let change = match rule.as_str() {
            NONE => ChangeRequest { method: Method::DELETE, path, body: None },
            _ => ChangeRequest { method: Method::PUT, path, body: Some(body.into()) },
        };
        let title = format!("rule for {instance} in {group}");
        let plan = Preview { title, steps: vec![effect.clone()], warnings: Vec::new() };
        let answer = operator.change(&change, &plan, output).await?;
        let effect = match remaining_rule(&answer, &instance).filter(|_| rule == NONE) {
            Some(rule) => format!(
                "{instance} still has the rule {rule} of the configuration file: remove it there"
            ),
            None => effect,
        };
        answer.print(output, || clean(&format!("{effect}.")));
        Ok(Exit::Done)
    })))
}

/// The rule that an instance has after the change.
fn remaining_rule(answer: &NodeAnswer, instance: &str) -> Option<String> {
    let OneGroup::<ShownGroup> { group } = answer.read().ok()?;
    let addr = instance.parse::<Addr>().ok()?.to_string();
    group.instances.into_iter().find(|one| one.addr == addr)?.rule
}
