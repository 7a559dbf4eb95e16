//! Decisions for LedisDB. Its servers cannot find their common history, have no run ids, forget
//! their roles, and report no useful link state. The test simulates the servers and the broker.

use std::collections::BTreeMap;
use std::time::Duration;

use failover_core::action::{Action, Command, Keep};
use failover_core::addr::Addr;
use failover_core::event::{CommandResult, Event, GroupSpec, Health, Probed, Request};
use failover_core::fleet::{Fleet, Policies};
use failover_core::instance::{Facts, Flavor, Link, Role};
use failover_core::node::{GroupName, Leadership, NodeId, Token};
use failover_core::policy::Policy;
use failover_core::record::{Change, FullCopy, GroupEntry, HistoryEntry, Kind, Outcome};
use failover_core::time::Time;
use failover_core::view::GroupView;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mood {
    Serves,
    Refuses,
    /// Its host does not answer.
    Unreachable,
    /// It accepts connections, but does not answer.
    Hangs,
    /// It rejects every login with an error.
    ShutsOut,
}

#[derive(Clone, Debug)]
struct Server {
    mood: Mood,
    follows: Option<u16>,
    /// The address by which it knows its master, if that differs from the address that the others
    /// use.
    calls_it: Option<Addr>,
    offset: u64,
    read_only: bool,
    log_is_empty: bool,
    link: Link,
    /// A command that it received while it did not answer, and executes when it resumes.
    late: Option<Command>,
    /// It does not answer commands that change its role, and executes them later.
    is_deaf: bool,
    /// Its answer to a promotion does not include its offset.
    is_vague: bool,
    /// It restarts without data right before the next command.
    restarts_empty: bool,
    /// It refuses to leave its master, and to follow another one.
    stays: bool,
    /// It has a current snapshot for the next full copy.
    has_new_copy: bool,
}

struct Desk {
    fleet: Fleet,
    policy: Policy,
    now: Time,
    servers: BTreeMap<u16, Server>,
    commands: Vec<(u16, Command)>,
    /// If set, the results of snapshots wait here.
    slow_snapshots: Option<Vec<Event>>,
    token: u64,
}

const UP: Link = Link::Up { last_io_secs: 0 };
const LOST: Link = Link::Down { since_secs: Some(0) };

fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

fn group() -> GroupName {
    GroupName::from(&addr(1))
}

fn fleet(policy: &Policy) -> Fleet {
    let policies = Policies { default: policy.clone(), ..Policies::default() };
    Fleet::new(NodeId::new("me"), policies)
}

impl Desk {
    /// Three servers in sync. Server 1 is the master.
    fn new() -> Self {
        let mut desk = Self::unguarded();
        desk.add(Vec::new());
        desk.pass(3000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk
    }

    /// The same servers, before the group is registered.
    fn unguarded() -> Self {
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
        };
        let servers = [(1, server(None)), (2, server(Some(1))), (3, server(Some(1)))];
        let mut desk = Self {
            fleet: fleet(&policy),
            policy,
            now: Time::from_millis(1_000_000),
            servers: servers.into(),
            commands: Vec::new(),
            slow_snapshots: None,
            token: 0,
        };
        desk.lead();
        desk
    }

    fn add(&mut self, replicas: Vec<Addr>) {
        let spec = GroupSpec { name: None, master: addr(1), replicas };
        self.handle(Event::Request { id: 1, request: Request::Add(vec![spec]) });
    }

    fn lead(&mut self) {
        self.token += 1;
        self.handle(Event::Voters(vec![NodeId::new("me")]));
        self.handle(Event::Leadership(Leadership::Leader(Token(self.token))));
    }

    /// Another process of the program becomes the leader, with the current record.
    fn another_leader(&mut self) {
        let record = self.fleet.record().clone();
        self.fleet = fleet(&self.policy);
        self.handle(Event::Restored(record));
        self.lead();
    }

    fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    fn pass(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(at) = self.fleet.poll_timeout().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.fleet.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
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
                            facts: Some(Box::new(self.facts(addr.port()))),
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
                        Mood::Hangs => continue,
                    };
                    Event::Probed { addr, seq, outcome }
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
                Action::Answer { .. }
                | Action::Tell { .. }
                | Action::Publish(_)
                | Action::AskPeer { .. }
                | Action::Hint { .. }
                | Action::Forget { .. } => continue,
            };
            self.fleet.handle(self.now, event);
        }
    }

    fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("there is one")
    }

    fn facts(&self, port: u16) -> Facts {
        let server = &self.servers[&port];
        Facts {
            asked_at: self.now,
            flavor: Flavor::Ledisdb,
            version: "0.5".into(),
            run_id: None,
            role: match server.follows {
                // A real master often does not list its replicas, but this one lists up to two.
                None => {
                    let found = [2, 3]
                        .into_iter()
                        .filter(|of| self.servers.get(of).is_some_and(|it| it.calls_it.is_none()));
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
            Mood::Refuses | Mood::Unreachable | Mood::Hangs | Mood::ShutsOut => {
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

    fn act(&mut self, port: u16, command: &Command) -> Result<(), String> {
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
    fn copied(&mut self, port: u16) {
        let of = self.servers[&port].follows.expect("it follows somebody");
        let offset = self.servers[&of].offset;
        let server = self.server(port);
        assert_eq!(server.link, Link::Syncing, "{port} was not told to copy");
        (server.link, server.offset, server.log_is_empty) = (UP, offset, true);
    }

    fn writes(&mut self, port: u16) {
        let server = self.server(port);
        (server.offset, server.log_is_empty) = (server.offset + 1, false);
    }

    /// Kills a server. Its replicas lose their links.
    fn kill(&mut self, port: u16) {
        self.server(port).mood = Mood::Refuses;
        for server in self.servers.values_mut().filter(|server| server.follows == Some(port)) {
            server.link = LOST;
        }
        self.handle(Event::Ended { addr: addr(port) });
        self.pass(50);
    }

    fn starts(&mut self, port: u16, follows: Option<u16>) {
        let server = self.server(port);
        (server.mood, server.follows, server.read_only) = (Mood::Serves, follows, false);
    }

    fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    fn entry(&self) -> &GroupEntry {
        self.fleet.record().entry(&group()).expect("it is guarded")
    }

    fn master(&self) -> u16 {
        self.entry().master.port()
    }

    fn copy(&self, port: u16) -> Option<FullCopy> {
        self.entry().instances[&addr(port)].copy
    }

    fn of_kind(&self, kind: Kind) -> Vec<&HistoryEntry> {
        let history = self.fleet.record().history(&group());
        history.iter().map(|entry| &**entry).filter(|entry| entry.kind == kind).collect()
    }

    /// The commands that an instance received since the last call, without their master addresses.
    fn told(&mut self, port: u16) -> Vec<&'static str> {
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

#[test]
fn a_replica_with_a_prefix_of_the_data_keeps_it_and_all_others_copy() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.kill(1);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (2, vec!["promote"], vec!["follow"]));
    assert_eq!((desk.copy(1), desk.copy(3)), (Some(FullCopy::Owed), None));
    // The old master returns with the same number of log entries, but different ones.
    desk.server(1).offset = 110;
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], Some(FullCopy::Told)));
    assert_eq!(desk.of_kind(Kind::Demotion)[0].outcome, Outcome::Done);
    let eligible = |desk: &Desk| {
        let view = desk.view();
        view.instances.iter().find(|seen| seen.addr == addr(1)).is_some_and(|seen| seen.eligible)
    };
    // The server gets no other command, however long the copy takes.
    desk.pass(60_000);
    assert!(desk.told(1).is_empty() && !eligible(&desk));
    desk.copied(1);
    desk.pass(900);
    assert!(desk.told(1).is_empty(), "its link is up also for the moment before a copy");
    desk.pass(1000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part"], Some(FullCopy::Parted)));
    assert!(eligible(&desk), "it has all of its copy");
    assert_eq!(desk.view().diagnosis.name, "Healthy");
    desk.pass(3000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
    let repairs = desk.of_kind(Kind::Repair);
    assert_eq!(repairs.len(), 1, "{repairs:?}");
    desk.pass(3_600_000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

/// Only the follow command checks a replica's offset. A restart with flags that name the new master does not.
#[test]
fn a_replica_that_missed_its_command_copies_even_after_restarting_as_a_replica() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.server(3).is_deaf = true;
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (2, vec!["follow"]));
    desk.kill(3);
    desk.starts(3, Some(2));
    (desk.server(3).is_deaf, desk.server(3).link) = (false, UP);
    desk.pass(3000);
    assert_eq!((desk.told(3), desk.copy(3)), (vec!["copy"], Some(FullCopy::Told)));
}

#[test]
fn a_master_that_was_dead_at_the_first_probe_is_replaced_by_the_same_rules() {
    let mut desk = Desk::unguarded();
    desk.kill(1);
    desk.add(vec![addr(2), addr(3)]);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (2, vec!["promote"], vec!["follow"]));
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!(desk.told(1), ["part", "copy"]);
}

/// The old master 1 has returned, has its full copy, and is briefly detached from the new master.
/// Server 3 is dead.
fn parted() -> Desk {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk.copied(1);
    desk.pass(2000);
    assert_eq!(desk.copy(1), Some(FullCopy::Parted));
    desk
}

#[test]
fn a_detached_replica_takes_over_when_its_master_dies() {
    let mut desk = parted();
    desk.kill(2);
    desk.pass(500);
    assert_eq!((desk.master(), desk.copy(1)), (1, None));
    assert_eq!(desk.told(1), ["part", "copy", "part", "promote"]);
    // The master's log is empty. Any replica would need a full copy, regardless of its data, and
    // would repeat it until the next write.
    desk.starts(3, Some(1));
    desk.pass(5000);
    assert!(desk.told(3).is_empty());
    desk.writes(1);
    desk.pass(500);
    assert_eq!(desk.told(3), ["copy"]);
}

#[test]
fn a_detached_replica_that_refuses_the_login_does_not_block_the_others() {
    let mut desk = parted();
    assert_eq!(desk.told(1), ["part", "copy", "part"]);
    desk.server(1).mood = Mood::ShutsOut;
    desk.pass(500);
    desk.starts(3, None);
    desk.pass(3000);
    assert_eq!(desk.told(3), ["part", "copy"], "{:?}", desk.view().diagnosis);
    // The server is found again when it accepts the login.
    desk.server(1).mood = Mood::Serves;
    desk.pass(60_000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
}

/// The old master is back, and was told to take a full copy.
fn copying() -> Desk {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk
}

/// The command that ends the order to copy would freeze it.
#[test]
fn a_replica_that_receives_writes_after_its_copy_is_not_detached_and_can_take_over() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk.copied(1);
    for _ in 0..40 {
        desk.writes(2);
        desk.writes(1);
        desk.pass(50);
    }
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], None));
    desk.kill(2);
    assert_eq!((desk.told(1), desk.master()), (vec!["promote"], 1));
}

