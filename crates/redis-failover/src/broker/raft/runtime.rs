//! The runtime of openraft: tokio, with time-outs that count only while this node is not paused.
//!
//! openraft ignores answers to a request for votes that take longer than `raft_election_min_ms`. On a host with too
//! little processor time all answers take longer, and no candidate could ever win.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use tokio::time::{Instant, Sleep};

/// How often the lease is checked, and whether this node should start an election.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A time-out consists of steps of this length. A step that ends late, because the process did not run, counts only as
/// one step. The silence before the next election is measured in the same way.
const STEP: Duration = CHECK_INTERVAL;

/// The runtime for all tasks of openraft.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Runtime;

/// A future with a time limit.
pub(crate) struct Timeout<T> {
    future: Pin<Box<T>>,
    /// The end of the present step.
    step: Pin<Box<Sleep>>,
    /// The time after this step.
    left: Duration,
}

impl<T> Timeout<T> {
    fn new(limit: Duration, future: T) -> Self {
        let first = limit.min(STEP);
        Self {
            future: Box::pin(future),
            step: Box::pin(tokio::time::sleep(first)),
            left: limit - first,
        }
    }
}

impl<T: Future> Future for Timeout<T> {
    type Output = Result<T::Output, TimedOut>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        while self.step.as_mut().poll(cx).is_ready() {
            if self.left.is_zero() {
                return Poll::Ready(Err(TimedOut));
            }
            let next = self.left.min(STEP);
            self.left -= next;
            self.step.as_mut().reset(Instant::now() + next);
        }
        Poll::Pending
    }
}

/// The time limit has passed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TimedOut;

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no answer came in time")
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = TimedOut;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(deadline.saturating_duration_since(Instant::now()), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(45);

    #[tokio::test]
    async fn a_timeout_expires_at_its_limit_and_not_before() {
        let begun = Instant::now();
        assert_eq!(Runtime::timeout(LIMIT, pending::<()>()).await, Err(TimedOut));
        assert!(begun.elapsed() >= LIMIT);
        assert_eq!(Runtime::timeout(Duration::ZERO, ready(1)).await, Ok(1));
        assert_eq!(Runtime::timeout(Duration::ZERO, pending::<()>()).await, Err(TimedOut));
    }

    #[tokio::test]
    async fn a_timeout_excludes_the_time_in_which_the_runtime_was_blocked() {
        let waiting = Runtime::timeout(LIMIT, pending::<()>());
        tokio::pin!(waiting);
        let mut turns = 0;
        while futures_util::poll!(waiting.as_mut()).is_pending() {
            std::thread::sleep(LIMIT);
            tokio::time::sleep(Duration::ZERO).await;
            turns += 1;
        }
        assert_eq!(turns, 5, "each is one step");
    }
}
