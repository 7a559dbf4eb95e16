//! The only way in which a procedure acts: it writes what it wants into a [`Plan`].
//!
//! A procedure reads its own orders back: which command is in flight, which voter was asked. So these are kept in [`Orders`]
//! from one event to the next, and a plan adds to them. Only the leader has a plan.

use std::ops::{Deref, DerefMut};

use crate::action::Action;
use crate::addr::Addr;
use crate::knowledge::{Note, See};
use crate::node::Token;
use crate::notice::{Notice, What};
use crate::time::{Time, first};

pub(crate) mod adoption;
pub(crate) mod backoff;
pub(crate) mod commands;
pub(crate) mod copies;
mod counts;
pub(crate) mod proposals;
mod questions;
mod steps;
mod votes;

use commands::Commands;
use copies::CopyOrders;
use proposals::OpenProposal;
use steps::Steps;
use votes::OpenQuestions;

/// What a group has asked for, and what it is waiting for.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    last_id: u64,
    /// The actions, until the fleet takes them.
    actions: Vec<Action>,
    /// Whether the view changed in more than its ages since it was published.
    view_changed: bool,
    /// When the last decision must be evaluated again, regardless of events.
    alarm: Option<Time>,
    /// Until when `Lead::act` does nothing, and why: a proposal was not committed, or a command not sent.
    blocked: Option<(Time, String)>,
    /// The proposal that is with the broker.
    pub(crate) proposal: OpenProposal,
    /// The commands that are with the servers.
    pub(crate) commands: Commands,
    /// The questions that are with the other voters.
    pub(crate) voters: OpenQuestions,
    /// The full copies that servers were told to load.
    pub(crate) copies: CopyOrders,
    /// The steps of the open change that the next proposal carries into the record.
    pub(crate) steps: Steps,
}

impl Orders {
    /// Stops waiting for what was ordered under the previous leadership.
    pub(crate) fn begin_term(&mut self) {
        self.blocked = None;
        self.proposal = OpenProposal::default();
        self.commands.begin_term();
        self.voters = OpenQuestions::default();
        self.copies = CopyOrders::default();
    }

    /// Begins a new decision, which sets its own alarm.
    pub(crate) fn begin_step(&mut self, now: Time) {
        self.alarm = None;
        self.blocked.take_if(|(until, _)| *until <= now);
    }

    /// A new id, unique within this group, for a proposal, a command or a question to hooks.
    pub(crate) fn take_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Queues an action for the driver.
    pub(crate) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub(crate) fn mark_view_changed(&mut self, changed: bool) {
        self.view_changed |= changed;
    }

    pub(crate) fn take_view_changed(&mut self) -> bool {
        std::mem::take(&mut self.view_changed)
    }

    /// Publishes notices.
    pub(crate) fn announce(
        &mut self,
        see: &See<'_>,
        notices: impl IntoIterator<Item = (What, String)>,
    ) {
        for (what, sentence) in notices {
            let notice = Notice { at: see.now, group: see.name.clone(), what, sentence };
            self.push(Action::Publish(Box::new(notice)));
        }
    }

    /// Asks for another decision at `at` at the latest. A procedure that waits calls this each time that it looks.
    pub(crate) fn wake_at(&mut self, at: Time) {
        self.alarm = first([self.alarm, Some(at)]);
    }

    /// When the next decision is due without an event. Nothing is due while the group is blocked.
    pub(crate) fn timeout(&self) -> Option<Time> {
        self.blocked.as_ref().map(|(until, _)| *until).or(self.alarm)
    }

    /// Blocks proposals and commands until `until`.
    pub(crate) fn block(&mut self, until: Time, why: String) {
        self.blocked = Some((until, why));
    }

    /// Until when nothing is proposed or commanded, and why.
    pub(crate) fn blocked(&self) -> Option<&(Time, String)> {
        self.blocked.as_ref()
    }

    /// Whether a proposal is with the broker.
    pub(crate) fn is_proposing(&self) -> bool {
        self.proposal.id().is_some()
    }
}

/// The leader's right to act for one event. A function that has only a [`See`] changes nothing.
pub(crate) struct Plan<'a> {
    pub(crate) see: &'a See<'a>,
    token: Token,
    orders: &'a mut Orders,
    notes: Vec<Note>,
}

impl Deref for Plan<'_> {
    type Target = Orders;

    fn deref(&self) -> &Orders {
        self.orders
    }
}

impl DerefMut for Plan<'_> {
    fn deref_mut(&mut self) -> &mut Orders {
        self.orders
    }
}

impl<'a> Plan<'a> {
    /// `None` unless this node is the leader.
    pub(crate) fn new(see: &'a See<'a>, orders: &'a mut Orders) -> Option<Self> {
        Some(Self { see, token: see.ctx.leadership.token()?, orders, notes: Vec::new() })
    }

    /// Whether `until` is still ahead, and then asks for another decision at that time. Asking for one in the past would keep
    /// the node busy.
    pub(crate) fn waits_until(&mut self, until: Time) -> bool {
        let is_ahead = self.see.now < until;
        if is_ahead {
            self.wake_at(until);
        }
        is_ahead
    }

    fn note(&mut self, note: Note) {
        self.notes.push(note);
    }

    /// Ends the plan. Returns what has to be written into the knowledge of the group.
    pub(crate) fn into_notes(self) -> Vec<Note> {
        self.notes
    }

    pub(crate) fn publish(&mut self, what: What, sentence: String) {
        self.orders.announce(self.see, [(what, sentence)]);
    }

    /// Publishes a warning about an instance.
    pub(crate) fn warn(&mut self, addr: &Addr, sentence: String) {
        self.publish(What::Warned { addr: Some(addr.clone()) }, sentence);
    }

    /// Blocks proposals and commands for a moment, so that nothing is tried again in a tight loop.
    pub(crate) fn block_briefly(&mut self, why: String) {
        self.orders.block(self.see.now + self.see.policy.corroboration_timeout / 4, why);
    }
}
