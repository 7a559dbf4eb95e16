//! A change of master on request. All instances are asked first; then it is refused or decided, and answered when it has
//! ended. Once decided it goes on even if the client is gone: only the answer is for the client.

use std::time::Duration;

use super::{Context, Group, Leading, Uncommitted};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::{Answer, Refusal, RefusalCode, Replacement, RequestId, SWITCHOVER_TIMEOUTS};
use crate::record::{HistoryEntry, Kind, Status};
use crate::time::{Time, first};
use crate::watch::Watch;

mod draft;

use draft::ChangePlan;

/// The requested operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    /// To replace a healthy master, in this time.
    Switchover { timeout: Duration },
    /// To replace a dead master or, with `force`, a master that may be alive.
    Failover { force: bool },
}

/// A change of master, as a client asked for it.
#[derive(Debug)]
pub(crate) struct RequestedChange {
    pub(crate) kind: ChangeKind,
    /// The replica to promote; `None`: the best one.
    pub(crate) to: Option<Addr>,
    /// The name of the client, for the history.
    pub(crate) by: Option<String>,
    pub(crate) dry_run: bool,
}

/// The request that a client waits for, if there is one.
#[derive(Debug, Default)]
pub(super) struct OpenRequest(Option<PendingRequest>);

impl OpenRequest {
    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// The request, while nothing was decided for it.
    fn undecided(&self) -> Option<&PendingRequest> {
        self.0.as_ref().filter(|request| request.decision.is_none())
    }

    /// Whether something was decided for it.
    fn is_decided(&self) -> bool {
        self.is_open() && self.undecided().is_none()
    }
}

/// A request that has not been answered yet.
#[derive(Debug)]
struct PendingRequest {
    id: RequestId,
    change: RequestedChange,
    asked: Time,
    /// The next timeout: the end of the wait for instances that do not answer, or of the wait for other work.
    due_at: Time,
    /// The decision for the request, which is reported in the answer.
    decision: Option<Decision>,
}

#[derive(Debug)]
struct Decision {
    history_id: String,
    plan: Vec<String>,
    warnings: Vec<String>,
}

impl Group {
    /// When a request that has not been started is checked again.
    pub(super) fn request_due(&self) -> Option<Time> {
        self.lead.request.undecided().map(|request| request.due_at)
    }

    /// The next timeout of a request.
    pub(super) fn request_timeout(&self) -> Option<Time> {
        let request = self.request_due();
        let is_idle = self.lead.work().is_idle() && self.lead.blocked().is_none();
        first([request, self.lead.switchover.wake().filter(|_| is_idle)])
    }

    /// Accepts a request. Its answer comes as an action.
    pub(crate) fn accept_request(
        &mut self,
        ctx: &Context<'_>,
        id: RequestId,
        change: RequestedChange,
    ) {
        if let Err(refusal) = self.check_request(change.kind) {
            self.refuse(id, refusal);
            return;
        }
        let (asked, due_at) = (ctx.now, ctx.now);
        self.lead.request.0 = Some(PendingRequest { id, change, asked, due_at, decision: None });
        for watch in self.watches.values_mut() {
            watch.ask(ctx.now, ctx.now);
        }
        self.standing_changed(ctx);
    }

    fn check_request(&self, kind: ChangeKind) -> Result<(), Refusal> {
        if let Status::Halted { reason, .. } = &self.record.status {
            let why = format!("the group is halted until it is resumed: {reason}");
            return Err((RefusalCode::Halted, why));
        }
        if let Some(why) = self.record.describe_pause() {
            return Err((RefusalCode::Refused, format!("{why}; resume it first")));
        }
        if self.record.saga.is_some() || self.lead.request.0.is_some() {
            let why = "another change of the group is in progress; try again when it has finished";
            return Err((RefusalCode::Busy, why.to_owned()));
        }
        if !self.record.confirmed {
            let why = format!("{} has never reported to be a master", self.record.master);
            return Err((RefusalCode::Refused, why));
        }
        match kind {
            ChangeKind::Switchover { timeout } if !SWITCHOVER_TIMEOUTS.contains(&timeout) => {
                let why = format!(
                    "a switchover may take {} to {} ms, and not {}",
                    SWITCHOVER_TIMEOUTS.start().as_millis(),
                    SWITCHOVER_TIMEOUTS.end().as_millis(),
                    timeout.as_millis()
                );
                Err((RefusalCode::Refused, why))
            }
            ChangeKind::Switchover { .. } | ChangeKind::Failover { .. } => Ok(()),
        }
    }

    /// Refuses a request when another change was begun first, or takes too long.
    pub(super) fn drop_late_request(&mut self, ctx: &Context<'_>) {
        let Some(request) =
            self.lead.request.0.as_mut().filter(|request| request.decision.is_none())
        else {
            return;
        };
        let (heard, end) =
            (self.policy.corroboration_timeout, self.policy.corroboration_timeout * 5);
        let late = ctx.now >= request.asked + end;
        request.due_at = request.asked + if ctx.now < request.asked + heard { heard } else { end };
        if self.record.saga.is_some() || late {
            let why = "another change of the group is in progress; nothing was done";
            self.answer_refused((RefusalCode::Busy, why.to_owned()));
        }
    }

    /// Decides on the request once all instances have had time to answer. Returns whether other work must wait.
    pub(super) fn consider_request(&mut self, ctx: &Leading<'_>) -> bool {
        let Some(request) = self.lead.request.undecided() else { return false };
        let asked = request.asked;
        let heard = |watch: &Watch| watch.away() || watch.facts_since(asked).is_some();
        if ctx.now < asked + self.policy.corroboration_timeout && !self.watches.values().all(heard)
        {
            return true;
        }
        let change = &request.change;
        let draft = match change.kind {
            ChangeKind::Switchover { timeout } => self.draft_switchover(ctx, change, timeout),
            ChangeKind::Failover { force } => self.draft_failover(ctx, change, force, asked),
        };
        match draft {
            Err(refusal) => {
                self.answer_refused(refusal);
                false
            }
            Ok(draft) if change.dry_run => {
                self.answer_draft(draft);
                false
            }
            Ok(draft) => {
                self.begin_request(ctx, change.kind, draft);
                true
            }
        }
    }

