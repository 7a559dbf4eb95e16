//! Tracks which processes were seen to follow the recorded master.

use std::sync::Arc;

use crate::addr::Addr;
use crate::group::Group;
use crate::group::identity::follows_recorded;
use crate::time::Time;

/// An instance that was seen to follow the recorded master.
#[derive(Debug)]
pub(super) struct Settled {
    /// The address that it used for the master.
    pub(super) of: Addr,
    /// Its run id at that time.
    run_id: Option<Arc<str>>,
    /// Since when it had answered.
    since: Time,
}

impl Group {
    /// Records which instances follow the recorded master. If the same process later follows another server, it was changed
    /// by hand, even if this node had no contact with it then. A new process, or an instance that never followed the master,
    /// missed a failover or is a different server.
    pub(super) fn note_settled(&mut self) {
        for (addr, watch) in &self.watches {
            let another = |before: &Settled| {
                // A server without a run id may have restarted whenever its connection ended.
                let since = watch.answers_since();
                watch.facts().is_some_and(|facts| {
                    let nameless = facts.run_id.is_none() && since > before.since;
                    facts.run_id != before.run_id || nameless
                })
            };
            if self.members.settled(addr).is_some_and(another) {
                self.members.note_settled(addr, None);
            }
            if watch.away() {
                // Whatever made its last repair fail may be gone when it comes back.
                self.members.forget_failure(addr);
                self.brakes.forget_candidate(addr);
            } else if watch.serves()
                && let Some(facts) = watch.facts()
                // What it said before the recorded master was promoted was about another master. It may have been told to
                // follow this one since.
                && facts.asked_at >= watch.answers_since().max(self.reign.since())
                && follows_recorded(&self.record, &self.watches, addr, facts)
            {
                let of = facts.follows().unwrap_or(&self.record.master);
                if facts.link_up() || self.members.settled(addr).is_none() {
                    let settled = Settled {
                        of: of.clone(),
                        run_id: facts.run_id.clone(),
                        since: watch.answers_since(),
                    };
                    self.members.note_settled(addr, Some(settled));
                }
            }
        }
    }
}
