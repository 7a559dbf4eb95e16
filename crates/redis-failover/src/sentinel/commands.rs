//! Checks a request, and calls the function for its command.

use bytes::Bytes;

use super::command_table::COMMANDS;
use super::reply::ClientReply;
use super::request::text;
use super::session::Session;
use super::{acl, change, connection, describe, groups, info, lists, node, settings};
use crate::auth::Rights;

/// Commands that a RESP2 connection may send while it has subscriptions.
const WHILE_SUBSCRIBED: &[&str] =
    &["subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit"];

/// Commands that change something, and are refused for read-only clients.
const CHANGES: &[&str] = &[
    "client|kill",
    "sentinel|failover",
    "sentinel|monitor",
    "sentinel|remove",
    "sentinel|reset",
    "sentinel|set",
];

/// Maximum number of characters of an unknown command, and of its arguments, in the error message.
const ECHOED_CHARS_MAX: usize = 128;

/// Answers a request. An empty request has no answer.
pub(super) async fn answer(session: &mut Session, words: &[Bytes]) -> ClientReply {
    let Some((first, args)) = words.split_first() else { return ClientReply::Several(Vec::new()) };
    // A web page can make a browser send HTTP to this port. Redis closes such connections too.
    if first.eq_ignore_ascii_case(b"post") || first.eq_ignore_ascii_case(b"host:") {
        tracing::warn!("{} sent HTTP to sentinel_addr and was disconnected", session.client().addr);
        session.should_close = true;
        return ClientReply::Several(Vec::new());
    }
    let (name, args) = match find(first, args) {
        Ok(found) => found,
        Err(refusal) => return refusal,
    };
    match session.caller.rights {
        Rights::None if !["auth", "hello", "quit"].contains(&name) => {
            return ClientReply::error("NOAUTH Authentication required.");
        }
        Rights::Read if CHANGES.contains(&name) => {
            return ClientReply::error(format!(
                "NOPERM User {} has no permissions to run the '{name}' command",
                session.caller.name
            ));
        }
        Rights::None | Rights::Read | Rights::All => {}
    }
    if session.is_listening_only() && !WHILE_SUBSCRIBED.contains(&name) {
        return ClientReply::error(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context"
        ));
    }
    let now = session.context.now();
    {
        let mut details = session.client().details();
        (details.command, details.command_at) = (name, now);
    }
    match name {
        "subscribe" => session.subscribe(args, false),
        "psubscribe" => session.subscribe(args, true),
        "unsubscribe" => session.unsubscribe(args, false),
        "punsubscribe" => session.unsubscribe(args, true),
        "info" => {
            let wanted: Vec<String> = args.iter().map(text).collect();
            lists::build_blocking(&session.context, move |context| info::sections(context, &wanted))
                .await
        }
        "role" => lists::build_blocking(&session.context, groups::role).await,
        _ => match name.split_once('|') {
            Some(("sentinel", what)) => sentinel(session, what, args).await,
            Some(("acl", what)) => acl::answer(session, what, args),
            Some(("command", what)) => describe::answer(what, args),
            _ if name == "command" => describe::answer("info", args),
            _ => connection::answer(session, name, args).await,
        },
    }
}

