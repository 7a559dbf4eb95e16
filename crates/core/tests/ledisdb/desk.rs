//! One node and three LedisDB servers. The test simulates the servers and the broker.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::time::Duration;

pub(crate) use failover_core::action::{Action, Command, Keep};
pub(crate) use failover_core::addr::Addr;
pub(crate) use failover_core::event::{CommandResult, Event, GroupSpec, Health, Probed, Request};
pub(crate) use failover_core::fleet::{Fleet, Policies};
pub(crate) use failover_core::instance::{Facts, Flavor, Link, Role};
pub(crate) use failover_core::node::{GroupName, Leadership, NodeId, Token};
pub(crate) use failover_core::policy::Policy;
pub(crate) use failover_core::record::{Change, FullCopy, GroupEntry, HistoryEntry, Kind, Outcome};
pub(crate) use failover_core::time::Time;
pub(crate) use failover_core::view::GroupView;

pub(crate) use crate::timers::Timers;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mood {
    Serves,
    Refuses,
    /// Its host does not answer.
    Unreachable,
    /// It accepts connections, but does not answer.
    Hangs,
    /// Neither a probe nor a command has timed out yet.
    JustCutOff,
    /// It rejects every login with an error.
    ShutsOut,
}

#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) mood: Mood,
    pub(crate) follows: Option<u16>,
    /// The address by which it knows its master, if that differs from the address that the others
    /// use.
    pub(crate) calls_it: Option<Addr>,
    /// Its master lists it even if `calls_it` is set.
    pub(crate) is_listed: bool,
    pub(crate) mark: Option<&'static str>,
    pub(crate) offset: u64,
    pub(crate) read_only: bool,
    pub(crate) log_is_empty: bool,
    pub(crate) link: Link,
    /// A command that it received while it did not answer, and executes when it resumes.
    pub(crate) late: Option<Command>,
    /// It does not answer commands that change its role, and executes them later.
    pub(crate) is_deaf: bool,
    /// Its answer to a promotion does not include its offset.
    pub(crate) is_vague: bool,
    /// It restarts without data right before the next command.
    pub(crate) restarts_empty: bool,
    /// It refuses to leave its master, and to follow another one.
    pub(crate) stays: bool,
    /// It has a current snapshot for the next full copy.
    pub(crate) has_new_copy: bool,
    /// How long before its answer it was asked.
    pub(crate) delay: Duration,
}

pub(crate) struct Desk {
    pub(crate) fleet: Fleet,
    pub(crate) policy: Policy,
    pub(crate) now: Time,
    pub(crate) servers: BTreeMap<u16, Server>,
    pub(crate) commands: Vec<(u16, Command)>,
    /// If set, the results of snapshots wait here.
    pub(crate) slow_snapshots: Option<Vec<Event>>,
    pub(crate) token: u64,
    pub(crate) log: Vec<String>,
}

pub(crate) const UP: Link = Link::Up { last_io_secs: 0 };
pub(crate) const LOST: Link = Link::Down { since_secs: Some(0) };

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

pub(crate) fn group() -> GroupName {
    GroupName::from(&addr(1))
}

pub(crate) fn fleet(policy: &Policy) -> Fleet {
    let policies = Policies { default: policy.clone(), ..Policies::default() };
    Fleet::new(NodeId::new("me"), policies)
}

impl Desk {
    /// Three servers in sync. Server 1 is the master.
    pub(crate) fn new() -> Self {
        let mut desk = Self::unguarded();
        desk.add(Vec::new());
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk
    }

    /// The same servers, before the group is registered.
    pub(crate) fn unguarded() -> Self {
        let policy = Policy {
            check_interval: Duration::from_millis(100),
            max_down_time: Duration::from_secs(1),
            cooldown: Duration::ZERO,
            ..Policy::default()
        };
        let server = |follows| Server {
            mood: Mood::Serves,
            follows,
            calls_it: None,
            is_listed: false,
            mark: None,
            offset: 100,
            read_only: false,
            log_is_empty: false,
            link: UP,
            late: None,
            is_deaf: false,
            is_vague: false,
            restarts_empty: false,
            stays: false,
            has_new_copy: false,
            delay: Duration::ZERO,
        };
        let servers = [(1, server(None)), (2, server(Some(1))), (3, server(Some(1)))];
        let mut desk = Self {
            fleet: fleet(&policy),
            policy,
            now: Time::from_millis(1_000_000),
            servers: servers.into(),
            commands: Vec::new(),
            slow_snapshots: None,
            log: Vec::new(),
            token: 0,
        };
        desk.lead();
        desk
    }

    pub(crate) fn add(&mut self, replicas: Vec<Addr>) {
        let spec = GroupSpec { name: None, master: addr(1), replicas };
        self.handle(Event::Request { id: 1, request: Request::Add(vec![spec]) });
    }

    pub(crate) fn lead(&mut self) {
        self.token += 1;
        self.handle(Event::Voters(vec![NodeId::new("me")]));
        self.handle(Event::Leadership(Leadership::Leader(Token(self.token))));
    }

