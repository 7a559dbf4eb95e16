//! `redis-failover forget`: removes a replica that is permanently gone.

use clap::{ArgMatches, Command};
use hyper::Method;

use super::consent::Preview;
use super::nodes::segment;
use super::operate::{self, ChangeRequest, Operator};
use super::output::{Output, clean};
use super::{Environment, Exit, Job, Parsed};
use crate::config::ConfigError;

pub(super) fn command() -> Command {
    let command = Command::new("forget")
        .about("Forgets a replica that no longer exists")
        .arg(operate::group_arg().required(true))
        .arg(operate::instance_arg());
    operate::args(command)
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let operator = Operator::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let group = operate::group(matches).unwrap_or_default();
    let instance = operate::instance(matches);
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        let path = format!("/v1/groups/{}/replicas/{}", segment(&group), segment(&instance));
        let change = ChangeRequest { method: Method::DELETE, path, body: None };
        let step =
            format!("{instance} is not watched any more; it comes back when it follows the master");
        let title = format!("forget {instance} of {group}");
        let plan = Preview { title, steps: vec![step], warnings: Vec::new() };
        let answer = operator.change(&change, &plan, output).await?;
        answer.print(output, || clean(&format!("{group} has no replica {instance} any more.")));
        Ok(Exit::Done)
    })))
}
