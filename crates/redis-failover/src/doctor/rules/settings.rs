//! Settings and versions of instances whose effect shows in a failover, or after it.

use std::collections::BTreeMap;

use failover_core::addr::Addr;

use super::super::answers::Answers;
use super::super::finding::{Code, Finding, FindingSeverity};
use super::super::parameter::Parameter;
use super::candidates::is_excluded;
use super::{Case, config_set_advice, listed, size};
use crate::redis::ServerInfo;

/// Settings that clients notice, and that usually differ only by mistake.
const CLIENT_VISIBLE: [Parameter; 3] =
    [Parameter::Databases, Parameter::KeyspaceEvents, Parameter::MaxMemoryPolicy];

pub(super) fn differ(case: &Case<'_>) -> Vec<Finding> {
    let Some(master) = case.master() else { return Vec::new() };
    let mut findings = Vec::new();
    for (addr, answers) in case.answered().filter(|(addr, _)| !case.is_master(addr)) {
        findings.extend(evicts(addr, answers));
        if is_excluded(case, addr) {
            // Without a database of the master, a replica writes its keys into another one.
            findings.extend(client_visible(addr, answers, master, &[Parameter::Databases]));
        } else {
            findings.extend(memory(addr, answers, master));
            findings.extend(clients(addr, answers, master));
            findings.extend(client_visible(addr, answers, master, &CLIENT_VISIBLE));
        }
    }
    findings
}

fn memory(addr: &Addr, answers: &Answers, master: &Answers) -> Option<Finding> {
    let (own, its) = (answers.number(Parameter::MaxMemory)?, master.number(Parameter::MaxMemory)?);
    if own == 0 || (its != 0 && own >= its) {
        return None;
    }
    let used = master.info_number("used_memory").unwrap_or(0);
    let severity = if used > own { FindingSeverity::Error } else { FindingSeverity::Warning };
    let its = if its == 0 { "no limit".to_owned() } else { size(its as f64) };
    let means = if used > own {
        format!(
            "the master uses {}, so keys are evicted or writes refused right after a failover",
            size(used as f64)
        )
    } else {
        "after a failover, keys are evicted or writes refused earlier".to_owned()
    };
    let message =
        format!("{addr} has maxmemory {} and the master {its}: {means}", size(own as f64));
    let fix =
        config_set_advice(addr, "maxmemory", master.text(Parameter::MaxMemory).unwrap_or("0"));
    Some(Finding::new(severity, Code::LessMemory, Some(addr), message, fix))
}

/// A replica that evicts by itself lacks keys that its master has.
fn evicts(addr: &Addr, answers: &Answers) -> Option<Finding> {
    let evicts = answers.is(Parameter::IgnoreMaxmemory, "no")
        && answers.number(Parameter::MaxMemory)? > 0
        && !answers.is(Parameter::MaxMemoryPolicy, "noeviction");
    let name = answers.name(Parameter::IgnoreMaxmemory);
    evicts.then(|| {
        Finding::warning(
            Code::ReplicaEvicts,
            addr,
            format!(
                "{addr} has {name} no: as a replica it evicts keys itself, and a failover to it loses them although the \
                 master had them"
            ),
            config_set_advice(addr, &name, "yes"),
        )
    })
}

fn clients(addr: &Addr, answers: &Answers, master: &Answers) -> Option<Finding> {
    let room = answers.number(Parameter::MaxClients)?;
    let connected = master.info_number("connected_clients")?;
    (room < connected).then(|| {
        Finding::warning(
            Code::FewerClients,
            addr,
            format!(
                "{addr} accepts {room} clients (maxclients), and the master has {connected}: after a failover some are rejected"
            ),
            config_set_advice(addr, "maxclients", master.text(Parameter::MaxClients).unwrap_or("10000")),
        )
    })
}

fn client_visible(
    addr: &Addr,
    answers: &Answers,
    master: &Answers,
    parameters: &[Parameter],
) -> Vec<Finding> {
    let shown = |value: &str| if value.is_empty() { "\"\"".to_owned() } else { value.to_owned() };
    let find = |parameter: Parameter| {
        let (own, its) = (answers.text(parameter)?, master.text(parameter)?);
        let name = answers.name(parameter);
        let fix = if parameter == Parameter::Databases {
            format!("write databases {its} into its configuration file and restart it")
        } else {
            config_set_advice(addr, &name, its)
        };
        (own != its).then(|| {
            let (own, its) = (shown(own), shown(its));
            let message = format!(
                "{addr} has {name} {own} and the master {its}: clients find different settings after a failover"
            );
            Finding::warning(Code::SettingsDiffer, addr, message, fix)
        })
    };
    parameters.iter().copied().filter_map(find).collect()
}

/// A server that runs a script is silent until it begins to answer `-BUSY`. Replicas do not get scripts, so only the master shows
/// whether the group has any.
pub(super) fn scripts(case: &Case<'_>) -> Vec<Finding> {
    let has = |field| case.master().and_then(|master| master.info_number(field)) > Some(0);
    if !(has("number_of_cached_scripts") || has("number_of_functions")) {
        return Vec::new();
    }
    let down_ms = u64::try_from(case.policy.max_down_time.as_millis()).unwrap_or(u64::MAX);
    case.each(|addr, answers| {
        let (ms, name) =
            (answers.number(Parameter::ScriptTimeLimit)?, answers.name(Parameter::ScriptTimeLimit));
        // 0 is no limit.
        ((ms == 0 || ms >= down_ms) && !is_excluded(case, addr)).then(|| {
            let advice = config_set_advice(addr, &name, &(down_ms / 2).to_string());
            // Few scripts run that long.
            Finding::new(
                FindingSeverity::Info,
                Code::ScriptLooksHung,
                Some(addr),
                format!(
                    "the group uses scripts, and {addr} has {name} {ms}: as a master it is replaced when a script runs for \
                     {down_ms} ms (max_down_time), and the writes of that script are lost"
                ),
                format!("if a script may run that long: {advice}; other clients then get -BUSY instead of waiting"),
            )
        })
    })
}

/// A replica that is older than its master may not understand what it is sent.
pub(super) fn versions(case: &Case<'_>) -> Vec<Finding> {
    let name = |server: &ServerInfo| {
        let number = server.parsed_version();
        format!("{} {}.{}", server.flavor.name(), number.major, number.minor)
    };
    let mut versions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (addr, answers) in case.answered() {
        if let Some(server) = &answers.server {
            versions.entry(name(server)).or_default().push(addr.to_string());
        }
    }
    if versions.len() < 2 {
        return Vec::new();
    }
    let who: Vec<String> =
        versions.iter().map(|(version, addrs)| format!("{version} at {}", listed(addrs))).collect();
    vec![Finding::new(
        FindingSeverity::Warning,
        Code::VersionsApart,
        None,
        format!(
            "the servers have different versions ({}): an older server may be unable to read the copy that a newer one \
             sends, and the group loses it after a failover to the newer one",
            who.join(", ")
        ),
        "upgrade all to one version: first the replicas, then the master after a switchover; until then, set the rule \
         \"never\" for newer servers if you need the older ones",
    )]
}
