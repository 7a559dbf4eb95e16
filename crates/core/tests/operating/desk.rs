//! A single node that is the leader. The test simulates the servers and the broker.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::sync::Arc;
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{
    Answer, CommandResult, Event, GroupSpec, Health, Probed, RefusalCode, Request, Tunable,
};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{Facts, Flavor, Link, ReplicationId, Role};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::notice::What;
pub(crate) use failover_core::policy::Policy;
pub(crate) use failover_core::record::{
    Change, GivenSettings, GroupEntry, HistoryEntry, HookEvent, Kind, Occurrence, Outcome, Phase,
    Saga, Status,
};
pub(crate) use failover_core::time::Time;
pub(crate) use failover_core::view::{GroupView, How, StatusView};

pub(crate) use crate::timers::Timers;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mood {
    Serves,
    /// It is loading its data. It answers probes, but executes no command.
    Loads,
    /// It has reached `maxclients`, and answers only with that error.
    IsFull,
    /// Its own `FAILOVER` command has paused its writes, and it refuses to change its role.
    RefusesWrites,
    Refuses,
    Silent,
}

/// A server that executes every command and replicates instantly.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) mood: Mood,
    pub(crate) follows: Option<u16>,
    pub(crate) history: String,
    pub(crate) second: Option<String>,
    /// The offset at which it left that history, if it reports one.
    pub(crate) second_offset: Option<u64>,
    pub(crate) offset: u64,
    pub(crate) priority: u32,
    /// A link that does not come up although its master serves.
    pub(crate) broken: bool,
    /// A broken link is reported as a full copy in progress.
    pub(crate) is_copying: bool,
    /// For how many seconds it reports its link as down, if it ever had a link.
    pub(crate) broken_secs: Option<u64>,
    /// Its offset advances with writes, because it once had a replica.
    pub(crate) counts: bool,
    /// How many keys it holds.
    pub(crate) keys: u64,
    /// Whether it reports that number.
    pub(crate) tells_keys: bool,
    pub(crate) has_append_only_file: bool,
    /// How often it was started.
    pub(crate) life: u32,
    /// It refuses every command.
    pub(crate) refuses_commands: bool,
    /// It accepts every command, and changes nothing.
    pub(crate) ignores_commands: bool,
    /// It copies its master's data right before it is promoted.
    pub(crate) copies_late: bool,
    /// Right before it is promoted, it drops its backlog for a full copy that fails, and has this many keys left.
    pub(crate) fails_copy_late: Option<u64>,
    /// Another process takes its address right before it gets a command.
    pub(crate) replaced_when_told: bool,
    /// How many bytes clients write to it right before it gets a command.
    pub(crate) written_when_told: u64,
    /// It executes a promotion, but is silent from then on, until the test changes its mood.
    pub(crate) blocks_when_promoted: bool,
}

