//! `redis-failover check`: checks the settings without starting anything.

use std::ffi::{OsStr, OsString};

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

use super::{CONFIG, Environment, Exit, Failure, Job, Parsed, load};
use crate::config::{BrokerKind, Config, ConfigError};
use crate::plural::counted;

const FILE: &str = "file";
const TO_MONITOR: &str = "to-monitor";

pub(super) fn command() -> Command {
    Command::new("check")
        .about("Checks the settings without starting anything")
        .arg(
            Arg::new(FILE)
                .value_name("FILE")
                .value_parser(value_parser!(OsString))
                .help("config file [default: REDIS_FAILOVER_CONFIG]"),
        )
        .arg(
            Arg::new(TO_MONITOR)
                .long(TO_MONITOR)
                .action(ArgAction::SetTrue)
                .help("exit with status 3 if there would be nothing to monitor"),
        )
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let file = matches.get_one::<OsString>(FILE);
    let mut flag = OsString::from(format!("--{CONFIG}="));
    flag.push(file.map_or(OsStr::new(""), OsString::as_os_str));
    let Parsed::Run(config) = load([OsString::from("redis-failover"), flag], environment)? else {
        return Err(ConfigError::Usage("this is not a configuration file".to_owned()));
    };
    let is_idle = config.broker == BrokerKind::None && config.all_groups().next().is_none();
    if is_idle && matches.get_flag(TO_MONITOR) {
        let why = "there is nothing to monitor yet: add masters to the settings";
        return Ok(Parsed::Job(Job::new(async move { Err(Failure::new(Exit::Refused, why)) })));
    }
    Ok(Parsed::Print(summary(&config)))
}

fn summary(config: &Config) -> String {
    let groups = match config.all_groups().count() {
        0 => "no groups".to_owned(),
        count => counted(count, "group"),
    };
    let valid = format!("the settings are valid: {groups}, broker {}", config.broker);
    [vec![valid], config.warnings(), crate::auth::file_problems(config)]
        .concat()
        .join("\nwarning: ")
}
