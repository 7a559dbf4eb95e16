//! Asking replicas whether they reach a master that the nodes do not reach.
//!
//! The link of a replica stays up for a minute after its master's host has gone, and an idle master may be silent for ten
//! seconds. So a replica without news of its master is told to reconnect, which takes milliseconds if the master is there.

use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::event::CommandResult;
use crate::group::commands::Owner;
use crate::group::{Group, Leading};
use crate::time::Time;

/// By then a replica has its link again if its master can be reached. Older servers try once a second.
pub(in crate::group) const LINKED_WITHIN: Duration = Duration::from_millis(1200);

/// A replica was told to reconnect to its master.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Relink {
    /// The start of the master failure for which the reconnect was ordered.
    sign: Time,
    /// When the reconnect was confirmed.
    done_at: Option<Time>,
}

impl Relink {
    /// When the report of the replica counts again, about a master whose trouble began at `sign`.
    pub(in crate::group) fn settled_at(self, sign: Time) -> Option<Time> {
        self.done_at.filter(|_| self.sign == sign).map(|at| at + LINKED_WITHIN)
    }
}

impl Group {
    /// Tells these replicas to reconnect, each once.
    pub(super) fn relink(&mut self, ctx: &Leading<'_>, sign: Time, replicas: Vec<Addr>) {
        for addr in replicas {
            // This command is never sent through another node, which may run an older release.
            let reaches = self.watches.get(&addr).is_some_and(|watch| watch.serves());
            let is_told = self.members.relink(&addr).is_some_and(|relink| relink.sign == sign);
            if reaches && !is_told {
                self.command(ctx, &addr, Command::Relink, Owner::Relink);
                self.members.note_relink(&addr, Relink { sign, done_at: None });
            }
        }
    }

    /// Handles the result of a reconnect command.
    pub(in crate::group) fn relink_ended(
        &mut self,
        now: Time,
        addr: &Addr,
        result: &CommandResult,
    ) {
        // A replica that refused or may not have received the command keeps its current link.
        let CommandResult::Done { .. } = result else { return };
        if let Some(relink) = self.members.relink(addr) {
            self.members.note_relink(addr, Relink { done_at: Some(now), ..relink });
        }
        self.watches.ask(addr, now + LINKED_WITHIN, now + LINKED_WITHIN);
    }
}
