//! Switchovers at the level of the fleet: each phase, each rollback, and changes of leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use failover_core::action::{Action, Command};
use failover_core::addr::Addr;
use failover_core::event::{
    Answer, CommandResult, Event, GroupSpec, Health, Probed, RefusalCode, Replacement, Request,
};
use failover_core::fleet::{Fleet, Policies};
use failover_core::instance::{Facts, Flavor, Link, Memory, ReplicationId, Role};
use failover_core::node::{GroupName, Leadership, NodeId, Token};
use failover_core::record::{HistoryEntry, Kind, Outcome, Phase};
use failover_core::time::Time;
use failover_core::view::{GroupView, StatusView};

const MASTER: u16 = 1;
const REPLICA: u16 = 2;
const OTHER: u16 = 3;
/// A master that does not belong to the group.
const FOREIGN: u16 = 9;
/// Each server also answers at its port plus this.
const TLS: u16 = 100;

/// The true state of a server.
#[derive(Clone, Debug)]
struct Server {
    /// Its master; `None` if it is a master.
    of: Option<u16>,
    offset: u64,
    run_id: u16,
    keys: u64,
    history: &'static str,
    /// The history that it had before its promotion.
    former_history: Option<&'static str>,
    /// The history that it begins when it is promoted, if it begins one.
    next_history: Option<&'static str>,
    refuses: bool,
    silent: bool,
    /// A script blocks it, so it answers without facts.
    is_busy: bool,
    can_pause: bool,
    memory: Option<Memory>,
    is_clustered: bool,
    version: &'static str,
    /// It announces its second port to its master.
    replicates_with_tls: bool,
    /// What it says of its link while it is a replica.
    link: Link,
}

/// What a server does with a command of this kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    Obey,
    Refuse,
    /// It executes the command, but the reply is lost.
    ObeyUnheard,
    /// It neither executes the command nor replies.
    Ignore,
    /// This node did not send the command.
    Keep,
}

