//! The requests of one client that are not answered yet, as the client wrote them.
//!
//! One buffer holds all requests and is written to the server directly, without a copy. A request is removed when it is
//! answered. The requests of a transaction stay until it ends, so that it can be replayed on another server.

mod leave;

use std::collections::VecDeque;

use bytes::{Buf as _, BytesMut};

use crate::command::{CommandClass, NameClass, classify_complete, classify_name, is_http};
use crate::unanswered::{ConnectionState, FrontReply, reply_instead};
use crate::words::{encode_request, line_end, number};

/// Maximum length of a line outside a bulk string, such as an inline request.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The longest request whose arguments have to be known before a server gets it.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// The capacity of the request queue that an idle client keeps.
const ENTRIES_KEPT_MAX: usize = 4;

/// The requests that are not answered.
#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    /// All bytes from the first kept request to the last byte received.
    bytes: BytesMut,
    /// The complete requests in `bytes`.
    entries: VecDeque<Entry>,
    /// The number of entries that are answered, but kept because they belong to an open transaction.
    answered: usize,
    /// The total size of the answered entries.
    answered_bytes: usize,
    /// The number of bytes of the buffer that were written to the server.
    sent: usize,
    /// The number of bytes of the buffer that may be written to the server.
    sendable: usize,
    next: IncomingRequest,
    state: ConnectionState,
    /// The server executed a write of this client.
    has_written: bool,
    /// Keys are watched on the server.
    is_watching: bool,
    /// The server has accepted a `MULTI` from the current user of this connection.
    is_multi_allowed: bool,
    /// The server has rejected a request of the open transaction, which another server might accept and commit.
    is_transaction_failed: bool,
    /// Some bytes of unanswered requests were discarded.
    has_discarded_bytes: bool,
    /// A setting was discarded before it was recorded, so the session cannot be restored on another server.
    is_pinned: bool,
    /// Replies are not matched to requests, so no entries are kept.
    is_untraced: bool,
}

/// A complete request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    bytes: u32,
    pub(crate) kind: CommandClass,
    /// The request follows a `MULTI`.
    pub(crate) is_queued: bool,
    pub(crate) reply: OwedReply,
}

impl Entry {
    /// Whether no key is watched after it. Without a `MULTI`, `EXEC` and `DISCARD` are errors.
    fn ends_watch(self) -> bool {
        match self.is_queued {
            true => self.kind.ends_transaction(),
            false => matches!(self.kind, CommandClass::Unwatch | CommandClass::Reset),
        }
    }
}

/// The reply that the client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwedReply {
    /// The server's reply.
    FromServer,
    /// None: the client already has a reply from a previous server.
    AlreadyGiven,
    /// This reply replaces the server's reply.
    Replaced(FrontReply),
    /// The front gives this reply, and no server gets the request.
    FromFront(FrontReply),
}

/// The request that is being received.
#[derive(Debug, Default)]
struct IncomingRequest {
    /// The offset of the request in the buffer.
    begin: usize,
    /// The parse position. It may be beyond the end of the buffer, because strings are skipped before they arrive.
    at: usize,
    arguments_left: usize,
    name: Option<NameClass>,
    after_multi: bool,
}

/// The client sent an invalid request, or one that cannot be refused with a reply. Its connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The unanswered requests cannot be moved to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CannotResume;

impl PendingRequests {
    /// With `refuses_writes`, the front refuses writes even if the server is a master.
    pub(crate) fn new(refuses_writes: bool) -> Self {
        Self {
            state: ConnectionState { refuses_writes, ..ConnectionState::default() },
            ..Self::default()
        }
    }

    /// The buffer to append the client's bytes to. Call [`Self::parse`] afterwards.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }

    /// The number of bytes still missing from the current string.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.next.at.saturating_sub(self.bytes.len())
    }

    /// The number of buffered bytes.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether every complete request is known to be answered.
    pub(crate) fn are_all_answered(&self) -> bool {
        !self.is_untraced && self.entries.len() == self.answered
    }

    /// Whether nothing is kept.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Whether replies cannot be matched to requests any more.
    pub(crate) fn is_untraced(&self) -> bool {
        self.is_untraced
    }

    /// The first request that a server has to answer, after skipping `skipped` unanswered requests. Also returns its index
    /// among the unanswered requests.
    pub(crate) fn next_for_server(&self, skipped: usize) -> Option<(usize, Entry)> {
        let entries = self.entries.range(self.answered..).copied().enumerate();
        entries.skip(skipped).find(|(_, entry)| !matches!(entry.reply, OwedReply::FromFront(_)))
    }

    /// Whether the request that [`Self::next_for_server`] returns was sent completely.
    pub(crate) fn is_in_flight(&self, skipped: usize) -> bool {
        self.next_for_server(skipped).is_some_and(|(index, _)| {
            let sizes =
                self.entries.range(..=self.answered + index).map(|entry| entry.bytes as usize);
            sizes.sum::<usize>() <= self.sent
        })
    }

    /// Parses the appended bytes.
    pub(crate) fn parse(&mut self) -> Result<(), Malformed> {
        loop {
            let IncomingRequest { begin, at, arguments_left, name, .. } = self.next;
            if at > self.bytes.len() {
                break;
            }
            if let Some(name) = name
                && arguments_left == 0
            {
                self.complete(name, at - begin)?;
                continue;
            }
            let rest = &self.bytes[at..];
            let Some(end) = line_end(rest) else {
                if rest.len() > LINE_BYTES_MAX {
                    return Err(Malformed);
                }
                break;
            };
            let line = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
            if arguments_left > 0 {
                let bytes = line.strip_prefix(b"$").and_then(number).ok_or(Malformed)?;
                let next = at + end + 1 + bytes + 2;
                if name.is_none() {
                    let Some(word) = rest.get(end + 1..end + 1 + bytes) else {
                        if bytes > LINE_BYTES_MAX {
                            return Err(Malformed);
                        }
                        break;
                    };
                    self.next.name = Some(classify_name(word));
                }
                self.next.at = next;
                self.next.arguments_left -= 1;
            } else {
                self.next.at = at + end + 1;
                match line {
                    // Servers skip these, and do not answer.
                    [] | [b'*', b'0'] | [b'*', b'-', ..] => {}
                    [b'*', digits @ ..] => {
                        self.next.arguments_left = number(digits).ok_or(Malformed)?;
                    }
                    // An inline request. Servers skip it too if it has no word.
                    line => {
                        let mut words = line.split(u8::is_ascii_whitespace);
                        let name = words.find(|word| !word.is_empty());
                        if name.is_some_and(is_http) {
                            return Err(Malformed);
                        }
                        self.next.name = name.map(classify_name);
                    }
                }
            }
        }
        let IncomingRequest { begin, at, name, .. } = self.next;
        self.sendable = match name {
            Some(name) if !self.has_to_be_complete(name) => at.min(self.bytes.len()),
            Some(_) | None => begin,
        };
        if self.sendable == begin && self.bytes.len() - begin > WHOLE_BYTES_MAX {
            return Err(Malformed);
        }
        Ok(())
    }

    /// Whether a request has to be known in full before any of it is sent.
    fn has_to_be_complete(&self, name: NameClass) -> bool {
        match name {
            NameClass::DependsOnArguments => true,
            NameClass::Kind(kind) => {
                let state = ConnectionState {
                    wrote_elsewhere: true,
                    watched_elsewhere: true,
                    ..self.state
                };
                reply_instead(kind, kind == CommandClass::Exec, state).is_some()
            }
        }
    }

    /// Adds a completely received request to the queue.
    fn complete(&mut self, name: NameClass, bytes: usize) -> Result<(), Malformed> {
        let IncomingRequest { begin, at, .. } = self.next;
        let kind = classify_complete(name, &self.bytes[begin..at], self.next.after_multi);
        let is_queued =
            self.next.after_multi && kind != CommandClass::Reset && kind != CommandClass::Quit;
        let mut entry = Entry {
            bytes: u32::try_from(bytes).map_err(|_| Malformed)?,
            kind,
            is_queued,
            reply: OwedReply::FromServer,
        };
        let other = self.admit(&mut entry);
        let mut next = at;
        if let Some(other) = other {
            if self.is_untraced {
                return Err(Malformed);
            }
            let rest = self.bytes.split_off(at);
            self.bytes.truncate(begin);
            self.bytes.extend_from_slice(&other);
            next = self.bytes.len();
            self.bytes.unsplit(rest);
        }
        self.next.after_multi |= kind == CommandClass::Multi;
        self.next.after_multi &= !kind.ends_transaction();
        if !self.is_untraced {
            self.entries.push_back(entry);
        }
        self.next = IncomingRequest {
            begin: next,
            at: next,
            after_multi: self.next.after_multi,
            ..IncomingRequest::default()
        };
        Ok(())
    }

    /// Checks a request before it is sent. Returns the bytes to send instead, if the request must be replaced.
    fn admit(&mut self, entry: &mut Entry) -> Option<Vec<u8>> {
        let Entry { kind, is_queued, .. } = *entry;
        let reply = reply_instead(kind, is_queued, self.state);
        if kind == CommandClass::Exec || kind.may_write() && !is_queued {
            self.state.wrote_elsewhere = false;
        }
        self.state.watched_elsewhere &= !entry.ends_watch();
        let reply = reply?;
        let other = if reply == FrontReply::WatchAborted {
            entry.reply = OwedReply::Replaced(reply);
            encode_request(&[b"DISCARD"])
        } else if is_queued {
            // The server rejects this for its missing argument, and therefore aborts the transaction at `EXEC`.
            entry.reply = OwedReply::Replaced(reply);
            encode_request(&[b"GET"])
        } else {
            entry.reply = OwedReply::FromFront(reply);
            Vec::new()
        };
        entry.bytes = u32::try_from(other.len()).unwrap_or_default();
        Some(other)
    }

    /// The bytes that may be sent now. With `writes_wait`, they end before the first request that may be a write.
    pub(crate) fn to_send(&self, writes_wait: bool) -> &[u8] {
        let mut end = self.sendable;
        if writes_wait && !self.is_untraced {
            let mut at = 0;
            for entry in &self.entries {
                if at >= self.sent && !entry.kind.is_repeatable() {
                    break;
                }
                at += entry.bytes as usize;
            }
            // The incomplete request waits too, because at most its name is known.
            end = end.min(at.max(self.sent));
        }
        &self.bytes[self.sent..end]
    }

    /// Records that this many bytes were written to the server.
    pub(crate) fn mark_sent(&mut self, bytes: usize) {
        self.sent += bytes;
        if self.is_untraced {
            self.drop_sent();
        }
    }

    /// The request that the server answers next; `None` when it has none.
    pub(crate) fn head(&self) -> Option<Entry> {
        let entry = *self.entries.get(self.answered)?;
        (self.answered_bytes + entry.bytes as usize <= self.sent).then_some(entry)
    }

    /// The next request that is not answered, whether the server has it or not.
    pub(crate) fn peek(&self) -> Option<Entry> {
        self.entries.get(self.answered).copied()
    }

    /// Whether the front answers the next request.
    pub(crate) fn front_answers_next(&self) -> bool {
        self.peek().is_some_and(|next| matches!(next.reply, OwedReply::FromFront(_)))
    }

    /// The next unanswered request as the client wrote it.
    pub(crate) fn head_bytes(&self) -> &[u8] {
        let bytes = self.entries.get(self.answered).map_or(0, |entry| entry.bytes as usize);
        self.bytes.get(self.answered_bytes..self.answered_bytes + bytes).unwrap_or_default()
    }

    /// The requests of the open transaction that are answered, as the client wrote them.
    pub(crate) fn queued(&self) -> impl Iterator<Item = (CommandClass, &[u8])> {
        let mut at = 0;
        self.entries.iter().take(self.answered).map(move |entry| {
            let begin = at;
            at += entry.bytes as usize;
            (entry.kind, self.bytes.get(begin..at).unwrap_or_default())
        })
    }

    /// Marks the next request as answered.
    pub(crate) fn mark_answered(&mut self, is_error: bool) {
        let Some(entry) = self.entries.get(self.answered).copied() else { return };
        let Entry { kind, is_queued, .. } = entry;
        let ends = kind.ends_transaction();
        self.has_written |= kind == CommandClass::Exec || kind.may_write() && !is_queued;
        self.is_watching |= kind == CommandClass::Watch && !is_queued && !is_error;
        self.is_watching &= !entry.ends_watch();
        if kind == CommandClass::Multi && !is_queued {
            self.is_multi_allowed |= !is_error;
            if is_error {
                self.handle_refused_multi();
            }
        } else if kind == CommandClass::Setting || kind == CommandClass::Reset {
            // Another user may have fewer permissions.
            self.is_multi_allowed = false;
        }
        let begins = kind == CommandClass::Multi && !is_error;
        if begins || is_queued && !ends {
            // Every server rejects a misplaced `MULTI` or `WATCH`, and what the front has replaced.
            let depends_on_server = entry.reply == OwedReply::FromServer
                && !matches!(kind, CommandClass::Multi | CommandClass::Watch);
            self.is_transaction_failed |= is_error && depends_on_server;
            self.answered += 1;
            self.answered_bytes += entry.bytes as usize;
            return;
        }
        let bytes = self.answered_bytes + entry.bytes as usize;
        self.entries.drain(..=self.answered);
        self.is_transaction_failed = false;
        self.answered = 0;
        self.answered_bytes = 0;
        self.bytes.advance(bytes);
        self.sent -= bytes;
        self.sendable -= bytes;
        self.next.begin -= bytes;
        self.next.at -= bytes;
        if self.bytes.is_empty() {
            // Free the memory, because most clients are idle most of the time.
            self.bytes = BytesMut::new();
            self.entries.shrink_to(ENTRIES_KEPT_MAX);
            self.has_discarded_bytes = false;
        }
    }

    /// Handles a refused `MULTI`: the server executes the following requests immediately.
    fn handle_refused_multi(&mut self) {
        let following = self.entries.iter_mut().skip(self.answered + 1);
        for entry in following {
            entry.is_queued = false;
            if matches!(
                entry.kind,
                CommandClass::Multi | CommandClass::Exec | CommandClass::Discard
            ) {
                return;
            }
        }
        self.next.after_multi = false;
    }

    /// If the front answers the next request itself, removes that request and returns the reply.
    pub(crate) fn take_front_reply(&mut self) -> Option<FrontReply> {
        let OwedReply::FromFront(reply) = self.peek()?.reply else { return None };
        self.entries.remove(self.answered);
        Some(reply)
    }

    /// Discards the bytes that were sent. After that, only the current server can answer these requests.
    pub(crate) fn forget_sent(&mut self) {
        if self.sent == 0 || self.is_untraced {
            return;
        }
        let mut left = self.sent;
        for entry in &mut self.entries {
            let gone = left.min(entry.bytes as usize);
            entry.bytes -= u32::try_from(gone).unwrap_or_default();
            left -= gone;
            self.is_pinned |= gone > 0 && entry.kind == CommandClass::Setting;
            if gone > 0 && matches!(entry.kind, CommandClass::Subscribe | CommandClass::Unsubscribe)
            {
                // Without the channels, the number of confirmations is unknown.
                entry.kind = CommandClass::Untraceable;
            }
        }
        self.drop_sent();
        self.has_discarded_bytes = true;
    }

    /// Stops matching replies to requests. Fails if the front owes a reply of its own, because its place is unknown then.
    pub(crate) fn stop_tracing(&mut self) -> Result<(), CannotResume> {
        if self.entries.range(self.answered..).any(|entry| entry.reply != OwedReply::FromServer) {
            return Err(CannotResume);
        }
        self.is_untraced = true;
        (self.entries, self.answered) = (VecDeque::new(), 0);
        self.drop_sent();
        Ok(())
    }

    fn drop_sent(&mut self) {
        let bytes = std::mem::take(&mut self.sent);
        self.bytes.advance(bytes);
        self.answered_bytes = 0;
        self.sendable -= bytes;
        self.next.begin = self.next.begin.saturating_sub(bytes);
        self.next.at -= bytes;
    }
}

#[cfg(test)]
mod tests;
