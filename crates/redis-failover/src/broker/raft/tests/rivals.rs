//! Candidates that ask for votes while there is a leader, or with a shorter log.

use std::collections::BTreeSet;

use openraft::entry::RaftEntry;

use super::super::message;
use super::super::types::{LogId, Vote, VoteRequest};
use super::*;

/// Long enough that the leader keeps its lease on a busy host.
const ELECTION_MS: u64 = 1200;

async fn start_patient(addrs: &[Addr], dir: &TempDir) -> Vec<RaftNode> {
    let mut nodes = Vec::new();
    for addr in addrs {
        let patient = RaftSettings {
            election_min_ms: ELECTION_MS,
            election_max_ms: 2 * ELECTION_MS,
            ..settings(addr, addrs, dir)
        };
        nodes.push(start(patient).await);
    }
    until("one leads", &mut nodes, |nodes| whole(nodes, 0)).await;
    nodes
}

/// Whether a node votes for a candidate for the next term that has all committed entries.
async fn ask_for_vote(of: &RaftNode, candidate: MemberId) -> bool {
    let last_log_id = *of.broker.running().expect("runs").applied.last().borrow();
    ask_with_log(of, candidate, last_log_id).await
}

async fn ask_with_log(of: &RaftNode, candidate: MemberId, last_log_id: Option<LogId>) -> bool {
    let running = of.broker.running().expect("runs");
    let term = of.broker.term().expect("has a term") + 1;
    let request = VoteRequest::new(Vote::new(term, candidate), last_log_id);
    let ask = message::RaftCall::candidate(candidate, of.id(), running.network.cluster, request);
    let RaftReply::Vote(reply) = running.network.answer(&running.raft, ask).await else {
        panic!("another answer")
    };
    reply.vote_granted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_grants_no_vote_while_its_lease_holds() {
    let dir = TempDir::new().expect("directory");
    let mut nodes = start_patient(&addrs(3), &dir).await;
    let at = leader(&nodes).expect("leader");
    let token = nodes[at].leadership.token().expect("leads");
    // By then the lease comes from heartbeats, and not from the election.
    sleep(Duration::from_millis(3 * ELECTION_MS)).await;
    let candidate = nodes[(at + 1) % 3].id();
    assert!(!ask_for_vote(&nodes[at], candidate).await, "it may act under its own token still");
    assert!(nodes[at].broker.allows(token));

    let mut alone = vec![nodes.remove(at)];
    for node in nodes {
        node.end().await;
    }
    until("it steps back", &mut alone, |nodes| nodes[0].leadership == Leadership::None).await;
    assert!(ask_for_vote(&alone[0], candidate).await, "nothing binds it");
    assert!(!alone[0].broker.allows(token));
}

/// A crash may keep the last entry of the removal from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_removed_itself_votes_for_a_member_that_must_have_all_agreed_entries() {
    for (count, votes) in [(2, true), (3, true), (4, false)] {
        let dir = TempDir::new().expect("directory");
        let addrs = addrs(count);
        let mut nodes = start_patient(&addrs, &dir).await;
        let at = leader(&nodes).expect("leader");
        let removed = nodes.remove(at);
        let before = *removed.broker.running().expect("runs").applied.last().borrow();
        removed.broker.remove(&addrs[at]).await.expect("it is removed");
        until("another one leads", &mut nodes, |nodes| leader(nodes).is_some()).await;
        assert_eq!(ask_with_log(&removed, nodes[0].id(), before).await, votes, "{count}");
    }
}

/// Otherwise the vote in the test above could elect a member that lacks an agreed entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_removes_itself_only_after_the_others_have_confirmed_a_first_step() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let nodes = start_patient(&addrs, &dir).await;
    let at = leader(&nodes).expect("leader");
    nodes[at].broker.remove(&addrs[at]).await.expect("it is removed");
    let log = nodes[at].broker.store().expect("open").log();
    let voters: Vec<Vec<usize>> = log
        .iter()
        .filter_map(RaftEntry::get_membership)
        .map(|members| members.get_joint_config().iter().map(BTreeSet::len).collect())
        .collect();
    assert!(voters.ends_with(&[vec![3, 2], vec![2]]), "{voters:?}");
}
