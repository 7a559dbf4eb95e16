//! The current and the previous address that the host name of an instance resolves to.

use std::sync::Arc;

use crate::addr::Addr;
use crate::limits::NAME_OUTDATED_MAX;
use crate::time::Time;
use crate::watch::Watch;

/// The addresses at which an instance that is known by a name answered.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolution {
    at: Option<Arc<Addr>>,
    /// The process that answered there.
    run_id: Option<Arc<str>>,
    /// When it was asked. Its answer may have waited for a slow node, so it only proves that the process ran until then.
    asked_at: Time,
    /// The first and the last of the recent answers after which the process may have been replaced.
    interrupted: Option<(Time, Time)>,
    /// Since when that process had answered.
    process_since: Time,
    former: Option<Box<FormerAddress>>,
}

/// An address that a host name resolved to before its current one.
#[derive(Clone, Debug)]
pub(crate) struct FormerAddress {
    pub(crate) addr: Addr,
    /// The process that answered there last.
    pub(crate) run_id: Option<Arc<str>>,
    /// When a server answered there last.
    pub(crate) at: Time,
    /// When that was certainly the server of the name. A later one may have been given the address while the name was outdated.
    pub(crate) certain_at: Time,
    /// The last server there had the name for so long that the name cannot have been outdated.
    pub(crate) was_settled: bool,
}

impl Resolution {
    /// Records which process has answered a probe. [`Self::answered`] comes first, because it needs the previous one.
    pub(super) fn note_process(&mut self, run_id: Option<Arc<str>>) {
        self.run_id = run_id;
    }

    /// Records an answer from `socket`. `before` is the time of the previous answer; see also [`Watch::same_process_since`].
    pub(super) fn answered(
        &mut self,
        socket: &Arc<Addr>,
        asked_at: Time,
        before: Option<Time>,
        process_since: Time,
    ) {
        let left = self.at.replace(Arc::clone(socket)).filter(|left| left != socket);
        let began = std::mem::replace(&mut self.process_since, process_since);
        let asked_before = std::mem::replace(&mut self.asked_at, asked_at);
        let Some(at) = before.filter(|at| left.is_some() || *at < process_since) else { return };
        let recent = self.interrupted.filter(|(_, last)| at.since(*last) < NAME_OUTDATED_MAX);
        let certain_at = recent.map_or(asked_before, |(first, _)| first);
        self.interrupted = Some((certain_at, at));
        if let Some(left) = left {
            let was_settled = at.since(began) >= NAME_OUTDATED_MAX;
            self.former = Some(Box::new(FormerAddress {
                addr: Addr::clone(&left),
                run_id: self.run_id.clone(),
                at,
                certain_at,
                was_settled,
            }));
        }
    }
}

impl Watch {
    /// Where the host name led when the instance last answered.
    pub(crate) fn last_address(&self) -> Option<&Addr> {
        self.resolution.at.as_deref()
    }

    /// Whether its facts are of the process at its last address. A command that another node sent may have reached another one.
    pub(crate) fn was_read_here(&self) -> bool {
        self.facts().is_some_and(|facts| facts.run_id == self.resolution.run_id)
    }

    /// Whether this node has read only one process under the host name.
    pub(crate) fn is_first_process(&self) -> bool {
        self.resolution.interrupted.is_none()
    }

    /// The address that the host name resolved to before its current one.
    pub(crate) fn former_address(&self) -> Option<&FormerAddress> {
        self.resolution.former.as_deref()
    }
}
