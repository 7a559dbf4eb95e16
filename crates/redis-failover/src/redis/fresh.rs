//! A new connection to a server, until its first probe has ended.

use std::pin::Pin;
use std::task::{Context, Poll};

use failover_core::event::ProbeSeq;
use failover_core::time::Time;

use super::connection::ServerConnection;
use super::dial::ConnectError;
use super::dialogue::{Broken, Dialogue};
use super::mark::LateMark;
use super::resp::Frame;

pub(super) struct NewConnection {
    pub(super) seq: ProbeSeq,
    pub(super) begun: Time,
    pub(super) late_mark: Option<LateMark>,
    pub(super) state: FreshState,
}

pub(super) enum FreshState {
    Connecting(Pin<Box<dyn Future<Output = Result<ServerConnection, ConnectError>> + Send>>),
    Open(ServerConnection),
}

/// What a connection returned.
pub(super) enum ConnectionOutput {
    Connected(Result<ServerConnection, ConnectError>),
    Frame(Result<Frame, Broken>),
}

impl NewConnection {
    /// The connection, if it is open.
    pub(super) fn into_open(self) -> Option<ServerConnection> {
        if let FreshState::Open(connection) = self.state { Some(connection) } else { None }
    }

    /// Its dialogue, once it is open.
    pub(super) fn dialogue(&self) -> Option<&Dialogue> {
        match &self.state {
            FreshState::Connecting(_) => None,
            FreshState::Open(connection) => Some(&connection.dialogue),
        }
    }
}

impl FreshState {
    pub(super) fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionOutput> {
        match self {
            Self::Connecting(connecting) => {
                connecting.as_mut().poll(cx).map(ConnectionOutput::Connected)
            }
            Self::Open(connection) => connection.poll_receive(cx).map(ConnectionOutput::Frame),
        }
    }
}
