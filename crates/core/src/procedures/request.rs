//! A change of master on request. All instances are asked first; then it is refused or decided, and answered when it has
//! ended, or only slow replicas remain. Once decided it goes on even if the client is gone: only the answer is for the client.

use std::time::Duration;

use crate::action::Action;
use crate::addr::Addr;
use crate::event::{Answer, Refusal, RefusalCode, Replacement, RequestId, SWITCHOVER_TIMEOUTS};
use crate::knowledge::See;
use crate::plan::proposals::Uncommitted;
use crate::plan::{Orders, Plan};
use crate::record::{HistoryEntry, Kind, Outcome};
use crate::time::Time;
use crate::watch::Watch;

mod draft;
mod followers;

use draft::{ChangeDraft, draft_failover, draft_switchover};
use followers::joins_by_force;

/// How long the answer waits for slow replicas, plus the timeout of a switchover. A forwarded request times out 2 s later.
const REPLICAS_AWAITED: Duration = Duration::from_secs(16);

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
pub(crate) struct OpenRequest(Option<Box<PendingRequest>>);

#[derive(Debug)]
struct PendingRequest {
    id: RequestId,
    change: RequestedChange,
    asked: Time,
    /// Once it is decided: the answer so far, with the id of the history entry that will complete it.
    decided: Option<Replacement>,
}

impl OpenRequest {
    pub(crate) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Takes a request, or refuses it at once. Returns whether it was taken.
    pub(crate) fn accept(
        &mut self,
        see: &See<'_>,
        orders: &mut Orders,
        id: RequestId,
        change: RequestedChange,
    ) -> bool {
        if let Err((code, message)) = self.check(see, &change) {
            orders.push(Action::Answer { id, answer: Answer::Refused { code, message } });
            return false;
        }
        self.0 = Some(Box::new(PendingRequest { id, change, asked: see.now, decided: None }));
        true
    }

    fn check(&self, see: &See<'_>, change: &RequestedChange) -> Result<(), Refusal> {
        check_status(see)?;
        if see.record.saga.is_some() || self.is_open() {
            let why = "another change of the group is in progress; try again when it has finished";
            return Err((RefusalCode::Busy, why.to_owned()));
        }
        let is_forced = change.kind == ChangeKind::Failover { force: true };
        if !(see.record.confirmed || is_forced && change.to.is_some()) {
            let why = format!(
                "{} has never answered as a master, so the group may have another one: to replace it anyway, choose the \
                 instance and force the failover",
                see.record.master
            );
            return Err((RefusalCode::Refused, why));
        }
        match change.kind {
            ChangeKind::Switchover { timeout } if !SWITCHOVER_TIMEOUTS.contains(&timeout) => {
                let [min, max, ms] =
                    [SWITCHOVER_TIMEOUTS.start(), SWITCHOVER_TIMEOUTS.end(), &timeout]
                        .map(Duration::as_millis);
                Err((
                    RefusalCode::Refused,
                    format!("the timeout of a switchover must be {min} to {max} ms, not {ms}"),
                ))
            }
            ChangeKind::Switchover { timeout } if timeout <= see.policy.command_timeout => {
                let ms = see.policy.command_timeout.as_millis();
                let why = format!(
                    "the timeout of a switchover must be more than {ms} ms (command_timeout_ms)"
                );
                Err((RefusalCode::Refused, why))
            }
            ChangeKind::Switchover { .. } | ChangeKind::Failover { .. } => Ok(()),
        }
    }

    /// Refuses an undecided request when the group was paused, when another change was begun first, or after too long a wait.
    pub(crate) fn expire(&mut self, see: &See<'_>, orders: &mut Orders) {
        let Some(request) = self.0.as_ref().filter(|_| !self.is_decided()) else { return };
        let end = request.asked + see.policy.reading_wait_max() + see.policy.corroboration_timeout;
        if let Err((code, why)) = check_status(see) {
            return self.refuse(orders, code, why);
        }
        if see.record.saga.is_none() && see.now < end {
            return orders.wake_at(end);
        }
        let why = match orders.blocked() {
            Some((_, why)) => format!("the request was not carried out, because {why}; try again"),
            None => "another change of the group is in progress; nothing was done".to_owned(),
        };
        self.refuse(orders, RefusalCode::Busy, why);
    }

