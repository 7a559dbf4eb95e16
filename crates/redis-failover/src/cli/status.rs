//! `redis-failover status`: shows problems, the actions in progress, and the replica that would be promoted.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command, value_parser};
use failover_core::time::Time;

use super::answers::{
    OneGroup, ReadMetadata, ShownCluster, ShownGroup, ShownGroups, ShownInstance,
};
use super::history::{self, ShownHistory};
use super::nodes::{self, Nodes, segment};
use super::output::{self, Output, Tone, age, size};
use super::overview::{self, GroupHealth};
use super::table::{Row, Table, Text, wrapped};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::command_line::command_line;
use crate::config::ConfigError;

const GROUP: &str = "group";
const WATCH: &str = "watch";

pub(super) fn command() -> Command {
    Command::new("status")
        .about("Shows all groups, the worst first, or everything about one")
        .arg(Arg::new(GROUP).value_name("GROUP").help("its name, or the address of its master"))
        .arg(
            Arg::new(WATCH)
                .long(WATCH)
                .alias("w")
                .short('w')
                .value_name("SECONDS")
                .value_parser(value_parser!(u64).range(1..=86_400))
                .help("refresh the output continuously"),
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
    let every = matches.get_one::<u64>(WATCH).copied().map(Duration::from_secs);
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        let Some(every) = every else {
            output.print(&show(&nodes, group.as_deref(), output).await?);
            return Ok(Exit::Done);
        };
        loop {
            let shown = match show(&nodes, group.as_deref(), output).await {
                Err(failure) if output.json => return Err(failure),
                // A node that does not answer now may do so the next time.
                shown => shown.unwrap_or_else(|failure| failure.message),
            };
            if !output.clear_and_print(&shown) {
                return Ok(Exit::Done);
            }
            tokio::time::sleep(every).await;
        }
    })))
}

async fn show(nodes: &Nodes, group: Option<&str>, output: &Output) -> Result<String, Failure> {
    let cluster = ShownCluster::find_leader(nodes).await?;
    let path = match group {
        Some(group) => format!("/v1/groups/{}", segment(group)),
        None => "/v1/groups".to_owned(),
    };
    let answer = nodes.get(&path).await?;
    if output.json {
        return Ok(answer.text());
    }
    let mut lines = Vec::new();
    let mut say = |text: &Text| lines.extend(wrapped(text, 0, output));
    if group.is_none() {
        let ReadMetadata { node, leader, as_of, stale_ms, content } =
            answer.read::<ReadMetadata<ShownGroups>>()?;
        let cluster = ReadMetadata { node, leader, as_of, stale_ms, content: cluster.content };
        overview::title(&cluster).iter().for_each(&mut say);
        if content.groups.is_empty() && cluster.leader.is_none() {
            say(&"This node knows no group: it gets them from the leader.".into());
            return Ok(lines.join("\n"));
        }
        if content.groups.is_empty() {
            say(&format!(
                "No group is monitored yet. Add one by the address of its master: curl -X POST \
                 '{}://{}/master?masters=HOST:PORT'",
                if answer.node.is_tls { "https" } else { "http" },
                answer.node.addr
            )
            .into());
            return Ok(lines.join("\n"));
        }
        say(&overview::summary(content.groups.iter()));
        lines.push(String::new());
        lines.extend(groups_table(content.groups, as_of).lines(output));
        return Ok(lines.join("\n"));
    }
    let ReadMetadata { node, leader, as_of, stale_ms, content } =
        answer.read::<ReadMetadata<OneGroup>>()?;
    let cluster = ReadMetadata { node, leader, as_of, stale_ms, content: cluster.content };
    let group = content.group;
    let history = nodes.get(&history::path(Some(&group.name), history::RECENT)).await?;
    let history: ReadMetadata<ShownHistory> = history.read()?;
    overview::title(&cluster).iter().for_each(&mut say);
    lines.extend(group_details(&group, as_of, output));
    lines.extend(history.content.render_last_change(as_of, output));
    Ok(lines.join("\n"))
}

