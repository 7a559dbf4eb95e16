//! Where the servers of a group are.

use std::sync::Arc;

/// The servers that a front routes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The master.
    #[default]
    Master,
    /// A replica. Requests wait while there is none.
    Replica,
    /// A replica, or the master while there is none. Writes are refused, and so are scripts and commands that are not known.
    PreferReplica,
}

/// Where the servers of a group are, as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The master; `None` while it is unknown.
    pub master: Option<Arc<str>>,
    /// The master is being replaced, and the new one takes no writes yet: writes wait.
    pub is_changing: bool,
    /// The replicas that reads may go to.
    pub replicas: Vec<Arc<str>>,
}

impl Route {
    /// A route with a master and no replicas.
    #[must_use]
    pub fn to_master(addr: &str) -> Self {
        Self { master: Some(addr.into()), ..Self::default() }
    }

    /// The servers that a front of this role leads to at the moment.
    pub(crate) fn servers(&self, role: Role) -> &[Arc<str>] {
        match role {
            Role::Master => self.master.as_slice(),
            Role::Replica => &self.replicas,
            Role::PreferReplica if self.replicas.is_empty() => self.master.as_slice(),
            Role::PreferReplica => &self.replicas,
        }
    }
}
