//! Whether this node can reach the servers, which permissions it has, and whether other programs monitor them.

use std::collections::BTreeMap;

use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::{Flavor, Role};
use failover_core::view::{How, State};

use super::super::answers::{Allowed, Answers, Right, Topic, is_at_least};
use super::super::ask::{describe_error, is_timeout};
use super::super::finding::{Code, Finding, FindingSeverity};
use super::super::parameter::Parameter;
use super::passwords::undecided;
use super::{Case, cli, config_set_advice, is_loopback, listed};
use crate::command_line::quoted;
use crate::redis::{InterviewError, Version};

/// The error code with which a server in protected mode rejects clients.
const DENIED: &str = "DENIED";

/// The default of `repl-timeout`, for a master that does not show its own.
const REPL_TIMEOUT_SECS: u64 = 60;
/// A master checks that time-out once a second and in whole seconds, and the node may have lost the replica a little earlier.
const REPL_TIMEOUT_MARGIN_SECS: u64 = 5;

/// Whether the master says that a replica is attached under this address.
fn is_attached(case: &Case<'_>, addr: &Addr) -> bool {
    let facts = case.master().and_then(|master| master.facts.as_ref());
    match facts.map(|facts| &facts.role) {
        Some(Role::Master { replicas }) => replicas.contains(addr),
        Some(Role::Replica { .. }) | None => false,
    }
}

/// Whether the server has answered this node so recently that its master would still list it if its host were lost.
fn has_just_left(case: &Case<'_>, addr: &Addr) -> bool {
    let timeout = case.master().and_then(|master| master.number(Parameter::ReplTimeout));
    let listed_secs = timeout.unwrap_or(REPL_TIMEOUT_SECS).saturating_add(REPL_TIMEOUT_MARGIN_SECS);
    let instance =
        case.group.instances.iter().find(|one| one.addr == *addr && one.role != "unknown");
    instance.and_then(|one| one.views.first()).is_some_and(|here| here.age_ms / 1000 < listed_secs)
}

/// Whether the server answers the probes of this node.
fn is_up(case: &Case<'_>, addr: &Addr) -> bool {
    let mut instances = case.group.instances.iter();
    instances.any(|one| one.addr == *addr && one.state == State::Up && one.how == How::Replied)
}

/// Whether the error shows that a working replica cannot be reached at the address that its master lists.
fn is_wrongly_listed(case: &Case<'_>, addr: &Addr, why: &InterviewError) -> bool {
    is_attached(case, addr)
        && match why {
            InterviewError::Refused => true,
            InterviewError::Unreachable(_) => !has_just_left(case, addr),
            InterviewError::Rejected(_) | InterviewError::Broken(_) | InterviewError::Local(_) => {
                false
            }
        }
}

/// Nodes and clients connect to a replica at the address that it announces to its master.
pub(super) fn announced_address(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for examined in case.examined {
        let Err(why) = &examined.result else { continue };
        let addr = &examined.addr;
        if !is_wrongly_listed(case, addr, why) || is_up(case, addr) {
            continue;
        }
        let announcer = case.answered().find(|(_, told)| {
            told.text(Parameter::AnnounceIp).is_some_and(|ip| ip.eq_ignore_ascii_case(addr.host()))
        });
        let (who, fix) = match announcer {
            Some((real, told)) => (
                format!("{real} announces itself as {addr}"),
                config_set_advice(real, &told.name(Parameter::AnnounceIp), real.host()),
            ),
            None if case.group.flavor == Some(Flavor::Ledisdb) => (
                format!("{} lists a replica as {addr}", case.group.master),
                "let that replica connect to its master over a network that every node can reach; if the address is right, \
                 check its -addr, the firewall and the published ports of the container".to_owned(),
            ),
            None => (
                format!("a replica of {} announces itself as {addr}", case.group.master),
                "on that replica, set replica-announce-ip and replica-announce-port to an address that every node and every \
                 instance can reach, and run CONFIG REWRITE; if the address is right, check bind, the firewall and the \
                 published ports of the container"
                    .to_owned(),
            ),
        };
        findings.push(Finding::error(
            Code::AnnouncedAddressUnreachable,
            addr,
            format!(
                "{who}, and this node cannot reach that address ({}), although the replica follows the master: it can be \
                 neither monitored nor promoted",
                describe_error(why)
            ),
            fix,
        ));
    }
    findings
}

