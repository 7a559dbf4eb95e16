//! The built-in Raft: several nodes agree on one record and store it.
//!
//! openraft implements the protocol. This module gives it a disk (`store`), a state machine (`machine`) and messages
//! (`network`), writes proposals to its log (`propose`), and reports who leads (`leadership`). A leader also needs a
//! `lease`. No other module uses openraft.

mod bootstrap;
mod copy;
mod founding;
mod leadership;
mod lease;
mod machine;
mod members;
pub(crate) mod message;
mod network;
mod open_proposals;
mod other_cluster;
mod pre_vote;
mod propose;
mod recover;
mod silence;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod types;
mod write;

use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, ProposalId};
use failover_core::node::Token;
use failover_core::record::Change;
use failover_core::time::Time;
use openraft::rt::WatchReceiver;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub(crate) use self::copy::{read as read_record, write as write_record};

use self::bootstrap::Invited;
use self::leadership::Watcher;
use self::lease::Lease;
use self::machine::{Applied, Machine, Raft};
use self::message::{FreshNode, MemberAnswer, MemberCall, MemberStatus, RaftReply};
use self::network::{Contacts, DiskLag, IncomingSnapshot, Network};
use self::open_proposals::OpenProposals;
use self::propose::Proposer;
use self::store::{Founder, Meta, Opened, Store, StoreThread, StoredCluster};
pub(crate) use self::types::random;
use self::types::{MemberId, ProcessRun};
use crate::broker::Ended;
use crate::clock::Clock;
use crate::mutex::lock;
use crate::peers::{Lane, Peers};

/// Maximum number of events that wait for the driver. Raft waits when the queue is full.
const EVENTS_MAX: usize = 1024;
/// A snapshot is made after this many entries.
const SNAPSHOT_ENTRIES: u64 = 1000;
/// Number of log entries that are kept after a snapshot, for followers that are slightly behind.
const KEPT_ENTRIES: u64 = 200;
/// Maximum number of queued invitations. The node accepts only one.
const INVITES_MAX: usize = 4;
/// Maximum time for a clean shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a member.
#[derive(Clone, Debug)]
pub(crate) struct RaftSettings {
    /// The address it advertises.
    pub(crate) addr: Addr,
    /// The directory for persistent state.
    pub(crate) data_dir: PathBuf,
    /// The initial members of a new cluster, with or without this node. For an existing cluster, the nodes that should be
    /// members.
    pub(crate) cluster: Vec<Addr>,
    /// Whether saved members that are not in `cluster` are removed at the start.
    pub(crate) removes_unlisted_members: bool,
    /// The interval between heartbeats of the leader.
    pub(crate) heartbeat_ms: u64,
    /// The minimum and maximum election timeout.
    pub(crate) election_min_ms: u64,
    pub(crate) election_max_ms: u64,
}

impl RaftSettings {
    /// The configured nodes including this one, sorted and without duplicates.
    fn initial_members(&self) -> Vec<Addr> {
        let mut list = self.cluster.clone();
        list.push(self.addr.clone());
        list.sort();
        list.dedup();
        list
    }
}

/// This node as a current or joining member of a cluster. Clones share their state.
#[derive(Clone)]
pub(crate) struct RaftBroker(Arc<RaftInner>);

struct RaftInner {
    settings: RaftSettings,
    config: Arc<Config>,
    peers: Peers,
    clock: Clock,
    lease: Lease,
    contacts: Contacts,
    /// Says that configured nodes belong to another cluster, and when that was found.
    other_cluster: Mutex<Option<(String, Time)>>,
    /// Says that a write does not end.
    disk_problem: Mutex<Option<String>>,
    /// Says that the file of the store is gone.
    store_deleted: OnceLock<String>,
    /// What this node waits for, while it is not in a cluster.
    waits_for: Mutex<Option<String>>,
    to_driver: mpsc::Sender<Event>,
    /// The stored identity of this node.
    meta: Mutex<Meta>,
    /// `None` after the broker was stopped.
    open: Mutex<Option<(Store, StoreThread)>>,
    /// Set once Raft is running.
    running: watch::Sender<Option<RunningRaft>>,
    ended: watch::Sender<Option<Ended>>,
    invites: mpsc::Sender<Invited>,
    /// Held while the members are changed.
    changing: tokio::sync::Mutex<()>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// This node's Raft.
#[derive(Clone)]
struct RunningRaft {
    raft: Raft,
    network: Network,
    applied: Applied,
    proposer: Proposer,
}

impl std::fmt::Debug for RaftBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftBroker").field("meta", &self.0.meta).finish_non_exhaustive()
    }
}

