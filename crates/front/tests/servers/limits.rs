//! The limits of time and memory, and servers or clients that behave unexpectedly.

use std::time::Duration;

use failover_front::{Role, Route, Settings};
use tokio::time::{Instant, sleep};

use crate::rig::{Rig, wait_for_blocked};

const HOLD_MAX: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_blocked_client_that_goes_away_takes_no_element() {
    let rig = Rig::start(Settings::default()).await;
    let mut worker = rig.client().await;
    worker.send("BLPOP jobs 0").await;
    wait_for_blocked(&rig.master, 1).await;
    drop(worker);
    wait_for_blocked(&rig.master, 0).await;
    rig.master.ask("RPUSH jobs one").await;
    // A client that has only closed its sending side still gets its replies.
    let mut worker = rig.client().await;
    worker.send("BLPOP jobs 0").await;
    worker.end().await;
    worker.expect("*2 $4 jobs $3 one").await;
}

#[tokio::test]
async fn a_host_may_ask_for_an_endless_wait() {
    let mut rig = Rig::start(Settings { hold_max: Duration::MAX, ..Settings::default() }).await;
    let mut client = rig.client().await;
    assert_eq!(client.ask("INCR a").await, ":1");
    rig.pause().await;
    client.send("INCR a").await;
    rig.switch_over().await;
    client.expect(":2").await;
}

#[tokio::test]
async fn time_with_a_server_does_not_count_as_waiting_for_one() {
    let mut rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    let (mut worker, mut listener, mut open) =
        (rig.client().await, rig.client().await, rig.client().await);
    worker.send("BLPOP jobs 0").await;
    listener.send("SUBSCRIBE news").await;
    listener.expect("*3 $9 subscribe $4 news :1").await;
    open.send("MULTI|INCR a").await;
    open.expect("+OK +QUEUED").await;
    for _ in 0..3 {
        wait_for_blocked(&rig.master, 1).await;
        sleep(HOLD_MAX).await;
        rig.pause().await;
        rig.switch_over().await;
    }
    rig.master.ask("RPUSH jobs one").await;
    worker.expect("*2 $4 jobs $3 one").await;
    listener.send("PING").await;
    listener.expect("*2 $4 pong").await;
    open.send("EXEC").await;
    open.expect("*1 :1").await;
}

#[tokio::test]
async fn a_request_does_not_inherit_the_deadline_of_an_unknown_write() {
    let mut rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    let (mut later, mut pipelined) = (rig.client().await, rig.client().await);
    rig.pause_unannounced().await;
    later.send("INCR a").await;
    pipelined.send("INCR a|EXISTS rig").await;
    wait_for_blocked(&rig.master, 2).await;
    rig.master.suspend();
    sleep(HOLD_MAX).await;
    rig.master.kill();
    later.expect("-UNKNOWN").await;
    later.send("INCR a").await;
    rig.fail_over().await;
    later.expect(":1").await;
    pipelined.expect("-UNKNOWN :1").await;
}

#[tokio::test]
async fn a_transaction_that_no_server_accepts_ends_its_connection() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    rig.route.send_replace(Route::to_master(&rig.replica.addr));
    let mut client = rig.client().await;
    assert_eq!(client.ask("MULTI|SET a 1|EXEC").await, "+OK");
    assert_eq!(client.line().await, "");
}

#[tokio::test]
async fn nothing_is_written_to_another_database() {
    let mut rig = Rig::start(Settings::default()).await;
    assert_eq!(rig.replica.ask("ACL SETUSER default -select").await, "+OK");
    let mut client = rig.client().await;
    assert_eq!(client.ask("SELECT 3").await, "+OK");
    rig.pause().await;
    rig.switch_over().await;
    assert_eq!(client.ask("SET a 1").await, "");
    assert_eq!(rig.master.ask("EXISTS a").await, ":0");
}

#[tokio::test]
async fn an_error_of_a_script_is_not_taken_for_a_refusal() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    let mut client = rig.client().await;
    client.send(r"EVAL redis.call('incr','a');return{err='LOADING\32cache'} 0|INCR a").await;
    client.expect("-LOADING :2").await;
}

#[tokio::test]
async fn readers_skip_a_dead_replica() {
    let rig = Rig::start(Settings { role: Role::Replica, ..Settings::default() }).await;
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let replicas = [dead.local_addr().unwrap().to_string(), rig.replica.addr.clone()];
    rig.route.send_modify(|route| route.replicas = replicas.map(Into::into).into());
    assert_eq!(rig.client().await.ask("PING").await, "+PONG");
}

#[tokio::test]
async fn a_long_write_is_refused_at_an_address_for_reads() {
    let rig = Rig::start(Settings { role: Role::PreferReplica, ..Settings::default() }).await;
    let mut client = rig.client().await;
    client.send(&format!("MSET{}|PING", " key value".repeat(30_000))).await;
    client.expect("-READONLY +PONG").await;
}

#[tokio::test]
async fn every_tracked_prefix_outlasts_a_change() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send("CLIENT TRACKING ON BCAST PREFIX a|CLIENT TRACKING ON BCAST PREFIX b").await;
    client.expect("+OK +OK").await;
    rig.pause().await;
    rig.switch_over().await;
    client.send("CLIENT TRACKINGINFO").await;
    client.expect("*6 $5 flags *2 $2 on $5 bcast $8 redirect :0 $8 prefixes *2 $1 a $1 b").await;
}

