//! `redis-failover migrate`: copies the record from one broker to another while nothing is done to any group.
//!
//! It talks to the stores themselves and not to nodes, so that it is the same in every direction. Nothing is written until
//! all checks have passed, and what was written is read back.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
use failover_core::addr::Addr;
use failover_core::record::{GroupEntry, Record, Status};
use failover_core::time::Time;

use super::{Environment, Parsed};
use crate::broker::external::{EtcdPlace, FoundRecord, RecordStore, StorePlace, ZkPlace};
use crate::broker::raft;
use crate::clock::Clock;
use crate::config::{ConfigError, EtcdConfig, Origin, Password, SecretString, TlsConfig, ZkConfig};
use crate::plural::counted;

const FROM: &str = "from";
const TO: &str = "to";
/// Maximum number of blocking groups that an error names.
const NAMED_MAX: usize = 5;

const AFTER_HELP: &str = "\
A broker is written as
  zk://HOST:PORT,HOST:PORT/PATH                  what zk_addr and zk_path say; zks:// with TLS
  etcd://HOST:PORT,HOST:PORT/PREFIX              what etcd_addr and etcd_prefix say; etcds:// with TLS
  raft:DIRECTORY?addr=HOST:PORT                  raft_data_dir of a node that does not run, and its raft_addr
Logins are in the environment: REDIS_FAILOVER_ZK_USER and REDIS_FAILOVER_ZK_PASSWORD[_FILE], and the same with ETCD.

First pause all groups (redis-failover pause), then copy, stop the old nodes, start the new ones, and resume the groups
(redis-failover resume). The members are not copied: each node becomes a member when it starts.
Exit status: 0 everything was copied, 1 the copy failed and must not be used, 2 bad flag.";

pub(super) fn command() -> Command {
    let broker = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name("BROKER-URL").required(true).help(help)
    };
    Command::new("migrate")
        .about("Copies the stored state of all groups from one broker to another")
        .after_help(AFTER_HELP)
        .arg(broker(FROM, "the source broker"))
        .arg(broker(TO, "the destination broker, which must be empty"))
}

/// From the flags of the command, and the logins in the environment.
pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let place = |name: &'static str| {
        let url = matches.get_one::<String>(name).map_or("", String::as_str);
        BrokerUrl::read(url, &environment).map_err(|why| Origin::Flag { name }.error(why))
    };
    Ok(Parsed::Migrate(Box::new(Migrate { from: place(FROM)?, to: place(TO)? })))
}

/// The source and destination of the copy.
#[derive(Clone, Debug)]
pub struct Migrate {
    from: BrokerUrl,
    to: BrokerUrl,
}

#[derive(Clone, Debug)]
enum BrokerUrl {
    External { place: StorePlace, base: String },
    Raft { dir: PathBuf, addr: Addr },
}

impl fmt::Display for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::External { place, base } => write!(f, "{base} in {}", place.name()),
            Self::Raft { dir, addr } => write!(f, "{} of the node {addr}", dir.display()),
        }
    }
}

impl Migrate {
    /// Copies, and says what was copied and what is next.
    ///
    /// # Errors
    /// A sentence. After an error, data written to the destination must not be used.
    pub async fn run(&self, mut say: impl FnMut(&str)) -> Result<(), String> {
        let Self { from, to } = self;
        let record =
            from.record().await.map_err(|why| format!("{from} cannot be copied: {why}"))?;
        check_copyable(&record, Clock::start().now())
            .map_err(|why| format!("{from} cannot be copied now: {why}"))?;
        to.write(&record).await.map_err(|why| format!("nothing can be copied to {to}: {why}"))?;
        let written =
            to.record().await.map_err(|why| format!("{to} cannot be read back: {why}"))?;
        if written != record {
            return Err(format!("{to} differs from the source: remove it, and please report this"));
        }
        let again = from.record().await.map_err(|why| format!("{from}: {why}"))?;
        if again != record {
            return Err(format!(
                "{from} was changed while it was copied: remove {to}, and try again when no changes are being made"
            ));
        }
        let history: usize = record.entries().map(|(name, _)| record.history(name).len()).sum();
        say(&format!(
            "Copied {} from {from} to {to} (history entries: {history}).\n\
             Next: stop the nodes that use {from}, start those that use {to}, and resume the groups (redis-failover resume).",
            counted(record.len(), "group")
        ));
        if let Some(warning) = describe_ending_pause(&record) {
            say(&warning);
        }
        if let BrokerUrl::Raft { .. } = to {
            say(
                "Start this node before the other new ones: without it, they would form a second cluster.",
            );
        }
        Ok(())
    }
}

