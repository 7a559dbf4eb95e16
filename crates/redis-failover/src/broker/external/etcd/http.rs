//! Sends requests as JSON over HTTP/1.1 to the servers of an etcd cluster, one after the other until one answers.
//!
//! A failed request says whether it may have arrived. A write is repeated only if it certainly did not.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use secrecy::{ExposeSecret as _, SecretString};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_util::either::Either;

use super::super::dial::{self, StoreServer};
use super::refusal::{EtcdRefusal, Remedy};
use crate::mutex::lock;
use crate::resolve::LastAnswers;
use crate::tls::Outgoing;

/// Maximum time for a server to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time until the first part of a streamed answer.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum length of an answer in bytes. The record of ten thousand groups takes about a third of it.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// Maximum number of connections that are kept for later requests.
const IDLE_MAX: usize = 4;
type EtcdConnection = SendRequest<Full<Bytes>>;

/// The token of a login; `None` if this etcd has no users.
type LoginToken = Option<Arc<SecretString>>;

/// A streamed answer, and the server that sends it.
pub(super) struct Streamed {
    pub(super) server: usize,
    token: LoginToken,
    /// The answer ends when this is dropped.
    _connection: EtcdConnection,
    pub(super) body: Incoming,
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    /// No server received it.
    NotSent(String),
    /// A server may have received it, and may still do it.
    Unknown(String),
    /// A server refused it, and did nothing.
    Refused(EtcdRefusal),
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why) | Self::Unknown(why) => f.write_str(why),
            Self::Refused(refusal) => write!(f, "it says: {}", refusal.message),
        }
    }
}

/// The servers, and the open connections to the one that answered last.
pub(super) struct EtcdClient {
    servers: Vec<StoreServer>,
    current: AtomicUsize,
    login: Option<(String, SecretString)>,
    /// From the last login.
    token: Mutex<Option<LoginToken>>,
    idle: Mutex<Vec<(usize, EtcdConnection)>>,
    names: LastAnswers,
    tls: Option<Outgoing>,
}

impl fmt::Debug for EtcdClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdClient").field("servers", &self.servers).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct Authenticated {
    token: String,
}

impl EtcdClient {
    /// The server `first` is asked before the others.
    pub(super) fn new(
        servers: &[StoreServer],
        first: usize,
        login: Option<(String, SecretString)>,
    ) -> Self {
        Self {
            servers: servers.to_vec(),
            current: AtomicUsize::new(first),
            login,
            token: Mutex::default(),
            idle: Mutex::default(),
            names: LastAnswers::default(),
            tls: None,
        }
    }

    /// Shares these answers of the name server, and encrypts the connections if `tls` is given.
    pub(super) fn connecting_with(self, names: LastAnswers, tls: Option<Outgoing>) -> Self {
        Self { names, tls, ..self }
    }

