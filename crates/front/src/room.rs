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
pub(crate) struct Share {
    room: Arc<MemoryBudget>,
    taken: usize,
}

impl Share {
    pub(crate) fn of(room: &Arc<MemoryBudget>) -> Self {
        Self { room: Arc::clone(room), taken: 0 }
    }

    /// Adjusts the reservation to the `bytes` that the client has buffered. Returns whether they fit.
    #[inline]
    pub(crate) fn fits(&mut self, bytes: usize) -> bool {
        if bytes <= FREE_BYTES && self.taken == 0 {
            return true;
        }
        self.holds(if bytes <= FREE_BYTES { 0 } else { bytes })
    }

    /// Like [`Self::try_resize_if_large`], but also counts small buffers: many clients may wait for a server at once.
    pub(crate) fn holds(&mut self, bytes: usize) -> bool {
        if bytes <= self.taken {
            self.room.bytes_left.fetch_add(self.taken - bytes, Ordering::Relaxed);
            self.taken = bytes;
            return true;
        }
        let more = bytes - self.taken;
        let take = |left: usize| left.checked_sub(more);
        let has_room =
            self.room.bytes_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        if has_room {
            self.taken = bytes;
        }
        has_room
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.holds(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_share_one_memory_budget() {
        let room = Arc::new(MemoryBudget::new(3 * FREE_BYTES));
        let (mut one, mut other) = (Share::of(&room), Share::of(&room));
        assert!(one.fits(FREE_BYTES) && one.fits(2 * FREE_BYTES));
        assert!(!other.fits(2 * FREE_BYTES) && other.fits(FREE_BYTES));
        assert!(other.holds(FREE_BYTES) && !one.fits(3 * FREE_BYTES));
        drop(other);
        assert!(one.fits(3 * FREE_BYTES));
    }
}
