//! `redis-failover takeover`: hands a group over from Sentinels to nodes, and back.
//!
//! At most one of the two acts at any time. Each direction first stops one side, checks that it has stopped, and only then
//! starts the other. An incomplete change is undone. If that is not possible, neither side acts on the group, and the
//! command reports it.
//!
//! A Sentinel is stopped by a quorum that it cannot reach. Then it starts no failover, and still answers clients.
//! `SENTINEL REMOVE` would also delete its passwords and scripts, and its clients would get no answer.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use failover_core::addr::Addr;
use serde::Deserialize;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::consent::{self, Consent, Preview};
use super::nodes::{self, Nodes};
use super::ours::{OurGroup, refused};
use super::output::{self, Output, clean};
use super::sentinels::{self, Monitored, Sentinel, SentinelAccess};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;
use crate::hello::Hello;
use crate::plural::counted;

mod undo;

const GROUP: &str = "group";
const BACK: &str = "back";
const GONE: &str = "gone";

/// Maximum time to wait for the end of a failover, and until all Sentinels name the same master.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

const WITHOUT_BACK: &str = "run the command without --back to let the nodes act";

const AFTER_HELP: &str = "\
The nodes must know the group; redis-failover import registers it. Afterwards the Sentinels continue to answer clients.
Stop them one by one, and do not start them again from their old files. --back lets them act again.
If the command is interrupted, everything is undone. If it is killed, run it again, in either direction.
Exit status: 0 done, 1 no answer, 2 bad arguments, 3 refused (the message says who acts), 4 outcome unknown.";

pub(super) fn command() -> Command {
    Command::new("takeover")
        .about("Lets nodes act on a group instead of Redis Sentinels, or the other way round")
        .after_help(AFTER_HELP)
        .args(sentinels::args())
        .args(nodes::args())
        .arg(
            Arg::new(BACK)
                .long(BACK)
                .action(ArgAction::SetTrue)
                .help("let the Sentinels act again, and pause the group on the nodes"),
        )
        .arg(
            Arg::new(GONE)
                .long(GONE)
                .value_name("HOST:PORT[,HOST:PORT...]")
                .help("Sentinels that were stopped permanently and will never act again"),
        )
        .arg(output::arg())
        .arg(consent::arg())
        .arg(Arg::new(GROUP).value_name("GROUP").required(true).help("the group"))
}

struct Takeover {
    access: SentinelAccess,
    nodes: Nodes,
    group: String,
    gone: Vec<Addr>,
    output: Output,
    consent: Consent,
    is_back: bool,
}

/// One group on one Sentinel.
struct SentinelGroup {
    sentinel: Sentinel,
    monitored: Monitored,
}

/// A changed quorum that may have to be restored: the Sentinel, the group, and the old quorum.
type ChangedQuorum = (Addr, String, u64);

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let takeover = Takeover {
        access: SentinelAccess::read(matches, environment)?,
        nodes: Nodes::read(matches, environment)?,
        group: matches.get_one::<String>(GROUP).cloned().unwrap_or_default(),
        gone: sentinels::addrs(matches, GONE)?,
        output: Output::read(matches, environment),
        consent: Consent::read(matches),
        is_back: matches.get_flag(BACK),
    };
    Ok(Parsed::Job(Job::with_output(takeover.output.clone(), async |_| takeover.run().await)))
}

impl Takeover {
    async fn run(self) -> Result<Exit, Failure> {
        let done = if self.is_back { self.to_sentinels().await? } else { self.to_nodes().await? };
        match self.output.json {
            true => OurGroup::answer(&self.nodes, &self.group).await?.print_json(&self.output),
            false => drop(self.output.print(&clean(&done))),
        }
        Ok(Exit::Done)
    }

