//! Encryption between two nodes that have the same secret: the Noise protocol, by the crate `snow`.
//!
//! The called node first sends only a fresh public key, so that an unauthenticated caller learns nothing that depends on the
//! secret. The caller answers with its own key and proves that it has the secret. The proof is encrypted with a value that
//! only these two nodes can compute from their keys, so a recording cannot be used to guess the secret. The proof also
//! covers the first message of the caller, so an attacker in between cannot change that message.

use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use secrecy::{ExposeSecret as _, SecretString};
use sha2::Sha256;
use snow::{Builder, HandshakeState};

use super::seal::{Seal, Seals, Side, TAG_BYTES};

/// The secret comes with the second message, when both keys are known.
const PROTOCOL: &str = "Noise_NNpsk2_25519_ChaChaPoly_BLAKE2s";
const PSK_POSITION: u8 = 2;
/// Length of both messages: a public key, and a tag.
pub(super) const KEY_BYTES: usize = 32 + TAG_BYTES;

/// A message with a public key.
pub(super) type Key = [u8; KEY_BYTES];

/// The node that was called, while it waits for the key of its caller.
pub(super) struct Invitation(HandshakeState);

impl Invitation {
    /// Answers the first message of a caller that can encrypt, with this key.
    pub(super) fn new(secret: &SecretString, hello: &[u8]) -> Result<(Self, Key), snow::Error> {
        let mut state = begin(Side::Answerer, secret, hello)?;
        let mut key = [0; KEY_BYTES];
        state.write_message(&[], &mut key)?;
        Ok((Self(state), key))
    }

    /// Reads the key of the caller. Success proves that the caller has the same secret.
    pub(super) fn accept(mut self, key: &[u8]) -> Result<Seals, snow::Error> {
        self.0.read_message(key, &mut [])?;
        seals(self.0)
    }
}

/// The caller: takes the key of the node that it called, and answers with its own.
pub(super) fn answer_invitation(
    secret: &SecretString,
    hello: &[u8],
    invitation: &Key,
) -> Result<(Key, Seals), snow::Error> {
    let mut state = begin(Side::Caller, secret, hello)?;
    state.read_message(invitation, &mut [])?;
    let mut key = [0; KEY_BYTES];
    state.write_message(&[], &mut key)?;
    Ok((key, seals(state)?))
}

fn begin(side: Side, secret: &SecretString, hello: &[u8]) -> Result<HandshakeState, snow::Error> {
    // This input differs from that of every proof for an earlier release, because those begin with a length.
    let key = Hmac::<Sha256>::new_from_slice(secret.expose_secret().as_bytes())
        .expect("HMAC takes a key of any length")
        .chain_update(b"key of the Noise protocol")
        .finalize()
        .into_bytes()
        .into();
    let builder = Builder::new(PROTOCOL.parse()?).psk(PSK_POSITION, &key)?.prologue(hello)?;
    match side {
        Side::Answerer => builder.build_initiator(),
        Side::Caller => builder.build_responder(),
    }
}

