//! A planned change of master: no client gets an error, and every request is executed exactly once.

use failover_front::{Route, Settings};

use crate::rig::{Client, Rig, has_valkey, wait_for_blocked};

/// Each case has a client's earlier requests, its requests during the write pause, and the replies
/// after the pause.
const CASES: &[(&str, &str, &str, &str)] = &[
    ("", "", "INCR a", ":1"),
    ("", "", "GET b|INCR b|GET b|INCR b|GET b", "$-1 :1 $1 1 :2 $1 2"),
    ("", "", "RPUSH c 1|RPUSH c 2|LLEN c", ":1 :2 :2"),
    ("", "", "EVAL return(redis.call('incr','d')) 0", ":1"),
    ("", "", "INCR e|PUBLISH e 1|EVAL return(redis.call('incr','e')) 0", ":1 :0 :2"),
    ("", "", "MULTI|INCR f|INCR f|EXEC|GET f", "+OK +QUEUED +QUEUED *2 :1 :2 $1 2"),
    ("MULTI|INCR g", "+OK +QUEUED", "INCR g|EXEC", "+QUEUED *2 :1 :2"),
    ("MULTI|INCR h", "+OK +QUEUED", "DISCARD|INCR h", "+OK :1"),
    ("MULTI|EVAL return(redis.call('incr','i')) 0", "+OK +QUEUED", "EXEC|INCR i", "*1 :1 :2"),
    ("SELECT 3|INCR j", "+OK :1", "INCR j", ":2"),
    ("CLIENT SETNAME ann", "+OK", "INCR k|CLIENT GETNAME", ":1 $3 ann"),
    ("WATCH l|MULTI|INCR l", "+OK +OK +QUEUED", "EXEC|INCR l", "*-1 :1"),
    ("WATCH q|INCR q|MULTI|SELECT 3|EXEC", "+OK :1 +OK +QUEUED *-1", "INCR q", ":2"),
    ("MULTI|SELECT 3|INCR r|EXEC", "+OK +QUEUED +QUEUED *2 +OK :1", "INCR r", ":2"),
    ("SELECT 3|INCR t|MULTI|SELECT 99|EXEC", "+OK :1 +OK +QUEUED *1 -ERR", "INCR t", ":2"),
    (
        "MULTI|HELLO 9|SELECT 3|INCR u|EXEC",
        "+OK +QUEUED +QUEUED +QUEUED *3 -NOPROTO +OK :1",
        "INCR u",
        ":2",
    ),
    ("HELLO 3 SETNAME bob", "%7", "INCR m|CLIENT GETNAME|HGETALL none", ":1 $3 bob %0"),
    ("", "", "INCR n|WAIT 1 9000", ":1 :1"),
    ("", "", "INCR s|SCRIPT EXISTS none", ":1 *1 :0"),
    ("INCR o", ":1", "FLUSHALL|INCR p", "+OK :1"),
];