impl RaftBroker {
    /// Opens the store and takes part in its cluster; without a record, looks for a cluster or founds it, in the background
    /// and without a time limit. The first event is the record.
    ///
    /// # Errors
    /// A sentence, if the store cannot be opened or Raft cannot be started.
    pub(crate) async fn start(
        settings: RaftSettings,
        peers: Peers,
        clock: Clock,
    ) -> Result<(Self, mpsc::Receiver<Event>), String> {
        let config = Arc::new(config(&settings)?);
        let (dir, addr) = (settings.data_dir.clone(), settings.addr.clone());
        let opened = tokio::task::spawn_blocking(move || Store::open(&dir, &addr)).await;
        let Opened { store, thread, meta } = opened
            .map_err(|error| format!("the store was not opened: {error}"))?
            .map_err(|error| error.to_string())?;
        let (to_driver, events) = mpsc::channel(EVENTS_MAX);
        let (invites, invited) = mpsc::channel(INVITES_MAX);
        let this = Self(Arc::new(RaftInner {
            lease: Lease::new(Duration::from_millis(settings.election_max_ms)),
            settings,
            config,
            peers,
            clock,
            contacts: Contacts::default(),
            other_cluster: Mutex::default(),
            disk_problem: Mutex::default(),
            store_deleted: OnceLock::new(),
            waits_for: Mutex::default(),
            to_driver,
            meta: Mutex::new(meta),
            open: Mutex::new(Some((store, thread))),
            running: watch::Sender::default(),
            ended: watch::Sender::default(),
            invites,
            changing: tokio::sync::Mutex::default(),
            tasks: Mutex::default(),
        }));
        if this.meta().cluster.is_some() {
            let started = async {
                this.recover_if_asked().await?;
                this.start_raft().await
            };
            if let Err(why) = started.await {
                // A host program may try again at once, and needs the lock of the store.
                this.stop().await;
                return Err(why);
            }
        } else {
            let newcomer = this.clone();
            this.spawn(async move {
                if let Err(why) = newcomer.find_cluster(invited).await {
                    newcomer.0.ended.send_replace(Some(Ended::Failed(why)));
                }
            });
        }
        Ok((this, events))
    }

    /// Starts Raft with the member id and cluster from the store.
    async fn start_raft(&self) -> Result<(), String> {
        let RaftInner { settings, to_driver, lease, contacts, clock, peers, .. } = &*self.0;
        let meta = self.meta();
        let cluster = meta.cluster.ok_or("this node has no cluster")?;
        let store = self.store().ok_or("the node is stopping")?;
        let ours = OpenProposals::new(ProcessRun(random()?));
        let (machine, applied) = Machine::restore(store.clone(), ours.clone(), to_driver.clone())?;
        let network = Network {
            own: meta.id,
            cluster: cluster.id,
            peers: peers.clone(),
            clock: *clock,
            lease: lease.clone(),
            contacts: contacts.clone(),
            written: store.written(),
            disk_lag: DiskLag::default(),
            incoming: IncomingSnapshot::default(),
            gave_way: Arc::default(),
            abandoned_term: Arc::default(),
            heartbeat: Duration::from_millis(settings.heartbeat_ms),
            election_max: self.election_max(),
        };
        let failed = |error: &dyn std::fmt::Display| format!("Raft cannot be started: {error}");
        let config = self.0.config.clone();
        let raft = Raft::new(meta.id, config, network.clone(), store.clone(), machine)
            .await
            .map_err(|error| failed(&error))?;
        if let Ok(first) = to_driver.reserve().await {
            applied.go_live(first);
        }
        let (acting_sender, acting) = watch::channel(None);
        let watcher = Watcher {
            raft: raft.clone(),
            network: network.clone(),
            applied: applied.clone(),
            acting: acting_sender,
            election_min: Duration::from_millis(settings.election_min_ms),
            to_driver: to_driver.clone(),
            failure: store.failure(),
            ended: self.0.ended.clone(),
        };
        tokio::spawn(watcher.run());
        let proposer = Proposer::start(raft.clone(), ours, acting, to_driver.clone());
        let running = RunningRaft { raft: raft.clone(), network, applied, proposer };
        self.0.running.send_replace(Some(running.clone()));

        let own = Founder { addr: settings.addr.clone(), nonce: meta.nonce };
        let first = meta.id == MemberId::first(&settings.addr);
        if first && cluster.founders.contains(&own) {
            // This also covers a founder that stopped after it stored its identity and before it wrote the first entry.
            if cluster.founders.first() == Some(&own) {
                founding::write_first(&raft, &cluster.list).await?;
            }
            let this = self.clone();
            self.spawn(async move { this.ensure_started(running, cluster).await });
        }
        let this = self.clone();
        self.spawn(async move { this.reconcile_members().await });
        let this = self.clone();
        self.spawn(async move { this.watch_disk().await });
        let this = self.clone();
        self.spawn(async move { this.watch_directory().await });
        if !first {
            let this = self.clone();
            self.spawn(async move { this.ask_to_join().await });
        }
        Ok(())
    }

