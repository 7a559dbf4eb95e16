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
    /// The last answer from there before the process may have been replaced.
    interrupted_at: Option<Time>,
    former: Option<Box<FormerAddress>>,
}

/// An address that a host name resolved to before its current one.
#[derive(Clone, Debug)]
pub(crate) struct FormerAddress {
    pub(crate) addr: Addr,
    /// When a server answered there last.
    pub(crate) at: Time,
    /// That server may have been another one, which had been given the address while the name was outdated.
    pub(crate) may_be_reused: bool,
}

impl Resolution {
    /// Records an answer from `socket`. `before` is the time of the previous answer; see also [`Watch::doubted_at`].
    pub(super) fn answered(&mut self, socket: &Arc<Addr>, before: Option<Time>, doubted_at: Time) {
        if self.at.as_ref() == Some(socket) {
            self.interrupted_at = before.filter(|at| *at < doubted_at).or(self.interrupted_at);
        } else if let Some((addr, at)) = self.at.replace(Arc::clone(socket)).zip(before) {
            let may_be_reused =
                self.interrupted_at.take().is_some_and(|then| at.since(then) < NAME_OUTDATED_MAX);
            self.former =
                Some(Box::new(FormerAddress { addr: Addr::clone(&addr), at, may_be_reused }));
        }
    }
}

impl Watch {
    /// Where the host name led when the instance last answered.
    pub(crate) fn last_address(&self) -> Option<&Addr> {
        self.resolution.at.as_deref()
    }

    /// The address that the host name resolved to before its current one.
    pub(crate) fn former_address(&self) -> Option<&FormerAddress> {
        self.resolution.former.as_deref()
    }
}
