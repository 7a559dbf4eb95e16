//! Tells a replica to reconnect if its link is up and carries nothing of the master.
//!
//! The replica itself notices only after a minute (`repl-timeout`) that the path is cut, or that its master's name has moved to
//! another host. Until then it looks healthy, and receives no writes. Afterwards it has a working link, or reports none.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::action::Command;
use crate::addr::Addr;
use crate::plan::Plan;
use crate::time::Time;

/// How long data that the master has sent may take to arrive.
const ARRIVES_WITHIN: Duration = Duration::from_secs(1);
/// The pause before a replica that did not reconnect is told again.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The replicas whose link seems dead, and from when a reading proves that.
#[derive(Debug, Default)]
pub(super) struct DeadLinks(BTreeMap<Addr, Time>);

impl DeadLinks {
    /// Takes the next step for each such replica. The data of the master must not be in doubt.
    pub(super) fn look(&mut self, plan: &mut Plan<'_>) {
        let see = plan.see;
        self.0.retain(|addr, _| see.needs_relink(addr));
        for addr in see.other_addrs().filter(|addr| see.needs_relink(addr)) {
            let proof_at = self.0.entry(addr.clone()).or_insert(see.now + ARRIVES_WITHIN);
            if see.now < *proof_at {
                plan.wake_at(*proof_at);
            } else if let Some(facts) = plan.read(addr, *proof_at)
                // A copy of another group can go, however large it is.
                && (see.other_group_of(facts).is_some() || plan.may_follow(addr))
            {
                *proof_at = see.now + RETRY_PAUSE;
                plan.command_untracked(addr, Command::Relink);
                let master = &see.record.master;
                let sentence = format!(
                    "{addr} receives nothing from {master} although its link is up; it is told to connect again"
                );
                plan.warn(addr, sentence);
            }
        }
    }
}
