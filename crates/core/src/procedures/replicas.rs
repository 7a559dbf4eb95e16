//! Records in the history when replicas go down and come back.
//!
//! The last reported state of a replica is in the record, so that no leader reports it twice. A flapping replica is reported
//! at most once a minute in each direction.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::addr::Addr;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::record::Trouble;
use crate::time::{Time, ago};
use crate::view::State;
use crate::watch::Watch;

/// The shortest pause between two entries of the same kind for one replica.
const EVENT_PAUSE: Duration = Duration::from_secs(60);

/// When the history last said that an instance is in trouble (`true`), or that it is back.
#[derive(Debug, Default)]
pub(crate) struct ReplicaReports(BTreeMap<(Addr, bool), Time>);

impl ReplicaReports {
    /// Puts into the history that a replica went away, lost its link for long, or is back.
    pub(crate) fn look(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        let master = &see.record.master;
        if plan.is_proposing() || see.watches.serving(master).is_none() {
            return;
        }
        let mut news = None;
        for (addr, watch) in see.others() {
            let recorded = see.record.instances.get(addr).and_then(|known| known.trouble);
            let Some(trouble) = trouble_of(see, addr, watch).filter(|trouble| *trouble != recorded)
            else {
                continue;
            };
            let again_at =
                self.0.get(&(addr.clone(), trouble.is_some())).map(|at| *at + EVENT_PAUSE);
            match again_at.filter(|at| *at > see.now) {
                Some(at) => plan.wake_at(at),
                None => news = news.or(Some((addr, watch, trouble))),
            }
        }
        let Some((addr, watch, trouble)) = news else {
            // A replica's first answer may predate its return, and its next answer does not count as a change by itself.
            if see.record.instances.values().any(|known| known.trouble.is_some()) {
                plan.wake_at(see.now + see.policy.check_interval);
            }
            return;
        };
        self.0.insert((addr.clone(), trouble.is_some()), see.now);
        let reason = match trouble {
            None => format!("the replica {addr} is back and follows {master}"),
            Some(Trouble::Down) => format!("the replica {addr} went down at {}", watch.since()),
            Some(Trouble::Link) => {
                let since = ago(see.now, watch.standing_since());
                format!(
                    "the replica {addr} answers, but has no link to {master}; this has lasted {since}"
                )
            }
        };
        let what = format!("a replica of {}: {reason}", see.name);
        let mut entry = see.record.draft();
        entry.edit(addr, |known| known.trouble = trouble);
        plan.propose(what, entry, Some(see.replica_event(see.now, see.ctx.me, addr, reason)));
    }

    /// Forgets the instances that have left the group.
    pub(crate) fn expire(&mut self, see: &See<'_>) {
        self.0.retain(|(addr, _), _| see.record.instances.contains_key(addr));
    }
}

/// What is wrong with a replica of the recorded master; `None` when the instance is not such a replica, or when that is not
/// clear.
fn trouble_of(see: &See<'_>, addr: &Addr, watch: &Watch) -> Option<Option<Trouble>> {
    let Some(facts) = watch.facts() else {
        // It died before this node started. A former master may have died as the master, which the history says already.
        see.record.instances.get(addr).filter(|known| known.attached && !known.was_master)?;
        return (watch.state() == State::Down).then_some(Some(Trouble::Down));
    };
    if !see.follows_recorded(addr, facts) {
        return None;
    }
    match watch.state() {
        State::Down => Some(Some(Trouble::Down)),
        State::Up if !watch.serves() || facts.asked_at < watch.answers_since() => None,
        State::Up if facts.link_up() => Some(None),
        State::Up => see.is_link_broken(watch).then_some(Some(Trouble::Link)),
        State::Unknown => None,
    }
}
