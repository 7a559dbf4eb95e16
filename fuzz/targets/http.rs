//! Bodies and queries of HTTP requests to a whole node, so that extreme values also reach its decisions.
//!
//! Each line of the input is a request: a letter that chooses one of [`CALLS`], then the body or the query.

#![no_main]

use std::net::TcpListener;
use std::sync::LazyLock;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use redis_failover::Guard;
use redis_failover::config::{Config, GroupConfig};
use tower::ServiceExt as _;

/// None of them adds a server, because the node would connect to any address in the input.
const CALLS: [(&str, &str); 11] = [
    ("POST", "/v1/groups/cache/switchover"),
    ("POST", "/v1/groups/cache/failover"),
    ("POST", "/v1/groups/cache/pause"),
    ("POST", "/v1/groups/cache/resume"),
    ("PUT", "/v1/groups/cache/rules/MASTER"),
    ("PATCH", "/v1/groups/cache/settings"),
    ("POST", "/v1/cluster/members"),
    ("POST", "/v1/pause"),
    ("DELETE", "/master"),
    ("GET", "/v1/history"),
    ("GET", "/v1/groups"),
];
const REQUESTS_MAX: usize = 8;

/// A master that never answers.
static MASTER: LazyLock<TcpListener> =
    LazyLock::new(|| TcpListener::bind("127.0.0.1:0").expect("a free port"));

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build().expect("a runtime").block_on(send_all(input));
});

async fn send_all(input: &[u8]) {
    let master = MASTER.local_addr().expect("it listens").to_string();
    let groups = vec![GroupConfig::new("cache", master.parse().expect("an address"))];
    let config = Config { addr: None, groups, ..Config::default() };
    let guard = Guard::builder(config).start().await.expect("the node starts");
    let router = guard.router();
    for line in input.split(|byte| *byte == b'\n').take(REQUESTS_MAX) {
        let Some(request) = request(line, &master) else { continue };
        let Ok(answer) = router.clone().oneshot(request).await;
        assert_ne!(answer.status(), StatusCode::INTERNAL_SERVER_ERROR);
    }
    guard.stop().await;
}

fn request(line: &[u8], master: &str) -> Option<Request<Body>> {
    let (letter, text) = line.split_first()?;
    let (method, path) = *CALLS.get(usize::from(letter.wrapping_sub(b'a')))?;
    let request = Request::builder().method(method);
    if method == "GET" {
        return request.uri([path.as_bytes(), b"?", text].concat()).body(Body::empty()).ok();
    }
    let is_json = text.starts_with(b"{");
    let kind = if is_json { "application/json" } else { "application/x-www-form-urlencoded" };
    let request = request.uri(path.replace("MASTER", master)).header("content-type", kind);
    request.body(Body::from(text.to_vec())).ok()
}
