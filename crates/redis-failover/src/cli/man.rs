//! `redis-failover man`: the manual page, from the same words as the help.

use clap::{Arg, ArgMatches, Command};
use clap_mangen::Man;

use super::{Environment, Parsed, program};
use crate::config::ConfigError;

const COMMAND: &str = "command";

pub(super) fn command() -> Command {
    Command::new("man")
        .about("Prints the manual page of the program or of a command, for man -l -")
        .arg(Arg::new(COMMAND).value_name("COMMAND").help("the command"))
}

pub(super) fn read(matches: &ArgMatches, _: Environment<'_>) -> Result<Parsed, ConfigError> {
    let mut program = program();
    // Names the page of a command after the program, too.
    program.build();
    let page = match matches.get_one::<String>(COMMAND) {
        None => program,
        Some(name) => match program.find_subcommand(name) {
            Some(command) => command.clone(),
            None => return Err(ConfigError::Usage(format!("there is no command {name}"))),
        },
    };
    let mut text = Vec::new();
    Man::new(page)
        .render(&mut text)
        .map_err(|error| ConfigError::Invalid(format!("the page cannot be written: {error}")))?;
    Ok(Parsed::Print(String::from_utf8_lossy(&text).into_owned()))
}
