//! An open connection to a server: a socket and the dialogue on it.
//!
//! The task of a server reads from it, or lends it to the loop, which waits for all lent connections at once.

use std::borrow::Cow;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::net::{self, Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use failover_core::addr::Addr;
use failover_core::event::{ProbeSeq, Probed};
use failover_core::time::Time;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::dialogue::{Broken, Dialogue};
use super::login::Login;
use super::resp::Frame;
use crate::clock::Clock;
use crate::tls::{NearEnds, TlsSession};

/// A write of a few hundred bytes that takes longer will not succeed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// If sent bytes are not acknowledged for this time, the host is gone.
const USER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the host is asked whether it still has a connection on which a slow reply is awaited.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// Size of a read buffer.
const READ_BYTES: usize = 4 * 1024;

thread_local! {
    /// The read buffer for all connections of a thread. Thousands of idle connections need no buffer of their own.
    static READ_BUFFER: RefCell<[u8; READ_BYTES]> = const { RefCell::new([0; READ_BYTES]) };
}

/// The result of a probe, or the end of the connection.
pub(super) type ConnectionEvent = Result<(ProbeSeq, Probed), Broken>;

#[derive(Debug)]
pub(super) struct ServerConnection {
    stream: TcpStream,
    /// The TLS session, if there is one.
    tls: Option<TlsSession>,
    pub(super) dialogue: Box<Dialogue>,
    has_ended: bool,
}

/// A connection that is lent to the loop. Dropping it closes it.
#[derive(Debug)]
pub(super) struct LentConnection {
    pub(super) stream: net::TcpStream,
    tls: Option<TlsSession>,
    dialogue: Box<Dialogue>,
    /// There may be data that was not read yet.
    has_more: bool,
    /// Why the connection ended.
    end: Option<Broken>,
}

impl ServerConnection {
    pub(super) fn new(stream: TcpStream, socket: SocketAddr) -> Self {
        let raw = socket2::SockRef::from(&stream);
        // If one of these fails, probes still work, but the loss of a host is noticed later.
        let _ = raw.set_tcp_nodelay(true);
        let _ = raw.set_tcp_user_timeout(Some(USER_TIMEOUT));
        // Closing the connection discards unsent data. A late command must not arrive after a newer one.
        let _ = raw.set_linger(Some(Duration::ZERO));
        Self { stream, tls: None, dialogue: Box::new(Dialogue::new(socket)), has_ended: false }
    }

    /// Whether a write, or [`Self::receive`], has found that the connection has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Which certificates of the connection need to be renewed.
    pub(super) fn near_ends(&self, now: Time) -> NearEnds {
        self.tls.as_ref().map(|tls| tls.near_ends(now)).unwrap_or_default()
    }

    /// Logs in and sends the first question, in one write. With TLS the rest follows after the handshake.
    pub(super) async fn greet(
        &mut self,
        addr: &Addr,
        login: &Login,
        seq: ProbeSeq,
        now: Time,
    ) -> Result<(), Broken> {
        self.tls = login.encrypt(addr.host()).map_err(Broken::Garbage)?;
        let greeting = self.dialogue.encode_greeting(login, seq, now);
        self.write(&greeting).await
    }

    /// Sends a probe.
    pub(super) async fn send_probe(&mut self, seq: ProbeSeq, now: Time) -> Result<(), Broken> {
        let question = self.dialogue.encode_probe(seq, now);
        self.write(&question).await
    }

    /// Sets the name of the connection.
    pub(super) async fn set_client_name(&mut self) -> Result<(), Broken> {
        let name = self.dialogue.encode_client_name();
        self.write(&name).await
    }

    /// Sends commands. There is a reply for each.
    pub(super) async fn command(&mut self, commands: &[Vec<Bytes>]) -> Result<(), Broken> {
        let commands = self.dialogue.encode_commands(commands);
        self.write(&commands).await
    }

    /// Sends commands and `CONFIG REWRITE`: the server saves its new role before it answers or accepts a write. If it
    /// died without that, it would come back as a replica of its old master, and replace its data with older data.
    pub(super) async fn command_and_rewrite(
        &mut self,
        commands: &[Vec<Bytes>],
    ) -> Result<(), Broken> {
        let out =
            [self.dialogue.encode_commands(commands), self.dialogue.encode_rewrite()].concat();
        self.write(&out).await
    }

    /// Tells the server to save its new role in its configuration file.
    pub(super) async fn rewrite_config(&mut self) -> Result<(), Broken> {
        let command = self.dialogue.encode_rewrite();
        self.write(&command).await
    }

    async fn write(&mut self, text: &[u8]) -> Result<(), Broken> {
        let out = &*encrypted(&mut self.tls, text);
        // Nothing may wait between the check of the lease and the write of a command. The runtime would: it takes a socket for
        // full until it has polled it, which it has not done for one that was lent a moment ago.
        let sent = rustix::net::send(&self.stream, out, SendFlags::NOSIGNAL);
        let taken = bytes_taken(sent.map_err(io::Error::from)).map_err(|_| self.end())?;
        let Some(rest) = out.get(taken..).filter(|rest| !rest.is_empty()) else { return Ok(()) };
        match tokio::time::timeout(WRITE_TIMEOUT, self.write_all(rest)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(self.end()),
        }
    }

    fn end(&mut self) -> Broken {
        self.has_ended = true;
        Broken::Ended
    }

    async fn write_all(&self, mut out: &[u8]) -> io::Result<()> {
        while !out.is_empty() {
            self.stream.writable().await?;
            out = &out[bytes_taken(self.stream.try_write(out))?..];
        }
        Ok(())
    }

    /// Waits for the next reply. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<Frame, Broken> {
        let frame = poll_fn(|cx| self.poll_receive(cx)).await;
        self.has_ended |= matches!(frame, Err(Broken::Ended));
        frame
    }

    /// Waits for the beginning of a reply that is too long to read. Returns the text of a refusal.
    pub(super) async fn wait_for_reply_start(&mut self) -> Result<Option<String>, Broken> {
        // Nothing is sent meanwhile, so a host that is gone would not be noticed otherwise.
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        let _ = socket2::SockRef::from(&self.stream).set_tcp_keepalive(&keepalive);
        while self.dialogue.input.is_empty() {
            poll_fn(|cx| self.poll_read(cx)).await?;
        }
        if self.dialogue.input.starts_with(b"$") {
            return Ok(None);
        }
        let refusal = self.receive().await?.refusal().map(|refusal| refusal.to_string());
        Ok(Some(refusal.unwrap_or_else(|| "the server answered something else".to_owned())))
    }

    pub(super) fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, Broken>> {
        self.poll_next(cx, Dialogue::next_frame)
    }

    /// The result of the next probe, or the end of the connection.
    pub(super) fn poll_event(
        &mut self,
        clock: &Clock,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionEvent> {
        self.poll_next(cx, |dialogue| dialogue.next_probe(clock.now()))
    }

    /// Reads until `find` returns something.
    fn poll_next<T>(
        &mut self,
        cx: &mut Context<'_>,
        find: impl Fn(&mut Dialogue) -> Option<Result<T, Broken>>,
    ) -> Poll<Result<T, Broken>> {
        loop {
            if let Some(found) = find(&mut self.dialogue) {
                return Poll::Ready(found);
            }
            if let Err(ended) = ready!(self.poll_read(cx)) {
                return Poll::Ready(Err(ended));
            }
        }
    }

    /// Reads the data that has arrived.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        loop {
            if ready!(self.stream.poll_read_ready(cx)).is_err() {
                return Poll::Ready(Err(Broken::Ended));
            }
            let mut read = None;
            let input = &mut self.dialogue.input;
            let result = self.stream.try_io(Interest::READABLE, || {
                let bytes = receive(&self.stream, &mut self.tls, input)?;
                read = Some(bytes);
                // After a short read the socket is empty, so another read is not necessary.
                let is_empty = (1..READ_BYTES).contains(&bytes);
                if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match (read, result) {
                (Some(0), _) => return Poll::Ready(Err(broken(None, &self.tls))),
                (Some(_), _) => return Poll::Ready(Ok(())),
                (None, Err(error)) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(broken(Some(&error), &self.tls)));
                }
                (None, _) => {}
            }
        }
    }

    /// Lends the connection to the loop.
    pub(super) fn lend(self) -> io::Result<LentConnection> {
        let stream = self.stream.into_std()?;
        Ok(LentConnection {
            stream,
            tls: self.tls,
            dialogue: self.dialogue,
            has_more: false,
            end: None,
        })
    }
}

