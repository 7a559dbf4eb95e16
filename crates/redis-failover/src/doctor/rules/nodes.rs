//! The nodes of the program, and the state in which the group is.

use failover_core::addr::Addr;
use failover_core::view::StatusView;

use super::super::finding::{Code, Finding, FindingSeverity};
use super::{Case, common_host, listed};
use crate::broker::MemberView;

const LONG_DOWN_TIME_SECS: u64 = 500;

const MORE_NODES: &str =
    "run three nodes that agree through Raft, on three machines (docs/cluster.md)";

pub(super) fn number(case: &Case<'_>) -> Vec<Finding> {
    let one = |severity, code, message: &str| {
        vec![Finding::new(severity, code, None, message, MORE_NODES)]
    };
    match case.cluster.voters().count() {
        1 => one(
            FindingSeverity::Info,
            Code::SingleNode,
            "only one node monitors this group: while it is down, a dead master is not replaced, and no other node checks \
             what it sees",
        ),
        2 => one(
            FindingSeverity::Warning,
            Code::TwoNodes,
            "two nodes monitor this group, and both are needed to decide: if either is down, a dead master is not replaced",
        ),
        _ => Vec::new(),
    }
}

pub(super) fn quorum(case: &Case<'_>) -> Vec<Finding> {
    let (voters, quorum) = (case.cluster.voters().count(), case.group.quorum);
    let majority = voters / 2 + 1;
    if voters > 2 && quorum >= voters {
        return vec![Finding::new(
            FindingSeverity::Warning,
            Code::QuorumOfAll,
            None,
            format!(
                "quorum is {quorum} of {voters} nodes: if any of them is down, a dead master is not replaced"
            ),
            use_majority(case),
        )];
    }
    if voters > 2 && quorum < majority {
        return vec![Finding::new(
            FindingSeverity::Info,
            Code::QuorumBelowMajority,
            None,
            format!(
                "quorum is {quorum} of {voters} nodes: a minority may replace a master that the other nodes can reach"
            ),
            use_majority(case),
        )];
    }
    Vec::new()
}

/// How to get a quorum that is a majority. One that was set at run time overrides the configuration.
fn use_majority(case: &Case<'_>) -> String {
    match case.group.settings.quorum {
        Some(_) => format!(
            "PATCH /v1/groups/{}/settings with {{\"quorum\":0}}, which is a majority",
            case.group.name
        ),
        None => "set quorum = 0, which is a majority, on every node and reload their settings"
            .to_owned(),
    }
}

pub(super) fn reachable(case: &Case<'_>) -> Vec<Finding> {
    let voters = case.cluster.voters().count();
    let away: Vec<_> = case.cluster.absent_voters().map(MemberView::describe_absence).collect();
    if away.is_empty() {
        return Vec::new();
    }
    let left = voters - away.len();
    let needed = case.group.quorum.max(voters / 2 + 1);
    let (severity, means) = if left < needed {
        (
            FindingSeverity::Error,
            "too few are left to decide: a dead master is not replaced".to_owned(),
        )
    } else if left == needed {
        (
            FindingSeverity::Warning,
            "if one more goes down, a dead master is not replaced".to_owned(),
        )
    } else {
        (FindingSeverity::Warning, format!("{} more may go down", left - needed))
    };
    let message = format!(
        "{} of {voters} nodes cannot take part in decisions ({}): {means}",
        away.len(),
        listed(&away)
    );
    let fix = "start the nodes that do not run, and check their logs, their disks and the network to them; remove a node \
               that no longer exists with redis-failover members remove ADDRESS";
    vec![Finding::new(severity, Code::NodeUnreachable, None, message, fix)]
}

pub(super) fn cluster_problem(case: &Case<'_>) -> Vec<Finding> {
    let Some(problem) = &case.cluster.problem else { return Vec::new() };
    let fix = "repair that first, because it affects every group; the log of this node has details";
    vec![Finding::new(FindingSeverity::Warning, Code::ClusterProblem, None, problem, fix)]
}

