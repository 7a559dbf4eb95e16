//! Probes of servers by host name, and the outcomes of probes that reach no server.

use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, Health, ProbeSeq, Probed};
use failover_core::record::GroupEntry;

use super::{ForNode, World};
use crate::model_redis::{Part, Running, Wordless};
use crate::network::Place;

/// The round-trip time of a probe by host name.
const WAY: Duration = Duration::from_micros(300);

impl World {
    /// A node asks a server by its host name, on a connection of its own.
    pub(super) fn ask_by_name(&mut self, node: usize, addr: &Addr, seq: ProbeSeq) {
        let Some(server) = self.led_to(addr) else { return };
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
            Running::Dead => Probed::Refused,
            Running::Up if is.serves() && !is_cut => {
                let facts = Some(Box::new(is.facts(self.now, self.local(node))));
                // A replica identifies its master even if the probe only reached the address of a
                // proxy.
                let recorded = self.recorded();
                let known = |entry: &GroupEntry| entry.instance_of(addr).is_some();
                let leads =
                    is.part() == Part::Replica(recorded) || self.agreed().is_some_and(known);
                let told = server == recorded || !leads;
                let socket = told.then(|| Arc::new(self.addrs[server].clone()));
                Probed::Replied { health: is.health(), facts, socket }
            }
            Running::Up | Running::Hung => return,
        };
        let event = Event::Probed { addr: addr.clone(), seq, outcome };
        self.later(node, WAY, ForNode::Tell(event));
    }

    /// Replaces the outcome of a probe that reaches another service, or nothing at all.
    pub(super) fn distort(&self, server: usize, event: &mut Event) {
        let Some(wordless) = self.servers[server].wordless() else { return };
        let Event::Probed { outcome, .. } = event else { return };
        *outcome = match wordless {
            Wordless::Busy | Wordless::Stranger => return,
            Wordless::Foreign => Probed::Garbage("the answer begins with \"HTTP/1.1\"".to_owned()),
            Wordless::Nameless => Probed::Unresolved("no such host is known".to_owned()),
            Wordless::Unasked => Probed::NotAsked("too many files are open".to_owned()),
        };
    }
}