impl LentConnection {
    /// Returns the connection to its task.
    pub(super) fn give_back(self) -> io::Result<ServerConnection> {
        let stream = TcpStream::from_std(self.stream)?;
        Ok(ServerConnection { stream, tls: self.tls, dialogue: self.dialogue, has_ended: false })
    }

    /// Sends a probe. Returns false if the connection no longer works; the next read reports its end.
    pub(super) fn send_probe(&mut self, seq: ProbeSeq, now: Time) -> bool {
        let question = self.dialogue.encode_probe(seq, now);
        let question = encrypted(&mut self.tls, &question);
        let is_asked = self.stream.write(&question).is_ok_and(|taken| taken == question.len());
        if !is_asked {
            // An incomplete probe is useless. There is always room for one, unless the server no longer reads.
            let _ = self.stream.shutdown(Shutdown::Both);
        }
        is_asked
    }

    /// Reads the data that has arrived. `is_over`: the connection has ended.
    pub(super) fn receive(&mut self, is_over: bool) {
        match receive(&self.stream, &mut self.tls, &mut self.dialogue.input) {
            // After a short read the socket is empty.
            Ok(bytes) if bytes > 0 => self.has_more = is_over || bytes == READ_BYTES,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.has_more = false,
            Ok(_) => self.end = Some(broken(None, &self.tls)),
            Err(error) => self.end = Some(broken(Some(&error), &self.tls)),
        }
    }

