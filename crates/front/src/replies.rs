//! Finds the boundaries of a server's replies, and interprets the replies that affect the front.

use crate::words::{line, line_end, number};

/// The server sent invalid RESP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidReply;

/// Counts replies as they come in pieces. Values are counted and not kept, however deep they are nested.
#[derive(Debug, Default)]
pub(crate) struct ReplyScanner {
    /// The number of values remaining in the current reply.
    values_left: usize,
    /// The number of bytes remaining in the current string, including its CRLF.
    string_left: usize,
}

impl ReplyScanner {
    /// Whether the next byte begins a reply.
    pub(crate) fn is_between_replies(&self) -> bool {
        self.values_left == 0 && self.string_left == 0
    }

    /// Continues parsing one reply. Returns the number of bytes consumed, and whether the reply is complete. An incomplete
    /// line is not consumed.
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> Result<(usize, bool), InvalidReply> {
        let begins = self.is_between_replies();
        if begins {
            self.values_left = 1;
        }
        let mut at = 0;
        loop {
            if self.string_left > 0 {
                let taken = self.string_left.min(bytes.len() - at);
                at += taken;
                self.string_left -= taken;
                if self.string_left > 0 {
                    return Ok((at, false));
                }
            }
            if self.values_left == 0 {
                return Ok((at, true));
            }
            let rest = &bytes[at..];
            let Some(end) = line_end(rest) else {
                if begins && at == 0 {
                    // No byte was consumed, so the next call starts this reply again.
                    self.values_left = 0;
                }
                return Ok((at, false));
            };
            let text = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
            let Some((kind, text)) = text.split_first() else { return Err(InvalidReply) };
            at += end + 1;
            let count =
                || if text.starts_with(b"-") { Some(0) } else { number(text) }.ok_or(InvalidReply);
            match kind {
                b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(' => self.values_left -= 1,
                b'$' | b'=' | b'!' => {
                    self.values_left -= 1;
                    if !text.starts_with(b"-") {
                        self.string_left = count()? + 2;
                    }
                }
                b'*' | b'~' | b'>' => self.values_left = self.values_left - 1 + count()?,
                b'%' => self.values_left = self.values_left - 1 + 2 * count()?,
                // An attribute describes the next value, and does not count as a value itself.
                b'|' => self.values_left += 2 * count()?,
                _ => return Err(InvalidReply),
            }
        }
    }
}

/// The server state that an error reply indicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerRefusal {
    /// The server is a replica, or became one while the client was blocked.
    NotMaster,
    /// The server cannot serve any client at the moment.
    NotReady,
    /// The server has too many clients, and reads no requests from this one.
    TooManyClients,
}

/// Recognises errors which mean that the server did not execute the request because of its current role or state.
pub(crate) fn refusal(error: &[u8]) -> Option<ServerRefusal> {
    const READ_ONLY: &[u8] = b"READONLY You can't write against a read only replica";
    let error = error.strip_prefix(b"-")?;
    let has = |text: &[u8]| memchr::memmem::find(error, text).is_some();
    let is_not_master = match error.first() {
        Some(b'R') => error.starts_with(READ_ONLY) || is_redirect(error),
        Some(b'U') => error.starts_with(b"UNBLOCKED ") && has(b"instance state changed"),
        Some(b'E') => {
            error.starts_with(b"EXECABORT ") && has(READ_ONLY)
                // Redis before 7.0 names the error that a script ran into.
                || error.starts_with(b"ERR Error running script") && has(READ_ONLY)
        }
        // LedisDB.
        Some(b'w') => error.starts_with(b"write not support in readonly mode"),
        _ => false,
    };
    if is_not_master {
        Some(ServerRefusal::NotMaster)
    } else if error.starts_with(b"LOADING ") && has(b"is loading the dataset")
        || error.starts_with(b"MASTERDOWN Link with")
    {
        // The first word is not enough: a script can return it after it has written.
        Some(ServerRefusal::NotReady)
    } else {
        error.starts_with(b"ERR max number of clients").then_some(ServerRefusal::TooManyClients)
    }
}

