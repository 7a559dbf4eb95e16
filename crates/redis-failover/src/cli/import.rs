//! `redis-failover import`: reads what running Sentinels monitor, and registers it with nodes, or prints it as a config file.
//!
//! The groups are paused unless the user states that no Sentinel acts: two programs must not fail over the same master.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::pin::pin;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use failover_core::addr::Addr;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::consent::{self, Consent, Preview};
use super::nodes::{self, CHANGE_TIMEOUT, Nodes, segment};
use super::ours::OurGroup;
use super::output::{self, Output, clean};
use super::sentinels::{self, Monitored, SentinelAccess};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;
use crate::plural::counted;

const GROUPS: &str = "group";
const PRINT: &str = "print";
const ACTIVE: &str = "active";

/// How long a node may take to look at the servers of a new group.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// The pause reason that is shown for imported groups.
const REASON: &str = "imported from Sentinel, which still acts; see redis-failover takeover";

const AFTER_HELP: &str = "\
The groups are paused: the nodes watch them, and the Sentinels continue to act. Then run redis-failover takeover.
Sentinels do not report the passwords of the servers. Set redis_password_file on the nodes first.
Exit status: 0 done, 1 no answer, 2 bad arguments, 3 refused or a problem was found, 4 outcome unknown.";

pub(super) fn command() -> Command {
    let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    Command::new("import")
        .about("Imports the groups of running Redis Sentinels")
        .after_help(AFTER_HELP)
        .args(sentinels::args())
        .args(nodes::args())
        .arg(flag(PRINT).help("print a config file, and register nothing"))
        .arg(flag(ACTIVE).help("do not pause the groups, since no Sentinel acts any more"))
        .arg(output::arg())
        .arg(consent::arg())
        .arg(
            Arg::new(GROUPS)
                .value_name("GROUP")
                .num_args(0..)
                .help("the groups to import [default: all]"),
        )
}

/// What is imported, and to where.
struct Import {
    access: SentinelAccess,
    nodes: Nodes,
    groups: BTreeSet<String>,
    print_only: bool,
    paused: bool,
    output: Output,
    consent: Consent,
}

/// A group as the Sentinels know it.
struct ImportedGroup {
    monitored: Monitored,
    replicas: BTreeSet<Addr>,
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let import = Import {
        access: SentinelAccess::read(matches, environment)?,
        nodes: Nodes::read(matches, environment)?,
        groups: matches.get_many(GROUPS).into_iter().flatten().cloned().collect(),
        print_only: matches.get_flag(PRINT),
        paused: !matches.get_flag(ACTIVE),
        output: Output::read(matches, environment),
        consent: Consent::read(matches),
    };
    Ok(Parsed::Job(Job::with_output(import.output.clone(), async |_| import.run().await)))
}

impl Import {
    async fn run(self) -> Result<Exit, Failure> {
        let found = self.find().await?;
        if self.print_only {
            self.output.print(&self.as_config(&found));
            return Ok(Exit::Done);
        }
        let mut steps = Vec::new();
        for group in &found {
            let Monitored { name, master, .. } = &group.monitored;
            steps.push(format!(
                "{name}: master {master}, {}",
                counted(group.replicas.len(), "replica")
            ));
        }
        let title = match self.paused {
            true => "The nodes will monitor these groups, paused, so that only the Sentinels act:",
            false => "The nodes will act on these groups, so no Sentinel may act on them any more:",
        };
        let plan = Preview { title: title.to_owned(), steps, warnings: Vec::new() };
        self.consent.ask(&plan, &self.output)?;
        // From the first change on, Ctrl-C no longer ends the process by itself.
        let mut interrupted = pin!(tokio::signal::ctrl_c());
        let mut exit = Exit::Done;
        for group in &found {
            let is_ready = tokio::select! {
                biased;
                Ok(()) = &mut interrupted => {
                    let name = &group.monitored.name;
                    let why = format!("interrupted at {name}; the groups before it are imported: run the command again");
                    return Err(Failure::new(Exit::Unknown, why));
                }
                is_ready = self.register(group) => is_ready?,
            };
            if !is_ready {
                exit = Exit::Refused;
            }
        }
        if self.output.json {
            self.nodes.get("/v1/groups").await?.print_json(&self.output);
        }
        Ok(exit)
    }

    /// Prints a message for the user.
    fn print(&self, text: &str) {
        if !self.output.json {
            self.output.print(&clean(text));
        }
    }

    /// Asks each given Sentinel. They must agree on every master.
    async fn find(&self) -> Result<Vec<ImportedGroup>, Failure> {
        let not_asked = |why: String| Failure::new(Exit::NotAsked, why);
        let mut found: BTreeMap<String, ImportedGroup> = BTreeMap::new();
        for addr in &self.access.from {
            let mut sentinel = self.access.open(addr).await.map_err(not_asked)?;
            // Pausing its groups in favour of itself would leave them without failover.
            if !self.print_only && sentinel.is_node().await.map_err(not_asked)? {
                let why = format!(
                    "{addr} is a redis-failover node, not a Sentinel: name a Sentinel with --from, if one is left. Nothing \
                     was changed"
                );
                return Err(Failure::new(Exit::Refused, why));
            }
            for monitored in sentinel.monitored().await.map_err(not_asked)? {
                let name = monitored.name.clone();
                if !self.groups.is_empty() && !self.groups.contains(&name) {
                    continue;
                }
                let replicas = sentinel.replicas(&name).await.map_err(not_asked)?;
                match found.get_mut(&name) {
                    Some(known) if known.monitored.master != monitored.master => {
                        return Err(Failure::new(
                            Exit::Refused,
                            format!(
                                "the Sentinels disagree: the master of {name} is {} for one and {} for {addr}. A failover \
                                 may be in progress: try again in a minute",
                                known.monitored.master, monitored.master
                            ),
                        ));
                    }
                    Some(known) => known.replicas.extend(replicas),
                    None => {
                        let replicas = replicas.into_iter().collect();
                        found.insert(name, ImportedGroup { monitored, replicas });
                    }
                }
            }
        }
        if let Some(missing) = self.groups.iter().find(|name| !found.contains_key(*name)) {
            let why = format!("no Sentinel monitors a group named {missing}");
            return Err(Failure::new(Exit::BadCall, why));
        }
        if found.is_empty() {
            return Err(Failure::new(Exit::Refused, "the Sentinels monitor no group"));
        }
        let servers = found.values_mut().map(|one| (&one.monitored.master, &mut one.replicas));
        crate::config::keep_own_replicas(servers.collect());
        Ok(found.into_values().collect())
    }

