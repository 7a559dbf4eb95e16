//! Requests of people and programs to the loop: from HTTP, the command line and host programs.

use std::sync::Arc;
use std::time::Duration;

use failover_core::event::{Answer, RefusalCode, Request};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// Maximum number of requests that wait for the loop. Further ones are answered with "busy".
pub(crate) const REQUESTS_WAITING_MAX: usize = 256;

/// Longest reason of a pause, in bytes: it is shown in one line, and stored by every node.
pub(crate) const REASON_BYTES_MAX: usize = 1024;

/// Maximum time to wait for the end of a change of master. A replica that needs a full copy may take longer; the
/// history shows the end then.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of requested changes of master that are in progress. No node has that many groups.
const REPLACEMENTS_MAX: u32 = 1 << 20;
/// Maximum time that a stop waits for them. It is longer than the default pause of a switchover, and shorter than the 10 s after
/// which Docker kills a container.
const FINISH_TIMEOUT: Duration = Duration::from_secs(6);

/// How often a request is repeated, and the pause between: 1.5 s in total. An election with the default times takes 450
/// to 600 ms, and a second one may be necessary.
const RETRIES_MAX: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Why a request was not carried out. Nothing was changed, unless the code is [`RefusalCode::UnknownOutcome`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// The machine-readable reason.
    pub code: RefusalCode,
    /// The human-readable reason.
    pub message: String,
}

/// Time that a request may take in addition to its commit. Some are answered only when the change has ended.
pub(crate) fn extra_timeout(request: &Request) -> Duration {
    match request {
        Request::Add(_)
        | Request::AddPaused { .. }
        | Request::Replace(_)
        | Request::Remove(_)
        | Request::Pause { .. }
        | Request::LeaveToOthers { .. }
        | Request::Resume(_)
        | Request::ResumeAll
        | Request::Forget { .. }
        | Request::Tune { .. }
        | Request::Rule { .. } => Duration::ZERO,
        Request::Switchover { timeout, .. } => *timeout + REPLACEMENT_TIMEOUT,
        Request::Failover { .. } => REPLACEMENT_TIMEOUT,
    }
}

/// A request, with the channel for its answer.
#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) request: Request,
    /// Another node forwarded it to this one as the leader. It is not forwarded again.
    pub(crate) forwarded: bool,
    pub(crate) answer: oneshot::Sender<Answer>,
    /// A change of master holds this until it is answered, also if its client has gone.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

/// Hands requests to the loop.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    sender: mpsc::Sender<QueuedRequest>,
    replacements: Arc<Semaphore>,
}

impl Requests {
    /// The channel for requests, and its receiving end for the loop.
    pub(crate) fn channel() -> (Self, mpsc::Receiver<QueuedRequest>) {
        let (sender, receiver) = mpsc::channel(REQUESTS_WAITING_MAX);
        let replacements = Arc::new(Semaphore::new(REPLACEMENTS_MAX as usize));
        (Self { sender, replacements }, receiver)
    }

    /// Refuses further changes of master, and waits for the running ones. In the middle of a switchover a group has no master.
    pub(crate) async fn finish_replacements(&self) {
        // The semaphore is fair: while this waits, it gives out no permit.
        let all = timeout(FINISH_TIMEOUT, self.replacements.acquire_many(REPLACEMENTS_MAX)).await;
        self.replacements.close();
        if all.is_err() {
            tracing::warn!(
                "this node stops before a requested change of master has ended; the next leader completes it, but without \
                 a broker check the roles of the servers"
            );
        }
    }

    /// Sends a request, and waits until it is committed or refused.
    pub(crate) async fn ask(&self, request: Request) -> Answer {
        self.send_with_retries(request).await.unwrap_or_else(stopping)
    }

    /// Sends a request for another node, which regards this node as the leader.
    pub(crate) async fn ask_as_leader(&self, request: Request) -> Answer {
        self.send_once(request, true).await.unwrap_or_else(stopping)
    }

    /// Sends a request, and waits for at most this time. `None`: the request may have been done, or may still be.
    pub(crate) async fn ask_within(&self, request: Request, limit: Duration) -> Option<Answer> {
        timeout(limit, self.send_with_retries(request)).await.ok().flatten()
    }

    /// Retries while there is no leader, so that clients get no error because of an election. A registration also waits
    /// for the removal that precedes it in a renaming. Nothing was done after either refusal.
    async fn send_with_retries(&self, request: Request) -> Option<Answer> {
        let adds = matches!(request, Request::Add(_) | Request::AddPaused { .. });
        let is_temporary =
            |code| code == RefusalCode::NoLeader || adds && code == RefusalCode::Busy;
        let mut retries = 0;
        loop {
            let answer = self.send_once(request.clone(), false).await;
            let is_early =
                matches!(answer, Some(Answer::Refused { code, .. }) if is_temporary(code));
            if !is_early || retries == RETRIES_MAX {
                return answer;
            }
            retries += 1;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// `None` if the loop took the request and ended without an answer.
    async fn send_once(&self, request: Request, forwarded: bool) -> Option<Answer> {
        let (answer, receiver) = oneshot::channel();
        let replaces = matches!(request, Request::Switchover { .. } | Request::Failover { .. });
        let permit = replaces.then(|| Arc::clone(&self.replacements).try_acquire_owned());
        let Ok(permit) = permit.transpose() else { return Some(busy("this node is stopping")) };
        if self.sender.try_send(QueuedRequest { request, forwarded, answer, permit }).is_err() {
            return Some(busy("too many requests are waiting, or the program is stopping"));
        }
        receiver.await.ok()
    }
}

fn busy(why: &str) -> Answer {
    Answer::Refused { code: RefusalCode::Busy, message: format!("{why}; nothing was done") }
}

fn stopping() -> Answer {
    Answer::unknown(
        "the program is stopping; check the groups and the history to see whether it was done"
            .to_owned(),
    )
}
