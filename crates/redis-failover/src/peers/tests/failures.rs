//! Calls that are not answered, and what is known of them.

use super::*;
use crate::reserved_port::reserve;

#[tokio::test]
async fn a_refused_connection_is_reported_as_not_sent() {
    let to = Addr::from(reserve());
    let why = not_sent(say(&peers(None), &to, "x").await);
    assert!(why.contains(&to.to_string()) && why.contains("cannot connect to"), "{why}");
}

#[tokio::test]
async fn a_name_that_does_not_resolve_is_reported_as_not_sent() {
    let to = "node.invalid:12000".parse().expect("an address");
    let why = not_sent(say(&peers(None), &to, "x").await);
    assert!(why.contains("node.invalid"), "{why}");
}

#[tokio::test]
async fn a_call_that_times_out_is_reported_as_unknown() {
    let node = PeerNode::start(None).await;
    let peers = peers(None);
    assert_eq!(say(&peers, &node.addr, "x").await, echo("x"));
    let limit = Duration::from_millis(50);
    let call = peers.call(&node.addr, Lane::NodeCalls, b"sleep 60000".to_vec(), limit);
    let why = unknown(call.await);
    assert!(why.contains("was not answered within 50 ms"), "{why}");
    assert_eq!(say(&peers, &node.addr, "y").await, echo("y"), "the connection is as good as ever");
    assert_eq!(node.heard(), 3, "the unanswered call arrived too");
}

#[tokio::test]
async fn a_call_that_timed_out_before_it_was_written_is_never_written() {
    let (listener, to) = listener().await;
    let peers = peers(None);
    // The connection is open, but the handshake is not complete.
    let limit = Duration::from_millis(30);
    let why = not_sent(peers.call(&to, Lane::NodeCalls, b"early".to_vec(), limit).await);
    assert!(why.contains("was not reached"), "{why}");
    let caller = tokio::spawn(async move { say(&peers, &to, "late").await });
    tokio::time::sleep(Duration::from_millis(30)).await;
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    let frame = wire.reader.next().await.expect("a call").expect("a frame");
    assert_eq!(wire::take_call(frame), Some((1, b"late".to_vec())));
    wire.writer
        .send(wire::answer(1, wire::CallStatus::Answered, b"yes").freeze())
        .await
        .expect("sent");
    assert_eq!(caller.await.expect("it ends"), Ok("yes".to_owned()));
}

#[tokio::test]
async fn a_call_whose_caller_went_away_is_never_written() {
    let (listener, to) = listener().await;
    let peers = peers(None);
    let gone = tokio::spawn({
        let (peers, to) = (peers.clone(), to.clone());
        async move { say(&peers, &to, "gone").await }
    });
    tokio::time::sleep(Duration::from_millis(30)).await;
    gone.abort();
    let _ = gone.await;
    let _caller = tokio::spawn(async move { say(&peers, &to, "here").await });
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    let frame = wire.reader.next().await.expect("a call").expect("a frame");
    assert_eq!(wire::take_call(frame), Some((1, b"here".to_vec())));
}

#[tokio::test]
async fn a_connection_that_ends_fails_its_calls_at_once() {
    let (listener, to) = listener().await;
    let peers = peers(None);
    let mut calls = JoinSet::new();
    for _ in 0..10 {
        let (peers, to) = (peers.clone(), to.clone());
        calls.spawn(async move { say(&peers, &to, "x").await });
    }
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    for _ in 0..10 {
        wire.reader.next().await.expect("a call").expect("a frame");
    }
    drop(wire);
    for result in timeout(PATIENCE / 2, calls.join_all()).await.expect("at once") {
        let why = unknown(result);
        assert!(why.contains("closed the connection"), "{why}");
    }
}

#[tokio::test]
async fn a_node_that_stops_reading_does_not_block_its_callers() {
    let (listener, to) = listener().await;
    let peers = peers(None);
    // The connection is opened first, so that the handshake does not use up the time of the calls below.
    let _opening = tokio::spawn({
        let (peers, to) = (peers.clone(), to.clone());
        async move { say(&peers, &to, "first").await }
    });
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    wire.reader.next().await.expect("a call").expect("a frame");
    let clock = Clock::start();
    let limit = Duration::from_millis(300);
    let mut calls = JoinSet::new();
    let started = clock.now();
    // More than the system's buffers take, and more calls than may wait.
    for _ in 0..CALLS_WAITING_MAX + 100 {
        let (peers, to) = (peers.clone(), to.clone());
        calls.spawn(
            async move { peers.call(&to, Lane::NodeCalls, vec![0; 64 * 1024], limit).await },
        );
    }
    let results = calls.join_all().await;
    let took = clock.now().since(started);
    assert!(took < Duration::from_secs(10), "{took:?}");
    let (mut full, mut unanswered) = (0, 0);
    for result in results {
        match result.expect_err("it reads nothing") {
            CallError::NotSent(why) => {
                full += usize::from(why.contains("calls are already waiting"));
            }
            CallError::Unknown(_) => unanswered += 1,
        }
    }
    assert!(full >= 99, "{full} were turned away");
    assert!(unanswered > 0, "some were written");

    // A connection that accepts no bytes for a while is closed, and a new one is tried.
    let again = tokio::spawn(async move { say(&peers, &to, "again").await });
    let (mut other, _) = timeout(PATIENCE, accept_by_hand(&listener, None)).await.expect("it is");
    other.reader.next().await.expect("a call").expect("a frame");
    other
        .writer
        .send(wire::answer(1, wire::CallStatus::Answered, b"").freeze())
        .await
        .expect("sent");
    assert_eq!(again.await.expect("it ends"), Ok(String::new()));
    drop(wire);
}

