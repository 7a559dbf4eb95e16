//! The requests of one client that are not answered yet, as the client wrote them.
//!
//! One buffer holds them all, and is what the server is sent: nothing is copied. A request leaves it when it is answered,
//! those of an open transaction when that ends, so that another server can be told all of it.

mod leave;

use std::collections::VecDeque;

use bytes::{Buf as _, BytesMut};

use crate::command::{Kind, Named, kind_of, named};
use crate::fate::{Said, Standing, said_instead};
use crate::words::{line_end, number, request, words};

/// The longest line that is no string, such as a request that somebody typed.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The longest request whose arguments have to be known before a server gets it.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// Room for so many requests is kept for a client that does nothing.
const ENTRIES_KEPT_MAX: usize = 4;

/// The requests that are not answered.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// From the first request that is kept to the last byte that came.
    bytes: BytesMut,
    /// The whole requests in it.
    entries: VecDeque<Entry>,
    /// So many of them are answered, and kept because they belong to an open transaction.
    answered: usize,
    /// The bytes of these.
    answered_bytes: usize,
    /// So much of the buffer was written to the server.
    sent: usize,
    /// So much of it may be.
    cleared: usize,
    next: Next,
    standing: Standing,
    /// The server executed a write of this client.
    wrote: bool,
    /// Keys are watched on the server.
    watches: bool,
    /// The user of this connection is allowed transactions.
    may_begin: bool,
    /// A part of what is not answered is not kept any more.
    is_torn: bool,
    /// Bytes are passed on as they come, and nothing is known of them.
    is_untraced: bool,
}

/// A whole request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    bytes: u32,
    pub(crate) kind: Kind,
    /// It came after a `MULTI`.
    pub(crate) is_queued: bool,
    pub(crate) reply: Reply,
}

/// What the client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// What the server answers.
    Servers,
    /// Nothing: it has an answer from before.
    Given,
    /// This, in place of what the server answers.
    Instead(Said),
    /// This. No server gets the request.
    Said(Said),
}

/// The request that comes in.
#[derive(Debug, Default)]
struct Next {
    /// Where it begins in the buffer.
    begin: usize,
    /// How far it was read. Strings that are still to come are skipped before they do.
    at: usize,
    arguments_left: usize,
    name: Option<Named>,
    after_multi: bool,
}

/// What a client sends is no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// What is not answered cannot go to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lost;

impl Requests {
    /// For an address that takes no writes, whoever stands behind it.
    pub(crate) fn new(is_read_only: bool) -> Self {
        Self { standing: Standing { is_read_only, ..Standing::default() }, ..Self::default() }
    }

    /// Where to append what the client sends; [`Self::read`] follows.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }

    /// How many bytes are still to come of the string that comes in.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.next.at.saturating_sub(self.bytes.len())
    }

    /// All that is kept.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// What no server has.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.bytes.len() - self.sent
    }

    /// Whether every whole request is answered.
    pub(crate) fn has_no_whole(&self) -> bool {
        self.entries.len() == self.answered
    }

    /// Whether nothing is kept.
    pub(crate) fn are_none(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Whether requests cannot be told apart any more.
    pub(crate) fn is_untraced(&self) -> bool {
        self.is_untraced
    }

    /// The next request that the server has and will answer, `skipped` ones after the first. Returns how many are skipped then.
    pub(crate) fn in_flight(&self, skipped: usize) -> Option<(usize, Entry)> {
        let mut end = self.answered_bytes;
        let entries = self.entries.iter().skip(self.answered).enumerate();
        let has = entries.take_while(|(_, entry)| {
            end += entry.bytes as usize;
            end <= self.sent
        });
        has.skip(skipped)
            .find(|(_, entry)| !matches!(entry.reply, Reply::Said(_)))
            .map(|(index, entry)| (index, *entry))
    }

    /// Reads what was appended.
    pub(crate) fn read(&mut self) -> Result<(), Malformed> {
        if self.is_untraced {
            self.cleared = self.bytes.len();
            return Ok(());
        }
        loop {
            let Next { begin, at, arguments_left, name, .. } = self.next;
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
                    self.next.name = Some(named(word));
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
                        self.next.name = words.find(|word| !word.is_empty()).map(named);
                    }
                }
            }
        }
        let Next { begin, at, name, .. } = self.next;
        self.cleared = match name {
            Some(name) if !self.has_to_be_whole(name) => at.min(self.bytes.len()),
            Some(_) | None => begin,
        };
        if self.cleared == begin && self.bytes.len() - begin > WHOLE_BYTES_MAX {
            return Err(Malformed);
        }
        Ok(())
    }

    /// Whether a request has to be known in full before any of it is sent.
    fn has_to_be_whole(&self, name: Named) -> bool {
        match name {
            Named::Depends => true,
            Named::Kind(kind) => {
                let standing =
                    Standing { wrote_elsewhere: true, watched_elsewhere: true, ..self.standing };
                said_instead(kind, kind == Kind::Exec, standing).is_some()
            }
        }
    }

    /// A request came whole.
    fn complete(&mut self, name: Named, bytes: usize) -> Result<(), Malformed> {
        let Next { begin, at, .. } = self.next;
        let kind = match name {
            Named::Kind(kind) => kind,
            Named::Depends => {
                words(&self.bytes[begin..at]).map_or(Kind::Untraceable, |words| kind_of(&words))
            }
        };
        // One that was typed cannot be read again with certainty.
        let kind = if kind == Kind::Setting && self.bytes.get(begin) != Some(&b'*') {
            Kind::Untraceable
        } else {
            kind
        };
        let is_queued = self.next.after_multi && kind != Kind::Reset && kind != Kind::Quit;
        let mut entry = Entry {
            bytes: u32::try_from(bytes).map_err(|_| Malformed)?,
            kind,
            is_queued,
            reply: Reply::Servers,
        };
        let other = self.admit(&mut entry);
        let mut next = at;
        if let Some(other) = other {
            let rest = self.bytes.split_off(at);
            self.bytes.truncate(begin);
            self.bytes.extend_from_slice(&other);
            next = self.bytes.len();
            self.bytes.unsplit(rest);
        }
        self.next.after_multi |= kind == Kind::Multi;
        self.next.after_multi &= !kind.ends_transaction();
        self.entries.push_back(entry);
        self.next =
            Next { begin: next, at: next, after_multi: self.next.after_multi, ..Next::default() };
        Ok(())
    }

    /// Judges a request that is about to be sent, and returns what the server gets in its place.
    fn admit(&mut self, entry: &mut Entry) -> Option<Vec<u8>> {
        let Entry { kind, is_queued, .. } = *entry;
        let said = said_instead(kind, is_queued, self.standing);
        if kind == Kind::Exec || kind.may_write() && !is_queued {
            self.standing.wrote_elsewhere = false;
        }
        if kind.ends_transaction() || kind == Kind::Unwatch && !is_queued {
            self.standing.watched_elsewhere = false;
        }
        let said = said?;
        let other = if said == Said::Changed {
            entry.reply = Reply::Instead(said);
            request(&[b"DISCARD"])
        } else {
            entry.reply = Reply::Said(said);
            Vec::new()
        };
        entry.bytes = u32::try_from(other.len()).unwrap_or_default();
        Some(other)
    }

    /// What may be sent now; while writes are to wait, up to the first request that may be one.
    pub(crate) fn to_send(&self, writes_wait: bool) -> &[u8] {
        let mut end = self.cleared;
        if writes_wait && !self.is_untraced {
            let mut at = 0;
            for entry in &self.entries {
                if at >= self.sent && !entry.kind.is_repeatable() {
                    break;
                }
                at += entry.bytes as usize;
            }
            // Of the request that comes in only the name may be known.
            end = end.min(at.max(self.sent));
        }
        &self.bytes[self.sent..end]
    }

    /// So much of that was written to the server.
    pub(crate) fn sent(&mut self, bytes: usize) {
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
    pub(crate) fn next_is_said(&self) -> bool {
        self.peek().is_some_and(|next| matches!(next.reply, Reply::Said(_)))
    }

    /// That request as the client wrote it.
    pub(crate) fn head_bytes(&self) -> &[u8] {
        let bytes = self.entries.get(self.answered).map_or(0, |entry| entry.bytes as usize);
        self.bytes.get(self.answered_bytes..self.answered_bytes + bytes).unwrap_or_default()
    }

    /// The requests of the open transaction that are answered, as the client wrote them.
    pub(crate) fn queued(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        let mut at = 0;
        self.entries.iter().take(self.answered).map(move |entry| {
            let begin = at;
            at += entry.bytes as usize;
            (entry.kind, self.bytes.get(begin..at).unwrap_or_default())
        })
    }

    /// The next request is answered.
    pub(crate) fn answered(&mut self, is_error: bool) {
        let Some(entry) = self.entries.get(self.answered).copied() else { return };
        let Entry { kind, is_queued, .. } = entry;
        let ends = kind.ends_transaction();
        self.wrote |= kind == Kind::Exec || kind.may_write() && !is_queued;
        self.watches |= kind == Kind::Watch && !is_queued && !is_error;
        self.watches &= !ends && (kind != Kind::Unwatch || is_queued);
        if kind == Kind::Multi {
            self.may_begin |= !is_error;
            if is_error {
                self.was_not_begun();
            }
        } else if kind == Kind::Setting || kind == Kind::Reset {
            // Another user may be allowed less.
            self.may_begin = false;
        }
        let begins = kind == Kind::Multi && !is_error;
        if begins || is_queued && !ends {
            self.answered += 1;
            self.answered_bytes += entry.bytes as usize;
            return;
        }
        let bytes = self.answered_bytes + entry.bytes as usize;
        self.entries.drain(..=self.answered);
        self.answered = 0;
        self.answered_bytes = 0;
        self.bytes.advance(bytes);
        self.sent -= bytes;
        self.cleared -= bytes;
        self.next.begin -= bytes;
        self.next.at -= bytes;
        if self.bytes.is_empty() {
            // Most clients do nothing most of the time.
            self.bytes = BytesMut::new();
            self.entries.shrink_to(ENTRIES_KEPT_MAX);
            self.is_torn = false;
        }
    }

    /// A `MULTI` was refused: what follows it is executed at once.
    fn was_not_begun(&mut self) {
        let following = self.entries.iter_mut().skip(self.answered + 1);
        for entry in following {
            if entry.kind == Kind::Multi {
                return;
            }
            entry.is_queued = false;
            if matches!(entry.kind, Kind::Exec | Kind::Discard) {
                return;
            }
        }
        self.next.after_multi = false;
    }

    /// What the front answers before it hears the server again, if it does.
    pub(crate) fn take_said(&mut self) -> Option<Said> {
        let Reply::Said(said) = self.peek()?.reply else { return None };
        self.entries.remove(self.answered);
        Some(said)
    }

    /// Keeps nothing of what the server has. It can only be answered by that one then.
    pub(crate) fn forget_sent(&mut self) {
        let bytes = self.sent;
        if bytes == 0 || self.is_untraced {
            return;
        }
        let mut left = bytes;
        for entry in &mut self.entries {
            let gone = left.min(entry.bytes as usize);
            entry.bytes -= u32::try_from(gone).unwrap_or_default();
            left -= gone;
        }
        self.bytes.advance(bytes);
        self.sent = 0;
        self.answered_bytes = 0;
        self.cleared -= bytes;
        self.next.begin = self.next.begin.saturating_sub(bytes);
        self.next.at -= bytes;
        self.is_torn = true;
    }

    /// From the next request on nothing is known of what the client sends.
    pub(crate) fn trace_no_more(&mut self) {
        self.is_untraced = true;
        self.entries = VecDeque::new();
        self.cleared = self.bytes.len();
        self.drop_sent();
    }

    fn drop_sent(&mut self) {
        self.bytes.advance(self.sent);
        self.cleared -= self.sent;
        self.sent = 0;
    }
}

#[cfg(test)]
mod tests;
