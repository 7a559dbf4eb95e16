//! The handshake: the first messages of a connection, on both sides.
//!
//! The caller names the node that it wants to reach. With a secret, the caller authenticates first, so that an
//! unauthenticated caller learns nothing that depends on the secret. Then the other side authenticates. A node with a secret
//! never talks to one without, in either direction.
//!
//! Two nodes that have a secret and can encrypt always do. A caller offers encryption in its first message, and every proof
//! of the secret covers that message as it was sent. An attacker who removes the offer, to force the protocol of earlier
//! releases, only makes the handshake fail.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use failover_core::addr::Addr;
use futures_util::{SinkExt as _, StreamExt as _};
use secrecy::SecretString;
use tokio::sync::OwnedSemaphorePermit;

use super::Lane;
use super::encryption::{self, Invitation, Key};
pub(super) use super::seal::Seals;
use super::seal::{Side, Transcript};
use super::stream::Wire;
use super::wire::{Greeting, HandshakeRefusal, HelloReply, InvalidMessage, NONCE_BYTES, VERSION};

/// What the answering side knows of an open connection.
pub(super) struct AcceptedCaller {
    pub(super) lane: Lane,
    pub(super) seals: Seals,
    /// The permit that counts this connection against the limit.
    pub(super) permit: OwnedSemaphorePermit,
}

/// Why a handshake failed. The text is printed after the name of the other side.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HandshakeError {
    pub(super) why: String,
    /// The failure needs action by an operator, so it is logged.
    pub(super) needs_operator: bool,
}

/// The calling side.
pub(super) async fn open(
    wire: &mut Wire,
    lane: Lane,
    me: &Addr,
    to: &Addr,
    secret: Option<&SecretString>,
) -> Result<Seals, HandshakeError> {
    let mut hello = Greeting {
        lane,
        has_secret: secret.is_some(),
        nonce: nonce()?,
        to: to.to_string(),
        from: me.to_string(),
    };
    if secret.is_some() {
        hello.offer_encryption();
    }
    let hello = hello.encode();
    send(wire, hello.clone()).await?;
    let welcome = receive(wire).await?;
    let seals = match (secret, HelloReply::decode(&welcome)?) {
        (_, HelloReply::Refused(refusal)) => return Err(refused(refusal)),
        (Some(secret), HelloReply::Invitation(key)) => {
            answer_invitation(wire, secret, &hello, &key).await?
        }
        // An invitation is valid only if the caller offered encryption.
        (None, HelloReply::Invitation(_)) => return Err(InvalidMessage::Stranger.into()),
        (None, HelloReply::Welcome { has_secret: false, .. }) => Seals::plain(),
        (None, HelloReply::Welcome { has_secret: true, .. }) => {
            return Err(refused(HandshakeRefusal::NoSecret));
        }
        (Some(_), HelloReply::Welcome { has_secret: false, .. }) => {
            return Err(refused(HandshakeRefusal::UnexpectedSecret));
        }
        (Some(secret), HelloReply::Welcome { has_secret: true, .. }) => {
            prove_to_old_release(wire, Transcript { secret, hello: &hello, welcome: &welcome })
                .await?
        }
    };
    wire.allow_large_frames();
    Ok(seals)
}

/// Agrees with the other side on keys that only a node with the same secret can have.
async fn answer_invitation(
    wire: &mut Wire,
    secret: &SecretString,
    hello: &[u8],
    invitation: &Key,
) -> Result<Seals, HandshakeError> {
    let (key, mut seals) = encryption::answer_invitation(secret, hello, invitation)?;
    send(wire, BytesMut::from(&key[..])).await?;
    let mut welcome = receive(wire).await?;
    if seals.incoming.open(&mut welcome) { Ok(seals) } else { Err(not_proved(&welcome)) }
}

/// Proves to a node of an earlier release that this one has the secret, and checks its proof.
async fn prove_to_old_release(
    wire: &mut Wire,
    transcript: Transcript<'_>,
) -> Result<Seals, HandshakeError> {
    send(wire, BytesMut::from(&transcript.proof(Side::Caller)[..])).await?;
    let proof = receive(wire).await?;
    if !transcript.is_proof(Side::Answerer, &proof) {
        return Err(not_proved(&proof));
    }
    Ok(Seals { outgoing: transcript.seal(Side::Caller), incoming: transcript.seal(Side::Answerer) })
}

/// The error for a frame that is not the expected proof: a refusal, or the proof of a different secret.
fn not_proved(frame: &[u8]) -> HandshakeError {
    match HelloReply::decode(frame) {
        Ok(HelloReply::Refused(refusal)) => refused(refusal),
        Ok(HelloReply::Welcome { .. } | HelloReply::Invitation(_)) | Err(_) => {
            refused(HandshakeRefusal::WrongSecret)
        }
    }
}

