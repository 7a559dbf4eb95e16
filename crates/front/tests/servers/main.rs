//! Tests of a front with real servers.

#![expect(clippy::unwrap_used, reason = "a rig that does not work is a failed test")]

mod crash;
mod limits;
mod pieces;
mod planned;
mod reads;
mod rig;
mod transport;
