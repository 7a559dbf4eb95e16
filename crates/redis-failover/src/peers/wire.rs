//! The bytes of the handshake, and of the frames after it.
//!
//! The first eight bytes of the first two messages and the version after them keep their position in every version, so that
//! a node of another version can be distinguished from an unrelated program.

use bytes::{Buf as _, BufMut as _, BytesMut};

use super::Lane;
use super::encryption::Key;

/// What every first message begins with.
const MAGIC: &[u8; 8] = b"rf-node\n";
/// The only version of the protocol so far.
pub(super) const VERSION: u16 = 1;
/// Length of the random number of each side.
pub(super) const NONCE_BYTES: usize = 32;

/// The nonce prefix of a caller that supports encryption. Earlier releases treat it as random bytes.
const ENCRYPTS: &[u8; 8] = b"encrypts";

const HELLO: u8 = 1;
const WELCOME: u8 = 2;
const REFUSED: u8 = 3;
const INVITATION: u8 = 4;

/// The first message of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    pub(super) lane: Lane,
    pub(super) has_secret: bool,
    pub(super) nonce: [u8; NONCE_BYTES],
    /// The address that the caller asks for.
    pub(super) to: String,
    /// The address that the caller says it has.
    pub(super) from: String,
}

/// The reply to the first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HelloReply {
    /// The connection is open; with a secret, once both have proved that they have it.
    Welcome { has_secret: bool, nonce: [u8; NONCE_BYTES] },
    /// Both have a secret and can encrypt, and this is the first key. Sent only to a caller that offered encryption.
    Invitation(Key),
    /// The connection is refused and will be closed.
    Refused(HandshakeRefusal),
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeRefusal {
    /// The called node has a secret and the caller has none.
    NoSecret,
    /// The called node has no secret and the caller has one.
    UnexpectedSecret,
    /// The nodes have different secrets.
    WrongSecret,
    /// The called node is not the one that the caller asks for.
    WrongNode,
    /// The node has called itself.
    Itself,
    /// The called node has reached its connection limit.
    Full,
    /// The called node uses another protocol version, which the message contains.
    Version,
}

/// Why the received bytes are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidMessage {
    /// No node of this program sends that.
    Stranger,
    /// A node of a version that this one does not know.
    Version(u16),
}

impl Greeting {
    /// Marks the nonce to show that this caller supports encryption.
    pub(super) fn offer_encryption(&mut self) {
        self.nonce[..ENCRYPTS.len()].copy_from_slice(ENCRYPTS);
    }

    /// Whether the caller offers encryption. Every caller that supports it and has a secret does.
    pub(super) fn offers_encryption(&self) -> bool {
        self.has_secret && self.nonce.starts_with(ENCRYPTS)
    }

    pub(super) fn encode(&self) -> BytesMut {
        let mut out = begin(HELLO);
        out.put_u8(match self.lane {
            Lane::Raft => 0,
            Lane::NodeCalls => 1,
        });
        out.put_u8(self.has_secret.into());
        out.put_slice(&self.nonce);
        for text in [&self.to, &self.from] {
            // An address is below 300 bytes.
            out.put_u16(u16::try_from(text.len()).unwrap_or(u16::MAX));
            out.put_slice(text.as_bytes());
        }
        out
    }

    pub(super) fn decode(mut input: &[u8]) -> Result<Self, InvalidMessage> {
        let input = &mut input;
        if take_kind(input)? != HELLO {
            return Err(InvalidMessage::Stranger);
        }
        let lane = match take_u8(input)? {
            0 => Lane::Raft,
            1 => Lane::NodeCalls,
            _ => return Err(InvalidMessage::Stranger),
        };
        let hello = Self {
            lane,
            has_secret: take_bool(input)?,
            nonce: take_bytes(input)?,
            to: take_text(input)?,
            from: take_text(input)?,
        };
        expect_end(input)?;
        Ok(hello)
    }
}

impl HelloReply {
    pub(super) fn encode(&self) -> BytesMut {
        match self {
            Self::Welcome { has_secret, nonce } => {
                let mut out = begin(WELCOME);
                out.put_u8((*has_secret).into());
                out.put_slice(nonce);
                out
            }
            Self::Invitation(key) => {
                let mut out = begin(INVITATION);
                out.put_slice(key);
                out
            }
            Self::Refused(refusal) => {
                let mut out = begin(REFUSED);
                out.put_u8(match refusal {
                    HandshakeRefusal::NoSecret => 0,
                    HandshakeRefusal::UnexpectedSecret => 1,
                    HandshakeRefusal::WrongSecret => 2,
                    HandshakeRefusal::WrongNode => 3,
                    HandshakeRefusal::Full => 4,
                    HandshakeRefusal::Version => 5,
                    HandshakeRefusal::Itself => 6,
                });
                out
            }
        }
    }

