//! How frames are protected in transit, and how nodes of earlier releases prove that they have the secret.
//!
//! The number of a frame is not sent but counted, so a frame that is dropped, replayed or reordered fails verification. With
//! earlier releases everything is derived from the two messages that open a connection, which have a fresh random number of
//! each side: a proof is valid for one connection, and so is the key of its frames.

use std::sync::Arc;

use bytes::BytesMut;
use hmac::{Hmac, KeyInit as _, Mac as _};
use secrecy::{ExposeSecret as _, SecretString};
use sha2::Sha256;
use snow::StatelessTransportState;

type HmacSha256 = Hmac<Sha256>;

/// Length of a proof.
pub(super) const PROOF_BYTES: usize = 32;
/// Length of the authentication tag at the end of a sealed frame.
pub(super) const SEAL_BYTES: usize = 32;
/// Length of the authentication tag at the end of each encrypted piece.
pub(super) const TAG_BYTES: usize = 16;
/// Longest piece that is encrypted at once, with its tag.
pub(super) const PIECE_BYTES_MAX: usize = 65_535;

/// A proof of knowing the secret.
pub(super) type Proof = [u8; PROOF_BYTES];

/// Which of the two sides of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// Opened the connection.
    Caller,
    /// Accepted it.
    Answerer,
}

/// What both sides know of a connection after its first two messages.
#[derive(Clone, Copy)]
pub(super) struct Transcript<'a> {
    pub(super) secret: &'a SecretString,
    pub(super) hello: &'a [u8],
    pub(super) welcome: &'a [u8],
}

impl Transcript<'_> {
    /// What this side sends to prove that it has the secret.
    pub(super) fn proof(self, of: Side) -> Proof {
        self.derive(match of {
            Side::Caller => b"proof of the caller",
            Side::Answerer => b"proof of the answerer",
        })
        .finalize()
        .into_bytes()
        .into()
    }

    /// Whether the other side has the secret; takes the same time for every wrong proof.
    pub(super) fn is_proof(self, of: Side, proof: &[u8]) -> bool {
        self.derive(match of {
            Side::Caller => b"proof of the caller",
            Side::Answerer => b"proof of the answerer",
        })
        .verify_slice(proof)
        .is_ok()
    }

    /// The seal of what this side sends.
    pub(super) fn seal(self, of: Side) -> Seal {
        let key = self.derive(match of {
            Side::Caller => b"frames of the caller",
            Side::Answerer => b"frames of the answerer",
        });
        Seal { protection: Protection::Signed(keyed(&key.finalize().into_bytes())), count: 0 }
    }

    /// Lengths come first, so that no two transcripts have the same bytes.
    fn derive(self, purpose: &[u8]) -> HmacSha256 {
        let mut mac = keyed(self.secret.expose_secret().as_bytes());
        for part in [purpose, self.hello, self.welcome] {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac
    }
}

fn keyed(key: &[u8]) -> HmacSha256 {
    HmacSha256::new_from_slice(key).expect("HMAC takes a key of any length")
}

/// The seals of an open connection.
pub(super) struct Seals {
    pub(super) outgoing: Seal,
    pub(super) incoming: Seal,
}

impl Seals {
    /// Between nodes that have no secret.
    pub(super) fn plain() -> Self {
        Self { outgoing: Seal::plain(), incoming: Seal::plain() }
    }
}

/// Seals the frames of one direction of one connection, or opens them.
#[cfg_attr(test, derive(Clone))]
pub(super) struct Seal {
    protection: Protection,
    /// The number of frames sealed or opened so far.
    count: u64,
}

#[cfg_attr(test, derive(Clone))]
enum Protection {
    /// Nodes without a secret send their frames as they are.
    Plain,
    /// Nodes of earlier releases can only tell whether a frame was altered.
    Signed(HmacSha256),
    /// Frames are authenticated and encrypted.
    Encrypted(Arc<StatelessTransportState>),
}

impl Seal {
    /// Between nodes that have no secret.
    pub(super) fn plain() -> Self {
        Self { protection: Protection::Plain, count: 0 }
    }

    /// Between nodes that agreed on keys.
    pub(super) fn encrypted(by: Arc<StatelessTransportState>) -> Self {
        Self { protection: Protection::Encrypted(by), count: 0 }
    }

    /// Whether others can read the frames.
    pub(super) fn is_unencrypted(&self) -> bool {
        !matches!(self.protection, Protection::Encrypted(_))
    }

    /// Seals a frame that is about to be sent.
    pub(super) fn seal(&mut self, frame: &mut BytesMut) {
        match &self.protection {
            Protection::Plain => {}
            Protection::Signed(key) => {
                let mac = signed(key, self.count, frame).finalize();
                frame.extend_from_slice(&mac.into_bytes());
                self.count += 1;
            }
            Protection::Encrypted(by) => {
                *frame = encrypt(by, &mut self.count, frame)
                    .expect("the pieces are short, and nobody sends 2^64 of them");
            }
        }
    }