    /// Decides on the request once all instances have had time to answer. Returns whether other work must wait.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) -> bool {
        let see = plan.see;
        let Some(request) = self.0.as_mut().filter(|request| request.decided.is_none()) else {
            return false;
        };
        let (change, asked) = (&request.change, request.asked);
        let is_forced = change.kind == ChangeKind::Failover { force: true };
        let is_counting = is_forced && awaits_counts(plan, asked);
        if !plan.read_all_except(asked, Watch::away) || is_counting {
            return true;
        }
        let draft = match change.kind {
            ChangeKind::Switchover { timeout } => draft_switchover(see, change, timeout),
            ChangeKind::Failover { .. } if plan.awaits_counts_of_new_copy() => return true,
            ChangeKind::Failover { force } => draft_failover(see, change, force, asked),
        };
        match draft {
            Err((code, why)) => self.refuse(plan, code, why),
            Ok(draft) if change.dry_run => {
                self.answer(plan, Answer::Replaced(Box::new(draft.answer)));
            }
            Ok(draft) => request.decided = Some(propose(plan, change.kind, draft)),
        }
        self.is_open()
    }

    /// A change was committed. Answers the request if that completes it, or has come first.
    pub(crate) fn committed(
        &mut self,
        see: &See<'_>,
        orders: &mut Orders,
        history: Option<&HistoryEntry>,
    ) {
        let Some(decided) = self.decided() else { return };
        // Another change that was drafted from the same revision has the same id.
        let is_its = |history: &&HistoryEntry| {
            decided.id.as_ref() == Some(&history.id)
                && matches!(history.kind, Kind::Switchover | Kind::ManualFailover)
        };
        if let Some(history) = history.filter(is_its) {
            self.answer(orders, result(see, decided, history));
        } else if !see.record.saga.as_ref().is_some_and(|saga| is_its(&&saga.history)) {
            let why = "another change of the group came first, and nothing was done; try again";
            self.refuse(orders, RefusalCode::Busy, why.to_owned());
        }
    }

    /// The new master is committed. Answers the request if its replicas take long: the promotion holds in any case.
    pub(crate) fn answer_without_replicas(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let Some(request) = self.0.as_ref().filter(|_| !plan.is_proposing()) else { return };
        let Some(decided) = &request.decided else { return };
        let until = match request.change.kind {
            ChangeKind::Switchover { timeout } => request.asked + REPLICAS_AWAITED + timeout,
            ChangeKind::Failover { .. } => request.asked + REPLICAS_AWAITED,
        };
        if !plan.waits_until(until)
            && let Some((_, history)) = plan.draft_closed_saga(Outcome::Done)
        {
            self.answer(plan, result(see, decided, &history));
        }
    }

    /// A proposal was not committed, or its outcome is unknown. Answers the request if that proposal was its decision.
    pub(crate) fn proposal_lost(
        &mut self,
        see: &See<'_>,
        orders: &mut Orders,
        lost: Uncommitted,
        why: &str,
    ) {
        if see.record.saga.is_some() || !self.is_decided() {
            return;
        }
        if lost == Uncommitted::Possibly {
            return self.refuse_unknown(orders, why);
        }
        self.refuse(
            orders,
            RefusalCode::NoQuorum,
            format!("nothing was done, because the change was not committed: {why}"),
        );
    }

    /// This node no longer leads: the next leader continues the change, but cannot answer the client.
    pub(crate) fn leadership_changed(&mut self, orders: &mut Orders) {
        match self.is_decided() {
            true => self.refuse_unknown(orders, "another node leads"),
            false => self.refuse(
                orders,
                RefusalCode::NoLeader,
                "the leader changed; nothing was done".to_owned(),
            ),
        }
    }

    /// Refuses the request, if one is open.
    pub(crate) fn refuse(&mut self, orders: &mut Orders, code: RefusalCode, message: String) {
        self.answer(orders, Answer::Refused { code, message });
    }

    fn refuse_unknown(&mut self, orders: &mut Orders, why: &str) {
        let why = format!(
            "the outcome is not known yet ({why}); the change will be completed or undone: check the group and its history"
        );
        self.refuse(orders, RefusalCode::UnknownOutcome, why);
    }

    fn answer(&mut self, orders: &mut Orders, answer: Answer) {
        if let Some(request) = self.0.take() {
            orders.push(Action::Answer { id: request.id, answer });
        }
    }

    /// Whether the change that the client asked for was proposed.
    pub(crate) fn is_decided(&self) -> bool {
        self.decided().is_some()
    }

    fn decided(&self) -> Option<&Replacement> {
        self.0.as_ref()?.decided.as_ref()
    }
}

