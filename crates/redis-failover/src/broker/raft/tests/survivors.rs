//! Members that go on without the others, with logs that do not agree.

use std::collections::BTreeMap;

use failover_core::node::Token;
use futures_util::future::join_all;
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use super::super::store::Opened;
use super::super::types::{
    Batch, Changes, LogEntry, Membership, Proposal, RaftMember, Vote, log_id,
};
use super::membership::miss_a_replacement;
use super::*;

/// Writes the store of one of five members. Each log entry is given as a group, a term and a leader.
async fn write(
    addrs: &[Addr],
    own: usize,
    groups: &[(&str, u64, usize)],
    agreed: u64,
    dir: &TempDir,
) {
    let id = |at: usize| MemberId::first(&addrs[at]);
    let settings = settings(&addrs[own], addrs, dir);
    let Opened { mut store, thread, mut meta } =
        Store::open(&settings.data_dir, &addrs[own]).expect("open");
    meta.cluster = Some(StoredCluster { id: 7, list: addrs.to_vec(), founders: Vec::new() });
    store.save_meta(&meta).await.expect("saved");
    let members: BTreeMap<MemberId, RaftMember> = addrs
        .iter()
        .map(|addr| (MemberId::first(addr), RaftMember { addr: addr.clone() }))
        .collect();
    let membership = Membership::from(members);
    let mut entries = vec![LogEntry {
        log_id: log_id(0, id(0), 0),
        payload: EntryPayload::Membership(membership),
    }];
    for (index, (name, term, leader)) in (1..).zip(groups) {
        let proposal = Proposal {
            origin: ProcessRun(1),
            number: index,
            token: Token(*term),
            changes: Changes::new(vec![change(name, 0)]).expect("as JSON"),
        };
        entries.push(LogEntry {
            log_id: log_id(*term, id(*leader), index),
            payload: EntryPayload::Normal(Batch { proposals: [proposal].into() }),
        });
    }
    let last = entries.iter().rfind(|entry| entry.log_id.index <= agreed);
    let last = last.map(|entry| entry.log_id);
    store.save_vote(&Vote::new(3, id(own))).await.expect("saved");
    store.blocking_append(entries).await.expect("appended");
    store.save_committed(last).await.expect("saved");
    drop(store);
    thread.join().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_keep_committed_entries_and_drop_conflicting_uncommitted_ones() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(5);
    // The last leader committed the third entry. The previous leader sent a different third entry to only one member.
    // Neither survivor knows the latest commit index.
    write(&addrs, 0, &[("a", 1, 2), ("b", 1, 2), ("agreed", 3, 3)], 1, &dir).await;
    write(&addrs, 1, &[("a", 1, 2), ("b", 1, 2), ("lost", 2, 4), ("lost-too", 2, 4)], 2, &dir)
        .await;
    let mut nodes = Vec::new();
    for addr in &addrs[..2] {
        let settings =
            RaftSettings { removes_unlisted_members: true, ..settings(addr, &addrs[..2], &dir) };
        nodes.push(start(settings).await);
    }
    until("both have the same", &mut nodes, |nodes| whole(nodes, 3)).await;
    agree(&mut nodes, &[change("later", 0)]).await;
    until("and go on", &mut nodes, |nodes| whole(nodes, 4)).await;
    for node in nodes {
        let names: Vec<String> = node.record.entries().map(|(name, _)| name.to_string()).collect();
        assert_eq!(names, ["a", "agreed", "b", "later"]);
        node.end().await;
    }

    let mut nodes = Vec::new();
    for addr in &addrs[..2] {
        nodes.push(start(settings(addr, &addrs[..2], &dir)).await);
    }
    until("it is stored so", &mut nodes, |nodes| whole(nodes, 4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_lost_its_majority_tells_an_empty_node_what_to_do() {
    let dir = TempDir::new().expect("directory");
    let mut nodes = three(&addrs(3), &dir).await;
    let mut alone = vec![nodes.remove(leader(&nodes).expect("leader"))];
    let addr = nodes[0].addr().clone();
    for node in nodes {
        node.end().await;
    }
    let cluster = alone[0].broker.meta().cluster.expect("it is a member").id;
    until("it steps back", &mut alone, |nodes| nodes[0].broker.leader_addr().is_none()).await;
    let answer = alone[0].broker.answer_join(cluster, 9.into(), addr);
    assert!(
        matches!(&answer, MemberAnswer::Refused(why) if why.contains("losing a majority")),
        "{answer:?}"
    );
}

fn survivor(addr: &Addr, list: &[Addr], dir: &TempDir) -> RaftSettings {
    RaftSettings { removes_unlisted_members: true, ..settings(addr, list, dir) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_missed_a_replacement_waits_for_the_new_member() {
    let dir = TempDir::new().expect("directory");
    let left = miss_a_replacement(&addrs(4), &dir).await;
    let mut nodes = join_all(left.iter().map(|addr| start(survivor(addr, &left, &dir)))).await;
    until("both have the newer record", &mut nodes, |nodes| whole(nodes, 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_the_other_went_on_without_keeps_its_record_and_says_what_to_do() {
    let dir = TempDir::new().expect("directory");
    let left @ [away, new] = &miss_a_replacement(&addrs(4), &dir).await;
    let mut nodes = vec![start(survivor(away, left, &dir)).await];
    until("it leads alone", &mut nodes, |nodes| whole(nodes, 1)).await;
    let clock = Clock::start();
    let peers = Peers::new(new.clone(), None, Resolver::new(), clock);
    let started = RaftBroker::start(survivor(new, left, &dir), peers, clock).await;
    let why = started.expect_err("it would be told to empty its directory");
    assert!(why.contains(&format!("stop {away}, empty its raft_data_dir")), "{why}");

    nodes.remove(0).end().await;
    wipe(away, &dir);
    nodes.push(start(survivor(new, &left[1..], &dir)).await);
    until("it leads with its record", &mut nodes, |nodes| whole(nodes, 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_a_record_are_named_as_the_ones_to_empty() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = three(&addrs, &dir).await;
    for lost in nodes.split_off(1) {
        let addr = lost.addr().clone();
        lost.end().await;
        wipe(&addr, &dir);
    }
    until("it has no leader", &mut nodes, |nodes| nodes[0].leadership == Leadership::None).await;
    let mut emptied = vec![start(settings(&addrs[1], &addrs, &dir)).await];
    until("it waits for a leader", &mut emptied, |nodes| nodes[0].broker.running().is_some()).await;
    for settings in [survivor(&addrs[0], &addrs[..1], &dir), settings(&addrs[0], &addrs, &dir)] {
        nodes.remove(0).end().await;
        nodes.push(start(settings).await);
    }
    until("it names the other node", &mut nodes, |nodes| {
        nodes[0]
            .broker
            .problem()
            .is_some_and(|why| why.contains(&format!("have no record ({})", addrs[1])))
    })
    .await;
}
