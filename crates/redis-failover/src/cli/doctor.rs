//! `redis-failover doctor`: asks a running node what would make failovers fail, lose data or behave unexpectedly, and prints
//! the findings.
//!
//! The node runs the checks, because it has the passwords and network access that a failover would use.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use futures_util::StreamExt as _;
use hyper::Method;
use serde::Deserialize;

use super::login::NodeLogin;
use super::node_answer::NodeAnswer;
use super::nodes::{self, Nodes, segment};
use super::output::{self, Output, clean};
use super::{Environment, Failure, Parsed};
use crate::config::{ConfigError, Origin};

const ADDR: &str = "addr";
const GROUP: &str = "group";

/// How long an answer may take; the node itself waits less for its turn and for its servers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of concurrent requests. A node examines as many groups at once.
const GROUPS_AT_ONCE_MAX: usize = 4;

const AFTER_HELP: &str = "\
Without GROUP, which is a name or the address of a master, all groups are examined. A node reports what it
sees itself: if the nodes are in different networks, ask each of them.
Exit status: 0 only notes (info) were found, 1 the node could not be asked or refused (unknown group, bad token),
2 bad flag, 3 something was found.";

pub(super) fn command() -> Command {
    Command::new("doctor")
        .about(
            "Finds problems that would make a failover fail or lose data, and says how to fix them",
        )
        .after_help(AFTER_HELP)
        .args_override_self(true)
        .arg(
            Arg::new(ADDR)
                .long(ADDR)
                .value_name("URL")
                .conflicts_with_all([nodes::NODES])
                .help("HTTP address of the one node to ask"),
        )
        .args(nodes::args())
        .arg(output::arg())
        .arg(Arg::new(GROUP).value_name("GROUP").help("the group to examine"))
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let nodes = match matches.get_one::<String>(ADDR) {
        Some(given) => {
            let login = NodeLogin::read(matches, environment)?;
            Nodes::parse(given, &Origin::Flag { name: ADDR }, login)?
        }
        None => Nodes::read(matches, environment)?,
    };
    let group = matches.get_one::<String>(GROUP).cloned();
    let json = Output::read(matches, environment).json;
    Ok(Parsed::Doctor(Doctor { nodes, group, json }))
}

/// The groups to examine, and the nodes to ask.
#[derive(Clone, Debug)]
pub struct Doctor {
    nodes: Nodes,
    /// Print the raw answers of the node, one per line.
    json: bool,
    group: Option<String>,
}

/// Whether anything was found that needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing, or only notes.
    Nothing,
    /// At least one error or warning.
    Something,
}

/// A group as the node lists it.
#[derive(Deserialize)]
struct ListedGroup {
    name: String,
}

#[derive(Deserialize)]
struct ListedGroups {
    node: String,
    leader: Option<String>,
    groups: Vec<ListedGroup>,
}

/// The node's report on one group. Other fields are ignored.
#[derive(Deserialize)]
struct Report {
    node: String,
    group: String,
    master: String,
    findings: Vec<ShownFinding>,
}

#[derive(Deserialize)]
struct ShownFinding {
    code: String,
    severity: ShownSeverity,
    addr: Option<String>,
    message: String,
    fix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ShownSeverity {
    Error,
    Warning,
    /// Also any severity that a later version adds.
    #[serde(other)]
    Info,
}

impl Doctor {
    /// Examines one group after the other and prints each report as soon as it is known.
    ///
    /// # Errors
    /// A sentence, when the node or a group could not be asked; the other groups are still reported.
    pub async fn run(&self, mut say: impl FnMut(&str)) -> Result<Found, String> {
        let names = match &self.group {
            Some(group) => vec![group.clone()],
            None => {
                let answer = self.nodes.get("/v1/groups").await;
                let answer = answer.map_err(|failure| self.explain(failure, &mut say))?;
                let ListedGroups { node, leader, groups } =
                    answer.read().map_err(|failure| failure.message)?;
                if groups.is_empty() && leader.is_none() {
                    return Err(clean(&format!(
                        "the node {node} knows no leader and no group, so nothing was examined; see redis-failover status"
                    )));
                }
                if groups.is_empty() && !self.json {
                    say(&format!("the node {node} monitors no group"));
                }
                groups.into_iter().map(|group| group.name).collect()
            }
        };
        let (mut found, mut failed) = (Found::Nothing, Vec::new());
        let asked = names.iter().map(|name| self.report(name));
        let mut reports = futures_util::stream::iter(asked).buffered(GROUPS_AT_ONCE_MAX);
        let mut gap = "";
        while let Some(report) = reports.next().await {
            match report {
                Ok((report, answer)) => {
                    if self.json {
                        say(&answer.text());
                    } else {
                        say(&format!("{gap}{}", render_report(&report)));
                    }
                    gap = "\n";
                    if report.findings.iter().any(|finding| finding.severity < ShownSeverity::Info)
                    {
                        found = Found::Something;
                    }
                }
                Err(failure) => failed.push(self.explain(failure, &mut say)),
            }
        }
        match failed.as_slice() {
            [] => Ok(found),
            [why] => Err(why.clone()),
            [why, ..] => Err(format!(
                "{} of {} groups could not be examined; the first error: {why}",
                failed.len(),
                names.len()
            )),
        }
    }

