//! Events that a node sees itself. They are not agreed, and not in the record.
//!
//! The leader reports that a master is down or up again. A new leader reports all masters that are already down,
//! because the old leader may have died before it could. Each node reports for itself that it knows no leader, or that
//! most other nodes are missing.

use std::collections::BTreeMap;

use failover_core::addr::Addr;
use failover_core::fleet::Fleet;
use failover_core::node::{GroupName, Leadership};
use failover_core::notice::{Notice, What};
use failover_core::record::HookEvent;

use super::{Dispatcher, HookCall};

/// What was reported to the hooks of this node.
#[derive(Debug, Default)]
pub(crate) struct LocalEvents {
    contact: LeaderContact,
    /// The masters that are down, while this node leads.
    down: BTreeMap<GroupName, Addr>,
}

#[derive(Debug, Default)]
enum LeaderContact {
    /// This node has not heard from a leader since its start, so none was lost.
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
            && self.down.get(group) == Some(addr)
        {
            self.down.remove(group);
            let call = HookCall::local(
                HookEvent::MasterUp,
                dispatcher.now(),
                Some(group),
                sentence.clone(),
            );
            let call = HookCall { addr: Some(addr.clone()), epoch: Some(entry.epoch), ..call };
            dispatcher.send_local(call, leads);
        }
    }

    fn report_down(
        &mut self,
        dispatcher: &Dispatcher,
        fleet: &Fleet,
        (group, master): (&GroupName, &Addr),
        reason: &str,
    ) {
        if self.down.insert(group.clone(), master.clone()).as_ref() == Some(master) {
            return;
        }
        let epoch = fleet.record().entry(group).map(|entry| entry.epoch);
        let call = HookCall::local(
            HookEvent::MasterDown,
            dispatcher.now(),
            Some(group),
            reason.to_owned(),
        );
        let call = HookCall { addr: Some(master.clone()), epoch, ..call };
        dispatcher.send_local(call, fleet.leadership().token());
    }

    /// Reports that there is no leader any more, or that there is one again.
    pub(crate) fn report_quorum(&mut self, dispatcher: &Dispatcher, fleet: &Fleet) {
        let led = fleet.led() && !fleet.lacks_voters();
        let known = *fleet.leadership() != Leadership::None;
        let (event, reason) = match (&self.contact, led) {
            (LeaderContact::Never, true) if known => {
                self.contact = LeaderContact::Present;
                return;
            }
            (LeaderContact::Present, false) => {
                self.contact = LeaderContact::Lost;
                let reason = if fleet.led() {
                    "most nodes are not running: a dead master is not replaced until they are"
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