/// Refuses every change of a group that is halted or paused.
fn check_status(see: &See<'_>) -> Result<(), Refusal> {
    if let Some(why) = see.record.describe_halt() {
        return Err((RefusalCode::Halted, why));
    }
    match see.record.describe_pause() {
        Some(why) => Err((RefusalCode::Refused, format!("{why}; resume it first"))),
        None => Ok(()),
    }
}

/// Whether key counts from after the request are awaited. Force can promote an empty server, and only the counts keep the others
/// from following it. The wait ends before the request expires, because force must also work on slow servers.
fn awaits_counts(plan: &mut Plan<'_>, asked: Time) -> bool {
    let deadline = asked + plan.see.policy.reading_wait_max();
    let is_awaited = plan.see.now < deadline && plan.awaits_all_counts(asked);
    if is_awaited {
        plan.wake_at(deadline);
    }
    is_awaited
}

/// The answer to a change that was decided so, and has this history.
fn result(see: &See<'_>, decided: &Replacement, history: &HistoryEntry) -> Answer {
    let mut warnings = decided.warnings.clone();
    if history.outcome == Outcome::Done {
        // Clients show the reason only if the change did not succeed.
        let added = history.reason.strip_prefix(&format!("{}; ", decided.reason));
        warnings.extend(added.map(str::to_owned));
        warnings.extend(see.describe_unlinked());
    }
    Answer::Replaced(Box::new(Replacement {
        old_master: history.old_master.clone(),
        new_master: history.new_master.as_ref().unwrap_or(&see.record.master).clone(),
        epoch: history.epoch,
        outcome: Some(history.outcome),
        reason: history.reason.clone(),
        write_gap_ms: history.write_gap_ms,
        bytes_possibly_lost: history.bytes_possibly_lost,
        warnings,
        ..decided.clone()
    }))
}

/// Proposes the change. Returns the answer so far.
fn propose(
    plan: &mut Plan<'_>,
    kind: ChangeKind,
    ChangeDraft { answer, ranking }: ChangeDraft,
) -> Replacement {
    let see = plan.see;
    let (kind, deadline, forced) = match kind {
        ChangeKind::Switchover { timeout } => (Kind::Switchover, Some(see.now + timeout), false),
        ChangeKind::Failover { force } => (Kind::ManualFailover, None, force),
    };
    // A master that lives goes on accepting writes. Whether none is lost is only known when it follows.
    let may_lose_more = forced && see.sees_dead().is_none();
    let history = HistoryEntry {
        epoch: see.record.epoch + 1,
        bytes_possibly_lost: answer.bytes_possibly_lost.filter(|lost| *lost > 0 || !may_lose_more),
        ranking,
        ..see.new_history(kind, answer.reason.clone())
    };
    let id = Some(history.id.clone());
    let mut entry = see.open_saga(&answer.new_master, history);
    if let Some(saga) = &mut entry.saga {
        (saga.deadline, saga.forced) = (deadline, forced);
    }
    if forced {
        for addr in see.watches.keys().filter(|addr| joins_by_force(see, addr, &answer.new_master))
        {
            entry.attach(addr);
        }
    }
    plan.propose(format!("a change of master of {} that was asked for", see.name), entry, None);
    Replacement { id, dry_run: false, ..answer }
}