/// A single node that is the leader, with a group of three servers.
pub(crate) struct Desk {
    pub(crate) me: &'static str,
    pub(crate) fleet: Fleet,
    pub(crate) policy: Policy,
    pub(crate) now: Time,
    pub(crate) servers: BTreeMap<u16, Server>,
    /// The server that each host name resolves to.
    pub(crate) names: BTreeMap<Addr, u16>,
    pub(crate) commands: Vec<(u16, Command)>,
    pub(crate) answers: Vec<Answer>,
    pub(crate) told: Vec<What>,
    /// The notifications that hooks received. `hooks_answer` says whether they confirm them.
    pub(crate) hooks_told: Vec<Occurrence>,
    pub(crate) hooks_answer: bool,
    /// If set, the hooks are slow: it collects the ids of the failovers that they were asked about.
    pub(crate) unvetted: Option<Vec<u64>>,
    pub(crate) promotions: u32,
    /// The flavor and version of all servers.
    pub(crate) release: (Flavor, &'static str),
    /// Whether the broker commits proposals.
    pub(crate) committing: bool,
    /// Whether servers report their key count in every answer, and not only on a new connection.
    pub(crate) counting_always: bool,
    /// The first unanswered probe of each server, and when it was sent.
    pub(crate) unanswered: BTreeMap<u16, (u64, Time)>,
}

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

/// The servers that were told to become the master, in that order.
pub(crate) fn promoted(desk: &Desk) -> Vec<u16> {
    let promotions = desk.commands.iter().filter(|(_, it)| matches!(it, Command::Promote { .. }));
    promotions.map(|(port, _)| *port).collect()
}

/// The servers that have got a command since `commands` was cleared.
pub(crate) fn told(desk: &Desk) -> Vec<u16> {
    desk.commands.iter().map(|(port, _)| *port).collect()
}

/// Why nothing is done; empty if there is no such reason.
pub(crate) fn why(desk: &Desk) -> String {
    desk.view().diagnosis.not_acting_because.unwrap_or_default()
}

pub(crate) fn group() -> GroupName {
    GroupName::from(&addr(1))
}

impl Desk {
    pub(crate) fn new() -> Self {
        Self::with(Policy { max_down_time: Duration::from_secs(1), ..Policy::default() })
    }

