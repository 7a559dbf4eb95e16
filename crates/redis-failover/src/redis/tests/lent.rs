//! One connection to a real server, on which the loop and the task of the instance ask in turn.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event, ProbeSeq, Probed};
use failover_core::instance::MinReplicas;
use failover_core::node::{GroupName, NodeId};
use failover_core::record::{Change, GroupEntry, Known};
use tokio::io::{AsyncReadExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::common::scenario::on_each_kind;
use super::common::{Options, PATIENCE, Server, ServerKind};
use crate::broker::{Broker, SOLO_TOKEN};
use crate::clock::Clock;
use crate::events::{EventReceivers, Events};
use crate::redis::snapshot::RUNNING_MAX;
use crate::redis::{
    Instances, Logins, Order, OrderedBy, ProbeContext, RewriteSchedule, Unannounced,
};
use crate::resolve::Resolver;

pub(super) struct LendingLoop {
    instances: Instances,
    lanes: EventReceivers,
    heard: VecDeque<Event>,
    addr: Addr,
    group: GroupName,
    clock: Clock,
    seq: ProbeSeq,
    pub(super) command_timeout: Duration,
}

/// The source of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Task,
    Loop,
}

impl ProbeContext {
    /// For a node without a cluster, with the receivers of its events.
    pub(crate) fn of_single_node() -> (Self, EventReceivers) {
        let (events, lanes) = Events::channel();
        let context = Self {
            clock: Clock::start(),
            events,
            broker: Broker::Solo { node: NodeId::new("n") },
            resolver: Resolver::new(),
            own_names: std::sync::Mutex::default(),
            rewrite_schedule: RewriteSchedule::default(),
            unannounced: Unannounced::default(),
        };
        (context, lanes)
    }
}

impl LendingLoop {
    pub(super) fn of(server: &Server) -> Self {
        Self::at(server.addr().parse().expect("an address"))
    }

    pub(super) fn at(addr: Addr) -> Self {
        let (context, lanes) = ProbeContext::of_single_node();
        let clock = context.clock;
        Self {
            instances: Instances::new(context, Logins::default())
                .expect("there are enough descriptors"),
            lanes,
            heard: VecDeque::new(),
            group: GroupName::from(&addr),
            addr,
            clock,
            seq: 0,
            command_timeout: Duration::from_secs(10),
        }
    }

    pub(super) async fn next(&mut self) -> (Event, By) {
        let next = async {
            loop {
                if let Some(event) = self.heard.pop_front() {
                    return (event, By::Loop);
                }
                tokio::select! {
                    Some(event) = self.lanes.urgent.recv() => return (event, By::Task),
                    Some(event) = self.lanes.routine.recv() => return (event, By::Task),
                    // A partial reply produces no event.
                    () = poll_fn(|cx| self.instances.poll_events(cx, &mut self.heard)) => {}
                }
            }
        };
        tokio::time::timeout(PATIENCE, next).await.expect("something happens")
    }

    /// Sends a command, which is only meant for the process `run_id` if that is given.
    pub(super) fn order(&mut self, id: CommandId, run_id: Option<&str>, command: Command) {
        let order = Order {
            run_id: run_id.map(Into::into),
            command,
            token: SOLO_TOKEN,
            deadline: self.clock.now() + self.command_timeout,
            by: OrderedBy::Loop(self.group.clone(), id),
        };
        self.instances.order(&self.group, &self.addr, order);
    }

    /// Probes the server without waiting for the reply.
    pub(super) fn probe(&mut self) {
        self.seq += 1;
        self.instances.probe(&self.group, &self.addr, self.seq, false);
    }

    /// Probes the server, and returns whether the loop or the task received the reply.
    async fn ask(&mut self) -> By {
        self.probe();
        loop {
            match self.next().await {
                (Event::Probed { seq, outcome: Probed::Replied { facts, .. }, .. }, by) => {
                    assert_eq!(seq, self.seq);
                    assert!(facts.is_some_and(|facts| facts.is_master()));
                    return by;
                }
                (Event::Accepted { .. }, By::Task) => assert_eq!(self.seq, 1, "a new connection"),
                (event, by) => panic!("{by:?} told {event:?}"),
            }
        }
    }

    /// Passes bytes between a connection of the task and the server, until this probe is answered.
    async fn relay_until_answered(&mut self, ours: &mut TcpStream, to: &Server, probe: ProbeSeq) {
        let mut theirs = TcpStream::connect(to.addr()).await.expect("the server listens");
        let answered = async {
            while !matches!(
                self.next().await.0,
                Event::Probed { seq, outcome: Probed::Replied { .. }, .. } if seq == probe
            ) {}
        };
        tokio::select! {
            end = copy_bidirectional(ours, &mut theirs) => panic!("the connection ended: {end:?}"),
            () = answered => {}
        }
    }