#[test]
fn a_replica_that_only_catches_up_after_its_copy_is_detached() {
    let mut desk = copying();
    desk.copied(1);
    for _ in 0..10 {
        desk.writes(desk.master());
        desk.writes(1);
        desk.pass(50);
    }
    desk.pass(900);
    assert_eq!(desk.told(1), ["part", "copy"]);
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "follow"], None));
}

#[test]
fn the_next_leader_continues_a_full_copy() {
    let mut desk = copying();
    desk.another_leader();
    desk.pass(2000);
    assert_eq!(desk.told(1), ["part", "copy"], "it is not told twice");
    desk.copied(1);
    desk.pass(1500);
    assert_eq!(desk.told(1), ["part"]);
    desk.another_leader();
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["follow"], None));
    desk.pass(60_000);
    assert!(desk.told(1).is_empty());
}

#[test]
fn a_replica_that_restarts_in_the_middle_of_its_copy_starts_over() {
    let mut desk = copying();
    assert_eq!(desk.told(1), ["part", "copy"]);
    // Its flags name the right master, and its link is up, but it has only a part of the data.
    desk.kill(1);
    desk.server(1).offset = 50;
    let new = desk.master();
    desk.starts(1, Some(new));
    desk.server(1).link = UP;
    desk.pass(500);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_promotion_that_is_executed_late_is_undone_with_a_full_copy() {
    let mut desk = Desk::new();
    desk.server(2).is_deaf = true;
    desk.server(2).offset = 120;
    desk.pass(500);
    desk.kill(1);
    desk.pass(3000);
    assert_eq!((desk.master(), desk.told(2), desk.told(3)), (3, vec!["promote"], vec!["promote"]));
    assert_eq!(desk.copy(2), Some(FullCopy::Owed));
    // The server resumes, and executes the command.
    let late = desk.server(2).late.take().expect("it was told");
    desk.server(2).is_deaf = false;
    desk.server(2).mood = Mood::Serves;
    desk.act(2, &late).expect("nothing is in the way");
    desk.pass(500);
    assert_eq!((desk.told(2), desk.servers[&2].follows), (vec!["part", "copy"], Some(3)));
    assert_eq!(desk.master(), 3);
}

#[test]
fn if_the_new_masters_offset_is_unknown_all_replicas_copy_one_at_a_time() {
    let mut desk = Desk::new();
    desk.server(2).is_vague = true;
    desk.server(2).offset = 110;
    desk.pass(500);
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (2, vec!["copy"]));
    desk.starts(1, Some(2));
    desk.server(1).link = UP;
    desk.pass(5000);
    assert!(desk.told(1).is_empty(), "one at a time");
    desk.copied(3);
    desk.pass(10_000);
    assert_eq!((desk.told(3), desk.told(1)), (vec!["part", "follow"], vec!["copy"]));
}

#[test]
fn only_a_growing_replica_offset_shows_that_an_unreachable_master_is_alive() {
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    // Its replicas get writes from it.
    for _ in 0..50 {
        for port in [2, 3] {
            desk.server(port).offset += 1;
        }
        desk.pass(100);
    }
    assert_eq!((desk.master(), desk.view().diagnosis.name), (1, "MasterUnreachableFromHere"));
    desk.pass(15_000);
    assert_eq!(desk.master(), 2, "{:?}", desk.view().diagnosis);
    // An idle master gets no additional time.
    let mut desk = Desk::new();
    desk.server(1).mood = Mood::Unreachable;
    desk.handle(Event::Ended { addr: addr(1) });
    desk.pass(3000);
    assert_eq!(desk.master(), 2);
}

