use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failover_core::policy::{AcrossLocations, InstancePolicy, OnFailedFailover};
use failover_core::record::{HookEvent, Rule};
use failover_front::Role;

use super::*;
use crate::cli::{Parsed, load};
use failover_core::policy::GROUPS_MAX;

mod brokers;
mod files;
mod passwords;
mod sources;
mod tables;

const ORIGINAL: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/original-failover.toml");
const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../etc/failover.toml");

/// A file that is deleted at the end of its test.
struct TempFile(PathBuf);

impl TempFile {
    fn new(name: &str, text: &str) -> Self {
        let id = format!("redis-failover-{}-{name}", std::process::id());
        let path = std::env::temp_dir().join(id);
        std::fs::write(&path, text).expect("the temporary directory is writable");
        Self(path)
    }

    fn flag(&self, name: &str) -> String {
        format!("-{name}={}", self.0.display())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn parse(flags: &[&str], environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let args = std::iter::once("redis-failover").chain(flags.iter().copied());
    let environment = |name: &str| {
        let found = environment.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| OsString::from(value))
    };
    match load(args, environment)? {
        Parsed::Run(config) => Ok(*config),
        Parsed::Print(text) => panic!("printed {text}"),
        Parsed::Doctor(_) | Parsed::Migrate(_) | Parsed::Job(_) => panic!("it is a command"),
    }
}

fn flags(flags: &[&str]) -> Config {
    parse(flags, &[]).unwrap_or_else(|error| panic!("{flags:?}: {error}"))
}

fn flags_error(flags: &[&str]) -> String {
    match parse(flags, &[]) {
        Ok(config) => panic!("{flags:?} gave {config:?}"),
        Err(error) => error.to_string(),
    }
}

fn file(text: &str) -> Result<Config, ConfigError> {
    let mut draft = Draft::default();
    draft.add_file(file::parse(Path::new("f.toml"), text)?)?;
    draft.finish()
}

fn file_ok(text: &str) -> Config {
    file(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn file_error(text: &str) -> String {
    match file(text) {
        Ok(config) => panic!("{text} gave {config:?}"),
        Err(error) => error.to_string(),
    }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn addrs(texts: &[&str]) -> Vec<Addr> {
    texts.iter().map(|text| text.parse().expect("an address")).collect()
}

fn password(credentials: &Credentials) -> Option<&str> {
    credentials.password.as_ref().map(ExposeSecret::expose_secret)
}

fn printed(flags: &[&str]) -> String {
    let args = std::iter::once("redis-failover").chain(flags.iter().copied());
    match load(args, |_: &str| None).expect("nothing is wrong") {
        Parsed::Run(config) => panic!("{flags:?} gave {config:?}"),
        Parsed::Print(text) => text,
        Parsed::Doctor(_) | Parsed::Migrate(_) | Parsed::Job(_) => panic!("it is a command"),
    }
}

#[test]
fn a_config_built_in_code_is_checked_the_same() {
    assert!(Config::default().validate().is_ok());
    let mut config = Config {
        masters: addrs(&["a:1"]),
        groups: vec![GroupConfig::new("cache", addrs(&["b:1"]).remove(0))],
        ..Config::default()
    };
    config.validate().expect("valid");
    config.groups[0].policy = Some(Policy { quorum: 3, ..Policy::default() });
    let error = config.validate().expect_err("too large").to_string();
    assert_eq!(error, "group \"cache\": quorum is 3, but the cluster has 1 voter");
    config.groups[0].policy = None;
    config.groups[0].master = config.masters[0].clone();
    let error = config.validate().expect_err("twice").to_string();
    assert_eq!(error, "group \"cache\": a:1 is already an instance of the group \"a:1\"");
}
