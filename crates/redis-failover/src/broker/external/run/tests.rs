//! One node on a real etcd. The test takes the place of the driver.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, ProposalId};
use failover_core::node::{GroupName, Leadership, NodeId};
use failover_core::record::{Change, GroupEntry};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::broker::external::{
    EVENTS_MAX, EtcdPlace, ExternalBroker, OwnNode, StorePlace, StoreSettings,
};
use crate::clock::Clock;
use crate::redis::tests::common::{Agree, PATIENCE, Store};

fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

fn start(store: &Store) -> (ExternalBroker, mpsc::Receiver<Event>) {
    let place = StorePlace::Etcd(EtcdPlace {
        servers: vec![store.addrs()],
        tls: None,
        prefix: Store::new_place(),
        lease_ttl: Duration::from_secs(60),
        login: None,
        names: Default::default(),
    });
    let own_node = OwnNode { node: NodeId::new("a:1"), addr: addr(1), http: None, run: 1 };
    let settings = StoreSettings { place, own_node, needs_secret: false, masters: Vec::new() };
    ExternalBroker::start(settings, Clock::start())
}

async fn next(events: &mut mpsc::Receiver<Event>) -> Event {
    timeout(PATIENCE, events.recv()).await.expect("an event comes").expect("the broker runs")
}

/// The leader answers a forwarded request with its index, and the follower waits for that before it answers its client.
#[tokio::test]
async fn the_index_includes_a_commit_as_soon_as_that_is_reported() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let store = Store::start(Agree::Etcd, 1);
    let (broker, mut events) = start(&store);
    let token = loop {
        if let Event::Leadership(Leadership::Leader(token)) = next(&mut events).await {
            break token;
        }
    };
    while events.try_recv().is_ok() {}
    // Two proposals share one write. With room for one event, the broker has to wait after it has reported the first.
    let _taken = broker.0.to_driver.try_reserve_many(EVENTS_MAX - 1).expect("it is empty");
    for port in [2, 3] {
        let (group, entry) = (GroupName::from(&addr(port)), GroupEntry::new(addr(port)));
        let change = Change {
            group,
            expect: 0,
            what: String::new(),
            entry: Some(entry.into()),
            history: None,
        };
        assert!(broker.propose(ProposalId::Fleet(port.into()), token, vec![change]).is_none());
    }
    while !matches!(next(&mut events).await, Event::Committed { .. }) {}
    assert!(broker.log_index() > *broker.0.applied.borrow(), "it is set only after the events");
    drop(events);
    broker.stop().await;
}
