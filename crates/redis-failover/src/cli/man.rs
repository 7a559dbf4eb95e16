//! `redis-failover man`: the manual page, from the same words as the help.

use clap::{Arg, ArgMatches, Command};
use clap_mangen::Man;

use super::{Environment, Parsed, program};
use crate::config::ConfigError;

const COMMAND: &str = "command";

pub(super) fn command() -> Command {
    Command::new("man")
        .about("Prints the manual page of the program or of a command, for man -l -")
        .arg(Arg::new(COMMAND).value_name("COMMAND").num_args(1..=2).help("the command"))
}

pub(super) fn read(matches: &ArgMatches, _: Environment<'_>) -> Result<Parsed, ConfigError> {
    let mut page = program();
    // Names the page of a command after the program, too.
    page.build();
    for name in matches.get_many::<String>(COMMAND).into_iter().flatten() {
        let unknown = || ConfigError::Usage(format!("there is no command {name}"));
        page = page.find_subcommand(name).ok_or_else(unknown)?.clone();
    }
    let mut text = Vec::new();
    Man::new(page)
        .source(concat!("redis-failover ", env!("CARGO_PKG_VERSION")))
        .render(&mut text)
        .map_err(|error| ConfigError::Invalid(format!("the page cannot be written: {error}")))?;
    Ok(Parsed::Print(String::from_utf8_lossy(&text).into_owned()))
}