#[test]
fn roles_that_were_forgotten_over_a_power_cut_are_those_of_the_record_again() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.server(2).offset = 200;
    desk.server(3).offset = 200;
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    desk.kill(3);
    desk.kill(2);
    desk.commands.clear();
    // All servers have the roles that their flags specify.
    for (port, follows) in [(1, None), (2, Some(1)), (3, Some(1))] {
        desk.starts(port, follows);
        desk.server(port).link = UP;
    }
    desk.pass(1000);
    assert_eq!((desk.master(), desk.told(2)), (2, vec!["promote"]));
    assert_eq!(desk.told(1), ["part", "copy"]);
    desk.copied(1);
    desk.pass(5000);
    assert_eq!(desk.told(3), ["copy"], "it followed a master that had less");
}

#[test]
fn a_manually_promoted_master_is_adopted_when_the_old_one_follows_it() {
    let mut desk = Desk::new();
    desk.server(2).follows = None;
    desk.server(1).follows = Some(2);
    desk.pass(1000);
    assert_eq!(desk.master(), 2);
    assert_eq!(desk.of_kind(Kind::Adoption).len(), 1);
    // After a manual promotion, the offset at which the other servers diverge is unknown.
    assert_eq!((desk.told(1), desk.told(2)), (vec!["copy"], vec![]));
    desk.copied(1);
    desk.pass(10_000);
    desk.copied(3);
    desk.pass(10_000);
    assert_eq!(
        (desk.told(1), desk.told(3)),
        (vec!["part", "follow"], vec!["copy", "part", "follow"])
    );
    assert_eq!([1, 2, 3].map(|port| desk.copy(port)), [None; 3]);
}

#[test]
fn writes_to_a_second_master_are_counted_in_log_entries() {
    let mut desk = Desk::new();
    desk.server(3).follows = None;
    desk.pass(1000);
    desk.server(3).offset += 7;
    desk.pass(15_000);
    assert_eq!(desk.told(3), ["part", "copy"]);
    let demotion = desk.of_kind(Kind::Demotion)[0];
    assert_eq!(demotion.bytes_possibly_lost, Some(7), "{demotion:?}");
    assert!(demotion.reason.contains("7 log entries were written to it"), "{}", demotion.reason);
}

#[test]
fn a_replica_that_is_pointed_away_and_back_has_to_copy() {
    let mut desk = Desk::new();
    desk.server(3).follows = Some(99);
    desk.server(3).link = LOST;
    desk.pass(9000);
    assert!(desk.commands.is_empty());
    desk.pass(3000);
    assert_eq!(desk.told(3), ["copy"]);
}

#[test]
fn a_replica_that_is_ahead_of_its_master_copies_after_a_while() {
    let mut desk = Desk::new();
    desk.server(3).offset = 105;
    desk.pass(9000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
    desk.pass(3000);
    assert_eq!(desk.told(3), ["copy"]);
    // A replica that is probed a moment after its master may report a higher offset each time.
    let mut desk = Desk::new();
    for _ in 0..300 {
        for server in desk.servers.values_mut() {
            server.offset += 1;
        }
        desk.pass(50);
    }
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

/// An unknown address may be another name of the master, as long as the replica gets the master's
/// writes from it.
#[test]
fn a_replica_that_gets_no_data_from_an_unknown_address_is_only_reported() {
    let said = |is_fed: bool| {
        let mut desk = Desk::new();
        desk.server(3).calls_it = Some(Addr::new("10.0.0.9", 1).expect("an address"));
        for _ in 0..60 {
            for (_, server) in desk.servers.iter_mut().filter(|(port, _)| is_fed || **port != 3) {
                server.offset += 1;
            }
            desk.pass(500);
        }
        assert!(desk.commands.is_empty(), "it may be another server by now: {:?}", desk.commands);
        let diagnosis = desk.view().diagnosis;
        (diagnosis.name, diagnosis.not_acting_because.unwrap_or_default())
    };
    assert_eq!(said(true), ("Healthy", String::new()));
    let (name, why) = said(false);
    assert_eq!(name, "ReplicaOfWrongMaster");
    assert!(why.contains("receives no data of 127.0.0.1:1"), "{why}");
}

#[test]
fn a_master_that_lost_data_is_replaced_by_a_replica_that_has_it() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    blinks(&mut desk, 1);
    desk.pass(1000);
    assert_eq!(
        (desk.master(), desk.of_kind(Kind::Failover)[0].cause.as_str()),
        (2, "MasterRestartedEmpty")
    );
    assert_eq!((desk.told(1), desk.told(3)), (vec!["part", "copy"], vec!["follow"]));
}

#[test]
fn a_replica_that_has_begun_to_copy_the_emptied_master_is_not_elected() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    // It still has its data, until the copy has arrived.
    desk.server(2).link = Link::Syncing;
    blinks(&mut desk, 1);
    desk.pass(1000);
    assert_eq!(desk.master(), 3);
}

