//! The output of a group: its actions, and whether its view has changed.
//!
//! This is the one place where anything is proposed or commanded.

use std::collections::VecDeque;
use std::sync::Arc;

use super::commands::{Owner, Sent};
use super::copies::MADE_WITHIN;
use super::work::Work;
use super::{Group, Leading};
use crate::action::{Action, Command};
use crate::addr::Addr;
use crate::event::{CommandId, ProposalId};
use crate::mutation::Mutation;
use crate::node::NodeId;
use crate::notice::{Notice, What};
use crate::record::{Change, GroupEntry, HistoryEntry, Kind, Outcome};
use crate::time::Time;

/// The actions of the group, until the fleet takes them.
#[derive(Debug)]
pub(super) struct GroupOutput {
    last_id: u64,
    actions: VecDeque<Action>,
    has_news: bool,
}

impl GroupOutput {
    pub(super) fn new() -> Self {
        Self { last_id: 0, actions: VecDeque::new(), has_news: true }
    }

    /// A new id, unique within this group, for a proposal, a command or a question to hooks.
    pub(super) fn take_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Queues an action.
    pub(super) fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    /// Records whether the view changed in more than its ages.
    pub(super) fn note_news(&mut self, is_news: bool) {
        self.has_news |= is_news;
    }

    /// Whether more than ages changed since the last call.
    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }
}

impl Group {
    /// Lends the fleet's action queue to the group, or gives it back, so that thousands of groups need no queues of their
    /// own.
    pub(crate) fn exchange_actions(&mut self, actions: &mut VecDeque<Action>) {
        std::mem::swap(actions, &mut self.output.actions);
    }

    pub(super) fn propose(
        &mut self,
        ctx: &Leading<'_>,
        what: String,
        mut entry: GroupEntry,
        history: Option<HistoryEntry>,
    ) {
        self.open_candidate(&mut entry);
        self.propose_change(ctx, what, Some(entry), history);
    }

    /// Proposes that the group leaves the record.
    pub(super) fn propose_end(&mut self, ctx: &Leading<'_>, what: String) {
        self.propose_change(ctx, what, None, None);
    }

    fn propose_change(
        &mut self,
        ctx: &Leading<'_>,
        what: String,
        entry: Option<GroupEntry>,
        history: Option<HistoryEntry>,
    ) {
        let id = self.output.take_id();
        self.turn_to(Work::Proposing(id));
        self.output.push(Action::Propose {
            id: ProposalId::Group(self.name.clone(), id),
            token: ctx.token,
            changes: vec![Change {
                group: self.name.clone(),
                expect: self.record.revision(),
                what,
                entry: entry.map(Arc::new),
                history: history.map(Arc::new),
            }],
        });
    }

    /// Sends a command to an instance. The owner receives the result.
    pub(super) fn command(
        &mut self,
        ctx: &Leading<'_>,
        addr: &Addr,
        command: Command,
        owner: Owner,
    ) {
        let id = self.command_untracked(ctx, addr, command);
        self.commands.note(id, Sent { to: addr.clone(), owner, at: ctx.now });
    }

    /// Commands an instance. The result of the command is not awaited.
    pub(super) fn command_untracked(
        &mut self,
        ctx: &Leading<'_>,
        addr: &Addr,
        command: Command,
    ) -> CommandId {
        let id = self.output.take_id();
        let within = match matches!(command, Command::Snapshot) {
            true => MADE_WITHIN,
            false => self.policy.command_timeout,
        };
        // A promotion already carries the run id of the elected process.
        let run_id = if matches!(command, Command::Promote { .. }) {
            None
        } else {
            let saga = self.record.saga.as_ref().filter(|saga| saga.target == *addr);
            self.process_read(addr).or_else(|| saga?.target_run_id.clone())
        };
        self.output.push(Action::Command {
            group: self.name.clone(),
            id,
            via: self.reached_by(ctx.now, addr).cloned(),
            addr: addr.clone(),
            run_id,
            command: Box::new(command),
            token: ctx.token,
            deadline: ctx.now + within,
        });
        id
    }

    /// The command that makes an instance the master, and gives it its fence in the same write. It is meant for the process
    /// with this run id. A server without one is identified by having at least this offset.
    pub(super) fn promote(
        &self,
        addr: &Addr,
        run_id: Option<Arc<str>>,
        offset: Option<u64>,
    ) -> Command {
        let counts = self.manners().counts_alone && !self.policy.has(Mutation::AnyProcess);
        let at_least = offset.filter(|_| run_id.is_none() && counts);
        let fenced = self.record.instances.get(addr).and_then(|known| known.fenced.as_ref());
        Command::Promote { run_id, at_least, fence: fenced.map(|fenced| fenced.set) }
    }

    /// The command that tells an instance to follow the recorded master.
    pub(super) fn follow(&self, addr: &Addr) -> Command {
        let master = &self.record.master;
        let master_run_id = self.process_read(master);
        let master = self.record.address_for(addr, master).unwrap_or_else(|| master.clone());
        Command::Follow { master, master_run_id, keep: self.keeps(addr) }
    }

    pub(super) fn publish(&mut self, at: Time, what: What, sentence: String) {
        let notice = Notice { at, group: self.name.clone(), what, sentence };
        self.output.push(Action::Publish(Box::new(notice)));
    }

    /// A new history entry that starts now, with the recorded master and its diagnosis, before any action.
    pub(super) fn new_history(
        &self,
        (now, me): (Time, &NodeId),
        kind: Kind,
        reason: String,
    ) -> HistoryEntry {
        HistoryEntry {
            id: format!("{}-{}", self.name, self.record.history_next),
            kind,
            epoch: self.record.epoch,
            old_master: self.record.master.clone(),
            new_master: None,
            cause: self.conclusion.diagnosis().name().to_owned(),
            reason,
            outcome: Outcome::Running,
            started_at: now,
            finished_at: None,
            leader: me.clone(),
            write_gap_ms: None,
            bytes_possibly_lost: None,
            steps: Vec::new(),
            ranking: Vec::new(),
        }
    }

    /// Publishes the warnings of a command.
    pub(super) fn warn(&mut self, now: Time, addr: &Addr, warnings: &[String]) {
        for warning in warnings {
            let sentence = format!("{addr}: {warning}");
            self.publish(now, What::Warned { addr: Some(addr.clone()) }, sentence);
        }
    }
}
