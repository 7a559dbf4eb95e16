//! `redis-failover history`: past operations, with their instances, reasons and cost.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command, value_parser};
use failover_core::time::Time;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::answers::{ReadMetadata, moment};
use super::nodes::{self, Nodes};
use super::output::{self, Output, Tone, age, format_time, size};
use super::table::{Row, Table, Text, wrapped};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::command_line::command_line;
use crate::config::ConfigError;

const GROUP: &str = "group";
const ID: &str = "id";
const LIMIT: &str = "limit";
/// Enough entries to include the last change of master, unless replicas were added and removed very often.
pub(super) const RECENT: u64 = 64;
/// More entries than a group keeps.
const ALL: u64 = 1000;

pub(super) fn command() -> Command {
    Command::new("history")
        .about("Shows what was done and why, the newest first, or every step of one failover")
        .arg(Arg::new(GROUP).value_name("GROUP").help("its name, or the address of its master"))
        .arg(Arg::new(ID).value_name("ID").help("one entry of this group, by its number"))
        .arg(
            Arg::new(LIMIT)
                .long(LIMIT)
                .value_name("COUNT")
                .value_parser(value_parser!(u64).range(1..=1000))
                .default_value("20")
                .help("how many entries"),
        )
        .args(nodes::args())
        .arg(output::arg())
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let nodes = Nodes::read(matches, environment)?;
    let output = Output::read(matches, environment);
    let group = matches.get_one::<String>(GROUP).cloned();
    let id = matches.get_one::<String>(ID).cloned();
    let limit = matches.get_one::<u64>(LIMIT).copied().unwrap_or(ALL);
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        if let (Some(group), Some(id)) = (&group, &id) {
            return show_entry(&nodes, group, id, output).await;
        }
        let answer = nodes.get(&path(group.as_deref(), limit)).await?;
        if output.json {
            output.print(&answer.text());
            return Ok(Exit::Done);
        }
        let ReadMetadata { content, .. } = answer.read::<ReadMetadata<ShownHistory>>()?;
        if content.history.is_empty() {
            output.print("Nothing was done yet.");
        } else {
            output.print(&table(&content.history, group.is_none()).lines(output).join("\n"));
        }
        Ok(Exit::Done)
    })))
}

/// The API path of the newest entries, of one group or of all.
pub(super) fn path(group: Option<&str>, limit: u64) -> String {
    const START: &str = "/v1/history?";
    let mut query = form_urlencoded::Serializer::for_suffix(START.to_owned(), START.len());
    if let Some(group) = group {
        query.append_pair("group", group);
    }
    query.append_pair("limit", &limit.to_string()).finish()
}

async fn show_entry(
    nodes: &Nodes,
    group: &str,
    id: &str,
    output: &Output,
) -> Result<Exit, Failure> {
    #[derive(Deserialize)]
    struct RawHistory<'a> {
        #[serde(borrow)]
        history: Vec<&'a RawValue>,
    }
    let answer = nodes.get(&path(Some(group), ALL)).await?;
    let unreadable = |_| answer.read::<ReadMetadata<ShownHistory>>().err();
    let entries: RawHistory<'_> = match serde_json::from_slice(&answer.body).map_err(unreadable) {
        Ok(entries) => entries,
        Err(failure) => return Err(failure.expect("it cannot be read")),
    };
    for raw in entries.history {
        let Ok(entry) = serde_json::from_str::<ShownEntry>(raw.get()) else { continue };
        if entry.id == id || entry.number() == id {
            let shown =
                if output.json { raw.get().to_owned() } else { entry.render_details(output) };
            output.print(&shown);
            return Ok(Exit::Done);
        }
    }
    Err(Failure::new(
        Exit::BadCall,
        format!(
            "the history of {group} has no entry {id}: {} lists them",
            command_line(&["history", group])
        ),
    ))
}

