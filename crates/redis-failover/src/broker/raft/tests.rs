//! Clusters in one process, over real sockets.

mod backups;
mod founders;
mod giving_way;
mod long_entries;
mod membership;
mod rivals;
mod slow_answers;
mod survivors;

use std::net::SocketAddr;

use failover_core::node::{GroupName, Leadership, NodeId};
use failover_core::record::{GroupEntry, Record, Revision};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::*;
use crate::reserved_port::reserve;
use crate::resolve::Resolver;

/// The timeout for steps that normally take milliseconds.
const PATIENCE: Duration = Duration::from_secs(20);

/// A node, and what its driver would know.
struct RaftNode {
    broker: RaftBroker,
    events: mpsc::Receiver<Event>,
    record: Record,
    leadership: Leadership,
    voters: Vec<NodeId>,
    /// How proposals of this node ended.
    ends: Vec<Event>,
    /// Dropping this closes the node's port.
    _port: oneshot::Sender<()>,
}

/// Addresses that no other test gets, even while their nodes are stopped.
fn addrs(count: usize) -> Vec<Addr> {
    (0..count).map(|_| Addr::from(reserve())).collect()
}

fn settings(addr: &Addr, cluster: &[Addr], dir: &TempDir) -> RaftSettings {
    RaftSettings {
        addr: addr.clone(),
        data_dir: dir.path().join(addr.port().to_string()),
        cluster: cluster.to_vec(),
        removes_unlisted_members: false,
        heartbeat_ms: 50,
        election_min_ms: 150,
        election_max_ms: 300,
    }
}

async fn start(settings: RaftSettings) -> RaftNode {
    start_answering(settings, |broker, body| async move { broker.answer(&body).await }).await
}

