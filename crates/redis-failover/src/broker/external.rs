//! The brokers `etcd` and `zk`, whose servers run apart from this program.
//!
//! Both store small values under paths, and remove the values of a session when it ends. Everything else is built on
//! that: the oldest candidate leads (`cluster_state`), each group is a value that only the leader writes (`groups`,
//! `write`), every node reads each change (`run`), and members are values that outlive their sessions (`members`).
//! `store` has the types that the two share, and `session` passes each call to `zk` or `etcd`. `layout` defines what is
//! stored where.

mod absent;
mod cluster_state;
mod dial;
mod etcd;
mod feed;
mod groups;
mod joining;
mod layout;
mod members;
mod migrate;
mod run;
mod session;
mod store;
mod unreached;
mod write;
#[cfg(not(redis_failover_no_zookeeper))]
mod zk;
mod zk_place;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, ProposalId};
use failover_core::node::{NodeId, Token};
use failover_core::record::Change;
use secrecy::SecretString;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use self::cluster_state::ClusterState;
use self::session::StoreSession;
use self::write::PendingProposal;
use super::Ended;
use crate::clock::Clock;
use crate::http_addr::HttpAddr;
use crate::mutex::lock;

pub(crate) use self::etcd::EtcdPlace;
pub(crate) use self::migrate::{FoundRecord, RecordStore};
pub(crate) use self::zk_place::ZkPlace;

/// Maximum number of events that wait for the driver.
const EVENTS_MAX: usize = 1024;
/// Maximum number of proposals that wait to be written.
const PROPOSALS_MAX: usize = 4096;
/// Maximum time for a clean end.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// A store that answered within this time is not reported as a problem.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(2);
/// Maximum time to find out who leads.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(200);

/// Which store is used, and how to reach it.
#[derive(Clone, Debug)]
pub(crate) enum StorePlace {
    Zk(ZkPlace),
    Etcd(EtcdPlace),
}

impl StorePlace {
    /// The name of the broker.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Zk(_) => "zk",
            Self::Etcd(_) => "etcd",
        }
    }

    /// Looks up the names of all servers in advance, until the result is dropped.
    fn keep_resolving(&self) -> AbortOnDropHandle<()> {
        let (Self::Zk(ZkPlace { names, servers, .. })
        | Self::Etcd(EtcdPlace { names, servers, .. })) = self;
        AbortOnDropHandle::new(tokio::spawn(names.clone().keep_renewing(servers.clone())))
    }

    /// The path below which a cluster stores everything, and the setting for it.
    fn root(&self) -> (&'static str, &str) {
        match self {
            Self::Zk(place) => ("zk_path", &place.base),
            Self::Etcd(place) => ("etcd_prefix", &place.prefix),
        }
    }
}

/// This node.
#[derive(Clone, Debug)]
pub(crate) struct OwnNode {
    /// Its name, which is the same after each start.
    pub(crate) node: NodeId,
    /// Where the other nodes reach it.
    pub(crate) addr: Addr,
    /// The address of its HTTP API.
    pub(crate) http: Option<HttpAddr>,
    /// A number that is different after each start.
    pub(crate) run: u64,
}

impl OwnNode {
    /// The address for tools of the original: that of the HTTP API, or else that for other nodes.
    fn public_addr(&self) -> String {
        self.http.as_ref().map_or(&self.addr, |http| &http.addr).to_string()
    }
}

/// The settings of the broker.
#[derive(Clone, Debug)]
pub(crate) struct StoreSettings {
    pub(crate) place: StorePlace,
    pub(crate) own_node: OwnNode,
    /// Whether the nodes share a secret that is kept in the store.
    pub(crate) needs_secret: bool,
    /// The masters that its configuration names.
    pub(crate) masters: Vec<Addr>,
}

/// This node as a member of a cluster that uses a store. A clone is the same node.
#[derive(Clone)]
pub(crate) struct ExternalBroker(Arc<ExternalInner>);

struct ExternalInner {
    settings: StoreSettings,
    clock: Clock,
    to_driver: mpsc::Sender<Event>,
    proposals: mpsc::Sender<PendingProposal>,
    cluster_state: Mutex<ClusterState>,
    /// The current session, if there is one.
    session: Mutex<Option<Arc<StoreSession>>>,
    /// Why there is no session, or what is wrong with it: a sentence.
    problem: Mutex<Option<String>>,
    /// Why the store would refuse a decision although the session works: a sentence.
    write_problem: Mutex<Option<String>>,
    failed_calls: Mutex<unreached::FailedCalls>,
    /// The last change of the store that this node knows. It is set first, because the core may answer a request at once.
    newest: AtomicU64,
    /// The last change of the store that was sent to the core.
    applied: watch::Sender<u64>,
    /// Incremented when the members change.
    members_changed: watch::Sender<u64>,
    secret: watch::Sender<Option<SecretString>>,
    /// The masters that the original stored, as soon as they are read.
    inherited: watch::Sender<Option<Vec<Addr>>>,
    renew_now: Notify,
    /// The leadership that this node wants to end.
    giving_way: Mutex<Option<Token>>,
    stopping: watch::Sender<bool>,
    ended: watch::Sender<Option<Ended>>,
    /// Held while the members are changed.
    changing: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for ExternalBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalBroker")
            .field("who", &self.0.settings.own_node)
            .finish_non_exhaustive()
    }
}