#[test]
fn replicas_that_answer_after_the_emptied_master_still_count_as_having_the_data() {
    let mut desk = Desk::new();
    desk.server(1).offset = 0;
    desk.fleet.handle(desk.now, Event::Ended { addr: addr(1) });
    desk.now = desk.now + Duration::from_millis(100);
    desk.fleet.handle_timeout(desk.now);
    let actions: Vec<Action> = std::iter::from_fn(|| desk.fleet.poll()).collect();
    let mut probes: Vec<_> = actions
        .into_iter()
        .filter_map(|action| {
            let Action::Probe { addr, seq, .. } = action else { return None };
            Some((Box::new(desk.facts(addr.port())), addr, seq))
        })
        .collect();
    // All are asked at once. The master's answer arrives last.
    probes.sort_by_key(|(_, addr, _)| std::cmp::Reverse(addr.port()));
    desk.now = desk.now + Duration::from_millis(1);
    for (facts, addr, seq) in probes {
        let outcome = Probed::Replied { health: Health::Fine, facts: Some(facts), socket: None };
        desk.handle(Event::Probed { addr, seq, outcome });
    }
    desk.pass(1000);
    let outcomes: Vec<Outcome> = desk.of_kind(Kind::Failover).iter().map(|it| it.outcome).collect();
    assert_eq!((desk.master(), outcomes), (2, vec![Outcome::Done]));
}

#[test]
fn a_switchover_fences_first_and_copies_nothing() {
    let mut desk = Desk::new();
    let timeout = Duration::from_secs(2);
    let request = Request::Switchover {
        group: group(),
        to: Some(addr(3)),
        timeout,
        dry_run: false,
        by: None,
    };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(1000);
    assert_eq!(desk.master(), 3);
    let order: Vec<u16> = desk.commands.iter().map(|(to, _)| *to).collect();
    assert_eq!(order[..3], [1, 1, 3], "{:?}", desk.commands);
    assert_eq!(desk.told(1), ["pause", "demote", "follow"]);
    assert_eq!((desk.told(3), desk.told(2)), (vec!["promote"], vec!["follow"]));
    assert_eq!([1, 2, 3].map(|port| desk.copy(port)), [None; 3]);
    desk.pass(60_000);
    assert!(desk.commands.is_empty());
}

#[test]
fn a_switchover_that_is_given_up_lets_writes_go_on() {
    let mut desk = Desk::new();
    // The replica never catches up completely.
    desk.server(1).offset = 150;
    let timeout = Duration::from_secs(2);
    let request = Request::Switchover {
        group: group(),
        to: Some(addr(3)),
        timeout,
        dry_run: false,
        by: None,
    };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(10_000);
    assert_eq!((desk.master(), desk.told(1)), (1, vec!["pause", "unpause"]));
    assert_eq!(desk.of_kind(Kind::Switchover)[0].outcome, Outcome::Undone);
}

/// The connection ends, and the next one succeeds at once. The server may or may not have
/// restarted.
fn blinks(desk: &mut Desk, port: u16) {
    desk.handle(Event::Ended { addr: addr(port) });
}

#[test]
fn a_candidate_that_restarted_empty_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(2).offset = 110;
    desk.server(2).restarts_empty = true;
    desk.pass(500);
    desk.kill(1);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(3)), (3, vec!["promote"]));
    assert_eq!(desk.told(2), ["promote", "copy"], "it refused");
}

#[test]
fn a_master_that_came_back_as_an_empty_replica_is_replaced_by_a_server_with_its_data() {
    let mut desk = Desk::new();
    desk.kill(1);
    assert_eq!(desk.master(), 2);
    desk.server(2).offset = 300;
    desk.server(3).offset = 300;
    desk.pass(1000);
    desk.commands.clear();
    // Its flags name the dead master, and its data is gone.
    desk.starts(2, Some(1));
    (desk.server(2).offset, desk.server(2).link) = (0, Link::Down { since_secs: None });
    desk.server(3).link = LOST;
    blinks(&mut desk, 2);
    desk.pass(1000);
    assert_eq!((desk.master(), desk.told(3), desk.told(2)), (3, vec!["promote"], vec!["copy"]));
}

#[test]
fn a_replica_that_reconnects_as_a_master_is_not_treated_as_a_manual_change() {
    let mut desk = Desk::new();
    desk.starts(3, None);
    blinks(&mut desk, 3);
    desk.pass(500);
    assert_eq!(desk.told(3), ["part", "copy"]);
    let demotion = desk.of_kind(Kind::Demotion)[0];
    assert!(demotion.reason.contains("came back as a master"), "{}", demotion.reason);
}

