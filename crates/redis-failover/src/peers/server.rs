//! The answering side: accepts connections, authenticates them, and answers their calls.
//!
//! Connections that have not finished the handshake (strangers) have a separate small limit and a short timeout, so they
//! cannot use up the resources of nodes.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use failover_core::addr::Addr;
use futures_util::{SinkExt as _, StreamExt as _};
use secrecy::SecretString;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::handshake::{self, AcceptedCaller, LocalEndpoint};
use super::seal::{Seal, Seals};
use super::stream::{self, Wire};
use super::warnings::Warnings;
use super::wire::{self, CallStatus};
use super::{
    BODY_BYTES_MAX, CALLS_IN_FLIGHT_MAX, CONNECTIONS_MAX, HANDSHAKE_TIMEOUT, Lane,
    SERVER_IDLE_CLOSE, STRANGERS_MAX,
};
use crate::clock::Clock;
use crate::mutex::lock;

/// The pause after `accept` fails for lack of resources. The condition ends only when other connections are closed.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// What all connections share.
struct PeerServer {
    me: Addr,
    secret: Option<SecretString>,
    connection_permits: Arc<Semaphore>,
    strangers: Mutex<VecDeque<(u64, AbortHandle)>>,
    warnings: Warnings<IpAddr>,
}

pub(super) async fn serve<F, Fut>(
    listener: TcpListener,
    me: Addr,
    secret: Option<SecretString>,
    answer: F,
    shutdown: impl Future<Output = ()>,
) where
    F: Fn(Lane, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Vec<u8>> + Send + 'static,
{
    let server = Arc::new(PeerServer {
        me,
        secret,
        connection_permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        strangers: Mutex::default(),
        warnings: Warnings::new(Clock::start()),
    });
    // Dropped at the end, which closes every connection.
    let mut connections = JoinSet::new();
    let mut shutdown = pin!(shutdown);
    for id in 0_u64.. {
        let (stream, from) = loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => break accepted,
                    // The client disconnected before it was accepted.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        // The system is out of resources, so close all connections that are still in the handshake.
                        server.close_strangers(0);
                        tracing::debug!("no node can connect for a moment: {error}");
                        sleep(ACCEPT_RETRY).await;
                    }
                },
            }
        };
        // The lock is held until the task's handle is in the list, so that the task finds it there.
        let mut strangers = server.strangers();
        let task = serve_connection(Arc::clone(&server), id, stream, from, answer.clone());
        strangers.push_back((id, connections.spawn(task)));
        drop(strangers);
        server.close_strangers(STRANGERS_MAX);
    }
}

impl PeerServer {
    fn strangers(&self) -> MutexGuard<'_, VecDeque<(u64, AbortHandle)>> {
        lock(&self.strangers)
    }

    /// Closes the oldest connections that are still in the handshake, until at most `left_max` remain.
    fn close_strangers(&self, left_max: usize) {
        let mut strangers = self.strangers();
        while strangers.len() > left_max
            && let Some((_, oldest)) = strangers.pop_front()
        {
            oldest.abort();
        }
    }

    /// Counts an authenticated connection as a node, unless it was already closed or the limit is reached.
    fn admit(&self, id: u64) -> Option<OwnedSemaphorePermit> {
        let mut strangers = self.strangers();
        let at = strangers.iter().position(|(stranger, _)| *stranger == id)?;
        let place = Arc::clone(&self.connection_permits).try_acquire_owned().ok()?;
        strangers.remove(at);
        Some(place)
    }

    /// Removes a connection from the list of strangers when its handshake has ended.
    fn end_handshake(&self, id: u64) {
        self.strangers().retain(|(stranger, _)| *stranger != id);
    }
}