#[derive(Debug, Deserialize)]
pub(super) struct ShownHistory {
    history: Vec<ShownEntry>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ShownEntry {
    id: String,
    group: String,
    flavor: Option<String>,
    kind: String,
    old_master: String,
    new_master: Option<String>,
    cause: String,
    reason: String,
    outcome: String,
    #[serde(deserialize_with = "moment")]
    started_at: Time,
    leader: String,
    write_gap_ms: Option<f64>,
    bytes_possibly_lost: Option<u64>,
    steps: Vec<ShownStep>,
    ranking: Vec<ShownCandidate>,
}

#[derive(Debug, Deserialize)]
struct ShownStep {
    name: String,
    addr: Option<String>,
    at_ms: f64,
    note: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ShownCandidate {
    addr: String,
    rank: Option<u32>,
    priority: Option<u32>,
    offset: Option<u64>,
    refused: Option<String>,
}

impl ShownHistory {
    /// The newest change of the master, and the newest loss of writes that was found after it, or without any change.
    pub(super) fn render_last_change(&self, now: Time, output: &Output) -> Vec<String> {
        let change = self.history.iter().find(|entry| entry.is_change());
        let mut since = self.history.iter().take_while(|entry| !entry.is_change());
        let loss = since.find(|entry| entry.bytes_possibly_lost > Some(0));
        let mut lines = Vec::new();
        lines.extend(change.or(loss).map(|_| String::new()));
        lines.extend(change.iter().flat_map(|it| it.render_summary("Last change", now, output)));
        lines.extend(loss.iter().flat_map(|loss| loss.render_summary("Found", now, output)));
        lines
    }
}

impl ShownEntry {
    /// Whether this entry may have changed the master of the group.
    fn is_change(&self) -> bool {
        matches!(self.kind.as_str(), "failover" | "manual_failover" | "switchover" | "adoption")
    }

    /// The number of the entry within its group.
    fn number(&self) -> &str {
        let rest = self.id.strip_prefix(self.group.as_str());
        rest.and_then(|rest| rest.strip_prefix('-')).unwrap_or(&self.id)
    }

    fn kind(&self) -> String {
        self.kind.replace('_', " ")
    }

    fn outcome(&self) -> Text {
        let tone = match self.outcome.as_str() {
            "done" => Tone::Good,
            "running" | "undone" => Tone::Warning,
            _ => Tone::Bad,
        };
        Text::new(&self.outcome, tone)
    }

