//! `redis-failover members`: lists, adds and removes the nodes of the cluster.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use hyper::Method;
use serde_json::{Map, json};

use super::answers::{ShownCluster, ShownGroup, ShownMember};
use super::consent::{Consent, Preview};
use super::node_answer::NodeAnswer;
use super::nodes::{self, Nodes, segment};
use super::operate::{self, ChangeRequest, Operator};
use super::output::{self, Output, Tone, age};
use super::table::{Row, Table, Text, wrapped};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;

const ADD: &str = "add";
const REMOVE: &str = "remove";
const ADDR: &str = "addr";
const REPLACES: &str = "replaces";

pub(super) fn command() -> Command {
    let addr = |help: &'static str| Arg::new(ADDR).value_name("ADDR").required(true).help(help);
    let replaces = Arg::new(REPLACES).long(REPLACES).value_name("ADDR");
    Command::new("members")
        .about("Lists the nodes of the cluster, adds one or removes one")
        .disable_help_subcommand(true)
        // A flag before the verb would have no effect.
        .args_conflicts_with_subcommands(true)
        .args(nodes::args())
        .arg(output::arg())
        .subcommand(operate::args(
            Command::new(ADD)
                .about("Adds a node, which must already be running")
                .arg(addr("its address for the other nodes, as in its raft_addr"))
                .arg(replaces.help("the member that it replaces")),
        ))
        .subcommand(operate::args(
            Command::new(REMOVE)
                .about("Removes a node permanently")
                .arg(addr("its address for the other nodes")),
        ))
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let (verb, last) = matches.subcommand().unwrap_or(("", matches));
    let nodes = Nodes::read(last, environment)?;
    let output = Output::read(last, environment);
    let wanted = (!verb.is_empty()).then(|| (verb == REMOVE, last.clone()));
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        let answer = match wanted {
            Some((is_removal, matches)) => change(nodes, is_removal, &matches, output).await?,
            None => nodes.get("/v1/cluster").await?,
        };
        let cluster: ShownCluster = answer.read()?;
        answer.print(output, || {
            let mut lines = table(&cluster.members).lines(output);
            lines.extend(cluster.describe_problem().iter().flat_map(|why| wrapped(why, 0, output)));
            lines.join("\n")
        });
        Ok(Exit::Done)
    })))
}

async fn change(
    nodes: Nodes,
    is_removal: bool,
    matches: &ArgMatches,
    output: &Output,
) -> Result<NodeAnswer, Failure> {
    let addr = matches.get_one::<String>(ADDR).map_or("", String::as_str);
    let (change, title, step) = if is_removal {
        let path = format!("/v1/cluster/members/{}", segment(addr));
        let change = ChangeRequest { method: Method::DELETE, path, body: None };
        (change, format!("remove {addr}"), format!("{addr} has no vote any more"))
    } else {
        let replaces = matches.get_one::<String>(REPLACES);
        let mut body = Map::from_iter([("addr".to_owned(), json!(addr))]);
        body.extend(replaces.map(|old| ("replaces".to_owned(), json!(old))));
        let path = "/v1/cluster/members".to_owned();
        let change = ChangeRequest { method: Method::POST, path, body: Some(body.into()) };
        let step = match replaces {
            Some(old) => format!("{addr} replaces {old}"),
            None => format!("{addr} gets a vote when it has caught up with the leader"),
        };
        (change, format!("add {addr}"), step)
    };
    let operator = Operator { nodes, consent: Consent::read(matches) };
    let mut plan = Preview { title, steps: vec![step], warnings: Vec::new() };
    if is_removal && !operator.consent.is_given() {
        plan.warnings = quorum_warnings(&operator).await?;
    }
    operator.change(&change, &plan, output).await
}

/// Names the groups whose quorum needs every voter.
async fn quorum_warnings(operator: &Operator) -> Result<Vec<String>, Failure> {
    let cluster: ShownCluster = operator.nodes.get("/v1/cluster").await?.read()?;
    let voters = cluster.voters().count();
    let mut groups = operator.groups(None).await?;
    // A quorum that equals the majority may be the default, which shrinks with the cluster.
    groups.retain(|group| group.quorum >= voters && group.quorum > voters / 2 + 1);
    let warn = |ShownGroup { name, quorum, .. }: &ShownGroup| {
        format!(
            "{name} has the quorum {quorum}: with fewer nodes its master is never replaced, so lower that first"
        )
    };
    Ok(groups.iter().take(operate::NAMED_MAX).map(warn).collect())
}

fn table(members: &[ShownMember]) -> Table {
    let mut members: Vec<&ShownMember> = members.iter().collect();
    members.sort_by_key(|member| (member.reachable, member.role != "leader", &member.id));
    let row = |member: &ShownMember| {
        let heard = member.last_contact_ms.map(|ms| age(Duration::from_millis(ms)));
        let state = match (member.reachable, heard) {
            (true, _) => Text::new("answers", Tone::Good),
            (false, _) if member.problem.is_some() => Text::new("NOT USABLE", Tone::Bad),
            (false, Some(heard)) => Text::new(format!("SILENT for {heard}"), Tone::Bad),
            (false, None) => Text::new("SILENT", Tone::Bad),
        };
        let http = member.http.as_ref().map_or("unknown".to_owned(), ToString::to_string);
        let cells =
            vec![state, member.id.as_str().into(), member.role.as_str().into(), http.into()];
        let note = |problem| Text::new(format!("It answers, but {problem}."), Tone::Bad);
        Row { cells, notes: member.problem.iter().map(note).collect() }
    };
    Table {
        heading: vec!["STATE", "NODE", "ROLE", "HTTP"],
        rows: members.into_iter().map(row).collect(),
        notes_below: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_problems_come_first() {
        let member = |id: &str, role: &str, reachable| ShownMember {
            id: id.to_owned(),
            http: "10.0.0.1:11000".parse().ok(),
            role: role.to_owned(),
            last_contact_ms: Some(130_000),
            reachable,
            problem: None,
        };
        let members = [
            member("a:1", "follower", true),
            member("b:1", "leader", true),
            member("c:1", "follower", false),
            ShownMember {
                problem: Some("its disk hangs".to_owned()),
                ..member("d:1", "follower", false)
            },
        ];
        assert_eq!(
            table(&members).lines(&Output::for_tests(80)),
            [
                "STATE             NODE  ROLE      HTTP",
                "SILENT for 2 min  c:1   follower  10.0.0.1:11000",
                "NOT USABLE        d:1   follower  10.0.0.1:11000",
                "  It answers, but its disk hangs.",
                "answers           b:1   leader    10.0.0.1:11000",
                "answers           a:1   follower  10.0.0.1:11000",
            ]
        );
    }
}
