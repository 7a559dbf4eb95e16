//! The state that the loop shares with the task of one instance: pending work, and the connection while the task is idle.
//!
//! Nearly every probe is one request and its reply on an open connection. The loop handles these itself: with thousands of
//! instances, waking a task costs more than the probe.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use failover_core::event::ProbeSeq;

use super::connection::ServerConnection;
use super::order::Order;
use crate::mutex::lock;

#[derive(Debug, Default)]
pub(super) struct Slot(Mutex<SlotContent>);

#[derive(Debug, Default)]
struct SlotContent {
    /// The task's idle connection, which has no outstanding replies.
    idle_connection: Option<ServerConnection>,
    /// The waker of the task.
    task: Option<Waker>,
    probe: Option<(ProbeSeq, bool)>,
    /// Counts that probe until the task runs.
    counted: Option<Backlog>,
    /// The task may be waiting for its server, which says nothing about the load of this node.
    is_busy: bool,
    orders: VecDeque<Order>,
}

/// Counts the probes whose tasks wait for a processor: each holds a clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Backlog(Arc<()>);

impl Backlog {
    pub(super) fn probes(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

/// Pending work for the task.
#[derive(Debug)]
pub(super) struct TaskWork {
    /// A probe, and whether it is to go out on a fresh connection.
    pub(super) probe: Option<(ProbeSeq, bool)>,
    pub(super) order: Option<Order>,
}

impl Slot {
    /// Takes the connection for the loop, unless the task has work. Without it the task would open a second one.
    pub(super) fn borrow_connection(&self) -> Option<ServerConnection> {
        let mut shared = lock(&self.0);
        let is_idle = shared.probe.is_none() && shared.orders.is_empty();
        shared.idle_connection.take_if(|_| is_idle)
    }

    /// Takes the connection for the task.
    pub(super) fn take_back(&self) -> Option<ServerConnection> {
        lock(&self.0).idle_connection.take()
    }

    /// Returns the connection. Call this before giving the task work.
    pub(super) fn give_back(&self, connection: ServerConnection) {
        lock(&self.0).idle_connection = Some(connection);
    }

    /// Requests a probe. Replaces a probe that was not sent yet.
    pub(super) fn request_probe(&self, seq: ProbeSeq, fresh: bool, backlog: Backlog) {
        let mut shared = lock(&self.0);
        let fresh = fresh || shared.probe.is_some_and(|(_, fresh)| fresh);
        shared.probe = Some((seq, fresh));
        shared.counted = (!shared.is_busy).then_some(backlog);
        shared.wake();
    }

    /// The task runs, and is busy until it finds no more work here.
    pub(super) fn note_busy(&self) {
        let mut shared = lock(&self.0);
        (shared.is_busy, shared.counted) = (true, None);
    }

    /// Queues a command that changes the instance.
    pub(super) fn order(&self, order: Order) {
        let mut shared = lock(&self.0);
        shared.orders.push_back(order);
        shared.wake();
    }

    /// Returns the task's pending work. If there is none, an idle connection is moved into the slot.
    pub(super) fn poll(
        &self,
        cx: &Context<'_>,
        main: &mut Option<ServerConnection>,
    ) -> Poll<TaskWork> {
        let mut shared = lock(&self.0);
        let wanted = TaskWork { probe: shared.probe.take(), order: shared.orders.pop_front() };
        if wanted.probe.is_some() || wanted.order.is_some() {
            return Poll::Ready(wanted);
        }
        shared.is_busy = false;
        shared.idle_connection = main.take_if(|main| main.dialogue.is_idle());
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
        let (slot, backlog) = (Slot::default(), Backlog::default());
        slot.request_probe(1, true, backlog.clone());
        slot.request_probe(2, false, backlog.clone());
        assert_eq!(backlog.probes(), 1);
        let wanted = poll_fn(|cx| slot.poll(cx, &mut None)).await;
        assert_eq!(wanted.probe, Some((2, true)));
        slot.note_busy();
        slot.request_probe(3, false, backlog.clone());
        assert_eq!(backlog.probes(), 0);
    }

    #[tokio::test]
    async fn the_loop_does_not_take_the_connection_of_a_task_that_has_work() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound");
        let stream = tokio::net::TcpStream::connect(addr).await.expect("it listens");
        let slot = Slot::default();
        slot.give_back(ServerConnection::new(stream, addr));
        slot.give_back(slot.borrow_connection().expect("the task is idle"));
        slot.request_probe(1, true, Backlog::default());
        assert!(slot.borrow_connection().is_none());
        assert!(slot.take_back().is_some());
    }
}
