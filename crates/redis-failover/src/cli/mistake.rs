//! What is wrong with a command line, in one sentence.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::config::Setting;

/// The parser's report without its usage, and without the values of settings: a mistyped flag may carry a password.
pub(super) fn in_one_sentence(error: &clap::Error, of_command: Option<&Command>) -> String {
    let kind = error.kind();
    let given = text(error, ContextKind::InvalidArg).unwrap_or_default();
    let name = given.split(['=', ' ']).next().unwrap_or_default();
    if name.starts_with('-') {
        if kind == ErrorKind::UnknownArgument {
            return unknown_flag(error, name, of_command);
        }
        let value = text(error, ContextKind::InvalidValue).unwrap_or_default();
        if kind == ErrorKind::InvalidValue && value.is_empty() {
            return format!("the flag {name} needs a value");
        }
    }
    let given = text(error, ContextKind::InvalidSubcommand).unwrap_or(given);
    let is_unknown = matches!(kind, ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
    if let Some(verb) = text(error, ContextKind::InvalidSubcommand)
        && kind == ErrorKind::ArgumentConflict
    {
        return format!("write the flags after {verb}");
    }
    match of_command {
        Some(_) if is_unknown && given == "help" => {
            return "there is no command \"help\"".to_owned();
        }
        Some(command) if is_unknown => {
            let (command, takes) = (command.get_name(), accepted_args(command));
            return format!("unexpected argument \"{given}\": the command {command} takes {takes}");
        }
        Some(command) if kind == ErrorKind::MissingRequiredArgument => {
            let missing = texts(error, ContextKind::InvalidArg).iter();
            let missing = missing.map(|arg| {
                let name = arg.split(' ').next().unwrap_or_default();
                name.trim_matches(['<', '>']).to_owned()
            });
            let (command, takes) = (command.get_name(), accepted_args(command));
            return format!(
                "the command {command} needs {}: it takes {takes}",
                listed(missing.collect())
            );
        }
        None if is_unknown => {
            // The last suggestion is the closest match.
            return match texts(error, ContextKind::SuggestedSubcommand).last() {
                Some(other) => format!("there is no command \"{given}\", but there is {other}"),
                None => format!("there is no command \"{given}\""),
            };
        }
        _ => {}
    }
    let possible = texts(error, ContextKind::ValidValue);
    if let Some(value) = text(error, ContextKind::InvalidValue)
        && !possible.is_empty()
    {
        return format!("\"{value}\" is not one of {}", listed(possible.to_vec()));
    }
    let report = error.to_string();
    let first = report.lines().next().unwrap_or_default();
    first.trim_start_matches("error: ").to_owned()
}

fn unknown_flag(error: &clap::Error, name: &str, of_command: Option<&Command>) -> String {
    let key = name.trim_start_matches('-');
    let setting = Setting::of_key(key);
    if let Some(Setting { key, is_flag: false, .. }) = setting {
        return format!(
            "{key} is not a flag, because everyone on the machine could read it there: use {key}_file, \
             the environment or the config file"
        );
    }
    let has_it =
        |command: &&Command| command.get_arguments().any(|arg| arg.get_long() == Some(key));
    if let Some(command) = of_command.filter(has_it) {
        let command = command.get_name();
        return format!("write {name} after the command: redis-failover {command} {name}");
    }
    // A known flag is unknown to the parser when it follows a command.
    match (of_command, text(error, ContextKind::SuggestedArg)) {
        (Some(command), _) if setting.is_some() => {
            let (command, takes) = (command.get_name(), accepted_args(command));
            format!("the command {command} has no flag {name}: it takes {takes}")
        }
        (_, Some(other)) => format!("there is no flag {name}, but there is {other}"),
        (_, None) => format!("there is no flag {name}"),
    }
}

/// The arguments of a command, as a readable list.
pub(super) fn accepted_args(command: &Command) -> String {
    // Flags under their own help heading (login and TLS) are left out, because only some setups need them.
    let args = command.get_arguments().filter(|arg| arg.get_help_heading().is_none());
    let args = args.map(|arg| match (arg.get_long(), arg.get_value_names()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some([name, ..])) => name.to_string(),
        (None, _) => arg.get_id().to_string(),
    });
    let verbs = command.get_subcommands().map(|verb| verb.get_name().to_owned());
    listed(verbs.chain(args).collect())
}

fn listed(mut names: Vec<String>) -> String {
    match (names.pop(), names.as_slice()) {
        (None, _) => "nothing".to_owned(),
        (Some(last), []) => last,
        (Some(last), others) => format!("{} and {last}", others.join(", ")),
    }
}

fn text(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text),
        _ => None,
    }
}

fn texts(error: &clap::Error, kind: ContextKind) -> &[String] {
    match error.get(kind) {
        Some(ContextValue::Strings(texts)) => texts,
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::load;

    #[test]
    fn a_usage_error_suggests_the_correction() {
        for (line, sentence) in [
            (
                "stauts",
                "there is no command \"stauts\", but there is status; see redis-failover --help",
            ),
            (
                "swichover shop",
                "there is no command \"swichover\", but there is switchover; see redis-failover --help",
            ),
            ("xyz", "there is no command \"xyz\"; see redis-failover --help"),
            (
                "--nodes a:1 status",
                "write --nodes after the command: redis-failover status --nodes; see redis-failover status --help",
            ),
            (
                "status --formt json",
                "there is no flag --formt, but there is --format; see redis-failover status --help",
            ),
            (
                "status --format yaml",
                "\"yaml\" is not one of table and json; see redis-failover status --help",
            ),
            (
                "forget shop",
                "the command forget needs INSTANCE: it takes GROUP, INSTANCE, --yes, --nodes and --format; see \
                 redis-failover forget --help",
            ),
            (
                "status --nodes a",
                "flag -nodes: \"a\" is not an address: expected host:port: write http://host:port",
            ),
        ] {
            let args = std::iter::once("redis-failover").chain(line.split(' '));
            let error = load(args, |_: &str| None).expect_err(line).to_string();
            assert_eq!(error, sentence, "{line}");
        }
    }
}
