//! Events for subscribers, with the channels and texts of Sentinel.
//!
//! Every node sends all events of a failover, whichever node performs it. One difference in order is intended:
//! `+switch-master` is sent with the promotion and `+failover-end` when the last replica follows the new master. Sentinel
//! makes clients wait for the replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::group::Diagnosis;
use failover_core::node::{GroupName, NodeId};
use failover_core::notice::What;
use failover_core::record::Kind;
use failover_core::view::{GroupView, State};
use tokio::time::{Instant, sleep_until};

use super::SentinelState;
use crate::feed::{Feed, FeedItem};

/// One message to subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChannelEvent {
    pub(super) channel: &'static str,
    pub(super) text: String,
}

/// Maximum time to hold back the events of a group whose master went down, so that they arrive together with the new master.
/// node-redis reads the group as soon as it receives `+sdown`, and waits for 1 s if there is no new master yet.
const HELD_MAX: Duration = Duration::from_millis(250);

/// The events of one group that are held back.
struct HeldEvents {
    until: Instant,
    events: Vec<ChannelEvent>,
}

/// Sends events to subscribers until the program stops.
pub(super) async fn broadcast_events(mut feed: Feed, context: &SentinelState) {
    let SentinelState { published, events, removals, .. } = context;
    let mut translator = EventTranslator::default();
    translator.catch_up(&feed.groups());
    // The state at the start is not an event.
    translator.pending.clear();
    let mut held: BTreeMap<GroupName, HeldEvents> = BTreeMap::new();
    let send = |told: Vec<ChannelEvent>| {
        for event in told {
            // An error means that there is no subscriber.
            let _ = events.send(Arc::new(event));
        }
    };
    loop {
        let next = held.iter().min_by_key(|(_, held)| held.until);
        let next = next.map(|(name, held)| (name.clone(), held.until));
        tokio::select! {
            news = feed.next() => match news {
                None => return,
                Some(FeedItem::Missed) => {
                    translator.catch_up(&feed.groups());
                    held.into_values().for_each(|held| send(held.events));
                    held = BTreeMap::new();
                    send(std::mem::take(&mut translator.pending));
                }
                Some(FeedItem::Notice(notice)) => {
                    let (name, what) = (&notice.group, &notice.what);
                    if *what == What::GroupRemoved {
                        // A new group may get this name, or have a master with this address.
                        removals.unhide(name);
                    }
                    let group = feed.group(name.as_str());
                    translator.translate(name, what, group.as_deref(), published.leader().as_ref());
                    if translator.is_master_down(name, what) {
                        let until = Instant::now() + HELD_MAX;
                        held.entry(name.clone()).or_insert(HeldEvents { until, events: Vec::new() });
                    }
                    let told = std::mem::take(&mut translator.pending);
                    match held.get_mut(name) {
                        Some(held) => held.events.extend(told),
                        None => send(told),
                    }
                    if matches!(what, What::MasterChanged { .. })
                        && let Some(held) = held.remove(name)
                    {
                        send(held.events);
                    }
                }
            },
            Some(name) = hold_expired(next) => {
                if let Some(held) = held.remove(&name) {
                    send(held.events);
                }
            }
        }
    }
}

/// `SENTINEL RESET` of a group. There is no notice of it.
pub(super) fn reset(context: &SentinelState, group: &GroupView) {
    let text = master(&group.name, &group.master);
    let _ = context.events.send(Arc::new(ChannelEvent { channel: "+reset-master", text }));
}

/// `SENTINEL SET` of an option of a group. There is no notice of it.
pub(super) fn set(context: &SentinelState, group: &GroupView, option: &str, value: &str) {
    let text = format!("{} {option} {value}", master(&group.name, &group.master));
    let _ = context.events.send(Arc::new(ChannelEvent { channel: "+set", text }));
}

/// Waits until the events of a group have been held back for the maximum time.
async fn hold_expired(next: Option<(GroupName, Instant)>) -> Option<GroupName> {
    let Some((name, until)) = next else { return std::future::pending().await };
    sleep_until(until).await;
    Some(name)
}

/// Turns notices into events. It remembers what subscribers know, so that nothing is sent twice.
#[derive(Debug, Default)]
struct EventTranslator {
    groups: BTreeMap<GroupName, AnnouncedGroup>,
    pending: Vec<ChannelEvent>,
}

/// A group, as subscribers know it.
#[derive(Debug)]
struct AnnouncedGroup {
    master: Addr,
    others: BTreeSet<Addr>,
    down: BTreeSet<Addr>,
    is_objectively_down: bool,
    /// Replicas that were told to follow the new master, and whose link is not verified yet.
    repointed: BTreeSet<Addr>,
}

impl AnnouncedGroup {
    fn new(master: Addr) -> Self {
        Self {
            master,
            others: BTreeSet::new(),
            down: BTreeSet::new(),
            is_objectively_down: false,
            repointed: BTreeSet::new(),
        }
    }
}

