//! `redis-failover failover`: replaces a dead master at once.

use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Map, json};

use super::{Environment, Parsed, replace};
use crate::config::ConfigError;

const FORCE: &str = "force";

pub(super) fn command() -> Command {
    replace::args(Command::new("failover")).about("Replaces a dead master at once").arg(
        Arg::new(FORCE)
            .long(FORCE)
            .action(ArgAction::SetTrue)
            .help("replace the master even if it is not known to be dead: writes may be lost"),
    )
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let wish = Map::from_iter([("force".to_owned(), json!(matches.get_flag(FORCE)))]);
    replace::read((matches, environment), "failover", wish, Duration::ZERO)
}