    pub(crate) fn with(policy: Policy) -> Self {
        let server = |follows| Server {
            mood: Mood::Serves,
            follows,
            history: "h0".to_owned(),
            second: None,
            second_offset: None,
            offset: 100,
            priority: 100,
            broken: false,
            is_copying: false,
            broken_secs: Some(0),
            counts: true,
            keys: 10,
            tells_keys: true,
            has_append_only_file: true,
            life: 0,
            refuses_commands: false,
            ignores_commands: false,
            copies_late: false,
            fails_copy_late: None,
            replaced_when_told: false,
            written_when_told: 0,
            blocks_when_promoted: false,
        };
        let mut desk = Self {
            me: "me",
            fleet: fleet("me", &policy),
            policy,
            now: Time::from_millis(1_000_000),
            servers: BTreeMap::from([
                (1, server(None)),
                (2, server(Some(1))),
                (3, server(Some(1))),
            ]),
            names: BTreeMap::new(),
            commands: Vec::new(),
            answers: Vec::new(),
            told: Vec::new(),
            hooks_told: Vec::new(),
            hooks_answer: true,
            unvetted: None,
            promotions: 0,
            release: (Flavor::Redis, "7.0.15"),
            committing: true,
            counting_always: true,
            unanswered: BTreeMap::new(),
        };
        desk.lead();
        let spec = GroupSpec { name: None, master: addr(1), replicas: Vec::new() };
        assert_eq!(desk.ask(Request::Add(vec![spec])), Answer::Done);
        desk.pass(5000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk
    }

    pub(crate) fn lead(&mut self) {
        self.handle(Event::Voters(vec![NodeId::new(self.me)]));
        self.handle(Event::Leadership(Leadership::Leader(Token(1))));
    }

    /// Restarts the program with the current record.
    pub(crate) fn restart(&mut self) {
        let record = self.fleet.record().clone();
        self.fleet = fleet(self.me, &self.policy);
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

    fn led_to(&self, addr: &Addr) -> u16 {
        self.names.get(addr).copied().unwrap_or(addr.port())
    }

    pub(crate) fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("there is one")
    }

    pub(crate) fn facts(&mut self, port: u16) -> Facts {
        let server = self.servers[&port].clone();
        let link_up = |of: u16, server: &Server| {
            self.servers.get(&of).is_some_and(|of| of.mood != Mood::Refuses) && !server.broken
        };
        let role = match server.follows {
            None => {
                let follows = |other: &Server| {
                    other.follows == Some(port)
                        && other.mood == Mood::Serves
                        && link_up(port, other)
                };
                let replicas = self.servers.iter().filter(|(_, other)| follows(other));
                Role::Master { replicas: replicas.map(|(port, _)| addr(*port)).collect() }
            }
            Some(of) if link_up(of, &server) => {
                let Server { history, keys, .. } = self.servers[&of].clone();
                self.server(port).history = history;
                self.server(port).keys = keys;
                Role::Replica { master: addr(of), link: Link::Up { last_io_secs: 0 } }
            }
            Some(of) if server.is_copying => {
                Role::Replica { master: addr(of), link: Link::Syncing }
            }
            Some(of) => {
                let since_secs = server.broken_secs;
                Role::Replica { master: addr(of), link: Link::Down { since_secs } }
            }
        };
        let server = &self.servers[&port];
        Facts {
            asked_at: self.now,
            flavor: self.release.0,
            version: self.release.1.into(),
            run_id: Some(format!("{port}-{}", server.life).into()),
            role,
            replication_id: Some(ReplicationId(server.history.clone().into()))
                .filter(|id| !id.0.is_empty()),
            second_replication_id: server.second.clone().map(|id| ReplicationId(id.into())),
            second_offset: server.second_offset,
            offset: server.offset,
            priority: server.priority,
            ping_period_secs: Some(10),
            can_pause_writes: true,
            read_only: false,
            log_is_empty: server.follows.is_none() && !server.has_append_only_file,
            memory: None,
            is_clustered: false,
            backlog_from: server.counts.then_some(0),
            fence: None,
            keys: server.tells_keys.then_some(server.keys),
        }
    }

    pub(crate) fn probe(&mut self, port: u16) -> Option<Probed> {
        match self.servers.get(&port).map(|server| server.mood) {
            Some(mood @ (Mood::Serves | Mood::Loads | Mood::RefusesWrites)) => {
                Some(Probed::Replied {
                    health: match mood {
                        Mood::Loads => Health::Loading,
                        Mood::RefusesWrites => {
                            Health::Misconfigured("writes are paused".to_owned())
                        }
                        Mood::Serves | Mood::IsFull | Mood::Refuses | Mood::Silent => Health::Fine,
                    },
                    facts: Some(Box::new(self.facts(port))),
                    socket: None,
                })
            }
            Some(Mood::IsFull) => {
                let health = Health::Busy("max number of clients reached".to_owned());
                Some(Probed::Replied { health, facts: None, socket: None })
            }
            Some(Mood::Silent) => None,
            Some(Mood::Refuses) | None => Some(Probed::Refused),
        }
    }

    pub(crate) fn obey(&mut self, port: u16, command: &Command) -> CommandResult {
        if self.servers[&port].mood != Mood::Serves {
            return CommandResult::Refused("it does not listen".to_owned());
        }
        if self.servers[&port].refuses_commands {
            return CommandResult::Refused("-NOPERM".to_owned());
        }
        let before = self.servers[&port].history.clone();
        let mut takes_over = false;
        match command {
            _ if self.servers[&port].ignores_commands => {}
            Command::Promote { .. } => {
                if self.servers[&port].copies_late {
                    self.server(port).broken = false;
                    self.facts(port);
                }
                let server = self.server(port);
                if let Some(keys) = server.fails_copy_late.take() {
                    (server.counts, server.keys) = (false, keys);
                }
                self.promote_by_hand(port);
                if self.servers[&port].blocks_when_promoted {
                    self.hang(port);
                    self.now = self.now + Duration::from_millis(1);
                    return CommandResult::Unknown("no reply came".to_owned());
                }
            }
            Command::Follow { master, .. } | Command::Demote { master, .. } => {
                self.server(port).follows = Some(self.led_to(master));
                takes_over = true;
            }
            Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause
            | Command::Fence { .. } => {}
        }
        let mut facts = self.facts(port);
        if takes_over {
            // The server answers before it has copied anything.
            facts.replication_id = Some(ReplicationId(before.into()));
        }
        CommandResult::Done { facts: Box::new(facts), warnings: Vec::new() }
    }

    pub(crate) fn promote_by_hand(&mut self, port: u16) {
        self.promotions += 1;
        let history = format!("h{}", self.promotions);
        let server = self.server(port);
        server.follows = None;
        server.second = Some(std::mem::replace(&mut server.history, history));
    }

    pub(crate) fn kill(&mut self, port: u16) {
        self.server(port).mood = Mood::Refuses;
        let names = self.names.iter().filter(|(_, leads_to)| **leads_to == port);
        let names: Vec<Addr> = names.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.handle(Event::Ended { addr: name });
        }
        self.handle(Event::Ended { addr: addr(port) });
        self.pass(20);
    }