    /// Proposes changes. The result arrives as an event, or is returned at once if it is already known.
    pub(crate) fn propose(
        &self,
        id: ProposalId,
        token: Token,
        changes: Vec<Change>,
    ) -> Option<Event> {
        match self.running() {
            Some(running) => running.proposer.propose(id, token, changes),
            None => Some(Event::NotCommitted {
                id,
                why: "this node is starting or stopping".to_owned(),
            }),
        }
    }

    /// Answers a message of another node on the lane of Raft.
    pub(crate) async fn answer(&self, body: &[u8]) -> Vec<u8> {
        let answer = match serde_json::from_slice(body) {
            Ok(ask) => self.answer_to(ask).await,
            Err(error) => MemberAnswer::Refused(format!("the message cannot be read: {error}")),
        };
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    async fn answer_to(&self, ask: MemberCall) -> MemberAnswer {
        match ask {
            MemberCall::Raft(ask) => match self.running() {
                Some(running) => {
                    // A heartbeat needs no disk. But a member that stores nothing must neither count for the lease, nor take
                    // its record for current.
                    let hangs = lock(&self.0.disk_problem).clone().filter(|_| ask.is_heartbeat());
                    MemberAnswer::Raft(match hangs {
                        Some(why) => RaftReply::Refused(why),
                        None => running.network.answer(&running.raft, ask).await,
                    })
                }
                None => MemberAnswer::Refused("this node is not a member yet".to_owned()),
            },
            MemberCall::Hello => self.answer_hello(),
            MemberCall::Invite(cluster) => self.answer_invite(cluster).await,
            MemberCall::Join { cluster, id, addr } => self.answer_join(cluster, id, addr),
        }
    }

    /// Returns the identity and state of this node.
    fn answer_hello(&self) -> MemberAnswer {
        let meta = self.meta();
        let Some(cluster) = meta.cluster else {
            return MemberAnswer::Fresh(FreshNode {
                nonce: meta.nonce,
                list: self.0.settings.initial_members(),
                addr: Some(self.addr().clone()),
            });
        };
        let members = self.running().map(|running| {
            let seen = running.raft.metrics().borrow_watched().clone();
            let nodes = seen.membership_config.nodes();
            nodes.map(|(id, member)| (*id, member.addr.clone())).collect()
        });
        MemberAnswer::Member(MemberStatus {
            id: meta.id,
            cluster,
            members: members.unwrap_or_default(),
            addr: Some(self.addr().clone()),
        })
    }

    /// Accepts an invitation, unless this node is a member of another cluster.
    async fn answer_invite(&self, cluster: StoredCluster) -> MemberAnswer {
        let meta = self.meta();
        match meta.cluster {
            Some(own) if own.id == cluster.id => return MemberAnswer::Joined(meta.id),
            Some(_) => {
                return MemberAnswer::Refused(
                    "this node is a member of another cluster: stop it and remove its raft_data_dir first".to_owned(),
                );
            }
            None => {}
        }
        let (joined, number) = oneshot::channel();
        let waits = self.0.invites.try_send((cluster, joined)).is_ok();
        match number.await {
            Ok(id) if waits => MemberAnswer::Joined(id),
            _ => MemberAnswer::Refused("this node is already joining another cluster".to_owned()),
        }
    }

    /// Sends a message to another node, and waits for the answer.
    async fn call(
        &self,
        to: &Addr,
        ask: &MemberCall,
        limit: Duration,
    ) -> Result<MemberAnswer, String> {
        let body = serde_json::to_vec(ask).map_err(|error| error.to_string())?;
        let answer = self.0.peers.call(to, Lane::Raft, body, limit).await;
        let answer = answer.map_err(|error| error.to_string())?;
        serde_json::from_slice(&answer)
            .map_err(|error| format!("its answer cannot be read: {error}"))
    }

    /// The index of the newest log entry on this node. Everything that the node committed is at or before this index.
    pub(crate) fn log_index(&self) -> u64 {
        let Some(running) = self.running() else { return 0 };
        // Raft renews its metrics at the end of a round, in which it may already have reported a commit.
        let logged = running.raft.metrics().borrow_watched().last_log_index;
        logged.max(running.applied.newest_index()).unwrap_or_default()
    }

    /// Waits until this node has applied the log up to an entry, and reported the results. Returns early if Raft stops.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut running = self.0.running.subscribe();
        let Ok(Some(running)) = running.wait_for(Option::is_some).await.map(|found| found.clone())
        else {
            return;
        };
        let mut last = running.applied.last();
        let _ = last.wait_for(|last| last.is_some_and(|last| last.index >= index)).await;
    }

