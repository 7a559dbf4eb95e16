//! The fleet that these tests drive.

pub(crate) use std::collections::{BTreeMap, BTreeSet};
pub(crate) use std::sync::Arc;
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{Answer, Event, GroupSpec, Health, Probed, Request};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{Facts, Flavor, Link, Memory, ReplicationId, Role};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::notice::{Notice, What};
pub(crate) use failover_core::policy::{
    FIRST_PROBE_WAIT, FIRST_PROBES_MAX, LOST_PROBES_PER_SECOND_MAX, Room,
};
pub(crate) use failover_core::record::{Change, GroupEntry, Known};
pub(crate) use failover_core::time::Time;

pub(crate) use crate::timers::Timers;

/// A fleet on a single node, and servers that answer at once.
pub(crate) struct Desk {
    pub(crate) fleet: Fleet,
    pub(crate) now: Time,
    pub(crate) servers: BTreeMap<Addr, Role>,
    /// The history of each server whose history is not "h".
    pub(crate) histories: BTreeMap<Addr, &'static str>,
    /// The history of the dump that a server has loaded.
    pub(crate) loaded: BTreeMap<Addr, &'static str>,
    /// The run id of each server whose run id is not its address.
    pub(crate) run_ids: BTreeMap<Addr, String>,
    /// The number of keys of each server that reports it.
    pub(crate) keys: BTreeMap<Addr, u64>,
    pub(crate) flavor: Flavor,
    /// The memory use of every server doubles or halves between two answers.
    pub(crate) has_unsteady_memory: bool,
    /// The servers that accept only the login of one group.
    pub(crate) logins: BTreeMap<Addr, &'static str>,
    /// The result of probing an address at which no server runs.
    pub(crate) without_server: Probed,
    pub(crate) answers: Vec<Answer>,
    pub(crate) notices: Vec<Notice>,
    /// The servers that the core sent a command, if the test expects any.
    pub(crate) commanded: Option<Vec<u16>>,
    /// A master at which other servers may be pointed although the test expects no other command.
    pub(crate) may_follow: Option<Addr>,
    /// The servers that were pointed at it.
    pub(crate) repointed: BTreeSet<Addr>,
    /// Proposals that wait until there is no other work, as with a slow broker.
    pub(crate) proposed: Vec<Event>,
    /// Proposals wait until the test passes them on.
    pub(crate) holds_proposals: bool,
    /// The addresses that host names resolve to.
    pub(crate) sockets: BTreeMap<Addr, Addr>,
    /// The broker loses the next proposal whose description contains this text.
    pub(crate) loses: Option<&'static str>,
    /// There are other nodes, which never answer.
    pub(crate) has_silent_peers: bool,
}

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

pub(crate) fn on_host(host: &str) -> Addr {
    Addr::new(host, 1).expect("an address")
}

pub(crate) fn replica_of(port: u16) -> Role {
    Role::Replica { master: addr(port), link: Link::Up { last_io_secs: 0 } }
}

/// A replica that was started with the host name of its master, as in a container.
pub(crate) fn replica_of_name(name: &str) -> Role {
    let master = Addr::new(name, 1).expect("an address");
    Role::Replica { master, link: Link::Up { last_io_secs: 0 } }
}

pub(crate) fn master_of(ports: &[u16]) -> Role {
    Role::Master { replicas: ports.iter().copied().map(addr).collect() }
}

pub(crate) fn specs(ports: &[u16]) -> Vec<GroupSpec> {
    let spec = |port: &u16| GroupSpec { name: None, master: addr(*port), replicas: Vec::new() };
    ports.iter().map(spec).collect()
}