    fn begin_request(&mut self, ctx: &Leading<'_>, kind: ChangeKind, draft: ChangePlan) {
        let ChangePlan { target, election, reason, lost, plan, warnings } = draft;
        let (kind, deadline, forced) = match kind {
            ChangeKind::Switchover { timeout } => {
                (Kind::Switchover, Some(ctx.now + timeout), false)
            }
            ChangeKind::Failover { force } => (Kind::ManualFailover, None, force),
        };
        let history = HistoryEntry {
            epoch: self.record.epoch + 1,
            bytes_possibly_lost: lost,
            ranking: election.ranking,
            ..self.new_history((ctx.now, ctx.me), kind, reason)
        };
        let history_id = history.id.clone();
        let process = self.run_id_of(ctx.now, &target);
        let mut entry = self.record.open_saga(target, process, history);
        if let Some(saga) = &mut entry.saga {
            (saga.deadline, saga.forced) = (deadline, forced);
        }
        if let Some(request) = &mut self.lead.request.0 {
            request.decision = Some(Decision { history_id, plan, warnings });
        }
        // Any pending evaluation of the old master no longer applies.
        self.brakes.end_hold();
        self.conclusion.end_dissent();
        let what = format!("a change of master of {} that was asked for", self.name);
        self.propose(ctx, what, entry, None);
    }

    fn answer_draft(&mut self, draft: ChangePlan) {
        let Some(request) = self.lead.request.0.take() else { return };
        let answer = Replacement {
            id: None,
            group: self.name.clone(),
            old_master: self.record.master.clone(),
            new_master: draft.target,
            epoch: self.record.epoch,
            outcome: None,
            reason: draft.reason,
            write_gap_ms: None,
            bytes_possibly_lost: draft.lost,
            dry_run: true,
            plan: draft.plan,
            warnings: draft.warnings,
        };
        self.reply(request.id, Answer::Replaced(Box::new(answer)));
    }

    /// Answers the request if the commit completes it.
    pub(super) fn answer_request(&mut self, history: Option<&HistoryEntry>) {
        let Some(history) = history else { return };
        let Some(request) = self.lead.request.0.take_if(|request| {
            request.decision.as_ref().is_some_and(|decision| decision.history_id == history.id)
        }) else {
            return;
        };
        let Some(decision) = request.decision else { return };
        let new_master = history.new_master.clone().unwrap_or_else(|| self.record.master.clone());
        let answer = Replacement {
            id: Some(history.id.clone()),
            group: self.name.clone(),
            old_master: history.old_master.clone(),
            new_master,
            epoch: history.epoch,
            outcome: Some(history.outcome),
            reason: history.reason.clone(),
            write_gap_ms: history.write_gap_ms,
            bytes_possibly_lost: history.bytes_possibly_lost,
            dry_run: false,
            plan: decision.plan,
            warnings: decision.warnings,
        };
        self.reply(request.id, Answer::Replaced(Box::new(answer)));
    }

    /// Another change was committed instead of the decision for the request, whose revision is now outdated.
    pub(super) fn request_overtaken(&mut self) {
        let open = self.record.saga.as_ref().map(|saga| &saga.history.id);
        let decision = self.lead.request.0.as_ref().and_then(|request| request.decision.as_ref());
        if decision.is_some_and(|decision| open != Some(&decision.history_id)) {
            let why = "another change of the group came first, and nothing was done; try again";
            self.answer_refused((RefusalCode::Busy, why.to_owned()));
        }
    }

    /// A proposal was lost. Answers the request if that proposal was its decision.
    pub(super) fn request_lost(&mut self, lost: Uncommitted, why: &str) {
        if self.record.saga.is_none() && self.lead.request.is_decided() {
            self.answer_refused(match lost {
                Uncommitted::Certainly => (
                    RefusalCode::NoQuorum,
                    format!("nothing was done, because the change was not committed: {why}"),
                ),
                Uncommitted::Possibly => unknown(why),
            });
        }
    }

    /// This node no longer leads: the next leader continues the change, but cannot answer the client.
    pub(super) fn request_deposed(&mut self) {
        match self.lead.request.0.as_ref().map(|request| request.decision.is_some()) {
            None => {}
            Some(true) => self.answer_refused(unknown("another node leads")),
            Some(false) => {
                let why = "the leader changed; nothing was done".to_owned();
                self.answer_refused((RefusalCode::NoLeader, why));
            }
        }
    }

    /// The group is not guarded any more.
    pub(crate) fn request_removed(&mut self) {
        let why = format!("the group {} was removed; nothing was done", self.name);
        self.answer_refused((RefusalCode::UnknownGroup, why));
    }

    fn answer_refused(&mut self, refusal: Refusal) {
        if let Some(request) = self.lead.request.0.take() {
            self.refuse(request.id, refusal);
        }
    }

    fn refuse(&mut self, id: RequestId, (code, message): Refusal) {
        self.reply(id, Answer::Refused { code, message });
    }

    fn reply(&mut self, id: RequestId, answer: Answer) {
        self.output.push(Action::Answer { id, answer });
    }
}

fn unknown(why: &str) -> Refusal {
    let why = format!(
        "the outcome is not known yet ({why}); the change is completed or undone: check the group and its history"
    );
    (RefusalCode::UnknownOutcome, why)
}
