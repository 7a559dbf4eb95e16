//! A server that answers, but reports no facts.

use failover_core::event::Health;
use failover_core::time::Time;

use super::{Denial, Effect, Message, ProcessState, Server, ServerMessage};

/// Why a server reports no facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeFault {
    /// It executes a script that does not end: it answers `-BUSY` to everything, and does nothing else.
    Busy,
    /// The server does not know the program's user. It serves all other clients.
    AuthFailed,
    /// Something else answers in its place, and speaks another protocol.
    OtherProtocol,
    /// The program can no longer resolve the server's host name.
    Unresolved,
    /// The program has too many open files to connect to the server.
    TooManyFiles,
}

impl ProbeFault {
    /// Whether only the program is affected.
    pub(crate) fn affects_only_nodes(self) -> bool {
        self != Self::Busy
    }

    /// Whether the failure happens before the program gets a connection.
    fn prevents_connection(self) -> bool {
        matches!(self, Self::Unresolved | Self::TooManyFiles)
    }
}

const BUSY: &str = "the server answered \"BUSY Redis is busy running a script\"";
const NOAUTH: &str = "the server answered \"NOAUTH Authentication required\"";

impl Server {
    /// Starts a script, which ends when the server is woken up.
    pub(crate) fn run_script(&mut self, now: Time) {
        self.hang(now);
        self.probe_fault = Some(ProbeFault::Busy);
    }

    /// Makes the server unusable for the program, and closes the program's connections.
    pub(crate) fn shut_out(&mut self, why: ProbeFault, out: &mut Vec<Effect>) {
        self.probe_fault = Some(why);
        for conn in std::mem::take(&mut self.conns).into_keys() {
            out.push(Effect::Reply(ServerMessage::Lost { conn }));
        }
    }

    /// The program reaches it again.
    pub(crate) fn let_in(&mut self) {
        self.probe_fault.take_if(|wordless| wordless.affects_only_nodes());
    }

    /// Why the server reports no facts, if that is the case.
    pub(crate) fn probe_fault(&self) -> Option<ProbeFault> {
        self.probe_fault
    }

    /// Whether the message is a connection attempt that fails.
    pub(super) fn rejects_connection(&self, message: &Message) -> bool {
        let connects = matches!(message, Message::Probe { connect: true, .. });
        connects && self.probe_fault.is_some_and(ProbeFault::prevents_connection)
    }

    /// Answers with an error instead of executing the message. Returns whether there was an answer.
    pub(super) fn reply_with_error(
        &mut self,
        now: Time,
        wordless: ProbeFault,
        message: &Message,
        out: &mut Vec<Effect>,
    ) -> bool {
        let awake = wordless == ProbeFault::Busy || self.running == ProcessState::Up;
        if let Message::Write { value } = *message
            && wordless == ProbeFault::Busy
        {
            out.push(Effect::Deny { value, why: Denial::Busy });
            return true;
        }
        if let Message::Probe { conn, seq, asked_at, .. } = *message
            && awake
            && self.conns.contains_key(&conn)
        {
            let health = match wordless {
                ProbeFault::Busy => Health::Busy(BUSY.to_owned()),
                ProbeFault::AuthFailed
                | ProbeFault::OtherProtocol
                | ProbeFault::Unresolved
                | ProbeFault::TooManyFiles => Health::Auth(NOAUTH.to_owned()),
            };
            let facts = Box::new(self.facts(now, asked_at));
            self.send_reply(
                now,
                ServerMessage::Answer { conn, seq, health, facts, socket: None },
                out,
            );
            return true;
        }
        if let Message::Command { conn, id, .. } = *message
            && awake
            && self.conns.contains_key(&conn)
        {
            let why = if wordless == ProbeFault::Busy { BUSY } else { NOAUTH };
            self.send_reply(
                now,
                ServerMessage::Done { conn, id, done: Err(why), unwritten: false },
                out,
            );
            return true;
        }
        false
    }
}