/// Whether an error is `REDIRECT host:port`, with which a Valkey replica refuses clients that sent `CLIENT CAPA redirect`.
fn is_redirect(error: &[u8]) -> bool {
    let Some(addr) = error.strip_prefix(b"REDIRECT ") else { return false };
    let addr = addr.trim_ascii_end();
    let port = memchr::memrchr(b':', addr).and_then(|colon| number(&addr[colon + 1..]));
    port.is_some() && !addr.contains(&b' ')
}

/// Whether the results of a transaction contain a [`ServerRefusal::NotMaster`]. A replica executes none of the writes.
pub(crate) fn has_refusal(results: &[u8]) -> bool {
    let Some((header, mut rest)) = line(results) else { return false };
    if !header.starts_with(b"*") {
        return false;
    }
    let mut replies = ReplyScanner::default();
    while !rest.is_empty() {
        let Ok((bytes, true)) = replies.advance(rest) else { return false };
        if rest.starts_with(b"-") && refusal(&rest[..bytes]) == Some(ServerRefusal::NotMaster) {
            return true;
        }
        rest = &rest[bytes..];
    }
    false
}

/// The kind of a frame that may be either a reply or a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplyOrMessage<'a> {
    /// More bytes are needed to decide.
    Incomplete,
    /// The reply to a request.
    Reply,
    /// A message that the server sent without a request.
    Push,
    /// A subscription began or ended.
    Subscription {
        /// Such as `psubscribe`.
        word: &'a [u8],
        /// The channel or pattern; `None` if there was no subscription to end.
        channel: Option<&'a [u8]>,
    },
}