    pub(super) fn decode(mut input: &[u8]) -> Result<Self, InvalidMessage> {
        let input = &mut input;
        let reply = match take_kind(input)? {
            WELCOME => Self::Welcome { has_secret: take_bool(input)?, nonce: take_bytes(input)? },
            INVITATION => Self::Invitation(take_bytes(input)?),
            REFUSED => Self::Refused(match take_u8(input)? {
                0 => HandshakeRefusal::NoSecret,
                1 => HandshakeRefusal::UnexpectedSecret,
                2 => HandshakeRefusal::WrongSecret,
                3 => HandshakeRefusal::WrongNode,
                4 => HandshakeRefusal::Full,
                5 => HandshakeRefusal::Version,
                6 => HandshakeRefusal::Itself,
                _ => return Err(InvalidMessage::Stranger),
            }),
            _ => return Err(InvalidMessage::Stranger),
        };
        expect_end(input)?;
        Ok(reply)
    }
}

fn begin(kind: u8) -> BytesMut {
    let mut out = BytesMut::with_capacity(128);
    out.put_slice(MAGIC);
    out.put_u16(VERSION);
    out.put_u8(kind);
    out
}

fn take_kind(input: &mut &[u8]) -> Result<u8, InvalidMessage> {
    if !input.starts_with(MAGIC) {
        return Err(InvalidMessage::Stranger);
    }
    input.advance(MAGIC.len());
    match input.try_get_u16() {
        Ok(VERSION) => take_u8(input),
        Ok(version) => Err(InvalidMessage::Version(version)),
        Err(_) => Err(InvalidMessage::Stranger),
    }
}

fn take_u8(input: &mut &[u8]) -> Result<u8, InvalidMessage> {
    input.try_get_u8().map_err(|_| InvalidMessage::Stranger)
}

fn take_bool(input: &mut &[u8]) -> Result<bool, InvalidMessage> {
    match take_u8(input)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(InvalidMessage::Stranger),
    }
}

fn take_bytes<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], InvalidMessage> {
    let mut bytes = [0; N];
    input.try_copy_to_slice(&mut bytes).map_err(|_| InvalidMessage::Stranger)?;
    Ok(bytes)
}

fn take_text(input: &mut &[u8]) -> Result<String, InvalidMessage> {
    let length = usize::from(input.try_get_u16().map_err(|_| InvalidMessage::Stranger)?);
    let (text, rest) = input.split_at_checked(length).ok_or(InvalidMessage::Stranger)?;
    *input = rest;
    std::str::from_utf8(text).map(str::to_owned).map_err(|_| InvalidMessage::Stranger)
}

fn expect_end(input: &[u8]) -> Result<(), InvalidMessage> {
    if input.is_empty() { Ok(()) } else { Err(InvalidMessage::Stranger) }
}

/// The outcome of a call that reached the other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallStatus {
    /// The body is the answer.
    Answered,
    /// The node has too many pending calls on this connection, and dropped this call.
    Busy,
    /// The call was executed, but its answer is too long to send.
    TooLong,
}

/// A call: its number and its body.
pub(super) fn call(number: u64, body: &[u8]) -> BytesMut {
    let mut out = BytesMut::with_capacity(body.len() + super::FRAME_EXTRA_BYTES_MAX);
    out.put_u64(number);
    out.put_slice(body);
    out
}

/// The number of a call, and its body.
pub(super) fn take_call(mut frame: BytesMut) -> Option<(u64, Vec<u8>)> {
    let number = frame.try_get_u64().ok()?;
    Some((number, frame.into()))
}

/// An answer: the number of its call, the status, and the body.
pub(super) fn answer(number: u64, status: CallStatus, body: &[u8]) -> BytesMut {
    let mut out = BytesMut::with_capacity(body.len() + super::FRAME_EXTRA_BYTES_MAX);
    out.put_u64(number);
    out.put_u8(match status {
        CallStatus::Answered => 0,
        CallStatus::Busy => 1,
        CallStatus::TooLong => 2,
    });
    out.put_slice(body);
    out
}

/// The number of the call that is answered, the status, and the body.
pub(super) fn take_answer(mut frame: BytesMut) -> Option<(u64, CallStatus, Vec<u8>)> {
    let number = frame.try_get_u64().ok()?;
    let status = match frame.try_get_u8().ok()? {
        0 => CallStatus::Answered,
        1 => CallStatus::Busy,
        2 => CallStatus::TooLong,
        _ => return None,
    };
    Some((number, status, frame.into()))
}

