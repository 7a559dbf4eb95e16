//! An overview of all groups, the worst first, for `status` and `top`.

use failover_core::time::Time;

use super::answers::{ReadMetadata, ShownCluster, ShownGroup};
use super::output::{Tone, age};
use super::table::{Row, Text};
use crate::plural::counted;

/// Data of a leader that are older than this are marked as old.
const STALE_MS_MAX: u64 = 3_000;

/// The state of a group, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupHealth {
    /// Applications cannot write.
    NoWrites,
    /// A dead master is being replaced.
    FailingOver,
    /// A healthy master is being replaced.
    SwitchingOver,
    /// Nothing would be done if the master died.
    Halted,
    /// A person should look at this group.
    Warning,
    /// Nothing would be done if the master died, because the group was paused.
    Paused,
    /// All is well.
    Fine,
}

impl GroupHealth {
    const ALL: [Self; 7] = [
        Self::NoWrites,
        Self::FailingOver,
        Self::SwitchingOver,
        Self::Halted,
        Self::Warning,
        Self::Paused,
        Self::Fine,
    ];

    pub(super) fn of(group: &ShownGroup) -> Self {
        let diagnosis = group.diagnosis.name.as_str();
        let takes_writes = group.master_instance().is_some_and(|master| {
            master.state == "up" && master.role == "master" && master.how == "replied"
        });
        // This node does not know whether clients of other nodes can write.
        let is_unknown = matches!(
            diagnosis,
            "NotYetSeen" | "MasterUnreachableFromHere" | "AuthenticationFailed"
        );
        let is_fine = diagnosis == "Healthy" && !group.diagnosis.reason.contains("would fail");
        match group.status.as_str() {
            "failing_over" => Self::FailingOver,
            "switching_over" => Self::SwitchingOver,
            _ if !takes_writes && !is_unknown => Self::NoWrites,
            "halted" => Self::Halted,
            "paused" => Self::Paused,
            _ if is_fine => Self::Fine,
            _ => Self::Warning,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoWrites => "NO WRITES",
            Self::FailingOver => "FAILOVER",
            Self::SwitchingOver => "SWITCHOVER",
            Self::Halted => "HALTED",
            Self::Warning => "warning",
            Self::Paused => "paused",
            Self::Fine => "ok",
        }
    }

    pub(super) fn tone(self) -> Tone {
        match self {
            Self::NoWrites | Self::FailingOver | Self::Halted => Tone::Bad,
            Self::SwitchingOver | Self::Warning | Self::Paused => Tone::Warning,
            Self::Fine => Tone::Good,
        }
    }

    pub(super) fn text(self) -> Text {
        Text::new(self.name(), self.tone())
    }
}

/// One line about the nodes, and one for each of their problems.
pub(super) fn title(cluster: &ReadMetadata<ShownCluster>) -> Vec<Text> {
    let ReadMetadata { node, leader, stale_ms, content, .. } = cluster;
    let voters: Vec<_> = content.voters().collect();
    let reachable = voters.iter().filter(|member| member.reachable).count();
    let needed = voters.len() / 2 + 1;
    let who = match leader {
        Some(leader) if leader == node => format!("node {node}, which leads"),
        Some(leader) => format!("node {node}, leader {leader}"),
        None => format!("node {node}, NO LEADER"),
    };
    let tone = if leader.is_none() || reachable < needed {
        Tone::Bad
    } else if reachable < voters.len() {
        Tone::Warning
    } else {
        Tone::Plain
    };
    let problems: Vec<_> =
        voters.iter().filter_map(|member| Some((&member.id, member.problem.as_ref()?))).collect();
    let answer = if problems.is_empty() { "answer" } else { "are usable" };
    let nodes = match voters.len() {
        0 => "it knows no members".to_owned(),
        1 => "the only node".to_owned(),
        all => format!("{reachable} of {all} nodes {answer}, {needed} are needed"),
    };
    let mut lines = vec![Text::new(format!("{who}; {nodes}"), tone)];
    if leader.is_none() {
        lines.push(Text::new("No master is replaced while no node leads.", Tone::Bad));
    }
    lines.extend(content.describe_problem());
    for (id, problem) in problems {
        lines.push(Text::new(format!("The node {id} answers, but {problem}."), tone));
    }
    if let Some(ms) = stale_ms.filter(|ms| *ms > STALE_MS_MAX) {
        let ago = age(std::time::Duration::from_millis(ms));
        let old =
            format!("What follows may be old: this node last heard from the leader {ago} ago.");
        lines.push(Text::new(old, Tone::Bad));
    }
    lines
}