/// Serves one connection until it ends. The calling node also sees how it ends, and handles that.
async fn serve_connection<F, Fut>(
    server: Arc<PeerServer>,
    id: u64,
    stream: TcpStream,
    from: SocketAddr,
    answer: F,
) where
    F: Fn(Lane, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Vec<u8>> + Send + 'static,
{
    let Ok(local) = stream.local_addr() else {
        return server.end_handshake(id);
    };
    let mut wire = Wire::new(stream);
    let here = LocalEndpoint { me: &server.me, local };
    let shaken = handshake::accept(&mut wire, here, server.secret.as_ref(), || server.admit(id));
    let shaken = timeout(HANDSHAKE_TIMEOUT, shaken).await;
    server.end_handshake(id);
    match shaken {
        Ok(Ok(AcceptedCaller { lane, seals, permit })) => {
            answer_calls(lane, wire, seals, answer).await;
            drop(permit);
        }
        Ok(Err(failed)) if failed.needs_operator => {
            let host = from.ip().to_canonical();
            let why = format!("a connection from {host} is refused: it {}", failed.why);
            server.warnings.warn(host, &why);
        }
        // The client was too slow, or disconnected without sending anything, as a port check does.
        Ok(Err(_)) | Err(_) => {}
    }
}

type CallResult = (u64, CallStatus, Vec<u8>);

async fn answer_calls<F, Fut>(lane: Lane, wire: Wire, seals: Seals, answer: F)
where
    F: Fn(Lane, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Vec<u8>> + Send + 'static,
{
    let Wire { mut reader, mut writer } = wire;
    let Seals { mut outgoing, mut incoming } = seals;
    let (replies, mut answered) = mpsc::channel(CALLS_IN_FLIGHT_MAX);
    tokio::select! {
        () = read(lane, &mut reader, &mut incoming, &replies, answer) => {}
        () = write(&mut writer, &mut outgoing, &mut answered) => {}
    }
}

async fn read<F, Fut>(
    lane: Lane,
    reader: &mut stream::Reader,
    seal: &mut Seal,
    replies: &mpsc::Sender<CallResult>,
    answer: F,
) where
    F: Fn(Lane, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Vec<u8>> + Send + 'static,
{
    // Dropped with the connection: the answers could not be delivered.
    let mut working = JoinSet::new();
    loop {
        let mut frame = match timeout(SERVER_IDLE_CLOSE, reader.next()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(_)) | None) => return,
            Err(_) => {
                while working.try_join_next().is_some() {}
                if working.is_empty() {
                    return;
                }
                continue;
            }
        };
        if !seal.open(&mut frame) {
            return;
        }
        let Some((number, body)) = wire::take_call(frame) else {
            return;
        };
        while working.try_join_next().is_some() {}
        if working.len() >= CALLS_IN_FLIGHT_MAX {
            // Waits while a caller does not read; meanwhile nothing more is read from it.
            if replies.send((number, CallStatus::Busy, Vec::new())).await.is_err() {
                return;
            }
            continue;
        }
        let (answer, replies) = (answer.clone(), replies.clone());
        working.spawn(async move {
            let body = answer(lane, body).await;
            let answered = if body.len() > BODY_BYTES_MAX {
                (number, CallStatus::TooLong, Vec::new())
            } else {
                (number, CallStatus::Answered, body)
            };
            // The connection may have ended meanwhile.
            let _ = replies.send(answered).await;
        });
    }
}

async fn write(
    writer: &mut stream::Writer,
    seal: &mut Seal,
    answered: &mut mpsc::Receiver<CallResult>,
) {
    loop {
        let (number, status, body) = match answered.try_recv() {
            Ok(next) => next,
            Err(_) => {
                // The queue is empty, so flush the buffered frames.
                if stream::flush(writer).await.is_err() {
                    return;
                }
                match answered.recv().await {
                    Some(next) => next,
                    None => return,
                }
            }
        };
        let mut frame = wire::answer(number, status, &body);
        seal.seal(&mut frame);
        if writer.feed(frame.freeze()).await.is_err() {
            return;
        }
    }
}
