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
use crate::plan::Plan;
use crate::plan::commands::Owner;
use crate::time::Time;

/// By then a replica has its link again if its master can be reached. Older servers try once a second.
const LINKED_WITHIN: Duration = Duration::from_millis(1200);

/// The replicas that were told to reconnect during one failure of their master.
#[derive(Debug, Default)]
pub(super) struct Relinks {
    /// When that failure began.
    first_sign: Time,
    told: BTreeMap<Addr, Relink>,
}

#[derive(Debug)]
struct Relink {
    /// An order of an earlier term may never have been sent.
    told_at: Time,
    /// When the report of the replica counts again. Its link may be down for a moment before the command's result arrives.
    counts_at: Time,
}

impl Relinks {
    /// Tells these replicas to reconnect, each once in a term, for a master whose trouble began at `first_sign`.
    pub(super) fn order(&mut self, plan: &mut Plan<'_>, first_sign: Time, replicas: Vec<Addr>) {
        if self.first_sign != first_sign {
            *self = Self { first_sign, ..Self::default() };
        }
        let see = plan.see;
        let counts_at = see.now + see.policy.command_timeout + LINKED_WITHIN;
        for addr in replicas {
            let is_told = self.told.get(&addr).is_some_and(|last| last.told_at >= see.term.since());
            if see.serves(&addr) && !is_told {
                plan.command(&addr, Command::Relink, Owner::Relink);
                self.told.insert(addr, Relink { told_at: see.now, counts_at });
            }
        }
    }

    /// When the report of a replica counts again, about a master whose trouble began at `first_sign`.
    pub(super) fn counts_at(&self, addr: &Addr, first_sign: Time) -> Option<Time> {
        self.told.get(addr).map(|relink| relink.counts_at).filter(|_| self.first_sign == first_sign)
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
        let Some(Relink { counts_at, .. }) = self.relinks.told.get_mut(addr) else { return };
        match result {
            CommandResult::Done { .. } => {
                *counts_at = plan.see.now + LINKED_WITHIN;
                plan.ask_at(addr, *counts_at, *counts_at);
            }
            CommandResult::Unknown(_) => {}
            // The replica has kept its link.
            CommandResult::Refused(_) | CommandResult::NotSent(_) => *counts_at = Time::ZERO,
        }
    }
}
