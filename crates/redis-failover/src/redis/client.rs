//! A simple connection for a few questions, to a server or a Sentinel, that no probe shares.

use std::time::Duration;

use bytes::BytesMut;
use failover_core::addr::Addr;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::flavor::sentence;
use super::login::{Login, OTHER_PASSWORDS_MAX};
use super::resp::{Decoder, Frame, ReplyLimits, encode_command};
use crate::tls::{Tls, TlsSession};

/// Maximum time to connect, and for each answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of one read.
const READ_BYTES: usize = 8192;
/// Why there is no answer after the other side closed the connection.
pub(crate) const ENDED: &str = "the connection ended";

/// An open connection. It is closed when it is dropped.
#[derive(Debug)]
pub(crate) struct Client {
    stream: TcpStream,
    tls: Option<TlsSession>,
    input: BytesMut,
    decoder: Decoder,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unanswered {
    /// The server's error message.
    #[error("it refuses: {0}")]
    Refused(String),
    /// The server may have received the command.
    #[error("{0}")]
    Silent(String),
}

impl Client {
    /// Connects, and logs in if there is a password.
    pub(crate) async fn open(
        addr: &Addr,
        tls: Option<&Tls>,
        user: Option<&str>,
        password: Option<&SecretString>,
    ) -> Result<Self, Unanswered> {
        let tls = tls.map(|tls| tls.begin(addr.host())).transpose().map_err(Unanswered::Silent)?;
        let mut client = Self::connect(addr, tls).await?;
        client.authenticate(user, password).await?;
        Ok(client)
    }

    /// Connects to a server as its probes do: with TLS if the login has it, and also with a password that was just changed or
    /// that the server does not need.
    pub(crate) async fn log_in(addr: &Addr, login: &mut Login) -> Result<Self, Unanswered> {
        let is_plain = login.is_tls_optional() && Self::is_plain_port(addr).await;
        let mut passwords_left = OTHER_PASSWORDS_MAX;
        loop {
            let tls = login.encrypt(addr.host()).map_err(Unanswered::Silent)?;
            let mut client = Self::connect(addr, tls.filter(|_| !is_plain)).await?;
            match client.authenticate(login.user.as_deref(), login.password.as_ref()).await {
                Ok(()) => return Ok(client),
                Err(Unanswered::Refused(_))
                    if passwords_left > 0 && login.switch_password().await =>
                {
                    passwords_left -= 1;
                }
                Err(Unanswered::Refused(_)) if client.ask(&["PING"]).await.is_ok() => {
                    return Ok(client);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether a server answers without TLS. It is not sent a password.
    pub(super) async fn is_plain_port(addr: &Addr) -> bool {
        Self::connect(addr, None).await.is_ok()
    }

    /// Connects and waits for any answer, so that no password is sent in plain text to a port that expects TLS.
    async fn connect(addr: &Addr, tls: Option<TlsSession>) -> Result<Self, Unanswered> {
        let silent = Unanswered::Silent;
        let connecting = timeout(TIMEOUT, TcpStream::connect((addr.host(), addr.port())));
        let stream = match connecting.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(silent(error.to_string())),
            Err(_) => return Err(silent(format!("no connection within {} s", TIMEOUT.as_secs()))),
        };
        let _ = stream.set_nodelay(true);
        let mut client = Self { stream, tls, input: BytesMut::new(), decoder: Decoder::new() };
        match client.ask(&["PING"]).await {
            Ok(_) | Err(Unanswered::Refused(_)) => Ok(client),
            Err(silent) => Err(silent),
        }
    }

    async fn authenticate(
        &mut self,
        user: Option<&str>,
        password: Option<&SecretString>,
    ) -> Result<(), Unanswered> {
        if let Some(password) = password {
            let mut words = vec!["AUTH"];
            words.extend(user);
            words.push(password.expose_secret());
            self.ask(&words).await?;
        }
        Ok(())
    }

    /// Sends a command and waits for its answer.
    pub(crate) async fn ask(&mut self, words: &[&str]) -> Result<Frame, Unanswered> {
        let mut text = BytesMut::new();
        encode_command(&mut text, words);
        let out = self.tls.as_mut().map_or_else(|| text.to_vec(), |tls| tls.encrypt(&text));
        let written = timeout(TIMEOUT, self.stream.write_all(&out)).await;
        if !matches!(written, Ok(Ok(()))) {
            return Err(Unanswered::Silent(ENDED.to_owned()));
        }
        let answer = self.next(TIMEOUT).await?;
        if let Frame::Error(words) = &answer {
            return Err(Unanswered::Refused(sentence(words).into()));
        }
        Ok(answer)
    }

    /// Waits for the next frame, such as a message of a subscription.
    pub(crate) async fn next(&mut self, limit: Duration) -> Result<Frame, Unanswered> {
        let read = async {
            loop {
                let frame = self.decoder.decode(&mut self.input, &ReplyLimits::DEFAULT);
                match frame.map_err(|error| error.to_string())? {
                    Some(frame) => return Ok(frame),
                    None => self.receive().await?,
                }
            }
        };
        let late = |_| Err(format!("no answer within {} ms", limit.as_millis()));
        timeout(limit, read).await.unwrap_or_else(late).map_err(Unanswered::Silent)
    }

    /// Reads once from the connection, and answers the TLS handshake.
    async fn receive(&mut self) -> Result<(), String> {
        let mut arrived = Vec::with_capacity(READ_BYTES);
        if !matches!(self.stream.read_buf(&mut arrived).await, Ok(1..)) {
            return Err(ENDED.to_owned());
        }
        let Some(tls) = &mut self.tls else {
            self.input.extend_from_slice(&arrived);
            return Ok(());
        };
        let answer = tls.decrypt(&arrived, &mut self.input)?;
        self.stream.write_all(&answer).await.map_err(|_| ENDED.to_owned())
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests;