    /// From the Sentinels to the nodes. Returns the message.
    async fn to_nodes(&self) -> Result<String, Failure> {
        let group = OurGroup::get(&self.nodes, &self.group).await?;
        self.check_stores_record().await?;
        let mut sentinel_groups =
            self.sentinel_groups(&group).await.map_err(refused_without_change)?;
        let armed = sentinel_groups.iter().filter(|entry| entry.monitored.is_armed()).count();
        if armed == 0 && group.status == "active" {
            return Ok(format!("The nodes act on {} already, and no Sentinel does.", group.name));
        }
        // After a run that was killed nobody may act. Then a dead master is a reason to hurry.
        let not_ready = match armed {
            0 => group.refused_logins().next(),
            _ => why_not_ready(&group, &sentinel_groups),
        };
        if let Some(why) = not_ready.or_else(|| why_master_uncertain(&group, &sentinel_groups)) {
            return Err(refused_without_change(why));
        }
        let pause =
            "The nodes pause the group, since they must not act together with the Sentinels.";
        let mut steps = Vec::from_iter((!group.is_paused()).then(|| pause.to_owned()));
        steps.extend([
            format!(
                "{} will get an unreachable quorum, which prevents failovers.",
                listed(&sentinel_groups)
            ),
            "When all of them have it and no failover is in progress, the nodes act.".to_owned(),
        ]);
        self.confirm(&group, "the nodes", steps)?;
        let mut signals = signals();
        self.pause(&group).await?;
        let mut changed = Vec::new();
        let disarmed = tokio::select! {
            disarmed = self.disarm(&mut changed) => disarmed,
            () = interrupted(&mut signals) => Err("the command was interrupted".to_owned()),
        };
        if let Err(why) = disarmed {
            return Err(self.rearm(&changed, &sentinel_groups, &why).await);
        }
        match group.resume(&self.nodes).await {
            Ok(()) => {}
            Err(failure) if failure.exit == Exit::Unknown => {
                let message = format!(
                    "{}. The Sentinels do not act any more, and it is not known whether the nodes do: run the command \
                     again",
                    failure.message
                );
                return Err(Failure::new(Exit::Unknown, message));
            }
            Err(failure) => {
                return Err(self.rearm(&changed, &sentinel_groups, &failure.message).await);
            }
        }
        let next = next_step(&mut sentinel_groups).await;
        Ok(format!("The nodes act on {}, and the Sentinels do not. {next}", group.name))
    }

    /// From the nodes to the Sentinels. Returns the message.
    async fn to_sentinels(&self) -> Result<String, Failure> {
        let group = OurGroup::get(&self.nodes, &self.group).await?;
        let sentinel_groups = self.sentinel_groups(&group).await.map_err(refused_without_change)?;
        let is_armed = |entry: &SentinelGroup| entry.monitored.is_armed();
        if sentinel_groups.iter().all(is_armed) && group.is_paused() {
            self.pause(&group).await?;
            return Ok(format!(
                "The Sentinels act on {} already, and the nodes do not.",
                group.name
            ));
        }
        let mut may_act = sentinel_groups.iter().any(is_armed);
        if let Some(why) = group.problems().into_iter().next() {
            return Err(refused_without_change(match group.is_paused() && !may_act {
                true => {
                    format!("{why}. Neither the nodes nor the Sentinels act now: {WITHOUT_BACK}")
                }
                false => why,
            }));
        }
        let steps = vec![
            "The nodes pause the group. They continue to watch it and to answer clients."
                .to_owned(),
            format!("{} will be told the current master.", listed(&sentinel_groups)),
            "When all of them see it, they get their old quorums, and act.".to_owned(),
        ];
        self.confirm(&group, "its Sentinels", steps)?;
        let mut signals = signals();
        self.pause(&group).await?;
        let armed = tokio::select! {
            armed = self.arm(&mut may_act) => armed,
            () = interrupted(&mut signals) => Err("the command was interrupted".to_owned()),
        };
        if let Err(why) = armed {
            return Err(self.roll_back_to_nodes(&group, may_act, &why).await);
        }
        Ok(format!("The Sentinels act on {}, and the nodes only watch it.", group.name))
    }

    /// Shows the plan, and returns `Ok` if the user agrees.
    fn confirm(&self, group: &OurGroup, to: &str, steps: Vec<String>) -> Result<(), Failure> {
        let title =
            format!("The group {} (master {}) is handed over to {to}:", group.name, group.master);
        let gap = "in between no failover is possible, usually for less than a second";
        self.consent.ask(&Preview { title, steps, warnings: vec![gap.to_owned()] }, &self.output)
    }

    /// A node without a stored record would register the configured group again after a restart.
    async fn check_stores_record(&self) -> Result<(), Failure> {
        #[derive(Deserialize)]
        struct ClusterBroker {
            broker: String,
        }
        let cluster: ClusterBroker = self.nodes.get("/v1/cluster").await?.read()?;
        match cluster.broker.as_str() {
            "none" => Err(refused(
                "the node has the broker none and would forget after a restart that it acts: start it with raft_addr, \
                 raft_data_dir and raft_cluster. Nothing was changed",
            )),
            _ => Ok(()),
        }
    }

