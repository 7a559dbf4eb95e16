//! One attempt of a writer: the key that it writes to, and how it ended.

use std::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged,
    /// The write was not executed: the reply was an error such as `-READONLY …`, or the connection
    /// was refused.
    Refused(String),
    /// There was no answer. The write may have been executed, or may still be.
    Unknown(String),
}

/// One attempt to write one number.
#[derive(Clone, Debug)]
pub struct Write {
    /// Unique over all servers of the writer, rising per server.
    pub number: u64,
    pub sent_at: Instant,
    pub answered_at: Instant,
    pub outcome: Outcome,
}

impl Write {
    /// No connection was accepted for it.
    pub(super) fn is_unconnected(&self) -> bool {
        matches!(&self.outcome, Outcome::Refused(why) if why.contains("os error") || why.contains("timed out"))
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(&self.outcome, Outcome::Refused(why) if why.starts_with("READONLY") || why.starts_with("write not support"))
    }
}

/// The key into which a writer writes while it talks to the server at `addr`.
pub fn key_of(addr: &str) -> String {
    format!("rig:writer:{addr}")
}
