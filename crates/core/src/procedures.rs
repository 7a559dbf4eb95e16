//! What the leader does for a group. Each procedure is a type with private state, and can be read without any other.
//!
//! A procedure looks at the group through [`See`](crate::knowledge::See), and writes what it wants into a
//! [`Plan`](crate::plan::Plan). `group.rs` calls it again and again, so it must plan the same when nothing has changed.
//! Where a procedure returns a sentence, that is the reason why it does nothing now, and operators see it.
//!
//! The state of a procedure is not in the record. The next leader finds there how far a change came, and does the rest again.
//!
//! A new procedure needs a field in `Lead`, a turn in `Lead::act`, and an `Owner` for its commands. `group/lead.rs` lists what
//! else it may need: the results of commands, expiry, a change of leader, and a stall of this node.

pub(crate) mod failover;
pub(crate) mod fencing;
pub(crate) mod learn;
pub(crate) mod pause;
pub(crate) mod repair;
pub(crate) mod replicas;
pub(crate) mod repoint;
pub(crate) mod request;
pub(crate) mod switchover;