    /// The old and new master, and the cost, if any.
    fn masters_and_cost(&self) -> Option<String> {
        let masters = self.new_master.as_ref().filter(|new| **new != self.old_master);
        let masters = masters.filter(|_| self.is_change());
        let masters = masters.map(|new| format!("{} -> {new}", self.old_master));
        let cost =
            cost(&self.kind, self.write_gap_ms, self.bytes_possibly_lost, self.flavor.as_deref());
        let parts: Vec<String> =
            masters.into_iter().chain((!cost.is_empty()).then_some(cost)).collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// The time and a summary, in two lines.
    fn render_summary(&self, title: &str, now: Time, output: &Output) -> Vec<String> {
        let ago = age(now.since(self.started_at));
        let course = self.masters_and_cost().unwrap_or_else(|| self.reason.clone());
        let what = format!("{title} {ago} ago: {} {}, {course}", self.kind(), self.outcome);
        let more = command_line(&["history", &self.group, self.number()]);
        let mut lines = wrapped(&what.into(), 0, output);
        lines.extend(wrapped(&Text::new(more, Tone::Quiet), 2, output));
        lines
    }

    /// Every step, and every candidate.
    fn render_details(&self, output: &Output) -> String {
        let Self { group, reason, cause, leader, .. } = self;
        let title = format!("{group}: {}, {}", self.kind(), self.outcome);
        let mut lines = wrapped(&Text::new(title, Tone::Title), 0, output);
        lines.extend(
            self.masters_and_cost().iter().flat_map(|course| wrapped(&course.into(), 0, output)),
        );
        lines.extend(wrapped(&format!("{cause}: {reason}").into(), 0, output));
        let led = format!("{}, led by {leader}", format_time(self.started_at));
        lines.extend(wrapped(&Text::new(led, Tone::Quiet), 0, output));
        lines.push(String::new());
        let step = |step: &ShownStep| Row {
            cells: vec![
                format!("{:>9.1} ms", step.at_ms).into(),
                step.name.as_str().into(),
                step.addr.as_deref().unwrap_or_default().into(),
                step.note.as_deref().unwrap_or_default().into(),
            ],
            notes: Vec::new(),
        };
        let heading = vec!["       AFTER", "STEP", "INSTANCE", "NOTE"];
        let rows = self.steps.iter().map(step).collect();
        let steps = Table { heading, rows, notes_below: 0 };
        lines.extend(steps.lines(output));
        if !self.ranking.is_empty() {
            let number = |number: Option<String>| number.unwrap_or_else(|| "unknown".to_owned());
            let candidate = |candidate: &ShownCandidate| Row {
                cells: vec![
                    match candidate.rank {
                        Some(rank) => rank.to_string().into(),
                        None => Text::new("refused", Tone::Warning),
                    },
                    candidate.addr.as_str().into(),
                    number(candidate.priority.map(|priority| priority.to_string())).into(),
                    number(candidate.offset.map(|offset| offset.to_string())).into(),
                ],
                notes: candidate.refused.iter().map(Text::from).collect(),
            };
            let heading = vec!["RANK", "CANDIDATE", "PRIORITY", "OFFSET"];
            let rows = self.ranking.iter().map(candidate).collect();
            let ranking = Table { heading, rows, notes_below: 1 };
            lines.push(String::new());
            lines.extend(ranking.lines(output));
        }
        lines.join("\n")
    }
}

fn table(entries: &[ShownEntry], with_group: bool) -> Table {
    let row = |entry: &ShownEntry| {
        let mut cells = vec![format_time(entry.started_at).into()];
        cells.extend(with_group.then(|| entry.group.as_str().into()));
        cells.extend([entry.number().into(), entry.kind().into(), entry.outcome()]);
        let reason = Text::new(&entry.reason, Tone::Quiet);
        let notes = entry.masters_and_cost().map(Text::from).into_iter().chain([reason]).collect();
        Row { cells, notes }
    };
    let mut heading = vec!["TIME"];
    heading.extend(with_group.then_some("GROUP"));
    heading.extend(["ID", "WHAT", "OUTCOME"]);
    Table { heading, rows: entries.iter().map(row).collect(), notes_below: 0 }
}

/// What a change of master cost applications. Only a switchover knows the last writes of the old master.
pub(super) fn cost(
    kind: &str,
    write_gap_ms: Option<f64>,
    lost: Option<u64>,
    flavor: Option<&str>,
) -> String {
    let gap = write_gap_ms.map(|ms| match Duration::try_from_secs_f64(ms / 1000.0) {
        Ok(gap) if gap >= Duration::from_secs(10) => format!("no writes for {}", age(gap)),
        _ => format!("no writes for {ms:.0} ms"),
    });
    let lost = lost.map(|lost| match lost {
        0 if kind == "switchover" => "nothing lost".to_owned(),
        0 => "no loss known".to_owned(),
        lost => format!("{} possibly lost", size(lost, flavor)),
    });
    gap.into_iter().chain(lost).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_does_not_claim_that_nothing_was_lost_and_a_later_loss_is_shown_with_it() {
        let entry = |id: &str, kind: &str, lost: u64| {
            serde_json::json!({
                "id": id, "group": "a", "kind": kind, "old_master": "x:1", "new_master": "y:1", "cause": "", "reason": "",
                "outcome": "done", "started_at": "1970-01-01T00:00:00Z", "leader": "n", "bytes_possibly_lost": lost,
                "steps": [], "ranking": [],
            })
        };
        let entries = [entry("a-2", "demotion", 302), entry("a-1", "failover", 0)];
        let history: ShownHistory =
            serde_json::from_value(serde_json::json!({ "history": entries })).expect("a history");
        assert_eq!(
            history.render_last_change(Time::from_millis(9000), &Output::for_tests(100)),
            [
                "",
                "Last change 9 s ago: failover done, x:1 -> y:1, no loss known",
                "  redis-failover history a 1",
                "Found 9 s ago: demotion done, 302 B possibly lost",
                "  redis-failover history a 2",
            ]
        );
    }
}