/// Sentinel counts this time in milliseconds, so its value may have been copied.
pub(super) fn down_time(case: &Case<'_>) -> Vec<Finding> {
    let seconds = case.policy.max_down_time.as_secs();
    if seconds < LONG_DOWN_TIME_SECS {
        return Vec::new();
    }
    vec![Finding::new(
        FindingSeverity::Warning,
        Code::LongDownTime,
        None,
        format!(
            "max_down_time is {seconds} s: a master that hangs, or whose host is gone, is replaced only after {} min",
            seconds / 60
        ),
        "lower max_down_time; its unit is seconds, unlike that of down-after-milliseconds in Sentinel",
    )]
}

pub(super) fn one_host(case: &Case<'_>) -> Vec<Finding> {
    let addrs = case.cluster.voters().filter_map(|member| member.addr.as_ref());
    let Some(host) = common_host(addrs) else { return Vec::new() };
    vec![Finding::new(
        FindingSeverity::Warning,
        Code::NodesOnOneHost,
        None,
        format!("all nodes run on {host}: if that machine fails, a dead master is not replaced"),
        "run the nodes on three machines, preferably not on that of the master",
    )]
}

/// With a loopback address, each node reaches a different server and votes on that one.
pub(super) fn loopback(case: &Case<'_>) -> Vec<Finding> {
    let members = || case.cluster.members.iter().filter_map(|member| member.addr.as_ref());
    let is_one_host = members().all(Addr::is_loopback) || common_host(members()).is_some();
    let master = &case.group.master;
    if !master.is_loopback() || is_one_host {
        return Vec::new();
    }
    vec![Finding::error(
        Code::LoopbackAddress,
        master,
        format!(
            "{master} is a different server on each machine, and the nodes run on several: they never agree that the master is dead"
        ),
        "remove the group, and add it with an address that leads to its master from every node",
    )]
}

/// Reports the diagnosis of the group: a condition that blocks action now will still block it later.
pub(super) fn state(case: &Case<'_>) -> Vec<Finding> {
    let group = case.group;
    let resume = format!("find out why, then run {}", case.command("resume", &[]));
    let why = group.status_reason.as_deref().unwrap_or("no reason is recorded");
    let mut findings = Vec::new();
    let mut find = |severity, code, message: String, fix: String| {
        findings.push(Finding::new(severity, code, None, message, fix));
    };
    match group.status {
        StatusView::Halted => find(
            FindingSeverity::Error,
            Code::Halted,
            format!("the group is halted, and nothing is done to it: {why}"),
            resume,
        ),
        StatusView::Paused => {
            // Sentinels also listen after a takeover, so it is not known whether they act.
            let has_sentinels =
                case.answered().any(|(_, answers)| answers.hello_subscribers > Some(0));
            let takeover = case.command("takeover", &["--from", "SENTINEL:PORT"]);
            let fix = match has_sentinels {
                true => format!("if its Sentinels still act, run {takeover}; otherwise {resume}"),
                false => resume,
            };
            let message = format!("the group is paused, and no node replaces a dead master: {why}");
            find(FindingSeverity::Warning, Code::Paused, message, fix);
        }
        StatusView::Active | StatusView::FailingOver | StatusView::SwitchingOver => {}
    }
    // Separate rules cover `NoReplicas` and `NoEligibleReplica`.
    if !["Healthy", "NoReplicas", "NoEligibleReplica"].contains(&group.diagnosis.name) {
        let diagnosis = &group.diagnosis;
        let idle =
            diagnosis.not_acting_because.as_deref().filter(|why| !diagnosis.reason.contains(why));
        let idle = idle.map(|why| format!("; nothing is done about it: {why}")).unwrap_or_default();
        find(
            FindingSeverity::Warning,
            Code::Diagnosis,
            format!("the diagnosis is {}: {}{idle}", diagnosis.name, diagnosis.reason),
            format!("run {}, which shows every instance", case.command("status", &[])),
        );
    }
    findings
}