struct Desk {
    fleet: Fleet,
    now: Time,
    servers: BTreeMap<u16, Server>,
    manners: BTreeMap<(&'static str, u16), Manner>,
    told: Vec<(&'static str, u16)>,
    /// The leader dies right after the commit that begins this phase.
    dies_at: Option<Phase>,
    dead: bool,
    answers: Vec<Answer>,
}

fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("an address")
}

fn group() -> GroupName {
    GroupName::from(&addr(MASTER))
}

fn word(command: &Command) -> &'static str {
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
    fn new() -> Self {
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
            can_pause: true,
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
            dies_at: None,
            dead: false,
            answers: Vec::new(),
        };
        desk.handle(Event::Voters(vec![NodeId::new("a")]));
        desk.handle(Event::Leadership(Leadership::Leader(Token(1))));
        let spec = GroupSpec { name: None, master: addr(MASTER), replicas: Vec::new() };
        desk.handle(Event::Request { id: 1, request: Request::Add(vec![spec]) });
        desk.pass(5_000);
        assert_eq!(desk.view().diagnosis.name, "Healthy");
        desk.answers.clear();
        desk
    }

    fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    fn pass(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        let mut rounds = 0;
        while let Some(at) = self.fleet.poll_timeout().filter(|at| *at <= end) {
            rounds += 1;
            assert!(rounds < 100_000, "a busy loop at {at}");
            self.now = self.now.max(at);
            self.fleet.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
        self.fleet.handle_timeout(self.now);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            match action {
                Action::Propose { id, changes, .. } if !self.dead => {
                    let phase = changes
                        .iter()
                        .find_map(|change| change.entry.as_ref()?.saga.as_ref())
                        .map(|saga| saga.phase);
                    self.dead = phase.is_some() && phase == self.dies_at;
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
                | Action::Publish(_)
                | Action::Forget { .. } => {}
            }
        }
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
        if manner == Manner::ObeyUnheard {
            return CommandResult::Unknown("no reply".to_owned());
        }
        let facts = Box::new(self.facts(port));
        CommandResult::Done { facts, warnings: Vec::new() }
    }

    fn facts(&self, port: u16) -> Facts {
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
            replication_id: Some(ReplicationId(server.history.into())),
            second_replication_id: server.former_history.map(|id| ReplicationId(id.into())),
            second_offset: None,
            offset: server.offset,
            priority: 100,
            ping_period_secs: Some(10),
            can_pause_writes: server.can_pause,
            keys: Some(server.keys),
            fence: None,
            read_only: false,
            log_is_empty: false,
            memory: server.memory,
            is_clustered: server.is_clustered,
            backlog_from: None,
        }
    }

    fn probed(&mut self, port: u16, seq: u64) {
        let server = &self.servers[&(port % TLS)];
        let outcome = if server.silent {
            return;
        } else if server.refuses {
            Probed::Refused
        } else if server.is_busy {
            Probed::Replied { health: Health::Busy("BUSY".to_owned()), facts: None, socket: None }
        } else {
            let facts = Some(Box::new(self.facts(port % TLS)));
            Probed::Replied { health: Health::Fine, facts, socket: None }
        };
        self.fleet.handle(self.now, Event::Probed { addr: addr(port), seq, outcome });
    }

    fn kill(&mut self, port: u16) {
        self.servers.get_mut(&port).expect("a server").refuses = true;
        self.handle(Event::Ended { addr: addr(port) });
    }

    /// Another server with other data, which follows `of`, has this address from now on.
    fn give_away(&mut self, port: u16, of: Option<u16>) {
        let server = self.server(port);
        (server.run_id, server.history, server.keys, server.of) = (1, "foreign", 1_000, of);
        self.handle(Event::Ended { addr: addr(port) });
    }

    fn server(&mut self, port: u16) -> &mut Server {
        self.servers.get_mut(&port).expect("a server")
    }

    fn switch_over(&mut self, to: Option<u16>, dry_run: bool) {
        self.pass(1);
        let to = to.map(addr);
        let timeout = Duration::from_secs(2);
        let request = Request::Switchover { group: group(), to, timeout, dry_run, by: None };
        self.told.clear();
        self.handle(Event::Request { id: 2, request });
    }

    fn fail_over(&mut self, to: Option<u16>, force: bool, dry_run: bool) {
        self.pass(1);
        let to = to.map(addr);
        let request = Request::Failover { group: group(), to, force, dry_run, by: None };
        self.told.clear();
        self.handle(Event::Request { id: 2, request });
    }

    /// Another node becomes the leader, with the current record. It can see all servers.
    fn succeed(&mut self) {
        let record = self.fleet.record().clone();
        (self.dead, self.dies_at) = (false, None);
        self.told.clear();
        self.handle(Event::Leadership(Leadership::None));
        self.handle(Event::Restored(record));
        self.handle(Event::Leadership(Leadership::Leader(Token(2))));
    }

    fn view(&self) -> GroupView {
        self.fleet.view(self.now, &group()).expect("it is guarded")
    }

    fn replaced(&mut self) -> Replacement {
        match self.answers.pop() {
            Some(Answer::Replaced(replaced)) => *replaced,
            other => panic!("{other:?} for {:#?}", self.view().history.first()),
        }
    }

    fn refused(&mut self) -> (RefusalCode, String) {
        match self.answers.pop() {
            Some(Answer::Refused { code, message }) => (code, message),
            other => panic!("{other:?}"),
        }
    }

    /// The newest change of master. Later entries about replicas are ignored.
    fn newest(&self) -> Arc<HistoryEntry> {
        let newest = self.view().history.into_iter().find(|entry| entry.kind != Kind::ReplicaEvent);
        newest.expect("something was begun")
    }

    fn steps(&self) -> Vec<String> {
        self.newest().steps.iter().map(|step| step.name.clone()).collect()
    }

    /// Asserts that the old master is the only master, and accepts writes.
    fn assert_undone(&mut self) {
        let view = self.view();
        assert_eq!((view.master, view.status), (addr(MASTER), StatusView::Active));
        assert_eq!(self.newest().outcome, Outcome::Undone, "{:#?}", self.newest());
        assert_eq!(self.servers[&MASTER].of, None);
        assert_ne!(self.servers[&REPLICA].of, None);
        let paused = self.told.iter().rposition(|told| *told == ("pause", MASTER));
        let unpaused = self.told.iter().rposition(|told| *told == ("unpause", MASTER));
        assert!(unpaused >= paused, "{:?}", self.told);
    }
}

/// The memory that a server reports.
fn uses(used: u64, max: u64) -> Option<Memory> {
    Some(Memory { used, max, evicts: true })
}

