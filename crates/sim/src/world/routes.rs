//! Which server a connection leads to, if servers are known by names and change their addresses.
//!
//! The shell numbers what it can probe: first the names of the servers, then the role name, then the addresses
//! of the [`NameService`]. Such a number is a *target*. Without names, each target is the server with the same number.

use std::collections::BTreeMap;
use std::sync::Arc;

use failover_core::addr::Addr;

use super::{ModelNode, World};
use crate::SERVERS;
use crate::deed::{Deed, Timed};
use crate::model_redis::{Conn, ProcessState, ServerMessage};
use crate::name_service::{NameService, ROLE};
use crate::names::{Naming, host_names};
use crate::network::Place;

#[derive(Debug)]
pub(super) struct Routes {
    names: NameService,
    naming: Option<Naming>,
    host_names: Vec<Addr>,
    connections: BTreeMap<Conn, ConnectionRoute>,
}

#[derive(Clone, Copy, Debug)]
struct ConnectionRoute {
    target: usize,
    address: usize,
    server: Option<usize>,
}

/// What the last answer under a name showed to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NameState {
    #[default]
    Unheard,
    Accepted,
    /// It came from another instance, so it means nothing that the next connection is accepted.
    Outdated,
}

impl Routes {
    pub(super) fn new(names: NameService, naming: Option<Naming>) -> Self {
        let host_names = host_names().collect();
        Self { names, naming, host_names, connections: BTreeMap::new() }
    }
}

impl World {
    /// The server at the other end of a connection. `None`: no host has the address, so nothing answers.
    pub(super) fn route(&mut self, node: usize, target: usize, conn: Conn) -> Option<usize> {
        let Some(Routes { names, connections, .. }) = &mut self.routes else { return Some(target) };
        let open = || {
            let address = address_of(names, node, target);
            ConnectionRoute { target, address, server: names.holder(address) }
        };
        connections.entry(conn).or_insert_with(open).server
    }

    /// The server that a new connection would reach.
    pub(super) fn server_behind(&self, node: usize, target: usize) -> Option<usize> {
        self.name_service()
            .map_or(Some(target), |names| names.holder(address_of(names, node, target)))
    }

    /// Whether a server has left the address to which a connection was opened.
    pub(super) fn has_left(&self, server: usize, conn: Conn) -> bool {
        self.routes.as_ref().is_some_and(|routes| {
            routes.connections[&conn].address != routes.names.location(server)
        })
    }

    /// Changes the reply of a server into what the node makes of it, and returns its target. `None`: the node ignores it.
    pub(super) fn route_reply(
        &mut self,
        node: usize,
        server: usize,
        reply: &mut ServerMessage,
    ) -> Option<usize> {
        let Some(Routes { names, naming, host_names, connections }) = &self.routes else {
            return Some(server);
        };
        let conn = reply.conn();
        let ConnectionRoute { target, address, .. } = connections[&conn];
        if target > ROLE {
            return Some(target);
        }
        let ModelNode { own_names, name_states, .. } = &mut self.nodes[node];
        if matches!(reply, ServerMessage::Accepted { .. })
            && name_states[target] == NameState::Outdated
        {
            return None;
        }
        if let ServerMessage::Answer { socket, .. } = reply {
            *socket = Some(Arc::clone(names.socket(target, address)));
            let current = names.look_up(Place::Node(node), target);
            let accepts = |server: usize| self.servers[server].running() != ProcessState::Dead;
            let announces =
                *naming == Some(Naming::Announced) && self.strangers.at[server].is_none();
            if current != address && names.holder(current).is_some_and(accepts) {
                // As in `redis/name_check.rs` of the daemon.
                *reply = ServerMessage::Lost { conn };
                return Some(target);
            }
            let announced = if announces { host_names[server].host() } else { "" };
            let uptime = self.now.since(self.servers[server].started_at());
            // This hides a documented limit: without announced names, a node believes the first server that it finds under a
            // name, and can lose that name.
            let is_hidden = *naming == Some(Naming::Listed)
                && ![server, ROLE].contains(&target)
                && name_states[target] != NameState::Accepted;
            name_states[target] = NameState::Accepted;
            if own_names.identify(&host_names[target], announced, uptime).is_some() || is_hidden {
                name_states[target] = NameState::Outdated;
                // Several times a second. Left open, these would displace the connections that the node uses.
                self.servers[server].close(conn);
                *reply = ServerMessage::Refused { conn };
            }
        }
        Some(target)
    }

    pub(super) fn name_service(&self) -> Option<&NameService> {
        self.routes.as_ref().map(|routes| &routes.names)
    }

    pub(super) fn name_service_mut(&mut self) -> Option<&mut NameService> {
        self.routes.as_mut().map(|routes| &mut routes.names)
    }

    pub(super) fn naming(&self) -> Option<Naming> {
        self.routes.as_ref().and_then(|routes| routes.naming)
    }

    pub(super) fn move_server(&mut self, server: usize, address: usize) {
        let Some(Routes { names, naming, .. }) = &mut self.routes else { return };
        names.assign(server, address);
        if *naming == Some(Naming::Listed) {
            let addrs = Vec::from_iter(
                (0..SERVERS).map(|one| Addr::clone(names.address(names.location(one)))),
            );
            self.servers.iter_mut().for_each(|one| one.set_peers(&addrs));
        }
    }

    pub(super) fn refresh_names(&mut self, host: Place) {
        if let Some(routes) = &mut self.routes {
            routes.names.refresh(host);
        }
    }

    pub(super) fn outdated_hosts(&self) -> impl Iterator<Item = Place> {
        self.name_service().into_iter().flat_map(NameService::outdated_hosts)
    }

    pub(super) fn has_outdated_name(&self, host: Place, server: usize) -> bool {
        self.name_service().is_some_and(|names| names.is_outdated(host, server))
    }

    /// Only the address of a dead server changes.
    pub(super) fn can_move(&self, server: usize, address: usize) -> bool {
        let is_gone = |server: usize| {
            self.servers[server].running() == ProcessState::Dead
                && self.strangers.at[server].is_none()
        };
        self.name_service().is_some_and(|names| {
            is_gone(server)
                && names.holder(address).is_none_or(|other| other != server && is_gone(other))
        })
    }

    /// Draws new addresses for the servers that these deeds start.
    pub(super) fn draw_moves(&mut self, deeds: &[Timed]) -> Vec<Timed> {
        let Some(routes) = self.routes.as_mut().filter(|_| !self.has_script) else {
            return Vec::new();
        };
        let mut moves = Vec::new();
        for (wait, deed) in deeds {
            if let Deed::Fault(fault) = deed
                && let Some(server) = fault.started_server()
            {
                moves.extend(routes.names.draw_move(*wait, server));
            }
        }
        moves.into_iter().map(|(wait, fault)| (wait, Deed::Fault(fault))).collect()
    }
}

/// The address that a node uses for a new connection to a target.
fn address_of(names: &NameService, node: usize, target: usize) -> usize {
    target.checked_sub(ROLE + 1).unwrap_or_else(|| names.look_up(Place::Node(node), target))
}
