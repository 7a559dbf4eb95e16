//! Serves one connection: reads requests, and writes replies and events.
//!
//! One task does all of it, and reads no further request until the client has taken the reply. A slow client therefore delays
//! only itself, and needs no more memory than one request and one reply.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_io_timeout::TimeoutStream;

use super::reply::ClientReply;
use super::session::Session;
use super::{SentinelState, commands, request};
use crate::auth::Peer;
use crate::listen::{ClientStream, IncomingConnection, WITHOUT_TLS};

/// Maximum time that a write may block because the client does not read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Replies to pipelined requests are written together, up to this size.
const GATHERED_BYTES_MAX: usize = 64 * 1024;
/// After this many pipelined requests other connections get the thread.
const REQUESTS_AT_ONCE_MAX: u32 = 8;

/// Serves a client until it disconnects, breaks the protocol, is too slow, or is killed by `CLIENT KILL`.
pub(super) async fn client(arrival: IncomingConnection, context: Arc<SentinelState>) {
    let socket = &arrival.socket;
    let (Ok(addr), Ok(local_addr)) = (socket.peer_addr(), socket.local_addr()) else { return };
    let Ok(stream) = arrival.handshake(WITHOUT_TLS).await else { return };
    let peer = Peer::of(&stream);
    let place = context.clients.register(addr, local_addr, context.now());
    let client = Arc::clone(&place.client);
    let session = Session::new(context, peer, place);
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    let mut stream = Box::pin(stream);
    tokio::select! {
        _ = run(session, stream.as_mut()) => {}
        () = client.killed.notified() => {}
    }
    // With TLS, this sends `close_notify` to the client.
    let _ = stream.shutdown().await;
}

type TimedStream<'a> = Pin<&'a mut TimeoutStream<ClientStream>>;

async fn run(mut session: Session, mut stream: TimedStream<'_>) -> io::Result<()> {
    let mut input = BytesMut::new();
    let mut at_once = 0;
    loop {
        match request::take(&mut input) {
            Ok(Some(words)) => {
                answer(&mut session, &words, &mut stream).await?;
                if session.should_close {
                    return flush(&mut session, &mut stream).await;
                }
                at_once += 1;
                if at_once == REQUESTS_AT_ONCE_MAX {
                    at_once = 0;
                    tokio::task::yield_now().await;
                }
                continue;
            }
            Ok(None) => {}
            Err(broken) => {
                session.push(&ClientReply::error(broken.to_string()));
                return flush(&mut session, &mut stream).await;
            }
        }
        flush(&mut session, &mut stream).await?;
        tokio::select! {
            read = stream.read_buf(&mut input) => {
                if read? == 0 {
                    return Ok(());
                }
            }
            event = session.next_event() => match event {
                Some(event) => session.push_event(&event),
                // Events were lost. The client has to connect again, and then reads the current master.
                None => return Ok(()),
            },
        }
    }
}

async fn answer(
    session: &mut Session,
    words: &[Bytes],
    stream: &mut TimedStream<'_>,
) -> io::Result<()> {
    let reply = commands::answer(session, words).await;
    if let ClientReply::Encoded(bytes) = reply {
        // Connections share long answers, so they are not copied.
        flush(session, stream).await?;
        stream.write_all(&bytes).await?;
        return stream.flush().await;
    }
    session.push(&reply);
    match session.out.len() > GATHERED_BYTES_MAX {
        true => flush(session, stream).await,
        false => Ok(()),
    }
}

async fn flush(session: &mut Session, stream: &mut TimedStream<'_>) -> io::Result<()> {
    if !session.out.is_empty() {
        stream.write_all(&session.out).await?;
        // Otherwise TLS may keep part of the data in its buffer.
        stream.flush().await?;
        session.out.clear();
    }
    Ok(())
}