    /// The group on every Sentinel that monitors it. It may have another name there.
    async fn sentinel_groups(&self, group: &OurGroup) -> Result<Vec<SentinelGroup>, String> {
        let sentinels = self.access.open_all(&self.gone).await.map_err(|silent| {
            format!(
                "{}. It may still act. If it was stopped permanently, name it with --gone",
                silent.join("; ")
            )
        })?;
        let mut sentinel_groups = Vec::new();
        for mut sentinel in sentinels {
            for monitored in sentinel.monitored().await? {
                if monitored.name != group.name && !group.has_instance(&monitored.master) {
                    continue;
                }
                let mut sentinel = self.access.open(&sentinel.addr).await?;
                check_same_servers(group, &mut sentinel, &monitored).await?;
                sentinel_groups.push(SentinelGroup { sentinel, monitored });
            }
        }
        match sentinel_groups.is_empty() {
            true => Err(format!("no Sentinel monitors the group {}", group.name)),
            false => Ok(sentinel_groups),
        }
    }

    /// Stops all Sentinels, including those that appear meanwhile, and waits until the master is certain. The master
    /// may be dead; then the nodes have to act at once.
    async fn disarm(&self, changed: &mut Vec<ChangedQuorum>) -> Result<(), String> {
        let until = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let group =
                OurGroup::get(&self.nodes, &self.group).await.map_err(|failure| failure.message)?;
            if !group.is_paused() {
                return Err(format!("somebody resumed the group {} meanwhile", group.name));
            }
            let mut sentinel_groups = self.sentinel_groups(&group).await?;
            let mut is_done = true;
            for SentinelGroup { sentinel, monitored } in &mut sentinel_groups {
                if monitored.is_armed() {
                    is_done = false;
                    // Noted before the attempt: without an answer it may have succeeded.
                    changed.push((
                        sentinel.addr.clone(),
                        monitored.name.clone(),
                        monitored.quorum(),
                    ));
                    sentinel.set_quorum(&monitored.name, monitored.disarmed_quorum()).await?;
                }
            }
            match why_master_uncertain(&group, &sentinel_groups) {
                // Data that were read before the last Sentinel was stopped may be outdated.
                None if is_done => return Ok(()),
                Some(why) if Instant::now() > until => return Err(why),
                _ => {}
            }
            if is_done {
                sleep(POLL).await;
            }
        }
    }

    /// Pauses the group as soon as the present operation has ended. This replaces an ordinary pause, which may end by itself.
    async fn pause(&self, group: &OurGroup) -> Result<(), Failure> {
        let until = Instant::now() + SETTLE_TIMEOUT;
        let mut may_be_paused = false;
        let failure = loop {
            let now = match OurGroup::get(&self.nodes, &group.name).await {
                Ok(now) => now,
                Err(failure) => break failure,
            };
            let why = "Sentinels act on it; see redis-failover takeover";
            let Err(failure) = now.pause_for_others(&self.nodes, why).await else { return Ok(()) };
            let is_busy = matches!(now.status.as_str(), "failing_over" | "switching_over");
            let is_unknown = failure.exit == Exit::Unknown;
            may_be_paused |= is_unknown;
            if !(is_busy || is_unknown) || Instant::now() > until {
                break failure;
            }
            sleep(POLL).await;
        };
        if !may_be_paused {
            return Err(failure);
        }
        let message = format!(
            "{}. The nodes may have paused the group, and no Sentinel was changed, so a dead master may not be replaced: \
             run the command again",
            failure.message
        );
        Err(Failure::new(Exit::Unknown, message))
    }

    /// Makes sure that all Sentinels have the present master, and then lets them act. Sets `may_act` before one may.
    async fn arm(&self, may_act: &mut bool) -> Result<(), String> {
        let until = Instant::now() + SETTLE_TIMEOUT;
        let sentinel_groups = loop {
            let group =
                OurGroup::get(&self.nodes, &self.group).await.map_err(|failure| failure.message)?;
            let mut sentinel_groups = self.sentinel_groups(&group).await?;
            *may_act |= sentinel_groups.iter().any(|entry| entry.monitored.is_armed());
            let Some(why) = why_master_uncertain(&group, &sentinel_groups) else {
                break sentinel_groups;
            };
            if Instant::now() > until {
                return Err(why);
            }
            announce_master(&group.master, &mut sentinel_groups).await?;
            sleep(POLL * 5).await;
        };
        *may_act = true;
        for SentinelGroup { mut sentinel, monitored } in sentinel_groups {
            if !monitored.is_armed() {
                sentinel.set_quorum(&monitored.name, monitored.quorum()).await?;
            }
        }
        Ok(())
    }
}

