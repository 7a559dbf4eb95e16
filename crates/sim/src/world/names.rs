//! Probes of servers by host name, and the outcomes of probes that reach no server.

use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, Health, ProbeSeq, Probed};
use failover_core::record::GroupEntry;

use super::{NodeInput, World};
use crate::model_redis::{ModelRole, ProbeFault, ProcessState};
use crate::network::Place;

/// The round-trip time of a probe by host name.
const ROUND_TRIP: Duration = Duration::from_micros(300);

impl World {
    /// A node asks a server by its host name, on a connection of its own.
    pub(super) fn probe_by_name(&mut self, node: usize, addr: &Addr, seq: ProbeSeq) {
        let Some(server) = self.resolve(addr) else { return };
        let is = &self.servers[server];
        let path = (Place::Node(node), Place::Server(server));
        let is_cut = self.network.is_cut(path.0, path.1) || self.network.is_cut(path.1, path.0);
        let stranger = self.strangers.at[server].as_ref().filter(|_| !is_cut);
        let outcome = match is.running() {
            _ if stranger.is_some() => Probed::Replied {
                health: Health::Fine,
                facts: stranger.map(|stranger| Box::new(stranger.facts(self.local(node)))),
                socket: Some(Arc::new(self.addrs[server].clone())),
            },
            ProcessState::Dead => Probed::Refused,
            ProcessState::Up if is.is_serving() && !is_cut => {
                let facts = Some(Box::new(is.probed_facts(self.now, self.local(node))));
                // A replica identifies its master even if the probe only reached the address of a
                // proxy.
                let recorded = self.recorded();
                let known = |entry: &GroupEntry| entry.instance_of(addr).is_some();
                let leads = is.role() == ModelRole::Replica(recorded)
                    || self.committed_entry().is_some_and(known);
                let told = server == recorded || !leads;
                let socket = told.then(|| Arc::new(self.addrs[server].clone()));
                Probed::Replied { health: is.health(), facts, socket }
            }
            ProcessState::Up | ProcessState::Hung => return,
        };
        let event = Event::Probed { addr: addr.clone(), seq, outcome };
        self.schedule_for_node(node, ROUND_TRIP, NodeInput::Event(event));
    }

    /// Replaces the outcome of a probe that reaches another service, or nothing at all.
    pub(super) fn apply_probe_fault(&self, server: usize, event: &mut Event) {
        let Some(wordless) = self.servers[server].probe_fault() else { return };
        let Event::Probed { outcome, .. } = event else { return };
        *outcome = match wordless {
            ProbeFault::Busy | ProbeFault::AuthFailed => return,
            ProbeFault::OtherProtocol => {
                Probed::Garbage("the answer begins with \"HTTP/1.1\"".to_owned())
            }
            ProbeFault::Unresolved => Probed::Unresolved("no such host is known".to_owned()),
            ProbeFault::TooManyFiles => Probed::NotAsked("too many files are open".to_owned()),
        };
    }
}
