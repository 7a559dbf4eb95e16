//! The notices for observations and commits. Every node publishes commits, so that subscribers on any node receive them.

use crate::addr::Addr;
use crate::knowledge::See;
use crate::notice::What;
use crate::record::{Attempt, GroupEntry, HistoryEntry, Kind, Outcome, Phase, Saga, Status};
use crate::time::{Time, millis};
use crate::view::{How, State};

/// What happened, and the sentence for it.
type NoticeText = (What, String);

/// An instance went down or came (back) up. It was in another state since the given time.
pub(super) fn of_state(
    see: &See<'_>,
    addr: &Addr,
    (was, since): (State, Time),
) -> Option<NoticeText> {
    let watch = see.watches.get(addr)?;
    let role = if *addr == see.record.master { "master" } else { "instance" };
    match (was, watch.shown_state()) {
        (State::Up | State::Unknown, State::Down) => {
            let how = match watch.how() {
                How::Refusing => "connection refused",
                How::Unresolved => "its host name cannot be resolved",
                How::Garbage => "it does not speak the Redis protocol",
                How::Replied
                | How::Silent
                | How::Loading
                | How::Auth
                | How::Misconf
                | How::Busy => "it sends no valid reply",
            };
            let (error, first) = (watch.describe_error(), millis(see.now.since(watch.since())));
            let sentence =
                format!("the {role} {addr} is down: {how}{error}; first sign {first:.1} ms ago");
            Some((What::InstanceDown { addr: addr.clone() }, sentence))
        }
        (State::Down | State::Unknown, State::Up) => {
            let says = match watch.facts().map(|facts| (facts.follows(), facts.offset)) {
                Some((None, offset)) => format!("it is a master at offset {offset}"),
                Some((Some(of), offset)) => format!("it is a replica of {of} at offset {offset}"),
                None => "its role is not known yet".to_owned(),
            };
            let away = (was == State::Down)
                .then(|| format!(" after {:.0} ms", millis(see.now.since(since))));
            let sentence = format!("the {role} {addr} answers{}: {says}", away.unwrap_or_default());
            Some((What::InstanceUp { addr: addr.clone() }, sentence))
        }
        (State::Up | State::Down | State::Unknown, _) => None,
    }
}

/// The notices for a committed change.
pub(super) fn of_commit(
    see: &See<'_>,
    before: &GroupEntry,
    history: Option<&HistoryEntry>,
) -> Vec<NoticeText> {
    let mut notices = of_instances(see, before);
    if let Some(saga) = &see.record.saga {
        notices.extend(of_abandoned(before, saga));
        // The old master can get its role back under an epoch of its own.
        if before.epoch != see.record.epoch && saga.phase != Phase::Undoing {
            notices.extend(of_decision(see.record.epoch, saga));
        }
    }
    notices.extend(of_master(see, before, history));
    notices.extend(history.and_then(of_end));
    notices.extend(of_status(see, &before.status));
    notices
}

/// Instances that joined the group. An address at which the master is only searched for is not one of them.
fn of_instances(see: &See<'_>, before: &GroupEntry) -> Vec<NoticeText> {
    let entry = &see.record;
    let warning = |addr: &Addr, sentence| (What::Warned { addr: Some(addr.clone()) }, sentence);
    let mut notices = Vec::new();
    for addr in entry.instances.keys().filter(|addr| !before.instances.contains_key(addr)) {
        notices.push(if entry.searched_address() == Some(addr) {
            let name = &entry.master;
            let sentence = format!(
                "{name} leads to another server now; checking whether the master still runs at {addr}"
            );
            warning(addr, sentence)
        } else {
            let sentence = format!("{addr} belongs to the group and is monitored from now on");
            (What::InstanceFound { addr: addr.clone() }, sentence)
        });
    }
    if let Some(addr) = before.searched_address().filter(|addr| entry.instance_of(addr).is_none()) {
        let named =
            see.others().find(|(name, watch)| name.is_name() && watch.socket() == Some(addr));
        let sentence = match named {
            Some((name, _)) => {
                format!("the server at the master's former address {addr} is monitored as {name}")
            }
            None => format!(
                "the master was not found at its former address {addr}, which is no longer monitored; if that host is only \
                 cut off, stop the server there, or it stays a second master"
            ),
        };
        notices.push(warning(addr, sentence));
    }
    notices
}

fn of_abandoned(before: &GroupEntry, saga: &Saga) -> Option<NoticeText> {
    let is_new = before.saga.as_ref()?.attempts.len() < saga.attempts.len();
    let Attempt { addr, epoch, reason, .. } = saga.attempts.last().filter(|_| is_new)?;
    let sentence = format!("the promotion of {addr} under epoch {epoch} was abandoned: {reason}");
    Some((What::CandidateAbandoned { addr: addr.clone(), epoch: *epoch }, sentence))
}

fn of_decision(epoch: u64, saga: &Saga) -> Option<NoticeText> {
    let (old_master, candidate) = (saga.history.old_master.clone(), saga.target.clone());
    match saga.history.kind {
        Kind::Failover | Kind::ManualFailover => {
            let place = saga.history.ranking.iter().find(|place| place.addr == candidate);
            let offset = place.and_then(|place| place.offset).unwrap_or_default();
            let priority = place.and_then(|place| place.priority).unwrap_or_default();
            let sentence = format!(
                "failover decided under epoch {epoch}: {candidate} (offset {offset}, priority {priority}) replaces {old_master}, \
                 because {}",
                saga.history.reason
            );
            Some((What::FailoverDecided { old_master, candidate, epoch }, sentence))
        }
        Kind::Switchover => {
            let sentence = format!(
                "switchover decided under epoch {epoch}: {candidate} replaces {old_master}"
            );
            Some((What::SwitchoverDecided { old_master, candidate, epoch }, sentence))
        }
        Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent => None,
    }
}

