//! Starts this node as a member of a cluster: its broker, its port for other nodes, and the calls between them.
//!
//! A single node has no port, and its broker agrees with every decision.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Event;
use failover_core::node::NodeId;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::broker::external::{self, EtcdPlace, ExternalBroker, OwnNode, StorePlace, ZkPlace};
use crate::broker::raft::{RaftBroker, RaftSettings};
use crate::broker::{Broker, Ended};
use crate::clock::Clock;
use crate::cluster::{Cluster, MultiNodeCluster, NodeListener};
use crate::config::{BrokerKind, Config, ListenAddr, SavedState};
use crate::events::Events;
use crate::http_addr::HttpAddr;
use crate::node_calls::{self, Ask, Inbound, NodeCalls, Reply};
use crate::peers::{Lane, Peers, Secret};
use crate::requests::Requests;
use crate::resolve::Resolver;
use crate::start_error::StartError;
use crate::tasks::Tasks;
use crate::watched_files::FileFault;
use identity::NodeIdentity;

mod identity;

/// The parts of a member that the loop needs.
pub(crate) struct MemberParts {
    pub(crate) node: NodeId,
    pub(crate) broker: Broker,
    pub(crate) broker_events: mpsc::Receiver<Event>,
    pub(crate) inbound: mpsc::Receiver<Inbound>,
    pub(crate) node_calls: Option<NodeCalls>,
    pub(crate) cluster: Cluster,
}

/// What a member needs from the rest of the program.
pub(crate) struct MemberContext {
    pub(crate) clock: Clock,
    pub(crate) resolver: Resolver,
    pub(crate) events: Events,
    pub(crate) requests: Requests,
    pub(crate) stop: Arc<watch::Sender<bool>>,
    /// The port for Sentinel clients, if there is one.
    pub(crate) sentinel_port: Option<u16>,
}

impl MemberParts {
    /// A single node. Its broker sends no events, and no other node calls it.
    pub(crate) fn alone(config: &Config, http: Option<SocketAddr>) -> Self {
        let (node, http) = (NodeId::new(&config.node), http_addr(config, http, None));
        let (_, broker_events) = mpsc::channel(1);
        let (_, inbound) = mpsc::channel(1);
        let cluster = Cluster::Alone { node: node.clone(), http };
        let broker = Broker::Solo { node: node.clone() };
        Self { node, broker, broker_events, inbound, node_calls: None, cluster }
    }

    /// A node of a cluster, and its tasks.
    ///
    /// # Errors
    /// If its address is in use, or its store cannot be opened.
    pub(crate) async fn start_in_cluster(
        config: &Config,
        context: &MemberContext,
        http: Option<SocketAddr>,
        tasks: &mut Tasks,
    ) -> Result<Self, StartError> {
        let specific_http_addr = http_addr(config, http, None).map(|http| http.addr);
        let place =
            NodeIdentity::bind(config, specific_http_addr.as_ref(), &context.resolver).await?;
        let is_loopback_fallback = config.raft.addr.is_none() && place.addr.is_loopback();
        let http = http_addr(config, http, (!is_loopback_fallback).then_some(&place.addr));
        let sentinel =
            context.sentinel_port.and_then(|port| sentinel_addr(config, &place.addr, port));
        // The names of nodes must not wait behind those of many dead servers.
        let (clock, resolver) = (context.clock, Resolver::new());
        let secret = Secret::default();
        let peers =
            Peers::with_shared_secret(place.addr.clone(), Arc::clone(&secret), resolver, clock);
        let is_raft = config.broker == BrokerKind::Raft;
        let shares = config.cluster_secret.is_some() || config.cluster_open || is_raft;
        if shares {
            let _ = secret.set(config.cluster_secret.clone());
        }
        let unusable = |fault: FileFault| StartError::Store(fault.message);
        let (broker, broker_events) = match config.broker {
            BrokerKind::None | BrokerKind::Raft => {
                let settings = raft_settings(config, place.addr.clone());
                let started = RaftBroker::start(settings, peers.clone(), clock).await;
                let (raft, broker_events) = started.map_err(StartError::Store)?;
                (Broker::Raft(raft), broker_events)
            }
            BrokerKind::Zk => {
                let zk = ZkPlace::of(&config.zk).map_err(unusable)?;
                start_external_broker(config, StorePlace::Zk(zk), &place, http.clone(), clock)
            }
            BrokerKind::Etcd => {
                let etcd = EtcdPlace::of(&config.etcd).map_err(unusable)?;
                start_external_broker(config, StorePlace::Etcd(etcd), &place, http.clone(), clock)
            }
        };
        let (inbox, inbound) = node_calls::inbox();
        let events = context.events.clone();
        let node_calls = NodeCalls::new(peers, clock, events, broker.clone(), inbox.clone());
        let served = (http, sentinel);
        let several = MultiNodeCluster::new(
            place.node.clone(),
            broker.clone(),
            node_calls.clone(),
            clock,
            served,
        );
        let requests = context.requests.clone();
        let listener = NodeListener::new(inbox, requests, clock, broker.clone(), several.clone());
        let stopped = context.stop.subscribe();
        let here = (place.listener, place.addr);
        tasks.push(tokio::spawn(serve(here, secret, broker.clone(), listener, stopped)));
        let end = stop_when_broker_ends(broker.clone(), several.clone(), Arc::clone(&context.stop));
        tasks.push(tokio::spawn(end));
        let (node, node_calls, cluster) =
            (place.node, Some(node_calls), Cluster::MultiNode(several));
        Ok(Self { node, broker, broker_events, inbound, node_calls, cluster })
    }
}

