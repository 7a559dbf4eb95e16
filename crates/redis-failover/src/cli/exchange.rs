//! Sends one request to one node. An error says whether the request may have arrived.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use socket2::{SockRef, TcpKeepalive};
use tokio::time::timeout;

use super::login::NodeLogin;
use crate::http_addr::HttpAddr;
use crate::resolve::{LastAnswers, connect_any};

/// The reason if nothing listens at the address of a node.
pub(super) const REFUSED: &str = "connection refused";
/// Maximum time to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Notices within four seconds that a host is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(1))
    .with_interval(Duration::from_secs(1))
    .with_retries(3);
/// Maximum time to read the body of an answer.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of an answer in bytes. A list of ten thousand groups with one replica each takes about a third of it.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A node, and how it is reached.
pub(super) struct Recipient<'a> {
    pub(super) node: &'a HttpAddr,
    pub(super) login: &'a NodeLogin,
    pub(super) names: &'a LastAnswers,
    pub(super) has_keepalive: bool,
}

/// Why there is no answer.
pub(super) enum NoAnswer {
    /// The node did not receive the request.
    NotSent(String),
    /// The node may have received the request, and may still carry it out.
    Unknown(String),
}

/// Waits for the answer to a change, or for Ctrl-C. After Ctrl-C the outcome is unknown: the change may continue.
pub(super) async fn until_ctrl_c<T>(
    answer: impl Future<Output = Result<T, NoAnswer>>,
) -> Result<T, NoAnswer> {
    tokio::select! {
        answer = answer => answer,
        _ = tokio::signal::ctrl_c() => {
            Err(NoAnswer::Unknown("the wait was interrupted".to_owned()))
        }
    }
}

/// Sends a request to a node, and returns the whole answer.
pub(super) async fn exchange(
    node: Recipient<'_>,
    method: &Method,
    path: &str,
    body: Option<&Value>,
    limit: Duration,
) -> Result<(StatusCode, Bytes), NoAnswer> {
    let response = send(node, method, path, body, limit).await?;
    let status = response.status();
    let rest = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect();
    match timeout(BODY_TIMEOUT, rest).await {
        Ok(Ok(body)) => Ok((status, body.to_bytes())),
        Ok(Err(error)) => Err(NoAnswer::Unknown(format!("its answer was cut off ({error})"))),
        Err(_) => Err(NoAnswer::Unknown("its answer did not end".to_owned())),
    }
}

/// Sends a request on a connection of its own, and returns when the answer begins.
pub(super) async fn send(
    Recipient { node, login, names, has_keepalive }: Recipient<'_>,
    method: &Method,
    path: &str,
    body: Option<&Value>,
    limit: Duration,
) -> Result<Response<Incoming>, NoAnswer> {
    let sockets = names.resolve(&node.addr.to_string()).await;
    let sockets = sockets.map_err(|error| NoAnswer::NotSent(error.to_string()))?;
    let connect = async {
        let stream = connect_any(sockets).await.map_err(|error| {
            let refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
            if refused { REFUSED.to_owned() } else { error.to_string() }
        })?;
        if has_keepalive {
            // The connection is usable without it.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
        }
        login.handshake(node, stream).await
    };
    let connect_limit = limit.min(CONNECT_TIMEOUT);
    let stream = match timeout(connect_limit, connect).await {
        Ok(stream) => stream.map_err(NoAnswer::NotSent)?,
        Err(_) => {
            let seconds = connect_limit.as_secs();
            return Err(NoAnswer::NotSent(format!("no connection within {seconds} s")));
        }
    };
    let not_sent = |error: hyper::Error| NoAnswer::NotSent(error.to_string());
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(not_sent)?;
    // The task ends after the response, or when the request is dropped.
    tokio::spawn(connection);
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, node.addr.to_string())
        .header(ACCEPT, "application/json");
    if let Some(login) = login.header() {
        request = request.header(AUTHORIZATION, login);
    }
    if body.is_some() {
        request = request.header(CONTENT_TYPE, "application/json");
    }
    let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
    let request = request
        .body(Full::new(body))
        .map_err(|error| NoAnswer::NotSent(format!("the request cannot be written: {error}")))?;
    match timeout(limit, sender.send_request(request)).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) if error.is_parse() => {
            Err(NoAnswer::NotSent("it does not answer in HTTP".to_owned()))
        }
        // Redis does this to clients that speak HTTP.
        Ok(Err(error)) => Err(match login.refusal(node, &error) {
            Some(why) => NoAnswer::NotSent(why),
            None => NoAnswer::Unknown(
                "it closed the connection, and does not answer in HTTP".to_owned(),
            ),
        }),
        Err(_) => Err(NoAnswer::Unknown(format!("it did not answer within {} s", limit.as_secs()))),
    }
}
