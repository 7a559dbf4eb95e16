//! Talks with Redis, Valkey and LedisDB servers.
//!
//! Nothing here decides anything: it turns bytes into facts, and decisions into commands. `instances` has all servers
//! for the loop, `probe` is the task of one server, and `slot` is what the two share. `dial` opens a `connection`,
//! `login` has its password, and `dialogue` knows what was asked on it. `command` carries out an `order`.
//! `rewrite_schedule` decides when promoted servers save their configuration, and `snapshot` makes a server copy its
//! data. `interview` asks a server many questions on a connection of its own, and `client` is a simple connection, also
//! for Sentinels. `resp` is the protocol, `info` reads `INFO`, and `flavor` has the commands of each kind of server.
//! `unannounced` has the replicas that are hidden from Sentinel clients. `fresh` is a connection before its first answer.
//! `name_check` notices that a host name has led to the wrong server. `mark` identifies a LedisDB process.

mod client;
mod command;
mod connection;
mod context;
mod dial;
mod dialogue;
mod flavor;
mod fresh;
mod info;
mod instances;
mod interview;
mod key_count;
mod login;
mod mark;
mod mark_state;
mod name_check;
mod order;
mod probe;
pub(crate) mod resp;
mod rewrite_schedule;
mod slot;
mod snapshot;
#[cfg(test)]
pub(crate) mod tests;
mod unannounced;

pub(crate) use client::{Client, ENDED, Unanswered};
pub(crate) use context::ProbeContext;
pub(crate) use flavor::{CommandSet, ErrorKind, SLAVEOF, Version, is_at_least};
#[cfg(any(test, fuzzing))]
pub(crate) use info::replication;
pub(crate) use info::{ServerInfo, fields};
pub(crate) use instances::Instances;
pub(crate) use interview::{Interview, InterviewError};
pub(crate) use login::{Login, Logins, LoginsByGroup};
pub(crate) use order::{Order, OrderedBy};
pub(crate) use resp::Frame;
pub(crate) use rewrite_schedule::RewriteSchedule;
pub(crate) use unannounced::Unannounced;
