//! A model of the shell around the core: its connections to the servers, and the events that they
//! cause.
//!
//! It behaves like the real shell's task for an instance: it keeps a main connection and at most one fresh one, replaces an
//! unsent probe with the newest, and sends commands one at a time, only over a connection that answered recently. It can
//! make deliberate mistakes, to show that the invariants detect them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::event::{CommandId, CommandResult, Event, ProbeSeq, Probed};
use failover_core::instance::Facts;
use failover_core::node::{GroupName, Token};
use failover_core::time::Time;

use crate::model_redis::{Conn, Message, ServerMessage, WARM_UP_SEQ};
use crate::twin::Twinned;

mod in_flight;
mod mistake;
mod replies;
mod snapshot;

use in_flight::CommandInFlight;
pub use mistake::DriverMistake;
use snapshot::Snapshot;

/// If the last reply on a connection is older than this, the connection is probed before it carries
/// a command.
const WARM_AGE_MAX: Duration = Duration::from_millis(200);
/// How long to wait for a server's host to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a fresh connection may stay silent until another one is opened in its place.
const FRESH_AGE_MAX: Duration = Duration::from_millis(1500);

/// A command on its way.
#[derive(Clone, Debug)]
pub(crate) struct SentCommand {
    pub(crate) id: CommandId,
    /// The run id of the target process, if known.
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) command: Box<Command>,
    pub(crate) token: Token,
    /// The group's epoch when it was decided.
    pub(crate) epoch: u64,
    /// For a relayed command: the requesting node and its process number.
    pub(crate) by: Option<(usize, u32)>,
    pub(crate) deadline: Time,
}

/// A request from the shell to the world.
#[derive(Debug)]
pub(crate) enum ShellOutput {
    /// Send this to the server.
    Send { conn: Conn, message: Message },
    /// The shell closed this connection, so messages in transit are dropped.
    Abort(Conn),
    /// Tell the core.
    Event(Event),
    /// Report the result of a relayed command to the requesting node.
    Answer { to: usize, life: u32, id: CommandId, result: CommandResult },
}

/// The node's connections to one server.
#[derive(Debug)]
struct ServerConnections {
    addr: Addr,
    main: Option<MainConnection>,
    fresh: Option<FreshConnection>,
    probe: Option<(ProbeSeq, bool)>,
    /// The last probe that was sent, on either connection.
    newest_probe: ProbeSeq,
    commands: VecDeque<SentCommand>,
    in_flight: Option<CommandInFlight>,
    snapshots: Vec<Snapshot>,
    /// The replies that arrived while a command was in flight.
    held: Vec<ServerMessage>,
}

impl ServerConnections {
    fn command(&self, id: CommandId) -> Option<&CommandInFlight> {
        let snapshots = self.snapshots.iter().map(|snapshot| &snapshot.command);
        self.in_flight.iter().chain(snapshots).find(|busy| busy.order.id == id)
    }
}

/// A connection that is being opened, or was accepted and gave no answer yet.
#[derive(Clone, Copy, Debug)]
struct FreshConnection {
    conn: Conn,
    newest: ProbeSeq,
    since: Time,
    accepted: bool,
}

#[derive(Debug)]
struct MainConnection {
    conn: Conn,
    last_reply: Option<Time>,
    /// The run id of the process at the other end.
    run_id: Option<Arc<str>>,
}

impl MainConnection {
    /// Stores the first run id that the server reports on this connection.
    fn note_run_id(&mut self, facts: Option<&Facts>) {
        self.run_id = self.run_id.take().or_else(|| facts?.run_id.clone());
    }
}

/// The connections to all servers, and the core.
#[derive(Debug)]
pub(crate) struct Shell {
    /// The core under test.
    pub(crate) fleet: Twinned,
    group: GroupName,
    targets: Vec<ServerConnections>,
    next_conn: Conn,
}

impl Shell {
    pub(crate) fn new(fleet: Twinned, group: GroupName, addrs: &[Addr], base: Conn) -> Self {
        let line = |addr: &Addr| ServerConnections {
            addr: addr.clone(),
            main: None,
            fresh: None,
            probe: None,
            newest_probe: 0,
            commands: VecDeque::new(),
            in_flight: None,
            snapshots: Vec::new(),
            held: Vec::new(),
        };
        Self { fleet, group, targets: addrs.iter().map(line).collect(), next_conn: base }
    }

