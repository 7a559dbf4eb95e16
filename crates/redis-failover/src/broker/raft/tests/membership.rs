//! Requests to add and remove members.

use failover_core::event::RefusalCode;

use super::*;

/// Long enough that the leader keeps its lease on a busy host. Without it, the leader refuses every request.
const ELECTION_MS: u64 = 800;

fn patient(addr: &Addr, cluster: &[Addr], dir: &TempDir) -> RaftSettings {
    RaftSettings {
        election_min_ms: ELECTION_MS,
        election_max_ms: 2 * ELECTION_MS,
        ..settings(addr, cluster, dir)
    }
}

/// Three nodes with one group, settled.
async fn patient_three(addrs: &[Addr], dir: &TempDir) -> Vec<RaftNode> {
    let mut nodes = Vec::new();
    for addr in &addrs[..3] {
        nodes.push(start(patient(addr, &addrs[..3], dir)).await);
    }
    agree(&mut nodes, &[change("first", 0)]).await;
    until("all have it", &mut nodes, |nodes| whole(nodes, 1)).await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_removed_and_replaced() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(5);
    let mut nodes = patient_three(&addrs, &dir).await;
    let at = leader(&nodes).expect("leader");
    let (leading, following) = (nodes[at].broker.clone(), nodes[(at + 1) % 3].broker.clone());

    let refused = following.add(&addrs[3], None).await.expect_err("it does not lead");
    assert_eq!(refused.code, RefusalCode::NoLeader);
    let error = leading.add(&addrs[3], None).await.expect_err("nobody is there");
    assert!(error.to_string().contains("start it first"), "{error}");
    let error = leading.add(&addrs[1], None).await.expect_err("a member");
    assert!(error.to_string().contains("is a member already"), "{error}");
    let error = leading.remove(&addrs[4]).await.expect_err("no member");
    assert!(error.to_string().contains("is not a member"), "{error}");

    // The new node's list names existing members, so it waits to be added.
    nodes.push(start(patient(&addrs[3], &addrs[..3], &dir)).await);
    sleep(Duration::from_millis(300)).await;
    assert_eq!(leading.add(&addrs[3], None).await, Ok(()));
    until("four are whole", &mut nodes, |nodes| whole(nodes, 1)).await;

    let out = nodes.remove((leader(&nodes).expect("leader") + 1) % 4);
    let leading = nodes[leader(&nodes).expect("leader")].broker.clone();
    assert_eq!(leading.remove(out.addr()).await, Ok(()));
    until("three are whole", &mut nodes, |nodes| whole(nodes, 1)).await;
    let mut removed = [out];
    until("it sees that it is none", &mut removed, |nodes| {
        nodes[0].leadership == Leadership::None && nodes[0].broker.problem().is_some()
    })
    .await;
    // A busy host causes an occasional election. A disruptive node would cause them continuously.
    for round in 1.. {
        let term = leading.term();
        sleep(Duration::from_millis(7 * ELECTION_MS)).await;
        until("three are whole still", &mut nodes, |nodes| whole(nodes, 1)).await;
        if leading.term() == term {
            break;
        }
        assert!(round < 10, "it disturbs the others");
    }

    nodes.push(start(patient(&addrs[4], &addrs[..3], &dir)).await);
    let at = leader(&nodes).expect("leader");
    let replaced = nodes.remove((at + 1) % 3);
    let leading = nodes[leader(&nodes).expect("leader")].broker.clone();
    assert_eq!(leading.add(&addrs[4], Some(replaced.addr())).await, Ok(()));
    until("the new one is in its place", &mut nodes, |nodes| whole(nodes, 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_can_remove_itself() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = patient_three(&addrs, &dir).await;
    let leading = nodes.remove(leader(&nodes).expect("leader"));
    assert_eq!(leading.broker.remove(leading.addr()).await, Ok(()));
    until("the others go on", &mut nodes, |nodes| whole(nodes, 1)).await;
    let mut removed = [leading];
    until("it does not lead", &mut removed, |nodes| nodes[0].leadership == Leadership::None).await;
}

/// Two of three members are left, and the one that was away has never heard of the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_missed_a_replacement_votes_for_the_new_member() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(4);
    let [away, new] = miss_a_replacement(&addrs, &dir).await;
    let mut nodes = Vec::new();
    for addr in [&away, &new] {
        nodes.push(start(settings(addr, &addrs[..3], &dir)).await);
    }
    until("one leads, and both have everything", &mut nodes, |nodes| {
        settled(nodes) && nodes.iter().all(|node| node.record.len() == 2)
    })
    .await;
}

/// Replaces a member and adds a group while another member is away. Then all nodes end. Returns the addresses of that member
/// and of the new one.
pub(super) async fn miss_a_replacement(addrs: &[Addr], dir: &TempDir) -> [Addr; 2] {
    let mut nodes = patient_three(addrs, dir).await;
    let away = nodes.remove((leader(&nodes).expect("leader") + 1) % 3);
    let away_addr = away.addr().clone();
    away.end().await;
    let at = leader(&nodes).expect("leader");
    nodes.push(start(patient(&addrs[3], &addrs[..3], dir)).await);
    assert_eq!(nodes[at].broker.add(&addrs[3], Some(nodes[1 - at].addr())).await, Ok(()));
    nodes.remove(1 - at).end().await;
    agree(&mut nodes, &[change("second", 0)]).await;
    until("both have it", &mut nodes, |nodes| nodes.iter().all(|node| node.record.len() == 2))
        .await;
    for node in nodes {
        node.end().await;
    }
    [away_addr, addrs[3].clone()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_member_whose_list_names_no_running_member_is_added_again() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(4);
    let mut nodes = patient_three(&addrs, &dir).await;
    for _ in 0..3 {
        let lost = nodes.remove((leader(&nodes).expect("leader") + 1) % 3);
        let addr = lost.addr().clone();
        lost.end().await;
        wipe(&addr, &dir);
        nodes.push(start(patient(&addr, &addrs[3..], &dir)).await);
        until("it is taken in again", &mut nodes, |nodes| whole(nodes, 1)).await;
    }
}

/// Such a change can be neither completed nor taken back, and nothing else is agreed meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_not_removed_if_the_rest_would_lack_a_majority() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = patient_three(&addrs, &dir).await;
    let dead = nodes.remove((leader(&nodes).expect("leader") + 1) % 3);
    let gone = dead.addr().clone();
    // It still accepts connections, and answers everything but Raft.
    dead.broker.stop().await;
    let leading = nodes[leader(&nodes).expect("leader")].broker.clone();
    for node in &nodes {
        let error = leading.remove(node.addr()).await.expect_err("one of two would be left");
        assert_eq!(error.code, RefusalCode::Refused, "{error}");
        assert!(error.message.contains(&format!("not confirmed by {gone}.")), "{error}");
    }
    assert_eq!(leading.remove(&gone).await, Ok(()));
    until("two are whole", &mut nodes, |nodes| whole(nodes, 1)).await;
}

/// The added members would go on as a second cluster, and both would act on the groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_that_is_left_from_a_recovery_is_reported_and_cuts_off_no_running_majority() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let survivor =
        || RaftSettings { removes_unlisted_members: true, ..patient(&addrs[0], &addrs[..1], &dir) };
    let mut nodes = vec![start(survivor()).await];
    agree(&mut nodes, &[change("first", 0)]).await;
    assert_eq!(nodes[0].broker.problem(), None);
    for addr in &addrs[1..] {
        let leading = nodes[leader(&nodes).expect("leader")].broker.clone();
        nodes.push(start(patient(addr, &addrs[..1], &dir)).await);
        assert_eq!(leading.add(addr, None).await, Ok(()));
        until("it is a member", &mut nodes, |nodes| whole(nodes, 1)).await;
    }

    nodes.remove(0).end().await;
    nodes.insert(0, start(survivor()).await);
    until("they are one cluster", &mut nodes, |nodes| whole(nodes, 1)).await;
    until("it names the setting", &mut nodes, |nodes| {
        nodes[0].broker.problem().is_some_and(|why| why.contains("raft_cluster_state"))
    })
    .await;

    for node in nodes {
        node.end().await;
    }
    let mut alone = [start(survivor()).await];
    until("it recovers once the others are gone", &mut alone, |nodes| whole(nodes, 1)).await;
}