    /// The reason why the broker stopped working, once it has.
    pub(crate) fn ended(&self) -> watch::Receiver<Option<Ended>> {
        self.0.ended.subscribe()
    }

    /// Shuts down cleanly: finishes pending writes and releases the store for the next process.
    pub(crate) async fn stop(&self) {
        // An aborted task runs up to its next wait, and may start Raft and other tasks until then.
        let next = || lock(&self.0.tasks).pop();
        while let Some(task) = next() {
            task.abort();
            let _ = task.await;
        }
        let open = lock(&self.0.open).take();
        let Some((store, thread)) = open else { return };
        drop(store);
        let running = self.0.running.send_replace(None);
        let stop = async {
            match running {
                Some(running) => {
                    let _ = running.raft.shutdown().await;
                }
                None => {
                    self.0.ended.send_replace(Some(Ended::Stopped));
                }
            }
            thread.join().await;
        };
        if timeout(STOP_TIMEOUT, stop).await.is_err() {
            tracing::warn!("the store was not closed within {} s", STOP_TIMEOUT.as_secs());
        }
    }

    fn running(&self) -> Option<RunningRaft> {
        self.0.running.borrow().clone()
    }

    fn meta(&self) -> Meta {
        lock(&self.0.meta).clone()
    }

    fn store(&self) -> Option<Store> {
        lock(&self.0.open).as_ref().map(|(store, _)| store.clone())
    }

    /// Spawns a task that runs until it ends or this node stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        lock(&self.0.tasks).push(tokio::spawn(task));
    }
}

fn config(settings: &RaftSettings) -> Result<Config, String> {
    let config = Config {
        cluster_name: "redis-failover".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: settings.election_min_ms,
        election_timeout_max: settings.election_max_ms,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: KEPT_ENTRIES,
        // `leadership` allows an election when a majority lacks a leader, also for a restarted leader.
        enable_elect: false,
        enable_leader_restore: Some(false),
        // Otherwise the leader stops when it finds that a follower was restored from a backup.
        allow_log_reversion: Some(true),
        // The others elect a leader only when the removed one falls silent.
        removed_leader_step_down: StepDownPolicy::After(0),
        ..Config::default()
    };
    config.validate().map_err(|error| {
        format!(
            "raft_heartbeat_ms, raft_election_min_ms and raft_election_max_ms are inconsistent: {error}"
        )
    })
}
