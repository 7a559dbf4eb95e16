//! Handles unanswered requests when the front leaves a server, or when no server accepts them.

use std::time::Duration;

use bytes::BytesMut;

use super::{CannotResume, Entry, IncomingRequest, OwedReply, PendingRequests};
use crate::command::CommandClass;
use crate::unanswered::{FrontReply, RequestAction, RequestState, Scope, choose_action};
use crate::words::with_reduced_timeout;

impl PendingRequests {
    /// Prepares each unanswered request for the next server, or gives it a reply of the front. The server refused the first
    /// `refused` requests, and did not reply to the other sent ones. The first request has blocked for `waited`.
    ///
    /// # Errors
    /// If no reply would be correct. The client's connection is closed then.
    pub(crate) fn leave(&mut self, refused: usize, waited: Duration) -> Result<(), CannotResume> {
        if self.has_discarded_bytes
            || self.is_pinned
            || self.is_untraced
            || self.is_transaction_failed
        {
            return Err(CannotResume);
        }
        let states = self.states(refused);
        let old = std::mem::take(&mut self.bytes);
        let mut entries = std::mem::take(&mut self.entries);
        let answered = std::mem::take(&mut self.answered);
        (self.sent, self.answered_bytes) = (0, 0);
        self.state.watched_elsewhere |= std::mem::take(&mut self.is_watching);
        let scopes = self.scopes(entries.make_contiguous(), &states);
        let actions: Vec<RequestAction> = (0..entries.len())
            .map(|index| action_for(&entries[index], states[index], scopes[index]))
            .collect();
        let is_unknown =
            |action: &RequestAction| *action == RequestAction::Reply(FrontReply::Unknown);
        self.state.wrote_elsewhere |=
            std::mem::take(&mut self.has_written) || actions.iter().any(is_unknown);
        let mut at = 0;
        for (index, (entry, action)) in entries.into_iter().zip(actions).enumerate() {
            let written = &old[at..at + entry.bytes as usize];
            at += entry.bytes as usize;
            let has_answer = index < answered || entry.reply == OwedReply::AlreadyGiven;
            match action {
                _ if matches!(entry.reply, OwedReply::FromFront(_)) => {
                    self.entries.push_back(entry);
                }
                RequestAction::Disconnect => return Err(CannotResume),
                RequestAction::Reply(_) if has_answer => {}
                RequestAction::Reply(reply) => {
                    self.state.watched_elsewhere &= !entry.ends_watch();
                    self.entries.push_back(Entry {
                        bytes: 0,
                        reply: OwedReply::FromFront(reply),
                        ..entry
                    });
                }
                RequestAction::Resend => {
                    self.requeue(entry, written, (has_answer, index == answered), waited)?;
                }
            }
        }
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(&old[at..]);
        self.next.at = self.next.at - self.next.begin + begin;
        self.next.begin = begin;
        self.parse().map_err(|_| CannotResume)
    }

    /// How far each request has come; `None` if it was answered. The server refused the first `refused` of the others.
    fn states(&self, refused: usize) -> Vec<Option<RequestState>> {
        let mut end = 0;
        let state = |(index, entry): (usize, &Entry)| {
            end += entry.bytes as usize;
            let position = index.checked_sub(self.answered)?;
            Some(match end <= self.sent {
                true if position < refused => RequestState::Refused,
                true => RequestState::NoReply,
                false => RequestState::Unsent,
            })
        };
        self.entries.iter().enumerate().map(state).collect()
    }

    fn requeue(
        &mut self,
        entry: Entry,
        written: &[u8],
        (has_answer, is_first): (bool, bool),
        waited: Duration,
    ) -> Result<(), CannotResume> {
        let mut entry = entry;
        let shorter = (is_first && entry.kind.is_blocking())
            .then(|| with_reduced_timeout(written, waited))
            .flatten();
        let written = shorter.as_deref().unwrap_or(written);
        let instead = match entry.reply {
            OwedReply::Replaced(_) => None,
            OwedReply::FromServer | OwedReply::AlreadyGiven | OwedReply::FromFront(_) => {
                self.admit(&mut entry)
            }
        };
        let written = instead.as_deref().unwrap_or(written);
        entry.bytes = u32::try_from(written.len()).map_err(|_| CannotResume)?;
        if has_answer {
            entry.reply = OwedReply::AlreadyGiven;
        }
        self.bytes.extend_from_slice(written);
        self.entries.push_back(entry);
        Ok(())
    }

    /// For each request, whether it is part of a transaction, and the state of that transaction. A state is `None` for
    /// requests that are answered.
    fn scopes(&self, entries: &[Entry], states: &[Option<RequestState>]) -> Vec<Scope> {
        let mut scopes = Vec::with_capacity(entries.len());
        for unit in entries.chunk_by(|_, next| next.is_queued) {
            let (first, last) = (scopes.len(), scopes.len() + unit.len() - 1);
            let scope = match unit[0].kind == CommandClass::Multi || unit[0].is_queued {
                true => Scope::Transaction {
                    exec_has_no_reply: entries[last].kind == CommandClass::Exec
                        && states[last] == Some(RequestState::NoReply),
                    is_begun: self.is_multi_allowed || states[first].is_none(),
                },
                false => Scope::Alone,
            };
            scopes.resize(last + 1, scope);
        }
        scopes
    }

    /// Removes the first unsent request that may be a write, and all that follows it. The client must have closed its side.
    pub(crate) fn drop_unsent_writes(&mut self) {
        let mut at = 0;
        for (index, entry) in self.entries.iter().enumerate() {
            // An entry without bytes has nothing to send, and is still owed a reply.
            if at >= self.sent && entry.bytes > 0 && !entry.kind.is_repeatable() {
                self.entries.truncate(index);
                self.bytes.truncate(at);
                self.sendable = at;
                self.next = IncomingRequest { begin: at, at, ..IncomingRequest::default() };
                return;
            }
            at += entry.bytes as usize;
        }
    }

    /// Answers all waiting requests with `reply`. Fails if they include a transaction or an incomplete request, or cannot
    /// be counted.
    pub(crate) fn give_up(&mut self, reply: FrontReply) -> Result<(), CannotResume> {
        if self.is_untraced {
            return Err(CannotResume);
        }
        let is_open =
            self.entries.iter().any(|entry| entry.is_queued || entry.kind == CommandClass::Multi);
        // An incomplete request cannot be answered.
        if is_open || self.next.after_multi || self.next.begin != self.bytes.len() {
            return Err(CannotResume);
        }
        self.bytes = BytesMut::new();
        (self.sent, self.sendable) = (0, 0);
        self.next = IncomingRequest::default();
        for entry in &mut self.entries {
            entry.bytes = 0;
            if !matches!(entry.reply, OwedReply::FromFront(_)) {
                entry.reply = OwedReply::FromFront(reply);
            }
        }
        Ok(())
    }
}

/// What happens to one request. `state` is `None` if it was answered.
fn action_for(entry: &Entry, state: Option<RequestState>, scope: Scope) -> RequestAction {
    match (state, scope) {
        // The client already has the reply, and the transaction is not replayed.
        (None, Scope::Transaction { exec_has_no_reply: true, .. }) => {
            RequestAction::Reply(FrontReply::Queued)
        }
        (None, _) => RequestAction::Resend,
        (Some(state), scope) => match (choose_action(entry.kind, state, scope), entry.reply) {
            // The server got a harmless request in its place.
            (RequestAction::Reply(_), OwedReply::Replaced(reply)) => RequestAction::Reply(reply),
            (action, _) => action,
        },
    }
}