#[test]
fn a_successor_too_small_for_the_data_is_refused_and_a_smaller_one_is_a_warning() {
    const MIB: u64 = 1024 * 1024;
    // (what the master may use, what the successor may use, whether that is refused, how many warnings there are)
    let cases =
        [(0, 3, true, 0), (0, 9, false, 1), (4, 3, true, 0), (3, 3, false, 0), (0, 0, false, 0)];
    for (master, successor, is_refused, warnings) in cases {
        let mut desk = Desk::new();
        desk.server(MASTER).memory = uses(5 * MIB, master * MIB);
        desk.server(REPLICA).memory = uses(5 * MIB, successor * MIB);
        desk.pass(2_000);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(1_000);
        if is_refused {
            let (code, why) = desk.refused();
            assert_eq!((code, desk.told.len()), (RefusalCode::Refused, 0));
            assert!(why.contains("may use 3.0 MiB") && why.contains("delete keys"), "{why}");
        } else {
            let replaced = desk.replaced();
            assert_eq!(replaced.outcome, Some(Outcome::Done));
            assert_eq!(replaced.warnings.len(), warnings, "{:?}", replaced.warnings);
        }
    }
    let mut desk = Desk::new();
    desk.server(MASTER).memory = uses(5 * MIB, 0);
    desk.server(REPLICA).memory = uses(5 * MIB, 3 * MIB);
    desk.pass(2_000);
    assert!(
        desk.view().diagnosis.reason.contains("may use 3.0 MiB"),
        "{:?}",
        desk.view().diagnosis
    );
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().new_master, addr(OTHER), "the other one has room");
}

#[test]
fn a_newer_successor_waits_until_the_other_replicas_are_upgraded() {
    for (other, is_refused) in [("7.0.15", true), ("7.2.4", false)] {
        let mut desk = Desk::new();
        desk.server(REPLICA).version = "7.2.4";
        desk.server(OTHER).version = other;
        desk.pass(2_000);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(1_000);
        if is_refused {
            let (_, why) = desk.refused();
            assert!(
                why.contains("127.0.0.1:3 cannot read") || why.contains("127.0.0.1:1, 127.0.0.1:3"),
                "{why}"
            );
        } else {
            // The master is upgraded last, and follows without a full copy until then.
            let replaced = desk.replaced();
            assert_eq!(replaced.outcome, Some(Outcome::Done));
            assert!(replaced.warnings[0].contains("127.0.0.1:1 cannot read"), "{replaced:?}");
        }
    }
}

#[test]
fn a_group_in_cluster_mode_is_diagnosed_and_cannot_be_switched_over() {
    let mut desk = Desk::new();
    for port in [MASTER, REPLICA, OTHER] {
        desk.server(port).is_clustered = true;
    }
    desk.pass(2_000);
    let diagnosis = desk.view().diagnosis;
    assert_eq!(diagnosis.name, "MasterMisconfigured");
    assert!(diagnosis.reason.contains("cluster mode"), "{}", diagnosis.reason);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert!(desk.refused().1.contains("cluster mode"));
}

#[test]
fn the_steps_of_a_switchover_run_in_order() {
    let mut desk = Desk::new();
    desk.switch_over(None, false);
    desk.pass(1_000);
    let told = [
        ("pause", MASTER),
        ("demote", MASTER),
        ("promote", REPLICA),
        ("unpause", MASTER),
        ("follow", MASTER),
        ("follow", OTHER),
    ];
    assert_eq!(desk.told, told);
    let answer = desk.replaced();
    assert_eq!((answer.old_master, answer.new_master), (addr(MASTER), addr(REPLICA)));
    assert_eq!((answer.outcome, answer.epoch), (Some(Outcome::Done), 1));
    assert_eq!(answer.bytes_possibly_lost, Some(0));
    assert!(answer.warnings.is_empty() && answer.plan.len() == 5, "{:?}", answer.plan);
    let steps = desk.steps();
    let wanted = [
        "committed",
        "write_paused",
        "offsets_equal",
        "demoted",
        "promote_sent",
        "promoted",
        "recorded",
        "told",
        "write_resumed",
        "repointed",
        "clients_cut",
        "link_verified",
        "repointed",
        "link_verified",
    ];
    assert_eq!(steps, wanted);
    assert_eq!(desk.view().diagnosis.name, "Healthy");
}

#[test]
fn a_dry_run_changes_nothing() {
    let mut desk = Desk::new();
    desk.switch_over(Some(OTHER), true);
    desk.pass(1_000);
    let answer = desk.replaced();
    assert!(answer.dry_run && answer.outcome.is_none() && answer.plan.len() == 5);
    assert_eq!(answer.new_master, addr(OTHER));
    assert_eq!((desk.told.len(), desk.view().epoch), (0, 0));
}

#[test]
fn the_plan_promises_nothing_of_a_replica_that_is_down() {
    let mut desk = Desk::new();
    desk.kill(REPLICA);
    desk.pass(5_000);
    desk.switch_over(Some(OTHER), true);
    desk.pass(1_000);
    let plan = desk.replaced().plan;
    let about: Vec<&String> = plan.iter().filter(|step| step.contains("127.0.0.1:2")).collect();
    assert_eq!(about, ["127.0.0.1:2 does not answer, and follows 127.0.0.1:3 when it is back"]);
}

