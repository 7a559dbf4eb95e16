//! Which web pages may send changes from a browser.
//!
//! Every page that is open in an operator's browser can send requests to this node. The browser adds the origin of the
//! page (`Origin`); programs do not. Only the page of this node is accepted. The owner of a host name can point it at
//! this node, so a name is not sufficient: the origin must be an IP address or a configured name.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, Response, Uri, header};
use axum::middleware::Next;
use axum::response::IntoResponse;

use super::login::is_read_only;
use super::reply::{ErrorCode, Problem};

/// Accepts requests from programs and from this node's page, and all read-only requests.
pub(super) async fn guard(
    State(names): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response<Body> {
    match check(request.method(), request.headers(), &names) {
        Ok(()) => next.run(request).await,
        Err(message) => Problem::new(ErrorCode::Refused, message).into_response(),
    }
}

fn check(method: &Method, headers: &HeaderMap, names: &[String]) -> Result<(), String> {
    if is_read_only(method) {
        return Ok(());
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let text = String::from_utf8_lossy(origin.as_bytes());
    let uri = text.parse::<Uri>().ok();
    let Some(origin) = uri.as_ref().and_then(Uri::authority) else {
        return Err(
            "this request comes from a page without an address; nothing was done".to_owned()
        );
    };
    if names.iter().any(|name| name.eq_ignore_ascii_case(origin.host())) {
        return Ok(());
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let is_own =
        host.and_then(|host| host.parse::<Authority>().ok()).is_some_and(|host| host == *origin);
    if is_own && is_ip_or_localhost(origin.host()) {
        return Ok(());
    }
    Err(format!(
        "this request comes from a page of {origin}, which is not known to be this node; nothing was done: open the page by \
         the address of the node, or add {} to http_names",
        origin.host()
    ))
}

/// Whether a third party cannot control which address this host resolves to.
fn is_ip_or_localhost(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_from_pages_of_another_origin_are_refused() {
        let names = ["redis.example".to_owned()];
        let asked = |method: Method, origin: Option<&str>, host: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, host.parse().expect("a value"));
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().expect("a value"));
            }
            check(&method, &headers, &names)
        };
        for (origin, host) in [
            (None, "anything.example"),
            (Some("http://10.0.0.1:11000"), "10.0.0.1:11000"),
            (Some("http://[::1]:11000"), "[::1]:11000"),
            (Some("http://localhost:11000"), "localhost:11000"),
            // A reverse proxy serves the page under another name.
            (Some("https://Redis.example"), "10.0.0.1:11000"),
        ] {
            assert_eq!(asked(Method::POST, origin, host), Ok(()), "{origin:?}");
        }
        for (origin, host) in [
            ("http://evil.example", "10.0.0.1:11000"),
            ("http://10.0.0.1", "10.0.0.1:11000"),
            // The owner of the name points it at this node.
            ("http://evil.example:11000", "evil.example:11000"),
            ("null", "10.0.0.1:11000"),
        ] {
            for method in [Method::POST, Method::PUT, Method::DELETE, Method::PATCH] {
                let refused = asked(method, Some(origin), host);
                assert!(refused.expect_err(origin).contains("nothing was done"));
            }
            assert_eq!(asked(Method::GET, Some(origin), host), Ok(()));
        }
    }
}