impl EventTranslator {
    /// Handles one notice. The group may have changed again since then, or be removed.
    fn translate(
        &mut self,
        name: &GroupName,
        what: &What,
        group: Option<&GroupView>,
        leader: Option<&NodeId>,
    ) {
        if *what == What::GroupRemoved {
            if let Some(known) = self.groups.remove(name) {
                self.emit("-monitor", master(name, &known.master));
            }
            return;
        }
        if !self.groups.contains_key(name) {
            let Some(group) = group else { return };
            self.announce_group(group);
        }
        let Some(mut known) = self.groups.remove(name) else { return };
        self.translate_for_group(name, &mut known, what, group, leader);
        self.groups.insert(name.clone(), known);
    }

    /// Whether the notice says that the master of the group is down.
    fn is_master_down(&self, name: &GroupName, what: &What) -> bool {
        let known = self.groups.get(name);
        matches!(what, What::InstanceDown { addr } if known.is_some_and(|known| known.master == *addr))
    }

    fn translate_for_group(
        &mut self,
        name: &GroupName,
        known: &mut AnnouncedGroup,
        what: &What,
        group: Option<&GroupView>,
        leader: Option<&NodeId>,
    ) {
        match what {
            What::GroupAdded | What::GroupRemoved => {}
            What::MasterFound { master } => self.switch(name, known, master, group),
            What::InstanceFound { addr } => self.add(name, known, addr),
            What::InstanceDown { addr } => self.set_down(name, known, addr, true),
            What::InstanceUp { addr } => self.set_down(name, known, addr, false),
            What::FailoverDecided { old_master, candidate, epoch } => {
                if known.down.contains(old_master) {
                    self.set_objectively_down(name, known, group);
                }
                self.begin_failover(name, known, candidate, *epoch, leader);
            }
            What::SwitchoverDecided { candidate, epoch, .. } => {
                self.begin_failover(name, known, candidate, *epoch, leader);
            }
            What::MasterChanged { new_master, .. } => {
                self.emit("+promoted-slave", instance(name, known, new_master));
                self.emit("+failover-state-reconf-slaves", master(name, &known.master));
                self.switch(name, known, new_master, group);
            }
            What::Repointed { addr } => {
                known.repointed.insert(addr.clone());
                self.emit("+slave-reconf-sent", instance(name, known, addr));
            }
            What::RepointFailed { addr } => {
                known.repointed.remove(addr);
                self.emit("-slave-reconf-sent-timeout", instance(name, known, addr));
            }
            What::FailoverDone { .. } | What::SwitchoverDone { .. } => {
                for addr in std::mem::take(&mut known.repointed) {
                    self.emit("+slave-reconf-inprog", instance(name, known, &addr));
                    self.emit("+slave-reconf-done", instance(name, known, &addr));
                }
                self.emit("+failover-end", master(name, &known.master));
            }
            What::CandidateAbandoned { .. }
            | What::FailoverFailed
            | What::FailoverUndone
            | What::SwitchoverUndone
            | What::SwitchoverFailed => {
                self.emit("-failover-abort-slave-timeout", master(name, &known.master));
            }
            What::FailoverVetoed => {
                self.emit("-failover-abort-vetoed", master(name, &known.master));
            }
            What::Diagnosed { name: diagnosis, .. } => {
                let nobody = diagnosis == Diagnosis::NoEligibleReplica.name();
                if nobody && known.down.contains(&known.master) {
                    self.set_objectively_down(name, known, group);
                    self.emit("-failover-abort-no-good-slave", master(name, &known.master));
                }
            }
            What::Halted => self.emit("+halted", master(name, &known.master)),
            What::Paused => self.emit("+paused", master(name, &known.master)),
            What::Resumed => self.emit("+resumed", master(name, &known.master)),
            What::Repaired { addr } if *addr != known.master => {
                let newest = group.and_then(|group| group.history.first());
                let returned = newest.is_some_and(|entry| entry.kind == Kind::Demotion);
                let channel = if returned { "+convert-to-slave" } else { "+fix-slave-config" };
                self.emit(channel, instance(name, known, addr));
            }
            // The replica may have been forgotten.
            What::ReplicaEvent { addr } => {
                let is_known = |group: &GroupView| group.has_instance(addr);
                if !group.is_some_and(is_known) {
                    known.others.remove(addr);
                    known.down.remove(addr);
                }
            }
            // Sentinel has no event for these.
            What::Repaired { .. }
            | What::RepairFailed { .. }
            | What::Fenced { .. }
            | What::Warned { .. }
            | _ => {}
        }
    }

    /// The events of Sentinel between the decision and the promotion.
    fn begin_failover(
        &mut self,
        name: &GroupName,
        known: &AnnouncedGroup,
        candidate: &Addr,
        epoch: u64,
        leader: Option<&NodeId>,
    ) {
        let (master, candidate) = (master(name, &known.master), instance(name, known, candidate));
        self.emit("+new-epoch", epoch.to_string());
        self.emit("+try-failover", master.clone());
        if let Some(leader) = leader {
            self.emit("+vote-for-leader", format!("{} {epoch}", super::id_of(leader)));
        }
        self.emit("+elected-leader", master.clone());
        self.emit("+failover-state-select-slave", master);
        self.emit("+selected-slave", candidate.clone());
        self.emit("+failover-state-send-slaveof-noone", candidate.clone());
        self.emit("+failover-state-wait-promotion", candidate);
    }

