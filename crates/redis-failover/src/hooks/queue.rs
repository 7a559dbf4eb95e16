//! The queue of one hook: waiting events, those for another attempt, and running ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use failover_core::node::{GroupName, Token};
use failover_core::time::Time;
use tokio::time::Instant;

use super::script::ScriptKind;
use super::views::HookView;
use super::{Hook, HookCall, Target, printable};

/// Maximum queue of a hook: one or two events of every group that a node can monitor.
const WAITING_MAX: usize = 20_000;
/// Maximum queue of a notification script, as in Sentinel.
const NOTIFICATIONS_WAITING_MAX: usize = 256;
/// Maximum number of concurrent runs of one kind of script. Slow notifications must not keep clients at a dead master.
const SCRIPTS_RUNNING_MAX: usize = 16;
/// Maximum number of concurrent calls of a handler or webhook.
const RUNNING_MAX: usize = 8;
/// The first pause after a failure. Each pause is twice as long as the one before.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The longest pause.
const RETRY_LONGEST: Duration = Duration::from_secs(300);
/// The longest pause for a proxy, whose clients keep writing to the old master meanwhile.
const PROXY_RETRY_LONGEST: Duration = Duration::from_secs(10);
/// Maximum number of attempts for a script, as in Sentinel.
const SCRIPT_TRIES_MAX: u32 = 10;
/// After this time an event is dropped, because it is no longer relevant.
const EVENT_AGE_MAX: Duration = Duration::from_secs(86_400);

/// One event for one hook.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) call: Arc<HookCall>,
    /// The token of the leadership that it needs; `None` for an event of the node itself.
    pub(super) token: Option<Token>,
    /// Its number in the record of the group.
    pub(super) number: Option<u64>,
    pub(super) audience: Audience,
    /// The number of attempts so far.
    pub(super) tries: u32,
}

impl Delivery {
    /// Whether this node still sends the event under another leadership. A client-reconfig script runs on every node, so a node
    /// that no longer leads runs it as an observer.
    pub(super) fn carry_over(&mut self, hook: &Hook, token: Option<Token>) -> bool {
        if self.token != token && hook.is_script_of(ScriptKind::ClientReconfig) {
            (self.token, self.number, self.audience) = (None, None, Audience::Observers);
        }
        self.token.is_none() || self.token == token
    }
}

/// Which of the hooks that want an event receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    All,
    /// Client-reconfig scripts. Another node leads, and runs all other hooks.
    Observers,
    /// Notification scripts, with this type of Sentinel, for which other hooks have no event.
    Notified(&'static str),
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AttemptResult {
    /// The hook has received the event.
    Done,
    /// The attempt failed.
    Failed {
        /// The reason, as a sentence.
        why: String,
        /// Whether another attempt may help.
        is_retryable: bool,
    },
    /// There was no attempt, because this node may not act now.
    NotNow,
}

/// The next step after an attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FollowUp {
    /// The hook has received the event.
    Delivered,
    /// The event is given up, for this reason.
    GivenUp(String),
    /// There is another attempt after this pause.
    Retry(Duration),
}

pub(super) struct HookQueue {
    pub(super) hook: Arc<Hook>,
    ready: VecDeque<Delivery>,
    retries: BTreeMap<(Instant, u64), Delivery>,
    /// The groups of running calls. Each group has only one at a time, so that first attempts are in order.
    busy: BTreeSet<Option<GroupName>>,
    /// The groups whose running call is not repeated.
    on_last_attempt: BTreeSet<GroupName>,
    running: usize,
    retry_seq: u64,
    pushes: u64,
    delivered: u64,
    failed: u64,
    last_error: Option<String>,
    last_at: Option<Time>,
    /// The last problem that was found in advance.
    last_problem: Option<String>,
    pub(super) changed: bool,
}

impl HookQueue {
    pub(super) fn new(hook: Arc<Hook>) -> Self {
        Self {
            hook,
            ready: VecDeque::new(),
            retries: BTreeMap::new(),
            busy: BTreeSet::new(),
            on_last_attempt: BTreeSet::new(),
            running: 0,
            retry_seq: 0,
            pushes: 0,
            delivered: 0,
            failed: 0,
            last_error: None,
            last_at: None,
            last_problem: None,
            changed: false,
        }
    }

    /// Adds an event. If the queue is full, returns the event that was dropped for it.
    #[must_use]
    pub(super) fn push(&mut self, job: Delivery) -> Option<Delivery> {
        self.changed = true;
        self.pushes += 1;
        let max = match self.hook.is_script_of(ScriptKind::Notification) {
            true => NOTIFICATIONS_WAITING_MAX,
            false => WAITING_MAX,
        };
        let full = self.ready.len() + self.retries.len() >= max;
        let gone = if full {
            self.failed += 1;
            self.last_error =
                Some("too many calls were waiting, and the oldest was dropped".to_owned());
            self.ready.pop_front().or_else(|| self.retries.pop_first().map(|(_, job)| job))
        } else {
            None
        };
        self.ready.push_back(job);
        gone
    }

    /// The next event that can be sent now.
    pub(super) fn start_next(&mut self, now: Instant) -> Option<Delivery> {
        while let Some(entry) = self.retries.first_entry().filter(|entry| entry.key().0 <= now) {
            self.ready.push_back(entry.remove());
        }
        // As in Sentinel, a notification does not wait for the end of the one before.
        let overlaps = self.hook.is_script_of(ScriptKind::Notification);
        let room = match &self.hook.target {
            Target::Script(_) => self.running < SCRIPTS_RUNNING_MAX,
            Target::Proxy { proxy, .. }
                if super::unless_it_panics(|| proxy.is_concurrent()) != Some(true) =>
            {
                self.running == 0
            }
            Target::Before(_) | Target::Handler(_) | Target::Webhook(_) | Target::Proxy { .. } => {
                self.running < RUNNING_MAX
            }
        };
        if !room {
            return None;
        }
        let free = |job: &Delivery| overlaps || !self.busy.contains(&job.call.group);
        let index = self.ready.iter().position(free)?;
        let job = self.ready.remove(index)?;
        self.busy.insert(job.call.group.clone());
        self.running += 1;
        Some(job)
    }

