//! Asks a server many questions on a connection of its own, so that probes do not have to wait.
//!
//! It sends only questions, and the order to make a copy. The caller limits the time.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use failover_core::addr::Addr;
use failover_core::event::{Health, Probed};
use failover_core::instance::Facts;

use super::client::Client;
use super::connection::ServerConnection;
use super::dial::{ConnectError, connect};
use super::dialogue::{Broken, ReplyMeaning};
use super::info::ServerInfo;
use super::login::{Login, OTHER_PASSWORDS_MAX};
use super::resp::Frame;
use crate::clock::Clock;
use crate::resolve::Resolver;
use crate::tls::NearEnds;

/// Why a server did not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InterviewError {
    /// No process listens at the address.
    Refused,
    /// The host does not answer, or its name cannot be resolved.
    Unreachable(String),
    /// It refuses this login, in its own words.
    Rejected(String),
    /// It closed the connection, violated the protocol, or is silent.
    Broken(String),
    /// This node could not connect, for example because it has no free descriptors.
    Local(String),
}

/// A server that accepted the login.
#[derive(Debug)]
pub(crate) struct Interview {
    connection: ServerConnection,
    clock: Clock,
    /// The time of its quickest answer so far.
    pub(crate) round_trip: Duration,
    pub(crate) health: Health,
    pub(crate) facts: Option<Facts>,
}

impl Interview {
    /// Connects, logs in, and reads which server it is.
    pub(crate) async fn begin(
        addr: &Addr,
        login: &Login,
        resolver: &Resolver,
        clock: Clock,
    ) -> Result<Self, InterviewError> {
        let mut login = login.clone();
        if login.is_tls_optional() && Client::is_plain_port(addr).await {
            login.skip_optional_tls();
        }
        let mut begun = Self::begin_with(addr, &login, resolver, clock).await?;
        for _ in 0..OTHER_PASSWORDS_MAX {
            if !matches!(begun.health, Health::Auth(_)) || !login.switch_password().await {
                break;
            }
            begun = Self::begin_with(addr, &login, resolver, clock).await?;
        }
        Ok(begun)
    }

    async fn begin_with(
        addr: &Addr,
        login: &Login,
        resolver: &Resolver,
        clock: Clock,
    ) -> Result<Self, InterviewError> {
        let mut connection = connect(addr.clone(), resolver.clone()).await?;
        let asked_at = clock.now();
        connection.greet(addr, login, 0, asked_at).await?;
        loop {
            let frame = connection.receive().await?;
            if let ReplyMeaning::Probe(_, Probed::Replied { health, facts, .. }) =
                connection.dialogue.handle_reply(frame, clock.now())?
            {
                let facts = facts.map(|facts| *facts);
                let round_trip = clock.now().since(asked_at);
                return Ok(Self { connection, clock, round_trip, health, facts });
            }
        }
    }

    /// The address of the connection.
    pub(crate) fn socket(&self) -> SocketAddr {
        self.connection.dialogue.socket()
    }

    /// Which certificates of the connection need to be renewed.
    pub(crate) fn near_ends(&self) -> NearEnds {
        self.connection.near_ends(self.clock.now())
    }

    /// The server's data about itself, if it gives any.
    pub(crate) fn server(&self) -> Option<&ServerInfo> {
        self.connection.dialogue.server()
    }

    /// Sends all questions at once, and returns the answers in order.
    pub(crate) async fn ask(
        &mut self,
        questions: &[Vec<String>],
    ) -> Result<Vec<Frame>, InterviewError> {
        let commands: Vec<Vec<Bytes>> = questions
            .iter()
            .map(|words| words.iter().map(|word| Bytes::from(word.clone())).collect())
            .collect();
        let asked_at = self.clock.now();
        self.connection.command(&commands).await?;
        let mut answers = Vec::with_capacity(commands.len());
        while answers.len() < commands.len() {
            let frame = self.connection.receive().await?;
            if let ReplyMeaning::Command(answer) =
                self.connection.dialogue.handle_reply(frame, self.clock.now())?
            {
                self.round_trip = self.round_trip.min(self.clock.now().since(asked_at));
                answers.push(answer);
            }
        }
        Ok(answers)
    }

    /// Sends a command whose reply is too long to read, and waits until the reply begins. Returns the text of a
    /// refusal. No other question can follow.
    pub(super) async fn start_long_command(
        &mut self,
        command: Vec<Bytes>,
    ) -> Result<Option<String>, InterviewError> {
        self.connection.command(&[command]).await?;
        Ok(self.connection.wait_for_reply_start().await?)
    }
}

impl From<ConnectError> for InterviewError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused => Self::Refused,
            ConnectError::Local(why) => Self::Local(why),
            ConnectError::Unreachable(why) | ConnectError::Unresolved(why) => {
                Self::Unreachable(why)
            }
        }
    }
}

impl From<Broken> for InterviewError {
    fn from(broken: Broken) -> Self {
        match broken {
            Broken::Ended => Self::Broken("the connection ended".to_owned()),
            Broken::Garbage(what) => Self::Broken(what),
            Broken::Rejected(health) => match health {
                Health::Auth(words) | Health::Busy(words) | Health::Misconfigured(words) => {
                    Self::Rejected(words)
                }
                Health::Fine | Health::Loading => {
                    Self::Rejected("it refuses all logins".to_owned())
                }
            },
        }
    }
}