/// A name for all servers, such as a headless service of Kubernetes, is taken for the one that answers first.
pub(super) fn shared_name(case: &Case<'_>) -> Vec<Finding> {
    let process = |answers: &Answers| answers.server.as_ref()?.run_id.clone();
    case.each(|addr, answers| {
        let (other, _) = case.answered().find(|(_, other)| {
            other.socket.is_some_and(|socket| answers.other_sockets.contains(&socket))
                && process(other).is_none_or(|other| Some(other) != process(answers))
        })?;
        Some(Finding::warning(
            Code::SharedName,
            addr,
            format!("the name of {addr} also leads to {other}: clients and replicas that are given it can reach either server"),
            "remove the group, and register it again by a name or an address of one server",
        ))
    })
}

/// Reports instances that did not answer, unless another rule covers the reason.
pub(super) fn no_answer(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for examined in case.examined {
        let Err(why) = &examined.result else { continue };
        let addr = &examined.addr;
        let denied = matches!(why, InterviewError::Rejected(words) if words.contains(DENIED));
        let is_its_doing = !is_timeout(why) && !matches!(why, InterviewError::Local(_));
        if !denied && is_its_doing && is_up(case, addr) {
            findings.push(no_new_connections(addr, why));
            continue;
        }
        if denied || is_wrongly_listed(case, addr, why) {
            continue;
        }
        let is_master = case.is_master(addr);
        let (severity, means, fix) = if is_master {
            (
                FindingSeverity::Error,
                "it is the master of the group",
                format!(
                    "check whether it runs, and what {} says about it",
                    case.command("status", &[])
                ),
            )
        } else {
            let may_be_frozen = case.group.flavor == Some(Flavor::Ledisdb) && is_timeout(why);
            let start = match may_be_frozen {
                true => "LedisDB can freeze at a SLAVEOF: end it with kill -9 and start it again",
                false => "start it",
            };
            (
                FindingSeverity::Warning,
                "it cannot take over, and nothing else is known about it",
                format!(
                    "{start}, or if it no longer exists, run {}",
                    case.command("forget", &[&addr.to_string()])
                ),
            )
        };
        let message = format!("{addr} did not answer this node: {}; {means}", describe_error(why));
        findings.push(Finding::new(severity, Code::NoAnswer, Some(addr), message, fix));
    }
    findings
}

/// The connections of the probes and of the replicas stay open, so nothing else shows this before a failover.
fn no_new_connections(addr: &Addr, why: &InterviewError) -> Finding {
    Finding::error(
        Code::NoNewConnections,
        addr,
        format!(
            "{addr} answers on the connection that this node has open, but not on a new one ({}): clients and replicas \
             may not be able to connect to it",
            describe_error(why)
        ),
        "check its bind, port and maxclients, its certificate, and the firewall",
    )
}

pub(super) fn login(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let Health::Auth(words) = &answers.health else { return None };
        // The login succeeded, but the user lacks permissions.
        if words.contains("NOPERM") {
            return None;
        }
        Some(Finding::error(
            Code::LoginRefused,
            addr,
            format!(
                "{addr} refuses the login of redis-failover ({words}): it can be neither monitored nor promoted"
            ),
            "set redis_user and the password (redis_password_file) of the group to those that all its servers accept. \
             Then reload the nodes, or restart them if more than the password has changed",
        ))
    })
}