/// An operation in progress would be lost, or executed twice.
fn check_copyable(record: &Record, now: Time) -> Result<(), String> {
    if record.is_empty() {
        return Err("there is no group".to_owned());
    }
    let some = |names: Vec<String>| match names.len() {
        0..=NAMED_MAX => names.join(", "),
        count => format!("{} and {} more", names[..NAMED_MAX].join(", "), count - NAMED_MAX),
    };
    let names = |wanted: &dyn Fn(&GroupEntry) -> bool| {
        let found = record.entries().filter(|(_, entry)| wanted(entry));
        found.map(|(name, _)| name.to_string()).collect::<Vec<_>>()
    };
    let busy = names(&|entry| entry.saga.is_some() || entry.leaving.is_some());
    if !busy.is_empty() {
        return Err(format!(
            "an operation is in progress on {}: wait until it has ended",
            some(busy)
        ));
    }
    let active = names(&|entry| match entry.status {
        Status::Paused { until, .. } => until.is_some_and(|until| until <= now),
        Status::Halted { .. } => false,
        Status::Active | Status::Resuming => true,
    });
    if !active.is_empty() {
        return Err(format!(
            "{} may be changed at any moment: pause all groups first (redis-failover pause)",
            some(active)
        ));
    }
    Ok(())
}

/// Warns of the pause that ends first, because the old and the new nodes would both act after it.
fn describe_ending_pause(record: &Record) -> Option<String> {
    let ends = record.entries().filter_map(|(name, entry)| match entry.status {
        Status::Paused { until, .. } => Some((until?, name)),
        Status::Active | Status::Resuming | Status::Halted { .. } => None,
    });
    let (until, name) = ends.min()?;
    Some(format!(
        "The pause of {name} ends at {until}. Stop the old nodes before that, or the copy may become outdated."
    ))
}

impl BrokerUrl {
    fn read(url: &str, environment: &impl Fn(&str) -> Option<OsString>) -> Result<Self, String> {
        let wrong = || {
            format!(
                "\"{url}\" is not a broker: write zk://HOST:PORT/PATH, etcd://HOST:PORT/PREFIX or raft:DIRECTORY?addr=HOST:PORT"
            )
        };
        if url.contains('@') {
            return Err("a broker URL must not contain a login: set the login in the environment"
                .to_owned());
        }
        let (scheme, rest) = url.split_once(':').ok_or_else(wrong)?;
        let bare = rest.strip_prefix("//").unwrap_or(rest);
        match scheme {
            "raft" => {
                let (dir, addr) = bare.split_once("?addr=").ok_or_else(wrong)?;
                let addr = addr.parse().map_err(|error| format!("addr: {error}"))?;
                if dir.is_empty() {
                    return Err(wrong());
                }
                Ok(Self::Raft { dir: dir.into(), addr })
            }
            "zk" | "zks" | "etcd" | "etcds" => {
                let (servers, path) = bare.split_once('/').unwrap_or((bare, ""));
                let addr: Vec<String> =
                    servers.split(',').filter(|s| !s.is_empty()).map(str::to_owned).collect();
                let base = (!path.is_empty()).then(|| format!("/{path}"));
                let is_tls = scheme.ends_with('s');
                let scheme = scheme.trim_end_matches('s');
                let (user, password) = login(scheme, environment)?;
                let tls = is_tls.then(|| tls_files(scheme, environment));
                let place = if scheme == "zk" {
                    let rest = ZkConfig::default();
                    let zk = ZkConfig { addr, tls, base_dir: base, user, password, ..rest };
                    zk.check().map_err(|problem| problem.message)?;
                    let place = ZkPlace::of(&zk).map_err(|fault| fault.message)?;
                    (StorePlace::Zk(place), zk.base())
                } else {
                    let scheme = if is_tls { "https://" } else { "" };
                    let addr = addr.iter().map(|addr| format!("{scheme}{addr}")).collect();
                    let etcd = EtcdConfig {
                        addr,
                        tls: tls.unwrap_or_default(),
                        prefix: base,
                        user,
                        password,
                        ..EtcdConfig::default()
                    };
                    etcd.check().map_err(|problem| problem.message)?;
                    let place = EtcdPlace::of(&etcd).map_err(|fault| fault.message)?;
                    (StorePlace::Etcd(place), etcd.prefix())
                };
                Ok(Self::External { place: place.0, base: place.1 })
            }
            _ => Err(wrong()),
        }
    }

    async fn record(&self) -> Result<Record, String> {
        match self {
            Self::External { place, base } => {
                Ok(read_whole(&mut RecordStore::open(place).await?, base).await?.record)
            }
            Self::Raft { dir, addr } => raft::read_record(dir, addr).await,
        }
    }

    async fn write(&self, record: &Record) -> Result<(), String> {
        match self {
            Self::External { place, base } => {
                let mut copy = RecordStore::open(place).await?;
                let found = read_whole(&mut copy, base).await?;
                if !found.record.is_empty() {
                    let count = found.record.len();
                    return Err(format!("{count} groups are there already, which would be lost"));
                }
                if let Some(node) = found.nodes.first() {
                    return Err(format!(
                        "the node {node} uses it: start the nodes only after the copy"
                    ));
                }
                copy.write(record, base).await
            }
            Self::Raft { dir, addr } => raft::write_record(dir, addr, record).await,
        }
    }
}