    /// Returns whether a failover of the group would work, as far as the node can see it now.
    async fn register(&self, found: &ImportedGroup) -> Result<bool, Failure> {
        let Monitored { name, master, .. } = &found.monitored;
        let path = format!("/v1/groups/{}", segment(name));
        let replicas: Vec<String> = found.replicas.iter().map(Addr::to_string).collect();
        let body = json!({
            "master": master.to_string(), "replicas": replicas, "paused": self.paused, "reason": REASON,
        });
        self.nodes.ask(&Method::PUT, &path, Some(&body), CHANGE_TIMEOUT).await?;
        let mut notes = Vec::new();
        // One after the other, so that a quorum that this cluster cannot have does not block the other settings.
        for (setting, value) in settings(&found.monitored) {
            let body = Value::Object([(setting.to_owned(), value.into())].into_iter().collect());
            let path = format!("{path}/settings");
            match self.nodes.ask(&Method::PATCH, &path, Some(&body), CHANGE_TIMEOUT).await {
                Ok(_) => {}
                Err(failure) if matches!(failure.exit, Exit::Refused | Exit::BadCall) => {
                    notes.push(format!("cannot set {setting} to {value}: {}", failure.message));
                }
                Err(failure) => return Err(failure),
            }
        }
        let mut group = self.wait_for_master(name).await?;
        if self.paused && found.monitored.is_armed() {
            // The nodes may have known the group before, and then it kept its status.
            group.pause_for_others(&self.nodes, REASON).await?;
            group = OurGroup::get(&self.nodes, name).await?;
        }
        let problems = group.problems();
        let state = if group.is_paused() { "paused" } else { "active" };
        self.print(&format!("{name}: monitored and {state}, master {}", group.master));
        for note in notes.iter().chain(&problems) {
            self.print(&format!("  {note}"));
        }
        for script in scripts(&found.monitored) {
            self.print(&format!("  {script}: copy it to every node and set it there"));
        }
        Ok(problems.is_empty())
    }

    /// Returns the group once the node has seen its master, or in its current state after a timeout.
    async fn wait_for_master(&self, name: &str) -> Result<OurGroup, Failure> {
        let until = Instant::now() + FIRST_PROBE_TIMEOUT;
        loop {
            let group = OurGroup::get(&self.nodes, name).await?;
            if group.problems().is_empty() || Instant::now() > until {
                return Ok(group);
            }
            sleep(POLL).await;
        }
    }

    fn as_config(&self, found: &[ImportedGroup]) -> String {
        let mut text = "\
# Groups of Redis Sentinel. Sentinels do not report the passwords of the servers: set redis_password_file
# here or in a group, if the servers have one. The cluster needs at least as many nodes as the quorum.
"
        .to_owned();
        let quoted = |text: &str| Value::from(text).to_string();
        for ImportedGroup { monitored, replicas } in found {
            let replicas: Vec<String> =
                replicas.iter().map(|addr| quoted(&addr.to_string())).collect();
            let _ = writeln!(
                text,
                "\n[[group]]\nname = {}\nmaster = {}\nreplicas = [{}]\npaused = {}",
                quoted(&monitored.name),
                quoted(&monitored.master.to_string()),
                replicas.join(", "),
                self.paused
            );
            for (setting, value) in settings(monitored) {
                let _ = match setting.strip_suffix("_ms") {
                    Some(setting) => writeln!(text, "{setting} = {}", value as f64 / 1000.0),
                    None => writeln!(text, "{setting} = {value}"),
                };
            }
            for script in scripts(monitored) {
                let _ = writeln!(text, "# Copy it to every node first: {script}");
            }
        }
        text
    }
}

/// Sentinel's settings for a group, in the names and units of nodes.
fn settings(monitored: &Monitored) -> Vec<(&'static str, u64)> {
    let number = |name: &str| monitored.field(name)?.parse().ok();
    [
        ("quorum", Some(monitored.quorum())),
        ("max_down_time_ms", number("down-after-milliseconds")),
        ("failover_timeout_ms", number("failover-timeout")),
        ("parallel_syncs", number("parallel-syncs")),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect()
}

/// Its scripts, as lines of a config file.
fn scripts(monitored: &Monitored) -> Vec<String> {
    [
        ("notification_script", "notification-script"),
        ("client_reconfig_script", "client-reconfig-script"),
    ]
    .into_iter()
    .filter_map(|(ours, theirs)| {
        let path = monitored.field(theirs)?;
        Some(format!("{ours} = {}", Value::from(path)))
    })
    .collect()
}
