//! One node of three. The test simulates the servers, the broker and the other nodes.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{
    Answer, CommandResult, Event, GroupSpec, Health, Probed, ProposalId, RefusalCode, Request,
    Sight, Testimony,
};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{Facts, Flavor, Link, ReplicationId, Role};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::notice::{Notice, What};
pub(crate) use failover_core::policy::Policy;
use failover_core::record::GroupEntry;
pub(crate) use failover_core::record::{Change, HookEvent, Outcome, Phase, Record};
pub(crate) use failover_core::time::Time;
pub(crate) use failover_core::view::{How, State};
pub(crate) use failover_core::watch::Death;

pub(crate) use crate::timers::Timers;

pub(crate) const MASTER: u16 = 1;
pub(crate) const REPLICA: u16 = 2;
pub(crate) const OTHER: u16 = 3;
/// The only server that has a loopback address.
pub(crate) const LOCAL: u16 = 60_000;

/// How one server behaves for this node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Server {
    Is(Role),
    Refuses,
    Silent,
    /// Its host does not answer a connection attempt.
    Unreachable,
    /// It rejects this node's login.
    Denies,
    /// It is loading its data.
    Loads,
    /// This node lacks the files for a connection.
    Unprobed,
}

/// One node of three. The test simulates the servers, the broker and the other nodes.
pub(crate) struct Desk {
    pub(crate) fleet: Fleet,
    policies: Policies,
    pub(crate) now: Time,
    flavor: Flavor,
    pub(crate) servers: BTreeMap<u16, Server>,
    /// The master has restarted without its data.
    pub(crate) emptied: bool,
    /// The number of keys that clients wrote after that restart.
    pub(crate) keys_left: u64,
    /// Whether answers have a key count.
    pub(crate) counts_keys: bool,
    /// A replica that has copied the data of the restarted master.
    pub(crate) wiped: Option<u16>,
    /// A server whose address has another process now.
    pub(crate) restarted: Option<u16>,
    /// Addresses that lead to the process of another server now.
    pub(crate) leads_to: BTreeMap<u16, u16>,
    /// Servers that are on another history than the others.
    pub(crate) of_history: BTreeMap<u16, String>,
    /// Servers whose offset is ahead of the others.
    pub(crate) ahead: BTreeMap<u16, u64>,
    /// Proposals are committed at once unless this is set; then they wait in `proposed`.
    pub(crate) slow: bool,
    pub(crate) proposed: Vec<(ProposalId, Vec<Change>)>,
    /// Probes are answered at once unless this is set; then they wait here, with whether they use a new connection.
    pub(crate) probes: Option<Vec<(u16, u64, bool)>>,
    pub(crate) asked: Vec<NodeId>,
    pub(crate) hinted: Vec<NodeId>,
    pub(crate) commands: Vec<(u16, Command, Option<NodeId>, u64)>,
    pub(crate) answers: Vec<Answer>,
    pub(crate) notices: Vec<Notice>,
}

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new(if port == LOCAL { "127.0.0.1" } else { "10.0.0.1" }, port).expect("an address")
}

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name)
}

pub(crate) fn group() -> GroupName {
    GroupName::from(&addr(MASTER))
}

pub(crate) fn master(replicas: &[u16]) -> Server {
    Server::Is(Role::Master { replicas: replicas.iter().copied().map(addr).collect() })
}

pub(crate) fn replica(link: Link) -> Server {
    Server::Is(Role::Replica { master: addr(MASTER), link })
}

pub(crate) fn up() -> Link {
    Link::Up { last_io_secs: 0 }
}

pub(crate) fn down() -> Link {
    Link::Down { since_secs: Some(0) }
}

pub(crate) fn facts(asked_at: Time, port: u16, role: Role) -> Facts {
    Facts {
        asked_at,
        flavor: Flavor::Redis,
        version: "7.0.15".into(),
        run_id: Some(port.to_string().into()),
        role,
        replication_id: Some(ReplicationId("h".into())),
        second_replication_id: None,
        second_offset: None,
        offset: 100,
        priority: 100,
        ping_period_secs: Some(10),
        can_pause_writes: true,
        keys: Some(10),
        fence: None,
        read_only: false,
        log_is_empty: false,
        memory: None,
        is_clustered: false,
        backlog_from: None,
    }
}

/// A request to add `groups` groups. Each has a master at an odd port and its replica at the next
/// port.
pub(crate) fn add_pairs(groups: u16) -> Request {
    let spec = |group| GroupSpec { name: None, master: addr(group * 2 + 1), replicas: vec![] };
    Request::Add((0..groups).map(spec).collect())
}

/// The facts of a server in such a pair. Each pair has its own history.
pub(crate) fn facts_in_pair(asked_at: Time, port: u16, role: Role) -> Facts {
    let history = ReplicationId(format!("h{}", port.div_ceil(2)).into());
    Facts { replication_id: Some(history), ..facts(asked_at, port, role) }
}

