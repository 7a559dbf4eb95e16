//! A directory is deleted, or replaced by an older copy that lacks entries which its node has acknowledged.

use std::fs;

use super::*;

/// Restores a follower after this number of entries. It must catch up, and count for the majority.
async fn restore_a_follower_after(entries: u64) {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = three(&addrs, &dir).await;
    let at = (leader(&nodes).expect("leader") + 1) % 3;
    let settings = settings(&addrs[at], &addrs, &dir);
    let file = settings.data_dir.join("record.log");
    let backup = fs::read(&file).expect("it has a store");
    for revision in 0..entries {
        agree(&mut nodes, &[change("second", revision)]).await;
    }
    agree(&mut nodes, &[change("third", 0)]).await;
    until("all have it", &mut nodes, |nodes| whole(nodes, 3)).await;

    nodes.remove(at).end().await;
    fs::write(&file, backup).expect("the directory is ours");
    nodes.push(start(settings).await);
    until("it catches up", &mut nodes, |nodes| whole(nodes, 3)).await;
    nodes.remove(usize::from(leader(&nodes) == Some(0))).end().await;
    agree(&mut nodes, &[change("fourth", 0)]).await;
    until("both have the same", &mut nodes, |nodes| nodes[0].record == nodes[1].record).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_is_deleted_under_a_running_node_is_reported() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(1);
    let mut nodes = cluster(&addrs, &dir).await;
    until("it leads", &mut nodes, settled).await;
    wipe(&addrs[0], &dir);
    until("it says so", &mut nodes, |nodes| {
        nodes[0].broker.problem().is_some_and(|why| why.contains("was deleted"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_follower_gets_the_entries_again() {
    restore_a_follower_after(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_follower_gets_a_snapshot_if_the_entries_are_gone() {
    restore_a_follower_after(SNAPSHOT_ENTRIES + 100).await;
}