    /// Verifies a received frame and removes its seal. `false`: it is not the frame that was sent at this position.
    pub(super) fn open(&mut self, frame: &mut BytesMut) -> bool {
        match &self.protection {
            Protection::Plain => true,
            Protection::Signed(key) => {
                let Some(at) = frame.len().checked_sub(SEAL_BYTES) else {
                    return false;
                };
                let seal = frame.split_off(at);
                let mac = signed(key, self.count, frame);
                self.count += 1;
                mac.verify_slice(&seal).is_ok()
            }
            Protection::Encrypted(by) => match decrypt(by, &mut self.count, frame) {
                Ok(opened) => {
                    *frame = opened;
                    true
                }
                Err(_) => false,
            },
        }
    }
}

fn signed(key: &HmacSha256, number: u64, frame: &[u8]) -> HmacSha256 {
    key.clone().chain_update(number.to_be_bytes()).chain_update(frame)
}

/// Maximum length of an encrypted frame.
pub(super) const fn encrypted_bytes_max(plain_bytes_max: usize) -> usize {
    plain_bytes_max + TAG_BYTES * (plain_bytes_max / (PIECE_BYTES_MAX - TAG_BYTES) + 1)
}

/// Encrypts a frame in pieces, each with a number of its own. The last one is marked, so a truncated or spliced frame fails
/// to decrypt.
fn encrypt(
    by: &StatelessTransportState,
    pieces: &mut u64,
    frame: &[u8],
) -> Result<BytesMut, snow::Error> {
    let mut out = BytesMut::zeroed(encrypted_bytes_max(frame.len()));
    let (mut rest, mut at) = (frame, 0);
    loop {
        let piece;
        (piece, rest) = rest.split_at(rest.len().min(PIECE_BYTES_MAX - TAG_BYTES));
        let is_last = [rest.is_empty().into()];
        at += by.write_message_with_additional_data(*pieces, &is_last, piece, &mut out[at..])?;
        *pieces += 1;
        if rest.is_empty() {
            out.truncate(at);
            return Ok(out);
        }
    }
}

/// Decrypts a frame. Fails unless it is the frame that was sent at this position in the stream.
fn decrypt(
    by: &StatelessTransportState,
    pieces: &mut u64,
    frame: &[u8],
) -> Result<BytesMut, snow::Error> {
    let mut out = BytesMut::zeroed(frame.len());
    let (mut rest, mut at) = (frame, 0);
    loop {
        let piece;
        (piece, rest) = rest.split_at(rest.len().min(PIECE_BYTES_MAX));
        let is_last = [rest.is_empty().into()];
        at += by.read_message_with_additional_data(*pieces, &is_last, piece, &mut out[at..])?;
        *pieces += 1;
        if rest.is_empty() {
            out.truncate(at);
            return Ok(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transcript(secret: &SecretString) -> Transcript<'_> {
        Transcript { secret, hello: b"hello", welcome: b"welcome" }
    }

    #[test]
    fn a_proof_is_valid_for_one_side_one_secret_and_one_connection() {
        let (secret, other) = (SecretString::from("a secret"), SecretString::from("another"));
        let of = transcript(&secret);
        let proof = of.proof(Side::Caller);
        assert!(of.is_proof(Side::Caller, &proof));
        assert!(!of.is_proof(Side::Answerer, &proof), "it cannot be sent back");
        assert!(!transcript(&other).is_proof(Side::Caller, &proof));
        assert!(!Transcript { welcome: b"w2", ..of }.is_proof(Side::Caller, &proof));
        let moved = Transcript { hello: b"hellow", welcome: b"elcome", ..of };
        assert!(!moved.is_proof(Side::Caller, &proof), "lengths count");
        assert!(!of.is_proof(Side::Caller, &proof[1..]));
        assert!(!of.is_proof(Side::Caller, b""));
    }

    #[test]
    fn proofs_and_seals_match_those_of_earlier_releases() {
        let secret = SecretString::from("a secret");
        let of = transcript(&secret);
        assert_eq!(of.proof(Side::Caller)[..8], [0x6f, 0xdc, 0xae, 0x29, 0x99, 0xed, 0x30, 0x09]);
        let mut frame = BytesMut::from(&b"first"[..]);
        of.seal(Side::Caller).seal(&mut frame);
        assert_eq!(frame[5..13], [0xa0, 0x57, 0x4d, 0x25, 0x9a, 0xc4, 0x78, 0xe7]);
    }

    #[test]
    fn a_frame_is_accepted_only_once_in_order_and_unaltered() {
        let secret = SecretString::from("a secret");
        let of = transcript(&secret);
        let mut sender = of.seal(Side::Caller);
        let mut sealed = |text: &[u8]| {
            let mut frame = BytesMut::from(text);
            sender.seal(&mut frame);
            frame
        };
        let (first, second) = (sealed(b"first"), sealed(b"second"));

        let mut receiver = of.seal(Side::Caller);
        let mut frame = first.clone();
        assert!(receiver.open(&mut frame));
        assert_eq!(&frame[..], b"first");
        assert!(!receiver.open(&mut first.clone()), "repeated");

        assert!(!of.seal(Side::Caller).open(&mut second.clone()), "one was left out");
        assert!(!of.seal(Side::Answerer).open(&mut first.clone()), "sent back");
        for at in 0..first.len() {
            let mut altered = first.clone();
            altered[at] ^= 1;
            assert!(!of.seal(Side::Caller).open(&mut altered), "byte {at}");
        }
        assert!(!of.seal(Side::Caller).open(&mut BytesMut::new()), "too short");
    }
}