    /// When the next attempt for a failed event is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.retries.first_key_value().map(|((at, _), _)| *at)
    }

    /// Handles the result of an attempt.
    pub(super) fn handle_result(
        &mut self,
        job: &Delivery,
        ran: AttemptResult,
        now: Time,
    ) -> FollowUp {
        self.running -= 1;
        self.busy.remove(&job.call.group);
        self.changed = true;
        let is_last =
            job.call.group.as_ref().is_some_and(|group| self.on_last_attempt.remove(group));
        match ran {
            AttemptResult::NotNow if is_last => {
                FollowUp::GivenUp("its group was removed".to_owned())
            }
            AttemptResult::NotNow => FollowUp::Retry(RETRY_FIRST / 10),
            AttemptResult::Done => {
                self.delivered += 1;
                self.last_at = Some(now);
                FollowUp::Delivered
            }
            AttemptResult::Failed { why, is_retryable } => {
                self.last_error = Some(why.clone());
                self.last_at = Some(now);
                let delay =
                    if is_retryable && !is_last { self.retry_delay(job, now) } else { None };
                let Some(pause) = delay else {
                    self.failed += 1;
                    return FollowUp::GivenUp(why);
                };
                FollowUp::Retry(pause)
            }
        }
    }

    /// The pause before the next attempt; `None` if there is none.
    fn retry_delay(&self, job: &Delivery, now: Time) -> Option<Duration> {
        match &self.hook.target {
            Target::Before(_) => None,
            Target::Script(script) => (job.tries + 1 < SCRIPT_TRIES_MAX)
                .then(|| script.limits.retry_delay * 2_u32.pow(job.tries.min(SCRIPT_TRIES_MAX))),
            Target::Handler(_) | Target::Webhook(_) => {
                let pause = RETRY_FIRST * 2_u32.pow(job.tries.min(16));
                let pause = pause.min(RETRY_LONGEST);
                (now.since(job.call.happened_at) + pause < EVENT_AGE_MAX).then_some(pause)
            }
            // These are repeated until they succeed or the master changes again.
            Target::Proxy { .. } => {
                Some((RETRY_FIRST * 2_u32.pow(job.tries.min(16))).min(PROXY_RETRY_LONGEST))
            }
        }
    }

    pub(super) fn schedule_retry(&mut self, job: Delivery, at: Instant) {
        self.retry_seq += 1;
        self.retries.insert((at, self.retry_seq), job);
    }

    /// Notes the result of a question before a failover.
    pub(super) fn record_ask_result(&mut self, error: Option<String>, now: Time) {
        self.changed = true;
        self.last_at = Some(now);
        match error {
            None => self.delivered += 1,
            Some(error) => {
                self.failed += 1;
                self.last_error = Some(error);
            }
        }
    }

    /// A mark for a search for problems that starts now; `None` while an event is being sent, because that may solve
    /// them.
    pub(super) fn idle_mark(&self) -> Option<u64> {
        (self.queued() == 0).then_some(self.pushes)
    }

    /// Notes the problems that were found by a search with this mark.
    pub(super) fn record_problems(&mut self, since: u64, objections: &[String]) {
        if self.idle_mark() != Some(since) {
            return;
        }
        let found = objections.first().map(|first| match objections.len() {
            1 => printable(first),
            count => {
                format!("{} (and {} more groups have problems)", printable(first), count - 1)
            }
        });
        if found == self.last_problem {
            return;
        }
        let name = &self.hook.name;
        match &found {
            Some(why) => {
                tracing::warn!("{name}: {why}");
                self.last_error = Some(why.clone());
                self.changed = true;
            }
            None => tracing::info!("{name}: no problems found in its groups"),
        }
        self.last_problem = found;
    }

    /// Drops the waiting calls for a group that was removed, and does not repeat a running one. They would lead the clients of
    /// a new group with that name to the old servers.
    pub(super) fn drop_group(&mut self, group: &GroupName) {
        let is_other = |job: &Delivery| job.call.group.as_ref() != Some(group);
        self.ready.retain(is_other);
        self.retries.retain(|_, job| is_other(job));
        if self.busy.contains(&Some(group.clone())) {
            self.on_last_attempt.insert(group.clone());
        }
        self.changed = true;
    }

    /// Drops waiting events that need another leadership than this one.
    pub(super) fn retain_for_token(&mut self, token: Option<Token>) {
        self.ready.retain_mut(|job| job.carry_over(&self.hook, token));
        self.retries.retain(|_, job| job.carry_over(&self.hook, token));
        self.changed = true;
    }

    /// Whether no event is running or waits for its first attempt.
    pub(super) fn is_idle(&self) -> bool {
        self.running == 0 && self.ready.is_empty()
    }

    fn queued(&self) -> usize {
        self.ready.len() + self.retries.len() + self.running
    }

    pub(super) fn view(&self) -> HookView {
        HookView {
            name: self.hook.name.clone(),
            kind: self.hook.kind(),
            events: self.hook.events.iter().copied().collect(),
            queued: self.queued(),
            delivered: self.delivered,
            failed: self.failed,
            last_error: self.last_error.clone(),
            last_at: self.last_at,
        }
    }
}
