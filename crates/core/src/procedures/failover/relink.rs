//! Asking replicas whether they reach a master that the nodes do not reach.
//!
//! The link of a replica stays up for a minute after its master's host has gone, and an idle master may be silent for ten
//! seconds. So a replica without news of its master is told to reconnect, which takes milliseconds if the master is there.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Failover;
use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::plan::commands::Owner;
use crate::time::Time;

/// By then a replica has its link again if its master can be reached. Older servers try once a second.
const LINKED_WITHIN: Duration = Duration::from_millis(1200);

/// The replicas that were told to reconnect to their master.
#[derive(Debug, Default)]
pub(super) struct Relinks(BTreeMap<Addr, Relink>);

#[derive(Debug)]
struct Relink {
    /// The start of the master failure for which the reconnect was ordered.
    sign: Time,
    /// When the report of the replica counts again, once it has confirmed the command.
    counts_at: Option<Time>,
}

impl Relinks {
    /// Tells these replicas to reconnect, each once for a master whose trouble began at `sign`.
    pub(super) fn order(&mut self, plan: &mut Plan<'_>, sign: Time, replicas: Vec<Addr>) {
        for addr in replicas {
            // This command is never sent through another node, which may run an older release.
            let reaches = plan.see.watches.serving(&addr).is_some();
            if reaches && self.0.get(&addr).is_none_or(|relink| relink.sign != sign) {
                plan.command(&addr, Command::Relink, Owner::Relink);
                self.0.insert(addr, Relink { sign, counts_at: None });
            }
        }
    }

    /// When the report of a replica counts again, about a master whose trouble began at `sign`.
    pub(super) fn counts_at(&self, addr: &Addr, sign: Time) -> Option<Time> {
        self.0.get(addr).filter(|relink| relink.sign == sign)?.counts_at
    }

    pub(super) fn expire(&mut self, see: &See<'_>) {
        self.0.retain(|addr, _| see.record.instances.contains_key(addr));
    }
}

impl Failover {
    /// The command to reconnect ended.
    pub(crate) fn relink_ended(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
        result: &CommandResult,
    ) {
        // A replica that refused or may not have received the command keeps its current link.
        let CommandResult::Done { .. } = result else { return };
        let at = plan.see.now + LINKED_WITHIN;
        if let Some(relink) = self.relinks.0.get_mut(addr) {
            relink.counts_at = Some(at);
        }
        plan.ask_at(addr, at, at);
    }
}
