//! Pending hook events are committed with the change that they describe, so the next leader finds them in the record.
//!
//! The node that proposes a change adds its events; they are not recomputed when the change is applied. A later change
//! removes delivered events. If a leader stops between the two changes, the next leader delivers the events again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::addr::Addr;
use crate::limits::{HOOK_REASON_CHARS_MAX, UNTOLD_PER_GROUP_MAX};
use crate::node::NodeId;
use crate::record::{
    Change, GroupEntry, HistoryEntry, HookEvent, Kind, Occurrence, Outcome, Phase, Status,
};
use crate::time::Time;

/// The delivery state of this leader's hook events, by occurrence number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries {
    /// Occurrences that were handed to the driver for delivery.
    handed_out: BTreeSet<u64>,
    /// Deliveries that are not in the record yet.
    by_number: BTreeMap<u64, DeliveredTo>,
}

#[derive(Clone, Debug)]
enum DeliveredTo {
    All,
    Some(BTreeSet<String>),
}

impl Deliveries {
    /// Marks an occurrence as handed to the driver. Returns `false` if it already was.
    pub(crate) fn hand_out(&mut self, number: u64) -> bool {
        self.handed_out.insert(number)
    }

    /// Records delivery to one hook, or with `None` to all subscribed hooks.
    pub(crate) fn note(&mut self, number: u64, hook: Option<String>) {
        let of = self.by_number.entry(number).or_insert_with(|| DeliveredTo::Some(BTreeSet::new()));
        match (hook, of) {
            (None, of) => *of = DeliveredTo::All,
            (Some(hook), DeliveredTo::Some(hooks)) => drop(hooks.insert(hook)),
            (Some(_), DeliveredTo::All) => {}
        }
    }

    /// Writes the deliveries into an entry that is about to be proposed.
    pub(crate) fn put_into(&self, entry: &mut GroupEntry) {
        entry.untold.retain_mut(|occurrence| match self.by_number.get(&occurrence.number) {
            None => true,
            Some(DeliveredTo::All) => false,
            Some(DeliveredTo::Some(hooks)) => {
                occurrence.told.extend(hooks.iter().cloned());
                true
            }
        });
    }