    pub(crate) fn hang(&mut self, port: u16) {
        self.server(port).mood = Mood::Silent;
    }

    /// The server answers its first unanswered probe, with the facts from that time.
    pub(crate) fn answer_late(&mut self, port: u16, facts: Facts) {
        let (seq, asked_at) = self.unanswered.remove(&port).expect("it was asked");
        let facts = Some(Box::new(Facts { asked_at, ..facts }));
        let outcome = Probed::Replied { health: Health::Fine, facts, socket: None };
        self.handle(Event::Probed { addr: addr(port), seq, outcome });
    }

    /// Restarts the server in its last role.
    pub(crate) fn start(&mut self, port: u16) {
        self.server(port).mood = Mood::Serves;
        self.pass(3000);
    }

    pub(crate) fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    pub(crate) fn entry(&self) -> &GroupEntry {
        self.fleet.record().entry(&group()).expect("it is guarded")
    }

    pub(crate) fn master(&self) -> u16 {
        self.led_to(&self.entry().master)
    }

    pub(crate) fn server_keys(&self) -> [u64; 3] {
        [1, 2, 3].map(|port| self.servers[&port].keys)
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> Vec<&HistoryEntry> {
        let history = self.fleet.record().history(&group());
        history.iter().map(|entry| &**entry).filter(|entry| entry.kind == kind).collect()
    }

    fn change(&self, change: impl FnOnce(&mut GroupEntry)) -> Change {
        let mut entry = self.entry().clone();
        change(&mut entry);
        Change {
            group: group(),
            expect: self.fleet.record().revision(&group()),
            what: String::new(),
            entry: Some(entry.into()),
            history: None,
        }
    }

    /// Another node commits a change.
    pub(crate) fn commit(&mut self, change: impl FnOnce(&mut GroupEntry)) {
        let change = self.change(change);
        self.handle(Event::Committed { id: None, changes: vec![change] });
    }

    /// This node learns of a change only by receiving the whole record afterwards.
    pub(crate) fn restore(&mut self, change: impl FnOnce(&mut GroupEntry)) {
        let mut record = self.fleet.record().clone();
        record.apply(&[self.change(change)]).expect("it is of the newest revision");
        self.handle(Event::Restored(record));
    }

    /// Requests a failover. No time passes.
    pub(crate) fn ask_for_failover(&mut self, to: Option<u16>, force: bool) {
        let (group, to) = (group(), to.map(addr));
        let request = Request::Failover { group, to, force, dry_run: false, by: None };
        self.handle(Event::Request { id: 1, request });
    }

    /// Requests a failover, and waits a second for the answer.
    pub(crate) fn fail_over(&mut self, to: Option<u16>, force: bool) -> Answer {
        self.ask_for_failover(to, force);
        self.pass(1_000);
        self.answers.pop().expect("an answer")
    }

    pub(crate) fn pause(&mut self, until: Option<Time>) {
        let reason = Some("works on the switch".to_owned());
        let pause = Request::Pause { group: Some(group()), reason, until };
        assert_eq!(self.ask(pause), Answer::Done);
        assert_eq!(self.view().status, StatusView::Paused);
    }

    pub(crate) fn resume(&mut self) {
        assert_eq!(self.ask(Request::Resume(group())), Answer::Done);
        self.pass(1000);
        assert_eq!(self.entry().status, Status::Active);
    }
}

impl Timers for Desk {
    fn fleet_and_now(&mut self) -> (&mut Fleet, &mut Time) {
        (&mut self.fleet, &mut self.now)
    }