/// The address at which others reach the HTTP listener. If that is on all interfaces, it has the host of `node`.
fn http_addr(config: &Config, bound: Option<SocketAddr>, node: Option<&Addr>) -> Option<HttpAddr> {
    let (listen, bound) = config.addr.as_ref().zip(bound)?;
    let addr = if bound.ip().is_unspecified() {
        Addr::new(node?.host(), bound.port()).ok()?
    } else {
        // The certificate is for the name, if one was given.
        let name = listen.host().filter(|_| listen.is_tls());
        name.and_then(|name| Addr::new(name, bound.port()).ok()).unwrap_or_else(|| bound.into())
    };
    Some(HttpAddr { addr, is_tls: listen.is_tls() })
}

/// The address for Sentinel clients. If `sentinel_addr` is all interfaces, it has the host of the node's own address.
fn sentinel_addr(config: &Config, node: &Addr, port: u16) -> Option<Addr> {
    let announced = config.sentinel_announce_addr.as_ref();
    let port = announced.and_then(ListenAddr::fixed_port).unwrap_or(port);
    if let Some(host) = announced.and_then(ListenAddr::host) {
        return Addr::new(host, port).ok();
    }
    let addrs = config.sentinel_addr.iter().chain(&config.sentinel_more_addrs);
    // A loopback address would lead clients to their own host.
    let is_loopback = |host: &&str| Addr::new(host, port).is_ok_and(|addr| addr.is_loopback());
    let host = addrs.filter_map(ListenAddr::host).min_by_key(is_loopback);
    let is_one = |host: &&str| host.parse::<IpAddr>().map_or(true, |ip| !ip.is_unspecified());
    Addr::new(host.filter(is_one).unwrap_or(node.host()), port).ok()
}

fn start_external_broker(
    config: &Config,
    place: StorePlace,
    here: &NodeIdentity,
    http: Option<HttpAddr>,
    clock: Clock,
) -> (Broker, mpsc::Receiver<Event>) {
    let own_node =
        OwnNode { node: here.node.clone(), addr: here.addr.clone(), http, run: here.run };
    let needs_secret = config.cluster_secret.is_none() && !config.cluster_open;
    let masters = config.all_groups().map(|group| group.master).collect();
    let settings = external::StoreSettings { place, own_node, needs_secret, masters };
    let (external, broker_events) = ExternalBroker::start(settings, clock);
    (Broker::External(external), broker_events)
}

/// Answers other nodes, as soon as the shared secret is known.
async fn serve(
    (listener, me): (TcpListener, Addr),
    known: Secret,
    broker: Broker,
    answering: NodeListener,
    mut stopped: watch::Receiver<bool>,
) {
    let secret = match (known.get(), &broker) {
        (Some(secret), _) => secret.clone(),
        (None, Broker::Solo { .. } | Broker::Raft(_)) => None,
        (None, Broker::External(external)) => {
            let secret = tokio::select! {
                secret = external.secret() => secret,
                _ = stopped.wait_for(|stop| *stop) => return,
            };
            let _ = known.set(secret.clone());
            secret
        }
    };
    let answer = move |lane: Lane, body: Vec<u8>| {
        let (broker, listener) = (broker.clone(), answering.clone());
        async move {
            match (lane, broker) {
                (Lane::Raft, Broker::Raft(raft)) => raft.answer(&body).await,
                (Lane::Raft, Broker::Solo { .. } | Broker::External(_)) => Vec::new(),
                (Lane::NodeCalls, _) => answer_node_call(&listener, &body).await,
            }
        }
    };
    let shutdown = async move {
        let _ = stopped.wait_for(|stop| *stop).await;
    };
    Peers::serve(listener, me, secret, answer, shutdown).await;
}

async fn answer_node_call(listener: &NodeListener, body: &[u8]) -> Vec<u8> {
    let reply = match serde_json::from_slice::<Ask>(body) {
        Ok(ask) => listener.answer(ask).await,
        Err(error) => Reply::Refused(format!("the message cannot be read: {error}")),
    };
    serde_json::to_vec(&reply).unwrap_or_default()
}

/// Stops this node if its broker fails: it can neither act nor vote. A supervisor can start it again.
async fn stop_when_broker_ends(
    broker: Broker,
    cluster: MultiNodeCluster,
    stop: Arc<watch::Sender<bool>>,
) {
    let mut stopped = stop.subscribe();
    tokio::select! {
        end = broker.ended() => {
            if let Ended::Failed(why) = end {
                tracing::error!("{why}");
            }
        }
        _ = stopped.wait_for(|stop| *stop) => {}
        () = cluster.poll_members() => {}
    }
    stop.send_replace(true);
    broker.stop().await;
}

fn raft_settings(config: &Config, addr: Addr) -> RaftSettings {
    RaftSettings {
        addr,
        data_dir: config.raft.data_dir.clone().unwrap_or_default(),
        cluster: config.raft.cluster.clone(),
        removes_unlisted_members: config.raft.cluster_state == SavedState::New,
        heartbeat_ms: millis(config.raft.heartbeat),
        election_min_ms: millis(config.raft.election_min),
        election_max_ms: millis(config.raft.election_max),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
