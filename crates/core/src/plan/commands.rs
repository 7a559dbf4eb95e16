//! The one place where a server is commanded, and the commands whose results are awaited.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Plan;
use crate::action::{Action, Command};
use crate::addr::Addr;
use crate::event::CommandId;
use crate::instance::{Facts, MinReplicas};
use crate::knowledge::{Note, See};
use crate::mutation::Mutation;
use crate::time::Time;

/// How long a master may take to write a snapshot of all its data.
pub(crate) const SNAPSHOT_WITHIN: Duration = Duration::from_secs(60 * 60);

/// What follows from a refused `CONFIG REWRITE` after a change of role.
const ROLE_UNSAVED: &str = "; it forgets its new role when it restarts; start it with a configuration file that it may write";

/// The procedure that waits for the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A failover, which promotes a candidate.
    Failover,
    /// A change of master, which points a replica at the new one.
    Repoint,
    /// A repair.
    Repair,
    /// A switchover.
    Switchover(SwitchStep),
    /// The fence: an instance is to have this setting.
    Fence(MinReplicas),
    /// A second master is made read-only.
    ReadOnly,
    /// The check of a silent master: a replica reconnects to it.
    Relink,
    /// A full copy that a replica needs: the master writes a new one.
    Snapshot,
    /// A replica keeps loading an old full copy: the server that it follows writes a new one.
    Renewal,
}

/// What a command of a switchover is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwitchStep {
    /// The old master takes no more writes for a while.
    Pause,
    /// It follows the candidate.
    Demote,
    /// The candidate becomes the master.
    Promote,
    /// The old master is the master again.
    Restore,
    /// It takes writes again.
    Unpause,
}

/// A command in flight.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) to: Addr,
    pub(crate) owner: Owner,
    pub(crate) at: Time,
}

/// The commands of the group that are in flight.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    awaited: BTreeMap<CommandId, Sent>,
    /// The last order to follow that another node is sending to each instance, and when its result is due. It stays here when
    /// its procedure stops.
    relayed_follows: BTreeMap<Addr, (CommandId, Time)>,
}

impl Commands {
    /// Whether a matching owner waits for the result of a command.
    pub(crate) fn is_pending(&self, waits: impl Fn(Owner) -> bool) -> bool {
        self.awaited.values().any(|sent| waits(sent.owner))
    }

    /// Removes and returns a command whose result has come.
    pub(crate) fn take(&mut self, id: CommandId) -> Option<Sent> {
        self.relayed_follows.retain(|_, (last, _)| *last != id);
        self.awaited.remove(&id)
    }

    /// Forgets the pending commands of the matching owners.
    pub(crate) fn forget(&mut self, waits: impl Fn(Owner) -> bool) {
        self.awaited.retain(|_, sent| !waits(sent.owner));
    }

    /// Another node leads, or this one under another token. A replica reconnects in either case.
    pub(super) fn begin_term(&mut self) {
        self.forget(|owner| owner != Owner::Relink);
    }
}

