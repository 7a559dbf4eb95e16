use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::auth::{Access, Peer};
use crate::config::Config;

/// The status and the challenge of the response to a request with this login.
async fn ask(rig: &Rig, (method, uri): (&str, &str), login: &str, peer: Peer) -> (u16, String) {
    let mut request = Request::builder().method(method).uri(uri).extension(peer);
    if !login.is_empty() {
        request = request.header(header::AUTHORIZATION, login);
    }
    let request = request.body(Body::empty()).expect("a request");
    let answer = router(rig.context.clone()).oneshot(request).await.expect("infallible");
    let challenge = answer.headers().get(header::WWW_AUTHENTICATE);
    let challenge = challenge.and_then(|value| value.to_str().ok()?.split(' ').next());
    (answer.status().as_u16(), challenge.unwrap_or_default().to_owned())
}

#[tokio::test]
async fn a_token_says_what_its_owner_may_do() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).expect("the directory is ours");
        Some(path)
    };
    let config = Config {
        operate_tokens_file: file("operate", "alice first"),
        read_tokens_file: file("read", "grafana second"),
        ..Config::default()
    };
    let mut rig = Rig::new(FakeLoop::Commits, &[("cache", "127.0.0.1:1")]);
    rig.context = rig.context.with_access(Access::new(&config));
    let basic = |login: &str| format!("Basic {}", STANDARD.encode(login));
    let (read, page) = (("GET", "/v1/groups"), ("GET", "/"));
    let change = ("POST", "/v1/groups/cache/switchover");
    for (asked, login, status) in [
        (read, "", 401),
        (page, "", 401),
        (change, "", 401),
        (read, "Bearer second", 200),
        (change, "Bearer second", 403),
        (read, "Bearer first", 200),
        (read, "Bearer third", 401),
        (page, &basic("grafana:second"), 200),
        (read, &basic("alice:second"), 401),
        (("GET", "/v1/health"), "", 200),
        (("GET", "/v1/live"), "Bearer third", 200),
        (("GET", "/v1/ready"), "", 200),
        (("OPTIONS", "/v1/instances/127.0.0.1:1/primary"), "", 503),
        (("GET", "/v1/nothing"), "", 401),
        (("TRACE", "/v1/health"), "", 405),
    ] {
        let (answered, challenge) = ask(&rig, asked, login, Peer::OF_HOST).await;
        assert_eq!(answered, status, "{asked:?} {login}");
        assert_eq!(challenge, if status == 401 { "Basic" } else { "" }, "{asked:?}");
    }
    assert!(rig.asked().is_empty(), "nobody who may has changed anything");
    // A Basic login is refused on a connection where others could read the password.
    let (status, challenge) = ask(&rig, read, &basic("alice:first"), Peer::REMOTE).await;
    assert_eq!((status, challenge.as_str()), (401, "Bearer"));
    assert_eq!(ask(&rig, read, "Bearer first", Peer::REMOTE).await.0, 200);

    ask(&rig, change, &basic("alice:first"), Peer::OF_HOST).await;
    let [event::Request::Switchover { by, .. }] = &rig.asked()[..] else { panic!("one change") };
    assert_eq!(by.as_deref(), Some("alice"));
}