    fn drain(&mut self) {
        let mut rounds = 0;
        while let Some(action) = self.fleet.poll() {
            rounds += 1;
            assert!(rounds < 10_000, "it never comes to rest: {action:?}");
            let event = match action {
                Action::Propose { id, .. } if !self.committing => {
                    Event::NotCommitted { id, why: "the quorum is lost".to_owned() }
                }
                Action::Propose { id, changes, .. } => Event::Committed { id: Some(id), changes },
                Action::Probe { addr, seq, fresh: true, .. }
                    if self.servers[&self.led_to(&addr)].mood == Mood::Silent =>
                {
                    self.unanswered.entry(self.led_to(&addr)).or_insert((seq, self.now));
                    Event::Accepted { addr }
                }
                Action::Probe { addr, seq, fresh, .. } => {
                    let port = self.led_to(&addr);
                    let Some(mut outcome) = self.probe(port) else {
                        self.unanswered.entry(port).or_insert((seq, self.now));
                        continue;
                    };
                    if let Probed::Replied { socket, .. } = &mut outcome
                        && self.names.contains_key(&addr)
                    {
                        *socket = Some(Arc::new(self::addr(port)));
                    }
                    if let Probed::Replied { facts: Some(facts), .. } = &mut outcome
                        && !(fresh || self.counting_always)
                    {
                        facts.keys = None;
                    }
                    Event::Probed { addr, seq, outcome }
                }
                Action::Command { group, id, addr, run_id, command, .. } => {
                    let port = self.led_to(&addr);
                    let server = self.server(port);
                    server.life += u32::from(std::mem::take(&mut server.replaced_when_told));
                    server.offset += std::mem::take(&mut server.written_when_told);
                    let run_id = if let Command::Promote { run_id, .. } = &*command {
                        run_id.clone()
                    } else {
                        run_id
                    };
                    if run_id.is_some() && run_id != self.facts(port).run_id {
                        let result = CommandResult::Refused("it is another process".to_owned());
                        self.fleet.handle(self.now, Event::Commanded { group, id, result });
                        continue;
                    }
                    let mut result = self.obey(port, &command);
                    if let CommandResult::Done { facts, .. } = &mut result
                        && !self.counting_always
                    {
                        facts.keys = None;
                    }
                    self.commands.push((port, *command));
                    Event::Commanded { group, id, result }
                }
                Action::Vet { group, id, .. } => {
                    if let Some(unvetted) = &mut self.unvetted {
                        unvetted.push(id);
                        continue;
                    }
                    Event::Vetted { group, id, veto: None }
                }
                Action::Answer { answer, .. } => {
                    self.answers.push(answer);
                    continue;
                }
                Action::Tell { group, occurrence, .. } => {
                    let number = occurrence.number;
                    self.hooks_told.push(*occurrence);
                    if !self.hooks_answer {
                        continue;
                    }
                    Event::Told { group, number, hook: None }
                }
                Action::Publish(notice) => {
                    self.told.push(notice.what);
                    continue;
                }
                Action::Hint { .. } if self.fleet.leadership().token().is_none() => continue,
                Action::AskPeer { .. } | Action::Hint { .. } => panic!("there is no other node"),
                Action::Forget { .. } => continue,
            };
            self.fleet.handle(self.now, event);
        }
    }
}

pub(crate) fn fleet(me: &str, policy: &Policy) -> Fleet {
    let told = HookEvent::ALL.into_iter().collect();
    let policies = Policies { default: policy.clone(), told, ..Policies::default() };
    Fleet::new(NodeId::new(me), policies)
}