impl Desk {
    pub(crate) fn new(servers: &[(u16, Role)]) -> Self {
        let me = NodeId::new("me");
        let mut desk = Self {
            fleet: Fleet::new(me.clone(), Policies::default()),
            now: Time::from_millis(1_000_000),
            servers: servers.iter().map(|(port, role)| (addr(*port), role.clone())).collect(),
            histories: BTreeMap::new(),
            loaded: BTreeMap::new(),
            run_ids: BTreeMap::new(),
            keys: BTreeMap::new(),
            flavor: Flavor::Redis,
            has_unsteady_memory: false,
            logins: BTreeMap::new(),
            without_server: Probed::Refused,
            answers: Vec::new(),
            notices: Vec::new(),
            commanded: None,
            may_follow: None,
            repointed: BTreeSet::new(),
            proposed: Vec::new(),
            holds_proposals: false,
            sockets: BTreeMap::new(),
            loses: None,
            has_silent_peers: false,
        };
        desk.handle(Event::Voters(vec![me]));
        desk.handle(Event::Leadership(Leadership::Leader(Token(1))));
        desk
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    pub(crate) fn ask(&mut self, request: Request) -> Answer {
        self.handle(Event::Request { id: 1, request });
        self.answers.pop().expect("an answer")
    }

    /// Starts a master, by default with a history of its own, and registers it by a name that leads to `ip`.
    pub(crate) fn register_name(&mut self, name: &'static str, ip: &str) {
        let master = on_host(name);
        self.servers.insert(master.clone(), master_of(&[]));
        self.histories.entry(master.clone()).or_insert(name);
        self.sockets.insert(master.clone(), on_host(ip));
        self.ask(Request::Add(vec![GroupSpec { name: None, master, replicas: Vec::new() }]));
        self.pass(3000);
    }

    /// Sets the entry of a group, as an earlier leader would have.
    pub(crate) fn commit(&mut self, group: &GroupName, entry: GroupEntry) {
        let (expect, entry) = (self.fleet.record().revision(group), Some(entry.into()));
        let change =
            Change { group: group.clone(), expect, what: String::new(), entry, history: None };
        self.handle(Event::Committed { id: None, changes: vec![change] });
    }

    fn answer_probe(&mut self, group: &GroupName, addr: Addr, seq: u64) {
        let socket = self.sockets.get(&addr).unwrap_or(&addr);
        let server = if self.servers.contains_key(&addr) { &addr } else { socket };
        let run_id = self.run_ids.get(server).cloned().unwrap_or_else(|| server.to_string());
        let memory = Memory { used: 1000 << (seq % 2), max: 0, evicts: false };
        let outcome = match self.servers.get(server) {
            None => self.without_server.clone(),
            Some(_) if self.logins.get(server).is_some_and(|of| *of != group.as_str()) => {
                Probed::Replied {
                    health: Health::Auth("WRONGPASS".to_owned()),
                    facts: None,
                    socket: None,
                }
            }
            Some(role) => Probed::Replied {
                health: Health::Fine,
                facts: Some(Box::new(Facts {
                    asked_at: self.now,
                    flavor: self.flavor,
                    version: "7.0.15".into(),
                    run_id: Some(run_id.into()),
                    role: role.clone(),
                    replication_id: (self.flavor == Flavor::Redis).then(|| {
                        ReplicationId(self.histories.get(server).copied().unwrap_or("h").into())
                    }),
                    second_replication_id: self
                        .loaded
                        .get(server)
                        .map(|id| ReplicationId((*id).into())),
                    second_offset: None,
                    offset: 1,
                    priority: 100,
                    ping_period_secs: None,
                    can_pause_writes: true,
                    keys: self.keys.get(server).copied(),
                    fence: None,
                    read_only: false,
                    log_is_empty: false,
                    memory: self.has_unsteady_memory.then_some(memory),
                    is_clustered: false,
                    backlog_from: None,
                })),
                socket: Some(Arc::new(socket.clone())),
            },
        };
        self.fleet.handle(self.now, Event::Probed { addr, seq, outcome });
    }

    /// Every group with its recorded master and its instances.
    pub(crate) fn groups(&self) -> Vec<(String, u16, Vec<u16>)> {
        self.fleet
            .record()
            .entries()
            .map(|(name, entry)| {
                let instances = entry.instances.keys().map(Addr::port).collect();
                (name.to_string(), entry.master.port(), instances)
            })
            .collect()
    }
}

impl Timers for Desk {
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time) {
        (&mut self.fleet, &mut self.now)
    }

    fn drain(&mut self) {
        loop {
            let Some(action) = self.fleet.poll() else {
                if self.holds_proposals || self.proposed.is_empty() {
                    return;
                }
                for event in std::mem::take(&mut self.proposed) {
                    self.fleet.handle(self.now, event);
                }
                continue;
            };
            match action {
                Action::Propose { id, changes, .. }
                    if self.loses.take_if(|about| changes[0].what.contains(*about)).is_some() =>
                {
                    let why = "the quorum is lost for a moment".to_owned();
                    self.now = self.now + Duration::from_millis(1);
                    self.proposed.push(Event::NotCommitted { id, why });
                }
                Action::Propose { id, changes, .. } => {
                    self.proposed.push(Event::Committed { id: Some(id), changes });
                }
                Action::Probe { group, addr, seq, .. } => self.answer_probe(&group, addr, seq),
                Action::Answer { answer, .. } => self.answers.push(answer),
                Action::Command { addr, command, .. }
                    if matches!(&*command, Command::Follow { master, .. }
                        if self.may_follow.as_ref() == Some(master) && addr != *master) =>
                {
                    self.repointed.insert(addr);
                }
                Action::Command { ref addr, .. } => match &mut self.commanded {
                    Some(commanded) => commanded.push(addr.port()),
                    None => panic!("nothing is to be changed here: {action:?}"),
                },
                Action::Vet { group, id, .. } => {
                    self.fleet.handle(self.now, Event::Vetted { group, id, veto: None });
                }
                Action::AskPeer { .. } | Action::Hint { .. } => {
                    assert!(self.has_silent_peers, "there is no other node");
                }
                Action::Publish(notice) => self.notices.push(*notice),
                Action::Tell { .. } | Action::Forget { .. } => {}
            }
        }
    }
}
