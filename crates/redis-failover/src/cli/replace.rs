//! What `switchover` and `failover` have in common: the plan, the confirmation and the result.

use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::consent::{self, Consent, Preview};
use super::history::cost;
use super::nodes::{self, Nodes, segment};
use super::ours::OurGroup;
use super::output::{self, Output, Tone};
use super::table::{Text, wrapped};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::command_line::command_line;
use crate::config::ConfigError;

const GROUP: &str = "group";
const TO: &str = "to";
const DRY_RUN: &str = "dry-run";

/// How long a node waits for the end of such a change, and a little more.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// A node's report of a completed or planned change of master.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct ReplacementReport {
    pub(super) id: Option<String>,
    pub(super) group: String,
    pub(super) flavor: Option<String>,
    pub(super) old_master: String,
    pub(super) new_master: String,
    pub(super) outcome: Option<String>,
    pub(super) reason: String,
    pub(super) write_gap_ms: Option<f64>,
    pub(super) bytes_possibly_lost: Option<u64>,
    pub(super) plan: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The arguments that both commands take.
pub(super) fn args(command: Command) -> Command {
    command
        .arg(
            Arg::new(GROUP)
                .value_name("GROUP")
                .required(true)
                .help("its name, or the address of its master"),
        )
        .arg(
            Arg::new(TO)
                .long(TO)
                .value_name("ADDR")
                .help("the new master [default: the best replica]"),
        )
        .arg(
            Arg::new(DRY_RUN)
                .long(DRY_RUN)
                .action(ArgAction::SetTrue)
                .help("only show what would be done"),
        )
        .arg(consent::arg())
        .args(nodes::args())
        .arg(output::arg())
}

/// Builds the job for a change of master of this `kind`, from the fields of the request that only this kind has.
/// `longer` is added to the time-out of the request.
pub(super) fn read(
    (matches, environment): (&ArgMatches, Environment<'_>),
    kind: &'static str,
    mut body: Map<String, Value>,
    longer: Duration,
) -> Result<Parsed, ConfigError> {
    let nodes = Nodes::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let consent = Consent::read(matches);
    let group = matches.get_one::<String>(GROUP).cloned().unwrap_or_default();
    let is_dry_run = matches.get_flag(DRY_RUN);
    if let Some(to) = matches.get_one::<String>(TO) {
        body.insert("to".to_owned(), json!(to));
    }
    let path = format!("/v1/groups/{}/{kind}", segment(&group));
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        let limit = CHANGE_TIMEOUT + longer;
        if is_dry_run || !consent.is_given() {
            let mut dry_run = body.clone();
            dry_run.insert("dry_run".to_owned(), json!(true));
            let answer = nodes.ask(&Method::POST, &path, Some(&dry_run.into()), limit).await?;
            let planned: ReplacementReport = answer.read()?;
            let ReplacementReport { group, old_master, new_master, .. } = &planned;
            let title = format!("{kind} of {group} from {old_master} to {new_master}");
            let plan = Preview { title, steps: planned.plan, warnings: planned.warnings };
            if is_dry_run {
                answer.print(output, || plan.render(output));
                return Ok(Exit::Done);
            }
            consent.ask(&plan, output)?;
            check_master(&nodes, &planned.group, &planned.old_master).await?;
            // A switchover waits for the replica that the user confirmed. A failover promotes the best replica, which may be
            // a different one.
            if kind == "switchover" {
                body.insert("to".to_owned(), json!(planned.new_master));
            }
        }
        let answer = nodes.ask(&Method::POST, &path, Some(&body.into()), limit).await?;
        if output.json {
            output.print(&answer.text());
        }
        let done: ReplacementReport =
            answer.read().map_err(|failure| Failure { exit: Exit::Unknown, ..failure })?;
        let said = done.result_lines(kind)?;
        if !output.json {
            let lines = said.iter().flat_map(|text| wrapped(text, 0, output));
            output.print(&lines.collect::<Vec<_>>().join("\n"));
        }
        Ok(Exit::Done)
    })))
}

/// The nodes or another person may have replaced the master while the user read the plan.
async fn check_master(nodes: &Nodes, group: &str, planned: &str) -> Result<(), Failure> {
    let master = OurGroup::get(nodes, group).await?.master.to_string();
    if master == planned {
        return Ok(());
    }
    let why = format!(
        "nothing was changed: {master} has replaced {planned} since the plan was shown; see {}",
        command_line(&["history", group])
    );
    Err(Failure::new(Exit::Refused, why))
}

impl ReplacementReport {
    /// The result as readable text.
    fn result_lines(&self, kind: &str) -> Result<Vec<Text>, Failure> {
        let Self { group, old_master, new_master, reason, .. } = self;
        let more = match &self.id {
            Some(id) => {
                let number = id.strip_prefix(&format!("{group}-")).unwrap_or(id);
                command_line(&["history", group, number])
            }
            None => command_line(&["history", group]),
        };
        match self.outcome.as_deref() {
            Some("done") => {
                let flavor = self.flavor.as_deref();
                let cost = match cost(kind, self.write_gap_ms, self.bytes_possibly_lost, flavor) {
                    cost if cost.is_empty() => cost,
                    cost => format!(": {cost}"),
                };
                let done = format!("{new_master} is the master of {group} now{cost}.");
                let warnings = self.warnings.iter();
                let warnings = warnings.map(|w| Text::new(format!("warning: {w}"), Tone::Warning));
                Ok(std::iter::once(Text::from(done)).chain(warnings).collect())
            }
            Some(outcome @ ("undone" | "vetoed")) => Err(Failure::new(
                Exit::Refused,
                format!(
                    "the {kind} was {outcome}, and {old_master} is still the master of {group}: {reason}"
                ),
            )),
            Some("failed") => Err(Failure::new(
                Exit::Refused,
                format!("the {kind} of {group} failed: {reason}; see {more}"),
            )),
            _ => Err(Failure::new(
                Exit::Unknown,
                format!("it is not known how the {kind} of {group} ended: see {more}"),
            )),
        }
    }
}
