//! The answer of a node as it arrived, which commands parse or print as it is.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::output::Output;
use super::{Exit, Failure};
use crate::http_addr::HttpAddr;

/// The answer of a node.
#[derive(Clone, Debug)]
pub(super) struct NodeAnswer {
    /// Which node.
    pub(super) node: HttpAddr,
    /// The content of the answer.
    pub(super) body: Bytes,
}

impl NodeAnswer {
    pub(super) fn knows_leader(&self) -> bool {
        serde_json::from_slice(&self.body).map_or(true, |LeaderField { leader }| leader.is_some())
    }

    /// The answer as text.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Prints the answer as it is.
    pub(super) fn print_json(&self, output: &Output) {
        output.print(&self.text());
    }

    /// Prints the answer, as readable text or as raw JSON.
    pub(super) fn print(&self, output: &Output, in_words: impl FnOnce() -> String) {
        if output.json {
            self.print_json(output);
        } else {
            output.print(&in_words());
        }
    }

    /// The content of the answer.
    ///
    /// # Errors
    /// If it does not have the format of this version.
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(|_| {
            let node = &self.node;
            Failure::new(
                Exit::NotAsked,
                format!("the program at {node} is not redis-failover of this version: its answer cannot be read"),
            )
        })
    }
}

/// Whether the answering node knows a leader. Answers without this field count as if it does.
#[derive(Deserialize)]
struct LeaderField {
    #[serde(default = "assume_leader")]
    leader: Option<IgnoredAny>,
}

#[expect(clippy::unnecessary_wraps, reason = "it stands for a key that is missing")]
fn assume_leader() -> Option<IgnoredAny> {
    Some(IgnoredAny)
}