#[test]
fn a_copy_command_with_unknown_outcome_is_repeated_even_if_the_server_follows() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.server(1).is_deaf = true;
    desk.server(1).offset = 130;
    desk.starts(1, None);
    desk.pass(300);
    assert_eq!((desk.told(1), desk.servers[&1].mood), (vec!["part", "copy"], Mood::Hangs));
    // The server never read the command. After a restart it follows the master in its flags, with
    // its old data.
    let new = desk.master();
    desk.server(new).offset = 140;
    desk.server(1).is_deaf = false;
    desk.server(1).late = None;
    desk.starts(1, Some(new));
    desk.server(1).link = UP;
    desk.pass(5000);
    assert_eq!((desk.told(1), desk.copy(1)), (vec!["copy"], Some(FullCopy::Told)));
}

#[test]
fn a_replica_that_dies_while_detached_does_not_block_the_others() {
    let mut desk = copying();
    desk.copied(1);
    desk.pass(2000);
    assert_eq!(
        (desk.told(1), desk.copy(1)),
        (vec!["part", "copy", "part"], Some(FullCopy::Parted))
    );
    desk.kill(1);
    desk.starts(3, None);
    blinks(&mut desk, 3);
    desk.pass(1000);
    assert_eq!(desk.told(3).last(), Some(&"copy"));
}

#[test]
fn a_server_that_failed_to_detach_is_demoted_at_once_if_it_returns_as_master() {
    let mut desk = copying();
    desk.copied(1);
    desk.server(1).stays = true;
    desk.pass(60_000);
    let parts = desk.told(1).into_iter().filter(|told| *told == "part").count();
    assert!((4..8).contains(&parts), "each of {parts} fails, and the next one waits for longer");
    desk.starts(1, None);
    blinks(&mut desk, 1);
    desk.pass(500);
    assert_eq!(desk.told(1).first(), Some(&"part"));
}

#[test]
fn the_next_leader_repeats_a_copy_that_a_restart_interrupted() {
    // With more than its master, and with as much.
    for offset in [300, 100] {
        let mut desk = copying();
        assert_eq!((desk.told(1), desk.copy(1)), (vec!["part", "copy"], Some(FullCopy::Told)));
        // The server keeps its data, its flags name the right master, and the node does not notice that
        // it was away.
        desk.server(1).offset = offset;
        desk.server(1).link = UP;
        desk.another_leader();
        desk.pass(10_000);
        assert_eq!(desk.told(1), ["copy"], "{offset}");
    }
}

#[test]
fn a_second_master_is_retried_soon_however_often_it_refused() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.starts(1, None);
    desk.server(1).stays = true;
    desk.pass(60_000);
    desk.told(1);
    desk.server(1).stays = false;
    desk.pass(6_000);
    assert_eq!(desk.told(1), ["part", "copy"]);
}

