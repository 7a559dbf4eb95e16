//! `ACL`: there is one user, `default`, in addition to clients that have logged in with a token.

use bytes::Bytes;

use super::reply::ClientReply;
use super::request::text;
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

pub(super) fn answer(session: &Session, what: &str, args: &[Bytes]) -> ClientReply {
    let has_password = session.context.client_logins.has_password();
    match what {
        "whoami" => ClientReply::text(&*session.caller.name),
        "users" => ClientReply::texts(["default"]),
        "list" if has_password => ClientReply::texts(["user default on ~* &* +@all"]),
        "list" => ClientReply::texts(["user default on nopass ~* &* +@all"]),
        "cat" => ClientReply::texts(CATEGORIES.iter().copied()),
        "getuser" if args.first().is_some_and(|name| text(name) == "default") => {
            details(has_password)
        }
        "getuser" => ClientReply::Null,
        _ => ClientReply::lines(HELP.iter().copied()),
    }
}

/// The user. Passwords are not shown.
fn details(has_password: bool) -> ClientReply {
    let flags: &[&str] = if has_password { &["on"] } else { &["on", "nopass"] };
    let flags = ClientReply::Set(flags.iter().copied().map(ClientReply::text).collect());
    let fields = [
        ("flags", flags),
        ("passwords", ClientReply::Array(Vec::new())),
        ("commands", ClientReply::text("+@all")),
        ("keys", ClientReply::text("~*")),
        ("channels", ClientReply::text("&*")),
        ("selectors", ClientReply::Array(Vec::new())),
    ];
    ClientReply::Map(
        fields.into_iter().map(|(name, value)| (ClientReply::text(name), value)).collect(),
    )
}
