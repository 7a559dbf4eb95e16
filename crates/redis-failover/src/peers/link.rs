//! The calling side: one task for each node and lane, which opens a connection when there is a call, and keeps it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use failover_core::addr::Addr;
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::handshake;
use super::seal::{Seal, Seals};
use super::stream::{self, Wire};
use super::warnings::Warnings;
use super::wire::{self, CallStatus};
use super::{CALLS_IN_FLIGHT_MAX, CONNECT_TIMEOUT, CallError, IDLE_CLOSE, Lane, Secret};
use crate::clock::Clock;
use crate::mutex::lock;
use crate::resolve::{Resolver, SOCKETS_MAX};

/// A call that waits to be written.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) body: Vec<u8>,
    pub(super) reply: ReplySender,
    /// Set by the link before it writes the call, and by the caller when it gives up. The side that comes second learns from
    /// this flag whether the call is written.
    pub(super) taken: Arc<AtomicBool>,
}

type ReplySender = oneshot::Sender<Result<Vec<u8>, CallError>>;
type Calls = mpsc::Receiver<Call>;

impl Call {
    /// Claims the call for writing; `false` if its caller has given up.
    fn claim(&self) -> bool {
        !self.reply.is_closed() && !self.taken.swap(true, Ordering::AcqRel)
    }
}

/// What is needed to open a connection.
pub(super) struct Dialer {
    me: Addr,
    secret: Secret,
    resolver: Resolver,
    warnings: Warnings<Addr>,
    unencrypted_warnings: Warnings<Addr>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("me", &self.me).finish_non_exhaustive()
    }
}

impl Dialer {
    pub(super) fn new(me: Addr, secret: Secret, resolver: Resolver, clock: Clock) -> Self {
        let (warnings, unencrypted_warnings) = (Warnings::new(clock), Warnings::new(clock));
        Self { me, secret, resolver, warnings, unencrypted_warnings }
    }

    /// Opens a connection, or says why there is none.
    async fn dial(&self, to: &Addr, lane: Lane) -> Result<(Wire, Seals), String> {
        let Some(secret) = self.secret.get() else {
            return Err("this node does not have the cluster secret yet".to_owned());
        };
        let sockets = self.resolver.resolve(to).await?;
        let mut why = format!("the name {} has no address", to.host());
        let mut warning = None;
        // An outdated address of the name may belong to another node by now.
        for socket in sockets.into_iter().take(SOCKETS_MAX) {
            let mut wire = match timeout(CONNECT_TIMEOUT, stream::connect(socket)).await {
                Ok(Ok(wire)) => wire,
                Ok(Err(error)) => {
                    why = format!("cannot connect to the node {to}: {error}");
                    continue;
                }
                Err(_) => {
                    why = Self::timed_out(to, "accepted no connection");
                    continue;
                }
            };
            let shaken = handshake::open(&mut wire, lane, &self.me, to, secret.as_ref());
            match timeout(CONNECT_TIMEOUT, shaken).await {
                Ok(Ok(seals)) => {
                    self.resolver.prefer(to, socket);
                    if secret.is_some() && seals.outgoing.is_unencrypted() {
                        self.warn_unencrypted(to);
                    }
                    return Ok((wire, seals));
                }
                Ok(Err(failed)) => {
                    why = format!("the node {to} {}", failed.why);
                    warning = warning.or(failed.needs_operator.then(|| why.clone()));
                }
                Err(_) => why = Self::timed_out(to, "did not finish the handshake"),
            }
        }
        if let Some(warning) = &warning {
            self.warnings.warn(to.clone(), warning);
        }
        // The name may now resolve to another address.
        self.resolver.mark_stale(to);
        Err(warning.unwrap_or(why))
    }

    fn warn_unencrypted(&self, to: &Addr) {
        let why = format!(
            "the node {to} runs an earlier release, which cannot encrypt: others on the network can read what this node sends \
             to it"
        );
        self.unencrypted_warnings.warn(to.clone(), &why);
    }

    fn timed_out(to: &Addr, what: &str) -> String {
        format!("the node {to} {what} within {} ms", CONNECT_TIMEOUT.as_millis())
    }
}

/// Runs until all senders are dropped, or the link has been idle for a while.
pub(super) async fn run(dialer: Arc<Dialer>, to: Addr, lane: Lane, mut calls: Calls) {
    loop {
        let first = match timeout(IDLE_CLOSE, calls.recv()).await {
            Ok(Some(call)) => call,
            Ok(None) => return,
            Err(_) => {
                // From here on a new call starts a new task; one that came at this very moment is still carried out.
                calls.close();
                continue;
            }
        };
        match dialer.dial(&to, lane).await {
            Ok((wire, seals)) => run_connection(&to, wire, seals, first, &mut calls).await,
            Err(why) => {
                refuse(first, &why);
                while let Ok(call) = calls.try_recv() {
                    refuse(call, &why);
                }
            }
        }
    }
}