    /// The next result from the data that has arrived.
    pub(super) fn next_event(&mut self, clock: &Clock) -> Option<ConnectionEvent> {
        loop {
            if let Some(received) = self.dialogue.next_probe(clock.now()) {
                return Some(received);
            }
            if let Some(end) = self.end.take() {
                return Some(Err(end));
            }
            if !self.has_more {
                return None;
            }
            self.receive(true);
        }
    }
}

/// The result of a write, for which a full socket is no error.
fn bytes_taken(written: io::Result<usize>) -> io::Result<usize> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        taken => taken,
    }
}

/// Encrypts the bytes if the connection uses TLS.
fn encrypted<'a>(tls: &mut Option<TlsSession>, text: &'a [u8]) -> Cow<'a, [u8]> {
    match tls {
        Some(tls) => Cow::Owned(tls.encrypt(text)),
        None => Cow::Borrowed(text),
    }
}

/// Reads data into `input`, and returns its length: zero if the server closed the connection.
fn receive(
    socket: impl AsFd,
    tls: &mut Option<TlsSession>,
    input: &mut BytesMut,
) -> io::Result<usize> {
    READ_BUFFER.with_borrow_mut(|buffer| {
        let bytes = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?.0;
        let Some(tls) = tls else {
            input.extend_from_slice(&buffer[..bytes]);
            return Ok(bytes);
        };
        let answer = tls
            .decrypt(&buffer[..bytes], input)
            .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        // There is always room for the few bytes of a handshake.
        let is_sent = answer.is_empty()
            || rustix::net::send(&socket, &answer, SendFlags::NOSIGNAL)
                .is_ok_and(|taken| taken == answer.len());
        if is_sent { Ok(bytes) } else { Err(io::ErrorKind::WriteZero.into()) }
    })
}

/// Why a connection can no longer be used.
fn broken(error: Option<&io::Error>, tls: &Option<TlsSession>) -> Broken {
    let is_garbage = |error: &&io::Error| error.kind() == io::ErrorKind::InvalidData;
    let why = error.filter(is_garbage).map(ToString::to_string);
    let why = why.or_else(|| tls.as_ref()?.why_ended());
    why.map_or(Broken::Ended, Broken::Garbage)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use socket2::{SockFilter, SockRef};
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// A connection, and its other end.
    async fn connected() -> (ServerConnection, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        let stream = TcpStream::connect(addr).await.expect("a connection");
        let (server, _) = listener.accept().await.expect("its other end");
        (ServerConnection::new(stream, addr), server)
    }

    /// A node that is paused while it waits would send the command when another node leads.
    #[tokio::test]
    async fn a_command_is_written_without_a_wait_on_a_connection_that_was_lent() {
        let (connection, mut server) = connected().await;
        let lent = connection.lend().expect("it is open");
        let mut connection = lent.give_back().expect("it is open");
        let ping = [vec![Bytes::from_static(b"PING")]];
        assert!(matches!(connection.command(&ping).now_or_never(), Some(Ok(()))));
        let mut received = [0; 14];
        server.read_exact(&mut received).await.expect("the command");
        assert_eq!(&received, b"*1\r\n$4\r\nPING\r\n");
    }

    #[tokio::test]
    async fn the_wait_for_a_slow_reply_ends_only_if_the_host_is_gone() {
        let (mut connection, server) = connected().await;
        let mut wait = std::pin::pin!(connection.wait_for_reply_start());
        assert!(tokio::time::timeout(USER_TIMEOUT + KEEPALIVE * 2, &mut wait).await.is_err());

        // The BPF instruction "return 0" drops every packet.
        SockRef::from(&server).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]).expect("a filter");
        let end = tokio::time::timeout(USER_TIMEOUT * 4, wait).await;
        assert!(matches!(end, Ok(Err(_))), "{end:?}");
    }
}