#[test]
fn an_impossible_switchover_is_refused_with_a_reason() {
    let mut desk = Desk::new();
    desk.switch_over(Some(9), false);
    assert_eq!(desk.refused().0, RefusalCode::UnknownInstance);
    desk.switch_over(Some(MASTER), false);
    assert!(desk.refused().1.contains("is already the master"));
    desk.server(OTHER).of = Some(9);
    desk.switch_over(Some(OTHER), false);
    desk.pass(300);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("127.0.0.1:3"), "{why}");
    desk.server(OTHER).of = Some(MASTER);
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.switch_over(Some(REPLICA), false);
    assert_eq!(desk.refused().0, RefusalCode::Busy);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
}

#[test]
fn replicas_are_followed_at_the_port_that_they_announce() {
    let mut desk = Desk::new();
    for (shift, to) in [(TLS, REPLICA), (0, MASTER), (TLS, OTHER)] {
        for server in desk.servers.values_mut() {
            server.replicates_with_tls = shift == TLS;
            server.of = server.of.map(|of| of % TLS + shift);
        }
        desk.pass(10_000);
        desk.switch_over(Some(to), false);
        desk.pass(10_000);
        assert_eq!(desk.replaced().new_master, addr(to + shift));
        let followed: Vec<u16> = desk.servers.values().filter_map(|server| server.of).collect();
        assert_eq!(followed, [to + shift; 2]);
        let mut ports: Vec<u16> = desk.view().instances.iter().map(|one| one.addr.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [MASTER, REPLICA, OTHER].map(|port| port + shift));
    }
}

#[test]
fn a_silent_successor_is_not_blamed_for_its_link() {
    let mut desk = Desk::new();
    desk.server(REPLICA).silent = true;
    desk.server(OTHER).silent = true;
    // The dry run probes both servers, and these probes become overdue.
    desk.switch_over(None, true);
    desk.pass(1_200);
    for to in [Some(REPLICA), None] {
        desk.switch_over(to, false);
        desk.pass(10);
        let (_, why) = desk.refused();
        assert!(why.contains("127.0.0.1:2 does not answer"), "{why}");
    }
}

#[test]
fn a_candidate_that_is_behind_is_waited_for() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.pass(100);
    assert_eq!(desk.told, [("pause", MASTER)]);
    desk.server(REPLICA).offset = 114;
    desk.pass(5);
    assert!(desk.told.contains(&("promote", REPLICA)), "a PING more does no harm");
}

#[test]
fn a_candidate_that_never_has_everything_is_given_up_in_time() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.pass(1_740);
    assert_eq!(desk.told, [("pause", MASTER)]);
    desk.pass(120);
    assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
    desk.assert_undone();
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Undone), addr(MASTER)));
    assert!(answer.reason.contains("did not catch up in time"), "{}", answer.reason);
}

#[test]
fn a_candidate_that_dies_before_the_demotion_is_given_up_at_once() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.kill(REPLICA);
    desk.pass(5);
    assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
    desk.assert_undone();
}

#[test]
fn a_write_pause_with_unknown_outcome_is_ended() {
    for manner in [Manner::ObeyUnheard, Manner::Ignore] {
        let mut desk = Desk::new();
        desk.manners.insert(("pause", MASTER), manner);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(100);
        assert_eq!(desk.told, [("pause", MASTER), ("unpause", MASTER)]);
        desk.assert_undone();
    }
    let mut desk = Desk::new();
    desk.manners.insert(("pause", MASTER), Manner::Refuse);
    desk.switch_over(Some(REPLICA), false);
    assert_eq!(desk.told, [("pause", MASTER)], "nothing is paused, so nothing is to be ended");
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone));
}

#[test]
fn a_master_that_dies_during_the_pause_is_replaced_in_the_ordinary_way() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.kill(MASTER);
    desk.pass(2_500);
    let view = desk.view();
    assert_eq!(view.history[0].outcome, Outcome::Undone, "{:#?}", view.history);
    assert_eq!(view.diagnosis.name, "MasterCrashed");
    assert_eq!(desk.told, [("pause", MASTER)], "nobody is asked to end the pause of a dead server");
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone));
}

#[test]
fn a_refused_demotion_is_undone() {
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::Refuse);
    desk.switch_over(None, false);
    desk.pass(100);
    assert!(!desk.told.contains(&("promote", REPLICA)), "{:?}", desk.told);
    desk.assert_undone();
}

