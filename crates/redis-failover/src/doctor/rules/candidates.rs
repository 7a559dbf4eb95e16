//! Which replicas could be promoted, and which could not.

use failover_core::addr::Addr;
use failover_core::policy::{AcrossLocations, InstancePolicy};
use failover_core::record::Rule;
use failover_core::view::{InstanceView, State};

use super::super::finding::{Code, Finding, FindingSeverity};
use super::{Case, cli, common_host, listed};

const ADD_REPLICA: &str =
    "start another server with replicaof set to the master; it is found automatically";

pub(super) fn number(case: &Case<'_>) -> Vec<Finding> {
    match case.replicas().count() {
        0 => vec![Finding::new(
            FindingSeverity::Error,
            Code::NoReplica,
            None,
            format!("{} has no replica: if it dies, no server can take over", case.group.master),
            ADD_REPLICA,
        )],
        1 => vec![Finding::new(
            FindingSeverity::Warning,
            Code::OneReplica,
            None,
            format!(
                "{} has only one replica: after a failover there is none until the old master is back, and while the \
                 replica is down no failover is possible",
                case.group.master
            ),
            ADD_REPLICA,
        )],
        _ => Vec::new(),
    }
}

/// Whether the operator has ruled out that this replica is promoted.
pub(super) fn is_excluded(case: &Case<'_>, addr: &Addr) -> bool {
    case.replicas().filter(|replica| replica.addr == *addr).any(|replica| {
        replica.priority == Some(0)
            || has_rule_never(replica)
            || is_excluded_by_location(case, replica)
    })
}

fn has_rule_never(instance: &InstanceView) -> bool {
    instance.rule == Some(Rule::Never.name())
}

/// Whether the instance may not be promoted because its location differs from the master's.
fn is_excluded_by_location(case: &Case<'_>, instance: &InstanceView) -> bool {
    let of_master = case.group.instances.iter().find(|known| case.is_master(&known.addr));
    let here = of_master.and_then(|master| master.location.as_deref());
    let denied = match case.policy.across_locations {
        AcrossLocations::Deny => true,
        AcrossLocations::Allow | AcrossLocations::Last => false,
    };
    denied && here.is_some() && instance.location.is_some() && instance.location.as_deref() != here
}

/// With a mistake in the address of a `[[group.instance]]`, a server that must not be promoted has no rule.
pub(super) fn unknown_instance(case: &Case<'_>) -> Vec<Finding> {
    let configured = &case.policy.instances;
    let applies = |addr: &Addr, set: &InstancePolicy| {
        // The address may be another name of an instance, which then shows the settings.
        let shows_it = |one: &InstanceView| {
            !configured.contains_key(&one.addr)
                && set.rule.is_none_or(|rule| one.rule == Some(rule.name()))
                && set.priority.is_none_or(|priority| one.priority == Some(priority))
                && set.location == one.location
        };
        case.group.instances.iter().any(|one| one.addr == *addr || shows_it(one))
    };
    let unused = configured.iter().filter(|(addr, set)| !applies(addr, set));
    let finding = |(addr, _)| {
        Finding::new(
            FindingSeverity::Warning,
            Code::UnknownInstance,
            None,
            format!(
                "[[group.instance]] names {addr}, which is no server of the group: its settings have no effect"
            ),
            "correct the address in the configuration file, or remove the section, and reload the nodes",
        )
    };
    unused.map(finding).collect()
}

pub(super) fn none_eligible(case: &Case<'_>) -> Vec<Finding> {
    let replicas: Vec<&InstanceView> = case.replicas().collect();
    if replicas.is_empty() || replicas.iter().any(|replica| replica.eligible) {
        return Vec::new();
    }
    let first = case.answered().find(|(addr, _)| **addr == replicas[0].addr);
    let word = first.map_or("replica", |(_, answers)| answers.words().replica_term);
    let (code, message, fix) = if replicas.iter().all(|replica| replica.priority == Some(0)) {
        (
            Code::AllPrioritiesZero,
            "every replica has priority 0, which forbids its promotion: if the master dies, no server can take over".to_owned(),
            format!(
                "{}, and run CONFIG REWRITE, or set another priority in [[group.instance]]",
                cli(&replicas[0].addr, &format!("CONFIG SET {word}-priority 100"))
            ),
        )
    } else if replicas.iter().all(|replica| has_rule_never(replica)) {
        (
            Code::RulesExcludeAll,
            "every replica has the rule \"never\": if the master dies, no server can take over"
                .to_owned(),
            format!(
                "run {}, or remove the rule from [[group.instance]]",
                case.command("rule", &[&replicas[0].addr.to_string(), "none"])
            ),
        )
    } else if replicas.iter().all(|replica| is_excluded_by_location(case, replica)) {
        (
            Code::LocationsExcludeAll,
            "every replica is in a different location from the master, and failover_across_locations is deny: if the master dies, \
             no server can take over"
                .to_owned(),
            "add a replica at the location of the master, or set failover_across_locations = \"last\"".to_owned(),
        )
    } else {
        let why = |replica: &&InstanceView| {
            let why = replica.not_eligible_because.as_deref().unwrap_or("cannot be promoted");
            format!("{} {why}", replica.addr)
        };
        let whys: Vec<String> = replicas.iter().map(why).collect();
        let is_down = |it: &InstanceView| case.is_master(&it.addr) && it.state == State::Down;
        let (message, fix) = match case.group.instances.iter().any(is_down) {
            true => (
                "the master is down, and no server can take over",
                format!(
                    "start the master again, or choose an instance and run {}",
                    case.command("failover", &["--force", "--to", "ADDR"])
                ),
            ),
            false => (
                "if the master died now, no server could take over",
                "bring at least one of them back in sync with the master".to_owned(),
            ),
        };
        (Code::NoCandidate, format!("{message}: {}", listed(&whys)), fix)
    };
    vec![Finding::new(FindingSeverity::Error, code, None, message, fix)]
}