    /// The number by which the other functions know an address.
    pub(crate) fn target(&self, addr: &Addr) -> Option<usize> {
        self.targets.iter().position(|line| line.addr == *addr)
    }

    /// Probes a server. Replaces a probe that was not sent yet.
    pub(crate) fn probe(
        &mut self,
        now: Time,
        target: usize,
        seq: ProbeSeq,
        fresh: bool,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        let fresh = fresh || line.probe.is_some_and(|(_, fresh)| fresh);
        line.probe = Some((seq, fresh));
        // The deadline of a snapshot is an hour away, and in the daemon it delays no probe.
        if fresh
            && line.in_flight.as_ref().is_some_and(|busy| *busy.order.command == Command::Snapshot)
        {
            let result = CommandResult::NotSent("the server does not answer".to_owned());
            self.finish_command(now, target, result, outputs);
        }
        self.pump(now, target, outputs);
    }

    /// Sends a command to a server.
    pub(crate) fn send_command(
        &mut self,
        now: Time,
        target: usize,
        order: SentCommand,
    ) -> Vec<ShellOutput> {
        self.targets[target].commands.push_back(order);
        let mut outputs = Vec::new();
        self.pump(now, target, &mut outputs);
        outputs
    }

    /// Closes all connections to a server.
    pub(crate) fn forget(&mut self, target: usize) {
        let line = &mut self.targets[target];
        (line.main, line.fresh, line.probe) = (None, None, None);
    }

    /// A command's deadline passed.
    pub(crate) fn handle_deadline(
        &mut self,
        now: Time,
        target: usize,
        id: CommandId,
    ) -> Vec<ShellOutput> {
        let mut outputs = Vec::new();
        if let Some(result) = self.targets[target].command(id).map(CommandInFlight::overdue) {
            self.give_up(now, target, id, result, &mut outputs);
        }
        outputs
    }

    /// The command that is being sent to a server.
    pub(crate) fn command_in_flight(&self, target: usize, id: CommandId) -> Option<&SentCommand> {
        self.targets[target].command(id).map(|busy| &busy.order)
    }

    /// A command failed the lease check, and was not sent.
    pub(crate) fn not_sent(&mut self, now: Time, target: usize, id: CommandId) -> Vec<ShellOutput> {
        let mut outputs = Vec::new();
        if self.command_in_flight(target, id).is_some() {
            let why = "the lease ran out".to_owned();
            self.give_up(now, target, id, CommandResult::NotSent(why), &mut outputs);
        }
        self.pump(now, target, &mut outputs);
        outputs
    }

    /// Ends this command, which is a snapshot or the command in flight.
    fn give_up(
        &mut self,
        now: Time,
        target: usize,
        id: CommandId,
        result: CommandResult,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let snapshots = &mut self.targets[target].snapshots;
        let ended = snapshots.extract_if(.., |snapshot| snapshot.command.order.id == id).next();
        match ended {
            Some(snapshot) => outputs.push(snapshot.command.report(&self.group, result)),
            None => self.finish_command(now, target, result, outputs),
        }
    }

    /// Something arrives from a server.
    pub(crate) fn receive(
        &mut self,
        now: Time,
        target: usize,
        reply: ServerMessage,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        line.snapshots.retain(|snapshot| {
            let Some(result) = snapshot.result(now, &reply) else { return true };
            outputs.push(snapshot.command.report(&self.group, result));
            false
        });
        if line.in_flight.is_none() {
            self.handle_reply(now, target, reply, outputs);
        } else if line.main.as_ref().is_some_and(|main| main.conn == reply.conn()) {
            self.handle_reply_during_command(now, target, reply, outputs);
        } else {
            line.held.push(reply);
        }
        self.pump(now, target, outputs);
    }