/// Classifies a push or an array by its beginning. RESP2 subscribers receive messages as arrays.
pub(crate) fn reply_or_message(frame: &[u8]) -> ReplyOrMessage<'_> {
    fn string(bytes: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
        let (header, rest) = line(bytes)?;
        match header.strip_prefix(b"$").and_then(number) {
            Some(length) => Some((Some(rest.get(..length)?), rest.get(length + 2..)?)),
            None => Some((None, rest)),
        }
    }
    let is_push = frame.starts_with(b">");
    let Some((header, rest)) = line(frame) else { return ReplyOrMessage::Incomplete };
    let is_empty = matches!(header, b"*0" | b"*-1");
    if is_empty || !is_push && !rest.is_empty() && !rest.starts_with(b"$") {
        return ReplyOrMessage::Reply;
    }
    let Some((word, rest)) = string(rest) else { return ReplyOrMessage::Incomplete };
    match word.unwrap_or_default() {
        word @ (b"subscribe" | b"psubscribe" | b"ssubscribe" | b"unsubscribe" | b"punsubscribe"
        | b"sunsubscribe") => match string(rest) {
            Some((channel, rest)) if line(rest).is_some() => {
                ReplyOrMessage::Subscription { word, channel }
            }
            _ => ReplyOrMessage::Incomplete,
        },
        b"message" | b"pmessage" | b"smessage" => ReplyOrMessage::Push,
        _ if is_push => ReplyOrMessage::Push,
        _ => ReplyOrMessage::Reply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLIES: &[&[u8]] = &[
        b"+OK\r\n",
        b"-ERR no\r\n",
        b":1\r\n",
        b"$-1\r\n",
        b"$0\r\n\r\n",
        b"$5\r\na\r\nb\n\r\n",
        b"*-1\r\n",
        b"*0\r\n",
        b"*2\r\n*1\r\n$1\r\na\r\n:1\r\n",
        b"%2\r\n+a\r\n:1\r\n+b\r\n*2\r\n_\r\n#t\r\n",
        b"|1\r\n+ttl\r\n:5\r\n$1\r\na\r\n",
        b"~1\r\n,1.5\r\n",
        b"=5\r\ntxt:a\r\n",
        b">2\r\n+invalidate\r\n_\r\n",
        b"(123456789012345678901234567890\r\n",
    ];

    #[test]
    fn replies_are_counted_however_they_are_split() {
        let all = REPLIES.concat();
        for piece in 1..=all.len() {
            let (mut replies, mut ends, mut held, mut at) =
                (ReplyScanner::default(), Vec::new(), Vec::new(), 0);
            for piece in all.chunks(piece) {
                held.extend_from_slice(piece);
                let mut from = 0;
                while from < held.len() {
                    let (taken, is_whole) =
                        replies.advance(&held[from..]).expect("they are replies");
                    from += taken;
                    if is_whole {
                        ends.push(at + from);
                    } else {
                        break;
                    }
                }
                held.drain(..from);
                at += from;
            }
            let mut end = 0;
            let expected: Vec<usize> = REPLIES
                .iter()
                .map(|reply| {
                    end += reply.len();
                    end
                })
                .collect();
            assert_eq!(ends, expected, "in pieces of {piece}");
            assert!(replies.is_between_replies() && held.is_empty());
        }
    }

    #[test]
    fn an_invalid_reply_is_an_error() {
        for bytes in [&b"HTTP/1.1 400\r\n"[..], b"\r\n", b"$a\r\n", b"*99999999999\r\n"] {
            assert_eq!(ReplyScanner::default().advance(bytes), Err(InvalidReply));
        }
    }

    #[test]
    fn refusals_are_distinguished_from_other_errors() {
        let read_only = "READONLY You can't write against a read only replica";
        for (error, expected) in [
            (format!("-{read_only}.\r\n"), Some(ServerRefusal::NotMaster)),
            (format!("-{read_only}. script: ad06, on @user_script:1.\r\n"), Some(ServerRefusal::NotMaster)),
            (
                format!("-EXECABORT Transaction discarded because of: {read_only}.\r\n"),
                Some(ServerRefusal::NotMaster),
            ),
            (
                "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n".into(),
                Some(ServerRefusal::NotMaster),
            ),
            ("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n".into(), None),
            ("-LOADING Redis is loading the dataset in memory\r\n".into(), Some(ServerRefusal::NotReady)),
            ("-ERR max number of clients reached\r\n".into(), Some(ServerRefusal::TooManyClients)),
            ("-EXECABORT Transaction discarded because of previous errors.\r\n".into(), None),
            ("-READONLY of my own\r\n".into(), None),
            ("-MISCONF Redis is configured to save\r\n".into(), None),
            ("+OK\r\n".into(), None),
            ("-REDIRECT 10.0.0.2:6379\r\n".into(), Some(ServerRefusal::NotMaster)),
            ("-REDIRECT to the shop at 8:30\r\n".into(), None),
        ] {
            assert_eq!(refusal(error.as_bytes()), expected, "{error}");
        }
    }

    #[test]
    fn a_refused_script_is_found_among_the_results_of_a_transaction() {
        let refused = "-READONLY You can't write against a read only replica. script: ad06.\r\n";
        assert!(has_refusal(format!("*2\r\n:1\r\n{refused}").as_bytes()));
        // A stored value is not a refusal, even if it contains the same text.
        assert!(!has_refusal(
            format!("*1\r\n${}\r\n\r\n{refused}\r\n", refused.len() + 2).as_bytes()
        ));
        assert!(!has_refusal(b"*1\r\n-ERR no\r\n"));
        assert!(!has_refusal(b"*-1\r\n"));
    }

    #[test]
    fn pushed_messages_are_distinguished_from_replies() {
        let subscription = |word, channel| ReplyOrMessage::Subscription { word, channel };
        for (frame, expected) in [
            (&b"*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nb\r\n"[..], ReplyOrMessage::Push),
            (
                b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n",
                subscription(&b"subscribe"[..], Some(&b"a"[..])),
            ),
            (b">3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n", subscription(b"unsubscribe", None)),
            (b">3\r\n$11\r\nunsubscribe\r\n_\r\n:0\r\n", subscription(b"unsubscribe", None)),
            (b">2\r\n$10\r\ninvalidate\r\n_\r\n", ReplyOrMessage::Push),
            (b"*2\r\n$4\r\npong\r\n$0\r\n\r\n", ReplyOrMessage::Reply),
            (b"*3\r\n$9\r\nsubscri", ReplyOrMessage::Incomplete),
            (b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1", ReplyOrMessage::Incomplete),
            (b"*3", ReplyOrMessage::Incomplete),
            (b"*1\r\n:1\r\n", ReplyOrMessage::Reply),
            (b"*0\r\n", ReplyOrMessage::Reply),
        ] {
            assert_eq!(reply_or_message(frame), expected, "{}", String::from_utf8_lossy(frame));
        }
    }
}
