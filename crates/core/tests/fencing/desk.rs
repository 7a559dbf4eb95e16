//! A leader, alone or with two other nodes. The test simulates the servers, the broker and the
//! other nodes. The servers support the fencing setting. Each command is checked against the
//! record, and for its effect on a master.

pub(crate) use std::collections::{BTreeMap, VecDeque};
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{
    Answer, CommandResult, Event, GroupSpec, Health, Probed, Request, Sight, Testimony,
};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{
    Facts, Fence, Flavor, Link, MinReplicas, ReplicationId, Role,
};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::policy::{Fencing, Policy};
pub(crate) use failover_core::record::{GroupEntry, HistoryEntry, Kind, Known, Outcome};
pub(crate) use failover_core::time::Time;
pub(crate) use failover_core::view::{GroupView, How, State};

pub(crate) use crate::timers::Timers;

/// The default setting of a server.
pub(crate) const FORMER: MinReplicas = MinReplicas { to_write: 0, max_lag_secs: 10 };
pub(crate) const ON: MinReplicas = MinReplicas { to_write: 1, max_lag_secs: 2 };
pub(crate) const OPEN: MinReplicas = MinReplicas { to_write: 0, max_lag_secs: 2 };

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mood {
    Serves,
    /// It answers that it is loading its data.
    Loads,
    /// It answers that a script blocks it.
    Busy,
    Refuses,
    Silent,
}

/// A server that executes every command and replicates instantly.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) mood: Mood,
    pub(crate) follows: Option<u16>,
    /// The server is in a full sync that never ends.
    pub(crate) copies: bool,
    /// Whether it can connect to its master.
    pub(crate) links: bool,
    /// Its master lists it even without a link.
    pub(crate) is_listed: bool,
    pub(crate) history: String,
    pub(crate) keys: u64,
    /// `None`: it has no such setting.
    pub(crate) set: Option<MinReplicas>,
    /// The setting in its configuration file; `None` if it cannot write one.
    pub(crate) file: Option<MinReplicas>,
    /// Why its fence cannot be set.
    pub(crate) fence_refusal: Option<&'static str>,
    pub(crate) version: &'static str,
    starts: u32,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fate {
    Commit,
    Lose,
    /// The proposal is lost, and the node gets no result.
    Forget,
    /// The proposal is committed, but the node learns that only from the record.
    CommitUnheard,
}

pub(crate) struct Desk {
    pub(crate) fleet: Fleet,
    pub(crate) policy: Policy,
    pub(crate) now: Time,
    pub(crate) servers: BTreeMap<u16, Server>,
    pub(crate) commands: Vec<(u16, Command)>,
    pub(crate) told: Vec<String>,
    pub(crate) fates: VecDeque<Fate>,
    /// What the other voters see, by name. A voter that is not listed does not answer.
    pub(crate) voters: BTreeMap<&'static str, BTreeMap<u16, State>>,
    leaders: u64,
    /// How many more proposals and commands are carried out. The leader dies when it requests the
    /// next one.
    pub(crate) dies_after: Option<usize>,
    pub(crate) dead: bool,
    /// Commands are carried out, but the node gets no results.
    pub(crate) unheard: bool,
    promotions: u32,
    answers: Vec<Answer>,
}

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

pub(crate) fn group() -> GroupName {
    GroupName::from(&addr(1))
}

pub(crate) fn fenced() -> Policy {
    Policy {
        max_down_time: Duration::from_secs(1),
        fencing: Fencing::MinReplicas,
        ..Policy::default()
    }
}