#[test]
fn a_replica_that_continues_behind_a_master_that_lost_its_data_takes_a_full_copy() {
    let mut desk = Desk::new();
    for port in [2, 3] {
        desk.server(port).mood = Mood::Unreachable;
    }
    desk.pass(3000);
    desk.server(1).offset = 3;
    blinks(&mut desk, 1);
    desk.pass(1000);
    // The master gets more writes than it had before, until its replicas answer again.
    desk.server(1).offset = 150;
    for port in [2, 3] {
        (desk.server(port).mood, desk.server(port).offset) = (Mood::Serves, 150);
    }
    desk.pass(5000);
    assert_eq!((desk.master(), desk.told(1)), (1, vec![]));
    assert_eq!((desk.copy(2), desk.copy(3)), (Some(FullCopy::Told), Some(FullCopy::Owed)));
    desk.copied(2);
    desk.pass(10_000);
    desk.copied(3);
    desk.pass(10_000);
    let whole = vec!["copy", "part", "follow"];
    assert_eq!((desk.told(2), desk.told(3)), (whole.clone(), whole));
    desk.pass(3_600_000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

/// No replica gets an old snapshot, which the desk asserts. No replica waits for a copy that has
/// already ended.
#[test]
fn a_server_that_comes_back_can_take_over_a_few_seconds_later_every_time() {
    for others in [1, 2] {
        let mut desk = Desk::new();
        if others == 1 {
            desk.kill(3);
        }
        for round in 0..5 {
            let old = desk.master();
            desk.kill(old);
            desk.pass(4000);
            let new = desk.master();
            assert_ne!(new, old, "{others} {round}: {:?}", desk.view().diagnosis);
            desk.writes(new);
            desk.starts(old, None);
            // The other replica may have needed a full copy too.
            for _ in 0..others {
                desk.pass(5000);
                let copying = [1, 2, 3].into_iter();
                let copying = copying.filter(|port| desk.copy(*port) == Some(FullCopy::Told));
                for port in copying.collect::<Vec<_>>() {
                    desk.copied(port);
                }
            }
            desk.pass(5000);
            assert_eq!(desk.copy(old), None, "{others} {round}: {:?}", desk.view().diagnosis);
        }
    }
}

#[test]
fn a_replica_that_loads_a_copy_gets_no_command_when_its_master_dies() {
    let mut desk = Desk::new();
    desk.kill(1);
    desk.writes(2);
    desk.starts(1, None);
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(1)), (2, vec!["part", "copy"]));
    desk.server(2).mood = Mood::Refuses;
    desk.server(3).link = LOST;
    desk.handle(Event::Ended { addr: addr(2) });
    desk.pass(20_000);
    assert_eq!((desk.master(), desk.told(1)), (3, vec![]));
    // Its master returns before it has loaded the whole copy, and would keep sending it the same
    // old snapshot.
    desk.starts(2, None);
    desk.pass(500);
    desk.copied(2);
    assert!(!desk.servers[&2].has_new_copy);
    desk.pass(5000);
    assert_eq!((desk.servers[&2].has_new_copy, desk.told(1)), (true, vec![]));
    // The replica has loaded its copy.
    let server = desk.server(1);
    (server.offset, server.log_is_empty, server.link) = (101, true, LOST);
    desk.pass(1000);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_second_master_refuses_writes_while_another_server_is_being_parted() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(500);
    desk.copied(1);
    desk.pass(1500);
    assert_eq!(desk.copy(1), Some(FullCopy::Parted));
    desk.starts(3, None);
    desk.pass(150);
    assert_eq!((desk.told(3), desk.copy(1)), (vec!["part"], Some(FullCopy::Parted)));
    // The replica also does not wait for a copy that takes long to make.
    desk.pass(3000);
    assert_eq!((desk.told(3), desk.copy(1)), (vec!["copy"], None));
}

#[test]
fn a_master_that_its_users_flushed_stays_and_all_replicas_copy_it() {
    let mut desk = Desk::new();
    desk.server(1).offset = 3;
    desk.pass(500);
    assert_eq!((desk.master(), desk.told(1)), (1, vec![]));
    assert_eq!((desk.copy(2), desk.copy(3)), (Some(FullCopy::Told), Some(FullCopy::Owed)));
    desk.copied(2);
    desk.pass(10_000);
    desk.copied(3);
    desk.pass(10_000);
    let whole = vec!["copy", "part", "follow"];
    assert_eq!((desk.told(2), desk.told(3)), (whole.clone(), whole));
    desk.pass(3_600_000);
    assert!(desk.commands.is_empty(), "{:?}", desk.commands);
}

#[test]
fn a_copy_from_before_the_master_lost_its_data_is_repeated() {
    let mut desk = parted();
    desk.told(1);
    desk.server(1).mood = Mood::Unreachable;
    desk.server(2).offset = 60;
    blinks(&mut desk, 2);
    desk.pass(5000);
    // The server gets more writes than it had before, until the other one answers again.
    desk.server(2).offset = 150;
    desk.server(1).mood = Mood::Serves;
    desk.pass(60_000);
    assert_eq!((desk.master(), desk.told(1)), (2, vec!["copy"]));
}

#[test]
fn data_that_all_servers_lost_is_in_the_history_once() {
    for has_replica in [true, false] {
        let mut desk = Desk::unguarded();
        let late = desk.servers.remove(&3).expect("a server");
        desk.servers.retain(|port, _| *port == 1 || has_replica);
        desk.add(Vec::new());
        desk.pass(3000);
        desk.servers.values_mut().for_each(|server| server.offset = 0);
        blinks(&mut desk, 1);
        desk.pass(3000);
        assert_eq!(desk.of_kind(Kind::Failover).len(), 1, "{has_replica}");
        desk.servers.insert(3, Server { offset: 0, ..late });
        desk.pass(30_000);
        assert!(desk.entry().instances.contains_key(&addr(3)));
        assert_eq!(desk.of_kind(Kind::Failover).len(), 1, "{has_replica}");
    }
}

#[test]
fn what_a_new_master_reported_as_a_replica_does_not_make_it_an_emptied_master() {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("other") }));
    desk.kill(2);
    desk.starts(2, Some(1));
    desk.server(2).link = LOST;
    desk.pass(3000);
    // The leader promotes it after further writes, and it hangs before this node reads it again.
    desk.server(2).mood = Mood::Hangs;
    (desk.server(3).follows, desk.server(3).offset) = (Some(2), 102);
    let before = desk.entry().clone();
    let change = Change {
        group: group(),
        expect: desk.fleet.record().revision(&group()),
        what: "a switchover".to_owned(),
        entry: Some(GroupEntry { master: addr(2), epoch: before.epoch + 1, ..before }.into()),
        history: None,
    };
    desk.handle(Event::Committed { id: None, changes: vec![change] });
    for _ in 0..50 {
        desk.pass(10);
        assert_ne!(desk.view().diagnosis.name, "MasterRestartedEmpty");
    }
}

