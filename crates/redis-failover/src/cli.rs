//! The command line: reads flags, environment and file into a [`Config`], or one of the commands.
//!
//! This module does not access the process. The caller passes arguments and environment, prints the result and sets the
//! exit status.

mod answers;
mod check;
mod completions;
mod consent;
mod doctor;
mod events;
mod exchange;
mod failover;
mod forget;
mod front;
mod history;
mod import;
mod job;
mod known_members;
mod login;
mod man;
mod members;
mod migrate;
mod mistake;
mod node_answer;
mod nodes;
mod operate;
mod ours;
mod output;
mod overview;
mod pause;
mod replace;
mod resume;
mod rule;
mod screen;
mod sentinels;
mod status;
mod switchover;
mod table;
mod takeover;
mod top;
mod unused_variables;

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use clap::{Arg, ArgMatches, Command, value_parser};

use crate::config::{
    Config, ConfigError, Draft, Given, Origin, SECTIONS, Setting, Value, read_file,
    read_sentinel_file,
};
pub use doctor::{Doctor, Found};
pub use job::{Exit, Failure, Job};
pub use migrate::Migrate;
pub use unused_variables::unused_variables_warning;

/// Looks up a variable of the environment.
type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// A command for the parser, and the function that reads its arguments.
type Subcommand =
    (fn() -> Command, fn(&ArgMatches, Environment<'_>) -> Result<Parsed, ConfigError>);

/// All commands, in the order of the help. Each has a file of its own.
const COMMANDS: &[Subcommand] = &[
    (status::command, status::read),
    (top::command, top::read),
    (history::command, history::read),
    (switchover::command, switchover::read),
    (failover::command, failover::read),
    (pause::command, pause::read),
    (resume::command, resume::read),
    (rule::command, rule::read),
    (forget::command, forget::read),
    (members::command, members::read),
    (front::command, front::read),
    (doctor::command, doctor::read),
    (migrate::command, migrate::read),
    (import::command, import::read),
    (takeover::command, takeover::read),
    (check::command, check::read),
    (completions::command, completions::read),
    (man::command, man::read),
];

/// The names of the flags for configuration files.
const CONFIG: &str = "config";
const CONFIG_ENVIRONMENT: &str = "REDIS_FAILOVER_CONFIG";
const SENTINEL: &str = "sentinel";
const SENTINEL_ENVIRONMENT: &str = "REDIS_FAILOVER_SENTINEL";

const AFTER_HELP: &str = "\
A flag is written -flag=value, -flag value, --flag=value or --flag value.
Every setting can also be in the config file or in the environment as REDIS_FAILOVER_<FLAG>.
Flags override the environment, which overrides the file, which overrides the defaults.
A password or secret is never a flag: use redis_password_file and cluster_secret_file, or redis_password
and cluster_secret in the file or environment.";

/// The meaning of a command line.
#[derive(Debug)]
pub enum Parsed {
    /// Start the daemon with these valid settings.
    Run(Box<Config>),
    /// Ask a running node to examine groups.
    Doctor(Doctor),
    /// Copy the record from one broker to another.
    Migrate(Box<Migrate>),
    /// Run another command.
    Job(Job),
    /// Print this text and do nothing else: the help or the version.
    Print(String),
}

/// Reads arguments (the first one is the program's name), environment and file.
///
/// # Errors
/// The first mistake, with its place. Nothing is started then, and the exit status is 2.
pub fn load<A: Into<OsString>>(
    args: impl IntoIterator<Item = A>,
    environment: impl Fn(&str) -> Option<OsString>,
) -> Result<Parsed, ConfigError> {
    parse(args, environment, |_| Ok(()))
}

/// Like [`load`], for a reload of the node that these arguments have started.
///
/// # Errors
/// Also if a file is a pipe: it would be empty now, which sets everything to its default.
pub fn load_again<A: Into<OsString>>(
    args: impl IntoIterator<Item = A>,
    environment: impl Fn(&str) -> Option<OsString>,
) -> Result<Parsed, ConfigError> {
    parse(args, environment, |path| {
        if !path.metadata().is_ok_and(|file| file.file_type().is_fifo()) {
            return Ok(());
        }
        let error = io::Error::other("it is a pipe, which can be read only once; restart the node");
        Err(ConfigError::Unreadable { path: path.to_owned(), error })
    })
}

fn parse<A: Into<OsString>>(
    args: impl IntoIterator<Item = A>,
    environment: impl Fn(&str) -> Option<OsString>,
    check_file: impl Fn(&Path) -> Result<(), ConfigError>,
) -> Result<Parsed, ConfigError> {
    let args = with_two_dashes(args.into_iter().map(Into::into));
    let program = program();
    let named =
        |arg: &OsString| program.get_subcommands().find(|command| arg == command.get_name());
    let of_command = args.iter().skip(1).find_map(named);
    let matches = match program.clone().try_get_matches_from(&args) {
        Ok(matches) => matches,
        // The parser returns the help and the version as errors.
        Err(error) if !error.use_stderr() => return Ok(Parsed::Print(error.to_string())),
        Err(error) => {
            let mistake = mistake::in_one_sentence(&error, of_command);
            return Err(match of_command {
                Some(command) => ConfigError::Invalid(format!(
                    "{mistake}; see redis-failover {} --help",
                    command.get_name()
                )),
                None => ConfigError::Usage(mistake),
            });
        }
    };

    if let Some((name, of_command)) = matches.subcommand() {
        let (entry, command) = COMMANDS
            .iter()
            .map(|entry| (entry, entry.0()))
            .find(|(_, command)| command.get_name() == name)
            .expect("the parser knows no others");
        if matches.args_present() {
            return Err(ConfigError::Usage(format!(
                "a setting before the command {name} has no effect: the command takes {}, written after its name",
                mistake::accepted_args(&command)
            )));
        }
        return entry.1(of_command, &environment);
    }
    let mut draft = Draft::default();
    let path = |flag, variable| {
        let given = matches.get_one::<OsString>(flag).cloned().filter(|path| !path.is_empty());
        given.or_else(|| environment(variable)).filter(|path| !path.is_empty())
    };
    if let Some(path) = path(SENTINEL, SENTINEL_ENVIRONMENT) {
        check_file(Path::new(&path))?;
        draft.add_sentinel_file(read_sentinel_file(Path::new(&path))?)?;
    }
    if let Some(path) = path(CONFIG, CONFIG_ENVIRONMENT) {
        check_file(Path::new(&path))?;
        draft.add_file(read_file(Path::new(&path))?)?;
    }
    draft.add(from_environment(environment)?)?;
    draft.add(from_flags(&matches))?;
    draft.finish().map(Box::new).map(Parsed::Run)
}

/// The definition of the command line, for the parser, the help, the manual and shell completions.
fn program() -> Command {
    let mut command = Command::new("redis-failover")
        .bin_name("redis-failover")
        .version(env!("CARGO_PKG_VERSION"))
        .about(env!("CARGO_PKG_DESCRIPTION"))
        .after_help(AFTER_HELP)
        // If a flag is repeated, the last one counts, as in the original.
        .args_override_self(true)
        .disable_help_subcommand(true)
        .subcommands(COMMANDS.iter().map(|(command, _)| command()))
        .arg(
            Arg::new(CONFIG)
                .long(CONFIG)
                .value_name("FILE")
                .value_parser(value_parser!(OsString))
                .help("config file (TOML)"),
        )
        .arg(
            Arg::new(SENTINEL)
                .long(SENTINEL)
                .value_name("FILE")
                .value_parser(value_parser!(OsString))
                .help("sentinel.conf of the Redis Sentinel that this node replaces"),
        );
    for (heading, settings) in SECTIONS {
        for setting in settings.iter().filter(|setting| setting.is_flag) {
            command = command.arg(
                Arg::new(setting.key)
                    .long(setting.key)
                    .value_name(setting.value_name)
                    .help(setting.help)
                    .help_heading(*heading)
                    // The setting itself refuses a negative number, with a reason.
                    .allow_negative_numbers(true),
            );
        }
    }
    command
}

/// One or two dashes are the same, as in the original. Only single letters and negative numbers keep one dash.
fn with_two_dashes(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut ended = false;
    args.map(|arg| {
        ended |= arg == "--";
        let bytes = arg.as_encoded_bytes();
        let is_long = bytes.len() > 2
            && bytes[0] == b'-'
            && (bytes[1].is_ascii_alphabetic() || bytes[1] == b'_');
        if ended || !is_long {
            return arg;
        }
        let mut long = OsString::from("-");
        long.push(arg);
        long
    })
    .collect()
}

fn from_environment(
    environment: impl Fn(&str) -> Option<OsString>,
) -> Result<Vec<Given>, ConfigError> {
    let mut source = Vec::new();
    for setting in Setting::all() {
        let name = setting.environment();
        let Some(value) = environment(&name) else {
            continue;
        };
        let origin = Origin::Environment { name };
        let Ok(value) = value.into_string() else {
            return Err(origin.error("the value is not UTF-8"));
        };
        // Supervisors may pass empty variables.
        if value.is_empty() && !setting.is_listen_addr() {
            continue;
        }
        source.push(Given { setting, value: Value::Word(value), origin });
    }
    Ok(source)
}

fn from_flags(matches: &ArgMatches) -> Vec<Given> {
    Setting::all()
        .filter(|setting| setting.is_flag)
        .filter_map(|setting| {
            let value = matches.get_one::<String>(setting.key)?;
            Some(Given {
                setting,
                value: Value::Word(value.clone()),
                origin: Origin::Flag { name: setting.key },
            })
        })
        .collect()
}
