//! Writes proposals to the store. Each proposal ends exactly once.
//!
//! There is only one write at a time, so that decisions are stored in their order. Proposals that wait meanwhile share
//! the next write. A proposal that is too large for one write is written in parts. If a later part fails, the core is
//! told that the outcome is unknown, and reads the servers again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use failover_core::event::{Event, ProposalId};
use failover_core::node::Token;
use failover_core::record::Change;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::groups::{StoredGroups, WritePlan};
use super::session::StoreSession;
use super::store::{Candidacy, NotWritten, OPS_MAX, WRITE_BYTES_MAX};

/// Maximum number of changes in one part. With its history each change takes up to three operations, and the end of a
/// write takes two more.
const PART_CHANGES_MAX: usize = 32;
/// Maximum length in bytes of the proposals in one write, unless a single group is longer. The list of all masters is
/// not included.
const PROPOSALS_BYTES_MAX: usize = 400_000;
/// Maximum time for one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A decision that has to be agreed.
#[derive(Debug)]
pub(super) struct PendingProposal {
    pub(super) id: ProposalId,
    pub(super) token: Token,
    pub(super) changes: Vec<Change>,
}

/// A part of a proposal, which is written as a whole.
#[derive(Debug)]
struct ProposalPart {
    number: u64,
    token: Token,
    changes: Vec<Change>,
    is_last: bool,
}

/// The current write.
#[derive(Debug)]
struct CurrentWrite {
    parts: Vec<ProposalPart>,
    plan: WritePlan,
    session: Arc<StoreSession>,
    end: JoinHandle<Result<u64, NotWritten>>,
}

/// All proposals that have not ended.
#[derive(Debug, Default)]
pub(super) struct ProposalWriter {
    next: u64,
    /// By number, and whether a part was written already.
    open: BTreeMap<u64, (ProposalId, bool)>,
    waiting: VecDeque<ProposalPart>,
    /// The number of parts that are written one by one, because together they are too large.
    unbatched_parts: usize,
    current_write: Option<CurrentWrite>,
}

/// Whether a decision that was made under this token may be written.
pub(super) fn may_act(acting: Option<Token>, token: Token) -> Result<(), String> {
    match acting {
        Some(own) if own == token => Ok(()),
        Some(own) => Err(format!("it was decided in term {}, and this is term {}", token.0, own.0)),
        None => Err("this node does not lead the cluster, or no longer does".to_owned()),
    }
}

impl ProposalWriter {
    pub(super) fn is_writing(&self) -> bool {
        self.current_write.is_some()
    }

