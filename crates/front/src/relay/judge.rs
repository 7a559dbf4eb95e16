//! What a frame of the server is to the client: an answer, a message, or the refusal of something that is asked again elsewhere.

use memchr::{memchr, memmem};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Event, Relay};
use crate::command::Kind;
use crate::replies::{Refusal, Replies, Told, has_refusal, refusal, told};
use crate::requests::Reply;
use crate::words::words;

/// What a frame of the server is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Frame {
    /// It answers the next request like this.
    Answer { reply: Reply, is_error: bool },
    /// One of several confirmations that answer a request.
    Confirmation { is_last: bool },
    /// It answers nothing.
    #[default]
    Push,
    /// It answers a request that is asked again elsewhere.
    Refused,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    /// What the frame is that begins here; `None` while too little of it is there.
    pub(super) fn judge(&mut self, frame: &[u8]) -> Result<Option<Frame>, Event> {
        let is_error = frame[0] == b'-';
        if is_error {
            let Some(end) = memchr(b'\n', frame) else { return Ok(None) };
            let refusal = refusal(&frame[..end]);
            let is_answer = self.is_for_reads && refusal == Some(Refusal::NotMaster);
            if let Some(refusal) = refusal.filter(|_| !is_answer) {
                self.note_refusal(refusal);
            }
        }
        let head = self.requests.head();
        let kind = head.map(|head| head.kind);
        let changes_subscriptions = matches!(kind, Some(Kind::Subscribe | Kind::Unsubscribe));
        let may_be_told = changes_subscriptions || self.session.is_subscribed();
        if frame[0] == b'>' || frame[0] == b'*' && may_be_told {
            match told(frame) {
                Told::More => return Ok(None),
                Told::Push => return Ok(Some(Frame::Push)),
                Told::Subscription { word, channel } if self.refused.is_none() => {
                    return Ok(Some(self.confirm(word, channel)));
                }
                Told::Subscription { .. } | Told::Reply => {}
            }
        }
        if kind == Some(Kind::Exec) && !self.is_for_reads && is_whole(frame) && has_refusal(frame) {
            self.note_refusal(Refusal::NotMaster);
        }
        if self.refused.is_some() {
            return self.skip(frame).map(Some);
        }
        let reply = head.map_or(Reply::Servers, |head| head.reply);
        Ok(Some(Frame::Answer { reply, is_error }))
    }

    /// Nothing more is sent to this server.
    fn note_refusal(&mut self, refusal: Refusal) {
        let none_read = refusal == Refusal::TurnedAway;
        self.refused.get_or_insert(if none_read { usize::MAX } else { 0 });
        self.refused_now = Some(refusal);
        self.is_unsure &= refusal != Refusal::NotMaster;
    }

    /// A subscription began or ended.
    fn confirm(&mut self, word: &[u8], channel: Option<&[u8]>) -> Frame {
        let asked = words(self.requests.head_bytes());
        let name = asked.as_ref().and_then(|words| words.first().copied()).unwrap_or_default();
        // Servers end subscriptions also by themselves.
        if !name.eq_ignore_ascii_case(word) {
            self.session.subscription(word, channel.unwrap_or_default());
            return Frame::Push;
        }
        let expected = match asked.map_or(0, |words| words.len() - 1) {
            0 => self.confirmed + self.session.subscriptions_of(word).max(1),
            channels => channels,
        };
        if let Some(channel) = channel {
            self.session.subscription(word, channel);
        }
        self.confirmed += 1;
        Frame::Confirmation { is_last: self.confirmed >= expected }
    }

    /// The server answers a request after it refused one: both are asked again elsewhere, in their order.
    fn skip(&mut self, frame: &[u8]) -> Result<Frame, Event> {
        let refused = self.refused.unwrap_or_default();
        let Some((index, entry)) = self.requests.in_flight(refused) else {
            return Ok(Frame::Refused);
        };
        self.refused = Some(index + 1);
        if entry.kind.is_repeatable() || frame.starts_with(b"+QUEUED") || did_nothing(frame) {
            return Ok(Frame::Refused);
        }
        if !matches!(entry.kind, Kind::Script | Kind::Exec) {
            // It is a master again, and what it refused cannot be done before this any more.
            return Err(Event::Over);
        }
        // On a replica a message reaches the wrong clients, and neither of the others can write.
        self.is_unsure |= self.refused_now != Some(Refusal::NotMaster);
        Ok(Frame::Refused)
    }
}

/// Whether an answer says that nothing was executed.
fn did_nothing(answer: &[u8]) -> bool {
    let beginning = &answer[..answer.len().min(512)];
    let has = |text: &[u8]| memmem::find(beginning, text).is_some();
    let is_of_script = has(b"script:") || has(b"running script");
    answer[0] == b'-' && (!is_of_script || refusal(answer).is_some())
}

fn is_whole(frame: &[u8]) -> bool {
    matches!(Replies::default().take(frame), Ok((_, true)))
}