/// The record names another master than `before`.
pub(super) fn of_master(
    see: &See<'_>,
    before: &GroupEntry,
    history: Option<&HistoryEntry>,
) -> Option<NoticeText> {
    let (old, new, epoch) = (&before.master, &see.record.master, see.record.epoch);
    let sentence = if new == old {
        return None;
    } else if history.is_some_and(|it| it.kind == Kind::Adoption && it.epoch == epoch) {
        format!(
            "{new} was made the master by hand in place of {old}, and is the recorded one since epoch {epoch}"
        )
    } else if let Some(saga) = see.record.promoted() {
        let ms = duration_ms(&saga.history);
        let start = if saga.history.kind == Kind::Failover { "first sign" } else { "request" };
        format!(
            "{new} is the master since epoch {epoch}, verified and recorded; it was promoted {ms:.1} ms after the {start}, in \
             place of {old}"
        )
    } else if epoch != before.epoch || before.promotion().is_some_and(|saga| saga.target == *new) {
        // This node was too far behind to hear of it when it happened. It may know the decision, and so the epoch.
        format!("{new} is the master since epoch {epoch}; before it was {old}")
    } else {
        let sentence = match before.confirmed {
            true => format!("the master is monitored as {new} from now on, instead of {old}"),
            false => format!("{old} leads to the master {new}"),
        };
        return Some((What::MasterFound { master: new.clone() }, sentence));
    };
    Some((
        What::MasterChanged { old_master: old.clone(), new_master: new.clone(), epoch },
        sentence,
    ))
}

/// How long a change has taken by its history. This node may learn of it much later.
fn duration_ms(history: &HistoryEntry) -> f64 {
    let has_one_clock = history.steps.iter().all(|step| step.node == history.leader);
    let whole = history
        .finished_at
        .filter(|_| has_one_clock)
        .map(|at| millis(at.since(history.started_at)));
    let steps = history.steps.iter().map(|step| step.at_ms);
    // The master may have died long before a request.
    let gap = history.write_gap_ms.filter(|_| history.kind != Kind::ManualFailover);
    steps.chain(gap).chain(whole).fold(0.0, f64::max)
}

fn of_end(history: &HistoryEntry) -> Option<NoticeText> {
    use Kind::{Adoption, Demotion, Failover, ManualFailover, Repair, ReplicaEvent, Switchover};
    use Outcome::{Done, Failed, Running, Undone, Vetoed};
    let (took, reason) = (format!(" after {:.1} ms", duration_ms(history)), &history.reason);
    let addr = history.old_master.clone();
    let target = history.new_master.as_ref().unwrap_or(&history.old_master);
    Some(match (history.kind, history.outcome) {
        (ReplicaEvent, _) => (What::ReplicaEvent { addr }, reason.clone()),
        // Already announced as a change of master.
        (Adoption, _) => return None,
        (Failover | ManualFailover, Done | Running) => (
            What::FailoverDone { new_master: target.clone() },
            format!("the failover to {target} finished{took}"),
        ),
        (Failover, Failed) if history.is_loss() => {
            (What::FailoverFailed, format!("data was lost: {reason}"))
        }
        (Failover | ManualFailover, Failed) => {
            (What::FailoverFailed, format!("the failover failed: {reason}"))
        }
        (Failover | ManualFailover, Vetoed) => {
            (What::FailoverVetoed, format!("the failover was vetoed: {reason}"))
        }
        (Failover | ManualFailover, Undone) => (
            What::FailoverUndone,
            format!("the failover was undone, and {addr} remains the recorded master: {reason}"),
        ),
        (Switchover, Done | Running) => (
            What::SwitchoverDone { new_master: target.clone() },
            format!("the switchover to {target} finished{took}"),
        ),
        (Switchover, Undone | Vetoed) => (
            What::SwitchoverUndone,
            format!("the switchover was undone, and {target} remains the master: {reason}"),
        ),
        (Switchover, Failed) => {
            (What::SwitchoverFailed, format!("the switchover failed: {reason}"))
        }
        // A change of a master's fence, which is complete as soon as it is decided.
        (Repair, Done) if history.steps.is_empty() => (What::Repaired { addr }, reason.clone()),
        (Demotion, Done | Running) => {
            (What::Repaired { addr }, format!("{reason}; it was demoted{took}"))
        }
        (Repair, Done | Running) => {
            (What::Repaired { addr }, format!("{reason}; the repair finished{took}"))
        }
        (Demotion | Repair, Failed | Vetoed | Undone) => {
            (What::RepairFailed { addr }, reason.clone())
        }
    })
}

fn of_status(see: &See<'_>, before: &Status) -> Option<NoticeText> {
    match (before, &see.record.status) {
        (before, now) if before == now => None,
        (Status::Halted { .. }, Status::Halted { .. }) | (_, Status::Resuming) => None,
        (_, Status::Halted { reason, .. }) => {
            let sentence = format!(
                "the group is halted, and nothing is done to it until you resume it (POST /v1/groups/{}/resume): {reason}",
                see.name
            );
            Some((What::Halted, sentence))
        }
        (_, Status::Active) => Some((What::Resumed, "the group was resumed".to_owned())),
        (_, Status::Paused { .. }) => Some((
            What::Paused,
            format!("{}; it is monitored, but not changed", see.record.describe_pause()?),
        )),
    }
}
