//! What the loop and the task of one instance share: what is wanted of the task, and its connection while it only waits.
//!
//! Nearly every probe is a question on a connection that is open, and its answer. The loop asks and hears that itself: among
//! thousands of instances, waking a task costs more than both.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use failover_core::event::ProbeSeq;

use super::connection::Connection;
use super::probe::Order;

#[derive(Debug, Default)]
pub(super) struct Slot(Mutex<SlotContent>);

#[derive(Debug, Default)]
struct SlotContent {
    /// The task's connection, on which everything is answered.
    rests: Option<Connection>,
    /// Whom to wake.
    task: Option<Waker>,
    probe: Option<(ProbeSeq, bool)>,
    orders: VecDeque<Order>,
}

/// What is wanted of the task.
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

    /// The connection, while its task only waits.
    pub(super) fn borrow(&self) -> Option<Connection> {
        self.shared().rests.take()
    }

    /// Gives it back, before anything is wanted of the task.
    pub(super) fn give_back(&self, connection: Connection) {
        self.shared().rests = Some(connection);
    }

    /// Has the task ask; a probe that was not sent yet is replaced.
    pub(super) fn wish(&self, seq: ProbeSeq, fresh: bool) {
        let mut shared = self.shared();
        let fresh = fresh || shared.probe.is_some_and(|(_, fresh)| fresh);
        shared.probe = Some((seq, fresh));
        shared.wake();
    }

    /// Has the task change the instance.
    pub(super) fn order(&self, order: Order) {
        let mut shared = self.shared();
        shared.orders.push_back(order);
        shared.wake();
    }

    /// For the task, before it waits: what is wanted of it. When that is nothing, it lets go of a connection that is at rest.
    pub(super) fn poll(&self, cx: &Context<'_>, main: &mut Option<Connection>) -> Poll<TaskWork> {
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
