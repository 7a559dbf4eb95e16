//! Any number of bytes passes through unchanged.

use failover_front::Settings;
use tokio::time::Instant;

use crate::rig::{PATIENCE, Rig};

#[tokio::test]
async fn long_values_and_long_pipelines_pass_unchanged() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    let value = "0123456789".repeat(1_000_000);
    client.send(&format!("SET a {value}|GET a|STRLEN a")).await;
    client.expect(&format!("+OK $10000000 {value} :10000000")).await;
    let increments = vec!["INCR b"; 20_000].join("|");
    let expected: Vec<String> = (1..=20_000).map(|number| format!(":{number}")).collect();
    client.send(&increments).await;
    client.expect(&expected.join(" ")).await;
}

#[tokio::test]
async fn a_client_that_sends_everything_first_gets_every_answer() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    let value = "x".repeat(100_000);
    assert_eq!(client.ask(&format!("SET a {value}")).await, "+OK");
    // Far more than sockets and buffers hold.
    for _ in 0..200 {
        client.send("GET a").await;
    }
    for _ in 0..200 {
        client.expect(&format!("$100000 {value}")).await;
    }
}

#[tokio::test]
async fn replication_commands_are_refused_and_the_connection_continues() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send("INCR a|REPLICAOF NO ONE|PSYNC ? -1|INCR a").await;
    client.expect(":1 -ERR -ERR :2").await;
}

#[tokio::test]
async fn a_connection_ends_when_the_client_says_so() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send("INCR a|QUIT").await;
    client.expect(":1 +OK").await;
    assert_eq!(client.line().await, "");
    let mut client = rig.client().await;
    client.send("INCR a").await;
    client.end().await;
    client.expect(":2").await;
    assert_eq!(client.line().await, "");
}

#[tokio::test]
async fn untraceable_connections_work_until_the_master_changes() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send("INCR a|CLIENT REPLY SKIP|INCR a|INCR a").await;
    client.expect(":1 :3").await;
    let mut monitor = rig.client().await;
    assert_eq!(monitor.ask("MONITOR").await, "+OK");
    let mut subscriber = rig.client().await;
    subscriber.send("MULTI|SUBSCRIBE a|EXEC").await;
    subscriber.expect("+OK +QUEUED *1 *3 $9 subscribe $1 a :1").await;
    for _ in 0..2 {
        assert_eq!(rig.master.ask("PUBLISH a 1").await, ":1");
        subscriber.expect("*3 $7 message $1 a $1 1").await;
    }
    rig.pause().await;
    rig.switch_over().await;
    assert_eq!(subscriber.line().await, "");
    assert_eq!(client.line().await, "");
    while !monitor.line().await.is_empty() {}
}

#[tokio::test]
async fn a_script_that_types_its_commands_and_closes_its_side_gets_all_replies() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    client.send_bytes(b"SELECT 1\r\nINCR a\r\nPING\r\n").await;
    client.end().await;
    client.expect("+OK :1 +PONG").await;
    assert_eq!(client.line().await, "");
}

/// Work for each channel that grows with their number would exceed the time limit.
#[tokio::test]
async fn one_request_may_begin_or_end_many_subscriptions() {
    const CHANNELS: usize = 20_000;
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    let channels: Vec<String> = (0..CHANNELS).map(|number| number.to_string()).collect();
    for request in [format!("SUBSCRIBE {}", channels.join(" ")), "UNSUBSCRIBE".to_owned()] {
        let begun = Instant::now();
        client.send(&request).await;
        // A confirmation has six lines.
        for _ in 0..6 * CHANNELS {
            assert_ne!(client.line().await, "");
            assert!(begun.elapsed() < PATIENCE, "{}", &request[..11]);
        }
    }
    assert_eq!(client.ask("PING").await, "+PONG");
}