#[test]
fn a_demotion_with_unknown_outcome_is_checked_before_anything_else_is_sent() {
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::ObeyUnheard);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
    assert_eq!(desk.told.iter().filter(|told| told.0 == "demote").count(), 1);
    // A command that was not executed is sent again.
    let mut desk = Desk::new();
    desk.manners.insert(("demote", MASTER), Manner::Ignore);
    desk.switch_over(None, false);
    desk.manners.clear();
    desk.pass(1_000);
    assert_eq!(desk.told.iter().filter(|told| told.0 == "demote").count(), 2);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
}

#[test]
fn a_refused_promotion_restores_the_old_master() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Refuse);
    desk.switch_over(None, false);
    desk.pass(100);
    let told = [
        ("pause", MASTER),
        ("demote", MASTER),
        ("promote", REPLICA),
        ("promote", MASTER),
        ("unpause", MASTER),
    ];
    assert_eq!(desk.told, told);
    desk.assert_undone();
    assert_eq!(desk.replaced().bytes_possibly_lost, Some(0));
}

#[test]
fn a_promotion_with_unknown_outcome_is_checked_and_no_other_server_is_promoted() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::ObeyUnheard);
    desk.switch_over(None, false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Done));
    assert!(!desk.told.contains(&("promote", MASTER)));
}

#[test]
fn a_candidate_that_falls_silent_after_the_promotion_is_waited_for_until_it_is_down() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Ignore);
    desk.switch_over(None, false);
    desk.server(REPLICA).silent = true;
    desk.pass(1_000);
    assert!(!desk.told.contains(&("promote", MASTER)), "it may be a master: {:?}", desk.told);
    desk.pass(6_000);
    assert!(desk.told.contains(&("promote", MASTER)), "{:?}", desk.told);
    assert_eq!(desk.replaced().outcome, Some(Outcome::Undone), "its pause ended by itself");
    assert_eq!(desk.servers[&MASTER].of, None);
    let record = desk.fleet.record();
    let known = &record.entry(&group()).expect("it is recorded").instances[&addr(REPLICA)];
    assert_eq!(known.abandoned, Some(1), "it is demoted when it comes back as a master");
}

#[test]
fn a_command_that_was_not_sent_is_retried_without_a_busy_loop() {
    for (word, port) in [("pause", MASTER), ("demote", MASTER), ("promote", REPLICA)] {
        let mut desk = Desk::new();
        desk.manners.insert((word, port), Manner::Keep);
        desk.switch_over(None, false);
        desk.pass(200);
        let tries = desk.told.iter().filter(|told| **told == (word, port)).count();
        assert!((2..10).contains(&tries), "{word}: {:?}", desk.told);
        desk.manners.clear();
        desk.pass(500);
        assert_eq!(desk.replaced().outcome, Some(Outcome::Done), "{word}");
    }
}

#[test]
fn an_old_master_that_refuses_to_be_restored_is_retried_with_backoff_until_the_group_halts() {
    let mut desk = Desk::new();
    desk.manners.insert(("promote", REPLICA), Manner::Refuse);
    desk.manners.insert(("promote", MASTER), Manner::Refuse);
    desk.switch_over(None, false);
    let restores =
        |desk: &Desk| desk.told.iter().filter(|told| **told == ("promote", MASTER)).count();
    desk.pass(400);
    assert!(restores(&desk) >= 3, "writes wait, so it hurries at first: {:?}", desk.told);
    desk.pass(59_600);
    assert!(restores(&desk) < 60, "{} times in a minute", restores(&desk));

    desk.pass(5_000);
    let view = desk.view();
    assert_eq!((view.status, desk.newest().outcome), (StatusView::Halted, Outcome::Failed));
    let why = view.status_reason.expect("a reason");
    assert!(why.contains("127.0.0.1:1 could not be made a master again"), "{why}");
    desk.told.clear();
    desk.pass(60_000);
    assert_eq!(desk.told, []);
}

#[test]
fn a_paused_group_is_left_alone() {
    let mut desk = Desk::new();
    let request = Request::Pause { group: Some(group()), reason: None, until: None };
    desk.handle(Event::Request { id: 3, request });
    desk.answers.clear();
    desk.switch_over(None, false);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("resume it first"), "{why}");
}

#[test]
fn a_candidate_that_lost_its_data_is_not_promoted() {
    let mut desk = Desk::new();
    desk.server(REPLICA).offset = 50;
    desk.switch_over(Some(REPLICA), false);
    desk.server(REPLICA).run_id = 1;
    desk.server(REPLICA).offset = 100;
    desk.pass(100);
    desk.assert_undone();
}