    /// Probes until the loop receives the replies itself. The task may have outstanding replies at first.
    async fn ask_until_lent(&mut self) {
        while self.ask().await != By::Loop {}
        for _ in 0..3 {
            assert_eq!(self.ask().await, By::Loop, "nothing is wanted of the task");
        }
    }
}

#[test]
fn the_loop_probes_on_the_lent_connection_until_a_command_needs_it() {
    on_each_kind(|kind: ServerKind| {
        let mut server = Server::start(kind, &Options::new());
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let mut driver = LendingLoop::of(&server);
            assert_eq!(driver.ask().await, By::Task, "it has to connect");
            driver.ask_until_lent().await;

            driver.order(7, None, Command::Promote { run_id: None, at_least: None, fence: None });
            let (done, by) = driver.next().await;
            let is_done =
                matches!(done, Event::Commanded { id: 7, result: CommandResult::Done { .. }, .. });
            assert!(is_done && by == By::Task, "{by:?} told {done:?}");
            driver.ask_until_lent().await;
            let clients = server.cmd(&["CLIENT", "LIST"]);
            assert_eq!(clients.matches("name=redis-failover").count(), 1, "{clients}");

            server.kill9();
            let (end, by) = driver.next().await;
            assert!(matches!(end, Event::Ended { .. }) && by == By::Loop, "{by:?} told {end:?}");
            driver.instances.probe(&driver.group, &driver.addr, 99, false);
            let (refused, _) = driver.next().await;
            assert!(matches!(refused, Event::Probed { seq: 99, outcome: Probed::Refused, .. }));
        });
    });
}

#[test]
fn a_command_for_another_process_changes_nothing() {
    on_each_kind(|kind: ServerKind| {
        let server = Server::start(kind, &Options::new());
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let mut driver = LendingLoop::of(&server);
            driver.ask().await;
            let master: Addr = "127.0.0.1:1".parse().expect("an address");
            let set = MinReplicas { to_write: 3, max_lag_secs: 10 };
            let commands = [
                Command::Follow {
                    master: master.clone(),
                    master_run_id: None,
                    keep: Keep::default(),
                },
                Command::Demote { master, master_run_id: None },
                Command::Pause { ms: 60_000 },
                Command::Fence { set },
            ];
            for (id, command) in (1..).zip(commands) {
                driver.order(id, Some("of the process before"), command);
                let (end, _) = driver.next().await;
                let Event::Commanded { result: CommandResult::Refused(why), .. } = end else {
                    panic!("{end:?}")
                };
                assert!(why.contains("it was not changed"), "{why}");
            }
        });
        assert_eq!(server.info("replication")["role"], "master");
        assert!(server.cmd(&["SET", "key", "value"]).contains("OK"), "nor is it paused or fenced");
    });
}

/// The core ignores the probe that checks a connection before a command, and with it the count.
#[tokio::test]
async fn a_key_count_that_was_read_before_a_command_is_repeated_with_the_next_probe() {
    let server = Server::start(ServerKind::Redis, &Options::new());
    server.cmd(&["SET", "key", "value"]);
    let mut driver = LendingLoop::of(&server);
    driver.order(1, None, Command::Unpause);
    while !matches!(driver.next().await.0, Event::Commanded { .. }) {}
    for expected in [Some(1), None] {
        driver.probe();
        let facts = loop {
            if let Event::Probed { seq, outcome: Probed::Replied { facts, .. }, .. } =
                driver.next().await.0
                && seq == driver.seq
            {
                break facts.expect("it answers");
            }
        };
        assert_eq!(facts.keys, expected);
    }
}

#[tokio::test]
async fn a_command_that_opens_the_connection_does_not_follow_an_outdated_name() {
    let server =
        Server::start(ServerKind::Redis, &Options::new().set("replica-announce-ip", "other"));
    let names = ["localhost", "other"].map(|host| Addr::new(host, server.port()).expect("a name"));
    let mut driver = LendingLoop { addr: names[0].clone(), ..LendingLoop::of(&server) };
    let mut entry = GroupEntry::new(names[1].clone());
    entry.instances.extend(names.map(|name| (name, Known { attached: true, ..Known::default() })));
    let (group, entry) = (driver.group.clone(), Some(entry.into()));
    let change = Change { group, expect: 0, what: String::new(), entry, history: None };
    driver.instances.note_names(&Event::Committed { id: None, changes: vec![change] });
    for id in 1..=3 {
        driver.order(
            id,
            None,
            Command::Fence { set: MinReplicas { to_write: 3, max_lag_secs: 10 } },
        );
        let (end, _) = driver.next().await;
        let Event::Commanded { result: CommandResult::Refused(why), .. } = end else {
            panic!("{end:?}")
        };
        assert!(why.contains("leads to other:"), "{why}");
    }
    assert!(server.cmd(&["SET", "key", "value"]).contains("OK"));
}

