//! How an instance that was away comes back.

use crate::instance::Facts;
use crate::time::Time;

/// How an instance that was away, or was never seen before, came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comeback {
    /// The earliest time at which the instance can have returned: the last refusal, the last `LOADING`, or the start of its
    /// silence. `None` if this node never probed it before.
    pub earliest: Option<Time>,
    /// When the instance was first seen serving.
    pub seen_at: Time,
    /// The offset that the instance reported before its absence, if the process is the same.
    pub offset: Option<u64>,
}

/// The current absence of an instance, and how the last one ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Absence {
    /// The instance certainly served no client at this time, and has not been seen serving since.
    idle_at: Option<Time>,
    /// When this node stalled for the last time.
    stall_ended_at: Time,
    comeback: Option<Comeback>,
}

impl Absence {
    /// Records that the instance served no client when it was probed at `asked_at`.
    pub(super) fn note_idle(&mut self, asked_at: Time) {
        // A stall of this node moves the timestamps of earlier probes forward, so that it does not count as silence. Their
        // answers may be older than those timestamps, and the instance may have served clients since.
        if asked_at > self.stall_ended_at {
            self.idle_at = Some(asked_at);
        }
    }

    /// The last time at which the instance certainly served no client.
    pub(super) fn idle_at(&self) -> Option<Time> {
        self.idle_at
    }

    /// This node stalled until now.
    pub(super) fn note_stall(&mut self, now: Time) {
        self.stall_ended_at = now;
    }

    /// Records that the instance serves again after a failure that began at `trouble_since`.
    pub(super) fn end(
        &mut self,
        now: Time,
        trouble_since: Option<Time>,
        before: Option<&Facts>,
        after: &Facts,
    ) {
        let same = |before: &&Facts| before.run_id.is_some() && before.run_id == after.run_id;
        self.comeback = Some(Comeback {
            earliest: self.idle_at.take().or(trouble_since),
            seen_at: now,
            offset: before.filter(same).map(|before| before.offset),
        });
    }

    pub(super) fn comeback(&self) -> Option<Comeback> {
        self.comeback
    }
}
