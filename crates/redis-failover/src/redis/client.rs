//! A simple connection for a few questions, to a server or a Sentinel, that no probe shares.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use failover_core::addr::Addr;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::login::{Login, OPTIONAL_TLS_TIMEOUT, OTHER_PASSWORDS_MAX};
use super::resp::{Decoder, Frame, ReplyLimits, encode_command};
use crate::tls::TlsSession;

/// Maximum time to connect, and for each answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of one read.
const READ_BYTES: usize = 8192;
const ENDED: &str = "the connection ended";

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
    /// Connects without TLS, and logs in if there is a password.
    pub(crate) async fn open(
        addr: &Addr,
        user: Option<&str>,
        password: Option<&SecretString>,
    ) -> Result<Self, Unanswered> {
        Self::connect(addr, None).await?.authenticate(user, password).await
    }

    /// Connects to a server as its probes do: with TLS if the login has it, and also with a password that was just changed.
    pub(crate) async fn log_in(addr: &Addr, login: &mut Login) -> Result<Self, Unanswered> {
        let mut passwords_left = OTHER_PASSWORDS_MAX;
        loop {
            let client = Self::connect_as(addr, login).await?;
            match client.authenticate(login.user.as_deref(), login.password.as_ref()).await {
                Err(Unanswered::Refused(_))
                    if passwords_left > 0 && login.switch_password().await =>
                {
                    passwords_left -= 1;
                }
                opened => return opened,
            }
        }
    }

    /// If TLS is optional, a server that does not answer with it gets a plain connection.
    async fn connect_as(addr: &Addr, login: &Login) -> Result<Self, Unanswered> {
        let tls = login.encrypt(addr.host()).map_err(Unanswered::Silent)?;
        let mut client = Self::connect(addr, tls).await?;
        if !login.is_tls_optional() {
            return Ok(client);
        }
        match timeout(OPTIONAL_TLS_TIMEOUT, client.ask(&["PING"])).await {
            Ok(Ok(_) | Err(Unanswered::Refused(_))) => Ok(client),
            Ok(Err(Unanswered::Silent(_))) | Err(_) => Self::connect(addr, None).await,
        }
    }

    async fn connect(addr: &Addr, tls: Option<TlsSession>) -> Result<Self, Unanswered> {
        let silent = Unanswered::Silent;
        let connecting = timeout(TIMEOUT, TcpStream::connect((addr.host(), addr.port())));
        let stream = match connecting.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(silent(error.to_string())),
            Err(_) => return Err(silent(format!("no connection within {} s", TIMEOUT.as_secs()))),
        };
        let _ = stream.set_nodelay(true);
        Ok(Self { stream, tls, input: BytesMut::new(), decoder: Decoder::new() })
    }

    async fn authenticate(
        mut self,
        user: Option<&str>,
        password: Option<&SecretString>,
    ) -> Result<Self, Unanswered> {
        if let Some(password) = password {
            let mut words = vec!["AUTH"];
            words.extend(user);
            words.push(password.expose_secret());
            self.ask(&words).await?;
        }
        Ok(self)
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
            return Err(Unanswered::Refused(lossy(words)));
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

fn lossy(text: &Bytes) -> String {
    String::from_utf8_lossy(text).into_owned()
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::config::{Credentials, TlsConfig};

    #[tokio::test]
    async fn a_login_with_tls_sends_no_password_in_plain_text() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let addr = Addr::from(listener.local_addr().expect("it is bound"));
        let ca = tempfile::NamedTempFile::new().expect("a file");
        let made = rcgen::generate_simple_self_signed(["ca".to_owned()]).expect("a certificate");
        std::fs::write(&ca, made.cert.pem()).expect("the file is ours");
        let tls = TlsConfig { ca_file: Some(ca.path().to_owned()), ..TlsConfig::default() };
        let (password, tls) = (Some("swordfish".into()), Some(tls));
        let credentials = Credentials { password, tls, ..Credentials::default() };
        let mut login = Login::try_from(&credentials).expect("the files are valid");
        let server = async {
            let (mut stream, _) = listener.accept().await.expect("it connects");
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.expect("it closes the connection");
            received
        };
        let (opened, received) = tokio::join!(Client::log_in(&addr, &mut login), server);
        assert!(matches!(opened, Err(Unanswered::Silent(_))), "{opened:?}");
        assert!(!received.is_empty() && !String::from_utf8_lossy(&received).contains("swordfish"));
    }
}
