//! Entries that keep a member busy for longer than its election timeout.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// Longer than all other messages in this test.
const LONG_BYTES: usize = 100_000;
const ELECTION_MS: u64 = 1200;
const READING: Duration = Duration::from_millis(3 * ELECTION_MS);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_entry_is_sent_once_and_causes_no_election() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let sent = Arc::new(AtomicUsize::new(0));
    let mut nodes = Vec::new();
    for addr in &addrs {
        let settings = RaftSettings {
            election_min_ms: ELECTION_MS,
            election_max_ms: 2 * ELECTION_MS,
            ..settings(addr, &addrs, &dir)
        };
        let sent = Arc::clone(&sent);
        let answer = move |broker: RaftBroker, body: Vec<u8>| {
            let sent = Arc::clone(&sent);
            async move {
                if body.len() > LONG_BYTES {
                    sent.fetch_add(1, Ordering::Relaxed);
                    sleep(READING).await;
                }
                broker.answer(&body).await
            }
        };
        nodes.push(start_answering(settings, answer).await);
    }
    until("one leads", &mut nodes, |nodes| whole(nodes, 0)).await;
    let at = leader(&nodes).expect("leader");
    let token = nodes[at].leadership.token();

    nodes[at].propose(1, Change { what: "-".repeat(LONG_BYTES), ..change("long", 0) });
    let both = |_: &[RaftNode]| sent.load(Ordering::Relaxed) == 2;
    until("both others read it", &mut nodes, both).await;
    nodes[at].propose(2, change("short", 0));
    until("all have both", &mut nodes, |nodes| whole(nodes, 2)).await;
    let agreed = |end: &Event| matches!(end, Event::Committed { .. });
    assert!(nodes[at].ends.iter().all(agreed), "{:?}", nodes[at].ends);
    assert_eq!(nodes[at].leadership.token(), token, "it leads as before");
    assert_eq!(sent.load(Ordering::Relaxed), 2, "once to each of the others");
}
