//! A leader falls silent so that another one is elected.

use super::super::types::Batch;
use super::*;

/// The follower needs the vote of the silent leader, and that has an entry which it never sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_gave_way_leads_again_if_no_other_node_can() {
    let dir = TempDir::new().expect("directory");
    let mut nodes = three(&addrs(3), &dir).await;
    nodes.remove((leader(&nodes).expect("leader") + 1) % 3).end().await;
    for round in 0..3 {
        until("one leads", &mut nodes, settled).await;
        let at = leader(&nodes).expect("leader");
        nodes[at].broker.give_way(nodes[at].leadership.token().expect("it leads"));
        let raft = nodes[at].broker.running().expect("it runs").raft;
        tokio::spawn(async move { raft.client_write(Batch { proposals: [].into() }).await });
        until("it does not lead", &mut nodes, |nodes| nodes[at].leadership.token().is_none()).await;
        agree(&mut nodes, &[change("later", round)]).await;
    }
}
