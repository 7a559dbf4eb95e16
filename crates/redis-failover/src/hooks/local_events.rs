//! Events that a node sees itself. They are not agreed, and not in the record.
//!
//! The leader reports that a master is down or up again. A new leader reports all masters that are already down,
//! because the old leader may have died before it could. Each node reports for itself that it knows no leader, or that
//! most other nodes are missing. A master that stays down is also reported to notification scripts as Sentinel does it.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::fleet::Fleet;
use failover_core::group::Diagnosis;
use failover_core::node::{GroupName, Leadership};
use failover_core::notice::{Notice, What};
use failover_core::record::HookEvent;
use failover_core::time::Time;
use failover_core::view::GroupView;

use super::{Dispatcher, HookCall};

/// How long a node may be without a quorum after its start before that is reported.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// How often outages are looked at.
const OUTAGE_CHECK: Duration = Duration::from_millis(500);
/// How long one must have lasted. By then a normal failover has begun, also if the replicas first had to reconnect.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

/// What was reported to the hooks of this node.
#[derive(Debug, Default)]
pub(crate) struct LocalEvents {
    contact: LeaderContact,
    started_at: Option<Time>,
    /// The masters that are down, while this node leads.
    down: BTreeMap<GroupName, ReportedOutage>,
    outages_checked_at: Option<Time>,
}

/// A master that is down, and what notification scripts were told of it after `+sdown`.
#[derive(Debug)]
struct ReportedOutage {
    master: Addr,
    since: Time,
    told_odown: bool,
    told_no_candidate: bool,
}

#[derive(Debug, Default)]
enum LeaderContact {
    /// This node has not heard from a leader since its start, which is normal for a while.
    #[default]
    Never,
    Present,
    Lost,
}

impl LocalEvents {
    /// Handles a change of the leadership.
    pub(crate) fn handle_leadership(&mut self, dispatcher: &Dispatcher, fleet: &Fleet) {
        self.down.clear();
        if fleet.leadership().token().is_some() {
            for (group, master, reason) in fleet.masters_down() {
                self.report_down(dispatcher, fleet, (group, master), reason);
            }
        }
    }

    /// Reports what a notice says about a master.
    pub(crate) fn handle_notice(
        &mut self,
        dispatcher: &Dispatcher,
        fleet: &Fleet,
        notice: &Notice,
    ) {
        let Notice { group, what, sentence, .. } = notice;
        let leads = fleet.leadership().token();
        if *what == What::GroupRemoved {
            dispatcher.note_removed(group.clone());
        }
        if let What::MasterChanged { old_master, new_master, epoch } = what {
            self.down.remove(group);
            if leads.is_none() {
                // It is not known here whether this was a failover. That makes no difference for clients.
                let event = HookEvent::AfterFailover;
                dispatcher.send_observed(HookCall {
                    old_master: Some(old_master.clone()),
                    new_master: Some(new_master.clone()),
                    epoch: Some(*epoch),
                    ..HookCall::local(event, dispatcher.now(), Some(group), sentence.clone())
                });
            }
            return;
        }
        let Some(entry) = fleet.record().entry(group).filter(|_| leads.is_some()) else { return };
        if let What::InstanceDown { addr } = what
            && *addr == entry.master
            && entry.confirmed
        {
            self.report_down(dispatcher, fleet, (group, addr), sentence);
        } else if let What::InstanceUp { addr } = what
            && self.is_reported(group, addr)
        {
            let outage = self.down.remove(group);
            let call =
                about_master(HookEvent::MasterUp, dispatcher, fleet, (group, addr), sentence);
            dispatcher.send_local(call.clone(), leads);
            if outage.is_some_and(|outage| outage.told_odown) {
                dispatcher.notify_scripts("-odown", call, leads);
            }
        }
    }

    fn is_reported(&self, group: &GroupName, master: &Addr) -> bool {
        self.down.get(group).is_some_and(|outage| outage.master == *master)
    }

