use std::time::Duration;

use failover_core::notice::{Notice, What};
use tokio::sync::broadcast;

use super::*;

/// The next event and its data, skipping keep-alives.
async fn next(body: &mut Body) -> (String, Value) {
    loop {
        let frame = body.frame().await.expect("it goes on").expect("it can be read");
        let text = String::from_utf8(frame.into_data().expect("data").to_vec()).expect("UTF-8");
        let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
        if let (Some(event), Some(data)) = (field("event: "), field("data: ")) {
            return (event.to_owned(), serde_json::from_str(data).expect("JSON"));
        }
    }
}

#[tokio::test]
async fn changes_without_a_notice_are_sent_to_clients_that_ask_for_updates() {
    let mut rig = Rig::new(FakeLoop::Commits, &[("a", "127.0.0.1:1"), ("b", "127.0.0.1:2")]);
    let (notices, _) = broadcast::channel(8);
    rig.context = rig.context.with_notices(notices.clone());
    rig.context.limits.updates_every = Duration::from_millis(10);
    let open = async |uri| {
        let request = Request::get(uri).body(Body::empty()).expect("a request");
        router(rig.context.clone()).oneshot(request).await.expect("infallible").into_body()
    };
    let mut all = open("/v1/events?updates=true").await;
    // An empty name means all groups.
    let mut told = open("/v1/events?group=").await;
    for body in [&mut all, &mut told] {
        let (event, data) = next(body).await;
        assert_eq!((&*event, data["groups"].as_array().map(Vec::len)), ("snapshot", Some(2)));
    }

    let worse = GroupView { severity: Severity::Warning, ..group("b", "127.0.0.1:2") };
    rig.published.publish([(worse.name.clone(), Some(worse))]);
    let (event, data) = next(&mut all).await;
    assert_eq!((&*event, data["groups"].as_array().map(Vec::len)), ("update", Some(1)));
    assert_eq!(
        (&data["groups"][0]["name"], &data["groups"][0]["severity"]),
        (&json!("b"), &json!("warning"))
    );

    let (at, sentence) = (Time::from_millis(1), "it was resumed".to_owned());
    let group = GroupName::new("a").expect("a name");
    notices.send(Notice { at, group, what: What::Resumed, sentence }).expect("they listen");
    for body in [&mut all, &mut told] {
        let (event, data) = next(body).await;
        assert_eq!((&*event, &data["sentence"]), ("change", &json!("it was resumed")));
    }
}

#[tokio::test]
async fn notices_of_other_groups_do_not_delay_the_keepalive() {
    let mut rig = Rig::new(FakeLoop::Commits, &[("a", "127.0.0.1:1"), ("b", "127.0.0.1:2")]);
    let (notices, _) = broadcast::channel(1024);
    rig.context = rig.context.with_notices(notices.clone());
    rig.context.limits.keepalive_after = Duration::from_millis(500);
    let request = Request::get("/v1/events?group=a").body(Body::empty()).expect("a request");
    let response = router(rig.context).oneshot(request).await.expect("infallible");
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let mut body = response.into_body();
    assert_eq!(next(&mut body).await.0, "snapshot");
    let others = async {
        for _ in 0..500 {
            let (at, group) = (Time::ZERO, GroupName::new("b").expect("a name"));
            let notice = Notice { at, group, what: What::Resumed, sentence: String::new() };
            notices.send(notice).expect("it listens");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        frame = body.frame() => {
            let data = frame.expect("it goes on").expect("it can be read").into_data();
            assert_eq!(data.expect("data"), ":\n\n");
        }
        () = others => panic!("there was no keep-alive"),
    }
}