#[test]
fn the_old_master_is_restored_if_the_candidate_is_a_master_with_less_data() {
    let mut desk = Desk::new();
    desk.kill(OTHER);
    desk.pass(10);
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(Some(REPLICA), false);
    desk.pass(10);
    desk.server(MASTER).of = Some(REPLICA);
    let candidate = desk.server(REPLICA);
    (candidate.of, candidate.offset, candidate.former_history) = (None, 10, Some("other"));
    desk.succeed();
    desk.pass(3_000);
    let view = desk.view();
    assert_eq!((view.master, view.status), (addr(MASTER), StatusView::Active));
    let switchover = view.history.iter().find(|entry| entry.kind == Kind::Switchover);
    assert_eq!(switchover.map(|entry| entry.outcome), Some(Outcome::Undone));
    assert_eq!((desk.servers[&MASTER].of, desk.servers[&REPLICA].of), (None, Some(MASTER)));
}

#[test]
fn the_old_master_is_restored_if_the_candidate_restarted_as_a_master() {
    let mut desk = Desk::new();
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(Some(REPLICA), false);
    desk.pass(10);
    desk.server(MASTER).of = Some(REPLICA);
    let candidate = desk.server(REPLICA);
    (candidate.of, candidate.run_id) = (None, 1);
    desk.succeed();
    desk.pass(3_000);
    let view = desk.view();
    let switchover = view.history.iter().find(|entry| entry.kind == Kind::Switchover);
    let switchover = switchover.expect("it is in the history");
    assert_eq!(switchover.outcome, Outcome::Undone);
    assert!(switchover.reason.contains("restarted as a master"), "{}", switchover.reason);
    assert_eq!((desk.servers[&MASTER].of, desk.servers[&REPLICA].of), (None, Some(MASTER)));
}

#[test]
fn the_next_leader_demotes_the_old_master_before_it_records_a_candidate_that_is_a_master() {
    for manner in [Manner::Obey, Manner::Ignore, Manner::Refuse] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Demoting);
        desk.switch_over(Some(REPLICA), false);
        desk.pass(10);
        // The old master restarted with its old role after the promotion.
        desk.server(REPLICA).of = None;
        desk.manners.insert(("demote", MASTER), manner);
        desk.succeed();
        desk.pass(5_000);
        assert_eq!(desk.told.first(), Some(&("demote", MASTER)), "{manner:?}");
        let masters = desk.servers.iter().filter(|(_, server)| server.of.is_none());
        let masters: Vec<Addr> = masters.map(|(port, _)| addr(*port)).collect();
        assert_eq!(masters, [desk.view().master], "{manner:?}: {:?}", desk.told);
        assert_eq!(desk.view().status, StatusView::Active, "{manner:?}");
    }
}

#[test]
fn a_server_without_a_write_pause_is_demoted_without_one() {
    let mut desk = Desk::new();
    desk.server(MASTER).can_pause = false;
    desk.pass(3_000);
    desk.switch_over(None, false);
    desk.pass(100);
    assert_eq!(desk.told[..2], [("demote", MASTER), ("promote", REPLICA)]);
    let answer = desk.replaced();
    assert!(answer.warnings[0].contains("cannot pause writes"), "{:?}", answer.warnings);
}

#[test]
fn the_next_leader_finishes_an_interrupted_switchover() {
    for phase in [Phase::Decided, Phase::Demoting, Phase::Promoted] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        desk.switch_over(None, false);
        desk.pass(20);
        desk.succeed();
        desk.pass(1_500);
        let view = desk.view();
        let last = &view.history[0];
        assert_eq!((last.outcome, view.master), (Outcome::Done, addr(REPLICA)), "{last:#?}");
        assert_eq!(desk.servers.values().filter(|server| server.of.is_none()).count(), 1);
        assert!(desk.steps().contains(&"resumed_by".to_owned()));
        assert_eq!(desk.refused().0, RefusalCode::UnknownOutcome);
    }
}

#[test]
fn a_next_leader_that_comes_late_undoes_an_interrupted_switchover() {
    for phase in [Phase::Decided, Phase::Demoting] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        desk.switch_over(None, false);
        desk.pass(1_900);
        desk.succeed();
        desk.pass(100);
        desk.assert_undone();
    }
}