/// Reports replicas that are unintentionally not eligible. Other rules cover unreachable replicas and groups without any
/// eligible replica.
pub(super) fn not_eligible(case: &Case<'_>) -> Vec<Finding> {
    if !case.replicas().any(|replica| replica.eligible) {
        return Vec::new();
    }
    let told = |replica: &&InstanceView| case.answered().any(|(addr, _)| *addr == replica.addr);
    let find = |replica: &InstanceView| {
        let why = replica.not_eligible_because.as_deref()?;
        Some(Finding::warning(
            Code::NotEligible,
            &replica.addr,
            format!("{} could not take over now: it {why}", replica.addr),
            "check its log, and its link to the master; until then the group has one fewer candidate",
        ))
    };
    case.replicas()
        .filter(|replica| !replica.eligible)
        .filter(told)
        .filter(|replica| !is_excluded(case, &replica.addr))
        .filter_map(find)
        .collect()
}

pub(super) fn one_host(case: &Case<'_>) -> Vec<Finding> {
    let addrs = case.group.instances.iter().map(|instance| &instance.addr);
    let Some(host) = common_host(addrs) else { return Vec::new() };
    vec![Finding::new(
        FindingSeverity::Warning,
        Code::InstancesOnOneHost,
        None,
        format!("every instance runs on {host}: if that machine fails, the whole group is down"),
        "put a replica on another machine",
    )]
}

/// Reports a replica of a replica: it stops receiving data when the intermediate replica fails.
pub(super) fn chained(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let source = answers.facts.as_ref()?.follows()?;
        let follows_replica = case.answered().any(|(other, told)| other == source && told.is_replica());
        if !follows_replica || case.is_master(source) || case.is_master(addr) {
            return None;
        }
        let master = &case.group.master;
        let follow = format!("{} {} {}", answers.words().replicaof, master.host(), master.port());
        Some(Finding::warning(
            Code::ChainedReplica,
            addr,
            format!(
                "{addr} follows {source}, which is itself a replica: it gets all data later than {source}, and none while \
                 {source} is down"
            ),
            format!("{}, and run CONFIG REWRITE", cli(addr, &follow)),
        ))
    })
}

/// Reports servers that follow a replica and were never found, because only the master's list is read. That may be intended.
pub(super) fn unmonitored(case: &Case<'_>) -> Vec<Finding> {
    let master = &case.group.master;
    let of_master = case.answered().find(|(addr, _)| case.is_master(addr));
    let direct = of_master.and_then(|(_, answers)| answers.info_number("connected_slaves"));
    let Some(direct) = direct else { return Vec::new() };
    // Instances that the master does not count may be the ones that a replica counts.
    let elsewhere = (case.replicas().count() as u64).saturating_sub(direct);
    case.each(|addr, answers| {
        if case.is_master(addr) || !answers.is_replica() || answers.info_number("connected_slaves")? <= elsewhere {
            return None;
        }
        Some(Finding::new(
            FindingSeverity::Info,
            Code::ChainedReplica,
            Some(addr),
            format!("a server that is not monitored follows the replica {addr}, so it cannot take over from {master}"),
            format!(
                "if that server should be able to take over, find it with {}, and make it follow {master}",
                cli(addr, "INFO replication")
            ),
        ))
    })
}

/// Kvrocks says that it is Redis 4, and its group looks healthy until the master crashes.
pub(super) fn unsupported(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        answers.info_text("kvrocks_version")?;
        Some(Finding::error(
            Code::UnsupportedServer,
            addr,
            format!(
                "{addr} is Kvrocks, which is not supported: it is not promoted when its master crashes, and it refuses a \
                 switchover"
            ),
            "remove the group, and monitor it with a program that supports Kvrocks",
        ))
    })
}