/// A server in protected mode serves its own machine only.
pub(super) fn protected_mode(case: &Case<'_>) -> Vec<Finding> {
    let fix = |addr: &Addr| {
        format!(
            "set a password on every server of the group (requirepass and masterauth) and in redis-failover, or if the \
             network is trusted: {}",
            config_set_advice(addr, "protected-mode", "no")
        )
    };
    let mut findings: Vec<Finding> = Vec::new();
    for examined in case.examined {
        if let Err(InterviewError::Rejected(words)) = &examined.result
            && words.contains(DENIED)
        {
            let addr = &examined.addr;
            findings.push(Finding::error(
                Code::ProtectedMode,
                addr,
                format!(
                    "{addr} is in protected mode and rejects this node: it can be neither monitored nor promoted, and no \
                     replica on another machine can follow it"
                ),
                fix(addr),
            ));
        }
    }
    let instances = case.group.instances.iter().map(|instance| instance.addr.host());
    let nodes = case.cluster.members.iter().filter_map(|member| Some(member.addr.as_ref()?.host()));
    let spread = instances.chain(nodes).any(|host| !is_loopback(host));
    findings.extend(case.each(|addr, answers| {
        // Before Redis 7 the mode was off where the addresses to listen on were given.
        let listens_everywhere = || answers.text(Parameter::Bind) == Some("");
        let is_new = answers.server.as_ref().is_some_and(|s| is_at_least(s, Version::new(7, 0, 0)));
        let protected = answers.is(Parameter::ProtectedMode, "yes")
            && answers.is_open() == Some(true)
            && answers.socket.is_some_and(|socket| socket.ip().is_loopback())
            && (is_new || listens_everywhere());
        let severity = if spread { FindingSeverity::Warning } else { FindingSeverity::Info };
        protected.then(|| {
            let message = format!(
                "{addr} is in protected mode and has no password: it only serves clients on its own machine, and rejects \
                 nodes, replicas and clients on others"
            );
            Finding::new(severity, Code::ProtectedMode, Some(addr), message, fix(addr))
        })
    }));
    findings
}

/// What fails without a right.
fn consequence(right: Right) -> (FindingSeverity, &'static str) {
    match right {
        Right::Ping => (FindingSeverity::Error, "it cannot be monitored"),
        Right::Info => {
            (FindingSeverity::Error, "its role and offset are unknown, and it cannot be promoted")
        }
        Right::Follow => (FindingSeverity::Error, "it can be neither promoted nor repointed"),
        Right::Rewrite => (FindingSeverity::Warning, "it forgets its new role at its next restart"),
        Right::Transaction | Right::Execute => (
            FindingSeverity::Warning,
            "it cannot be demoted and disconnect its clients in one transaction",
        ),
        Right::KillClients => {
            (FindingSeverity::Warning, "clients stay connected to a demoted master and get errors")
        }
        Right::PauseWrites | Right::ResumeWrites => {
            (FindingSeverity::Warning, "a switchover away from it is undone")
        }
        Right::Configure => (
            FindingSeverity::Error,
            "it cannot be fenced, and still accepts writes after it was replaced",
        ),
    }
}

pub(super) fn missing_rights(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (addr, answers) in case.answered() {
        findings.extend(rights_at(addr, answers, case.group.fencing.mode != "none"));
    }
    findings
}

fn rights_at(addr: &Addr, answers: &Answers, fences: bool) -> Vec<Finding> {
    let words = answers.words();
    let lacking = |state: Allowed| -> BTreeMap<FindingSeverity, Vec<Right>> {
        let mut by_severity: BTreeMap<FindingSeverity, Vec<Right>> = BTreeMap::new();
        for (right, allowed) in &answers.rights {
            if *allowed == state && (fences || *right != Right::Configure) {
                by_severity.entry(consequence(*right).0).or_default().push(*right);
            }
        }
        by_severity
    };
    let losses = |rights: &[Right]| {
        let mut losses: Vec<String> =
            rights.iter().map(|right| consequence(*right).1.to_owned()).collect();
        losses.dedup();
        listed(&losses)
    };
    let mut findings = Vec::new();
    for (severity, rights) in lacking(Allowed::No) {
        let grants: Vec<String> = rights.iter().map(|right| right.grant(&words)).collect();
        let message = format!(
            "the user of redis-failover lacks permissions on {addr} ({} missing): {}",
            grants.join(" "),
            losses(&rights)
        );
        let command = format!("ACL SETUSER USER {}", grants.join(" "));
        let fix = format!(
            "{}, where USER is your redis_user, and run CONFIG REWRITE or ACL SAVE",
            cli(addr, &command)
        );
        findings.push(Finding::new(severity, Code::MissingRights, Some(addr), message, fix));
    }
    for (severity, rights) in lacking(Allowed::NoSuchCommand) {
        let mut names: Vec<String> =
            rights.iter().map(|right| right.command(&words)[0].to_owned()).collect();
        names.dedup();
        let message = format!(
            "{addr} does not know {}, which was renamed or disabled: {}",
            listed(&names),
            losses(&rights)
        );
        let fix = "remove its rename-command lines from the configuration file of the server and restart it; use ACL rules \
                   to keep other users from these commands";
        findings.push(Finding::new(severity, Code::MissingCommand, Some(addr), message, fix));
    }
    findings
}

