//! Authenticates and authorizes requests.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, Response, header};
use axum::middleware::Next;
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::reply::{ErrorCode, Problem};
use crate::auth::{Access, Caller, Peer, Rights};

/// The challenge that makes browsers show a login prompt.
const BASIC: &str = "Basic realm=\"redis-failover\", charset=\"UTF-8\"";
/// The challenge on connections where others could read a password.
const BEARER: &str = "Bearer realm=\"redis-failover\"";

/// The login in a request.
enum PresentedLogin {
    Token(Vec<u8>),
    /// A name and its token, as browsers send them.
    Basic(String, Vec<u8>),
}

/// Passes on allowed requests. The client's login is in the extensions of the request then.
pub(super) async fn guard(
    State(access): State<Access>,
    mut request: Request,
    next: Next,
) -> Response<Body> {
    // A host program that serves this router may have its own login, and use the same headers for it.
    let peer = request.extensions().get().copied().unwrap_or(Peer::OF_HOST);
    let given = request.headers().get(header::AUTHORIZATION).cloned();
    let caller = match identify(&access, peer, given).await {
        Ok(caller) => caller,
        Err(why) => return challenge(peer, why),
    };
    let (method, path) = (request.method(), request.uri().path());
    let needed = if is_read_only(method) { Rights::Read } else { Rights::All };
    let rights =
        caller.as_ref().map_or_else(|| access.anonymous_rights(peer), |caller| caller.rights);
    if rights < needed {
        return refuse(&access, peer, caller.as_ref(), needed);
    }
    if let Some(caller) = caller {
        if needed == Rights::All {
            tracing::info!("{} sends {method} {path}", caller.name);
        }
        request.extensions_mut().insert(caller);
    }
    next.run(request).await
}

/// Whether a request only reads.
pub(super) fn is_read_only(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// The name of the client, for the history.
pub(super) fn caller_name(request: &Request) -> Option<String> {
    request.extensions().get::<Caller>().map(|caller| caller.name.to_string())
}

/// The client that sends a request; `None` without a login.
async fn identify(
    access: &Access,
    peer: Peer,
    given: Option<HeaderValue>,
) -> Result<Option<Caller>, &'static str> {
    // Without tokens, the header is for a proxy in between.
    let Some(given) = given.filter(|_| access.has_tokens()) else { return Ok(None) };
    let caller = match parse_authorization(&given) {
        Some(PresentedLogin::Token(token)) => access.log_in(None, &token).await,
        Some(PresentedLogin::Basic(..)) if !peer.is_private => {
            return Err(
                "a name and a password are only accepted over TLS and from this host; send \
                        Authorization: Bearer TOKEN, or use https://",
            );
        }
        Some(PresentedLogin::Basic(name, token)) => access.log_in(Some(&name), &token).await,
        None => return Err("the header Authorization is neither Bearer TOKEN nor Basic"),
    };
    caller.map(Some).ok_or("this token is not valid here")
}

fn parse_authorization(header: &HeaderValue) -> Option<PresentedLogin> {
    let (scheme, value) = header.to_str().ok()?.trim().split_once(' ')?;
    let value = value.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(PresentedLogin::Token(value.as_bytes().to_vec()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let login = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    let (name, token) = login.split_once(':')?;
    Some(PresentedLogin::Basic(name.to_owned(), token.as_bytes().to_vec()))
}

/// The answer that asks for a login.
fn challenge(peer: Peer, why: impl Into<String>) -> Response<Body> {
    let mut response = Problem::new(ErrorCode::Unauthorized, why).into_response();
    let scheme = HeaderValue::from_static(if peer.is_private { BASIC } else { BEARER });
    response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
    response
}

fn refuse(access: &Access, peer: Peer, caller: Option<&Caller>, needed: Rights) -> Response<Body> {
    let forbidden = |why: String| Problem::new(ErrorCode::Forbidden, why).into_response();
    match caller {
        Some(caller) => forbidden(format!(
            "{} may only read; a change needs a token of operate_tokens_file; nothing was done",
            caller.name
        )),
        None if !access.has_tokens() => forbidden(
            "a client certificate allows only reading; set operate_tokens_file on the node, and send \
             a token; nothing was done"
                .to_owned(),
        ),
        None => {
            let files = match needed {
                Rights::All => "operate_tokens_file",
                Rights::Read | Rights::None => "read_tokens_file or operate_tokens_file",
            };
            challenge(peer, format!("log in with a token of {files}; nothing was done"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_read_as_clients_write_it() {
        let read =
            |text: &str| match parse_authorization(&HeaderValue::from_str(text).expect("a header"))
            {
                Some(PresentedLogin::Token(token)) => {
                    format!("token {}", String::from_utf8_lossy(&token))
                }
                Some(PresentedLogin::Basic(name, token)) => {
                    format!("{name} {}", String::from_utf8_lossy(&token))
                }
                None => "nothing".to_owned(),
            };
        assert_eq!(read("Bearer abc"), "token abc");
        assert_eq!(read("bearer  abc "), "token abc");
        assert_eq!(read(&format!("Basic {}", STANDARD.encode("alice:a:b"))), "alice a:b");
        for wrong in
            ["abc", "Basic ???", "Digest abc", "", &format!("Basic {}", STANDARD.encode("x"))]
        {
            assert_eq!(read(wrong), "nothing", "{wrong}");
        }
    }
}
