//! The events for the loop, in two queues, so that urgent ones do not wait for routine ones.

use failover_core::event::{Event, Probed};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// Maximum number of events in a queue. After that the sender waits, and its instance is not probed meanwhile.
pub(crate) const QUEUE_EVENTS_MAX: usize = 4096;

/// The sending ends.
#[derive(Clone, Debug)]
pub(crate) struct Events {
    urgent: mpsc::Sender<Event>,
    routine: mpsc::Sender<Event>,
}

/// The receiving ends, for the loop.
#[derive(Debug)]
pub(crate) struct EventReceivers {
    pub(crate) urgent: mpsc::Receiver<Event>,
    pub(crate) routine: mpsc::Receiver<Event>,
}

impl Events {
    pub(crate) fn channel() -> (Self, EventReceivers) {
        let (urgent, urgent_end) = mpsc::channel(QUEUE_EVENTS_MAX);
        let (routine, routine_end) = mpsc::channel(QUEUE_EVENTS_MAX);
        (Self { urgent, routine }, EventReceivers { urgent: urgent_end, routine: routine_end })
    }

    /// Sends an event. Does nothing if the loop has ended.
    pub(crate) async fn send(&self, event: Event) {
        let _ = self.queue_for(&event).send(event).await;
    }

    /// Sends an event, or returns it if the queue is full.
    pub(crate) fn try_send(&self, event: Event) -> Result<(), Event> {
        match self.queue_for(&event).try_send(event) {
            Err(TrySendError::Full(event)) => Err(event),
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
        }
    }

    /// Whether nothing receives the events any more.
    pub(crate) fn has_loop_ended(&self) -> bool {
        self.urgent.is_closed()
    }

    fn queue_for(&self, event: &Event) -> &mpsc::Sender<Event> {
        match event {
            Event::Probed { outcome: Probed::Replied { .. }, .. }
            | Event::Accepted { .. }
            | Event::Told { .. } => &self.routine,
            Event::Probed { .. }
            | Event::Ended { .. }
            | Event::Commanded { .. }
            | Event::Leadership(_)
            | Event::Voters(_)
            | Event::Absent(_)
            | Event::Committed { .. }
            | Event::NotCommitted { .. }
            | Event::Unsettled { .. }
            | Event::Restored(_)
            | Event::Testified { .. }
            | Event::Configured(_)
            | Event::Hinted { .. }
            | Event::Vetted { .. }
            | Event::Request { .. } => &self.urgent,
        }
    }
}