/// The core waits an hour for the result of a snapshot, and no replica gets a full copy meanwhile.
#[tokio::test]
async fn every_request_for_a_snapshot_gets_its_result() {
    let server = Server::start(ServerKind::Ledisdb, &Options::new());
    server.cmd(&["SET", "key", "value"]);
    let mut driver = LendingLoop::of(&server);
    for _ in 0..3 {
        // No task runs before the test waits, so all requests overlap.
        for id in (1..).take(RUNNING_MAX + 1) {
            driver.order(id, None, Command::Snapshot);
        }
        let (one_too_many, _) = driver.next().await;
        let Event::Commanded { result: CommandResult::Refused(why), .. } = one_too_many else {
            panic!("{one_too_many:?}")
        };
        assert!(why.contains("has not answered"), "{why}");
        for _ in 0..RUNNING_MAX {
            let (end, _) = driver.next().await;
            let is_done =
                matches!(end, Event::Commanded { result: CommandResult::Done { .. }, .. });
            assert!(is_done, "{end:?}");
        }
    }
}

#[tokio::test]
async fn a_probe_on_a_connection_that_is_replaced_is_still_answered() {
    let server = Server::start(ServerKind::Redis, &Options::new());
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = relay.local_addr().expect("it listens").to_string().parse().expect("an address");
    let mut driver = LendingLoop { addr, ..LendingLoop::of(&server) };
    driver.instances.probe(&driver.group, &driver.addr, 1, true);
    let (mut old, _) = relay.accept().await.expect("a connection");
    driver.relay_until_answered(&mut old, &server, 1).await;

    driver.instances.probe(&driver.group, &driver.addr, 2, true);
    let (mut new, _) = relay.accept().await.expect("a connection");
    driver.instances.probe(&driver.group, &driver.addr, 3, false);
    let mut asked = Vec::new();
    while !asked.ends_with(b"PING") {
        asked.push(old.read_u8().await.expect("the old connection is still used"));
    }
    driver.relay_until_answered(&mut new, &server, 3).await;
}

/// Nothing else shows that LedisDB may have restarted, and a crash would be noticed only by the next probe.
#[tokio::test]
async fn the_end_of_a_connection_during_a_command_is_reported() {
    let server = Server::start(ServerKind::Redis, &Options::new());
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = relay.local_addr().expect("it listens").to_string().parse().expect("an address");
    let mut driver = LendingLoop { addr, ..LendingLoop::of(&server) };
    // On a connection that has not answered lately, a probe comes before the command.
    for (id, is_known) in [(1, true), (2, false)] {
        match is_known {
            true => driver.instances.probe(&driver.group, &driver.addr, id, true),
            false => driver.order(id, None, Command::Unpause),
        }
        let (mut connection, _) = relay.accept().await.expect("a connection");
        if is_known {
            driver.relay_until_answered(&mut connection, &server, id).await;
            driver.order(id, None, Command::Unpause);
        }
        let mut asked = Vec::new();
        while !asked.ends_with(b"UNPAUSE") && !asked.ends_with(b"PING") {
            asked.push(connection.read_u8().await.expect("it is used"));
        }
        drop(connection);
        let events = [driver.next().await.0, driver.next().await.0];
        assert!(matches!(events, [Event::Commanded { .. }, Event::Ended { .. }]), "{events:?}");
    }
}

#[tokio::test]
async fn a_ledisdb_server_that_accepts_writes_does_not_follow_with_its_own_data() {
    let server = Server::start(ServerKind::Ledisdb, &Options::new());
    server.cmd(&["SET", "key", "value"]);
    let mut driver = LendingLoop::of(&server);
    driver.ask().await;
    let other = Server::start(ServerKind::Ledisdb, &Options::new());
    let master = other.addr().parse().expect("an address");
    driver.order(1, None, Command::Follow { master, master_run_id: None, keep: Keep::UpTo(100) });
    let result = loop {
        if let (Event::Commanded { result, .. }, _) = driver.next().await {
            break result;
        }
    };
    assert!(
        matches!(&result, CommandResult::Refused(why) if why.contains("full copy")),
        "{result:?}"
    );
    assert_eq!(server.info("replication")["role"], "master");
}