    async fn report(&self, group: &str) -> Result<(Report, NodeAnswer), Failure> {
        let path = format!("/v1/groups/{}/doctor", segment(group));
        let answer = self.nodes.ask(&Method::GET, &path, None, ANSWER_TIMEOUT).await?;
        Ok((answer.read()?, answer))
    }

    /// Returns the sentence of a failure. A refusal by the node is also printed if JSON is wanted.
    fn explain(&self, failure: Failure, say: &mut impl FnMut(&str)) -> String {
        if let Some(answer) = failure.answer.filter(|_| self.json) {
            say(&String::from_utf8_lossy(&answer));
        }
        failure.message
    }
}

/// A report as people read it: by instance, the worst first, each with its fix.
fn render_report(report: &Report) -> String {
    let count = |severity, name: &str| {
        let count = report.findings.iter().filter(|found| found.severity == severity).count();
        match count {
            0 => None,
            1 => Some(format!("1 {name}")),
            _ => Some(format!("{count} {name}s")),
        }
    };
    let counts: Vec<String> = [
        count(ShownSeverity::Error, "error"),
        count(ShownSeverity::Warning, "warning"),
        count(ShownSeverity::Info, "note"),
    ]
    .into_iter()
    .flatten()
    .collect();
    let summary = if counts.is_empty() { "nothing found".to_owned() } else { counts.join(", ") };
    let Report { node, group, master, findings } = report;
    let mut text = clean(&format!("{group} (master {master}, as {node} sees it): {summary}"));
    text.push('\n');
    let mut places: BTreeMap<Option<&str>, Vec<&ShownFinding>> = BTreeMap::new();
    for finding in findings {
        places.entry(finding.addr.as_deref()).or_default().push(finding);
    }
    let mut places: Vec<_> = places.into_iter().collect();
    for (_, findings) in &mut places {
        findings.sort_by_key(|finding| finding.severity);
    }
    places.sort_by_key(|(place, findings)| (findings.first().map(|worst| worst.severity), *place));
    for (place, findings) in places {
        let _ = writeln!(text, "  {}", clean(place.unwrap_or("the group as a whole")));
        for finding in findings {
            let severity = match finding.severity {
                ShownSeverity::Error => "error",
                ShownSeverity::Warning => "warning",
                ShownSeverity::Info => "note",
            };
            let [code, message, fix] =
                [&finding.code, &finding.message, &finding.fix].map(|text| clean(text));
            let _ = writeln!(text, "    {severity}: {message}. ({code})\n      fix: {fix}.");
        }
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_instance_is_printed_first() {
        let finding = |severity, addr: Option<&str>, message: &str| ShownFinding {
            code: "a_code".to_owned(),
            severity,
            addr: addr.map(str::to_owned),
            message: message.to_owned(),
            fix: "do this".to_owned(),
        };
        let report = Report {
            node: "n".to_owned(),
            group: "g".to_owned(),
            master: "a:1".to_owned(),
            findings: vec![
                finding(ShownSeverity::Info, None, "a note"),
                finding(ShownSeverity::Warning, Some("a:1"), "a warning"),
                finding(ShownSeverity::Warning, Some("b:1"), "another"),
                finding(ShownSeverity::Error, Some("b:1"), "an error"),
            ],
        };
        assert_eq!(
            render_report(&report),
            "g (master a:1, as n sees it): 1 error, 2 warnings, 1 note\n  b:1\n    error: an error. (a_code)\n      fix: do \
             this.\n    warning: another. (a_code)\n      fix: do this.\n  a:1\n    warning: a warning. (a_code)\n      fix: do \
             this.\n  the group as a whole\n    note: a note. (a_code)\n      fix: do this."
        );
    }
}
