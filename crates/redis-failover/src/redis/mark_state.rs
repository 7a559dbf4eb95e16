//! What one connection knows of the mark of its LedisDB process.

use std::sync::Arc;

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::info;
use super::resp::Frame;

#[derive(Debug)]
pub(super) enum MarkState {
    /// It was not asked for, or the server refuses scripts.
    Missing,
    /// Another connection has asked, and waits for the script of a client.
    Awaited(oneshot::Receiver<Frame>),
    /// That connection has ended. Only a new one can ask again without blocking the probes.
    Lost,
    Known(Arc<str>),
}

impl MarkState {
    pub(super) fn of(reply: &Frame) -> Self {
        let text = reply.text().and_then(|text| str::from_utf8(text).ok());
        text.and_then(info::word).map_or(Self::Missing, |text| Self::Known(text.into()))
    }

    /// The mark, if it has arrived.
    pub(super) fn get(&mut self) -> Option<&Arc<str>> {
        if let Self::Awaited(reply) = self {
            match reply.try_recv() {
                Ok(reply) => *self = Self::of(&reply),
                Err(TryRecvError::Closed) => *self = Self::Lost,
                Err(TryRecvError::Empty) => {}
            }
        }
        if let Self::Known(mark) = self { Some(mark) } else { None }
    }

    /// Whether the script of a client has kept the mark from arriving.
    pub(super) fn is_blocked(&self) -> bool {
        matches!(self, Self::Awaited(_) | Self::Lost)
    }
}
