use std::time::Duration;

use super::*;
use crate::words::words;

fn sent(text: &str) -> PendingRequests {
    let mut requests = PendingRequests::new(false);
    send(&mut requests, text);
    requests
}

/// Requests, separated by `|`, that come from the client and are written to the server.
fn send(requests: &mut PendingRequests, text: &str) {
    come(requests, text);
    let bytes = requests.to_send(false).len();
    requests.mark_sent(bytes);
}

fn come(requests: &mut PendingRequests, text: &str) {
    requests.buffer().extend_from_slice(&written(text));
    requests.parse().expect("they are requests");
}

fn written(text: &str) -> Vec<u8> {
    let requests = text.split('|').filter(|text| !text.is_empty());
    requests
        .flat_map(|text| encode_request(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
        .collect()
}

/// The requests for the next server, and the replies for the client: `-` is a server's reply, `/` is a dropped reply.
fn after(requests: &mut PendingRequests, refused: usize) -> Option<(String, String)> {
    requests.leave(refused, Duration::ZERO).ok()?;
    let sent = requests.to_send(false).to_vec();
    requests.mark_sent(sent.len());
    let mut rest = sent.as_slice();
    let mut texts = Vec::new();
    while let Some(words) = words(rest) {
        texts.push(String::from_utf8_lossy(&words.join(&b' ')).into_owned());
        rest = &rest[encode_request(&words).len()..];
    }
    assert!(rest.is_empty());
    let replies = requests.entries.iter().map(|entry| match entry.reply {
        OwedReply::FromServer => "-".to_owned(),
        OwedReply::AlreadyGiven => "/".to_owned(),
        OwedReply::FromFront(reply) | OwedReply::Replaced(reply) => format!("{reply:?}"),
    });
    Some((texts.join("|"), replies.collect::<Vec<_>>().join(" ")))
}

fn expect(requests: &mut PendingRequests, refused: usize, sent: &str, told: &str) {
    assert_eq!(after(requests, refused), Some((sent.to_owned(), told.to_owned())));
}

#[test]
fn requests_are_counted_however_they_are_split() {
    let all = [
        written("GET a|SET b 1"),
        b"\r\nPING\r\n".to_vec(),
        b"*0\r\n".to_vec(),
        written("CLIENT ID|XREAD STREAMS a 0"),
    ]
    .concat();
    for piece in 1..=all.len() {
        let mut requests = PendingRequests::new(false);
        let mut passed = Vec::new();
        for piece in all.chunks(piece) {
            requests.buffer().extend_from_slice(piece);
            requests.parse().expect("they are requests");
            passed.extend_from_slice(requests.to_send(false));
            let bytes = requests.to_send(false).len();
            requests.mark_sent(bytes);
        }
        assert_eq!(passed, all);
        let kinds: Vec<CommandClass> = requests.entries.iter().map(|entry| entry.kind).collect();
        assert_eq!(
            kinds,
            [
                CommandClass::Read,
                CommandClass::Write,
                CommandClass::Read,
                CommandClass::Read,
                CommandClass::Read
            ],
            "in pieces of {piece}"
        );
        for _ in 0..5 {
            requests.mark_answered(false);
        }
        assert!(requests.is_empty() && requests.are_all_answered());
    }
}

#[test]
fn a_long_string_is_forwarded_before_it_is_complete() {
    let mut requests = PendingRequests::new(false);
    requests.buffer().extend_from_slice(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$100000\r\nxxx");
    requests.parse().expect("a beginning");
    assert_eq!(requests.kept_bytes(), requests.to_send(false).len());
    assert_eq!(requests.expected_bytes(), 99_999);
    let sent = requests.to_send(false).len();
    requests.mark_sent(sent);
    // The request was incomplete, so no server executed it.
    requests.leave(0, Duration::ZERO).expect("it can go elsewhere");
    assert_eq!(requests.to_send(false).len(), sent);
}

#[test]
fn a_malformed_request_is_an_error() {
    for bytes in [&b"*1\r\nGET\r\n"[..], b"*a\r\n", b"*1\r\n$-1\r\n"] {
        let mut requests = PendingRequests::new(false);
        requests.buffer().extend_from_slice(bytes);
        assert_eq!(requests.parse(), Err(Malformed));
    }
}

#[test]
fn a_dead_server_leaves_reads_to_repeat_and_writes_unknown() {
    let mut requests = sent("GET a|INCR b|GET c");
    requests.mark_answered(false);
    come(&mut requests, "INCR d");
    expect(&mut requests, 0, "GET c|INCR d", "Unknown - -");
}

#[test]
fn refused_requests_go_to_the_next_server_in_order() {
    expect(&mut sent("INCR a|GET a|INCR a"), 3, "INCR a|GET a|INCR a", "- - -");
    // The last one had no answer.
    expect(&mut sent("INCR a|GET a|INCR a"), 2, "INCR a|GET a", "- - Unknown");
}

#[test]
fn an_open_transaction_is_begun_again_and_its_answers_are_not_repeated() {
    let mut requests = sent("MULTI|INCR a|GET a");
    requests.mark_answered(false);
    requests.mark_answered(false);
    expect(&mut requests, 0, "MULTI|INCR a|GET a", "/ / -");
    // A second time, before the new server answered.
    expect(&mut requests, 0, "MULTI|INCR a|GET a", "/ / -");
    for _ in 0..3 {
        requests.mark_answered(false);
    }
    send(&mut requests, "EXEC");
    requests.mark_answered(false);
    assert!(requests.is_empty());
}

#[test]
fn a_transaction_is_unknown_when_its_exec_has_no_answer() {
    let mut requests = sent("MULTI|INCR a|EXEC|GET a");
    requests.mark_answered(false);
    expect(&mut requests, 0, "GET a", "Queued Unknown -");
    expect(&mut sent("MULTI|INCR a|EXEC"), 0, "", "Begun Queued Unknown");
}

#[test]
fn a_transaction_that_was_refused_goes_to_the_next_server() {
    let mut requests = sent("MULTI|INCR a|EXEC");
    requests.mark_answered(false);
    requests.mark_answered(false);
    expect(&mut requests, 1, "MULTI|INCR a|EXEC", "/ / -");
}

#[test]
fn a_transaction_that_watches_keys_of_another_server_is_dropped() {
    let mut requests = sent("WATCH a");
    requests.mark_answered(false);
    assert_eq!(after(&mut requests, 0), Some((String::new(), String::new())));
    send(&mut requests, "MULTI|INCR a|EXEC|MULTI|EXEC");
    let replies: Vec<OwedReply> = requests.entries.iter().map(|entry| entry.reply).collect();
    let server = OwedReply::FromServer;
    assert_eq!(
        replies,
        [server, server, OwedReply::Replaced(FrontReply::WatchAborted), server, server]
    );
    assert!(requests.bytes.ends_with(&written("DISCARD|MULTI|EXEC")));
    // `DISCARD` was sent, so the transaction has no effect whether or not the server received it.
    requests.mark_answered(false);
    requests.mark_answered(false);
    expect(&mut requests, 0, "", "WatchAborted Begun Unknown");
}

#[test]
fn a_nested_multi_does_not_end_the_transaction() {
    let mut requests = sent("MULTI|MULTI|INCR a");
    for is_error in [false, true, false] {
        requests.mark_answered(is_error);
    }
    expect(&mut requests, 0, "MULTI|MULTI|INCR a", "/ / /");
}

#[test]
fn a_refusal_of_the_front_inside_a_transaction_is_given_once() {
    let mut requests = sent("MULTI|SYNC");
    requests.mark_answered(false);
    requests.mark_answered(true);
    expect(&mut requests, 0, "MULTI|GET", "/ /");
}

#[test]
fn requests_after_a_refused_multi_are_not_queued() {
    let mut requests = sent("MULTI|INCR a");
    requests.mark_answered(true);
    expect(&mut requests, 0, "", "Unknown");
    send(&mut requests, "GET a");
    assert_eq!(requests.entries.back().map(|entry| entry.is_queued), Some(false));
}

#[test]
fn replicas_are_not_asked_for_writes_that_another_master_took() {
    let mut requests = sent("INCR a");
    requests.mark_answered(false);
    assert!(requests.leave(0, Duration::ZERO).is_ok());
    send(&mut requests, "WAIT 1 0|INCR a|WAIT 1 0");
    let replies: Vec<OwedReply> = requests.entries.iter().map(|entry| entry.reply).collect();
    assert_eq!(
        replies,
        [
            OwedReply::FromFront(FrontReply::WaitAfterChange),
            OwedReply::FromServer,
            OwedReply::FromServer
        ]
    );
    assert_eq!(requests.take_front_reply(), Some(FrontReply::WaitAfterChange));
    assert_eq!(requests.take_front_reply(), None);
}

#[test]
fn while_writes_wait_reads_go_on() {
    let mut requests = PendingRequests::new(false);
    come(&mut requests, "GET a|GET b|INCR c|GET d");
    assert_eq!(requests.to_send(true), written("GET a|GET b"));
    requests.mark_sent(written("GET a|GET b").len());
    assert_eq!(requests.to_send(true), b"");
    assert_eq!(requests.to_send(false), written("INCR c|GET d"));
}

#[test]
fn requests_too_large_to_keep_cannot_move_to_another_server() {
    let mut requests = sent("SET a 1|GET a");
    requests.forget_sent();
    assert_eq!(requests.kept_bytes(), 0);
    assert!(requests.head().is_some());
    assert_eq!(after(&mut requests, 0), None);
}

#[test]
fn requests_that_waited_too_long_get_an_error() {
    let mut requests = PendingRequests::new(false);
    come(&mut requests, "INCR a|GET a");
    assert_eq!(requests.give_up(FrontReply::NotInTime), Ok(()));
    assert_eq!(requests.take_front_reply(), Some(FrontReply::NotInTime));
    assert_eq!(requests.take_front_reply(), Some(FrontReply::NotInTime));
    assert!(requests.is_empty() && requests.are_all_answered());
    come(&mut requests, "MULTI");
    assert_eq!(requests.give_up(FrontReply::NotInTime), Err(CannotResume));
}

#[test]
fn no_part_of_a_transaction_is_repeated_alone() {
    let mut requests = sent("MULTI|INCR a|INCR b|EXEC");
    requests.mark_answered(false);
    expect(&mut requests, 1, "", "Queued Queued Unknown");
}

#[test]
fn a_watch_ends_with_a_transaction_of_unknown_outcome() {
    let mut requests = sent("WATCH a|MULTI|EXEC");
    requests.mark_answered(false);
    come(&mut requests, "MULTI|EXEC");
    expect(&mut requests, 0, "MULTI|EXEC", "Begun Unknown - -");
}

#[test]
fn a_client_whose_setting_was_forgotten_is_not_moved() {
    let mut requests = sent("SELECT 3");
    requests.forget_sent();
    requests.mark_answered(false);
    assert_eq!(after(&mut requests, 0), None);
}

#[test]
fn a_subscription_whose_channels_are_unknown_is_not_traced() {
    let mut inline = PendingRequests::new(false);
    inline.buffer().extend_from_slice(b"SUBSCRIBE a\r\n");
    inline.parse().expect("a request");
    let mut forgotten = sent("SUBSCRIBE a");
    forgotten.forget_sent();
    for requests in [inline, forgotten] {
        assert_eq!(requests.peek().map(|entry| entry.kind), Some(CommandClass::Untraceable));
    }
}