    /// Another process of the program becomes the leader, with the current record.
    pub(crate) fn another_leader(&mut self) {
        let record = self.fleet.record().clone();
        self.fleet = fleet(&self.policy);
        self.handle(Event::Restored(record));
        self.lead();
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    pub(crate) fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("there is one")
    }

    pub(crate) fn facts(&self, port: u16) -> Facts {
        let server = &self.servers[&port];
        Facts {
            asked_at: self.now - server.delay,
            flavor: Flavor::Ledisdb,
            version: "0.5".into(),
            run_id: None,
            role: match server.follows {
                // A real master often does not list its replicas, but this one lists up to two.
                None => {
                    let found = [2, 3].into_iter().filter(|of| {
                        self.servers.get(of).is_some_and(|it| it.is_listed || it.calls_it.is_none())
                    });
                    Role::Master { replicas: found.map(addr).collect() }
                }
                Some(of) => {
                    let master = server.calls_it.clone().unwrap_or_else(|| addr(of));
                    Role::Replica { master, link: server.link.clone() }
                }
            },
            replication_id: None,
            second_replication_id: None,
            second_offset: None,
            offset: server.offset,
            priority: 100,
            ping_period_secs: None,
            can_pause_writes: true,
            keys: None,
            fence: None,
            read_only: server.follows.is_none() && server.read_only,
            log_is_empty: server.log_is_empty,
            memory: None,
            is_clustered: false,
            backlog_from: None,
        }
    }

    fn obey(&mut self, port: u16, command: &Command) -> CommandResult {
        let server = self.server(port);
        match server.mood {
            Mood::Serves => {}
            Mood::Refuses | Mood::Unreachable | Mood::JustCutOff | Mood::Hangs | Mood::ShutsOut => {
                return CommandResult::Refused("it did not answer; nothing was sent".to_owned());
            }
        }
        if server.is_deaf && *command != Command::Part {
            server.late = Some(command.clone());
            server.mood = Mood::Hangs;
            self.now = self.now + Duration::from_millis(250);
            return CommandResult::Unknown("no reply came before the deadline".to_owned());
        }
        if std::mem::take(&mut server.restarts_empty) {
            server.offset = 0;
        }
        let was = server.offset;
        if let Err(why) = self.act(port, command) {
            return CommandResult::Refused(why);
        }
        let mut facts = self.facts(port);
        let asks = matches!(command, Command::Promote { .. } | Command::Follow { .. });
        if asks && !self.servers[&port].is_vague {
            facts.second_offset = Some(was);
        }
        CommandResult::Done { facts: Box::new(facts), warnings: Vec::new() }
    }

    pub(crate) fn act(&mut self, port: u16, command: &Command) -> Result<(), String> {
        let is_reading = self.facts(port).reads_copy();
        let server = self.server(port);
        assert!(!is_reading, "{port} reads a copy, and ends when it is told {command:?}");
        match command {
            Command::Snapshot => server.has_new_copy = true,
            Command::Part | Command::Follow { .. } if server.stays => {
                return Err("it stays".to_owned());
            }
            Command::Promote { run_id, at_least, .. } => {
                assert_eq!(*run_id, None, "it has no name for its process");
                if at_least.is_some_and(|least| server.offset < least) {
                    return Err("it has less than when it was elected".to_owned());
                }
                (server.follows, server.read_only) = (None, false);
            }
            Command::Follow { master, keep, .. } => {
                match keep {
                    Keep::Common => panic!("it does not find out what it has in common"),
                    Keep::UpTo(at) if server.offset > *at => return Err("it is ahead".to_owned()),
                    Keep::UpTo(_) => server.link = UP,
                    // The full copy lasts until the test completes it.
                    Keep::Nothing => {
                        (server.link, server.offset) = (Link::Syncing, 0);
                        let master = self.server(master.port());
                        assert!(
                            std::mem::take(&mut master.has_new_copy),
                            "{port} gets an old copy"
                        );
                    }
                }
                let server = self.server(port);
                (server.follows, server.calls_it) = (Some(master.port()), None);
            }
            Command::Relink => return Err("it cannot".to_owned()),
            Command::Pause { .. } | Command::Demote { .. } | Command::Part => {
                (server.follows, server.read_only) = (None, true);
            }
            Command::Unpause => server.read_only = false,
            Command::Fence { .. } => panic!("it has no such setting"),
        }
        Ok(())
    }

    /// A full copy is complete.
    pub(crate) fn copied(&mut self, port: u16) {
        let of = self.servers[&port].follows.expect("it follows somebody");
        let offset = self.servers[&of].offset;
        let server = self.server(port);
        assert_eq!(server.link, Link::Syncing, "{port} was not told to copy");
        (server.link, server.offset, server.log_is_empty) = (UP, offset, true);
    }

    pub(crate) fn writes(&mut self, port: u16) {
        let server = self.server(port);
        (server.offset, server.log_is_empty) = (server.offset + 1, false);
    }

