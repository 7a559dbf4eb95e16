//! When a change of master began, so that a change that never ends does not delay every new client.

use std::sync::{Mutex, PoisonError};

use tokio::sync::watch;
use tokio::time::Instant;

use crate::route::Route;

/// The last route that a client asked about, and when the first client did so.
#[derive(Debug)]
pub(crate) struct ChangeClock(Mutex<(watch::Receiver<Route>, Option<Instant>)>);

impl ChangeClock {
    pub(crate) fn new(route: watch::Receiver<Route>) -> Self {
        Self(Mutex::new((route, None)))
    }

    /// When the current change was first seen. The caller must not hold a borrow of the route, which could deadlock.
    pub(crate) fn began(&self) -> Instant {
        let (route, began) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Any newer route may belong to another change: no client may have been connected to see the last one end.
        if route.borrow_and_update().has_changed() {
            *began = None;
        }
        *began.get_or_insert_with(Instant::now)
    }
}
