//! Followers whose answers come late.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

use super::*;

const ELECTION_MAX_MS: u64 = 2400;

/// Three settled nodes, and the time in ms for which they hold back their answers.
async fn three_with_delay(dir: &TempDir) -> (Vec<RaftNode>, Arc<AtomicU64>) {
    let (addrs, delay_ms) = (addrs(3), Arc::new(AtomicU64::new(0)));
    let mut nodes = Vec::new();
    for addr in &addrs {
        let settings = RaftSettings {
            election_min_ms: ELECTION_MAX_MS / 2,
            election_max_ms: ELECTION_MAX_MS,
            ..settings(addr, &addrs, dir)
        };
        let delay_ms = Arc::clone(&delay_ms);
        let answer = move |broker: RaftBroker, body: Vec<u8>| {
            let delay = Duration::from_millis(delay_ms.load(Ordering::Relaxed));
            async move {
                let answer = broker.answer(&body).await;
                sleep(delay).await;
                answer
            }
        };
        nodes.push(start_answering(settings, answer).await);
    }
    until("one leads", &mut nodes, |nodes| whole(nodes, 0)).await;
    (nodes, delay_ms)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_has_no_gaps_when_answers_take_more_than_half_of_the_election_timeout() {
    let dir = TempDir::new().expect("directory");
    let (nodes, delay_ms) = three_with_delay(&dir).await;
    let leading = &nodes[leader(&nodes).expect("leader")];
    let token = leading.leadership.token().expect("it leads");
    delay_ms.store(ELECTION_MAX_MS * 11 / 20, Ordering::Relaxed);
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(2 * ELECTION_MAX_MS) {
        assert!(leading.broker.allows(token), "after {:?}", began.elapsed());
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_waits_until_a_majority_answers_again() {
    let dir = TempDir::new().expect("directory");
    let (mut nodes, delay_ms) = three_with_delay(&dir).await;
    let at = leader(&nodes).expect("leader");
    let network = nodes[at].broker.running().expect("runs").network;
    delay_ms.store(2 * ELECTION_MAX_MS, Ordering::Relaxed);
    until("openraft refuses writes", &mut nodes, |_| {
        let age = network.lease.quorum_age(network.clock.now());
        age.is_some_and(|age| age > network.election_max)
    })
    .await;
    nodes[at].propose(1, change("a", 0));
    delay_ms.store(0, Ordering::Relaxed);
    until("it has ended", &mut nodes, |nodes| !nodes[at].ends.is_empty()).await;
    assert!(matches!(nodes[at].ends[..], [Event::Committed { .. }]), "{:?}", nodes[at].ends);
}