/// Reads a store, and refuses what an interrupted copy has left.
async fn read_whole(store: &mut RecordStore, base: &str) -> Result<FoundRecord, String> {
    let found = store.read().await?;
    if found.is_unfinished {
        let groups = counted(found.record.len(), "group");
        return Err(format!(
            "an earlier copy to it was interrupted after {groups}: remove {base} there, and copy again"
        ));
    }
    Ok(found)
}

/// The files for TLS, which are in the environment as they are for a node.
fn tls_files(scheme: &str, environment: &impl Fn(&str) -> Option<OsString>) -> TlsConfig {
    let scheme = scheme.to_ascii_uppercase();
    let file = |name: &str| {
        let path = environment(&format!("REDIS_FAILOVER_{scheme}_{name}"))?;
        (!path.is_empty()).then(|| PathBuf::from(path))
    };
    TlsConfig {
        ca_file: file("CA_FILE"),
        cert_file: file("CERT_FILE"),
        key_file: file("KEY_FILE"),
        ..TlsConfig::default()
    }
}

fn login(
    scheme: &str,
    environment: &impl Fn(&str) -> Option<OsString>,
) -> Result<(Option<String>, Option<SecretString>), String> {
    let variable = |name: &str| {
        let name = format!("REDIS_FAILOVER_{}_{name}", scheme.to_ascii_uppercase());
        let value = environment(&name).filter(|value| !value.is_empty())?;
        value.into_string().ok()
    };
    let password = match (variable("PASSWORD"), variable("PASSWORD_FILE")) {
        (Some(text), _) => Password::Text(text.into()),
        (None, Some(path)) => Password::File(path.into()),
        (None, None) => Password::None,
    };
    let password = password.read("password", None).map_err(|error| error.to_string())?;
    Ok((variable("USER"), password))
}

#[cfg(test)]
mod tests {
    use failover_core::node::GroupName;
    use failover_core::record::{Change, GroupEntry};
    use failover_core::time::Time;

    use super::*;

    fn place(url: &str) -> Result<BrokerUrl, String> {
        BrokerUrl::read(url, &|_: &str| None)
    }

    #[test]
    fn brokers_are_written_as_urls() {
        for (url, shown) in [
            ("zk://a:1,b:2/zk/x", "/zk/x in zk"),
            ("zk://a", "/zk/redis/failover in zk"),
            ("zks://a:2281/x", "/x in zk"),
            ("etcd://a:1/x", "/x in etcd"),
            ("raft:/var/lib/x?addr=10.0.0.1:12000", "/var/lib/x of the node 10.0.0.1:12000"),
            ("raft:///var/lib/x?addr=a:1", "/var/lib/x of the node a:1"),
        ] {
            assert_eq!(place(url).expect(url).to_string(), shown);
        }
        for url in ["", "zk", "zk://", "redis://a", "raft:/x", "raft:?addr=a:1", "zk://u:p@a/x"] {
            let why = place(url).expect_err(url);
            assert!(!why.contains("u:p"), "{why}");
        }
    }

    #[test]
    fn only_a_record_whose_groups_are_paused_and_idle_is_copied() {
        let mut record = Record::default();
        assert!(
            check_copyable(&record, Time::from_millis(5)).expect_err("empty").contains("no group")
        );
        let mut entry = GroupEntry::new("127.0.0.1:1".parse().expect("an address"));
        let group = GroupName::new("a").expect("a name");
        let mut apply = |entry: &GroupEntry, expect| {
            let entry = Some(entry.clone().into());
            let what = String::new();
            let change = Change { group: group.clone(), expect, what, entry, history: None };
            record.apply(&[change]).expect("in order");
            check_copyable(&record, Time::from_millis(5))
        };
        assert!(apply(&entry, 0).expect_err("active").contains("pause all groups first"));
        let at = Time::from_millis(1);
        entry.status = Status::Paused { reason: None, until: None, at, others_act: false };
        assert_eq!(apply(&entry, 1), Ok(()));
        entry.status = Status::Paused { reason: None, until: Some(at), at, others_act: false };
        assert!(apply(&entry, 2).expect_err("it has ended").contains("pause all groups first"));
        entry.leaving = Some(at);
        assert!(apply(&entry, 3).expect_err("it leaves").contains("in progress on a"));
    }

    #[test]
    fn the_pause_that_ends_first_is_named() {
        let mut record = Record::default();
        let mut add = |name: &str, until: Option<u64>| {
            let mut entry = GroupEntry::new("127.0.0.1:1".parse().expect("an address"));
            let until = until.map(Time::from_millis);
            entry.status =
                Status::Paused { reason: None, until, at: Time::ZERO, others_act: false };
            let (group, entry) = (GroupName::new(name).expect("a name"), Some(entry.into()));
            let change = Change { group, expect: 0, what: String::new(), entry, history: None };
            record.apply(&[change]).expect("it is new");
            describe_ending_pause(&record)
        };
        assert_eq!(add("a", None), None);
        add("b", Some(9000));
        assert!(add("c", Some(8000)).is_some_and(|warning| warning.contains("pause of c ends")));
    }
}
