//! The memory limit for waiting requests, which all clients of a front share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A client that buffers at most this many bytes does not count against the limit.
const FREE_BYTES: usize = 64 << 10;

/// The remaining memory.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    bytes_left: AtomicUsize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { bytes_left: AtomicUsize::new(bytes) }
    }
}

/// The memory that one client has reserved.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    budget: Arc<MemoryBudget>,
    reserved_bytes: usize,
}

impl MemoryReservation {
    pub(crate) fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Arc::clone(budget), reserved_bytes: 0 }
    }

    /// Adjusts the reservation to the `bytes` that the client has buffered. Returns whether they fit.
    #[inline]
    pub(crate) fn try_resize_if_large(&mut self, bytes: usize) -> bool {
        if bytes <= FREE_BYTES && self.reserved_bytes == 0 {
            return true;
        }
        self.try_resize(if bytes <= FREE_BYTES { 0 } else { bytes })
    }

    /// Like [`Self::try_resize_if_large`], but also counts small buffers: many clients may wait for a server at once.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> bool {
        if bytes <= self.reserved_bytes {
            self.budget.bytes_left.fetch_add(self.reserved_bytes - bytes, Ordering::Relaxed);
            self.reserved_bytes = bytes;
            return true;
        }
        let more = bytes - self.reserved_bytes;
        let take = |left: usize| left.checked_sub(more);
        let has_room =
            self.budget.bytes_left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        if has_room {
            self.reserved_bytes = bytes;
        }
        has_room
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_share_one_memory_budget() {
        let budget = Arc::new(MemoryBudget::new(3 * FREE_BYTES));
        let (mut one, mut other) =
            (MemoryReservation::new(&budget), MemoryReservation::new(&budget));
        assert!(one.try_resize_if_large(FREE_BYTES) && one.try_resize_if_large(2 * FREE_BYTES));
        assert!(
            !other.try_resize_if_large(2 * FREE_BYTES) && other.try_resize_if_large(FREE_BYTES)
        );
        assert!(other.try_resize(FREE_BYTES) && !one.try_resize_if_large(3 * FREE_BYTES));
        drop(other);
        assert!(one.try_resize_if_large(3 * FREE_BYTES));
    }
}
