//! One node and three Redis servers. The test simulates the servers and the broker.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::sync::Arc;
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{
    Answer, CommandResult, Event, GroupSpec, Health, Probed, RefusalCode, Replacement, Request,
};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{Facts, Flavor, Link, Memory, ReplicationId, Role};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::notice::What;
pub(crate) use failover_core::record::{Change, HistoryEntry, Kind, Outcome, Phase};
pub(crate) use failover_core::time::Time;
pub(crate) use failover_core::view::{GroupView, How, StatusView};

pub(crate) use crate::timers::Timers;

pub(crate) const MASTER: u16 = 1;
pub(crate) const REPLICA: u16 = 2;
pub(crate) const OTHER: u16 = 3;
/// A master that does not belong to the group.
pub(crate) const FOREIGN: u16 = 9;
/// Each server also answers at its port plus this.
pub(crate) const TLS: u16 = 100;

/// The true state of a server.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    /// Its master; `None` if it is a master.
    pub(crate) of: Option<u16>,
    pub(crate) offset: u64,
    pub(crate) run_id: u16,
    pub(crate) keys: u64,
    pub(crate) history: &'static str,
    /// The history that it had before its promotion.
    pub(crate) former_history: Option<&'static str>,
    /// The history that it begins when it is promoted, if it begins one.
    pub(crate) next_history: Option<&'static str>,
    pub(crate) refuses: bool,
    pub(crate) silent: bool,
    /// A script blocks it, so it answers without facts.
    pub(crate) is_busy: bool,
    /// It serves, but refuses to say more about itself.
    pub(crate) hides_facts: bool,
    pub(crate) can_pause: bool,
    pub(crate) is_read_only: bool,
    /// Bytes that it accepts right before its demotion, which then disconnects its replicas.
    pub(crate) last_writes: Option<u64>,
    pub(crate) memory: Option<Memory>,
    pub(crate) is_clustered: bool,
    pub(crate) version: &'static str,
    /// It announces its second port to its master.
    pub(crate) replicates_with_tls: bool,
    /// What it says of its link while it is a replica.
    pub(crate) link: Link,
}

/// What a server does with a command of this kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    Obey,
    Refuse,
    /// It executes the command, but the reply is lost.
    ObeyUnheard,
    /// It neither executes the command nor replies.
    Ignore,
    /// This node did not send the command.
    Keep,
}