/// Refuses a group that has only the same name. Told of our master, its Sentinels would overwrite its servers.
async fn check_same_servers(
    group: &OurGroup,
    sentinel: &mut Sentinel,
    monitored: &Monitored,
) -> Result<(), String> {
    let Monitored { name, master, .. } = monitored;
    if group.has_instance(master)
        || sentinel.replicas(name).await?.iter().any(|addr| group.has_instance(addr))
    {
        return Ok(());
    }
    Err(format!(
        "the group {name} of the Sentinel {} (master {master}) has no server in common with that of the nodes (master {}): \
         check --from, or let the Sentinels monitor that master",
        sentinel.addr, group.master
    ))
}

/// What to do after a group was taken over. Other groups may still depend on the same Sentinels.
async fn next_step(sentinel_groups: &mut [SentinelGroup]) -> String {
    let mut others = BTreeSet::new();
    for SentinelGroup { sentinel, .. } in sentinel_groups {
        let Ok(monitored) = sentinel.monitored().await else {
            return "Stop the Sentinels one by one when they act on no other group.".to_owned();
        };
        others.extend(monitored.into_iter().filter(Monitored::is_armed).map(|one| one.name));
    }
    match others.first() {
        None => "Now stop the Sentinels one by one.".to_owned(),
        Some(first) => format!(
            "Do not stop them yet: they still act on {}, such as {first}.",
            counted(others.len(), "other group")
        ),
    }
}

/// Why the master is not certain, if it is not: it is being replaced, or the Sentinels disagree.
fn why_master_uncertain(group: &OurGroup, sentinel_groups: &[SentinelGroup]) -> Option<String> {
    sentinel_groups.iter().find_map(|SentinelGroup { sentinel, monitored }| {
        let addr = &sentinel.addr;
        if monitored.is_failing_over() {
            return Some(format!("the Sentinel {addr} is replacing the master right now"));
        }
        let (theirs, ours) = (&monitored.master, &group.master);
        (theirs != ours).then(|| {
            format!("the master is {theirs} for the Sentinel {addr}, and {ours} for the nodes")
        })
    })
}

/// Why the change cannot begin now: the nodes see a problem in the group, or a Sentinel sees the master down.
fn why_not_ready(group: &OurGroup, sentinel_groups: &[SentinelGroup]) -> Option<String> {
    let down = |entry: &&SentinelGroup| entry.monitored.is_down();
    let down = sentinel_groups.iter().find(down).map(|entry| &entry.sentinel.addr);
    let down = down.map(|addr| format!("the Sentinel {addr} sees the master down"));
    group.problems().into_iter().next().or(down)
}

/// Announces the present master to each Sentinel that has another one, in the name of another Sentinel.
async fn announce_master(
    master: &Addr,
    sentinel_groups: &mut [SentinelGroup],
) -> Result<(), String> {
    let epoch = sentinel_groups.iter().map(|entry| entry.monitored.epoch).max().unwrap_or_default();
    let mut hellos = Vec::new();
    for entry in sentinel_groups.iter_mut() {
        let addr = &entry.sentinel.addr;
        let (ip, port) = (addr.host().to_owned(), addr.port());
        let (group, old) = (entry.monitored.name.clone(), &entry.monitored.master);
        let old = (old.host().to_owned(), old.port());
        let id = entry.sentinel.id().await?;
        hellos.push(Hello { ip, port, id, epoch, group, master: old, master_epoch: epoch });
    }
    let new = (master.host().to_owned(), master.port());
    for (at, entry) in sentinel_groups.iter_mut().enumerate() {
        if entry.monitored.master == *master {
            continue;
        }
        let others = hellos.iter().enumerate().filter(|(index, _)| *index != at);
        let from = others.map(|(_, hello)| hello).find(|hello| hello.group == entry.monitored.name);
        let hello = match from {
            Some(hello) => hello.with_master(new.clone()),
            None => hellos[at].with_master(new.clone()).with_other_id(),
        };
        hello.publish(entry.sentinel.client()).await.map_err(|why| why.to_string())?;
    }
    Ok(())
}

fn refused_without_change(why: String) -> Failure {
    refused(format!("{why}. Nothing was changed"))
}

fn listed(sentinel_groups: &[SentinelGroup]) -> String {
    let addrs: BTreeSet<String> =
        sentinel_groups.iter().map(|entry| entry.sentinel.addr.to_string()).collect();
    let word = if addrs.len() == 1 { "The Sentinel" } else { "The Sentinels" };
    format!("{word} {}", addrs.into_iter().collect::<Vec<_>>().join(", "))
}

/// From here on these signals do not end the process. [`interrupted`] also notices those that arrive before it is
/// called.
fn signals() -> Vec<Signal> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    kinds.into_iter().filter_map(|kind| signal(kind).ok()).collect()
}

/// Waits for a signal to stop the command.
async fn interrupted(signals: &mut [Signal]) {
    poll_fn(|cx| match signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready()) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}