#[test]
fn the_next_leader_reads_the_roles_first() {
    // Three cases: only the demotion happened; both commands happened; neither happened, and the
    // demotion is in flight.
    for (demoted, promoted) in [(true, false), (true, true), (false, false)] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Demoting);
        desk.switch_over(None, false);
        desk.server(MASTER).of = demoted.then_some(REPLICA);
        desk.server(REPLICA).of = (!promoted).then_some(MASTER);
        desk.succeed();
        desk.pass(1_000);
        assert_eq!(desk.told.contains(&("demote", MASTER)), !demoted, "{:?}", desk.told);
        assert_eq!(desk.told.contains(&("promote", REPLICA)), !promoted, "{:?}", desk.told);
        assert_eq!(desk.view().history[0].outcome, Outcome::Done);
    }
}

#[test]
fn the_next_leader_leaves_another_server_at_the_old_masters_address_alone() {
    for (phase, promoted, of) in [
        (Phase::Decided, false, None),
        (Phase::Decided, false, Some(FOREIGN)),
        (Phase::Demoting, false, None),
        (Phase::Demoting, true, None),
        (Phase::Undoing, false, Some(FOREIGN)),
        (Phase::Promoted, true, Some(FOREIGN)),
        (Phase::Promoted, true, None),
    ] {
        let mut desk = Desk::new();
        desk.dies_at = Some(phase);
        if phase == Phase::Undoing {
            desk.manners.insert(("promote", REPLICA), Manner::Refuse);
        }
        desk.switch_over(None, false);
        desk.pass(20);
        desk.server(REPLICA).of = (!promoted).then_some(MASTER);
        desk.give_away(MASTER, of);
        desk.pass(20);
        desk.succeed();
        desk.pass(3_000);
        let told = desk.told.iter().find(|(_, port)| *port == MASTER);
        assert_eq!(told, None, "{phase:?}, promoted: {promoted}, follows: {of:?}");
        assert_eq!(desk.view().status, StatusView::Active, "{phase:?}");
    }
}

#[test]
fn another_server_at_the_address_of_a_replica_that_waits_for_its_turn_is_not_repointed() {
    for of in [None, Some(FOREIGN)] {
        let mut desk = Desk::new();
        desk.dies_at = Some(Phase::Promoted);
        desk.switch_over(None, false);
        // The old master goes first, and takes a second.
        desk.server(MASTER).is_busy = true;
        desk.manners.insert(("follow", MASTER), Manner::Ignore);
        desk.pass(20);
        desk.succeed();
        desk.pass(100);
        assert_eq!(desk.told, [("unpause", MASTER), ("follow", MASTER)]);
        desk.give_away(OTHER, of);
        desk.pass(70_000);
        assert_eq!(desk.newest().outcome, Outcome::Done);
        assert!(!desk.told.contains(&("follow", OTHER)), "{of:?}: {:?}", desk.told);
    }
}

#[test]
fn a_switchover_halts_the_group_if_the_role_of_its_candidate_stays_unknown() {
    let mut desk = Desk::new();
    desk.dies_at = Some(Phase::Demoting);
    desk.switch_over(None, false);
    desk.server(REPLICA).is_busy = true;
    desk.pass(20);
    desk.succeed();
    desk.pass(30_000);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
    desk.pass(40_000);
    let view = desk.view();
    assert_eq!(view.status, StatusView::Halted);
    let why = view.status_reason.expect("a reason");
    assert!(why.contains("the role of 127.0.0.1:2 could not be read"), "{why}");
    assert_eq!(desk.told, []);
}

#[test]
fn a_dead_master_is_replaced_on_request_without_its_down_time() {
    let mut desk = Desk::new();
    desk.server(MASTER).silent = true;
    desk.pass(2_500);
    desk.fail_over(None, false, false);
    desk.pass(300);
    assert!(desk.refused().1.contains("is not down for this node"), "it may live");
    desk.fail_over(None, true, true);
    desk.pass(300);
    let answer = desk.replaced();
    assert!(answer.dry_run && answer.bytes_possibly_lost == Some(0) && !answer.warnings.is_empty());
    desk.fail_over(Some(OTHER), true, false);
    desk.pass(3_000);
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Done), addr(OTHER)));
    assert_eq!(desk.told[..2], [("promote", OTHER), ("follow", REPLICA)]);
}

#[test]
fn a_healthy_master_is_replaced_by_force_alone() {
    let mut desk = Desk::new();
    desk.fail_over(None, false, false);
    let (code, why) = desk.refused();
    assert!(code == RefusalCode::Refused && why.contains("use switchover"), "{why}");
    desk.server(REPLICA).offset = 60;
    desk.fail_over(Some(REPLICA), true, false);
    desk.pass(500);
    let answer = desk.replaced();
    assert_eq!(answer.bytes_possibly_lost, Some(40));
    assert_eq!(answer.warnings.len(), 2, "{:?}", answer.warnings);
    assert_eq!(desk.told[..2], [("promote", REPLICA), ("follow", MASTER)]);
    assert_eq!(desk.view().master, addr(REPLICA));
}

