//! A server that answers, but reports no facts.

use failover_core::event::Health;
use failover_core::time::Time;

use super::{Denial, Effect, Message, Running, Server, ServerMessage};

/// Why a server reports no facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wordless {
    /// It executes a script that does not end: it answers `-BUSY` to everything, and does nothing else.
    Busy,
    /// The server does not know the program's user. It serves all other clients.
    Stranger,
    /// Something else answers in its place, and speaks another protocol.
    Foreign,
    /// The program can no longer resolve the server's host name.
    Nameless,
    /// The program has too many open files to connect to the server.
    Unasked,
}

impl Wordless {
    /// Whether only the program is affected.
    pub(crate) fn is_for_us(self) -> bool {
        self != Self::Busy
    }

    /// Whether the failure happens before the program gets a connection.
    fn is_before_it(self) -> bool {
        matches!(self, Self::Nameless | Self::Unasked)
    }
}

const BUSY: &str = "the server answered \"BUSY Redis is busy running a script\"";
const STRANGER: &str = "the server answered \"NOAUTH Authentication required\"";

impl Server {
    /// Starts a script, which ends when the server is woken up.
    pub(crate) fn run_script(&mut self, now: Time) {
        self.hang(now);
        self.wordless = Some(Wordless::Busy);
    }

    /// Makes the server unusable for the program, and closes the program's connections.
    pub(crate) fn shut_out(&mut self, why: Wordless, out: &mut Vec<Effect>) {
        self.wordless = Some(why);
        for conn in std::mem::take(&mut self.conns).into_keys() {
            out.push(Effect::Reply(ServerMessage::Lost { conn }));
        }
    }

    /// The program reaches it again.
    pub(crate) fn let_in(&mut self) {
        self.wordless.take_if(|wordless| wordless.is_for_us());
    }

    /// Why the server reports no facts, if that is the case.
    pub(crate) fn wordless(&self) -> Option<Wordless> {
        self.wordless
    }

    /// Whether the message is a connection attempt that fails.
    pub(super) fn turns_away(&self, message: &Message) -> bool {
        let connects = matches!(message, Message::Ask { connect: true, .. });
        connects && self.wordless.is_some_and(Wordless::is_before_it)
    }

    /// Answers with an error instead of executing the message. Returns whether there was an answer.
    pub(super) fn excuse(
        &mut self,
        now: Time,
        wordless: Wordless,
        message: &Message,
        out: &mut Vec<Effect>,
    ) -> bool {
        let awake = wordless == Wordless::Busy || self.running == Running::Up;
        if let Message::Write { value } = *message
            && wordless == Wordless::Busy
        {
            out.push(Effect::Deny { value, why: Denial::Busy });
            return true;
        }
        if let Message::Ask { conn, seq, asked_at, .. } = *message
            && awake
            && self.conns.contains_key(&conn)
        {
            let health = match wordless {
                Wordless::Busy => Health::Busy(BUSY.to_owned()),
                Wordless::Stranger | Wordless::Foreign | Wordless::Nameless | Wordless::Unasked => {
                    Health::Auth(STRANGER.to_owned())
                }
            };
            let facts = Box::new(self.facts(now, asked_at));
            self.say(now, ServerMessage::Answer { conn, seq, health, facts }, out);
            return true;
        }
        if let Message::Order { conn, id, .. } = *message
            && awake
            && self.conns.contains_key(&conn)
        {
            let why = if wordless == Wordless::Busy { BUSY } else { STRANGER };
            self.say(now, ServerMessage::Done { conn, id, done: Err(why), unwritten: false }, out);
            return true;
        }
        false
    }
}