    fn pump(&mut self, now: Time, target: usize, outputs: &mut Vec<ShellOutput>) {
        if self.targets[target].in_flight.is_some() {
            return;
        }
        if let Some((seq, fresh)) = self.targets[target].probe.take() {
            self.send_probe(now, target, seq, fresh, outputs);
        }
        let Some(order) = self.targets[target].commands.pop_front() else { return };
        let line = &mut self.targets[target];
        if now >= order.deadline {
            line.in_flight = Some(CommandInFlight { order, written: None });
            let why = "its deadline passed while others were sent; the command was not sent";
            self.finish_command(now, target, CommandResult::Refused(why.to_owned()), outputs);
            return;
        }
        let warm = line.main.as_ref().and_then(|main| main.last_reply);
        line.in_flight = Some(CommandInFlight { order, written: None });
        if warm.is_some_and(|at| now.since(at) <= WARM_AGE_MAX) {
            self.write(now, target, outputs);
            return;
        }
        let connect = line.main.is_none();
        if connect {
            self.next_conn += 1;
            line.main =
                Some(MainConnection { conn: self.next_conn, last_reply: None, run_id: None });
        }
        if let Some(MainConnection { conn, .. }) = line.main {
            let message = Message::Probe { conn, connect, seq: WARM_UP_SEQ, asked_at: now };
            outputs.push(ShellOutput::Send { conn, message });
        }
    }

    fn send_probe(
        &mut self,
        now: Time,
        target: usize,
        seq: ProbeSeq,
        fresh: bool,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        line.newest_probe = seq;
        // A connection that is silent for long may have lost its peer.
        let lost = line.fresh.take_if(|fresh| {
            let patience = if fresh.accepted { FRESH_AGE_MAX } else { CONNECT_TIMEOUT };
            now.since(fresh.since) >= patience
        });
        if let Some(FreshConnection { newest, .. }) = lost.filter(|fresh| !fresh.accepted) {
            let why = "its host does not answer a connection attempt".to_owned();
            let (addr, outcome) = (line.addr.clone(), Probed::Unreachable(why));
            outputs.push(ShellOutput::Event(Event::Probed { addr, seq: newest, outcome }));
        }
        let (conn, connect) = match (&line.main, &mut line.fresh) {
            (Some(main), _) if !fresh => (main.conn, false),
            // Reuse a connection that is still being opened.
            (_, Some(FreshConnection { newest, .. })) => {
                *newest = seq;
                return;
            }
            (_, None) => {
                self.next_conn += 1;
                let conn = self.next_conn;
                line.fresh =
                    Some(FreshConnection { conn, newest: seq, since: now, accepted: false });
                (conn, true)
            }
        };
        let message = Message::Probe { conn, connect, seq, asked_at: now };
        outputs.push(ShellOutput::Send { conn, message });
    }

    /// Writes the command that is on its way.
    fn write(&mut self, now: Time, target: usize, outputs: &mut Vec<ShellOutput>) {
        let line = &mut self.targets[target];
        let (Some(busy), Some(main)) = (&mut line.in_flight, &line.main) else { return };
        if let Command::Promote { run_id: Some(run_id), .. } = &*busy.order.command
            && main.run_id.as_ref() != Some(run_id)
        {
            let why = "it restarted after it was elected; it was not promoted";
            self.finish_command(now, target, CommandResult::Refused(why.to_owned()), outputs);
            return;
        }
        if busy.order.run_id.is_some() && main.run_id != busy.order.run_id {
            let why = "it is another process than the one that this was decided for";
            self.finish_command(now, target, CommandResult::Refused(why.to_owned()), outputs);
            return;
        }
        let conn = main.conn;
        outputs.push(busy.write(now, conn));
        if let Some(command) =
            line.in_flight.take_if(|busy| *busy.order.command == Command::Snapshot)
        {
            line.snapshots.push(Snapshot { conn, command });
            self.handle_held_replies(now, target, outputs);
        }
    }

    /// Ends the command in flight, and handles the replies that were held meanwhile.
    fn finish_command(
        &mut self,
        now: Time,
        target: usize,
        result: CommandResult,
        outputs: &mut Vec<ShellOutput>,
    ) {
        let line = &mut self.targets[target];
        let Some(busy) = line.in_flight.take() else { return };
        if matches!(result, CommandResult::Unknown(_)) {
            // Late replies would be mistaken for replies to newer probes.
            outputs.extend(line.main.take().map(|main| ShellOutput::Abort(main.conn)));
        }
        outputs.push(busy.report(&self.group, result));
        self.handle_held_replies(now, target, outputs);
    }

    fn handle_held_replies(&mut self, now: Time, target: usize, outputs: &mut Vec<ShellOutput>) {
        for reply in std::mem::take(&mut self.targets[target].held) {
            self.handle_reply(now, target, reply, outputs);
        }
    }
}
