//! Checks that a server that was reached by a name is the one that the name means.
//!
//! The address may have come from an outdated answer, kept by this node or by a name server, and containers pass addresses on
//! within seconds. So when a new process answers, the name is looked up again until every cache has expired. After that the
//! node stays with the process for as long as it answers, wherever the name leads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, Probed};
use failover_core::policy::NAME_OUTDATED_MAX;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::context::ProbeContext;
use super::dial::connect_first;
use crate::resolve::Resolver;

/// The pause between two lookups of one name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// The check of one name. It runs in the background until it is dropped.
#[derive(Default)]
pub(super) struct NameCheck(Option<CheckedProcess>);

struct CheckedProcess {
    socket: SocketAddr,
    run_id: Option<Arc<str>>,
    /// Set when the name has led there for long enough.
    is_certain: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

impl NameCheck {
    /// Notes how the first probe on a new connection to `socket` ended; `None`: it got no answer.
    pub(super) fn note_connection(
        &mut self,
        (addr, socket): (&Addr, SocketAddr),
        outcome: Option<&Probed>,
        context: &Arc<ProbeContext>,
    ) {
        let run_id = match outcome {
            Some(Probed::Replied { facts: Some(facts), .. }) => facts.run_id.clone(),
            Some(_) | None => None,
        };
        let is_covered = self.0.as_ref().is_some_and(|last| {
            // A process without a run id may be a new one at every connection.
            let is_certain = run_id.is_some() && last.is_certain.load(Ordering::Relaxed);
            last.socket == socket
                && last.run_id == run_id
                && (is_certain || !last.task.is_finished())
        });
        if addr.socket().is_none() && !is_covered {
            let is_certain = Arc::default();
            let check =
                follow_name(addr.clone(), socket, Arc::clone(&is_certain), Arc::clone(context));
            let task = AbortOnDropHandle::new(tokio::spawn(check));
            self.0 = Some(CheckedProcess { socket, run_id, is_certain, task });
        }
    }
}

/// Makes the node connect again if the name does not mean the server at `socket`.
async fn follow_name(
    addr: Addr,
    socket: SocketAddr,
    is_certain: Arc<AtomicBool>,
    context: Arc<ProbeContext>,
) {
    let ProbeContext { resolver, events, .. } = &*context;
    let certain_at = Instant::now() + NAME_OUTDATED_MAX;
    loop {
        sleep(LOOKUP_INTERVAL).await;
        match resolver.look_up_in_background(&addr).await {
            Some(sockets) if sockets.contains(&socket) => {
                if Instant::now() >= certain_at {
                    return is_certain.store(true, Ordering::Relaxed);
                }
            }
            Some(sockets) => {
                // A wrong answer of the name server must not make a server count as down.
                if connect_first(&sockets, None).await.is_ok() {
                    tracing::info!(
                        "{addr} no longer leads to {socket}; connecting to its new address"
                    );
                    resolver.set_answer(&addr, sockets);
                    break;
                }
            }
            None => {
                if let Some(other) = other_name_at(socket, &addr, resolver).await {
                    tracing::info!(
                        "{addr} does not resolve, and its last address {socket} belongs to {other} now"
                    );
                    resolver.forget(&addr);
                    break;
                }
            }
        }
    }
    events.send(Event::Ended { addr }).await;
}

/// Another known name that leads to this address now.
async fn other_name_at(socket: SocketAddr, addr: &Addr, resolver: &Resolver) -> Option<Addr> {
    for other in resolver.names_at(socket).into_iter().filter(|other| other != addr) {
        if resolver.look_up_in_background(&other).await.is_some_and(|all| all.contains(&socket)) {
            return Some(other);
        }
    }
    None
}