impl Desk {
    /// A node that leads and has a healthy group of three.
    pub(crate) fn new() -> Self {
        Self::with_hooks(&[])
    }

    /// The same, with hooks that subscribe to these events.
    pub(crate) fn with_hooks(told: &[HookEvent]) -> Self {
        Self::of(Flavor::Redis, told)
    }

    /// The same, with servers of this kind.
    pub(crate) fn of(flavor: Flavor, told: &[HookEvent]) -> Self {
        let policy = Policy { max_down_time: Duration::from_secs(1), ..Policy::default() };
        Self::with(policy, flavor, told)
    }

    /// The same, with other settings.
    pub(crate) fn with(policy: Policy, flavor: Flavor, told: &[HookEvent]) -> Self {
        let told = told.iter().copied().collect();
        let policies = Policies { default: policy, told, ..Policies::default() };
        let mut desk = Self {
            fleet: Fleet::new(node("a"), policies.clone()),
            policies,
            now: Time::from_millis(1_000_000),
            flavor,
            servers: BTreeMap::from([
                (MASTER, master(&[REPLICA, OTHER])),
                (REPLICA, replica(up())),
                (OTHER, replica(up())),
            ]),
            emptied: false,
            of_history: BTreeMap::new(),
            ahead: BTreeMap::new(),
            keys_left: 0,
            counts_keys: true,
            wiped: None,
            restarted: None,
            leads_to: BTreeMap::new(),
            slow: false,
            proposed: Vec::new(),
            probes: None,
            asked: Vec::new(),
            hinted: Vec::new(),
            commands: Vec::new(),
            answers: Vec::new(),
            notices: Vec::new(),
        };
        desk.handle(Event::Voters(vec![node("a"), node("b"), node("c")]));
        desk.lead(1);
        let spec = GroupSpec { name: None, master: addr(MASTER), replicas: Vec::new() };
        desk.handle(Event::Request { id: 1, request: Request::Add(vec![spec]) });
        desk.pass(3_000);
        assert_eq!(desk.diagnosis(), "Healthy");
        desk.notices.clear();
        desk
    }

    pub(crate) fn lead(&mut self, token: u64) {
        self.handle(Event::Leadership(Leadership::Leader(Token(token))));
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    /// Another node has committed this entry.
    pub(crate) fn commit(&mut self, group: GroupName, entry: GroupEntry) {
        let (expect, entry) = (self.fleet.record().revision(&group), Some(entry.into()));
        let change =
            Change { group, expect, what: "the scene is set".to_owned(), entry, history: None };
        self.handle(Event::Committed { id: None, changes: vec![change] });
    }

    /// What a server of this group reports now.
    pub(crate) fn facts(&self, port: u16, role: Role) -> Facts {
        let facts = Facts { flavor: self.flavor, ..facts(self.now, port, role) };
        match self.flavor.manners().finds_common {
            true => Facts { keys: facts.keys.filter(|_| self.counts_keys), ..facts },
            false => Facts { run_id: None, replication_id: None, keys: None, ..facts },
        }
    }

    /// A command has succeeded, and the server reports this role.
    pub(crate) fn command_done(&mut self, id: u64, port: u16, role: Role) {
        let facts = Box::new(self.facts(port, role));
        let result = CommandResult::Done { facts, warnings: Vec::new() };
        self.handle(Event::Commanded { group: group(), id, result });
    }

    pub(crate) fn probed(&mut self, port: u16, seq: u64) {
        if let Some(outcome) = self.outcome_of_probe(port) {
            self.fleet.handle(self.now, Event::Probed { addr: addr(port), seq, outcome });
        }
    }

    /// How a probe that is sent now ends, if it does.
    pub(crate) fn outcome_of_probe(&self, port: u16) -> Option<Probed> {
        Some(match self.servers[&port].clone() {
            Server::Silent => return None,
            Server::Unreachable => Probed::Unreachable("no answer".to_owned()),
            Server::Refuses => Probed::Refused,
            Server::Unprobed => Probed::NotAsked("too many open files".to_owned()),
            Server::Denies => {
                let health = Health::Auth("DENIED".to_owned());
                Probed::Replied { health, facts: None, socket: None }
            }
            Server::Loads => {
                let facts = self.facts(port, Role::Master { replicas: Vec::new() });
                let facts = Some(Box::new(Facts { run_id: Some("again".into()), ..facts }));
                Probed::Replied { health: Health::Loading, facts, socket: None }
            }
            Server::Is(role) => {
                let mut facts = self.facts(*self.leads_to.get(&port).unwrap_or(&port), role);
                facts.offset += self.ahead.get(&port).unwrap_or(&0);
                if let Some(history) = self.of_history.get(&port) {
                    facts.replication_id = Some(ReplicationId(history.as_str().into()));
                }
                if self.emptied && port == MASTER {
                    facts.run_id = Some("again".into());
                    facts.replication_id = Some(ReplicationId("new".into()));
                    facts.keys = Some(self.keys_left);
                }
                if self.restarted == Some(port) {
                    facts.run_id = Some("another".into());
                }
                if self.wiped == Some(port) {
                    facts.replication_id = Some(ReplicationId("new".into()));
                    facts.keys = Some(0);
                }
                Probed::Replied { health: Health::Fine, facts: Some(Box::new(facts)), socket: None }
            }
        })
    }

    /// The master's process ends, and its replicas notice.
    pub(crate) fn kill_master(&mut self) {
        for port in [REPLICA, OTHER] {
            self.servers.insert(port, replica(down()));
        }
        self.kill_master_alone();
    }

    /// The master's process ends.
    pub(crate) fn kill_master_alone(&mut self) {
        self.servers.insert(MASTER, Server::Refuses);
        self.handle(Event::Ended { addr: addr(MASTER) });
        self.pass(2);
    }

    pub(crate) fn testify(&mut self, by: &str, token: u64, asked_at: Time, dead: Option<Death>) {
        self.testify_with(by, token, asked_at, dead, Vec::new());
    }

    pub(crate) fn testify_with(
        &mut self,
        by: &str,
        token: u64,
        asked_at: Time,
        dead: Option<Death>,
        sights: Vec<Sight>,
    ) {
        let master = self.view().master;
        let testimony = Testimony { master, dead, sights };
        let (node, token, group) = (node(by), Token(token), group());
        self.handle(Event::Testified {
            node,
            token,
            group,
            asked_at,
            testimony: Box::new(testimony),
        });
    }

    pub(crate) fn view(&self) -> failover_core::view::GroupView {
        self.fleet.view(self.now, &group()).expect("the group is guarded")
    }

    /// The kind of death that this node, as a follower, reports for the master.
    pub(crate) fn down_by_silence(&mut self) -> Option<Death> {
        let testimony = self.fleet.testify(self.now, &group()).expect("it guards the group");
        self.drain();
        testimony.dead
    }

    pub(crate) fn diagnosis(&self) -> &'static str {
        self.view().diagnosis.name
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.view().epoch
    }