fn refuse(call: Call, why: &str) {
    if call.claim() {
        // The caller may have stopped waiting.
        let _ = call.reply.send(Err(CallError::NotSent(why.to_owned())));
    }
}

/// The calls that were written and not answered.
#[derive(Debug, Default)]
struct Pending {
    replies: BTreeMap<u64, ReplySender>,
    last: u64,
}

impl Pending {
    /// A number for a call, unless there are too many.
    fn add(&mut self, reply: ReplySender) -> Result<u64, ReplySender> {
        if self.replies.len() >= CALLS_IN_FLIGHT_MAX {
            self.replies.retain(|_, reply| !reply.is_closed());
        }
        if self.replies.len() >= CALLS_IN_FLIGHT_MAX {
            return Err(reply);
        }
        self.last += 1;
        self.replies.insert(self.last, reply);
        Ok(self.last)
    }
}

type SharedCalls = Mutex<Pending>;

/// Writes calls and hands out answers until the connection ends. Calls that were written but not answered then have an
/// unknown outcome.
async fn run_connection(to: &Addr, wire: Wire, seals: Seals, first: Call, calls: &mut Calls) {
    let pending = SharedCalls::default();
    let Wire { mut reader, mut writer } = wire;
    let Seals { mut outgoing, mut incoming } = seals;
    let mut first = Some(first);
    let why = tokio::select! {
        // First, so that a connection that ended meanwhile is not written to.
        biased;
        why = read(to, &mut reader, &mut incoming, &pending) => why,
        why = write(to, &mut writer, &mut outgoing, &mut first, calls, &pending) => why,
    };
    if let Some(unsent) = first {
        refuse(unsent, &why);
    }
    let mut pending = lock(&pending);
    for (_, reply) in std::mem::take(&mut pending.replies) {
        let _ = reply.send(Err(CallError::Unknown(why.clone())));
    }
}

async fn read(
    to: &Addr,
    reader: &mut stream::Reader,
    seal: &mut Seal,
    pending: &SharedCalls,
) -> String {
    loop {
        let mut frame = match reader.next().await {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return format!("the connection to the node {to} broke: {error}"),
            None => return format!("the node {to} closed the connection"),
        };
        if !seal.open(&mut frame) {
            return format!("a message from the node {to} was altered in transit");
        }
        let Some((number, status, body)) = wire::take_answer(frame) else {
            return format!("the node {to} sent an invalid answer");
        };
        // The caller may have given up, and its entry may have been removed.
        let Some(reply) = lock(pending).replies.remove(&number) else {
            continue;
        };
        let _ = reply.send(match status {
            CallStatus::Answered => Ok(body),
            CallStatus::Busy => Err(CallError::NotSent(format!(
                "the node {to} dropped the call: it has {CALLS_IN_FLIGHT_MAX} calls to answer"
            ))),
            CallStatus::TooLong => Err(CallError::Unknown(format!(
                "the answer of the node {to} is longer than {} bytes",
                super::BODY_BYTES_MAX
            ))),
        });
    }
}

async fn write(
    to: &Addr,
    writer: &mut stream::Writer,
    seal: &mut Seal,
    first: &mut Option<Call>,
    calls: &mut Calls,
    pending: &SharedCalls,
) -> String {
    loop {
        let call = match first.take().map_or_else(|| calls.try_recv(), Ok) {
            Ok(call) => call,
            Err(_) => {
                // The queue is empty, so flush the buffered frames.
                if let Err(error) = stream::flush(writer).await {
                    return format!("the connection to the node {to} broke: {error}");
                }
                match timeout(IDLE_CLOSE, calls.recv()).await {
                    Ok(Some(call)) => call,
                    Ok(None) => return "the program is stopping".to_owned(),
                    Err(_) if lock(pending).replies.is_empty() => {
                        return "the connection was idle".to_owned();
                    }
                    Err(_) => continue,
                }
            }
        };
        if !call.claim() {
            continue;
        }
        let number = match lock(pending).add(call.reply) {
            Ok(number) => number,
            Err(reply) => {
                let _ = reply.send(Err(CallError::NotSent(format!(
                    "nothing was sent to the node {to}: it has not answered {CALLS_IN_FLIGHT_MAX} calls"
                ))));
                continue;
            }
        };
        let mut frame = wire::call(number, &call.body);
        seal.seal(&mut frame);
        if let Err(error) = writer.feed(frame.freeze()).await {
            return format!("the connection to the node {to} broke: {error}");
        }
    }
}
