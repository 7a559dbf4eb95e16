//! The master dies. Only the requests that it received and did not answer end with an error.

use std::time::Duration;

use failover_front::{Route, Settings};

use crate::rig::{Rig, wait_for_blocked};

#[tokio::test]
async fn only_writes_that_were_sent_and_not_answered_are_unknown() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut idle = rig.client().await;
    assert_eq!(idle.ask("INCR a").await, ":1");
    let mut begins = rig.client().await;
    begins.send("MULTI|INCR a").await;
    begins.expect("+OK +QUEUED").await;
    let mut busy = rig.client().await;
    assert_eq!(busy.ask("PING").await, "+PONG");
    let mut pops = rig.client().await;
    pops.send("BLPOP none 0").await;
    wait_for_blocked(&rig.master, 1).await;
    rig.wait_for_replica().await;
    rig.master.suspend();
    busy.send("GET a|INCR a|GET a|MULTI|INCR a|EXEC|GET a").await;
    // The bytes of all requests up to `EXEC`. A replica's acknowledgement is shorter.
    wait_until_received(&rig, 111).await;
    rig.master.kill();
    // Requests that arrive now wait for the next master.
    idle.send("GET a|INCR a").await;
    rig.fail_over().await;
    idle.expect("$1 1 :2").await;
    begins.send("INCR a|EXEC").await;
    begins.expect("+QUEUED *2 :3 :4").await;
    busy.expect("$1").await;
    busy.line().await;
    busy.expect("-UNKNOWN $1").await;
    busy.line().await;
    busy.expect("+OK +QUEUED -UNKNOWN $1").await;
    busy.line().await;
    assert_eq!(busy.ask("GET a").await, "$1");
    busy.expect("4").await;
    pops.expect("-UNKNOWN").await;
    assert_eq!(pops.ask("PING").await, "+PONG");
}

/// Waits until the front has sent `bytes` bytes to a server that does not read them.
async fn wait_until_received(rig: &Rig, bytes: u32) {
    let port: u16 = rig.master.addr.rsplit(':').next().unwrap().parse().unwrap();
    let end = format!(":{port:04X}");
    let waits = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let unread = fields[4].rsplit(':').next().unwrap();
        fields[1].ends_with(&end)
            && fields[3] == "01"
            && u32::from_str_radix(unread, 16).unwrap() >= bytes
    };
    while !std::fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1).any(waits) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn requests_wait_for_a_master_and_not_for_ever() {
    let settings = Settings { hold_max: Duration::from_millis(300), ..Settings::default() };
    let rig = Rig::start(settings).await;
    let mut begins = rig.client().await;
    assert_eq!(begins.ask("MULTI").await, "+OK");
    let route = rig.route.send_replace(Route::default());
    let mut client = rig.client().await;
    let begun = tokio::time::Instant::now();
    client.send("INCR a|GET a").await;
    client.expect("-TRYAGAIN -TRYAGAIN").await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    client.send("INCR a").await;
    rig.route.send_replace(route);
    client.expect(":1").await;
}

#[tokio::test]
async fn requests_beyond_hold_bytes_max_are_refused() {
    let settings = Settings { hold_bytes_max: 100, ..Settings::default() };
    let rig = Rig::start(settings).await;
    let route = rig.route.send_replace(Route::default());
    let mut first = rig.client().await;
    first.send("INCR a").await;
    let mut second = rig.client().await;
    second.send(&format!("SET b {}", "x".repeat(100))).await;
    second.expect("-TRYAGAIN").await;
    rig.route.send_replace(route);
    first.expect(":1").await;
    assert_eq!(second.ask("INCR a").await, ":2");
}

#[tokio::test]
async fn held_requests_of_a_client_that_disconnected_are_dropped() {
    let rig = Rig::start(Settings::default()).await;
    let route = rig.route.send_replace(Route::default());
    let mut client = rig.client().await;
    client.send("INCR a").await;
    client.end().await;
    assert_eq!(client.line().await, "");
    rig.route.send_replace(route);
    assert_eq!(rig.client().await.ask("INCR a").await, ":1");
}