#[test]
fn an_old_master_is_eligible_before_its_first_link_like_a_replica_that_just_lost_its_link() {
    // (milliseconds until the new master dies, the old one restarts meanwhile, who is elected)
    for (after, restarts, elected) in [(5, false, MASTER), (5, true, OTHER), (35_000, false, OTHER)]
    {
        let mut desk = Desk::new();
        desk.server(MASTER).link = Link::Down { since_secs: None };
        desk.server(OTHER).offset = 60;
        desk.switch_over(Some(REPLICA), false);
        desk.pass(after);
        assert_eq!(desk.view().master, addr(REPLICA));
        if restarts {
            desk.server(MASTER).run_id = 1;
            desk.handle(Event::Ended { addr: addr(MASTER) });
        }
        desk.server(OTHER).link = Link::Down { since_secs: Some(0) };
        desk.kill(REPLICA);
        desk.pass(1_000);
        assert_eq!(desk.view().master, addr(elected), "{:#?}", desk.newest().ranking);
    }
}

#[test]
fn a_history_stays_older_than_its_continuation_when_a_replica_that_missed_that_is_promoted() {
    let mut desk = Desk::new();
    desk.server(REPLICA).next_history = Some("second");
    desk.server(OTHER).next_history = Some("third");
    desk.switch_over(Some(REPLICA), false);
    desk.pass(3_000);
    desk.kill(MASTER);
    desk.server(OTHER).link = Link::Down { since_secs: Some(3) };
    desk.kill(REPLICA);
    desk.pass(1_000);
    let entry = desk.fleet.record().entry(&group()).expect("it is in the record");
    let lineage: Vec<&str> = entry.lineage.iter().map(|id| &*id.0).collect();
    assert_eq!((&entry.master, lineage), (&addr(OTHER), vec!["third", "second", "h"]));
}

#[test]
fn a_change_is_answered_while_a_replica_takes_long_to_copy_the_new_master() {
    let mut desk = Desk::new();
    desk.switch_over(Some(REPLICA), false);
    desk.pass(1_000);
    assert_eq!(desk.replaced().warnings, [""; 0]);
    desk.server(OTHER).link = Link::Syncing;
    desk.fail_over(Some(MASTER), true, false);
    desk.pass(15_000);
    assert_eq!(desk.answers, [], "a script can go on with the next change if the copy is short");
    desk.pass(2_000);
    let answer = desk.replaced();
    assert_eq!((answer.outcome, answer.new_master), (Some(Outcome::Done), addr(MASTER)));
    let waiting = "127.0.0.1:3 has no link to the new master yet";
    assert!(answer.warnings.iter().any(|one| one.contains(waiting)), "{:?}", answer.warnings);
    let view = desk.view();
    assert_eq!(view.status, StatusView::FailingOver);
    assert!(view.diagnosis.reason.contains(waiting), "{}", view.diagnosis.reason);
}

#[test]
fn the_answer_says_when_the_new_master_died_before_the_change_ended() {
    let mut desk = Desk::new();
    desk.server(MASTER).link = Link::Down { since_secs: None };
    desk.switch_over(Some(REPLICA), false);
    desk.pass(100);
    desk.kill(REPLICA);
    desk.pass(100);
    let warnings = desk.replaced().warnings;
    assert_eq!(warnings, ["the leader lost the new master while its replicas were repointed"]);
}

#[test]
fn a_replica_that_gets_no_link_does_not_hold_up_the_others_but_a_full_copy_does() {
    let never = Link::Down { since_secs: None };
    // (the link of the old master, whether it needs a full copy, milliseconds until the other replica is told)
    let cases =
        [(never.clone(), false, 2_000), (never, true, 10_000), (Link::Syncing, true, 60_000)];
    for (link, needs_copy, after) in cases {
        let mut desk = Desk::new();
        desk.server(MASTER).link = link;
        desk.switch_over(Some(REPLICA), false);
        desk.pass(100);
        desk.server(MASTER).offset += u64::from(needs_copy);
        desk.pass(after - 500);
        assert_eq!(desk.servers[&OTHER].of, Some(MASTER), "before {after} ms");
        desk.pass(2_000);
        assert_eq!(desk.servers[&OTHER].of, Some(REPLICA), "after {after} ms");
    }
}