    /// The number of waiting parts.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn add(&mut self, proposal: PendingProposal) {
        let PendingProposal { id, token, changes } = proposal;
        self.next += 1;
        let number = self.next;
        self.open.insert(number, (id, false));
        let mut rest = changes;
        loop {
            let more = rest.split_off(rest.len().min(PART_CHANGES_MAX));
            let is_last = more.is_empty();
            self.waiting.push_back(ProposalPart { number, token, changes: rest, is_last });
            if is_last {
                return;
            }
            rest = more;
        }
    }

    /// Starts the next write, unless there is one already. Returns events for proposals that end at once.
    pub(super) fn begin(
        &mut self,
        acting: Option<Token>,
        groups: &StoredGroups,
        (session, fence): (&Arc<StoreSession>, &Candidacy),
    ) -> Vec<Event> {
        let mut events = Vec::new();
        if self.is_writing() {
            return events;
        }
        let (parts, mut plan) = self.take_parts(acting, groups, &mut events);
        if parts.is_empty() {
            return events;
        }
        self.unbatched_parts = self.unbatched_parts.saturating_sub(1);
        let too_large = match groups.finish_plan(&mut plan) {
            Err(why) => Some(why),
            Ok(()) if plan.bytes() > WRITE_BYTES_MAX || plan.op_count() > OPS_MAX => Some(format!(
                "it has {} bytes in {} parts, and one write may have {WRITE_BYTES_MAX} in {OPS_MAX}",
                plan.bytes(),
                plan.op_count()
            )),
            Ok(()) => None,
        };
        if let Some(why) = too_large {
            for part in parts {
                events.extend(self.refuse(part.number, &why));
            }
            return events;
        }
        let (writing, fence, ops) = (Arc::clone(session), fence.clone(), plan.ops.clone());
        let end = tokio::spawn(async move {
            let write = writing.write(Some(&fence), &ops);
            timeout(WRITE_TIMEOUT, write).await.unwrap_or_else(|_| {
                let why = format!("there was no agreement within {} s", WRITE_TIMEOUT.as_secs());
                Err(NotWritten::Unknown(why))
            })
        });
        self.current_write = Some(CurrentWrite { parts, plan, session: Arc::clone(session), end });
        events
    }

    /// Takes the waiting parts that fit into one write. Adds an event to `events` for each proposal that is refused.
    fn take_parts(
        &mut self,
        acting: Option<Token>,
        groups: &StoredGroups,
        events: &mut Vec<Event>,
    ) -> (Vec<ProposalPart>, WritePlan) {
        let (mut parts, mut plan) = (Vec::<ProposalPart>::new(), WritePlan::default());
        while let Some(part) = self.waiting.pop_front() {
            let refused = may_act(acting, part.token);
            if let Err(why) = refused {
                events.extend(self.refuse(part.number, &why));
                continue;
            }
            let is_full =
                !parts.is_empty() && (self.unbatched_parts > 0 || plan.overlaps(&part.changes));
            if is_full {
                self.waiting.push_front(part);
                break;
            }
            match groups.plan(&part.changes, &plan) {
                Ok(more) => {
                    let fits = plan.op_count() + more.op_count() + 2 <= OPS_MAX
                        && plan.bytes() + more.bytes() <= PROPOSALS_BYTES_MAX;
                    if !parts.is_empty() && !fits {
                        self.waiting.push_front(part);
                        break;
                    }
                    plan.extend(more);
                    parts.push(part);
                }
                // An earlier part of the proposal is in this write, so its outcome is known only after the write.
                Err(_) if parts.last().is_some_and(|last| last.number == part.number) => {
                    self.waiting.push_front(part);
                    break;
                }
                Err(why) => events.extend(self.refuse(part.number, &why)),
            }
        }
        (parts, plan)
    }

    /// Waits until the current write ends. Without one it waits for ever.
    pub(super) async fn wait_for_write(&mut self) -> Result<u64, NotWritten> {
        let Some(written) = &mut self.current_write else { return std::future::pending().await };
        match (&mut written.end).await {
            Ok(end) => end,
            Err(error) => Err(NotWritten::Unknown(format!("the write was interrupted: {error}"))),
        }
    }

    /// Handles the result of a write. Returns the events for it, and the last change of the store that they include.
    pub(super) fn handle_write_result(
        &mut self,
        end: Result<u64, NotWritten>,
        groups: &mut StoredGroups,
    ) -> (Vec<Event>, Option<u64>) {
        let Some(CurrentWrite { parts, plan, session, .. }) = self.current_write.take() else {
            return (Vec::new(), None);
        };
        match end {
            Ok(index) => {
                let all: Vec<Change> =
                    parts.iter().flat_map(|part| part.changes.iter().cloned()).collect();
                let version_after = |expect| session.version_after(expect, index);
                groups.apply_written(plan, index, version_after, &all);
                (parts.into_iter().map(|part| self.commit(part)).collect(), Some(index))
            }
            Err(NotWritten::Conflict) if parts.len() > 1 => {
                self.unbatched_parts = parts.len();
                for part in parts.into_iter().rev() {
                    self.waiting.push_front(part);
                }
                (Vec::new(), None)
            }
            Err(NotWritten::Conflict) => {
                (self.refuse_all(&parts, "another change came first"), None)
            }
            Err(NotWritten::Fenced) => {
                let why = "this node does not lead the cluster any more";
                (self.refuse_all(&parts, why), None)
            }
            Err(NotWritten::Refused(why)) => (self.refuse_all(&parts, &why), None),
            Err(NotWritten::Unknown(why)) => {
                let unsettled = |part: &ProposalPart| {
                    let (id, _) = self.open.remove(&part.number)?;
                    Some(Event::Unsettled { id, why: why.clone() })
                };
                let events = parts.iter().filter_map(unsettled).collect();
                self.forget_ended();
                (events, None)
            }
        }
    }

    /// Ends all waiting proposals, because the session ended. The result of the current write is found by reading the
    /// store.
    pub(super) fn give_up(&mut self, why: &str) -> Vec<Event> {
        let mut events = Vec::new();
        if let Some(CurrentWrite { parts, .. }) = self.current_write.take() {
            for part in parts {
                if let Some((id, _)) = self.open.remove(&part.number) {
                    events.push(Event::Unsettled { id, why: why.to_owned() });
                }
            }
        }
        while let Some(part) = self.waiting.pop_front() {
            events.extend(self.refuse(part.number, why));
        }
        self.unbatched_parts = 0;
        events
    }

    fn commit(&mut self, part: ProposalPart) -> Event {
        let id = if part.is_last {
            self.open.remove(&part.number).map(|(id, _)| id)
        } else {
            if let Some((_, is_begun)) = self.open.get_mut(&part.number) {
                *is_begun = true;
            }
            None
        };
        Event::Committed { id, changes: part.changes }
    }

    fn refuse_all(&mut self, parts: &[ProposalPart], why: &str) -> Vec<Event> {
        parts.iter().filter_map(|part| self.refuse(part.number, why)).collect()
    }

    /// Ends a proposal because one of its parts was not written.
    fn refuse(&mut self, number: u64, why: &str) -> Option<Event> {
        let (id, is_begun) = self.open.remove(&number)?;
        self.forget_ended();
        let why = why.to_owned();
        Some(if is_begun {
            let why = format!("only a part of it was agreed: {why}");
            Event::Unsettled { id, why }
        } else {
            Event::NotCommitted { id, why }
        })
    }

    /// Drops the remaining parts of proposals that have ended.
    fn forget_ended(&mut self) {
        let open = &self.open;
        self.waiting.retain(|part| open.contains_key(&part.number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_decisions_of_the_current_leadership_are_written() {
        assert!(may_act(None, Token(1)).expect_err("none").contains("does not lead"));
        assert!(may_act(Some(Token(2)), Token(1)).expect_err("older").contains("this is term 2"));
        assert_eq!(may_act(Some(Token(2)), Token(2)), Ok(()));
    }

    fn change(at: usize) -> Change {
        let master = format!("127.0.0.1:{}", at + 1).parse().expect("an address");
        Change {
            group: failover_core::node::GroupName::from(&master),
            expect: 0,
            what: String::new(),
            entry: Some(failover_core::record::GroupEntry::new(master).into()),
            history: None,
        }
    }

    #[test]
    fn a_proposal_whose_first_part_is_written_is_never_reported_as_not_committed() {
        let (mut writer, groups) = (ProposalWriter::default(), StoredGroups::default());
        let outdated = Change { expect: 7, ..change(PART_CHANGES_MAX) };
        let changes = (0..PART_CHANGES_MAX).map(change).chain([outdated]).collect();
        writer.add(PendingProposal { id: ProposalId::Fleet(1), token: Token(1), changes });
        let mut events = Vec::new();
        for _ in 0..2 {
            let (parts, _) = writer.take_parts(Some(Token(1)), &groups, &mut events);
            events.extend(parts.into_iter().map(|part| writer.commit(part)));
        }
        let is_right =
            matches!(events[..], [Event::Committed { id: None, .. }, Event::Unsettled { .. }]);
        assert!(is_right, "{events:?}");
    }

    #[test]
    fn a_proposal_in_several_parts_has_one_outcome() {
        let mut writer = ProposalWriter::default();
        let changes = (0..PART_CHANGES_MAX * 2 + 1).map(change).collect();
        writer.add(PendingProposal { id: ProposalId::Fleet(1), token: Token(1), changes });
        assert_eq!(writer.waiting.len(), 3);
        let first = writer.waiting.pop_front().expect("three parts");
        assert!(matches!(writer.commit(first), Event::Committed { id: None, .. }));
        let events = writer.give_up("the session is over");
        let [Event::Unsettled { id: ProposalId::Fleet(1), .. }] = events.as_slice() else {
            panic!("{events:?}")
        };
        assert!(writer.open.is_empty());
    }
}