    /// Forgets the deliveries that the committed entry already includes.
    pub(crate) fn committed(&mut self, entry: &GroupEntry) {
        let first = entry.untold.first().map_or(u64::MAX, |occurrence| occurrence.number);
        self.handed_out = self.handed_out.split_off(&first);
        self.by_number.retain(|number, of| {
            let recorded = entry.untold.iter().find(|occurrence| occurrence.number == *number);
            match (recorded, of) {
                (None, _) => false,
                (Some(_), DeliveredTo::All) => true,
                (Some(recorded), DeliveredTo::Some(hooks)) => !hooks.is_subset(&recorded.told),
            }
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }
}

/// Adds the hook events for a change, if any hook subscribes to them.
pub(crate) fn note(
    change: &mut Change,
    before: Option<&GroupEntry>,
    wanted: &BTreeSet<HookEvent>,
    (now, me): (Time, &NodeId),
) {
    let Some(entry) = change.entry.as_mut().map(Arc::make_mut) else { return };
    // Adding a group produces no event.
    let Some(before) = before.filter(|_| !wanted.is_empty()) else { return };
    for occurrence in happened(before, entry, change.history.as_deref(), (now, me)) {
        if wanted.contains(&occurrence.event) {
            entry.untold_next += 1;
            entry.untold.push(Occurrence { number: entry.untold_next, ..occurrence });
        }
    }
    let excess = entry.untold.len().saturating_sub(UNTOLD_PER_GROUP_MAX);
    entry.untold.drain(..excess);
}

/// The occurrences that result from a change. They have no numbers yet, because only those that a hook wants are counted.
fn happened(
    before: &GroupEntry,
    entry: &GroupEntry,
    history: Option<&HistoryEntry>,
    (now, me): (Time, &NodeId),
) -> Vec<Occurrence> {
    let of_group = |event, reason: &str| Occurrence {
        number: 0,
        event,
        at: now,
        leader: me.clone(),
        epoch: entry.epoch,
        history_id: None,
        old_master: None,
        new_master: Some(entry.master.clone()),
        addr: None,
        reason: reason.chars().take(HOOK_REASON_CHARS_MAX).collect(),
        told: BTreeSet::new(),
    };
    let of_change = |event, history: &HistoryEntry| Occurrence {
        history_id: Some(history.id.clone()),
        old_master: Some(history.old_master.clone()),
        new_master: history.new_master.clone(),
        ..of_group(event, &history.reason)
    };
    let of_instance = |event, history: &HistoryEntry, addr: &Addr| Occurrence {
        history_id: Some(history.id.clone()),
        addr: Some(addr.clone()),
        ..of_group(event, &history.reason)
    };
    let mut news = Vec::new();
    if let Some(saga) = &entry.saga
        && before.saga.is_none()
        && matches!(saga.history.kind, Kind::Failover | Kind::ManualFailover)
    {
        let new_master = Some(saga.target.clone());
        news.push(Occurrence {
            new_master,
            ..of_change(HookEvent::FailoverStarted, &saga.history)
        });
    }
    // Resolving a registered address to its master is neither an adoption nor a promotion.
    if entry.master != before.master {
        if let Some(history) = history.filter(|history| history.kind == Kind::Adoption) {
            news.push(of_change(HookEvent::Switchover, history));
        } else if let Some((event, history)) = promoted(entry) {
            let old_master = Some(before.master.clone());
            news.push(Occurrence { old_master, ..of_change(event, history) });
        }
    }
    if let Some((history, event)) = history.zip(history.and_then(ended)) {
        news.push(match history.kind == Kind::Demotion {
            // The history entry names the demoted instance as the old master.
            true => of_instance(event, history, &history.old_master),
            false => of_change(event, history),
        });
    }
    news.extend(status_changed(before, entry).map(|(event, reason)| of_group(event, &reason)));
    // Without a history entry, no replica went down or came back; only its role changed.
    let Some(history) = history.filter(|history| history.kind == Kind::ReplicaEvent) else {
        return news;
    };
    for (addr, known) in &entry.instances {
        let Some(was) = before.instances.get(addr) else { continue };
        let event = match (was.trouble.is_some(), known.trouble.is_some()) {
            (false, true) => HookEvent::ReplicaDown,
            (true, false) => HookEvent::ReplicaUp,
            (true, true) | (false, false) => continue,
        };
        news.push(of_instance(event, history, addr));
    }
    news
}

/// The event for an open change that has promoted its candidate, and the history of that change.
fn promoted(entry: &GroupEntry) -> Option<(HookEvent, &HistoryEntry)> {
    let saga = entry.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted)?;
    let event = match saga.history.kind {
        Kind::Failover | Kind::ManualFailover => HookEvent::AfterFailover,
        Kind::Switchover => HookEvent::Switchover,
        Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent => return None,
    };
    Some((event, &saga.history))
}

fn ended(history: &HistoryEntry) -> Option<HookEvent> {
    match (history.kind, history.outcome) {
        (Kind::Failover | Kind::ManualFailover | Kind::Switchover, Outcome::Failed) => {
            Some(HookEvent::FailoverFailed)
        }
        (Kind::Failover | Kind::ManualFailover, Outcome::Vetoed) => Some(HookEvent::FailoverVetoed),
        (Kind::Demotion, Outcome::Done) => Some(HookEvent::MasterReturned),
        (
            Kind::Failover | Kind::ManualFailover,
            Outcome::Running | Outcome::Done | Outcome::Undone,
        )
        | (
            Kind::Switchover,
            Outcome::Running | Outcome::Done | Outcome::Undone | Outcome::Vetoed,
        )
        | (
            Kind::Demotion,
            Outcome::Running | Outcome::Failed | Outcome::Undone | Outcome::Vetoed,
        )
        | (Kind::Repair | Kind::Adoption | Kind::ReplicaEvent, _) => None,
    }
}

fn status_changed(before: &GroupEntry, entry: &GroupEntry) -> Option<(HookEvent, String)> {
    match (&before.status, &entry.status) {
        (
            Status::Active | Status::Paused { .. } | Status::Resuming,
            Status::Halted { reason, .. },
        ) => Some((HookEvent::Halted, reason.clone())),
        (
            Status::Active | Status::Halted { .. } | Status::Resuming,
            Status::Paused { reason, .. },
        ) => {
            let reason = match reason {
                Some(reason) => format!("the group was paused on request: {reason}"),
                None => "the group was paused on request".to_owned(),
            };
            Some((HookEvent::Paused, reason))
        }
        (Status::Halted { .. } | Status::Paused { .. } | Status::Resuming, Status::Active) => {
            Some((HookEvent::Resumed, "the group was resumed".to_owned()))
        }
        (Status::Active, Status::Active)
        | (Status::Halted { .. }, Status::Halted { .. })
        | (Status::Paused { .. }, Status::Paused { .. })
        | (_, Status::Resuming) => None,
    }
}