async fn sentinel(session: &Session, what: &str, args: &[Bytes]) -> ClientReply {
    let (context, proto) = (&session.context, session.proto);
    let first = || args.first().map(text).unwrap_or_default();
    if let Some(caller) =
        session.name().filter(|_| CHANGES.contains(&format!("sentinel|{what}").as_str()))
    {
        // The other arguments may have a password.
        let group = args.first().map(shortened).unwrap_or_default();
        tracing::info!("{caller} sends SENTINEL {} {group:?}", what.to_ascii_uppercase());
    }
    match what {
        "masters" | "primaries" => lists::masters(context, proto).await,
        "master" | "primary" => groups::master(context, proto, &first()),
        "replicas" | "slaves" => groups::replicas(context, proto, &first()),
        "sentinels" => groups::sentinels(context, proto, &first()),
        "get-master-addr-by-name" | "get-primary-addr-by-name" => {
            groups::address(context, &first())
        }
        "is-master-down-by-addr" | "is-primary-down-by-addr" => groups::is_down(context, args),
        "ckquorum" => groups::check_quorum(context, &first()),
        "info-cache" => groups::info_cache(context, args),
        "failover" => change::failover(context, session.name(), args).await,
        "monitor" => change::monitor(context, args).await,
        "remove" => change::remove(context, &first()),
        "reset" => change::reset(context, &first()).await,
        "set" => settings::set(context, args).await,
        _ => node::answer(context, what, args),
    }
}

/// The full name of the command, and its arguments.
fn find<'a>(first: &Bytes, args: &'a [Bytes]) -> Result<(&'static str, &'a [Bytes]), ClientReply> {
    let words = args.len() + 1;
    let command =
        COMMANDS.iter().find(|command| first.eq_ignore_ascii_case(command.name.as_bytes()));
    let Some(command) = command else { return Err(unknown(first, args)) };
    if let (Some(word), false) = (args.first(), command.subcommands.is_empty()) {
        let found = command.subcommands.iter().find(|(name, _)| {
            let own = name.split_once('|').map_or(*name, |(_, own)| own);
            word.eq_ignore_ascii_case(own.as_bytes())
        });
        let Some((name, arity)) = found else {
            let container = command.name.to_ascii_uppercase();
            let word = shortened(word);
            return Err(ClientReply::error(format!(
                "ERR unknown subcommand '{word}'. Try {container} HELP."
            )));
        };
        return if matches_arity(*arity, words) {
            Ok((name, &args[1..]))
        } else {
            Err(wrong_arity(name))
        };
    }
    if matches_arity(command.arity, words) {
        Ok((command.name, args))
    } else {
        Err(wrong_arity(command.name))
    }
}

fn matches_arity(arity: i64, words: usize) -> bool {
    let words = i64::try_from(words).unwrap_or(i64::MAX);
    if arity < 0 { words >= -arity } else { words == arity }
}

fn wrong_arity(name: &str) -> ClientReply {
    ClientReply::error(format!("ERR wrong number of arguments for '{name}' command"))
}

fn unknown(name: &Bytes, args: &[Bytes]) -> ClientReply {
    let mut repeated = String::new();
    for arg in args {
        if repeated.len() >= ECHOED_CHARS_MAX {
            break;
        }
        repeated.push_str(&format!("'{}' ", shortened(arg)));
    }
    let name = shortened(name);
    ClientReply::error(format!(
        "ERR unknown command '{name}', with args beginning with: {repeated}"
    ))
}

fn shortened(word: &Bytes) -> String {
    text(word).chars().take(ECHOED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(request: &str) -> Result<&'static str, ClientReply> {
        let words: Vec<Bytes> =
            request.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        find(&words[0], &words[1..]).map(|(name, _)| name)
    }

    #[test]
    fn requests_are_found_and_refused_in_the_words_of_a_server() {
        assert_eq!(
            ask("SENTINEL Get-Master-Addr-By-Name x"),
            Ok("sentinel|get-master-addr-by-name")
        );
        assert_eq!(ask("command"), Ok("command"));
        for (request, refusal) in [
            ("FOO a b", "ERR unknown command 'FOO', with args beginning with: 'a' 'b' "),
            ("SENTINEL", "ERR wrong number of arguments for 'sentinel' command"),
            ("SENTINEL masters x", "ERR wrong number of arguments for 'sentinel|masters' command"),
            ("CLIENT no-touch on", "ERR unknown subcommand 'no-touch'. Try CLIENT HELP."),
        ] {
            assert_eq!(ask(request), Err(ClientReply::error(refusal)), "{request}");
        }
    }
}