/// Where a connection arrived.
#[derive(Clone, Copy)]
pub(super) struct LocalEndpoint<'a> {
    /// The address by which other nodes know this node.
    pub(super) me: &'a Addr,
    /// The address that it arrived at.
    pub(super) local: SocketAddr,
}

/// The answering side. `admit` gives an authenticated caller a permit, before the caller learns that it may send.
pub(super) async fn accept(
    wire: &mut Wire,
    here: LocalEndpoint<'_>,
    secret: Option<&SecretString>,
    admit: impl FnOnce() -> Option<OwnedSemaphorePermit>,
) -> Result<AcceptedCaller, HandshakeError> {
    let message = receive(wire).await?;
    let hello = match Greeting::decode(&message) {
        Ok(hello) => hello,
        Err(InvalidMessage::Version(version)) => {
            let _ = send(wire, HelloReply::Refused(HandshakeRefusal::Version).encode()).await;
            return Err(InvalidMessage::Version(version).into());
        }
        Err(InvalidMessage::Stranger) => return Err(InvalidMessage::Stranger.into()),
    };
    let from = &hello.from;
    let refusal = match secret {
        _ if from.parse().as_ref() == Ok(here.me) => Some(HandshakeRefusal::Itself),
        _ if !here.matches_addr(&hello.to) => Some(HandshakeRefusal::WrongNode),
        Some(_) if !hello.has_secret => Some(HandshakeRefusal::NoSecret),
        None if hello.has_secret => Some(HandshakeRefusal::UnexpectedSecret),
        Some(_) | None => None,
    };
    if let Some(refusal) = refusal {
        return Err(refuse(wire, refusal, from).await);
    }
    let proved = match secret {
        None => {
            let welcome = HelloReply::Welcome { has_secret: false, nonce: nonce()? };
            Some((welcome.encode(), Seals::plain()))
        }
        Some(secret) if hello.offers_encryption() => invite(wire, secret, &message).await?,
        Some(secret) => verify_old_release(wire, secret, &message).await?,
    };
    let Some((last, seals)) = proved else {
        return Err(refuse(wire, HandshakeRefusal::WrongSecret, from).await);
    };
    let Some(permit) = admit() else {
        return Err(refuse(wire, HandshakeRefusal::Full, from).await);
    };
    send(wire, last).await?;
    wire.allow_large_frames();
    Ok(AcceptedCaller { lane: hello.lane, seals, permit })
}

/// The last message of the handshake, from which the caller knows that this side has the secret, and the seals; `None` when
/// the caller has a different secret.
type Proved = Option<(BytesMut, Seals)>;

/// Agrees with the caller on keys that only a node with the same secret can have.
async fn invite(
    wire: &mut Wire,
    secret: &SecretString,
    hello: &[u8],
) -> Result<Proved, HandshakeError> {
    let (invitation, key) = Invitation::new(secret, hello)?;
    send(wire, HelloReply::Invitation(key).encode()).await?;
    let Ok(mut seals) = invitation.accept(&receive(wire).await?) else {
        return Ok(None);
    };
    let mut last = BytesMut::new();
    seals.outgoing.seal(&mut last);
    Ok(Some((last, seals)))
}

/// Verifies that a node of an earlier release has the secret.
async fn verify_old_release(
    wire: &mut Wire,
    secret: &SecretString,
    hello: &[u8],
) -> Result<Proved, HandshakeError> {
    let welcome = HelloReply::Welcome { has_secret: true, nonce: nonce()? }.encode();
    send(wire, welcome.clone()).await?;
    let transcript = Transcript { secret, hello, welcome: &welcome };
    if !transcript.is_proof(Side::Caller, &receive(wire).await?) {
        return Ok(None);
    }
    let seals = Seals {
        outgoing: transcript.seal(Side::Answerer),
        incoming: transcript.seal(Side::Caller),
    };
    Ok(Some((BytesMut::from(&transcript.proof(Side::Answerer)[..]), seals)))
}

/// Sends the refusal to the caller, and returns the message for the local log.
async fn refuse(wire: &mut Wire, refusal: HandshakeRefusal, from: &str) -> HandshakeError {
    let _ = send(wire, HelloReply::Refused(refusal).encode()).await;
    // This text is untrusted, so it is logged only if it is a valid address.
    let name = match from.parse::<Addr>() {
        Ok(addr) => format!(" (it says that it is the node {addr})"),
        Err(_) => String::new(),
    };
    let why = match refusal {
        HandshakeRefusal::NoSecret => "has no cluster_secret, but this node has one",
        HandshakeRefusal::UnexpectedSecret => "has a cluster_secret, but this node has none",
        HandshakeRefusal::WrongSecret => "has a different cluster_secret from this node",
        HandshakeRefusal::WrongNode => "asks for a node with a different address",
        HandshakeRefusal::Itself => {
            "is this node itself: the name of another node resolves to this one"
        }
        HandshakeRefusal::Full => "exceeds the limit of connections from nodes",
        HandshakeRefusal::Version => "speaks another version of the protocol between nodes",
    };
    HandshakeError { why: format!("{why}{name}"), needs_operator: true }
}

