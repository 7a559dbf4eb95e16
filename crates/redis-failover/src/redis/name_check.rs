//! Checks that a server that was reached by a name is the one that the name means.
//!
//! The address may have come from an outdated answer, kept by this node or by a name server, and containers pass addresses on
//! within seconds. So when a new process answers, the name is looked up again until every cache has expired. After that the
//! node stays with the process for as long as it answers, wherever the name leads. Only when a master is replaced does the
//! check start again, because its name may now be moved to the new one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Event;
use failover_core::node::GroupName;
use failover_core::policy::NAME_OUTDATED_MAX;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::context::ProbeContext;
use super::dial::connect_first;
use super::dialogue::Dialogue;
use super::info::ServerInfo;
use crate::mutex::lock;
use crate::resolve::{LOOKUP_INTERVAL, Resolver};

/// The check of one name. Clones share it, and it runs in the background until the last one is dropped.
#[derive(Clone, Debug)]
pub(super) struct NameCheck {
    group: GroupName,
    checked: Arc<Mutex<Option<CheckedProcess>>>,
}

#[derive(Debug)]
struct CheckedProcess {
    socket: SocketAddr,
    run_id: Option<Arc<str>>,
    /// Set when the name is known to mean this process.
    is_certain: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

impl NameCheck {
    pub(super) fn new(group: GroupName) -> Self {
        Self { group, checked: Arc::default() }
    }

    /// Notes which server has accepted a new connection at `socket`; `None`: it has not identified itself.
    pub(super) fn note_connection(
        &self,
        addr: &Addr,
        socket: SocketAddr,
        server: Option<&ServerInfo>,
        context: &Arc<ProbeContext>,
    ) {
        let run_id = server.and_then(|server| server.run_id.clone());
        let mut checked = lock(&self.checked);
        let last = checked.as_ref().filter(|last| last.run_id == run_id);
        if !addr.is_name() || last.is_some_and(|last| last.covers(socket)) {
            return;
        }
        // A name may alternate between several addresses of one process.
        let is_certain = run_id.is_some() && last.is_some_and(|last| last.socket != socket);
        let uptime = server.map(|server| server.uptime).unwrap_or_default();
        let doubt = (!is_certain).then(|| NAME_OUTDATED_MAX.saturating_sub(uptime));
        *checked = Some(self.start(addr, socket, run_id, doubt, context));
    }

    /// Checks a connection that was opened for a command. The error says why it must not be used.
    pub(super) fn admit(
        &self,
        addr: &Addr,
        dialogue: &Dialogue,
        context: &Arc<ProbeContext>,
    ) -> Result<(), String> {
        if let Some(other) = self.other_instance(addr, dialogue, context) {
            return Err(format!("its name is outdated, and leads to {other}"));
        }
        self.note_connection(addr, dialogue.socket(), dialogue.server(), context);
        Ok(())
    }

    /// Checks the name as if its process were new.
    pub(super) fn repeat(&self, addr: &Addr, context: &Arc<ProbeContext>) {
        let mut checked = lock(&self.checked);
        *checked = checked.take().map(|CheckedProcess { socket, run_id, .. }| {
            self.start(addr, socket, run_id, Some(NAME_OUTDATED_MAX), context)
        });
    }

    /// Returns the instance that a new connection has led to instead, if its server announces the name of one.
    pub(super) fn other_instance(
        &self,
        addr: &Addr,
        dialogue: &Dialogue,
        context: &ProbeContext,
    ) -> Option<Addr> {
        let (host, server) = dialogue.announced_host.as_ref().zip(dialogue.server())?;
        let other = lock(&context.own_names).identify(addr, host, server.uptime)?;
        context.resolver.mark_stale(addr);
        *lock(&self.checked) = None;
        Some(other)
    }

