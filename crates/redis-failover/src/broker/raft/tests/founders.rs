//! Clusters whose founders stop during the bootstrap.

use super::super::store::Opened;
use super::*;

/// Makes stores of nodes that know of a cluster, and ended before it began.
async fn founded(members: &[&Addr], list: &[Addr], dir: &TempDir) {
    let mut stores = Vec::new();
    for addr in members {
        let settings = settings(addr, list, dir);
        stores.push(Store::open(&settings.data_dir, addr).expect("open"));
    }
    let founder =
        |opened: &Opened| Founder { addr: opened.meta.addr.clone(), nonce: opened.meta.nonce };
    let founders: Vec<Founder> = stores.iter().map(founder).collect();
    for Opened { store, thread, mut meta } in stores {
        meta.cluster =
            Some(StoredCluster { id: 7, list: list.to_vec(), founders: founders.clone() });
        store.save_meta(&meta).await.expect("saved");
        drop(store);
        thread.join().await;
    }
}

fn sorted(count: usize) -> Vec<Addr> {
    let mut addrs = addrs(count);
    addrs.sort();
    addrs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_on_different_continents_found_a_cluster() {
    const ROUND_TRIP: Duration = Duration::from_millis(320);
    let dir = TempDir::new().expect("directory");
    let addrs = sorted(3);
    let mut nodes = Vec::new();
    for addr in &addrs {
        let settings = settings(addr, &addrs, &dir);
        let settings = RaftSettings { election_min_ms: 1000, election_max_ms: 2000, ..settings };
        let answer = |broker: RaftBroker, body: Vec<u8>| async move {
            sleep(ROUND_TRIP).await;
            broker.answer(&body).await
        };
        nodes.push(start_answering(settings, answer).await);
    }
    until("one leads", &mut nodes, |nodes| whole(nodes, 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_others_start_the_cluster_when_the_founder_is_gone() {
    let dir = TempDir::new().expect("directory");
    let addrs = sorted(3);
    founded(&[&addrs[0], &addrs[1], &addrs[2]], &addrs, &dir).await;
    // The first is gone, with its store.
    wipe(&addrs[0], &dir);
    let mut nodes = Vec::new();
    for addr in &addrs[1..] {
        nodes.push(start(settings(addr, &addrs, &dir)).await);
    }
    until("two lead themselves", &mut nodes, settled).await;
    nodes.push(start(settings(&addrs[0], &addrs, &dir)).await);
    until("it is another member now", &mut nodes, |nodes| whole(nodes, 0)).await;
    assert_ne!(nodes[2].id(), MemberId::first(&addrs[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_no_other_node_knows_abandons_its_cluster() {
    let dir = TempDir::new().expect("directory");
    let addrs = sorted(3);
    founded(&[&addrs[0]], &addrs, &dir).await;
    let mut nodes = Vec::new();
    for addr in &addrs[1..] {
        nodes.push(start(settings(addr, &addrs, &dir)).await);
    }
    agree(&mut nodes, &[change("a", 0)]).await;

    let alone = start(settings(&addrs[0], &addrs, &dir)).await;
    let mut ended = alone.broker.ended();
    let why = timeout(PATIENCE, ended.wait_for(Option::is_some)).await.expect("it ends");
    let why = why.expect("it says why").clone();
    let Some(Ended::Failed(why)) = why else { panic!("{why:?}") };
    assert!(why.contains("Start this node again"), "{why}");
    alone.end().await;
    nodes.push(start(settings(&addrs[0], &addrs, &dir)).await);
    until("it is taken in", &mut nodes, |nodes| whole(nodes, 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_keeps_its_cluster_while_the_others_may_still_join() {
    let dir = TempDir::new().expect("directory");
    let addrs = sorted(3);
    founded(&[&addrs[0], &addrs[1]], &addrs, &dir).await;
    let mut nodes = vec![start(settings(&addrs[0], &addrs, &dir)).await];
    sleep(Duration::from_millis(1500)).await;
    assert_eq!(*nodes[0].broker.ended().borrow(), None);
    let why = nodes[0].broker.problem().unwrap_or_default();
    assert!(why.contains("was founded but has not started"), "{why}");
    nodes.push(start(settings(&addrs[1], &addrs, &dir)).await);
    until("they begin", &mut nodes, settled).await;
    assert_eq!(nodes[0].broker.meta().cluster.expect("cluster").id, 7);
    assert_eq!(nodes[0].broker.problem(), None);
}