async fn in_step(cases: &[(&str, &str, &str, &str)], rig: &mut Rig, is_announced: bool) {
    let mut clients: Vec<Client> = Vec::new();
    for (before, heard, ..) in cases {
        let mut client = rig.client().await;
        if !before.is_empty() {
            client.send(before).await;
            if heard.starts_with('%') {
                while client.line().await != "*0" {}
            } else {
                client.expect(heard).await;
            }
        }
        clients.push(client);
    }
    rig.wait_for_replica().await;
    if is_announced {
        rig.pause().await;
    } else {
        rig.pause_unannounced().await;
    }
    for (client, (_, _, during, _)) in clients.iter_mut().zip(cases) {
        client.send(during).await;
    }
    rig.switch_over().await;
    for (client, (.., expected)) in clients.iter_mut().zip(cases) {
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn requests_held_during_an_announced_change_run_on_the_new_master() {
    let mut rig = Rig::start(Settings::default()).await;
    // `FLUSHALL` comes last, when the others have their answers.
    in_step(&CASES[..CASES.len() - 1], &mut rig, true).await;
    in_step(&CASES[CASES.len() - 1..], &mut rig, true).await;
}

#[tokio::test]
async fn requests_paused_by_the_old_master_run_on_the_new_one() {
    let mut rig = Rig::start(Settings::default()).await;
    in_step(&CASES[..CASES.len() - 1], &mut rig, false).await;
    in_step(&CASES[CASES.len() - 1..], &mut rig, false).await;
}

#[tokio::test]
async fn valkey_redirects_no_client_past_the_front() {
    if !has_valkey() {
        return;
    }
    let mut rig = Rig::start_program("valkey-server", Settings::default()).await;
    let redirected = [
        ("CLIENT CAPA redirect", "+OK", "INCR a|GET a", ":1 $1 1"),
        ("CLIENT CAPA redirect", "+OK", "MULTI|INCR b|EXEC", "+OK +QUEUED *1 :1"),
        ("CLIENT CAPA redirect|MULTI|INCR c", "+OK +OK +QUEUED", "EXEC|INCR c", "*1 :1 :2"),
    ];
    in_step(&redirected, &mut rig, false).await;
    // The front learns of this change only after the request.
    rig.route.send_replace(Route::to_master(&rig.replica.addr));
    let mut client = rig.client().await;
    assert_eq!(client.ask("CLIENT CAPA redirect|INCR a").await, "+OK");
    rig.route.send_replace(Route::to_master(&rig.master.addr));
    client.expect(":2").await;
}

#[tokio::test]
async fn a_client_that_waits_for_an_element_gets_it_from_the_new_master() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut pops = rig.client().await;
    pops.send("BLPOP list 0").await;
    let mut follows = rig.client().await;
    follows.send("XREAD BLOCK 0 STREAMS stream 0").await;
    let mut counts = rig.client().await;
    counts.send("INCR a|WAIT 5 0").await;
    counts.expect(":1").await;
    rig.pause().await;
    rig.switch_over().await;
    counts.expect("-ERR").await;
    assert_eq!(counts.ask("INCR a").await, ":2");
    let mut other = rig.client().await;
    other.send("RPUSH list 7|XADD stream 1-1 a b").await;
    other.expect(":1 $3 1-1").await;
    pops.expect("*2 $4 list $1 7").await;
    follows.expect("*1 *2 $6 stream *1 *2 $3 1-1 *2 $1 a $1 b").await;
}

#[tokio::test]
async fn subscribers_get_messages_from_the_new_master() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut subscriber = rig.client().await;
    subscriber.send("SUBSCRIBE a b|PSUBSCRIBE c*|UNSUBSCRIBE b").await;
    subscriber.expect("*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2").await;
    subscriber.expect("*3 $10 psubscribe $2 c* :3 *3 $11 unsubscribe $1 b :2").await;
    rig.pause().await;
    rig.switch_over().await;
    for (channel, heard) in
        [("a", "*3 $7 message $1 a $1 1"), ("c1", "*4 $8 pmessage $2 c* $2 c1 $1 1")]
    {
        while rig.master.ask(&format!("PUBLISH {channel} 1")).await != ":1" {}
        subscriber.expect(heard).await;
    }
    subscriber.send("UNSUBSCRIBE|PUNSUBSCRIBE|PING").await;
    subscriber.expect("*3 $11 unsubscribe $1 a :1 *3 $12 punsubscribe $2 c* :0 +PONG").await;
}

#[tokio::test]
async fn held_requests_run_on_the_old_master_when_a_change_is_cancelled() {
    let rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    assert_eq!(client.ask("INCR a").await, ":1");
    rig.pause().await;
    client.send("INCR a").await;
    assert_eq!(rig.master.ask("CLIENT UNPAUSE").await, "+OK");
    rig.route.send_modify(|route| route.is_changing = false);
    client.expect(":2").await;
}

#[tokio::test]
async fn a_write_behind_a_blocking_request_runs_on_the_new_master() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    for round in 1..=3 {
        client.send("BLPOP list 0|INCR a").await;
        wait_for_blocked(&rig.master, 1).await;
        rig.pause().await;
        rig.switch_over().await;
        rig.master.ask("RPUSH list 7").await;
        client.expect(&format!("*2 $4 list $1 7 :{round}")).await;
    }
}

#[tokio::test]
async fn held_writes_of_a_client_that_disconnected_are_dropped() {
    let mut rig = Rig::start(Settings::default()).await;
    let (mut gone, mut half_closed) = (rig.client().await, rig.client().await);
    assert_eq!(gone.ask("PING").await, "+PONG");
    rig.pause().await;
    gone.send("INCR a").await;
    drop(gone);
    // The front cannot tell this client from one that is gone. It gets the replies up to its first write.
    half_closed.send("GET a|INCR a|GET a").await;
    half_closed.end().await;
    half_closed.expect("$-1").await;
    rig.switch_over().await;
    assert_eq!(half_closed.line().await, "");
    assert_eq!(rig.client().await.ask("INCR a").await, ":1");
}

#[tokio::test]
async fn a_refused_write_of_a_client_that_disconnected_does_not_go_to_the_new_master() {
    let mut rig = Rig::start(Settings::default()).await;
    let mut client = rig.client().await;
    rig.pause_unannounced().await;
    client.send("INCR a").await;
    client.end().await;
    wait_for_blocked(&rig.master, 1).await;
    rig.switch_over().await;
    assert_eq!(client.line().await, "");
    assert_eq!(rig.client().await.ask("INCR a").await, ":1");
}
