//! Finds problems with one small pure function for each rule.
//!
//! A rule without the necessary data finds nothing. `access` reports which data could not be read.

mod access;
mod candidates;
mod data;
mod distance;
mod encryption;
mod nodes;
mod passwords;
mod replication;
mod settings;
#[cfg(test)]
mod tests;
mod unreplicated;

use failover_core::addr::Addr;
use failover_core::policy::Policy;
use failover_core::view::{GroupView, InstanceView};

use super::answers::Answers;
use super::ask::Examined;
use super::finding::Finding;
use crate::cluster::ClusterView;
use crate::command_line::{command_line, quoted};

/// Maximum number of names of one kind in a sentence; the others are counted.
const NAMED_MAX: usize = 4;

/// Everything that rules look at.
pub(super) struct Case<'a> {
    pub(super) group: &'a GroupView,
    pub(super) policy: &'a Policy,
    pub(super) cluster: &'a ClusterView,
    pub(super) examined: &'a [Examined],
}

type DoctorRule = fn(&Case<'_>) -> Vec<Finding>;

/// All rules. Their order means nothing: findings are sorted.
const RULES: [DoctorRule; 46] = [
    access::announced_address,
    access::login,
    access::missing_rights,
    access::no_answer,
    access::not_asked,
    access::other_monitor,
    access::protected_mode,
    access::shared_name,
    candidates::chained,
    candidates::none_eligible,
    candidates::not_eligible,
    candidates::number,
    candidates::one_host,
    candidates::unknown_instance,
    candidates::unmonitored,
    candidates::unsupported,
    data::config_file,
    data::persistence,
    data::saving,
    distance::nodes,
    distance::servers,
    encryption::certificates,
    encryption::tls_mismatch,
    nodes::cluster_problem,
    nodes::down_time,
    nodes::loopback,
    nodes::number,
    nodes::one_host,
    nodes::quorum,
    nodes::reachable,
    nodes::state,
    passwords::mismatch,
    passwords::no_right_to_copy,
    replication::backlog,
    replication::buffer,
    replication::flush_before_load,
    replication::min_replicas,
    replication::ping,
    replication::stale_data,
    replication::timeout,
    replication::writable,
    settings::differ,
    settings::scripts,
    settings::versions,
    unreplicated::modules,
    unreplicated::users,
];

pub(super) fn all(case: &Case<'_>) -> Vec<Finding> {
    RULES.iter().flat_map(|rule| rule(case)).collect()
}

impl<'a> Case<'a> {
    /// Every instance that answered, with its answers.
    fn answered(&self) -> impl Iterator<Item = (&'a Addr, &'a Answers)> {
        let told = |examined: &'a Examined| {
            examined.result.as_ref().ok().map(|answers| (&examined.addr, answers))
        };
        self.examined.iter().filter_map(told)
    }

    /// Applies a rule to each instance and collects the findings.
    fn each(&self, rule: impl Fn(&'a Addr, &'a Answers) -> Option<Finding>) -> Vec<Finding> {
        self.answered().filter_map(|(addr, answers)| rule(addr, answers)).collect()
    }

    /// A command of this program for the group, with further arguments.
    fn command(&self, verb: &str, args: &[&str]) -> String {
        command_line(&[&[verb, self.group.name.as_str()], args].concat())
    }

    fn is_master(&self, addr: &Addr) -> bool {
        *addr == self.group.master
    }

    /// The answers of the recorded master.
    fn master(&self) -> Option<&'a Answers> {
        self.answered().find(|(addr, _)| self.is_master(addr)).map(|(_, answers)| answers)
    }

    /// The view of every instance that is not the recorded master.
    fn replicas(&self) -> impl Iterator<Item = &'a InstanceView> {
        let master = &self.group.master;
        self.group.instances.iter().filter(move |instance| instance.addr != *master)
    }
}

/// Formats `a, b and c`, with at most `NAMED_MAX` names.
fn listed(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] if names.len() <= NAMED_MAX => {
            format!("{} and {last}", first.join(", "))
        }
        _ => format!("{} and {} more", names[..NAMED_MAX].join(", "), names.len() - NAMED_MAX),
    }
}

/// A command for a server, to be typed as it is.
fn cli(addr: &Addr, command: &str) -> String {
    let words: Vec<&str> = command.split(' ').collect();
    format!("redis-cli -h {} -p {} {}", addr.host(), addr.port(), quoted(&words))
}

/// Advice on how to change a setting both at run time and permanently.
fn config_set_advice(addr: &Addr, name: &str, value: &str) -> String {
    format!("{} {}, and run CONFIG REWRITE", cli(addr, "CONFIG SET"), quoted(&[name, value]))
}

/// Whether a host is a loopback address or name. A setup that runs entirely on loopback is assumed to be a trial.
fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The host that all addresses share, unless it is loopback (a trial setup).
fn common_host<'a>(addrs: impl Iterator<Item = &'a Addr>) -> Option<&'a str> {
    let mut hosts = addrs.map(Addr::host);
    let first = hosts.next()?;
    let mut others = hosts.peekable();
    others.peek()?;
    (others.all(|host| host == first) && !is_loopback(first)).then_some(first)
}

/// A size in human-readable form.
fn size(bytes: f64) -> String {
    const UNITS: [&str; 4] = ["B", "KiB", "MiB", "GiB"];
    let mut size = bytes;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    let digits = usize::from(unit > 0 && size < 100.0);
    format!("{size:.digits$} {}", UNITS[unit])
}
