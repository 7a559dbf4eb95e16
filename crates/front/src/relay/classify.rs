//! Classifies the frames of a server: a reply, a message, or the refusal of a request that another server will get.

use memchr::{memchr, memmem};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{QueuedSettings, Relay, RelayEvent};
use crate::command::CommandClass;
use crate::replies::{
    ReplyOrMessage, ReplyScanner, ServerRefusal, has_refusal, refusal, reply_or_message,
};
use crate::requests::{Entry, OwedReply};
use crate::words::{line, name_and_argument_count};

/// The kind of a frame from the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// The reply to the oldest unanswered request. An aborted transaction counts as an error.
    Answer { reply: OwedReply, is_error: bool },
    /// One of several confirmations that answer a request.
    Confirmation { is_last: bool },
    /// A message that is not the reply to a request.
    #[default]
    Push,
    /// The reply to a request that will be sent again to another server.
    Refused,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    /// Classifies the frame at the start of `frame`; `None` if more bytes are needed.
    pub(super) fn classify_frame(&mut self, frame: &[u8]) -> Result<Option<FrameKind>, RelayEvent> {
        let is_error = frame[0] == b'-';
        if is_error {
            let Some(end) = memchr(b'\n', frame) else { return Ok(None) };
            let refusal = refusal(&frame[..end]);
            let is_answer =
                self.forwards_write_refusals && refusal == Some(ServerRefusal::NotMaster);
            if let Some(refusal) = refusal.filter(|_| !is_answer) {
                self.note_refusal(refusal);
                if frame.starts_with(b"-UNBLOCKED ") {
                    // The server closes the connection, and never runs the requests behind the one that blocked.
                    self.refused_until = Some(usize::MAX);
                }
            }
        }
        let head = self.requests.head();
        let kind = head.map(|head| head.kind);
        let changes_subscriptions =
            matches!(kind, Some(CommandClass::Subscribe | CommandClass::Unsubscribe));
        let may_be_message = changes_subscriptions || self.session.is_subscribed();
        if frame[0] == b'>' || frame[0] == b'*' && may_be_message && !self.session.is_resp3() {
            match reply_or_message(frame) {
                ReplyOrMessage::Incomplete => return Ok(None),
                ReplyOrMessage::Push => return Ok(Some(FrameKind::Push)),
                ReplyOrMessage::Subscription { word, channel } if self.refused_until.is_none() => {
                    return Ok(Some(self.confirm(word, channel)));
                }
                ReplyOrMessage::Subscription { .. } | ReplyOrMessage::Reply => {}
            }
        }
        if kind == Some(CommandClass::Exec)
            && !self.forwards_write_refusals
            && is_complete(frame)
            && has_refusal(frame)
        {
            self.note_refusal(ServerRefusal::NotMaster);
        }
        if self.refused_until.is_some() {
            // Other replies may follow in `frame`, and a frame without a complete line is classified again.
            return line(frame).map(|(first, _)| self.skip_refused(first)).transpose();
        }
        let reply = head.map_or(OwedReply::FromServer, |head| head.reply);
        // After a change of a watched key, no request of the transaction was executed.
        let is_aborted = kind == Some(CommandClass::Exec)
            && match frame {
                [b'*'] => return Ok(None),
                [b'*', b'-', ..] | [b'_', ..] => true,
                _ => reply != OwedReply::FromServer,
            };
        let is_error = is_error || is_aborted;
        if kind == Some(CommandClass::Exec) && !is_error {
            self.queued_settings = QueuedSettings::of(&self.requests);
        }
        Ok(Some(FrameKind::Answer { reply, is_error }))
    }

    /// Completes the oldest unanswered request.
    pub(super) fn complete_request(&mut self, is_error: bool) -> Result<(), RelayEvent> {
        let Some(head) = self.requests.head() else {
            // An unsolicited reply reports an error, and the server closes the connection after it.
            self.is_closing = true;
            return Ok(());
        };
        let Entry { kind, is_queued, .. } = head;
        if kind == CommandClass::Quit {
            self.is_closing = true;
        } else if kind == CommandClass::Reset && !is_error {
            self.session.reset();
        } else if kind == CommandClass::Setting && !is_queued && !is_error {
            self.session.record_setting(self.requests.head_bytes());
        } else if let Some(settings) = self.queued_settings.take() {
            settings.accepted().for_each(|request| self.session.record_setting(&request));
        }
        self.requests.mark_answered(is_error);
        // A replica accepts the `MULTI` of a replayed transaction again and again, and refuses the rest.
        self.has_progress |=
            head.reply != OwedReply::AlreadyGiven || self.requests.are_all_answered();
        if self.requests.is_empty() {
            self.reservation.try_resize_if_large(0);
        }
        if self.blocked_since.is_some() {
            self.blocked_since = None;
            self.update_blocked_since();
        }
        self.stop_tracing_if_needed()
    }

    /// Records a refusal. This server gets no more requests.
    fn note_refusal(&mut self, refusal: ServerRefusal) {
        let none_read = refusal == ServerRefusal::TooManyClients;
        self.refused_until.get_or_insert(if none_read { usize::MAX } else { 0 });
        self.last_refusal = Some(refusal);
        self.may_have_executed &= refusal != ServerRefusal::NotMaster;
    }

    /// Handles the confirmation that a subscription began or ended.
    fn confirm(&mut self, word: &[u8], channel: Option<&[u8]>) -> FrameKind {
        let (name, channels) =
            name_and_argument_count(self.requests.head_bytes()).unwrap_or_default();
        // A server can also end a subscription without a request.
        if !name.eq_ignore_ascii_case(word) {
            self.session.record_subscription(word, channel.unwrap_or_default());
            return FrameKind::Push;
        }
        if self.confirmations_left == 0 {
            self.confirmations_left = match channels {
                0 => self.session.subscription_count(word).max(1),
                channels => channels,
            };
        }
        if let Some(channel) = channel {
            self.session.record_subscription(word, channel);
        }
        self.confirmations_left -= 1;
        FrameKind::Confirmation { is_last: self.confirmations_left == 0 }
    }

    /// Drops a refusal or a reply that follows one. These requests are sent to the next server in their original order.
    /// `line` is the first line of the frame.
    fn skip_refused(&mut self, line: &[u8]) -> Result<FrameKind, RelayEvent> {
        let refused = self.refused_until.unwrap_or_default();
        let Some((index, entry)) = self.requests.next_for_server(refused) else {
            return Ok(FrameKind::Refused);
        };
        self.refused_until = Some(index + 1);
        let is_harmless = entry.kind.is_repeatable() || entry.kind == CommandClass::ScriptCache;
        if is_harmless || line.starts_with(b"+QUEUED") || is_not_executed(line) {
            return Ok(FrameKind::Refused);
        }
        if !matches!(entry.kind, CommandClass::Script | CommandClass::Exec) {
            // The server is a master again and executed this request, so the refused ones can no longer run before it.
            return Err(RelayEvent::Finished);
        }
        // On a replica, a published message reaches the wrong clients, and scripts and transactions cannot write.
        self.may_have_executed |= self.last_refusal != Some(ServerRefusal::NotMaster);
        Ok(FrameKind::Refused)
    }
}

/// Whether the first line of an answer says that nothing was executed.
fn is_not_executed(line: &[u8]) -> bool {
    let has = |text: &[u8]| memmem::find(line, text).is_some();
    let is_of_script = has(b"script:") || has(b"running script");
    line.starts_with(b"-") && (!is_of_script || refusal(line).is_some())
}

fn is_complete(frame: &[u8]) -> bool {
    matches!(ReplyScanner::default().advance(frame), Ok((_, true)))
}