impl ExternalBroker {
    /// Connects to the store in the background, however long that takes. The first event is the record.
    pub(crate) fn start(settings: StoreSettings, clock: Clock) -> (Self, mpsc::Receiver<Event>) {
        let (to_driver, events) = mpsc::channel(EVENTS_MAX);
        let (proposals, proposed) = mpsc::channel(PROPOSALS_MAX);
        let this = Self(Arc::new(ExternalInner {
            settings,
            clock,
            to_driver,
            proposals,
            cluster_state: Mutex::default(),
            session: Mutex::default(),
            problem: Mutex::default(),
            write_problem: Mutex::default(),
            failed_calls: Mutex::default(),
            newest: AtomicU64::default(),
            applied: watch::Sender::default(),
            members_changed: watch::Sender::default(),
            secret: watch::Sender::default(),
            inherited: watch::Sender::default(),
            renew_now: Notify::new(),
            giving_way: Mutex::default(),
            stopping: watch::Sender::default(),
            ended: watch::Sender::default(),
            changing: tokio::sync::Mutex::default(),
        }));
        tokio::spawn(this.clone().run(proposed));
        (this, events)
    }

    /// Its name in settings and answers.
    pub(crate) fn name(&self) -> &'static str {
        self.0.settings.place.name()
    }

    /// Proposes changes. The result comes as an event, and is returned at once if it is already known.
    pub(crate) fn propose(
        &self,
        id: ProposalId,
        token: Token,
        changes: Vec<Change>,
    ) -> Option<Event> {
        let acting = self.cluster_state().acting_token(self.0.clock.now());
        if let Err(why) = write::may_act(acting, token) {
            return Some(Event::NotCommitted { id, why });
        }
        match self.0.proposals.try_send(PendingProposal { id, token, changes }) {
            Ok(()) => None,
            Err(
                mpsc::error::TrySendError::Full(PendingProposal { id, .. })
                | mpsc::error::TrySendError::Closed(PendingProposal { id, .. }),
            ) => {
                let why = format!("{PROPOSALS_MAX} decisions are already waiting for agreement");
                Some(Event::NotCommitted { id, why })
            }
        }
    }

    /// The last change of the store on this node. Everything that this node committed is at or before it.
    pub(crate) fn log_index(&self) -> u64 {
        self.0.newest.load(Ordering::SeqCst)
    }

    /// Waits until this node has read a change of the store and sent the events for it.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let _ = self.0.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }

    /// The maximum age of what this node shows; `None` if the store has never answered.
    pub(crate) fn age(&self) -> Option<Duration> {
        let contact = self.cluster_state().last_contact()?;
        Some(self.0.clock.now().since(contact))
    }

    /// What is wrong with the store or with this node's place in it: a sentence.
    pub(crate) fn problem(&self) -> Option<String> {
        let why = lock(&self.0.problem).clone();
        if self.age().is_none_or(|age| age >= CONTACT_AGE_MAX) {
            return why.or_else(|| Some(format!("{} does not answer yet", self.name())));
        }
        let own = self.duplicate_name_problem().or_else(|| self.not_member_problem());
        let why = why.or_else(|| lock(&self.0.write_problem).clone());
        own.or(why).or_else(|| self.unreached_problem())
    }

    /// Whether this node leads under this token, with a session that cannot have expired.
    pub(crate) fn allows(&self, token: Token) -> bool {
        self.cluster_state().acting_token(self.0.clock.now()) == Some(token)
    }

    /// Whether the leader with this token was confirmed a moment ago. Only then may this node send commands for it.
    pub(crate) fn follows(&self, token: Token) -> bool {
        self.cluster_state().follows(token, self.0.clock.now())
    }

    /// Asks the store who leads. The answer is not older than the question.
    pub(crate) async fn confirm_leader(&self) {
        let Some(session) = self.session() else { return };
        let sent = self.0.clock.now();
        if let Ok(Ok(leader)) = timeout(CONFIRM_TIMEOUT, session.leader_now()).await {
            self.cluster_state().confirm(leader, sent);
        }
    }

    /// Ends the session that has this token. With the next one this node is the last candidate.
    pub(crate) fn give_way(&self, token: Token) {
        *lock(&self.0.giving_way) = Some(token);
    }

    /// The newest token that this node knows of.
    pub(crate) fn term(&self) -> Option<u64> {
        self.cluster_state().term()
    }

    /// The reason why the broker stopped working, once it has.
    pub(crate) fn ended(&self) -> watch::Receiver<Option<Ended>> {
        self.0.ended.subscribe()
    }

    /// Ends the session at once, so that another node can lead.
    pub(crate) async fn stop(&self) {
        self.0.stopping.send_replace(true);
        let mut ended = self.0.ended.subscribe();
        let end = ended.wait_for(Option::is_some);
        if timeout(STOP_TIMEOUT, end).await.is_err() {
            tracing::warn!(
                "the session in {} was not closed within {} s; it will expire",
                self.name(),
                STOP_TIMEOUT.as_secs()
            );
        }
    }

    /// The secret that the nodes share, as soon as the store has it.
    pub(crate) async fn secret(&self) -> Option<SecretString> {
        let mut secret = self.0.secret.subscribe();
        secret.wait_for(Option::is_some).await.ok().and_then(|secret| secret.clone())
    }

    /// The masters that the original monitored from this place, as soon as they are read. Empty if this program already
    /// has a record there.
    pub(crate) async fn inherited(&self) -> Vec<Addr> {
        let mut inherited = self.0.inherited.subscribe();
        let inherited = inherited.wait_for(Option::is_some).await;
        inherited.ok().and_then(|inherited| inherited.clone()).unwrap_or_default()
    }

    fn session(&self) -> Option<Arc<StoreSession>> {
        lock(&self.0.session).clone()
    }

    fn cluster_state(&self) -> MutexGuard<'_, ClusterState> {
        lock(&self.0.cluster_state)
    }
}