/// A row for each group, the worst first.
fn groups_table(mut groups: Vec<ShownGroup>, now: Time) -> Table {
    groups.sort_by_cached_key(|group| (GroupHealth::of(group), group.name.clone()));
    let rows = groups.iter().map(|group| overview::row(group, now)).collect();
    Table { heading: overview::HEADING.to_vec(), rows, notes_below: 1 }
}

/// One group: what is wrong, and its instances.
fn group_details(group: &ShownGroup, now: Time, output: &Output) -> Vec<String> {
    let health = GroupHealth::of(group);
    let state = match overview::since(group, now) {
        since if since.is_empty() => health.name().to_owned(),
        since => format!("{} for {since}", health.name()),
    };
    let title = Text::new(format!("{}: {state}", group.name), health.tone());
    let mut lines = wrapped(&title, 0, output);
    let mut problems = overview::problems(group);
    if problems.is_empty() {
        problems.push(group.diagnosis.reason.as_str().into());
    }
    lines.extend(problems.iter().flat_map(|problem| wrapped(problem, 2, output)));
    if group.status == "halted" {
        let resume = Text::new(command_line(&["resume", &group.name]), Tone::Quiet);
        lines.extend(wrapped(&resume, 2, output));
    }
    lines.push(String::new());
    let mut heading = vec!["STATE", "FOR", "INSTANCE", "ROLE", "BEHIND", "TAKES OVER"];
    let rules = group.instances.iter().any(|instance| instance.rule.is_some());
    let locations = group.instances.iter().any(|instance| instance.location.is_some());
    heading.extend(rules.then_some("RULE"));
    heading.extend(locations.then_some("LOCATION"));
    let row = |instance: &ShownInstance| {
        let mut row = instance_row(group, instance, now);
        let more = [(rules, &instance.rule), (locations, &instance.location)];
        let more = more.into_iter().filter(|(is_shown, _)| *is_shown);
        row.cells.extend(more.map(|(_, text)| text.as_deref().unwrap_or_default().into()));
        row
    };
    let rows = group.instances.iter().map(row).collect();
    lines.extend(Table { heading, rows, notes_below: 1 }.lines(output));
    lines
}

