//! The current and the previous address that the host name of an instance resolves to.

use std::sync::Arc;

use crate::addr::Addr;
use crate::time::Time;
use crate::watch::Watch;

/// The addresses at which an instance that is known by a name answered.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolution {
    at: Option<Arc<Addr>>,
    former: Option<Box<FormerAddress>>,
}

/// An address that a host name resolved to before its current one.
#[derive(Clone, Debug)]
pub(crate) struct FormerAddress {
    pub(crate) addr: Addr,
    /// When a server answered there last.
    pub(crate) at: Time,
}

impl Resolution {
    /// Records an answer from `socket`. `before` is the time of the previous answer.
    pub(super) fn answered(&mut self, socket: &Arc<Addr>, before: Option<Time>) {
        if self.at.as_ref() == Some(socket) {
            return;
        }
        if let Some((addr, at)) = self.at.replace(Arc::clone(socket)).zip(before) {
            self.former = Some(Box::new(FormerAddress { addr: Addr::clone(&addr), at }));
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
