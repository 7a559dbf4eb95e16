//! `ACL`: there is one user, `default`, in addition to clients that have logged in with a token.

use bytes::Bytes;

use super::commands::text;
use super::reply::Reply;
use super::session::Session;

/// The categories of the commands in this program.
const CATEGORIES: &[&str] = &["admin", "fast", "slow", "dangerous", "connection", "pubsub"];

const HELP: &[&str] = &[
    "ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CAT",
    "    List all command categories.",
    "GETUSER <username>",
    "    Get the user's details.",
    "LIST",
    "    Show users details in config file format.",
    "USERS",
    "    List all the registered usernames.",
    "WHOAMI",
    "    Return the current connection username.",
    "HELP",
    "    Print this help.",
];

pub(super) fn answer(session: &Session, what: &str, args: &[Bytes]) -> Reply {
    let has_password = session.context.client_logins.has_password();
    match what {
        "whoami" => Reply::text(&*session.caller.name),
        "users" => Reply::texts(["default"]),
        "list" if has_password => Reply::texts(["user default on ~* &* +@all"]),
        "list" => Reply::texts(["user default on nopass ~* &* +@all"]),
        "cat" => Reply::texts(CATEGORIES.iter().copied()),
        "getuser" if args.first().is_some_and(|name| text(name) == "default") => {
            details(has_password)
        }
        "getuser" => Reply::Null,
        _ => Reply::lines(HELP.iter().copied()),
    }
}

/// The user. Passwords are not shown.
fn details(has_password: bool) -> Reply {
    let flags: &[&str] = if has_password { &["on"] } else { &["on", "nopass"] };
    let flags = Reply::Set(flags.iter().copied().map(Reply::text).collect());
    let fields = [
        ("flags", flags),
        ("passwords", Reply::Array(Vec::new())),
        ("commands", Reply::text("+@all")),
        ("keys", Reply::text("~*")),
        ("channels", Reply::text("&*")),
        ("selectors", Reply::Array(Vec::new())),
    ];
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}
