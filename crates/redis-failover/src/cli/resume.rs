//! `redis-failover resume`: ends a pause or a halt.

use clap::{ArgMatches, Command};
use hyper::Method;

use super::answers::{ShownGroup, ShownGroups, ShownInstance};
use super::consent::Preview;
use super::nodes::segment;
use super::operate::{self, ChangeRequest, Operator};
use super::output::{Output, clean};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;

pub(super) fn command() -> Command {
    let command = Command::new("resume")
        .about("Ends the pause or the halt of a group, or of all")
        .arg(operate::group_arg());
    operate::args(command)
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let operator = Operator::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let group = operate::group(matches);
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        resume(&operator, group.as_deref(), output).await
    })))
}

async fn resume(
    operator: &Operator,
    named: Option<&str>,
    output: &Output,
) -> Result<Exit, Failure> {
    let groups = operator.groups(named).await?;
    let which = operate::describe_groups(&groups);
    let path = match named {
        Some(group) => format!("/v1/groups/{}/resume", segment(group)),
        None => "/v1/resume".to_owned(),
    };
    let is_paused_or_halted =
        |group: &&ShownGroup| matches!(group.status.as_str(), "paused" | "halted");
    let why = |group: &ShownGroup| {
        let ShownGroup { name, status, status_reason, .. } = group;
        let why = status_reason.as_deref().unwrap_or("the reason is not known");
        format!("{name} is {status}: {why}")
    };
    let is_needless = !groups.iter().any(|group| is_paused_or_halted(&group));
    let mut steps: Vec<String> =
        groups.iter().filter(is_paused_or_halted).take(operate::NAMED_MAX).map(why).collect();
    steps.push(
        "automatic failover is enabled again; if the master is dead now, an eligible replica replaces it at once"
            .to_owned(),
    );
    let warn = |group| second_masters(group).chain(no_successor(group));
    let warnings = groups.iter().filter(is_paused_or_halted).flat_map(warn);
    let warnings = warnings.take(operate::NAMED_MAX).collect();
    let change = ChangeRequest { method: Method::POST, path, body: None };
    let plan = Preview { title: format!("resume {which}"), steps, warnings };
    let answer = operator.change(&change, &plan, output).await?;
    let mut left = if named.is_none() { answer.read::<ShownGroups>()?.groups } else { Vec::new() };
    left.retain(|group| group.status == "paused");
    answer.print(output, || match left.is_empty() {
        true if is_needless => "Nothing was paused or halted.".to_owned(),
        true => clean(&format!("Resumed {which}.")),
        false => clean(&format!(
            "Resumed all but {}: a group that another program acts on is resumed only by its name.",
            names(&left)
        )),
    });
    Ok(Exit::Done)
}

/// A warning for each server that is a master beside the recorded one. Resuming does not choose between them.
fn second_masters(group: &ShownGroup) -> impl Iterator<Item = String> {
    let ShownGroup { master, instances, diagnosis, .. } = group;
    let stays = group.master_instance().is_some_and(answers_as_master)
        && diagnosis.name != "MasterRestartedEmpty";
    let others = instances.iter().filter(move |other| stays && other.addr != *master);
    others.filter(|other| answers_as_master(other)).map(move |ShownInstance { addr, .. }| {
        format!(
            "{addr} is a master too, but {master} stays the master, and writes that only {addr} has can be lost; to keep \
             {addr} instead, first make {master} its replica"
        )
    })
}

/// A warning if the master is down and no server can take its place.
fn no_successor(group: &ShownGroup) -> Option<String> {
    let ShownGroup { name, master, instances, .. } = group;
    let may_serve = |instance: &ShownInstance| instance.eligible || answers_as_master(instance);
    (group.master_instance()?.state == "down" && !instances.iter().any(may_serve)).then(|| {
        format!(
            "{master} is down and no replica is eligible now, so {name} may stay without a master; status says why"
        )
    })
}

fn answers_as_master(instance: &ShownInstance) -> bool {
    instance.state == "up" && instance.role == "master"
}

/// The names of the first groups, and the number of the others.
fn names(groups: &[ShownGroup]) -> String {
    let named: Vec<&str> =
        groups.iter().take(operate::NAMED_MAX).map(|group| group.name.as_str()).collect();
    match groups.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
