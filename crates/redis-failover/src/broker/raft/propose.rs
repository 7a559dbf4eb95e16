//! Writes proposals to the log. Each proposal ends exactly once.
//!
//! Proposals that wait for others go into one entry, so that many at once need few writes. The state machine reports
//! the result of each. If it does not, the result is *unsettled*.

use std::sync::Arc;
use std::time::Duration;

use failover_core::event::{Event, ProposalId};
use failover_core::node::Token;
use failover_core::record::Change;
use openraft::errors::RaftError;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;

use super::machine::Raft;
use super::open_proposals::OpenProposals;
use super::types::{Batch, Changes, Proposal};
use super::write::when_ready;

/// Maximum number of proposals that wait for an entry.
const WAITING_MAX: usize = 4096;
/// Maximum number of proposals in one entry.
const BATCH_PROPOSALS_MAX: usize = 256;
/// Maximum length of an entry in bytes, unless a single proposal is longer.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum length of a proposal in bytes. An entry must fit into one message between nodes.
const PROPOSAL_BYTES_MAX: usize = 8 << 20;
/// Maximum number of entries that are being agreed at the same time.
const BATCHES_MAX: usize = 4;
/// Maximum time for a proposal.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// A waiting proposal.
struct WaitingProposal {
    number: u64,
    token: Token,
    changes: Changes,
}

/// Accepts proposals.
#[derive(Clone)]
pub(crate) struct Proposer {
    ours: OpenProposals,
    waiting: mpsc::Sender<WaitingProposal>,
    acting: watch::Receiver<Option<Token>>,
}

impl Proposer {
    /// Starts to write proposals to the log, while `acting` returns a token.
    pub(crate) fn start(
        raft: Raft,
        ours: OpenProposals,
        acting: watch::Receiver<Option<Token>>,
        to_driver: mpsc::Sender<Event>,
    ) -> Self {
        let (sender, waiting) = mpsc::channel(WAITING_MAX);
        let batches = Batches { raft, ours: ours.clone(), acting: acting.clone(), to_driver };
        tokio::spawn(batches.run(waiting));
        Self { ours, waiting: sender, acting }
    }

    /// Proposes changes. The result comes as an event, and is returned at once if it is already known.
    pub(crate) fn propose(
        &self,
        id: ProposalId,
        token: Token,
        changes: Vec<Change>,
    ) -> Option<Event> {
        let refused = |why: String| Some(Event::NotCommitted { id: id.clone(), why });
        if let Err(why) = may_act(&self.acting, token) {
            return refused(why);
        }
        let changes = match Changes::new(changes) {
            Ok(changes) => changes,
            Err(error) => return refused(format!("it cannot be encoded: {error}")),
        };
        let bytes = changes.bytes();
        if bytes > PROPOSAL_BYTES_MAX {
            return refused(format!(
                "it has {bytes} bytes, but one decision may have {PROPOSAL_BYTES_MAX}: change fewer groups at once"
            ));
        }
        let number = self.ours.begin(id.clone());
        let waiting = WaitingProposal { number, token, changes };
        if self.waiting.try_send(waiting).is_ok() {
            return None;
        }
        self.ours.end(self.ours.origin, number)?;
        refused(format!("{WAITING_MAX} decisions are already waiting for agreement"))
    }
}

fn may_act(acting: &watch::Receiver<Option<Token>>, token: Token) -> Result<(), String> {
    match *acting.borrow() {
        Some(own) if own == token => Ok(()),
        Some(own) => Err(format!("it was decided in term {}, and this is term {}", token.0, own.0)),
        None => Err("this node does not lead the cluster, or no longer does".to_owned()),
    }
}

struct Batches {
    raft: Raft,
    ours: OpenProposals,
    acting: watch::Receiver<Option<Token>>,
    to_driver: mpsc::Sender<Event>,
}

impl Batches {
    async fn run(self, mut waiting: mpsc::Receiver<WaitingProposal>) {
        let permits = Arc::new(Semaphore::new(BATCHES_MAX));
        // A proposal that did not fit into the last entry.
        let mut kept: Option<WaitingProposal> = None;
        loop {
            let Some(first) = (match kept.take() {
                Some(first) => Some(first),
                None => waiting.recv().await,
            }) else {
                return;
            };
            // Proposals that arrive until then share the entry.
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let mut bytes = first.changes.bytes();
            let mut batch = vec![first];
            while batch.len() < BATCH_PROPOSALS_MAX
                && let Ok(next) = waiting.try_recv()
            {
                if bytes + next.changes.bytes() > BATCH_BYTES_MAX {
                    kept = Some(next);
                    break;
                }
                bytes += next.changes.bytes();
                batch.push(next);
            }
            let batch = self.drop_stale(batch).await;
            if batch.is_empty() {
                continue;
            }
            let (raft, ours, to_driver) =
                (self.raft.clone(), self.ours.clone(), self.to_driver.clone());
            tokio::spawn(async move {
                write(&raft, &ours, &to_driver, batch).await;
                drop(permit);
            });
        }
    }

    /// Drops proposals that were decided under an earlier leadership. They are certainly not in any log.
    async fn drop_stale(&self, batch: Vec<WaitingProposal>) -> Vec<Proposal> {
        let mut current = Vec::with_capacity(batch.len());
        for WaitingProposal { number, token, changes } in batch {
            let origin = self.ours.origin;
            match may_act(&self.acting, token) {
                Ok(()) => current.push(Proposal { origin, number, token, changes }),
                Err(why) => {
                    if let Some(id) = self.ours.end(origin, number) {
                        let _ = self.to_driver.send(Event::NotCommitted { id, why }).await;
                    }
                }
            }
        }
        current
    }
}

/// Writes an entry to the log and waits until it is applied. By then the state machine has reported the results. After
/// an error, the remaining proposals may or may not be committed, also by the next leader.
async fn write(
    raft: &Raft,
    ours: &OpenProposals,
    to_driver: &mpsc::Sender<Event>,
    proposals: Vec<Proposal>,
) {
    let numbers: Vec<u64> = proposals.iter().map(|proposal| proposal.number).collect();
    let batch = Batch { proposals: proposals.into() };
    let why = match timeout(END_TIMEOUT, when_ready(|| raft.client_write(batch.clone()))).await {
        Ok(Ok(_)) => "the log continued without a result for it".to_owned(),
        Ok(Err(RaftError::APIError(_))) => {
            "this node lost the leadership before there was an agreement".to_owned()
        }
        // The reason is in the log and in `/v1/health`.
        Ok(Err(RaftError::Fatal(_))) => "Raft has stopped in this node".to_owned(),
        Err(_) => format!("there was no agreement within {} s", END_TIMEOUT.as_secs()),
    };
    for number in numbers {
        if let Some(id) = ours.end(ours.origin, number) {
            let _ = to_driver.send(Event::Unsettled { id, why: why.clone() }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_decisions_of_the_current_leadership_are_proposed() {
        let (sender, acting) = watch::channel(None);
        assert!(may_act(&acting, Token(1)).expect_err("none").contains("does not lead"));
        sender.send_replace(Some(Token(2)));
        assert!(may_act(&acting, Token(1)).expect_err("older").contains("this is term 2"));
        assert_eq!(may_act(&acting, Token(2)), Ok(()));
    }
}