/// A node that answers the others in this way.
async fn start_answering<F, Fut>(settings: RaftSettings, answer: F) -> RaftNode
where
    F: Fn(RaftBroker, Vec<u8>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Vec<u8>> + Send + 'static,
{
    let clock = Clock::start();
    let socket: SocketAddr = settings.addr.socket().expect("an IP address");
    // The previous listener may not have closed yet.
    let listener = loop {
        match TcpListener::bind(socket).await {
            Ok(listener) => break listener,
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    };
    let me = settings.addr.clone();
    let peers = Peers::new(settings.addr.clone(), None, Resolver::new(), clock);
    let (broker, events) = RaftBroker::start(settings, peers, clock).await.expect("start");
    let (port, cut) = oneshot::channel::<()>();
    let answering = broker.clone();
    let answer = move |_, body: Vec<u8>| answer(answering.clone(), body);
    tokio::spawn(Peers::serve(listener, me, None, answer, async {
        let _ = cut.await;
    }));
    RaftNode {
        broker,
        events,
        record: Record::default(),
        leadership: Leadership::None,
        voters: Vec::new(),
        ends: Vec::new(),
        _port: port,
    }
}

impl RaftNode {
    /// Processes the pending events.
    fn gather(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            match event {
                Event::Restored(record) => self.record = record,
                Event::Leadership(leadership) => self.leadership = leadership,
                Event::Voters(voters) => self.voters = voters,
                Event::Committed { ref changes, ref id } => {
                    self.record.apply(changes).expect("what is agreed fits");
                    if id.is_some() {
                        self.ends.push(event);
                    }
                }
                Event::NotCommitted { .. } | Event::Unsettled { .. } => self.ends.push(event),
                Event::Probed { .. }
                | Event::Accepted { .. }
                | Event::Ended { .. }
                | Event::Commanded { .. }
                | Event::Testified { .. }
                | Event::Hinted { .. }
                | Event::Vetted { .. }
                | Event::Told { .. }
                | Event::Absent(_)
                | Event::Configured(_)
                | Event::Request { .. } => panic!("{event:?}"),
            }
        }
    }

    fn propose(&mut self, number: u64, change: Change) {
        let Some(token) = self.leadership.token() else { panic!("{:?}", self.leadership) };
        let end = self.broker.propose(ProposalId::Fleet(number), token, vec![change]);
        self.ends.extend(end);
    }
}

async fn until(what: &str, nodes: &mut [RaftNode], mut holds: impl FnMut(&[RaftNode]) -> bool) {
    let wait = async {
        loop {
            nodes.iter_mut().for_each(RaftNode::gather);
            if holds(nodes) {
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    if timeout(PATIENCE, wait).await.is_err() {
        let seen: Vec<_> = nodes.iter().map(|node| (&node.leadership, &node.voters)).collect();
        panic!("not within {PATIENCE:?}: {what}; {seen:?}");
    }
}

/// Commits changes through the current leader. Retries uncommitted changes, because a lease may expire on a busy host.
async fn agree(nodes: &mut [RaftNode], changes: &[Change]) {
    loop {
        until("one leads", nodes, |nodes| leader(nodes).is_some()).await;
        let at = leader(nodes).expect("leader");
        let is_left = |change: &&Change| nodes[at].record.revision(&change.group) == change.expect;
        let left: Vec<Change> = changes.iter().filter(is_left).cloned().collect();
        if left.is_empty() {
            return;
        }
        let ended = nodes[at].ends.len() + left.len();
        for (number, change) in (0..).zip(left) {
            nodes[at].propose(number, change);
        }
        until("they have ended", nodes, |nodes| nodes[at].ends.len() >= ended).await;
    }
}

fn leader(nodes: &[RaftNode]) -> Option<usize> {
    nodes.iter().position(|node| node.leadership.token().is_some())
}

/// Whether one node leads and the others follow it.
fn settled(nodes: &[RaftNode]) -> bool {
    let Some(leader) = leader(nodes) else { return false };
    let name = NodeId::new(&nodes[leader].addr().to_string());
    let follows = Leadership::Follower { leader: name };
    nodes.iter().enumerate().all(|(at, node)| at == leader || node.leadership == follows)
}

impl RaftNode {
    fn addr(&self) -> &Addr {
        &self.broker.0.settings.addr
    }
}

fn change(name: &str, expect: Revision) -> Change {
    let master = "127.0.0.1:6379".parse().expect("address");
    Change {
        group: GroupName::new(name).expect("name"),
        expect,
        what: String::new(),
        entry: Some(GroupEntry::new(master).into()),
        history: None,
    }
}

async fn cluster(addrs: &[Addr], dir: &TempDir) -> Vec<RaftNode> {
    let mut nodes = Vec::new();
    for addr in addrs {
        nodes.push(start(settings(addr, addrs, dir)).await);
    }
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_leads_and_keeps_its_record_after_a_restart() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(1);
    let mut nodes = cluster(&addrs, &dir).await;
    until("it leads", &mut nodes, |nodes| leader(nodes).is_some()).await;
    assert_eq!(nodes[0].voters, [NodeId::new(&addrs[0].to_string())]);
    nodes[0].propose(1, change("a", 0));
    until("it is agreed", &mut nodes, |nodes| nodes[0].ends.len() == 1).await;
    assert!(matches!(nodes[0].ends[0], Event::Committed { id: Some(ProposalId::Fleet(1)), .. }));
    let token = nodes[0].leadership.token().expect("leads");
    assert!(nodes[0].broker.allows(token));
    nodes[0].broker.stop().await;
    until("it says so", &mut nodes, |nodes| nodes[0].leadership == Leadership::None).await;
    until("it has ended", &mut nodes, |nodes| nodes[0].broker.ended().borrow().is_some()).await;
    assert_eq!(*nodes[0].broker.ended().borrow(), Some(Ended::Stopped));
    assert!(!nodes[0].broker.allows(token));
    drop(nodes);

    let mut nodes = cluster(&addrs, &dir).await;
    until("it remembers", &mut nodes, |nodes| nodes[0].record.len() == 1).await;
    until("it leads", &mut nodes, |nodes| leader(nodes).is_some()).await;
    assert!(nodes[0].leadership.token() > Some(token), "in a later term");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_agree_and_two_go_on_without_the_leader() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = cluster(&addrs, &dir).await;
    until("all vote", &mut nodes, |nodes| nodes.iter().all(|node| node.voters.len() == 3)).await;
    let changes: Vec<Change> = (0..100).map(|number| change(&format!("g{number}"), 0)).collect();
    agree(&mut nodes, &changes).await;
    until("all have it", &mut nodes, |nodes| {
        settled(nodes) && nodes.iter().all(|node| node.record.len() == 100)
    })
    .await;

    let first = leader(&nodes).expect("leader");
    let follower = (first + 1) % 3;
    let refused = nodes[follower].broker.propose(ProposalId::Fleet(1), Token(1), vec![]);
    assert!(matches!(refused, Some(Event::NotCommitted { .. })), "{refused:?}");

    let gone = nodes.remove(first);
    gone.broker.stop().await;
    drop(gone);
    agree(&mut nodes, &[change("later", 0)]).await;
    until("both have it", &mut nodes, |nodes| nodes.iter().all(|node| node.record.len() == 101))
        .await;

    nodes.push(start(settings(&addrs[first], &addrs, &dir)).await);
    until("the third catches up", &mut nodes, |nodes| {
        settled(nodes) && nodes.iter().all(|node| node.record.len() == 101)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_acts_on_nothing() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = cluster(&addrs, &dir).await;
    until("one leads", &mut nodes, settled).await;
    let at = leader(&nodes).expect("leader");
    let token = nodes[at].leadership.token().expect("leads");
    let mut alone = vec![nodes.remove(at)];
    for node in nodes {
        node.broker.stop().await;
    }
    alone[0].propose(1, change("a", 0));
    until("it steps back", &mut alone, |nodes| nodes[0].leadership == Leadership::None).await;
    let broker = &alone[0].broker;
    assert!(!broker.allows(token));
    until("nothing is known of it", &mut alone, |nodes| !nodes[0].ends.is_empty()).await;
    // Its lease may have been over before it was asked.
    let ends = &alone[0].ends[..];
    assert!(matches!(ends, [Event::Unsettled { .. } | Event::NotCommitted { .. }]), "{ends:?}");
}

impl RaftNode {
    /// Simulates the end of the process: closes the port and releases the store.
    async fn end(self) {
        self.broker.stop().await;
    }

    fn id(&self) -> MemberId {
        self.broker.meta().id
    }
}

fn wipe(addr: &Addr, dir: &TempDir) {
    std::fs::remove_dir_all(dir.path().join(addr.port().to_string())).expect("remove");
}

fn voters(nodes: &[&RaftNode]) -> Vec<NodeId> {
    let mut names: Vec<NodeId> =
        nodes.iter().map(|node| NodeId::new(&node.addr().to_string())).collect();
    names.sort();
    names
}

/// Whether all nodes follow one leader, know the same voters, and have this number of groups.
fn whole(nodes: &[RaftNode], groups: usize) -> bool {
    let names = voters(&nodes.iter().collect::<Vec<_>>());
    let knows = |node: &RaftNode| {
        node.voters == names
            && node.record.len() == groups
            && node.broker.members().len() == nodes.len()
    };
    settled(nodes) && nodes.iter().all(knows)
}

/// Three nodes with one group, settled.
async fn three(addrs: &[Addr], dir: &TempDir) -> Vec<RaftNode> {
    let mut nodes = cluster(&addrs[..3], dir).await;
    agree(&mut nodes, &[change("first", 0)]).await;
    until("all have it", &mut nodes, |nodes| whole(nodes, 1)).await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_find_each_other_in_any_order_and_again_after_all_ended() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    // The one with the lowest address comes last, and seconds later.
    let mut sorted = addrs.clone();
    sorted.sort();
    let mut nodes = vec![start(settings(&sorted[2], &addrs, &dir)).await];
    sleep(Duration::from_millis(300)).await;
    assert_eq!(nodes[0].leadership, Leadership::None, "one of three founds nothing");
    nodes.push(start(settings(&sorted[1], &addrs, &dir)).await);
    until("two of three lead", &mut nodes, settled).await;
    nodes.push(start(settings(&sorted[0], &addrs, &dir)).await);
    until("the third is taken in", &mut nodes, |nodes| whole(nodes, 0)).await;
    agree(&mut nodes, &[change("a", 0)]).await;
    until("all have it", &mut nodes, |nodes| whole(nodes, 1)).await;

    for node in nodes {
        node.end().await;
    }
    let mut nodes = cluster(&addrs, &dir).await;
    until("all are back", &mut nodes, |nodes| whole(nodes, 1)).await;
    assert_eq!(nodes[0].broker.members().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_store_rejoins_with_a_new_id() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = three(&addrs, &dir).await;
    let lost = nodes.remove(0);
    let (addr, id) = (lost.addr().clone(), lost.id());
    lost.end().await;
    wipe(&addr, &dir);
    nodes.push(start(settings(&addr, &addrs, &dir)).await);
    until("it is taken in again", &mut nodes, |nodes| whole(nodes, 1)).await;
    assert_ne!(nodes[2].id(), id);
    let members = nodes[2].broker.members();
    assert_eq!(members.len(), 3, "{members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_node_is_added_automatically() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(2);
    let mut nodes = vec![start(settings(&addrs[0], &addrs[..1], &dir)).await];
    until("it leads", &mut nodes, settled).await;
    nodes[0].propose(1, change("a", 0));
    until("it is agreed", &mut nodes, |nodes| whole(nodes, 1)).await;
    nodes.remove(0).end().await;
    let mut nodes = cluster(&addrs, &dir).await;
    until("both are members", &mut nodes, |nodes| whole(nodes, 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_nodes_that_start_before_the_one_with_the_record_are_reported_as_another_cluster() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut old = vec![start(settings(&addrs[0], &addrs[..1], &dir)).await];
    until("it leads alone", &mut old, |nodes| whole(nodes, 0)).await;
    old.remove(0).end().await;
    let mut nodes = Vec::new();
    for addr in &addrs[1..] {
        nodes.push(start(settings(addr, &addrs, &dir)).await);
    }
    let leads = |node: &RaftNode| matches!(node.leadership, Leadership::Leader(_));
    until("the new nodes have a leader", &mut nodes, |nodes| nodes.iter().any(leads)).await;
    nodes.push(start(settings(&addrs[0], &addrs, &dir)).await);
    until("both leaders report it", &mut nodes, |nodes| {
        let problems = nodes.iter().filter_map(|node| node.broker.problem());
        problems.filter(|why| why.contains("both clusters may act")).count() == 2
    })
    .await;

    let old = nodes.remove(2);
    for node in std::mem::replace(&mut nodes, vec![old]) {
        node.end().await;
    }
    for addr in &addrs[1..] {
        let settings = settings(addr, &addrs, &dir);
        std::fs::remove_dir_all(&settings.data_dir).expect("it is ours");
        nodes.push(start(settings).await);
    }
    until("the advice makes one cluster", &mut nodes, |nodes| {
        whole(nodes, 0) && nodes.iter().all(|node| node.broker.problem().is_none())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_goes_on_with_the_record_and_without_the_others() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(5);
    let nodes = three(&addrs, &dir).await;
    for node in nodes {
        node.end().await;
    }
    let alone = [addrs[0].clone(), addrs[3].clone()];
    let recovered = |addr: &Addr| RaftSettings {
        removes_unlisted_members: true,
        ..settings(addr, &alone, &dir)
    };
    let mut nodes = vec![start(recovered(&addrs[0])).await];
    until("it leads alone", &mut nodes, |nodes| whole(nodes, 1)).await;
    let cluster_id = nodes[0].broker.meta().cluster.expect("cluster").id;
    nodes.push(start(recovered(&addrs[3])).await);
    until("another is taken in", &mut nodes, |nodes| whole(nodes, 1)).await;

    // A removed node returns with its old store. It and the cluster ignore each other's messages.
    let mut back = vec![start(settings(&addrs[1], &addrs[..3], &dir)).await];
    until("it is told", &mut back, |nodes| {
        nodes[0].broker.problem().is_some_and(|why| why.contains("belongs to the cluster"))
    })
    .await;
    until("both are there still", &mut nodes, |nodes| whole(nodes, 1)).await;

    nodes.remove(0).end().await;
    let again = start(recovered(&addrs[0])).await;
    let same = again.broker.meta().cluster.expect("cluster").id;
    assert_eq!(same, cluster_id, "an equal list changes nothing");
    nodes.push(again);
    until("both are there", &mut nodes, |nodes| whole(nodes, 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_outlasts_compaction_and_reaches_a_new_member_by_snapshot() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(2);
    let mut nodes = vec![start(settings(&addrs[0], &addrs[..1], &dir)).await];
    until("it leads", &mut nodes, settled).await;
    for number in 0..SNAPSHOT_ENTRIES + 100 {
        nodes[0].propose(number, change(&format!("g{}", number % 50), number / 50));
        let count = usize::try_from(number).expect("few") + 1;
        until("it is agreed", &mut nodes, |nodes| nodes[0].ends.len() == count).await;
    }
    let raft = nodes[0].broker.running().expect("runs").raft;
    let purged = raft.wait(Some(PATIENCE)).metrics(|seen| seen.purged.is_some(), "purged").await;
    purged.expect("the log is cut");
    nodes.push(start(settings(&addrs[1], &addrs[..1], &dir)).await);
    sleep(Duration::from_millis(300)).await;
    let leading = nodes[0].broker.clone();
    assert_eq!(leading.add(&addrs[1], None).await, Ok(()));
    until("both have it", &mut nodes, |nodes| whole(nodes, 50)).await;
    assert_eq!(nodes[0].record, nodes[1].record);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_loses_its_remaining_follower_too() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(5);
    let mut nodes = cluster(&addrs, &dir).await;
    until("one leads", &mut nodes, settled).await;
    let mut smaller = vec![nodes.remove(leader(&nodes).expect("leader")), nodes.remove(0)];
    let token = smaller[0].leadership.token().expect("it led a moment ago");
    for node in nodes {
        node.end().await;
    }
    until("both know", &mut smaller, |nodes| {
        nodes.iter().all(|node| node.leadership == Leadership::None)
    })
    .await;
    assert!(!smaller[0].broker.allows(token));
    assert!(!smaller[1].broker.follows(token));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_survivors_the_one_with_the_longer_log_is_followed() {
    let dir = TempDir::new().expect("directory");
    let addrs = addrs(3);
    let mut nodes = three(&addrs, &dir).await;
    let behind = nodes.remove((leader(&nodes).expect("leader") + 1) % 3);
    let late = behind.addr().clone();
    behind.end().await;
    let changes: Vec<Change> = (0..20).map(|number| change(&format!("g{number}"), 0)).collect();
    agree(&mut nodes, &changes).await;
    until("both have it", &mut nodes, |nodes| nodes.iter().all(|node| node.record.len() == 21))
        .await;
    let first = nodes[0].addr().clone();
    for node in nodes {
        node.end().await;
    }

    let left = [first, late];
    let mut nodes = Vec::new();
    for addr in &left {
        let settings =
            RaftSettings { removes_unlisted_members: true, ..settings(addr, &left, &dir) };
        nodes.push(start(settings).await);
    }
    assert_eq!(nodes[0].broker.meta().cluster, nodes[1].broker.meta().cluster);
    until("both have everything", &mut nodes, |nodes| whole(nodes, 21)).await;
    agree(&mut nodes, &[change("later", 0)]).await;
    until("and go on", &mut nodes, |nodes| whole(nodes, 22)).await;
}
