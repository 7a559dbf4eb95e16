//! The page for people: the document at `/`, and its files below `/page/`.
//!
//! The files are part of the program. They use relative addresses, so that a reverse proxy or a host program can serve
//! them below any path. The router finds them with its fallback and not with routes, because a host program may have
//! its own route at `/`.

use std::borrow::Cow;

use axum::body::Body;
use axum::extract::{OriginalUri, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use axum::response::IntoResponse;

struct File {
    path: &'static str,
    kind: &'static str,
    content: &'static [u8],
}

macro_rules! file {
    ($path:expr, $name:literal, $kind:literal) => {
        File { path: $path, kind: $kind, content: include_bytes!(concat!("page/", $name)) }
    };
}

macro_rules! style {
    ($name:literal) => {
        file!(concat!("/page/", $name), $name, "text/css; charset=utf-8")
    };
}

macro_rules! script {
    ($name:literal) => {
        file!(concat!("/page/", $name), $name, "text/javascript; charset=utf-8")
    };
}

const FILES: &[File] = &[
    file!("/", "index.html", "text/html; charset=utf-8"),
    file!("/page/icon.svg", "icon.svg", "image/svg+xml"),
    style!("style.css"),
    style!("views.css"),
    script!("add.js"),
    script!("api.js"),
    script!("app.js"),
    script!("dialog.js"),
    script!("dom.js"),
    script!("feed.js"),
    script!("group.js"),
    script!("groups.js"),
    script!("header.js"),
    script!("history.js"),
    script!("nodes.js"),
    script!("operate.js"),
    script!("replace.js"),
    script!("state.js"),
    script!("times.js"),
    script!("words.js"),
];

/// The page loads scripts and data only from this node, never interprets texts as markup, and cannot be embedded in
/// other pages, which could trick people into pressing its buttons.
const SECURITY: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
];

/// The file for a request, if there is one.
pub(super) fn find(request: &Request) -> Option<Response<Body>> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return None;
    }
    let path = request.uri().path();
    let mounted = request.extensions().get::<OriginalUri>().map_or(path, |uri| uri.path());
    if path == "/" && !mounted.ends_with('/') {
        return Some(redirect_with_slash(mounted));
    }
    let (file, content) = match path {
        "/page/" => (&FILES[0], Cow::Owned(index_among_files())),
        path => {
            let file = FILES.iter().find(|file| file.path == path)?;
            (file, Cow::Borrowed(file.content))
        }
    };
    Some(answer(file.kind, content, request.headers()))
}

/// Redirects to `page/` below the path, because the relative addresses need a final slash. A host program that serves
/// the router at `/redis` does not pass on `/redis/`.
fn redirect_with_slash(path: &str) -> Response<Body> {
    let last = path.rsplit('/').next().unwrap_or_default();
    let to = format!("./{last}/page/");
    (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, to)]).into_response()
}

/// The document for the address `/page/`, where the files have other relative addresses.
fn index_among_files() -> Vec<u8> {
    String::from_utf8_lossy(FILES[0].content).replace("=\"page/", "=\"").into_bytes()
}

fn answer(kind: &'static str, content: Cow<'static, [u8]>, headers: &HeaderMap) -> Response<Body> {
    let tag = format!("\"{:08x}\"", crc32fast::hash(&content));
    let known = headers.get_all(header::IF_NONE_MATCH).iter().any(|tags| {
        let tags = tags.to_str().unwrap_or_default().split(',');
        tags.map(str::trim).any(|known| known.trim_start_matches("W/") == tag)
    });
    let mut response = if known {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        ([(header::CONTENT_TYPE, kind)], content).into_response()
    };
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::try_from(tag) {
        headers.insert(header::ETAG, tag);
    }
    // The next release may use the same addresses.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    for (name, value) in SECURITY {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