impl Plan<'_> {
    /// Sends a command. The owner receives the result; of its two commands to one instance, only that of the newer.
    pub(crate) fn command(&mut self, addr: &Addr, command: Command, owner: Owner) {
        let (id, see) = (self.command_untracked(addr, command), self.see);
        self.commands.awaited.retain(|_, older| older.owner != owner || older.to != *addr);
        self.commands.awaited.insert(id, Sent { to: addr.clone(), owner, at: see.now });
        self.wake_at(see.now + see.policy.result_timeout());
    }

    /// Sends a command whose result is not awaited.
    pub(crate) fn command_untracked(&mut self, addr: &Addr, command: Command) -> CommandId {
        let (see, id, token) = (self.see, self.take_id(), self.token);
        let is_snapshot = matches!(command, Command::Snapshot);
        let within = if is_snapshot { SNAPSHOT_WITHIN } else { see.policy.command_timeout };
        let decided = see.record.target_process().filter(|_| see.record.target() == Some(addr));
        let (via, decided) = (see.reached_by(addr).cloned(), decided.cloned());
        if via.is_some() && matches!(command, Command::Follow { .. }) {
            let due = see.now + see.policy.result_timeout();
            self.commands.relayed_follows.insert(addr.clone(), (id, due));
        }
        // The process may have been replaced since this node last reached the address.
        let run_id = match via {
            Some(_) => decided.or_else(|| see.run_id_here(addr)),
            None => see.run_id_here(addr).or(decided),
        };
        self.push(Action::Command {
            group: see.name.clone(),
            id,
            via,
            addr: addr.clone(),
            // A promotion already carries the run id of the elected process.
            run_id: run_id.filter(|_| !matches!(command, Command::Promote { .. })),
            command: Box::new(command),
            token,
            deadline: see.now + within,
        });
        id
    }

    /// Removes and returns the command of a matching owner if its result should have come by now. Else waits for that moment.
    pub(crate) fn take_overdue(&mut self, waits: impl Fn(Owner) -> bool) -> Option<Sent> {
        let (id, sent) = self.commands.awaited.iter().find(|(_, sent)| waits(sent.owner))?;
        let (id, due) = (*id, sent.at + self.see.policy.result_timeout());
        if self.waits_until(due) { None } else { self.commands.take(id) }
    }

    /// Whether another node may still tell an instance to follow; waits for the end of that. Only the commands that this node
    /// sends itself arrive in order.
    pub(crate) fn awaits_relayed_follow(&mut self, addr: &Addr) -> bool {
        let due = self.commands.relayed_follows.get(addr).map(|(_, due)| *due);
        due.is_some_and(|due| self.waits_until(due))
    }

    /// This node did not send a command, and either will not lead any more in a moment or can send it again.
    pub(crate) fn block_after_unsent(&mut self, why: &str) {
        let until = self.see.now + self.see.policy.corroboration_timeout;
        self.block(until, format!("a command was not sent: {why}"));
    }

    /// Publishes the warnings of a command.
    pub(crate) fn publish_warnings(&mut self, addr: &Addr, warnings: &[String]) {
        for warning in warnings {
            let consequence = if is_unsaved(warning) { ROLE_UNSAVED } else { "" };
            self.warn(addr, format!("{addr}: {warning}{consequence}"));
        }
    }

    /// An instance follows. If it was a second master, returns how that went, and how many bytes were written to it.
    pub(crate) fn end_second_master(
        &mut self,
        addr: &Addr,
        after: Option<&Facts>,
    ) -> Option<(String, Option<u64>)> {
        let second = self.see.members.second_master(addr)?;
        self.note(Note::Demoted(addr.clone()));
        Some(second.end(self.see.now, after, self.see.master_facts()))
    }
}

impl See<'_> {
    /// The command that makes an instance the master, and gives it its fence in the same write. It is meant for the process
    /// with this run id. A server without one is identified by having at least this offset.
    pub(crate) fn promote_command(
        &self,
        addr: &Addr,
        run_id: Option<Arc<str>>,
        offset: Option<u64>,
    ) -> Command {
        let counts = self.manners().counts_alone && !self.policy.has(Mutation::AnyProcess);
        let at_least = offset.filter(|_| run_id.is_none() && counts);
        Command::Promote { run_id, at_least, fence: self.record.fence_for(addr) }
    }

    /// The command that tells an instance to follow the recorded master.
    pub(crate) fn follow_command(&self, addr: &Addr) -> Command {
        let master = &self.record.master;
        let master_run_id = self.run_id_of(master).or_else(|| self.master()?.process_id().cloned());
        let master = self.record.address_for(addr, master).unwrap_or_else(|| master.clone());
        Command::Follow { master, master_run_id, keep: self.data_to_keep(addr) }
    }
}

/// Whether a server that was told to follow has that in its configuration file, judging by the warnings of the command.
pub(crate) fn wrote_role(warnings: &[String]) -> bool {
    !warnings.iter().any(|warning| is_unsaved(warning))
}

fn is_unsaved(warning: &str) -> bool {
    warning.starts_with("CONFIG REWRITE")
}

/// Whether a server that was told to follow disconnected its clients, so that they look up the master again.
pub(crate) fn cut_clients(facts: &Facts, warnings: &[String]) -> bool {
    facts.flavor.manners().cuts_clients
        && !warnings.iter().any(|warning| warning.starts_with("CLIENT KILL"))
}