pub(crate) struct Desk {
    pub(crate) fleet: Fleet,
    pub(crate) now: Time,
    pub(crate) servers: BTreeMap<u16, Server>,
    pub(crate) manners: BTreeMap<(&'static str, u16), Manner>,
    pub(crate) told: Vec<(&'static str, u16)>,
    pub(crate) notices: Vec<What>,
    pub(crate) commits: Vec<Change>,
    /// The leader dies right after the commit that begins this phase.
    pub(crate) dies_at: Option<Phase>,
    pub(crate) dead: bool,
    /// The broker loses the next proposal that begins this phase.
    pub(crate) loses: Option<Phase>,
    pub(crate) answers: Vec<Answer>,
}

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

pub(crate) fn group() -> GroupName {
    GroupName::from(&addr(MASTER))
}

pub(crate) fn word(command: &Command) -> &'static str {
    match command {
        Command::Promote { .. } => "promote",
        Command::Follow { .. } => "follow",
        Command::Pause { .. } => "pause",
        Command::Unpause => "unpause",
        Command::Demote { .. } => "demote",
        Command::Part => "part",
        Command::Relink => "relink",
        Command::Snapshot => "snapshot",
        Command::Fence { .. } => "fence",
    }
}

impl Desk {
    pub(crate) fn new() -> Self {
        let server = |of| Server {
            of,
            offset: 100,
            run_id: 0,
            keys: 10,
            history: "h",
            former_history: None,
            next_history: None,
            refuses: false,
            silent: false,
            is_busy: false,
            hides_facts: false,
            can_pause: true,
            is_read_only: false,
            last_writes: None,
            memory: None,
            is_clustered: false,
            version: "7.0.15",
            replicates_with_tls: false,
            link: Link::Up { last_io_secs: 0 },
        };
        let mut desk = Self {
            fleet: Fleet::new(NodeId::new("a"), Policies::default()),
            now: Time::from_millis(1_000_000),
            servers: BTreeMap::from([
                (MASTER, server(None)),
                (REPLICA, server(Some(MASTER))),
                (OTHER, server(Some(MASTER))),
            ]),
            manners: BTreeMap::new(),
            told: Vec::new(),
            notices: Vec::new(),
            commits: Vec::new(),
            dies_at: None,
            dead: false,
            loses: None,
            answers: Vec::new(),
        };
        desk.handle(Event::Voters(vec![NodeId::new("a")]));
        desk.handle(Event::Leadership(Leadership::Leader(Token(1))));
        let spec = GroupSpec { name: None, master: addr(MASTER), replicas: Vec::new() };
        desk.handle(Event::Request { id: 1, request: Request::Add(vec![spec]) });
        desk.pass(5_000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk.answers.clear();
        desk.commits.clear();
        desk
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    fn obey(&mut self, port: u16, command: &Command) -> CommandResult {
        if self.servers[&port].refuses {
            return CommandResult::Refused("connection refused".to_owned());
        }
        if self.servers[&port].silent {
            return CommandResult::Unknown("no reply".to_owned());
        }
        let manner = self.manners.get(&(word(command), port)).copied().unwrap_or(Manner::Obey);
        match manner {
            Manner::Refuse => return CommandResult::Refused("-NOPERM".to_owned()),
            Manner::Keep => return CommandResult::NotSent("the lease ran out".to_owned()),
            Manner::Ignore => return CommandResult::Unknown("no reply".to_owned()),
            Manner::Obey | Manner::ObeyUnheard => {}
        }
        let server = self.servers.get_mut(&port).expect("a server");
        match command {
            Command::Promote { .. } => {
                server.of = None;
                if let Some(next) = server.next_history.take() {
                    (server.former_history, server.history) = (Some(server.history), next);
                }
            }
            Command::Follow { master, .. } | Command::Demote { master, .. } => {
                server.of = Some(master.port());
            }
            Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause
            | Command::Fence { .. } => {}
        }
        if let (Command::Demote { .. }, Some(bytes)) = (command, server.last_writes) {
            server.offset += bytes;
            self.servers.values_mut().for_each(|of| of.link = Link::Down { since_secs: Some(0) });
        }
        if manner == Manner::ObeyUnheard {
            return CommandResult::Unknown("no reply".to_owned());
        }
        let facts = Box::new(self.facts(port));
        CommandResult::Done { facts, warnings: Vec::new() }
    }

    pub(crate) fn facts(&self, port: u16) -> Facts {
        let server = &self.servers[&port];
        let replicas =
            self.servers.iter().filter(|(_, other)| other.of.is_some_and(|of| of % TLS == port));
        let replicas =
            replicas.map(|(port, other)| addr(port + TLS * u16::from(other.replicates_with_tls)));
        Facts {
            asked_at: self.now,
            flavor: Flavor::Redis,
            version: server.version.into(),
            run_id: Some(format!("{port}-{}", server.run_id).into()),
            role: match server.of {
                None => Role::Master { replicas: replicas.collect() },
                Some(of) => Role::Replica { master: addr(of), link: server.link.clone() },
            },
            replication_id: Some(ReplicationId(server.history.into()))
                .filter(|id| !id.0.is_empty()),
            second_replication_id: server.former_history.map(|id| ReplicationId(id.into())),
            second_offset: None,
            offset: server.offset,
            priority: 100,
            ping_period_secs: Some(10),
            can_pause_writes: server.can_pause,
            keys: Some(server.keys),
            fence: None,
            read_only: server.is_read_only,
            log_is_empty: false,
            memory: server.memory,
            is_clustered: server.is_clustered,
            backlog_from: None,
        }
    }

    pub(crate) fn probed(&mut self, port: u16, seq: u64) {
        let server = &self.servers[&(port % TLS)];
        let outcome = if server.silent {
            return;
        } else if server.refuses {
            Probed::Refused
        } else if server.is_busy {
            Probed::Replied { health: Health::Busy("BUSY".to_owned()), facts: None, socket: None }
        } else {
            let facts = (!server.hides_facts).then(|| Box::new(self.facts(port % TLS)));
            Probed::Replied { health: Health::Fine, facts, socket: None }
        };
        self.fleet.handle(self.now, Event::Probed { addr: addr(port), seq, outcome });
    }

    pub(crate) fn kill(&mut self, port: u16) {
        self.servers.get_mut(&port).expect("a server").refuses = true;
        self.handle(Event::Ended { addr: addr(port) });
    }

    /// Another server with other data, which follows `of`, has this address from now on.
    pub(crate) fn give_away(&mut self, port: u16, of: Option<u16>) {
        self.give_away_with(port, of, 1_000);
    }

    /// The same, with this many keys.
    pub(crate) fn give_away_with(&mut self, port: u16, of: Option<u16>, keys: u64) {
        let server = self.server(port);
        (server.run_id, server.history, server.keys, server.of) = (1, "foreign", keys, of);
        self.handle(Event::Ended { addr: addr(port) });
    }

    pub(crate) fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("a server")
    }

    pub(crate) fn switch_over(&mut self, to: Option<u16>, dry_run: bool) {
        self.pass(1);
        let to = to.map(addr);
        let timeout = Duration::from_secs(2);
        let request = Request::Switchover { group: group(), to, timeout, dry_run, by: None };
        self.told.clear();
        self.handle(Event::Request { id: 2, request });
    }

    pub(crate) fn fail_over(&mut self, to: Option<u16>, force: bool, dry_run: bool) {
        self.pass(1);
        let to = to.map(addr);
        let request = Request::Failover { group: group(), to, force, dry_run, by: None };
        self.told.clear();
        self.handle(Event::Request { id: 2, request });
    }

    /// Another node becomes the leader, with the current record. It can see all servers.
    pub(crate) fn succeed(&mut self) {
        let record = self.fleet.record().clone();
        (self.dead, self.dies_at) = (false, None);
        self.told.clear();
        self.handle(Event::Leadership(Leadership::None));
        self.handle(Event::Restored(record));
        self.handle(Event::Leadership(Leadership::Leader(Token(2))));
    }

    pub(crate) fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    pub(crate) fn replaced(&mut self) -> Replacement {
        match self.answers.pop() {
            Some(Answer::Replaced(replaced)) => *replaced,
            other => panic!("{other:?} for {:#?}", self.view().history.first()),
        }
    }

    pub(crate) fn refused(&mut self) -> (RefusalCode, String) {
        match self.answers.pop() {
            Some(Answer::Refused { code, message }) => (code, message),
            other => panic!("{other:?}"),
        }
    }

    /// The newest change of master. Later entries about replicas are ignored.
    pub(crate) fn newest(&self) -> Arc<HistoryEntry> {
        let newest = self.view().history.into_iter().find(|entry| entry.kind != Kind::ReplicaEvent);
        newest.expect("something was begun")
    }

    pub(crate) fn steps(&self) -> Vec<String> {
        self.newest().steps.iter().map(|step| step.name.clone()).collect()
    }

    /// Asserts that the old master is the only master, and accepts writes.
    pub(crate) fn assert_restored(&self) {
        let view = self.view();
        assert_eq!((view.master, view.status), (addr(MASTER), StatusView::Active));
        assert_eq!(self.newest().outcome, Outcome::Undone, "{:#?}", self.newest());
        assert_eq!(self.servers[&MASTER].of, None);
        assert_ne!(self.servers[&REPLICA].of, None);
    }

    /// The old master is restored, and its clients did not have to wait until the pause expired.
    pub(crate) fn assert_undone(&mut self) {
        self.assert_restored();
        let paused = self.told.iter().rposition(|told| *told == ("pause", MASTER));
        let unpaused = self.told.iter().rposition(|told| *told == ("unpause", MASTER));
        assert!(unpaused >= paused, "{:?}", self.told);
    }
}

impl Timers for Desk {
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time) {
        (&mut self.fleet, &mut self.now)
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            match action {
                Action::Propose { id, changes, .. } if !self.dead => {
                    let phase = changes
                        .iter()
                        .find_map(|change| change.entry.as_ref()?.saga.as_ref())
                        .map(|saga| saga.phase);
                    if self.loses.take_if(|lost| Some(*lost) == phase).is_some() {
                        let why = "the quorum is lost for a moment".to_owned();
                        self.fleet.handle(self.now, Event::NotCommitted { id, why });
                        continue;
                    }
                    self.dead = phase.is_some() && phase == self.dies_at;
                    self.commits.extend(changes.clone());
                    self.fleet.handle(self.now, Event::Committed { id: Some(id), changes });
                }
                Action::Command { id, addr, command, .. } if !self.dead => {
                    let port = addr.port();
                    self.told.push((word(&command), port));
                    let result = self.obey(port % TLS, &command);
                    // The reply comes a moment later, as from a real server.
                    self.now = self.now + Duration::from_micros(200);
                    self.fleet.handle(self.now, Event::Commanded { group: group(), id, result });
                }
                Action::Probe { addr, seq, .. } => self.probed(addr.port(), seq),
                Action::Vet { group, id, .. } => {
                    self.fleet.handle(self.now, Event::Vetted { group, id, veto: None });
                }
                Action::Answer { answer, .. } => self.answers.push(answer),
                Action::Propose { .. }
                | Action::Command { .. }
                | Action::AskPeer { .. }
                | Action::Hint { .. }
                | Action::Tell { .. }
                | Action::Forget { .. } => {}
                Action::Publish(notice) => self.notices.push(notice.what),
            }
        }
    }
}
