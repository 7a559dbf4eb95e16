//! Holds the HTTP connections, with limits for their number and time.
//!
//! The server of axum would wait for ever for a client that sends or reads nothing.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutStream;

use super::{ApiState, HEAD_BYTES_MAX, Limits, router};
use crate::auth::Peer;
use crate::listen::{IncomingConnection, Listener};

/// A new connection that is chosen for closing still has this much time to send its first request.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_millis(100);

/// The answer for clients without TLS at a port with TLS.
static WITHOUT_TLS: LazyLock<String> = LazyLock::new(|| {
    let body = r#"{"error":{"code":"bad_request","message":"this port requires TLS: use https://","leader":null}}"#;
    let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close";
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
});

/// Serves until `shutdown` completes. Then it accepts no more connections, lets running requests end within
/// [`Limits::stop_timeout`], and closes the rest. Dropping the future closes everything at once.
pub(crate) async fn serve(
    listener: Listener,
    context: ApiState,
    shutdown: impl Future<Output = ()>,
) {
    let limits = context.limits;
    let published = Arc::clone(&context.published);
    let router = router(context);
    let mut connections = JoinSet::new();
    let mut clients: Vec<Arc<HttpClient>> = Vec::new();
    let uses = Arc::new(AtomicU64::new(0));
    let mut failures = 0;
    let mut shutdown = pin!(shutdown);
    loop {
        tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => {}
            // Accepts one connection more than there is room for, to notice that a client is waiting.
            arrival = listener.accept("HTTP", &mut failures), if connections.len() <= limits.connections_max => {
                clients.retain(|client| Arc::strong_count(client) > 1);
                if connections.len() == limits.connections_max {
                    close_least_recently_used(&clients);
                }
                let client = Arc::new(HttpClient::new(Arc::clone(&uses)));
                clients.push(Arc::clone(&client));
                let (router, counted) = (router.clone(), Arc::clone(&published.connections().http));
                connections.spawn(async move {
                    let _counted = counted;
                    serve_connection(arrival, router, client, limits).await;
                });
            }
        }
    }
    drop(listener);
    clients.iter().for_each(|client| client.close.notify_one());
    let ended = async { while connections.join_next().await.is_some() {} };
    if timeout(limits.stop_timeout, ended).await.is_err() {
        connections.shutdown().await;
    }
}

/// A connection, with what is needed to choose the one to close.
struct HttpClient {
    /// A counter that all connections share.
    uses: Arc<AtomicU64>,
    last_use: AtomicU64,
    has_asked: AtomicBool,
    is_busy: AtomicBool,
    close: Notify,
}

impl HttpClient {
    fn new(uses: Arc<AtomicU64>) -> Self {
        let last_use = AtomicU64::new(uses.fetch_add(1, Ordering::Relaxed));
        let (has_asked, is_busy) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { uses, last_use, has_asked, is_busy, close: Notify::new() }
    }

    fn begin_request(&self) {
        self.last_use.store(self.uses.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
        self.has_asked.store(true, Ordering::Relaxed);
        self.is_busy.store(true, Ordering::Relaxed);
    }

    /// A stream is in use all the time. Choosing it for closing would make no room, because its answer never ends.
    fn begin_stream(&self) {
        self.last_use.store(u64::MAX, Ordering::Relaxed);
    }

    fn end_request(&self) {
        self.is_busy.store(false, Ordering::Relaxed);
    }
}

/// Closes the connection that was not used for the longest time. Many clients keep a connection and rarely use it.
fn close_least_recently_used(clients: &[Arc<HttpClient>]) {
    let order = |client: &&Arc<HttpClient>| {
        (client.is_busy.load(Ordering::Relaxed), client.last_use.load(Ordering::Relaxed))
    };
    if let Some(client) = clients.iter().min_by_key(order) {
        client.close.notify_one();
    }
}

/// Serves one connection. Errors are ignored: they mean that the client has gone, was too slow, or does not speak HTTP.
async fn serve_connection(
    arrival: IncomingConnection,
    router: Router,
    client: Arc<HttpClient>,
    limits: Limits,
) {
    let mut first_request_within = pin!(sleep(FIRST_REQUEST_WITHIN));
    let stream = tokio::select! {
        stream = arrival.handshake(&WITHOUT_TLS) => stream,
        () = async {
            client.close.notified().await;
            // Restores the notification, because the code after the handshake waits for it, too.
            client.close.notify_one();
            first_request_within.as_mut().await;
        } => return,
    };
    let Ok(stream) = stream else { return };
    let peer = Peer::of(&stream);
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(limits.write_timeout));
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        client.begin_request();
        let answer = router.call(request);
        async {
            let answer = answer.await;
            // A stream of events continues while the client reads it.
            let goes_on = |answer: &Response<Body>| {
                answer.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream")
            };
            if answer.as_ref().is_ok_and(goes_on) {
                client.begin_stream();
            } else {
                client.end_request();
            }
            answer
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(Box::pin(stream)), service);
    let mut connection = pin!(connection);
    tokio::select! {
        _ = &mut connection => return,
        () = client.close.notified() => {}
    }
    // hyper closes a connection after an answer. Without a request there is none yet, but one may be arriving.
    if !client.has_asked.load(Ordering::Relaxed) {
        tokio::select! {
            // Data that have arrived are read before the time limit applies.
            biased;
            _ = &mut connection => return,
            () = &mut first_request_within => {}
        }
    }
    if client.has_asked.load(Ordering::Relaxed) {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}
