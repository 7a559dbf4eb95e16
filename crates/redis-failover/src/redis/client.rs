//! A plain connection for a few questions, to a server or a Sentinel, that no probe shares.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use failover_core::addr::Addr;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::login::Login;
use super::resp::{Decoder, Frame, ReplyLimits, encode_command};

/// Maximum time to connect, and for each answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The newest password, the same without spaces, and the previous one.
const OTHER_PASSWORDS_MAX: usize = 3;

/// An open connection. It is closed when it is dropped.
#[derive(Debug)]
pub(crate) struct Client {
    stream: TcpStream,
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
        user: Option<&str>,
        password: Option<&SecretString>,
    ) -> Result<Self, Unanswered> {
        let silent = |why: String| Unanswered::Silent(why);
        let connecting = timeout(TIMEOUT, TcpStream::connect((addr.host(), addr.port())));
        let stream = match connecting.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(silent(error.to_string())),
            Err(_) => return Err(silent(format!("no connection within {} s", TIMEOUT.as_secs()))),
        };
        let _ = stream.set_nodelay(true);
        let mut client = Self { stream, input: BytesMut::new(), decoder: Decoder::new() };
        if let Some(password) = password {
            let mut words = vec!["AUTH"];
            words.extend(user);
            words.push(password.expose_secret());
            client.ask(&words).await?;
        }
        Ok(client)
    }

    /// Connects to a server whose password may have been changed.
    pub(crate) async fn log_in(addr: &Addr, login: &mut Login) -> Result<Self, Unanswered> {
        for _ in 0..OTHER_PASSWORDS_MAX {
            let opened = Self::open(addr, login.user.as_deref(), login.password.as_ref()).await;
            if !matches!(opened, Err(Unanswered::Refused(_))) || !login.switch_password().await {
                return opened;
            }
        }
        Self::open(addr, login.user.as_deref(), login.password.as_ref()).await
    }

    /// Sends a command and waits for its answer.
    pub(crate) async fn ask(&mut self, words: &[&str]) -> Result<Frame, Unanswered> {
        let mut out = BytesMut::new();
        encode_command(&mut out, words);
        let written = timeout(TIMEOUT, self.stream.write_all(&out)).await;
        if !matches!(written, Ok(Ok(()))) {
            return Err(Unanswered::Silent("the connection ended".to_owned()));
        }
        let answer = self.next(TIMEOUT).await?;
        if let Frame::Error(words) = &answer {
            return Err(Unanswered::Refused(lossy(words)));
        }
        Ok(answer)
    }

    /// Waits for the next frame, such as a message of a subscription.
    pub(crate) async fn next(&mut self, limit: Duration) -> Result<Frame, Unanswered> {
        let silent = |why: &str| Unanswered::Silent(why.to_owned());
        let read = async {
            loop {
                match self.decoder.decode(&mut self.input, &ReplyLimits::DEFAULT) {
                    Ok(Some(frame)) => return Ok(frame),
                    Ok(None) => {}
                    Err(error) => return Err(silent(&error.to_string())),
                }
                match self.stream.read_buf(&mut self.input).await {
                    Ok(0) | Err(_) => return Err(silent("the connection ended")),
                    Ok(_) => {}
                }
            }
        };
        timeout(limit, read)
            .await
            .unwrap_or_else(|_| Err(silent(&format!("no answer within {} ms", limit.as_millis()))))
    }
}

fn lossy(text: &Bytes) -> String {
    String::from_utf8_lossy(text).into_owned()
}