    fn report_down(
        &mut self,
        dispatcher: &Dispatcher,
        fleet: &Fleet,
        (group, master): (&GroupName, &Addr),
        reason: &str,
    ) {
        if self.is_reported(group, master) {
            return;
        }
        let call = about_master(HookEvent::MasterDown, dispatcher, fleet, (group, master), reason);
        let (master, since) = (master.clone(), call.happened_at);
        let outage = ReportedOutage { master, since, told_odown: false, told_no_candidate: false };
        self.down.insert(group.clone(), outage);
        dispatcher.send_local(call, fleet.leadership().token());
    }

    /// Tells notification scripts of masters that a quorum sees down and that are not being replaced. Scripts that were
    /// written for Sentinel page on `+odown`, which otherwise comes only with a failover.
    pub(crate) fn report_outages(&mut self, dispatcher: &Dispatcher, fleet: &Fleet) {
        if self.down.is_empty() {
            return;
        }
        let now = dispatcher.now().0;
        if self.outages_checked_at.is_some_and(|at| now < at + OUTAGE_CHECK) {
            return;
        }
        self.outages_checked_at = Some(now);
        self.down.retain(|group, _| fleet.record().entry(group).is_some());
        for (group, outage) in &mut self.down {
            let is_idle = fleet.record().entry(group).is_some_and(|entry| entry.saga.is_none());
            if outage.told_no_candidate || now < outage.since + OUTAGE_MIN || !is_idle {
                continue;
            }
            let view = fleet.view(now, group).filter(GroupView::quorum_sees_master_down);
            let Some(view) = view else { continue };
            let notify = |kind| {
                let reason = &view.diagnosis.reason;
                let call = about_master(
                    HookEvent::MasterDown,
                    dispatcher,
                    fleet,
                    (group, &view.master),
                    reason,
                );
                dispatcher.notify_scripts(kind, call, fleet.leadership().token());
            };
            if !std::mem::replace(&mut outage.told_odown, true) {
                notify("+odown");
            }
            let hopeless = [Diagnosis::NoEligibleReplica, Diagnosis::WholeGroupUnreachable];
            if hopeless.iter().any(|diagnosis| view.diagnosis.name == diagnosis.name()) {
                outage.told_no_candidate = true;
                notify("-failover-abort-no-good-slave");
            }
        }
    }

    /// Reports that there is no leader any more, or that there is one again.
    pub(crate) fn report_quorum(&mut self, dispatcher: &Dispatcher, fleet: &Fleet) {
        let led = fleet.led() && !fleet.lacks_voters();
        let known = *fleet.leadership() != Leadership::None;
        let (now, _) = dispatcher.now();
        let is_starting = now < *self.started_at.get_or_insert(now) + START_PATIENCE;
        let (event, reason) = match (&self.contact, led) {
            (LeaderContact::Never, true) if known => {
                self.contact = LeaderContact::Present;
                return;
            }
            (LeaderContact::Never, false) if is_starting => return,
            (LeaderContact::Never | LeaderContact::Present, false) => {
                self.contact = LeaderContact::Lost;
                let reason = if fleet.led() {
                    "most nodes are not running or not reachable: a dead master is not replaced until they are"
                } else {
                    "no leader is known: this node acts on no group, but continues to monitor"
                };
                (HookEvent::QuorumLost, reason.to_owned())
            }
            (LeaderContact::Lost, true) if known => {
                self.contact = LeaderContact::Present;
                let leader = match fleet.leadership() {
                    Leadership::Follower { leader } => leader,
                    Leadership::Leader(_) | Leadership::None => fleet.me(),
                };
                (HookEvent::QuorumBack, format!("{leader} leads"))
            }
            (LeaderContact::Never | LeaderContact::Present | LeaderContact::Lost, _) => return,
        };
        dispatcher.send_local(HookCall::local(event, dispatcher.now(), None, reason), None);
    }
}

fn about_master(
    event: HookEvent,
    dispatcher: &Dispatcher,
    fleet: &Fleet,
    (group, master): (&GroupName, &Addr),
    reason: &str,
) -> HookCall {
    let epoch = fleet.record().entry(group).map(|entry| entry.epoch);
    let call = HookCall::local(event, dispatcher.now(), Some(group), reason.to_owned());
    HookCall { addr: Some(master.clone()), epoch, ..call }
}
