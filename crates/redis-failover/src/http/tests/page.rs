use axum::http::HeaderValue;
use axum::routing::get;

use super::*;

/// The relative addresses of files that a page names.
fn linked(html: &str) -> Vec<&str> {
    let after = |name: &str| html.split(name).skip(1).collect::<Vec<_>>();
    let links = [after(" href=\""), after(" src=\"")].concat();
    let links = links.into_iter().filter_map(|rest| rest.split('"').next());
    links.filter(|link| !link.starts_with('#')).collect()
}

async fn ask(router: axum::Router, request: Request<Body>) -> (StatusCode, HeaderMap, Vec<u8>) {
    let (head, body) = router.oneshot(request).await.expect("infallible").into_parts();
    let bytes = body.collect().await.expect("a body").to_bytes();
    (head.status, head.headers, bytes.to_vec())
}

fn wish(uri: &str) -> Request<Body> {
    Request::get(uri).body(Body::empty()).expect("a request")
}

#[tokio::test]
async fn the_page_names_only_files_that_are_served_with_it() {
    let rig = Rig::new(FakeLoop::Commits, &[]);
    let page = rig.get("/").await;
    assert_eq!(page.status, StatusCode::OK);
    assert_eq!(page.headers[header::CONTENT_TYPE], "text/html; charset=utf-8");
    assert_eq!(page.headers[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    assert_eq!(page.headers[header::X_FRAME_OPTIONS], "DENY");
    assert_eq!(page.headers[header::REFERRER_POLICY], "no-referrer");
    let policy = page.headers[header::CONTENT_SECURITY_POLICY].to_str().expect("a text");
    assert!(policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self';"));
    assert!(!policy.contains("unsafe"), "{policy}");

    let links = linked(&page.text);
    assert!(links.len() >= 3, "{links:?}");
    for link in links {
        let file = rig.get(&format!("/{link}")).await;
        assert_eq!(file.status, StatusCode::OK, "{link}");
        for line in file.text.lines().filter(|line| line.starts_with("import ")) {
            let name = line.rsplit("'./").next().and_then(|name| name.strip_suffix("';"));
            let name = name.expect("a relative address");
            let module = rig.get(&format!("/page/{name}")).await;
            assert_eq!(module.headers[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
        }
    }
}

/// Other methods and unknown paths get the API's 404 error.
#[tokio::test]
async fn only_reads_get_the_page() {
    let rig = Rig::new(FakeLoop::Commits, &[]);
    assert_eq!(rig.send("HEAD", "/", None, "").await.status, StatusCode::OK);
    for method in ["POST", "PUT", "DELETE", "OPTIONS"] {
        let message = rig.send(method, "/", None, "").await.error(404, "not_found");
        assert_eq!(message, "nothing is served at /");
    }
    for path in ["/page/../http.rs", "/page/page.rs", "/page/%2e%2e/page.rs", "//", "/index.html"] {
        rig.get(path).await.error(404, "not_found");
    }
}

#[tokio::test]
async fn a_file_that_the_browser_has_is_not_sent_again() {
    let rig = Rig::new(FakeLoop::Commits, &[]);
    let tag = rig.get("/page/app.js").await.headers[header::ETAG].clone();
    let again = async |tags: &str| {
        let mut request = wish("/page/app.js");
        let tags = HeaderValue::from_str(tags).expect("a header");
        request.headers_mut().insert(header::IF_NONE_MATCH, tags);
        let (status, _, body) = ask(router(rig.context.clone()), request).await;
        (status.as_u16(), body.is_empty())
    };
    let tag = tag.to_str().expect("a text");
    assert_eq!(again(tag).await, (304, true));
    assert_eq!(again(&format!("\"x\", W/{tag}")).await, (304, true));
    assert_eq!(again("\"x\"").await, (200, false));
}

#[tokio::test]
async fn a_host_can_serve_it_below_a_path_and_beside_a_page_of_its_own() {
    let rig = Rig::new(FakeLoop::Commits, &[]);
    let api = || router(rig.context.clone());
    let nested = axum::Router::new().nest("/redis", api());
    let (status, headers, _) = ask(nested.clone(), wish("/redis")).await;
    assert_eq!(status, StatusCode::TEMPORARY_REDIRECT);
    assert_eq!(headers[header::LOCATION], "./redis/page/");
    let (status, _, page) = ask(nested.clone(), wish("/redis/page/")).await;
    assert_eq!(status, StatusCode::OK);
    for link in linked(&String::from_utf8(page).expect("UTF-8")) {
        let status = ask(nested.clone(), wish(&format!("/redis/page/{link}"))).await.0;
        assert_eq!(status, StatusCode::OK, "{link}");
    }
    let merged = axum::Router::new().route("/", get(async || "mine")).merge(api());
    assert_eq!(ask(merged, wish("/")).await.2, b"mine");
}