#[test]
fn no_backup_is_asked_for_while_a_replica_of_the_previous_master_has_the_data() {
    let mut desk = Desk::new();
    desk.server(3).stays = true;
    desk.kill(1);
    desk.pass(1000);
    assert_eq!((desk.master(), desk.server(3).follows), (2, Some(1)));
    desk.server(2).offset = 0;
    blinks(&mut desk, 2);
    desk.server(3).stays = false;
    desk.pass(30_000);
    let view = desk.view();
    assert!(view.history.iter().all(|entry| !entry.reason.contains("backup")), "{view:#?}");
    let why = view.diagnosis.not_acting_because.unwrap_or_default();
    assert!(why.contains("127.0.0.1:3") && why.contains("forced failover"), "{why}");
    assert_eq!(desk.server(3).follows, Some(1));
}

#[test]
fn a_replica_that_keeps_copying_the_previous_master_is_not_told_to_follow_an_emptied_one() {
    let mut desk = Desk::new();
    desk.server(3).stays = true;
    desk.kill(1);
    // The loss of writes makes its earlier count outdated.
    (desk.server(3).link, desk.server(3).offset) = (Link::Syncing, 0);
    desk.pass(1000);
    desk.server(2).offset = 0;
    blinks(&mut desk, 2);
    (desk.server(3).stays, desk.server(3).offset) = (false, 100);
    desk.pass(30_000);
    assert_eq!((desk.server(3).follows, desk.server(3).offset), (Some(1), 100));
}

#[test]
fn a_snapshot_of_the_previous_master_starts_no_copy() {
    let mut desk = Desk::new();
    desk.slow_snapshots = Some(Vec::new());
    desk.kill(1);
    desk.starts(1, None);
    desk.pass(3000);
    desk.kill(2);
    desk.pass(3000);
    let ends = desk.slow_snapshots.take().expect("it was set");
    let [of_previous, of_present] = <[Event; 2]>::try_from(ends).expect("one of each master");
    assert_eq!((desk.master(), desk.told(1)), (3, vec!["part"]));
    desk.handle(of_previous);
    desk.pass(3000);
    assert!(desk.told(1).is_empty());
    desk.handle(of_present);
    desk.pass(500);
    assert_eq!(desk.told(1), ["copy"]);
}

#[test]
fn a_replica_that_began_to_copy_by_itself_gets_one_new_snapshot_after_link_timeout() {
    let mut desk = Desk::new();
    desk.kill(3);
    desk.starts(3, None);
    desk.server(3).stays = true;
    desk.pass(500);
    desk.starts(3, Some(1));
    (desk.server(3).link, desk.server(3).offset) = (Link::Syncing, 0);
    desk.server(1).has_new_copy = false;
    let made = [50_000, 20_000, 200_000].map(|ms| {
        desk.pass(ms);
        std::mem::take(&mut desk.server(1).has_new_copy)
    });
    assert_eq!(made, [false, true, false]);
}

#[test]
fn a_copy_that_was_ordered_gets_no_second_snapshot_however_long_it_takes() {
    let mut desk = copying();
    desk.pass(200_000);
    assert_eq!((desk.copy(1), desk.server(2).has_new_copy), (Some(FullCopy::Told), false));
}

/// A server that cannot reach its master answers nothing until its attempt to connect has timed out.
#[test]
fn a_repair_whose_command_blocks_the_server_is_retried_less_and_less_often() {
    for blocked_ms in [500, 1500] {
        let mut desk = Desk::new();
        desk.kill(3);
        desk.kill(1);
        desk.server(3).is_deaf = true;
        let end = desk.now + Duration::from_secs(60);
        while desk.now < end {
            desk.starts(3, Some(2));
            desk.pass(100);
            if desk.servers[&3].mood == Mood::Hangs {
                desk.pass(blocked_ms);
            }
        }
        assert_eq!(desk.told(3), ["copy"; 5], "each one makes the master write all its data");
    }
}

#[test]
fn a_link_that_is_up_for_a_moment_is_still_broken() {
    let mut desk = Desk::new();
    desk.server(3).link = LOST;
    desk.pass(2000);
    for _ in 0..3 {
        for (link, ms) in [(UP, 300), (LOST, 300), (LOST, 2000)] {
            desk.server(3).link = link;
            desk.pass(ms);
            assert_eq!(desk.view().diagnosis.name, "ReplicationBroken");
        }
    }
    desk.server(3).link = UP;
    desk.pass(3000);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}
