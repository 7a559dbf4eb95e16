//! `COMMAND`: the list of commands, for clients that ask for it.

use bytes::Bytes;

use super::command_table::{COMMANDS, CommandSpec};
use super::reply::ClientReply;
use super::request::text;

const HELP: &[&str] = &[
    "COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "(no subcommand)",
    "    Return details about all commands.",
    "COUNT",
    "    Return the total number of commands.",
    "DOCS [<command-name> ...]",
    "    Return documentation (always empty).",
    "INFO [<command-name> ...]",
    "    Return details about multiple commands.",
    "LIST",
    "    Return a list of all commands.",
    "HELP",
    "    Print this help.",
];

pub(super) fn answer(what: &str, args: &[Bytes]) -> ClientReply {
    match what {
        "count" => ClientReply::Integer(i64::try_from(COMMANDS.len()).unwrap_or(i64::MAX)),
        "docs" => ClientReply::Map(Vec::new()),
        "list" => {
            let within =
                |command: &'static CommandSpec| command.subcommands.iter().map(|(name, _)| *name);
            ClientReply::texts(
                COMMANDS.iter().flat_map(|all| std::iter::once(all.name).chain(within(all))),
            )
        }
        "info" if args.is_empty() => ClientReply::Array(COMMANDS.iter().map(details).collect()),
        "info" => ClientReply::Array(args.iter().map(|name| one(&text(name))).collect()),
        _ => ClientReply::lines(HELP.iter().copied()),
    }
}

fn one(name: &str) -> ClientReply {
    let found = COMMANDS.iter().find(|command| command.name.eq_ignore_ascii_case(name));
    found.map_or(ClientReply::NullArray, details)
}

fn details(command: &CommandSpec) -> ClientReply {
    let within =
        command.subcommands.iter().map(|(name, arity)| entry(command, name, *arity, Vec::new()));
    entry(command, command.name, command.arity, within.collect())
}

/// Name, arity, flags, first key, last key, step, categories, tips, key specifications, subcommands.
fn entry(command: &CommandSpec, name: &str, arity: i64, within: Vec<ClientReply>) -> ClientReply {
    let words = |words: &[&str], mark: &str| {
        ClientReply::Set(
            words.iter().map(|word| ClientReply::Simple(format!("{mark}{word}"))).collect(),
        )
    };
    let none = || ClientReply::Set(Vec::new());
    ClientReply::Array(vec![
        ClientReply::text(name),
        ClientReply::Integer(arity),
        words(command.flags, ""),
        ClientReply::Integer(0),
        ClientReply::Integer(0),
        ClientReply::Integer(0),
        words(command.categories, "@"),
        none(),
        none(),
        ClientReply::Array(within),
    ])
}
