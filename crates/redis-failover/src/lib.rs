//! Keeps Redis, Valkey and LedisDB replication groups writable: monitors every master and replica, promotes the best
//! replica when a master dies, points the others at it, and tells clients where the master is.
//!
//! This is the library behind the program of the same name. A [`Guard`] does the same inside another program. The crate
//! `failover-core` makes the decisions, without sockets or a clock; this crate does everything else.
//!
//! ```no_run
//! use redis_failover::{Guard, config::Config};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let masters = vec!["127.0.0.1:6379".parse()?];
//! let guard = Guard::builder(Config { addr: None, masters, ..Config::default() }).start().await?;
//! let mut told = guard.subscribe();
//! while let Ok(notice) = told.recv().await {
//!     println!("{}: {}", notice.group, notice.sentence);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # What a host program has to know
//!
//! - A [`Guard`] runs in the tokio runtime in which it is started (with time and I/O enabled), until [`Guard::stop`]. A
//!   process can run several. Sentinel clients, fronts, TLS handshakes, the Raft store and the journal have threads of their own.
//! - [`Guard::group`], [`Guard::groups`] and [`Guard::masters`] read snapshots, without a lock and without asking a
//!   server.
//! - [`Guard::subscribe`] gives everything that is seen and done, on every node, as typed [`Notice`]s.
//! - Handlers of [`Builder::before_failover`] may veto. Those of [`Builder::after_failover`] and [`Builder::on`] are
//!   called on the leader, at least once for each event.
//! - It changes nothing global. It logs through [`tracing`](https://docs.rs/tracing), and the host decides where the
//!   log goes. Signals, the panic hook, a metrics registry and the process-wide TLS provider are never set or used.
//! - Logging must not block, because decisions would wait for it: a terminal that nobody reads could delay a failover.
//!   Use a writer such as that of [`tracing-appender`](https://docs.rs/tracing-appender).
//!
//! # Features
//!
//! | feature | |
//! |---|---|
//! | `http` | The HTTP API, at [`config::Config::addr`] or mounted with `Guard::router`. |
//! | `tls` | Servers and clients that speak TLS, by rustls with `ring`. |
//! | `https` | Webhooks over TLS, with the certificates that the system trusts. It includes `tls`. |
//! | `cli` | What the program needs: flags, environment and log. Hosts leave it out. |
//!
//! All are on by default; the library does without any.
//!
//! # Promises
//!
//! Structs of settings have public fields and may get more: build them with `..Default::default()`. Non-exhaustive
//! types may get more variants or fields, too. Times are [`Time`] in microseconds since 1970 by the node's clock, or
//! [`std::time::Duration`]; all other quantities have their unit in their name.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    any(not(feature = "cli"), redis_failover_no_zookeeper),
    allow(
        dead_code,
        unused_imports,
        reason = "what only the program, its HTTP API or ZooKeeper uses is kept"
    )
)]

mod auth;
mod broker;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;
mod clock;
mod cluster;
mod command_line;
pub mod config;
mod configured;
#[cfg(test)]
mod damage;
mod doctor;
mod driver;
mod events;
#[doc(hidden)]
pub mod fault;
mod feed;
pub mod front;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod glob;
mod guard;
mod hello;
mod hooks;
#[cfg(feature = "http")]
mod http;
mod http_addr;
mod journal;
mod listen;
mod member;
mod mutex;
mod node_calls;
mod notice_log;
mod open_files;
mod peers;
mod plural;
mod published;
mod race;
mod redis;
mod reload;
mod requests;
#[cfg(test)]
mod reserved_port;
mod resolve;
mod reverted_roles;
mod routed_group;
mod sentinel;
mod start_error;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod systemd;
mod tasks;
mod text_file;
mod thread_priority;
mod tls;
mod watched_files;

pub use failover_core::addr::Addr;
pub use failover_core::event::{RefusalCode, Replacement};
pub use failover_core::node::{GroupName, NodeId};
pub use failover_core::notice::{Notice, Weight, What};
pub use failover_core::record::HookEvent;
pub use failover_core::time::Time;
pub use guard::{Builder, Guard};
pub use hooks::{
    FailoverPlan, HandlerError, HookCall, HookView, MasterChange, Proxy, ProxyError, ProxyFuture,
    ProxyUpdate, Verdict,
};
pub use reload::{ReloadError, Reloaded, Reloader};
pub use requests::Refused;
pub use start_error::StartError;

/// The rules by which a group is guarded.
pub mod policy {
    pub use failover_core::policy::{
        AcrossLocations, Fencing, InstancePolicy, OnFailedFailover, Policy,
    };
    pub use failover_core::record::{GivenRule, Rule};
}

/// What is shown of a group: its instances, what is concluded of it, and its history.
pub mod view {
    pub use failover_core::instance::Flavor;
    pub use failover_core::record::{
        GivenSettings, HistoryEntry, Kind, Outcome, RankedCandidate, Step,
    };
    pub use failover_core::view::{
        DiagnosisView, FencingView, GroupView, How, InstanceView, NodeView, Severity, State,
        StatusView,
    };
}

/// Compiles the examples of the README and of the pages under `docs/`.
#[cfg(all(doctest, feature = "http"))]
mod pages {
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/embedding.md")]
    struct Embedding;
}