/// The log message for a refusal, on the calling side.
fn refused(refusal: HandshakeRefusal) -> HandshakeError {
    let why = match refusal {
        HandshakeRefusal::NoSecret => "has a cluster_secret, but this node has none",
        HandshakeRefusal::UnexpectedSecret => "has no cluster_secret, but this node has one",
        HandshakeRefusal::WrongSecret => "has a different cluster_secret from this node",
        HandshakeRefusal::WrongNode => "was not found: another node answers at that address",
        HandshakeRefusal::Itself => "was not found: its name resolves to this node itself",
        HandshakeRefusal::Full => "accepts no more connections",
        HandshakeRefusal::Version => "speaks another version of the protocol between nodes",
    };
    HandshakeError { why: why.to_owned(), needs_operator: true }
}

impl LocalEndpoint<'_> {
    /// Whether the address that a caller asks for identifies this node. Addresses are reused: without this check, a call for
    /// a removed node could be answered by the node that now has its address. If this node has a host name, a different name
    /// that resolves to it belongs to another node. If it has no host name, only the port of a name can be compared.
    fn matches_addr(self, asked: &str) -> bool {
        let Ok(asked) = asked.parse::<Addr>() else {
            return false;
        };
        if asked.is_name() && self.me.is_name() {
            return asked == *self.me;
        }
        asked.port() == self.local.port() && (asked.is_name() || asked == Addr::from(self.local))
    }
}

fn nonce() -> Result<[u8; NONCE_BYTES], HandshakeError> {
    let mut nonce = [0; NONCE_BYTES];
    match getrandom::fill(&mut nonce) {
        Ok(()) => Ok(nonce),
        Err(error) => Err(HandshakeError::without_random_numbers(&error)),
    }
}

async fn send(wire: &mut Wire, frame: BytesMut) -> Result<(), HandshakeError> {
    wire.writer.send(frame.freeze()).await.map_err(Into::into)
}

/// Reads the next frame. A closed connection is an error.
async fn receive(wire: &mut Wire) -> Result<BytesMut, HandshakeError> {
    match wire.reader.next().await {
        Some(Ok(frame)) => Ok(frame),
        Some(Err(error)) => Err(error.into()),
        None => Err(HandshakeError {
            why: "closed the connection during the handshake".to_owned(),
            needs_operator: false,
        }),
    }
}

impl HandshakeError {
    fn without_random_numbers(error: &impl fmt::Display) -> Self {
        Self {
            why: format!("was not asked: the system cannot generate random numbers ({error})"),
            needs_operator: true,
        }
    }
}

impl From<snow::Error> for HandshakeError {
    fn from(error: snow::Error) -> Self {
        if error == snow::Error::Rng {
            return Self::without_random_numbers(&error);
        }
        // The received bytes are not a key.
        InvalidMessage::Stranger.into()
    }
}

impl From<InvalidMessage> for HandshakeError {
    fn from(garbage: InvalidMessage) -> Self {
        let why = match garbage {
            InvalidMessage::Stranger => "does not use the protocol of redis-failover".to_owned(),
            InvalidMessage::Version(version) => format!(
                "speaks version {version} of the protocol between nodes, this node version \
                 {VERSION}"
            ),
        };
        Self { why, needs_operator: true }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            // The length of a frame that no node would send.
            return InvalidMessage::Stranger.into();
        }
        Self { why: format!("broke the connection: {error}"), needs_operator: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_for_another_address_is_not_accepted() {
        let v4 = "127.0.0.1:12000".parse().expect("an address");
        let mapped = "[::ffff:127.0.0.1]:12000".parse().expect("an address");
        for (asked, me, local, is) in [
            ("127.0.0.1:12000", "127.0.0.1:12000", v4, true),
            ("127.0.0.1:12000", "127.0.0.1:12000", mapped, true),
            ("127.0.0.1:12000", "node-b:12000", v4, true),
            ("127.0.0.2:12000", "127.0.0.1:12000", v4, false),
            ("127.0.0.1:12001", "127.0.0.1:12000", v4, false),
            ("node-b:12000", "127.0.0.1:12000", v4, true),
            ("node-b:12000", "node-b:12000", v4, true),
            ("node-a:12000", "node-b:12000", v4, false),
            ("node-b:12001", "127.0.0.1:12000", v4, false),
            ("[::1]:12000", "127.0.0.1:12000", v4, false),
            ("", "127.0.0.1:12000", v4, false),
            ("nonsense", "127.0.0.1:12000", v4, false),
        ] {
            let me = me.parse().expect("an address");
            let here = LocalEndpoint { me: &me, local };
            assert_eq!(here.matches_addr(asked), is, "{asked} at {local}, which is {me}");
        }
    }
}