    /// Looks the name up for as long as it is in `doubt`, and at least once. `None`: it is certain already.
    fn start(
        &self,
        addr: &Addr,
        socket: SocketAddr,
        run_id: Option<Arc<str>>,
        doubt: Option<Duration>,
        context: &Arc<ProbeContext>,
    ) -> CheckedProcess {
        let is_certain = Arc::new(AtomicBool::new(doubt.is_none()));
        let certain_at = Instant::now() + doubt.unwrap_or_default();
        let check = follow_name(
            self.group.clone(),
            addr.clone(),
            socket,
            certain_at,
            Arc::clone(&is_certain),
            Arc::clone(context),
        );
        let task = AbortOnDropHandle::new(tokio::spawn(check));
        CheckedProcess { socket, run_id, is_certain, task }
    }
}

impl CheckedProcess {
    /// Whether a new connection to this process needs no check of its own. One without a run id may be a new one each time.
    fn covers(&self, socket: SocketAddr) -> bool {
        self.run_id.is_some() && self.is_certain.load(Ordering::Relaxed)
            || self.socket == socket && !self.task.is_finished()
    }
}

/// Makes the node connect again if the name does not mean the server at `socket`.
async fn follow_name(
    group: GroupName,
    addr: Addr,
    socket: SocketAddr,
    certain_at: Instant,
    is_certain: Arc<AtomicBool>,
    context: Arc<ProbeContext>,
) {
    let ProbeContext { resolver, events, .. } = &*context;
    while !is_certain.load(Ordering::Relaxed) {
        sleep(LOOKUP_INTERVAL).await;
        match resolver.look_up_in_background(&addr).await {
            Some(sockets) if sockets.contains(&socket) => {
                is_certain.store(Instant::now() >= certain_at, Ordering::Relaxed);
            }
            Some(sockets) => {
                // A wrong answer of the name server must not make a server count as down.
                if connect_first(&sockets, None).await.is_ok() {
                    tracing::info!(
                        %group,
                        "{addr} no longer leads to {socket}; connecting to its new address"
                    );
                    resolver.set_answer(&addr, sockets);
                    return events.send(Event::Ended { addr }).await;
                }
            }
            None => {
                if let Some(other) = other_name_at(socket, &addr, resolver).await {
                    tracing::info!(
                        %group,
                        "{addr} does not resolve, and its last address {socket} belongs to {other} now"
                    );
                    resolver.forget(&addr);
                    return events.send(Event::Ended { addr }).await;
                }
            }
        }
    }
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

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::redis::tests::common::PATIENCE;

    /// `localhost` leads to 127.0.0.1, and one process was reached at each of these addresses. Returns whether the node is told
    /// to connect again when the last check has ended; `None` if it is still running after `wait`.
    async fn reconnects(ips: &[[u8; 4]], uptime_secs: u32, wait: Duration) -> Option<bool> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let addr = Addr::new("localhost", port).expect("an address");
        let info = format!("run_id:a\r\nuptime_in_seconds:{uptime_secs}\r\n");
        let server = ServerInfo::parse(info.as_bytes()).expect("it is valid");
        let (context, receivers) = ProbeContext::of_single_node();
        let (context, check) = (Arc::new(context), NameCheck::new(GroupName::from(&addr)));
        for ip in ips {
            check.note_connection(&addr, (*ip, port).into(), Some(&server), &context);
        }
        let checked = lock(&check.checked).take().expect("it is a name");
        timeout(wait, checked.task).await.ok()?.expect("no panic");
        Some(!receivers.urgent.is_empty())
    }

    #[tokio::test]
    async fn one_lookup_decides_unless_the_process_is_new() {
        assert_eq!(reconnects(&[[127, 0, 0, 1]], 300, PATIENCE).await, Some(false));
        assert_eq!(reconnects(&[[127, 0, 0, 2]], 300, PATIENCE).await, Some(true));
        assert_eq!(reconnects(&[[127, 0, 0, 1]], 0, LOOKUP_INTERVAL * 2).await, None);
    }

    #[tokio::test]
    async fn a_process_that_was_reached_at_two_addresses_of_its_name_is_kept() {
        assert_eq!(reconnects(&[[127, 0, 0, 1], [127, 0, 0, 2]], 0, PATIENCE).await, Some(false));
    }
}