/// A Sentinel, or another program with its protocol, listens on this channel of every server that it watches.
pub(super) fn other_monitor(case: &Case<'_>) -> Vec<Finding> {
    let watched: Vec<(&Addr, u64)> = case
        .answered()
        .filter_map(|(addr, answers)| Some((addr, answers.hello_subscribers?)))
        .filter(|(_, subscribers)| *subscribers > 0)
        .collect();
    let first = watched.iter().find(|(addr, _)| case.is_master(addr)).or(watched.first());
    let Some((addr, subscribers)) = first else { return Vec::new() };
    vec![Finding::warning(
        Code::OtherMonitor,
        addr,
        format!(
            "another program, such as Redis Sentinel, monitors this group too: {addr} has {subscribers} subscribed to \
             __sentinel__:hello ({} of {} instances have any); two programs that promote replicas undo each other's \
             failovers",
            watched.len(),
            case.group.instances.len()
        ),
        format!(
            "find it with {}, and remove this master from it (SENTINEL REMOVE), or let only that program monitor the group; \
             after redis-failover takeover, stop the Sentinels as soon as no client asks them",
            cli(addr, "CLIENT LIST TYPE pubsub")
        ),
    )]
}

/// Reports the queries that were not answered.
pub(super) fn not_asked(case: &Case<'_>) -> Vec<Finding> {
    let undecided = undecided(case);
    let mut silent: BTreeMap<Topic, Vec<(&Addr, &str)>> = BTreeMap::new();
    let (mut without, mut kind) = (Vec::new(), "");
    for (addr, answers) in case.answered() {
        if let Some(server) =
            answers.server.as_ref().filter(|server| !server.commands.reports_settings)
        {
            kind = server.flavor.title();
            without.push(addr.to_string());
        }
        for (topic, why) in &answers.unanswered {
            let matters = match topic {
                Topic::Info | Topic::Settings | Topic::Rights | Topic::Users => true,
                // Without any channel there is no subscriber.
                Topic::Subscribers => answers.info_number("pubsub_channels") != Some(0),
                Topic::Accounts => undecided.contains(addr),
            };
            // A failed login is reported only once.
            let let_in =
                !matches!(&answers.health, Health::Auth(words) if !words.contains("NOPERM"));
            if matters && let_in {
                silent.entry(*topic).or_default().push((addr, why));
            }
        }
    }
    let mut findings = Vec::new();
    if !without.is_empty() {
        findings.push(Finding::new(
            FindingSeverity::Info,
            Code::NotAsked,
            None,
            format!(
                "{} {} {kind}, which does not report its settings, permissions, passwords and subscribers, so mistakes \
                 there are not found",
                listed(&without),
                if without.len() == 1 { "is" } else { "are" }
            ),
            "check its configuration file yourself: auth_password and master_password must be the same on all servers",
        ));
    }
    if silent.is_empty() {
        return findings;
    }
    let whats: Vec<String> = silent
        .iter()
        .map(|(topic, places)| {
            let addrs: Vec<String> = places.iter().map(|(addr, _)| addr.to_string()).collect();
            format!("{} at {} ({})", topic.command_and_grant().0, listed(&addrs), places[0].1)
        })
        .collect();
    let grants: Vec<&str> = silent.keys().map(|topic| topic.command_and_grant().1).collect();
    findings.push(Finding::new(
        FindingSeverity::Info,
        Code::NotAsked,
        None,
        format!("some questions were not answered, so findings may be missing: {}", whats.join("; ")),
        format!(
            "if the user of redis-failover lacks permissions: ACL SETUSER USER {}, where USER is your redis_user; a \
             failover does not need them",
            quoted(&grants.iter().flat_map(|grant| grant.split(' ')).collect::<Vec<_>>())
        ),
    ));
    findings
}