#[tokio::test]
async fn a_web_page_cannot_send_commands_in_the_body_of_a_request() {
    let rig = Rig::start(Settings::default()).await;
    for head in ["POST / HTTP/1.1\r\n", "PUT / HTTP/1.1\r\nhost: localhost\r\n"] {
        let mut browser = rig.client().await;
        browser.send_bytes(head.as_bytes()).await;
        assert_eq!(browser.line().await, "", "{head:?} ends the connection");
    }
}

#[tokio::test]
async fn requests_that_cannot_be_counted_do_not_wait_for_ever() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    rig.route.send_replace(Route::default());
    assert_eq!(rig.client().await.ask("MONITOR").await, "");
}

#[tokio::test]
async fn a_request_that_gave_up_frees_its_memory() {
    let settings = Settings { hold_max: HOLD_MAX, hold_bytes_max: 1000, ..Settings::default() };
    let rig = Rig::start(settings).await;
    let write = format!("SET a {}", "x".repeat(600));
    rig.route.send_replace(Route::default());
    for client in &mut [rig.client().await, rig.client().await] {
        let reply = client.ask(&write).await;
        assert!(reply.contains("within hold_max_ms"), "{reply}");
    }
}

#[tokio::test]
async fn a_request_that_need_not_wait_needs_no_room() {
    let rig = Rig::start(Settings { hold_bytes_max: 10, ..Settings::default() }).await;
    assert_eq!(rig.client().await.ask("SET key value").await, "+OK");
}

#[tokio::test]
async fn a_read_that_ends_each_connection_is_repeated_with_growing_pauses() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    rig.master.ask("SETRANGE large 3000000 x").await;
    let mut direct = rig.master.client().await;
    direct.send_bytes(b"CONFIG SET client-output-buffer-limit 'normal 1mb 0 0'\r\n").await;
    direct.expect("+OK").await;
    assert!(rig.client().await.ask("GET large").await.starts_with("-TRYAGAIN"));
    direct.send("INFO commandstats").await;
    let calls: u32 = loop {
        if let Some(counts) = direct.line().await.strip_prefix("cmdstat_get:calls=") {
            break counts.split(',').next().unwrap().parse().unwrap();
        }
    };
    assert!(calls < 15, "{calls}");
}

#[tokio::test]
async fn a_transaction_that_its_server_would_abort_is_not_committed_by_the_next() {
    let mut rig = Rig::start(Settings::default()).await;
    let (mut watching, mut rejected) = (rig.client().await, rig.client().await);
    watching.send("WATCH a|DISCARD").await;
    watching.expect("+OK -ERR").await;
    assert_eq!(rig.master.ask("INCR a").await, ":1");
    assert_eq!(rig.master.ask("ACL SETUSER default -decr").await, "+OK");
    rejected.send("MULTI|INCR b|DECR c").await;
    rejected.expect("+OK +QUEUED -NOPERM").await;
    rig.pause().await;
    rig.switch_over().await;
    watching.send("MULTI|INCR a|EXEC").await;
    watching.expect("+OK +QUEUED *-1").await;
    assert_eq!(rejected.line().await, "");
}

#[tokio::test]
async fn a_key_that_is_to_be_cached_is_tracked_by_the_server_that_reads_it() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send("HELLO 3|CLIENT TRACKING ON OPTIN").await;
    while client.line().await != "+OK" {}
    for _ in 0..3 {
        assert_eq!(client.ask("CLIENT CACHING YES").await, "+OK");
        rig.pause().await;
        rig.switch_over().await;
        client.expect(">2 $10 invalidate _").await;
        client.send("MULTI|STRLEN a|EXEC").await;
        client.expect("+OK +QUEUED *1").await;
        client.line().await;
        rig.master.ask("INCR a").await;
        client.expect(">2 $10 invalidate *1 $1 a").await;
    }
}

#[tokio::test]
async fn a_change_that_never_ends_holds_writes_once_for_all_clients() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    for (first, second) in [(":1", ":2"), (":3", ":4")] {
        // No client is connected between the two changes.
        rig.route.send_modify(|route| route.is_changing = false);
        rig.route.send_modify(|route| route.is_changing = true);
        for (expected, is_held) in [(first, true), (second, false)] {
            let (mut client, begun) = (rig.client().await, Instant::now());
            assert_eq!(client.ask("INCR a").await, expected);
            assert_eq!(begun.elapsed() >= HOLD_MAX, is_held, "{expected}");
            assert_eq!(client.ask("QUIT").await, "+OK");
        }
    }
}

#[tokio::test]
async fn after_the_hold_a_new_client_sends_no_write_to_a_master_that_hangs() {
    let rig = Rig::start(Settings { hold_max: HOLD_MAX, ..Settings::default() }).await;
    rig.master.suspend();
    rig.route.send_modify(|route| route.is_changing = true);
    assert!(rig.client().await.ask("INCR a").await.starts_with("-TRYAGAIN"));
}
