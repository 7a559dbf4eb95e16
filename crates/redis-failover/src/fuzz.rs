//! Lets the targets in `fuzz/` reach the parsers that are not public. Tests build it too, so that it cannot break unnoticed.

use bytes::BytesMut;
use failover_core::time::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::broker::raft::message;
use crate::peers::wire;
use crate::redis::resp::{Decoder, ReplyLimits};
use crate::redis::{ServerInfo, replication};
use crate::{node_calls, sentinel};

/// Reads the input as replies of a server, as its `INFO`, and as requests of a Sentinel client.
///
/// # Panics
/// If the result depends on how the input is cut into packets.
pub fn resp(input: &[u8]) {
    let piece_bytes = usize::from(input.last().copied().unwrap_or_default()) + 1;
    let replies = |piece_bytes| {
        let mut decoder = Decoder::new();
        let next = |buffer: &mut _| decoder.decode(buffer, &ReplyLimits::DEFAULT);
        // As text, because a double that is not a number does not equal itself.
        format!("{:?}", in_pieces(input, piece_bytes, next))
    };
    assert_eq!(replies(usize::MAX), replies(piece_bytes));
    let requests = |piece_bytes| in_pieces(input, piece_bytes, sentinel::request::take);
    assert_eq!(requests(usize::MAX), requests(piece_bytes));
    if let Ok(server) = ServerInfo::parse(input) {
        let _ = replication(input, &server, None, Time::from_millis(1));
    }
}

/// Reads the input as a frame of another node, and as each message that a frame can hold.
///
/// # Panics
/// If a message is understood, and cannot be passed on.
pub fn nodes(input: &[u8]) {
    wire::check(input);
    pass_on::<node_calls::Ask>(input);
    pass_on::<node_calls::Reply>(input);
    pass_on::<message::MemberCall>(input);
    pass_on::<message::MemberAnswer>(input);
}

/// Everything that `next` reads before its first error.
fn in_pieces<T, E>(
    input: &[u8],
    piece_bytes: usize,
    mut next: impl FnMut(&mut BytesMut) -> Result<Option<T>, E>,
) -> Vec<T> {
    let (mut buffer, mut all) = (BytesMut::new(), Vec::new());
    for piece in input.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        while let Some(read) = next(&mut buffer).transpose() {
            let Ok(item) = read else { return all };
            all.push(item);
        }
    }
    all
}

fn pass_on<T: DeserializeOwned + Serialize>(input: &[u8]) {
    if let Ok(message) = serde_json::from_slice::<T>(input) {
        let written = serde_json::to_vec(&message).expect("what was read can be written");
        serde_json::from_slice::<T>(&written).expect("what was written can be read");
    }
}