/// Reads any bytes as each kind of frame. A message that is decoded must encode to the same bytes.
#[cfg(any(test, fuzzing))]
pub(crate) fn check(input: &[u8]) {
    if let Ok(message) = Greeting::decode(input) {
        assert_eq!(message.encode(), input);
    }
    if let Ok(message) = HelloReply::decode(input) {
        assert_eq!(message.encode(), input);
    }
    let _ = take_call(BytesMut::from(input));
    let _ = take_answer(BytesMut::from(input));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::encryption::KEY_BYTES;

    fn hello() -> Greeting {
        Greeting {
            lane: Lane::NodeCalls,
            has_secret: true,
            nonce: [7; NONCE_BYTES],
            to: "node-b:12000".to_owned(),
            from: "[::1]:12000".to_owned(),
        }
    }

    #[test]
    fn messages_are_read_as_they_were_written() {
        assert_eq!(Greeting::decode(&hello().encode()), Ok(hello()));
        let other = Greeting { lane: Lane::Raft, has_secret: false, ..hello() };
        assert_eq!(Greeting::decode(&other.encode()), Ok(other));
        for reply in [
            HelloReply::Welcome { has_secret: true, nonce: [9; NONCE_BYTES] },
            HelloReply::Welcome { has_secret: false, nonce: [9; NONCE_BYTES] },
            HelloReply::Invitation([5; KEY_BYTES]),
            HelloReply::Refused(HandshakeRefusal::NoSecret),
            HelloReply::Refused(HandshakeRefusal::UnexpectedSecret),
            HelloReply::Refused(HandshakeRefusal::WrongSecret),
            HelloReply::Refused(HandshakeRefusal::WrongNode),
            HelloReply::Refused(HandshakeRefusal::Full),
            HelloReply::Refused(HandshakeRefusal::Version),
            HelloReply::Refused(HandshakeRefusal::Itself),
        ] {
            assert_eq!(HelloReply::decode(&reply.encode()), Ok(reply));
        }
        assert_eq!(take_call(call(5, b"body")), Some((5, b"body".to_vec())));
        for status in [CallStatus::Answered, CallStatus::Busy, CallStatus::TooLong] {
            let taken = take_answer(answer(u64::MAX, status, b"body"));
            assert_eq!(taken, Some((u64::MAX, status, b"body".to_vec())));
        }
    }

    #[test]
    fn the_encoding_matches_that_of_earlier_releases() {
        let hello = Greeting { lane: Lane::Raft, ..hello() }.encode();
        let expected = [
            &b"rf-node\n\0\x01\x01\0\x01"[..],
            &[7; NONCE_BYTES],
            b"\0\x0cnode-b:12000\0\x0b[::1]:12000",
        ];
        assert_eq!(hello[..], expected.concat());
        let welcome = HelloReply::Welcome { has_secret: true, nonce: [9; NONCE_BYTES] }.encode();
        let expected = [&b"rf-node\n\0\x01\x02\x01"[..], &[9; NONCE_BYTES]];
        assert_eq!(welcome[..], expected.concat());
        assert_eq!(
            HelloReply::Refused(HandshakeRefusal::Full).encode()[..],
            b"rf-node\n\0\x01\x03\x04"[..]
        );
    }

    #[test]
    fn invalid_messages_are_refused() {
        let (hello, welcome) =
            (hello().encode(), HelloReply::Refused(HandshakeRefusal::Full).encode());
        for length in 0..hello.len() {
            assert_eq!(
                Greeting::decode(&hello[..length]),
                Err(InvalidMessage::Stranger),
                "{length}"
            );
        }
        for length in 0..welcome.len() {
            assert_eq!(
                HelloReply::decode(&welcome[..length]),
                Err(InvalidMessage::Stranger),
                "{length}"
            );
        }
        let longer = [&hello[..], b"x"].concat();
        assert_eq!(Greeting::decode(&longer), Err(InvalidMessage::Stranger));
        assert_eq!(
            Greeting::decode(&welcome),
            Err(InvalidMessage::Stranger),
            "one is not the other"
        );
        assert_eq!(HelloReply::decode(&hello), Err(InvalidMessage::Stranger));
        assert_eq!(Greeting::decode(b"GET / HTTP/1.1\r\n\r\n"), Err(InvalidMessage::Stranger));
        let mut newer = hello;
        newer[9] = 2;
        assert_eq!(Greeting::decode(&newer), Err(InvalidMessage::Version(2)));
        assert_eq!(take_call(BytesMut::from(&[0; 7][..])), None);
        assert_eq!(take_answer(BytesMut::from(&[0; 8][..])), None);
        assert_eq!(take_answer(BytesMut::from(&[9; 9][..])), None);
    }

    #[test]
    fn damaged_messages_are_read_or_refused() {
        let (hello, nonce) = (hello().encode(), [7; NONCE_BYTES]);
        let welcome = HelloReply::Welcome { has_secret: true, nonce }.encode();
        let refused = HelloReply::Refused(HandshakeRefusal::Full).encode();
        let invitation = HelloReply::Invitation([5; KEY_BYTES]).encode();
        for input in crate::damage::damaged(&[&hello, &welcome, &refused, &invitation]) {
            check(&input);
        }
    }

    proptest::proptest! {
        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>, at in 0..120_usize, byte: u8) {
            let _ = Greeting::decode(&bytes);
            let _ = HelloReply::decode(&bytes);
            let _ = take_answer(BytesMut::from(&bytes[..]));
            let mut altered = hello().encode();
            if let Some(place) = altered.get_mut(at) {
                *place = byte;
            }
            let _ = Greeting::decode(&altered);
        }
    }
}
