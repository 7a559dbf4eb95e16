//! The state that the loop shares with the task of one instance: pending work, and the connection while the task is idle.
//!
//! Nearly every probe is one request and its reply on an open connection. The loop handles these itself: with thousands of
//! instances, waking a task costs more than the probe.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use failover_core::event::ProbeSeq;

use super::connection::ServerConnection;
use super::order::Order;

#[derive(Debug, Default)]
pub(super) struct Slot(Mutex<SlotContent>);

#[derive(Debug, Default)]
struct SlotContent {
    /// The task's idle connection, which has no outstanding replies.
    rests: Option<ServerConnection>,
    /// The waker of the task.
    task: Option<Waker>,
    probe: Option<(ProbeSeq, bool)>,
    orders: VecDeque<Order>,
}

/// Pending work for the task.
#[derive(Debug)]
pub(super) struct TaskWork {
    /// A probe, and whether it is to go out on a fresh connection.
    pub(super) probe: Option<(ProbeSeq, bool)>,
    pub(super) order: Option<Order>,
}

impl Slot {
    fn shared(&self) -> MutexGuard<'_, SlotContent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the connection, if its task is idle.
    pub(super) fn borrow(&self) -> Option<ServerConnection> {
        self.shared().rests.take()
    }

    /// Returns the connection. Call this before giving the task work.
    pub(super) fn give_back(&self, connection: ServerConnection) {
        self.shared().rests = Some(connection);
    }

    /// Requests a probe. Replaces a probe that was not sent yet.
    pub(super) fn wish(&self, seq: ProbeSeq, fresh: bool) {
        let mut shared = self.shared();
        let fresh = fresh || shared.probe.is_some_and(|(_, fresh)| fresh);
        shared.probe = Some((seq, fresh));
        shared.wake();
    }

    /// Queues a command that changes the instance.
    pub(super) fn order(&self, order: Order) {
        let mut shared = self.shared();
        shared.orders.push_back(order);
        shared.wake();
    }

    /// Returns the task's pending work. If there is none, an idle connection is moved into the slot.
    pub(super) fn poll(
        &self,
        cx: &Context<'_>,
        main: &mut Option<ServerConnection>,
    ) -> Poll<TaskWork> {
        let mut shared = self.shared();
        let wanted = TaskWork { probe: shared.probe.take(), order: shared.orders.pop_front() };
        if wanted.probe.is_some() || wanted.order.is_some() {
            return Poll::Ready(wanted);
        }
        shared.rests = main.take_if(|main| main.dialogue.is_at_rest());
        if !shared.task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
            shared.task = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl SlotContent {
    fn wake(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn a_probe_that_replaces_another_still_goes_out_on_a_fresh_connection() {
        let slot = Slot::default();
        slot.wish(1, true);
        slot.wish(2, false);
        let wanted = poll_fn(|cx| slot.poll(cx, &mut None)).await;
        assert_eq!(wanted.probe, Some((2, true)));
    }
}