    /// The group has a new master. The other servers are announced again as its replicas.
    fn switch(
        &mut self,
        name: &GroupName,
        known: &mut AnnouncedGroup,
        new: &Addr,
        group: Option<&GroupView>,
    ) {
        if known.master == *new {
            return;
        }
        let old = std::mem::replace(&mut known.master, new.clone());
        known.is_objectively_down = false;
        known.others.remove(new);
        known.others.insert(old.clone());
        // An address that has left the group may lead to another server.
        known.others.retain(|addr| group.is_none_or(|group| group.has_instance(addr)));
        if known.others.is_empty() {
            // node-redis reads the group again only when a `+slave` follows.
            known.others.insert(old.clone());
        }
        let text = format!("{name} {} {} {} {}", old.host(), old.port(), new.host(), new.port());
        self.emit("+switch-master", text);
        for addr in &known.others {
            self.emit("+slave", instance(name, known, addr));
        }
        for addr in known.others.intersection(&known.down) {
            self.emit("+sdown", instance(name, known, addr));
        }
    }

    fn add(&mut self, name: &GroupName, known: &mut AnnouncedGroup, addr: &Addr) {
        if *addr != known.master && known.others.insert(addr.clone()) {
            self.emit("+slave", instance(name, known, addr));
        }
    }

    fn set_down(
        &mut self,
        name: &GroupName,
        known: &mut AnnouncedGroup,
        addr: &Addr,
        is_down: bool,
    ) {
        let is_news = match is_down {
            true => known.down.insert(addr.clone()),
            false => known.down.remove(addr),
        };
        if !is_news {
            return;
        }
        self.emit(if is_down { "+sdown" } else { "-sdown" }, instance(name, known, addr));
        if *addr == known.master && !is_down && std::mem::take(&mut known.is_objectively_down) {
            self.emit("-odown", master(name, addr));
        }
    }

    fn set_objectively_down(
        &mut self,
        name: &GroupName,
        known: &mut AnnouncedGroup,
        group: Option<&GroupView>,
    ) {
        if !std::mem::replace(&mut known.is_objectively_down, true) {
            self.emit("+odown", master(name, &known.master) + &quorum(group, &known.master));
        }
    }

    /// Announces a group that subscribers do not know yet.
    fn announce_group(&mut self, group: &GroupView) {
        let text = format!("{} quorum {}", master(&group.name, &group.master), group.quorum);
        self.emit("+monitor", text);
        self.groups.insert(group.name.clone(), AnnouncedGroup::new(group.master.clone()));
        self.compare(group);
    }

    /// Compares all groups with what subscribers know, after notices were lost.
    fn catch_up(&mut self, groups: &[Arc<GroupView>]) {
        let names: BTreeSet<&GroupName> = groups.iter().map(|group| &group.name).collect();
        let gone = |name: &&GroupName| !names.contains(name);
        for name in self.groups.keys().filter(gone).cloned().collect::<Vec<_>>() {
            self.translate(&name, &What::GroupRemoved, None, None);
        }
        for group in groups {
            match self.groups.contains_key(&group.name) {
                true => self.compare(group),
                false => self.announce_group(group),
            }
        }
    }

    fn compare(&mut self, group: &GroupView) {
        let name = &group.name;
        let Some(mut known) = self.groups.remove(name) else { return };
        self.switch(name, &mut known, &group.master, Some(group));
        for one in &group.instances {
            self.add(name, &mut known, &one.addr);
            self.set_down(name, &mut known, &one.addr, one.state == State::Down);
        }
        self.groups.insert(name.clone(), known);
    }

    fn emit(&mut self, channel: &'static str, text: String) {
        self.pending.push(ChannelEvent { channel, text });
    }
}

fn master(name: &GroupName, addr: &Addr) -> String {
    format!("master {name} {} {}", addr.host(), addr.port())
}

/// A server as Sentinel names it: a replica with its master.
fn instance(name: &GroupName, known: &AnnouncedGroup, addr: &Addr) -> String {
    if *addr == known.master {
        return master(name, addr);
    }
    let (host, port, of) = (addr.host(), addr.port(), &known.master);
    format!("slave {addr} {host} {port} @ {name} {} {}", of.host(), of.port())
}

/// How many nodes saw the master down, and how many had to. Only the leader knows the views of all nodes; the others know
/// that the quorum was reached.
fn quorum(group: Option<&GroupView>, addr: &Addr) -> String {
    let Some(group) = group else { return String::new() };
    let master = group.instances.iter().find(|instance| instance.addr == *addr);
    let is_down = |state: State| state == State::Down;
    let agree = master
        .map_or(0, |master| master.views.iter().filter(|view| is_down(view.state)).count())
        .max(group.quorum);
    format!(" #quorum {agree}/{}", group.quorum)
}

#[cfg(test)]
mod tests;