    pub(crate) fn promotions(&self) -> Vec<u16> {
        let promote = |(port, command, _, _): &(u16, Command, Option<NodeId>, u64)| {
            matches!(command, Command::Promote { .. }).then_some(*port)
        };
        self.commands.iter().filter_map(promote).collect()
    }

    /// The record of a leader that died right after it had decided.
    pub(crate) fn decided_elsewhere(&mut self) -> Record {
        self.kill_master();
        self.testify("b", 1, self.now, Some(Death::Refusing));
        let record = self.fleet.record().clone();
        let saga = record.entry(&group()).and_then(|entry| entry.saga.clone());
        assert_eq!(saga.expect("it is decided").phase, Phase::Decided);
        record
    }

    /// This node is gone for a while, starts again with its record, and becomes the leader.
    pub(crate) fn restart_after(&mut self, ms: u64) {
        let record = self.fleet.record().clone();
        self.now = self.now + Duration::from_millis(ms);
        self.fleet = Fleet::new(node("a"), self.policies.clone());
        self.commands.clear();
        self.handle(Event::Restored(record));
        self.handle(Event::Voters(vec![node("a"), node("b"), node("c")]));
        self.lead(2);
    }

    /// This node, which has been probing all the time, becomes the leader with `record`.
    pub(crate) fn succeed(&mut self, record: Record) {
        self.commands.clear();
        self.asked.clear();
        self.handle(Event::Leadership(Leadership::None));
        self.handle(Event::Restored(record));
        self.lead(2);
    }
}

impl Timers for Desk {
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time) {
        (&mut self.fleet, &mut self.now)
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            match action {
                Action::Propose { id, changes, .. } if self.slow => {
                    self.proposed.push((id, changes));
                }
                Action::Propose { id, changes, .. } => {
                    self.fleet.handle(self.now, Event::Committed { id: Some(id), changes });
                }
                Action::Probe { addr, seq, fresh, .. } => match &mut self.probes {
                    Some(probes) => probes.push((addr.port(), seq, fresh)),
                    None => self.probed(addr.port(), seq),
                },
                Action::AskPeer { node, .. } => self.asked.push(node),
                Action::Hint { leader, .. } => self.hinted.push(leader),
                Action::Command { id, addr, command, via, .. } => {
                    self.commands.push((addr.port(), *command, via, id));
                }
                Action::Vet { group, id, .. } => {
                    self.fleet.handle(self.now, Event::Vetted { group, id, veto: None });
                }
                Action::Answer { answer, .. } => self.answers.push(answer),
                Action::Tell { .. } => {}
                Action::Publish(notice) => self.notices.push(*notice),
                Action::Forget { .. } => {}
            }
        }
    }
}

pub(crate) fn sight(port: u16, role: Role) -> Sight {
    Sight {
        addr: addr(port),
        state: State::Up,
        how: How::Replied,
        age_ms: 0,
        facts: Some((Box::new(facts(Time::ZERO, port, role)), 0)),
    }
}