    /// Sends a request, and waits for the whole answer.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, RequestError> {
        let answer =
            timeout(ANSWER_TIMEOUT, self.send_with_retry(path, body)).await.map_err(|_| {
                let ms = ANSWER_TIMEOUT.as_millis();
                RequestError::Unknown(format!("etcd did not answer within {ms} ms"))
            })??;
        serde_json::from_slice(&answer).map_err(|error| {
            RequestError::Unknown(format!("etcd's answer cannot be read: {error}"))
        })
    }

    /// Repeats a request if nothing was done and another attempt can help: once after a new login, and once with each
    /// other server.
    async fn send_with_retry(&self, path: &str, body: &Value) -> Result<Bytes, RequestError> {
        let mut may_log_in = self.login.is_some();
        let mut others = self.servers.len().saturating_sub(1);
        loop {
            let end = self.send_once(path, body).await;
            let remedy = match &end {
                Err(RequestError::Refused(refusal)) => refusal.remedy(),
                _ => return end,
            };
            match remedy {
                Remedy::LogIn if may_log_in => may_log_in = false,
                Remedy::AskAnother if others > 0 => others -= 1,
                Remedy::LogIn | Remedy::AskAnother | Remedy::Unknown | Remedy::None => return end,
            }
        }
    }

    async fn send_once(&self, path: &str, body: &Value) -> Result<Bytes, RequestError> {
        let token = self.log_in().await?;
        let (server, connection, response) = self.send(path, body, &token, true).await?;
        let status = response.status();
        let body = self.read_body(server, response).await?;
        self.keep(server, connection);
        // Streamed requests are refused with status 200 as well.
        match EtcdRefusal::of(&body) {
            Some(refusal) => Err(self.handle_refusal(server, &token, refusal)),
            None if status.is_success() => Ok(body),
            None => {
                Err(RequestError::Unknown(self.handle_unexpected_answer(server, status, &body)))
            }
        }
    }

    async fn read_body(
        &self,
        server: usize,
        response: Response<Incoming>,
    ) -> Result<Bytes, RequestError> {
        let unanswered = UnansweredRequest::new(self, server);
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| {
            RequestError::Unknown(format!("the answer of etcd was incomplete: {error}"))
        })?;
        unanswered.mark_answered();
        Ok(body.to_bytes())
    }

    /// Sends a request with a streamed answer, on a connection of its own.
    pub(super) async fn stream(&self, path: &str, body: &Value) -> Result<Streamed, RequestError> {
        // The head of the answer comes with its first message. A server that has lost the others never sends it.
        let begin = async {
            let token = self.log_in().await?;
            let (server, connection, response) = self.send(path, body, &token, false).await?;
            if response.status().is_success() {
                let body = response.into_body();
                return Ok(Streamed { server, token, _connection: connection, body });
            }
            let status = response.status();
            let body = self.read_body(server, response).await?;
            Err(match EtcdRefusal::of(&body) {
                Some(refusal) => self.handle_refusal(server, &token, refusal),
                None => RequestError::Unknown(self.handle_unexpected_answer(server, status, &body)),
            })
        };
        let late = |_| RequestError::Unknown("etcd did not start to answer".to_owned());
        timeout(STREAM_TIMEOUT, begin).await.map_err(late)?
    }

    /// Handles the refusal that ended a stream.
    pub(super) fn handle_stream_refusal(
        &self,
        streamed: &Streamed,
        refusal: EtcdRefusal,
    ) -> RequestError {
        self.handle_refusal(streamed.server, &streamed.token, refusal)
    }

    /// Makes the next request log in again, after a stream was refused without a reason. In older releases of etcd an
    /// expired login looks like this.
    pub(super) fn expire_login(&self, streamed: &Streamed) {
        self.forget_token(&streamed.token);
    }

    /// Changes the login or the server for the next request, if that can help.
    fn handle_refusal(
        &self,
        server: usize,
        token: &LoginToken,
        refusal: EtcdRefusal,
    ) -> RequestError {
        match refusal.remedy() {
            Remedy::LogIn => self.forget_token(token),
            Remedy::AskAnother => self.switch_away_from(server),
            Remedy::Unknown => {
                // This server may have lost the others, so the next request goes to another one.
                self.switch_away_from(server);
                return RequestError::Unknown(refusal.message);
            }
            Remedy::None => {}
        }
        RequestError::Refused(refusal)
    }

    /// Describes an answer that is not from etcd's API, such as that of a proxy. The next request goes to another server. The
    /// body is not shown, because it may repeat a login.
    fn handle_unexpected_answer(&self, server: usize, status: StatusCode, body: &[u8]) -> String {
        self.switch_away_from(server);
        // A new connection uses the present certificate.
        lock(&self.idle).clear();
        let name = &self.servers[server];
        if body.starts_with(b"CommonName") {
            return format!(
                "etcd at {name} has authentication enabled, so it refuses a certificate with a common name (CN): use \
                 one without it as etcd_cert_file, and set etcd_user"
            );
        }
        format!("{name} answers with HTTP status {status}, and not like the JSON gateway of etcd")
    }

    /// Makes the next request log in again, unless another one already did.
    fn forget_token(&self, token: &LoginToken) {
        let mut known = lock(&self.token);
        let is_same = match (&*known, token) {
            (Some(Some(known)), Some(token)) => Arc::ptr_eq(known, token),
            (Some(None), None) => true,
            _ => false,
        };
        if is_same {
            *known = None;
        }
    }

    async fn log_in(&self) -> Result<LoginToken, RequestError> {
        let Some((user, password)) = &self.login else { return Ok(None) };
        if let Some(token) = &*lock(&self.token) {
            return Ok(token.clone());
        }
        let body = json!({ "name": user, "password": password.expose_secret() });
        let (server, connection, response) =
            self.send("/v3/auth/authenticate", &body, &None, true).await?;
        let status = response.status();
        let body = self.read_body(server, response).await?;
        self.keep(server, connection);
        let token = match (EtcdRefusal::of(&body), serde_json::from_slice(&body)) {
            (Some(refusal), _) if refusal.is_without_users() => {
                tracing::warn!(
                    "authentication is disabled in etcd: etcd_user is not used, and everyone who can reach etcd can change \
                     its content"
                );
                None
            }
            (Some(refusal), _) => {
                return Err(match self.handle_refusal(server, &None, refusal) {
                    RequestError::Refused(refusal) if refusal.remedy() == Remedy::None => {
                        let password = password.expose_secret();
                        let hint = if password.trim() == password {
                            ""
                        } else {
                            "; the password begins or ends with a space or a newline"
                        };
                        let why = refusal.message + hint;
                        RequestError::NotSent(format!("etcd refuses the login of {user}: {why}"))
                    }
                    RequestError::Unknown(why) => RequestError::NotSent(why),
                    other @ (RequestError::NotSent(_) | RequestError::Refused(_)) => other,
                });
            }
            (None, Ok(Authenticated { token })) => Some(Arc::new(SecretString::from(token))),
            (None, Err(_)) => {
                return Err(RequestError::NotSent(
                    self.handle_unexpected_answer(server, status, &body),
                ));
            }
        };
        *lock(&self.token) = Some(token.clone());
        Ok(token)
    }

    /// Sends a request to the first server that accepts it.
    async fn send(
        &self,
        path: &str,
        body: &Value,
        token: &LoginToken,
        may_reuse: bool,
    ) -> Result<(usize, EtcdConnection, Response<Incoming>), RequestError> {
        let body = Bytes::from(body.to_string());
        let mut why = "no etcd server is given".to_owned();
        for _ in 0..self.servers.len() {
            let server = self.current();
            let unanswered = UnansweredRequest::new(self, server);
            let mut kept = if may_reuse { self.reuse(server) } else { None };
            loop {
                let is_kept = kept.is_some();
                let mut connection = match kept.take() {
                    Some(connection) => connection,
                    None => match self.connect(server).await {
                        Ok(connection) => connection,
                        Err(error) => {
                            why = format!("etcd at {}: {error}", self.servers[server]);
                            break;
                        }
                    },
                };
                let request = self.request(server, path, body.clone(), token);
                match connection.try_send_request(request).await {
                    Ok(response) => {
                        unanswered.mark_answered();
                        return Ok((server, connection, response));
                    }
                    // The request is returned if nothing was sent: a kept connection was already closed.
                    Err(mut error) => {
                        if error.take_message().is_some() {
                            why = format!("etcd at {} closed the connection", self.servers[server]);
                            if is_kept {
                                continue;
                            }
                            break;
                        }
                        let error = error.into_error();
                        let name = &self.servers[server];
                        // The server closes the connection before it reads a request.
                        let refusal =
                            |tls: &Outgoing| tls.explain(dial::host(&self.servers[server]), &error);
                        if let Some(refusal) = self.tls.as_ref().and_then(refusal) {
                            why = format!("etcd at {name}: {refusal}");
                            break;
                        }
                        return Err(RequestError::Unknown(format!(
                            "etcd at {name} did not answer: {error}"
                        )));
                    }
                }
            }
        }
        Err(RequestError::NotSent(why))
    }

    fn request(
        &self,
        server: usize,
        path: &str,
        body: Bytes,
        token: &LoginToken,
    ) -> Request<Full<Bytes>> {
        let mut request = Request::post(path)
            .header(HOST, &self.servers[server].addr)
            .header(CONTENT_TYPE, "application/json")
            // Without this header, etcd uses the name in its own certificate as the user of a request that has no login.
            .header(ACCEPT, "application/json")
            // Without this header, a server that has lost the others answers with old data.
            .header("Grpc-Metadata-hasleader", "true");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token.expose_secret());
        }
        request.body(Full::new(body)).unwrap_or_else(|_| Request::new(Full::new(Bytes::new())))
    }

    async fn connect(&self, server: usize) -> Result<EtcdConnection, String> {
        let addr = &self.servers[server];
        let stream = dial::connect(addr, &self.names, CONNECT_TIMEOUT).await?;
        let stream = match &self.tls {
            None => Either::Left(stream),
            Some(tls) => Either::Right(dial::encrypt(addr, stream, tls, CONNECT_TIMEOUT).await?),
        };
        let (connection, drive) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        tokio::spawn(async move {
            // The task that waits for an answer notices the end of the connection.
            let _ = drive.await;
        });
        Ok(connection)
    }

    fn reuse(&self, server: usize) -> Option<EtcdConnection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(of, connection)| *of == server && !connection.is_closed());
        let ready = idle.iter().position(|(_, connection)| connection.is_ready())?;
        Some(idle.swap_remove(ready).1)
    }

    fn keep(&self, server: usize, connection: EtcdConnection) {
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_MAX && !connection.is_closed() {
            idle.push((server, connection));
        }
    }

    /// The server for the next request.
    pub(super) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed) % self.servers.len().max(1)
    }

    /// Uses another server for the next request.
    fn switch_away_from(&self, server: usize) {
        let next = server.wrapping_add(1);
        let _ = self.current.compare_exchange(
            server,
            next % self.servers.len().max(1),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }
}

/// A request without an answer yet. If it fails or is given up, the next one goes to another server.
struct UnansweredRequest<'a> {
    http: &'a EtcdClient,
    server: Option<usize>,
}

impl<'a> UnansweredRequest<'a> {
    fn new(http: &'a EtcdClient, server: usize) -> Self {
        Self { http, server: Some(server) }
    }

    fn mark_answered(mut self) {
        self.server = None;
    }
}

impl Drop for UnansweredRequest<'_> {
    fn drop(&mut self) {
        if let Some(server) = self.server {
            self.http.switch_away_from(server);
        }
    }
}

#[cfg(test)]
mod tests;