#[tokio::test]
async fn answers_that_are_owed_are_bounded_on_the_calling_side() {
    let (listener, to) = listener().await;
    let peers = peers(None);
    let mut calls = JoinSet::new();
    let mut all = async |count, limit| {
        for _ in 0..count {
            let (peers, to) = (peers.clone(), to.clone());
            calls.spawn(async move { peers.call(&to, Lane::NodeCalls, vec![], limit).await });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    all(1, PATIENCE).await;
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    all(CALLS_IN_FLIGHT_MAX - 1, Duration::from_secs(2)).await;
    all(1, PATIENCE).await;
    let why = not_sent(calls.join_next().await.expect("one ended").expect("no panic"));
    assert!(why.contains("has not answered 256 calls"), "{why}");
    // Once these calls have timed out, others may be sent.
    while calls.len() > 1 {
        unknown(calls.join_next().await.expect("one ended").expect("no panic"));
    }
    calls.spawn(async move { peers.call(&to, Lane::NodeCalls, b"last".to_vec(), PATIENCE).await });
    loop {
        let frame = wire.reader.next().await.expect("a call").expect("a frame");
        let (number, body) = wire::take_call(frame).expect("a call");
        if body == b"last" {
            let answer = wire::answer(number, wire::CallStatus::Answered, b"");
            wire.writer.send(answer.freeze()).await.expect("sent");
            break;
        }
    }
    assert_eq!(calls.join_next().await.expect("one ended").expect("no panic"), Ok(vec![]));
}

#[tokio::test]
async fn calls_being_answered_are_bounded_on_the_answering_side() {
    let node = PeerNode::start(None).await;
    let (mut wire, _) = by_hand(&node, None).await.expect("it is open");
    for number in 1..=CALLS_IN_FLIGHT_MAX as u64 + 10 {
        wire.writer.send(wire::call(number, b"sleep 60000").freeze()).await.expect("it reads");
    }
    for _ in 0..10 {
        let frame = wire.reader.next().await.expect("an answer").expect("a frame");
        let (number, status, _) = wire::take_answer(frame).expect("an answer");
        assert_eq!(status, wire::CallStatus::Busy);
        assert!(number > CALLS_IN_FLIGHT_MAX as u64, "{number}");
    }
    // Such an answer means that nothing was done.
    let (listener, to) = listener().await;
    let caller = tokio::spawn(async move { say(&peers(None), &to, "x").await });
    let (mut wire, _) = accept_by_hand(&listener, None).await;
    wire.reader.next().await.expect("a call").expect("a frame");
    wire.writer.send(wire::answer(1, wire::CallStatus::Busy, b"").freeze()).await.expect("sent");
    assert!(not_sent(caller.await.expect("it ends")).contains("dropped the call"));
}

#[tokio::test]
async fn a_name_that_leads_back_to_the_caller_is_not_another_node() {
    for secret in [None, Some("correct-horse-battery")] {
        let node = PeerNode::start(secret).await;
        let name: Addr = format!("node-b:{}", node.addr.port()).parse().expect("an address");
        let resolver = Resolver::new();
        resolver.set_answer(&name, vec![node.socket()]);
        let secret = secret.map(SecretString::from);
        let peers = Peers::new(node.addr.clone(), secret, resolver, Clock::start());
        let why = not_sent(say(&peers, &name, "how many see it?").await);
        assert!(why.contains("its name resolves to this node itself"), "{why}");
        assert_eq!(node.heard(), 0);
    }
}

#[tokio::test]
async fn an_address_that_another_node_has_taken_is_passed_over() {
    let (other, node) = (PeerNode::start(None).await, PeerNode::start(None).await);
    let resolver = Resolver::new();
    resolver.set_answer(&node.addr, vec![other.socket(), node.socket()]);
    let me = "127.0.0.1:1".parse().expect("an address");
    let peers = Peers::new(me, None, resolver, Clock::start());
    assert_eq!(say(&peers, &node.addr, "hello").await, echo("hello"));
    assert_eq!((other.heard(), node.heard()), (0, 1));
}