/// The number of groups in each state, in one line.
pub(super) fn summary<'a>(groups: impl Iterator<Item = &'a ShownGroup>) -> Text {
    let healths: Vec<GroupHealth> = groups.map(GroupHealth::of).collect();
    let counts =
        GroupHealth::ALL.map(|health| (health, healths.iter().filter(|h| **h == health).count()));
    let some: Vec<_> = counts.into_iter().filter(|(_, count)| *count > 0).collect();
    let tone = some.first().map_or(Tone::Plain, |(worst, _)| worst.tone());
    let all = counted(healths.len(), "group");
    let parts = some.iter().map(|(health, count)| format!("{count} {}", health.name()));
    match parts.collect::<Vec<_>>().join(", ") {
        parts if parts.is_empty() => Text::new("no group is known", tone),
        parts => Text::new(format!("{all}: {parts}"), tone),
    }
}

/// The columns of [`row`].
pub(super) const HEADING: [&str; 5] = ["STATE", "FOR", "GROUP", "MASTER", "REPLICAS"];

/// A line for a group, with its problems below.
pub(super) fn row(group: &ShownGroup, now: Time) -> Row {
    let replicas = group.instances.iter().filter(|instance| instance.addr != group.master);
    let ready = replicas.clone().filter(|replica| replica.eligible).count();
    let replicas = match replicas.count() {
        0 => "none".to_owned(),
        all => format!("{ready} of {all} ready"),
    };
    Row {
        cells: vec![
            GroupHealth::of(group).text(),
            since(group, now).into(),
            group.name.as_str().into(),
            group.master.as_str().into(),
            replicas.into(),
        ],
        notes: problems(group),
    }
}

/// How long a group has been in its state, if that is known.
pub(super) fn since(group: &ShownGroup, now: Time) -> String {
    // `Healthy` may be much older than a change of master, and `NoEligibleReplica` than the death of the master.
    let problem = (group.diagnosis.name != "Healthy").then_some(group.diagnosis.since_at);
    let master = group.master_instance();
    let death = master.filter(|master| master.state == "down").map(|master| master.since_at);
    let since = match GroupHealth::of(group) {
        GroupHealth::Fine => Some(group.diagnosis.since_at),
        GroupHealth::Warning => problem,
        GroupHealth::NoWrites | GroupHealth::FailingOver => death.or(problem),
        GroupHealth::SwitchingOver | GroupHealth::Halted | GroupHealth::Paused => None,
    };
    since.map(|since| age(now.since(since))).unwrap_or_default()
}

/// The problems of a group, and why nothing is done about them.
pub(super) fn problems(group: &ShownGroup) -> Vec<Text> {
    let mut problems = Vec::new();
    if let "paused" | "halted" = group.status.as_str() {
        let why = group.status_reason.as_deref().unwrap_or("the reason is not known");
        problems.push(Text::from(format!("{}: {why}", group.status)));
    }
    let diagnosis = &group.diagnosis;
    let health = GroupHealth::of(group);
    if diagnosis.name != "Healthy" || health == GroupHealth::Warning {
        problems.push(Text::from(format!("{}: {}", diagnosis.name, diagnosis.reason)));
    } else if let GroupHealth::NoWrites | GroupHealth::FailingOver | GroupHealth::SwitchingOver =
        health
    {
        problems.push(diagnosis.reason.as_str().into());
    }
    // The reason of a pause, a halt or a delay is already shown above.
    if let Some(why) = &diagnosis.not_acting_because
        && group.status_reason.as_ref().is_none_or(|given| !why.contains(given))
        && !diagnosis.reason.contains(why)
    {
        problems.push(Text::from(format!("nothing is done: {why}")));
    }
    problems
}
