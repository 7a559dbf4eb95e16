//! Handles unanswered requests when the front leaves a server, or when no server accepts them.

use std::time::Duration;

use bytes::BytesMut;

use super::{Entry, IncomingRequest, Lost, OwedReply, PendingRequests};
use crate::command::CommandClass;
use crate::fate::{FrontReply, RequestFate, RequestState, Scope, fate};
use crate::words::with_less_time;

impl PendingRequests {
    /// Prepares each unanswered request for the next server, or gives it a reply of the front. The server refused the first
    /// `refused` requests, and did not reply to the other sent ones. The first request has blocked for `waited`.
    ///
    /// # Errors
    /// If no reply would be correct. The client's connection is closed then.
    pub(crate) fn leave(&mut self, refused: usize, waited: Duration) -> Result<(), Lost> {
        if self.has_discarded_bytes || self.is_pinned || self.is_untraced {
            return Err(Lost);
        }
        let old = std::mem::take(&mut self.bytes);
        let mut entries = std::mem::take(&mut self.entries);
        let (answered, sent) = (std::mem::take(&mut self.answered), std::mem::take(&mut self.sent));
        self.answered_bytes = 0;
        self.standing.watched_elsewhere |= std::mem::take(&mut self.watches);
        let mut known = Vec::with_capacity(entries.len());
        let mut at = 0;
        for (index, entry) in entries.iter().enumerate() {
            at += entry.bytes as usize;
            known.push(match index {
                index if index < answered => None,
                index if index < answered.saturating_add(refused) && at <= sent => {
                    Some(RequestState::Refused)
                }
                _ if at <= sent => Some(RequestState::Silent),
                _ => Some(RequestState::Unsent),
            });
        }
        let scopes = self.scopes(entries.make_contiguous(), &known);
        let fates: Vec<RequestFate> = (0..entries.len())
            .map(|index| match (known[index], scopes[index]) {
                // The client already has the reply, and the transaction is not replayed.
                (None, Scope::Transaction { exec_is_silent: true, .. }) => {
                    RequestFate::Say(FrontReply::Queued)
                }
                (None, _) => RequestFate::Again,
                (Some(known), scope) => {
                    match (fate(entries[index].kind, known, scope), entries[index].reply) {
                        // The server got a harmless request in its place.
                        (RequestFate::Say(_), OwedReply::Instead(said)) => RequestFate::Say(said),
                        (fate, _) => fate,
                    }
                }
            })
            .collect();
        let is_unknown = |fate: &RequestFate| *fate == RequestFate::Say(FrontReply::Unknown);
        self.standing.wrote_elsewhere |=
            std::mem::take(&mut self.wrote) || fates.iter().any(is_unknown);
        let mut at = 0;
        for (index, (entry, fate)) in entries.into_iter().zip(fates).enumerate() {
            let written = &old[at..at + entry.bytes as usize];
            at += entry.bytes as usize;
            let has_answer = index < answered || entry.reply == OwedReply::Given;
            match fate {
                _ if matches!(entry.reply, OwedReply::Said(_)) => self.entries.push_back(entry),
                RequestFate::Cut => return Err(Lost),
                RequestFate::Say(_) if has_answer => {}
                RequestFate::Say(said) => {
                    self.standing.watched_elsewhere &= !entry.kind.ends_transaction();
                    self.entries.push_back(Entry {
                        bytes: 0,
                        reply: OwedReply::Said(said),
                        ..entry
                    });
                }
                RequestFate::Again => {
                    self.again(entry, written, (has_answer, index == answered), waited)?;
                }
            }
        }
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(&old[at..]);
        self.next.at = self.next.at - self.next.begin + begin;
        self.next.begin = begin;
        self.read().map_err(|_| Lost)
    }

    fn again(
        &mut self,
        entry: Entry,
        written: &[u8],
        (has_answer, is_first): (bool, bool),
        waited: Duration,
    ) -> Result<(), Lost> {
        let mut entry = entry;
        let shorter =
            (is_first && entry.kind.waits()).then(|| with_less_time(written, waited)).flatten();
        let written = shorter.as_deref().unwrap_or(written);
        let instead = match entry.reply {
            OwedReply::Instead(_) => None,
            OwedReply::Servers | OwedReply::Given | OwedReply::Said(_) => self.admit(&mut entry),
        };
        let written = instead.as_deref().unwrap_or(written);
        entry.bytes = u32::try_from(written.len()).map_err(|_| Lost)?;
        if has_answer {
            entry.reply = OwedReply::Given;
        }
        self.bytes.extend_from_slice(written);
        self.entries.push_back(entry);
        Ok(())
    }

    /// For each request, whether it is part of a transaction, and the state of that transaction. `known` is `None` for
    /// requests that are answered.
    fn scopes(&self, entries: &[Entry], known: &[Option<RequestState>]) -> Vec<Scope> {
        let mut scopes = Vec::with_capacity(entries.len());
        for unit in entries.chunk_by(|_, next| next.is_queued) {
            let (first, last) = (scopes.len(), scopes.len() + unit.len() - 1);
            let scope = match unit[0].kind == CommandClass::Multi || unit[0].is_queued {
                true => Scope::Transaction {
                    exec_is_silent: entries[last].kind == CommandClass::Exec
                        && known[last] == Some(RequestState::Silent),
                    is_begun: self.may_begin || known[first].is_none(),
                },
                false => Scope::Alone,
            };
            scopes.resize(last + 1, scope);
        }
        scopes
    }

    /// Answers all waiting requests with `said`. Fails if they include a transaction or an incomplete request, or cannot
    /// be counted.
    pub(crate) fn give_up(&mut self, said: FrontReply) -> Result<(), Lost> {
        if self.is_untraced {
            return Err(Lost);
        }
        let is_open =
            self.entries.iter().any(|entry| entry.is_queued || entry.kind == CommandClass::Multi);
        // An incomplete request cannot be answered.
        if is_open || self.next.after_multi || self.next.begin != self.bytes.len() {
            return Err(Lost);
        }
        self.bytes = BytesMut::new();
        (self.sent, self.cleared) = (0, 0);
        self.next = IncomingRequest::default();
        for entry in &mut self.entries {
            entry.bytes = 0;
            if !matches!(entry.reply, OwedReply::Said(_)) {
                entry.reply = OwedReply::Said(said);
            }
        }
        Ok(())
    }
}