fn instance_row(group: &ShownGroup, instance: &ShownInstance, now: Time) -> Row {
    let is_master = instance.addr == group.master;
    let state = match instance.state.as_str() {
        "up" if instance.how == "replied" => Text::new("up", Tone::Good),
        "down" => Text::new("DOWN", Tone::Bad),
        state => Text::new(format!("{state}, {}", instance.how), Tone::Warning),
    };
    let behind = match instance.lag_bytes {
        _ if is_master => String::new(),
        None => "unknown".to_owned(),
        Some(lag) => size(lag, group.flavor.as_deref()),
    };
    let takes_over = match &group.successor {
        _ if is_master => "",
        Some(next) if *next == instance.addr => "first",
        _ if instance.eligible => "if needed",
        _ => "no",
    };
    // The row already shows that the instance is down.
    let why = instance.not_eligible_because.as_ref();
    let note = why.filter(|_| takes_over == "no" && instance.state != "down");
    let role = match instance.role.as_str() {
        "replica" if is_master && instance.state == "up" => "master, now a replica",
        _ if is_master => "master",
        "master" if instance.state == "up" => "also master",
        "master" => "old master",
        role => role,
    };
    Row {
        cells: vec![
            state,
            age(now.since(instance.since_at)).into(),
            instance.addr.as_str().into(),
            role.into(),
            behind.into(),
            takes_over.into(),
        ],
        notes: note.map(|why| format!("cannot take over: it {why}").into()).into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: &str = "2026-01-31T12:00:10Z";

    fn instance(addr: &str, role: &str, state: &str, why_not: Option<&str>) -> Value {
        json!({
            "addr": addr, "role": role, "state": state, "how": if state == "up" { "replied" } else { "refusing" },
            "since_at": "2026-01-31T12:00:00Z", "lag_bytes": 2_100, "rule": null, "location": null,
            "eligible": why_not.is_none(), "not_eligible_because": why_not,
        })
    }

    fn group(name: &str, diagnosis: &str, instances: &[Value]) -> ShownGroup {
        let reason = format!("this is why it is {diagnosis}");
        let idle = (diagnosis != "Healthy").then_some("a second node has to agree");
        serde_json::from_value(json!({
            "name": name, "flavor": "redis", "master": instances[0]["addr"], "status": "active", "status_reason": null,
            "diagnosis": {
                "name": diagnosis, "reason": reason, "since_at": "2026-01-31T12:00:06Z", "not_acting_because": idle,
            },
            "quorum": 2, "instances": instances,
        }))
        .expect("it is a group")
    }

    fn now() -> Time {
        Time::parse(NOW).expect("a moment")
    }

    #[test]
    fn the_worst_group_comes_first_and_says_why() {
        let master = |state| instance("10.0.0.1:6379", "master", state, Some("is the master"));
        let replica = instance("10.0.0.2:6379", "replica", "up", None);
        let groups = vec![
            group("a", "Healthy", &[master("up"), replica.clone()]),
            group("b", "NoReplicas", &[master("up")]),
            group("c", "MasterCrashed", &[master("down"), replica]),
        ];
        assert_eq!(
            groups_table(groups, now()).lines(&Output::for_tests(60)),
            [
                "STATE      FOR   GROUP  MASTER         REPLICAS",
                "NO WRITES  10 s  c      10.0.0.1:6379  1 of 1 ready",
                "           MasterCrashed: this is why it is MasterCrashed",
                "           nothing is done: a second node has to agree",
                "warning    4 s   b      10.0.0.1:6379  none",
                "           NoReplicas: this is why it is NoReplicas",
                "           nothing is done: a second node has to agree",
                "ok         4 s   a      10.0.0.1:6379  1 of 1 ready",
            ]
        );
    }

    #[test]
    fn a_change_that_is_being_completed_has_a_reason_and_not_the_age_of_the_healthy_group() {
        let healthy = group("a", "Healthy", &[instance("10.0.0.1:6379", "master", "up", None)]);
        let changing = ShownGroup { status: "switching_over".to_owned(), ..healthy };
        assert_eq!(
            groups_table(vec![changing], now()).lines(&Output::for_tests(60))[1..],
            [
                "SWITCHOVER       a      10.0.0.1:6379  none",
                "            this is why it is Healthy"
            ]
        );
    }

    #[test]
    fn a_halted_group_shows_the_real_roles_and_how_to_resume_it() {
        let instances = [
            instance("10.0.0.1:6379", "replica", "up", Some("is the master")),
            instance("10.0.0.2:6379", "master", "up", None),
        ];
        let group = group("shop", "MasterBecameReplica", &instances);
        let halted = ShownGroup { status: "halted".to_owned(), ..group };
        let shown = group_details(&halted, now(), &Output::for_tests(80)).join("\n");
        assert!(shown.contains("\n  redis-failover resume shop\n"), "{shown}");
        assert!(shown.contains("10.0.0.1:6379  master, now a replica"), "{shown}");
    }

    #[test]
    fn a_group_says_who_would_take_over_and_why_others_would_not() {
        let instances = [
            instance("10.0.0.1:6379", "master", "up", Some("is the master")),
            instance("10.0.0.2:6379", "replica", "up", None),
            instance("10.0.0.3:6379", "replica", "up", Some("has priority 0")),
            instance("10.0.0.4:6379", "master", "down", Some("is down since 10 s")),
        ];
        let successor = Some("10.0.0.2:6379".to_owned());
        let group = ShownGroup { successor, ..group("shop", "Healthy", &instances) };
        assert_eq!(
            group_details(&group, now(), &Output::for_tests(80)),
            [
                "shop: ok for 4 s",
                "  this is why it is Healthy",
                "",
                "STATE  FOR   INSTANCE       ROLE        BEHIND  TAKES OVER",
                "up     10 s  10.0.0.1:6379  master",
                "up     10 s  10.0.0.2:6379  replica     2.1 kB  first",
                "up     10 s  10.0.0.3:6379  replica     2.1 kB  no",
                "       cannot take over: it has priority 0",
                "DOWN   10 s  10.0.0.4:6379  old master  2.1 kB  no",
            ]
        );
    }
}