impl Desk {
    /// A group without fencing.
    pub(crate) fn new(replicas: u16) -> Self {
        let policy = Policy { fencing: Fencing::None, ..fenced() };
        let server = |follows| Server {
            mood: Mood::Serves,
            follows,
            copies: false,
            links: true,
            is_listed: false,
            history: "h0".to_owned(),
            keys: 10,
            set: Some(FORMER),
            file: Some(FORMER),
            fence_refusal: None,
            version: "7.0.15",
            starts: 0,
        };
        let others = (2..2 + replicas).map(|port| (port, server(Some(1))));
        let mut desk = Self {
            fleet: fleet(&policy),
            policy,
            now: Time::from_millis(1_000_000),
            servers: others.chain([(1, server(None))]).collect(),
            commands: Vec::new(),
            told: Vec::new(),
            fates: VecDeque::new(),
            voters: BTreeMap::new(),
            leaders: 0,
            dies_after: None,
            dead: false,
            unheard: false,
            promotions: 0,
            answers: Vec::new(),
        };
        desk.lead();
        desk.ask(Request::Add(vec![spec()]));
        desk.pass(5000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk
    }

    /// A group that is already fenced.
    pub(crate) fn fenced(replicas: u16) -> Self {
        let mut desk = Self::new(replicas);
        desk.configure(fenced());
        desk.pass(5000);
        assert_eq!(desk.settings(), vec![ON; usize::from(replicas) + 1]);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk.told.clear();
        desk.commands.clear();
        desk
    }

    fn lead(&mut self) {
        self.leaders += 1;
        let names = std::iter::once("a").chain(self.voters.keys().copied());
        let voters = names.map(NodeId::new).collect();
        self.handle(Event::Voters(voters));
        self.handle(Event::Leadership(Leadership::Leader(Token(self.leaders))));
    }

    /// Another node becomes the leader, with the current record.
    pub(crate) fn succeed(&mut self) {
        (self.dead, self.dies_after) = (false, None);
        self.configure(self.policy.clone());
    }

    /// The program is started again with this configuration.
    pub(crate) fn configure(&mut self, policy: Policy) {
        let record = self.fleet.record().clone();
        self.policy = policy;
        self.fleet = fleet(&self.policy);
        self.handle(Event::Restored(record));
        self.lead();
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    pub(crate) fn ask(&mut self, request: Request) -> Answer {
        self.handle(Event::Request { id: 1, request });
        self.answers.pop().expect("an answer")
    }

    /// Whether the leader dies before its next request is carried out.
    fn dies(&mut self) -> bool {
        match &mut self.dies_after {
            Some(0) => self.dead = true,
            Some(left) => *left -= 1,
            None => {}
        }
        self.dead
    }

    fn testimony(&self, node: &NodeId) -> Option<Testimony> {
        let (_, states) = self.voters.iter().find(|(name, _)| NodeId::new(name) == *node)?;
        let sight = |(port, state): (&u16, &State)| {
            let how = match self.servers[port].mood {
                Mood::Loads => How::Loading,
                Mood::Busy => How::Busy,
                Mood::Serves | Mood::Refuses | Mood::Silent => How::Replied,
            };
            let serves = *state == State::Up && how == How::Replied;
            let facts = serves.then(|| (Box::new(self.facts(*port)), 0));
            Sight { addr: addr(*port), state: *state, how, age_ms: 0, facts }
        };
        let sights = states.iter().map(sight).collect();
        Some(Testimony { master: self.entry().master.clone(), dead: None, sights })
    }

    pub(crate) fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("there is one")
    }

    /// Replicas that acknowledge what this server writes.
    fn online(&self, port: u16) -> Vec<u16> {
        let of = |server: &Server| {
            // A replica counts as online as soon as its copy is sent.
            let mood = if server.copies { Mood::Loads } else { Mood::Serves };
            server.follows == Some(port) && server.mood == mood && server.links
        };
        self.servers.iter().filter(|(_, server)| of(server)).map(|(port, _)| *port).collect()
    }

    /// Whether it takes a write now.
    pub(crate) fn takes_writes(&self, port: u16) -> bool {
        let server = &self.servers[&port];
        let enough = server.set.is_none_or(|set| {
            !set.is_on() || self.online(port).len() >= usize::try_from(set.to_write).expect("few")
        });
        server.mood == Mood::Serves && server.follows.is_none() && enough
    }

    fn facts(&self, port: u16) -> Facts {
        let server = &self.servers[&port];
        let online = self.online(port);
        let role = match server.follows {
            None => {
                let listed =
                    self.servers.iter().filter(|(port, it)| it.is_listed || online.contains(port));
                Role::Master { replicas: listed.map(|(port, _)| addr(*port)).collect() }
            }
            Some(of) => {
                let up = self.servers.get(&of).is_some_and(|of| of.mood == Mood::Serves);
                let link = match (up && server.links, server.copies) {
                    (true, false) => Link::Up { last_io_secs: 0 },
                    (true, true) => Link::Syncing,
                    (false, _) => Link::Down { since_secs: Some(0) },
                };
                Role::Replica { master: addr(of), link }
            }
        };
        Facts {
            asked_at: self.now,
            flavor: if server.set.is_some() { Flavor::Redis } else { Flavor::Ledisdb },
            version: server.version.into(),
            run_id: Some(format!("{port}-{}", server.starts).into()),
            role,
            replication_id: Some(ReplicationId(server.history.clone().into())),
            second_replication_id: None,
            second_offset: None,
            offset: 100,
            priority: 100,
            ping_period_secs: Some(10),
            can_pause_writes: true,
            read_only: false,
            log_is_empty: false,
            memory: None,
            is_clustered: false,
            backlog_from: None,
            keys: Some(server.keys),
            fence: server
                .set
                .map(|set| Fence { set, online: u32::try_from(online.len()).expect("few") }),
        }
    }

    fn probe(&mut self, port: u16) -> Option<Probed> {
        let (health, facts) = match self.servers[&port].mood {
            Mood::Serves => (Health::Fine, Some(Box::new(self.facts(port)))),
            Mood::Loads => (Health::Loading, None),
            Mood::Busy => (Health::Busy("BUSY".to_owned()), None),
            Mood::Silent => return None,
            Mood::Refuses => return Some(Probed::Refused),
        };
        Some(Probed::Replied { health, facts, socket: None })
    }

    fn obey(&mut self, port: u16, command: &Command) -> CommandResult {
        if self.servers[&port].mood != Mood::Serves {
            return CommandResult::Refused("it does not listen".to_owned());
        }
        let mut warnings = Vec::new();
        match command {
            Command::Promote { fence, .. } => {
                if let Some(set) = fence {
                    self.set(port, *set);
                }
                self.promotions += 1;
                let history = format!("h{}", self.promotions);
                let server = self.server(port);
                server.follows = None;
                server.history = history;
                assert!(self.takes_writes(port), "a master that was promoted is open");
            }
            Command::Follow { master, .. } | Command::Demote { master, .. } => {
                let history = self.servers[&master.port()].history.clone();
                let server = self.server(port);
                server.follows = Some(master.port());
                server.history = history;
            }
            Command::Fence { set } => {
                if let Some(why) = self.servers[&port].fence_refusal {
                    return CommandResult::Refused(why.to_owned());
                }
                let before = self.takes_writes(port);
                self.set(port, *set);
                let is_stopped = before && !self.takes_writes(port) && port == self.master();
                assert!(!is_stopped, "a healthy master was stopped");
                match &mut self.server(port).file {
                    Some(file) => *file = *set,
                    None => warnings.push("no file".to_owned()),
                }
            }
            Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause => {}
        }
        CommandResult::Done { facts: Box::new(self.facts(port)), warnings }
    }

    fn set(&mut self, port: u16, set: MinReplicas) {
        let decided = self.known(port).fenced.as_ref().map(|fenced| fenced.set);
        assert_eq!(decided, Some(set), "what {port} is told is in the record");
        self.server(port).set = Some(set);
    }

    pub(crate) fn kill(&mut self, port: u16) {
        self.server(port).mood = Mood::Refuses;
        self.handle(Event::Ended { addr: addr(port) });
        self.pass(20);
    }

    /// Restarts the server in its last role, with the settings from its file.
    pub(crate) fn start(&mut self, port: u16) {
        let server = self.server(port);
        server.mood = Mood::Serves;
        server.starts += 1;
        server.set = server.set.map(|_| server.file.unwrap_or(FORMER));
    }

    pub(crate) fn settings(&self) -> Vec<MinReplicas> {
        self.servers.values().map(|server| server.set.unwrap_or(FORMER)).collect()
    }

    pub(crate) fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    pub(crate) fn entry_is_there(&self) -> bool {
        self.fleet.record().entry(&group()).is_some()
    }

    pub(crate) fn entry(&self) -> &GroupEntry {
        self.fleet.record().entry(&group()).expect("it is in the record")
    }

    pub(crate) fn known(&self, port: u16) -> &Known {
        &self.entry().instances[&addr(port)]
    }

    pub(crate) fn master(&self) -> u16 {
        self.entry().master.port()
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> Vec<&HistoryEntry> {
        let history = self.fleet.record().history(&group());
        history.iter().map(|entry| &**entry).filter(|entry| entry.kind == kind).collect()
    }

    pub(crate) fn fences(&self) -> Vec<(u16, MinReplicas)> {
        let fence = |(port, command): &(u16, Command)| match command {
            Command::Fence { set } => Some((*port, *set)),
            Command::Promote { .. }
            | Command::Follow { .. }
            | Command::Demote { .. }
            | Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause => None,
        };
        self.commands.iter().filter_map(fence).collect()
    }
}

impl Timers for Desk {
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time) {
        (&mut self.fleet, &mut self.now)
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            let event = match action {
                _ if self.dead => continue,
                Action::Propose { .. } | Action::Command { .. } if self.dies() => continue,
                Action::Propose { id, changes, .. } => {
                    let why = "as the test wants it".to_owned();
                    match self.fates.pop_front().unwrap_or(Fate::Commit) {
                        Fate::Commit => Event::Committed { id: Some(id), changes },
                        Fate::Lose => Event::NotCommitted { id, why },
                        Fate::Forget => Event::Unsettled { id, why },
                        Fate::CommitUnheard => {
                            self.fleet.handle(self.now, Event::Unsettled { id, why });
                            Event::Committed { id: None, changes }
                        }
                    }
                }
                Action::Probe { addr, fresh: true, .. }
                    if self.servers[&addr.port()].mood == Mood::Silent =>
                {
                    Event::Accepted { addr }
                }
                Action::Probe { addr, seq, .. } => {
                    let Some(outcome) = self.probe(addr.port()) else { continue };
                    Event::Probed { addr, seq, outcome }
                }
                Action::Command { group, id, addr, command, .. } => {
                    let result = self.obey(addr.port(), &command);
                    self.commands.push((addr.port(), *command));
                    if self.unheard {
                        continue;
                    }
                    Event::Commanded { group, id, result }
                }
                Action::Vet { group, id, .. } => Event::Vetted { group, id, veto: None },
                Action::Answer { answer, .. } => {
                    self.answers.push(answer);
                    continue;
                }
                Action::Tell { .. } => continue,
                Action::Publish(notice) => {
                    self.told.push(notice.sentence);
                    continue;
                }
                Action::AskPeer { node, token, .. } => {
                    let Some(testimony) = self.testimony(&node) else { continue };
                    let (group, asked_at) = (group(), self.now);
                    Event::Testified {
                        node,
                        token,
                        group,
                        asked_at,
                        testimony: Box::new(testimony),
                    }
                }
                Action::Hint { .. } | Action::Forget { .. } => continue,
            };
            self.fleet.handle(self.now, event);
        }
    }
}

pub(crate) fn spec() -> GroupSpec {
    GroupSpec { name: None, master: addr(1), replicas: Vec::new() }
}

fn fleet(policy: &Policy) -> Fleet {
    let policies = Policies { default: policy.clone(), ..Policies::default() };
    Fleet::new(NodeId::new("a"), policies)
}