    /// Kills a server. Its replicas lose their links.
    pub(crate) fn kill(&mut self, port: u16) {
        self.server(port).mood = Mood::Refuses;
        for server in self.servers.values_mut().filter(|server| server.follows == Some(port)) {
            server.link = LOST;
        }
        self.handle(Event::Ended { addr: addr(port) });
        self.pass(50);
    }

    pub(crate) fn starts(&mut self, port: u16, follows: Option<u16>) {
        let server = self.server(port);
        (server.mood, server.follows, server.read_only) = (Mood::Serves, follows, false);
    }

    pub(crate) fn force_failover(&mut self, to: u16) {
        let (group, to) = (group(), Some(addr(to)));
        let request = Request::Failover { group, to, force: true, dry_run: false, by: None };
        self.handle(Event::Request { id: 9, request });
    }

    pub(crate) fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    pub(crate) fn entry(&self) -> &GroupEntry {
        self.fleet.record().entry(&group()).expect("it is guarded")
    }

    pub(crate) fn master(&self) -> u16 {
        self.entry().master.port()
    }

    pub(crate) fn copy(&self, port: u16) -> Option<FullCopy> {
        self.entry().instances[&addr(port)].copy
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> Vec<&HistoryEntry> {
        let history = self.fleet.record().history(&group());
        history.iter().map(|entry| &**entry).filter(|entry| entry.kind == kind).collect()
    }

    /// The commands that an instance received since the last call, without their master addresses.
    pub(crate) fn told(&mut self, port: u16) -> Vec<&'static str> {
        let word = |command: &Command| match command {
            Command::Promote { .. } => "promote",
            Command::Follow { keep: Keep::Nothing, .. } => "copy",
            Command::Follow { .. } => "follow",
            Command::Part => "part",
            Command::Relink => "relink",
            Command::Snapshot => "snapshot",
            Command::Pause { .. } => "pause",
            Command::Unpause => "unpause",
            Command::Demote { .. } => "demote",
            Command::Fence { .. } => "fence",
        };
        let commands = self.commands.iter();
        let told =
            commands.filter(|(to, _)| *to == port).map(|(_, command)| word(command)).collect();
        self.commands.retain(|(to, _)| *to != port);
        told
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
                Action::Propose { id, changes, .. } => Event::Committed { id: Some(id), changes },
                Action::Probe { addr, fresh, seq, .. } => {
                    let outcome = match self.servers[&addr.port()].mood {
                        Mood::Serves => Probed::Replied {
                            health: Health::Fine,
                            facts: Some(Box::new(Facts {
                                run_id: self.servers[&addr.port()].mark.map(Into::into),
                                ..self.facts(addr.port())
                            })),
                            socket: None,
                        },
                        Mood::ShutsOut => Probed::Replied {
                            health: Health::Auth("WRONGPASS".to_owned()),
                            facts: None,
                            socket: None,
                        },
                        Mood::Refuses => Probed::Refused,
                        Mood::Unreachable => Probed::Unreachable("no route".to_owned()),
                        Mood::Hangs if fresh => {
                            self.fleet.handle(self.now, Event::Accepted { addr });
                            continue;
                        }
                        Mood::Hangs | Mood::JustCutOff => continue,
                    };
                    Event::Probed { addr, seq, outcome }
                }
                Action::Command { addr, command, .. }
                    if self.servers[&addr.port()].mood == Mood::JustCutOff =>
                {
                    self.commands.push((addr.port(), *command));
                    continue;
                }
                Action::Command { group, id, addr, command, .. } => {
                    let result = self.obey(addr.port(), &command);
                    let end = Event::Commanded { group, id, result };
                    if *command != Command::Snapshot {
                        self.commands.push((addr.port(), *command));
                    } else if let Some(slow) = &mut self.slow_snapshots {
                        slow.push(end);
                        continue;
                    }
                    end
                }
                Action::Vet { group, id, .. } => Event::Vetted { group, id, veto: None },
                Action::Publish(notice) => {
                    self.log.push(notice.sentence);
                    continue;
                }
                Action::Answer { .. }
                | Action::Tell { .. }
                | Action::AskPeer { .. }
                | Action::Hint { .. }
                | Action::Forget { .. } => continue,
            };
            self.fleet.handle(self.now, event);
        }
    }
}

/// The old master 1 has returned, and has just completed its full copy. Server 3 is dead.
pub(crate) fn just_copied() -> Desk {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk.copied(1);
    desk
}

/// The same a little later, when it is briefly detached from the new master.
pub(crate) fn parted() -> Desk {
    let mut desk = just_copied();
    desk.pass(2000);
    assert_eq!(desk.copy(1), Some(FullCopy::Parted));
    desk
}

/// The old master is back, and was told to take a full copy.
pub(crate) fn copying() -> Desk {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk
}

/// The connection ends, and the next one succeeds at once. The server may or may not have
/// restarted.
pub(crate) fn blinks(desk: &mut Desk, port: u16) {
    desk.handle(Event::Ended { addr: addr(port) });
}