fn seals(state: HandshakeState) -> Result<Seals, snow::Error> {
    let state = Arc::new(state.into_stateless_transport_mode()?);
    Ok(Seals { outgoing: Seal::encrypted(Arc::clone(&state)), incoming: Seal::encrypted(state) })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::peers::seal::{PIECE_BYTES_MAX, encrypted_bytes_max};

    const HELLO: &[u8] = b"hello";

    fn secret(text: &str) -> SecretString {
        SecretString::from(text)
    }

    /// Both sides of a connection: the caller's, and those of the node that it called.
    fn agreed() -> (Seals, Seals) {
        let secret = secret("a secret");
        let (invitation, key) = Invitation::new(&secret, HELLO).expect("there is randomness");
        let (key, caller) = answer_invitation(&secret, HELLO, &key).expect("it is an invitation");
        (caller, invitation.accept(&key).expect("they have the same secret"))
    }

    fn sealed(by: &mut Seal, frame: &[u8]) -> BytesMut {
        let mut frame = BytesMut::from(frame);
        by.seal(&mut frame);
        frame
    }

    fn opened(by: &mut Seal, frame: &[u8]) -> Option<BytesMut> {
        let mut frame = BytesMut::from(frame);
        by.open(&mut frame).then_some(frame)
    }

    #[test]
    fn an_invitation_does_not_reveal_whether_a_guessed_secret_is_right() {
        let (_, key) = Invitation::new(&secret("a secret"), HELLO).expect("there is randomness");
        // It does not show whether a guessed secret is right.
        for guess in ["a secret", "another"] {
            assert!(answer_invitation(&secret(guess), HELLO, &key).is_ok(), "{guess}");
        }
    }

    #[test]
    fn the_key_exchange_needs_the_same_secret_and_the_same_first_message() {
        for (other, hello, agree) in [
            ("a secret", HELLO, true),
            ("another", HELLO, false),
            ("a secret", &b"hellO"[..], false),
        ] {
            let (invitation, key) = Invitation::new(&secret("a secret"), HELLO).expect("a key");
            let agreed = answer_invitation(&secret(other), hello, &key)
                .is_ok_and(|(key, _)| invitation.accept(&key).is_ok());
            assert_eq!(agreed, agree, "{other} {hello:?}");
        }
    }

    #[test]
    fn frames_of_any_length_arrive_and_cannot_be_read() {
        let (mut caller, mut answerer) = agreed();
        let piece = PIECE_BYTES_MAX - TAG_BYTES;
        for length in [0, 1, 100, piece - 1, piece, piece + 1, 2 * piece, 200_000] {
            let frame = vec![b'x'; length];
            let sent = sealed(&mut caller.outgoing, &frame);
            assert!(sent.len() <= encrypted_bytes_max(length), "{length}");
            assert!(!sent.windows(16).any(|part| part == [b'x'; 16]), "{length}");
            assert_eq!(opened(&mut answerer.incoming, &sent).as_deref(), Some(&frame[..]));
            let sent = sealed(&mut answerer.outgoing, &frame);
            assert_eq!(opened(&mut caller.incoming, &sent).as_deref(), Some(&frame[..]));
        }
    }

    #[test]
    fn a_frame_is_accepted_only_once_in_order_and_unaltered() {
        let (mut caller, mut answerer) = agreed();
        let first = sealed(&mut caller.outgoing, b"first");
        let second = sealed(&mut caller.outgoing, b"second");
        for at in 0..first.len() {
            let mut altered = first.clone();
            altered[at] ^= 1;
            assert_eq!(opened(&mut answerer.incoming, &altered), None, "byte {at}");
        }
        assert_eq!(opened(&mut answerer.incoming, &second), None, "one was left out");
        assert_eq!(opened(&mut caller.incoming, &first), None, "sent back");
        assert_eq!(opened(&mut answerer.incoming, &first).as_deref(), Some(&b"first"[..]));
        assert_eq!(opened(&mut answerer.incoming, &first), None, "repeated");
    }

    #[test]
    fn a_frame_that_was_truncated_or_joined_with_another_is_rejected() {
        let long = vec![b'x'; 3 * PIECE_BYTES_MAX];
        for cut in [PIECE_BYTES_MAX, 2 * PIECE_BYTES_MAX] {
            let (mut caller, mut answerer) = agreed();
            let sent = sealed(&mut caller.outgoing, &long);
            assert_eq!(opened(&mut answerer.incoming, &sent[..cut]), None, "{cut}");
        }
        let (mut caller, mut answerer) = agreed();
        let whole = &long[..PIECE_BYTES_MAX - TAG_BYTES];
        let two = [sealed(&mut caller.outgoing, whole), sealed(&mut caller.outgoing, whole)];
        assert_eq!(opened(&mut answerer.incoming, &two.concat()), None);
    }

    #[test]
    fn damaged_keys_and_frames_are_refused() {
        let secret = secret("a secret");
        let (mut caller, answerer) = agreed();
        let frame = sealed(&mut caller.outgoing, b"a call that is sealed");
        let (invitation, first) = Invitation::new(&secret, HELLO).expect("there is randomness");
        let (second, _) = answer_invitation(&secret, HELLO, &first).expect("it is an invitation");
        let mut waiting = invitation.0;
        for input in crate::damage::damaged(&[&first, &second, &frame]) {
            // Tried with the same state each time: it stays as it was when something is refused.
            if input != second {
                assert!(waiting.read_message(&input, &mut []).is_err());
            }
            if let Ok(key) = Key::try_from(&input[..]) {
                assert!(answer_invitation(&secret, HELLO, &key).is_err() || key == first);
            }
            let mut incoming = answerer.incoming.clone();
            assert_eq!(opened(&mut incoming, &input).is_some(), input == frame);
        }
    }
}
