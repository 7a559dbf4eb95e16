//! Commands about the connection itself: `PING`, `HELLO`, `AUTH`, `CLIENT`, `QUIT`, and refusals.

use std::time::Duration;

use bytes::Bytes;
use failover_core::time::Time;

use super::clients::SentinelClient;
use super::login::DEFAULT_USER;
use super::reply::{ClientReply, Proto};
use super::request::text;
use super::session::Session;
use super::{REPORTED_VERSION, SentinelState};
use crate::auth::{Caller, Rights};

/// Maximum length of the name of a connection or library, in bytes.
const NAME_BYTES_MAX: usize = 256;

const HELP: &[&str] = &[
    "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GETNAME",
    "    Return the name of the current connection.",
    "ID",
    "    Return the ID of the current connection.",
    "INFO",
    "    Return information about the current client connection.",
    "KILL <ip:port>",
    "    Kill connection made from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Kill connections. Options are: ID, ADDR, LADDR, TYPE, USER, MAXAGE, SKIPME.",
    "LIST [TYPE (NORMAL|PUBSUB) | ID <client-id> [<client-id> ...]]",
    "    Return information about client connections.",
    "SETNAME <name>",
    "    Assign the name <name> to the current connection.",
    "SETINFO <option> <value>",
    "    Set client meta attr. Options are: LIB-NAME, LIB-VER.",
    "HELP",
    "    Print this help.",
];

pub(super) async fn answer(session: &mut Session, name: &str, args: &[Bytes]) -> ClientReply {
    let client = session.client();
    let now = session.context.now();
    match name {
        "ping" => ping(session, args),
        "hello" => hello(session, args).await,
        "auth" => match log_in(session, args).await {
            Ok(caller) => {
                session.set_caller(caller);
                ClientReply::ok()
            }
            Err(refusal) => refusal,
        },
        "quit" => {
            session.should_close = true;
            ClientReply::ok()
        }
        "publish" => publish(args),
        "shutdown" => ClientReply::error(
            "ERR SHUTDOWN is refused, because this node monitors masters and votes; stop its service or send SIGTERM",
        ),
        "client|id" => ClientReply::Integer(client.id),
        "client|getname" => match client.details().name.as_str() {
            "" => ClientReply::Null,
            name => ClientReply::text(name),
        },
        "client|setname" => {
            let named = store_name(&args[0], |name| client.details().name = name, "Client names");
            named.err().unwrap_or_else(ClientReply::ok)
        }
        "client|setinfo" => set_info(client, args),
        "client|info" => ClientReply::Verbatim(client.line(now) + "\n"),
        "client|list" => list(&session.context, args, now),
        "client|kill" => kill(session, args, now),
        // There are no keys to track or evict, but some clients require an OK.
        "client|tracking" | "client|no-evict" => ClientReply::ok(),
        "client|getredir" => ClientReply::Integer(-1),
        "client|reply" if args[0].eq_ignore_ascii_case(b"on") => ClientReply::ok(),
        "client|reply" => ClientReply::error("ERR only CLIENT REPLY ON is possible here"),
        _ => ClientReply::lines(HELP.iter().copied()),
    }
}

fn ping(session: &Session, args: &[Bytes]) -> ClientReply {
    match args {
        [] if session.is_listening_only() => ClientReply::texts(["pong", ""]),
        [] => ClientReply::Simple("PONG".to_owned()),
        [word] if session.is_listening_only() => {
            ClientReply::Array(vec![ClientReply::text("pong"), ClientReply::Bulk(word.clone())])
        }
        [word] => ClientReply::Bulk(word.clone()),
        _ => ClientReply::error("ERR wrong number of arguments for 'ping' command"),
    }
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`. An error changes nothing.
async fn hello(session: &mut Session, args: &[Bytes]) -> ClientReply {
    let (mut proto, mut caller) = (session.proto, session.caller.clone());
    let mut name = None;
    let mut rest = args;
    if let [version, others @ ..] = rest {
        proto = match text(version).parse::<i64>() {
            Ok(2) => Proto::Resp2,
            Ok(3) => Proto::Resp3,
            Ok(_) => return ClientReply::error("NOPROTO unsupported protocol version"),
            Err(_) => {
                return ClientReply::error(
                    "ERR Protocol version is not an integer or out of range",
                );
            }
        };
        rest = others;
    }
    while let [option, values @ ..] = rest {
        rest = match values {
            [user, password, others @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                match log_in(session, &[user.clone(), password.clone()]).await {
                    Ok(granted) => caller = granted,
                    Err(refusal) => return refusal,
                }
                others
            }
            [given, others @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                name = Some(given.clone());
                others
            }
            _ => {
                let option = text(option);
                return ClientReply::error(format!("ERR Syntax error in HELLO option '{option}'"));
            }
        };
    }
    if caller.rights == Rights::None {
        return ClientReply::error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        );
    }
    let client = session.client();
    if let Some(name) = name
        && let Err(refusal) = store_name(&name, |name| client.details().name = name, "Client names")
    {
        return refusal;
    }
    client.details().proto = proto;
    let fields = [
        ("server", ClientReply::text("redis")),
        ("version", ClientReply::text(REPORTED_VERSION)),
        ("proto", ClientReply::Integer(if proto == Proto::Resp3 { 3 } else { 2 })),
        ("id", ClientReply::Integer(client.id)),
        ("mode", ClientReply::text("sentinel")),
        ("modules", ClientReply::Array(Vec::new())),
    ];
    session.proto = proto;
    session.set_caller(caller);
    ClientReply::Map(
        fields.into_iter().map(|(name, value)| (ClientReply::text(name), value)).collect(),
    )
}

/// `AUTH [user] password`. Without a password the replies are those of a server without one.
async fn log_in(session: &Session, args: &[Bytes]) -> Result<Caller, ClientReply> {
    let logins = &session.context.client_logins;
    let (user, password) = match args {
        [password] if logins.has_password() => (&b"default"[..], password),
        [_] => {
            return Err(ClientReply::error(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            ));
        }
        [user, password] => (&**user, password),
        _ => return Err(ClientReply::error("ERR syntax error")),
    };
    let refusal = "WRONGPASS invalid username-password pair or user is disabled.";
    logins.log_in(session.peer, user, password).await.ok_or_else(|| ClientReply::error(refusal))
}

/// Real Sentinels send their hello messages with it. These are accepted and ignored.
fn publish(args: &[Bytes]) -> ClientReply {
    match *args[0] == *b"__sentinel__:hello" {
        true => ClientReply::Integer(1),
        false => ClientReply::error("ERR Only HELLO messages are accepted by Sentinel instances."),
    }
}

/// Stores a name if it is valid in `CLIENT LIST`.
fn store_name(name: &Bytes, store: impl FnOnce(String), what: &str) -> Result<(), ClientReply> {
    if name.len() > NAME_BYTES_MAX {
        return Err(ClientReply::error(format!(
            "ERR {what} cannot be longer than {NAME_BYTES_MAX} bytes"
        )));
    }
    if !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(ClientReply::error(format!(
            "ERR {what} cannot contain spaces, newlines or special characters."
        )));
    }
    store(text(name));
    Ok(())
}

fn set_info(client: &SentinelClient, args: &[Bytes]) -> ClientReply {
    let option = text(&args[0]);
    let set = match option.to_ascii_lowercase().as_str() {
        "lib-name" => store_name(&args[1], |name| client.details().library = name, "lib-name"),
        "lib-ver" => {
            store_name(&args[1], |version| client.details().library_version = version, "lib-ver")
        }
        _ => Err(ClientReply::error(format!("ERR Unrecognized option '{option}'"))),
    };
    set.err().unwrap_or_else(ClientReply::ok)
}

fn list(context: &SentinelState, args: &[Bytes], now: Time) -> ClientReply {
    let wanted = match args {
        [] => ClientFilter::default(),
        [kind, ids @ ..] if kind.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let ids: Option<Vec<i64>> = ids.iter().map(|id| text(id).parse().ok()).collect();
            let Some(ids) = ids else { return ClientReply::error("ERR Invalid client ID") };
            ClientFilter { ids, ..ClientFilter::default() }
        }
        [kind, of] if kind.eq_ignore_ascii_case(b"type") => {
            match ClientFilter::default().with(kind, of, now) {
                Ok(wanted) => wanted,
                Err(refused) => return refused,
            }
        }
        _ => return ClientReply::error("ERR syntax error"),
    };
    let clients = context.clients.all();
    let lines = clients.iter().filter(|client| wanted.matches(client));
    ClientReply::Verbatim(lines.map(|client| client.line(now) + "\n").collect())
}

fn kill(session: &mut Session, args: &[Bytes], now: Time) -> ClientReply {
    let (wanted, old_form) = match args {
        [addr] => (ClientFilter { addr: Some(text(addr)), ..ClientFilter::default() }, true),
        options => {
            let mut wanted =
                ClientFilter { skip_id: Some(session.client().id), ..ClientFilter::default() };
            for pair in options.chunks(2) {
                let [option, value] = pair else { return ClientReply::error("ERR syntax error") };
                wanted = match wanted.with(option, value, now) {
                    Ok(wanted) => wanted,
                    Err(refused) => return refused,
                };
            }
            (wanted, false)
        }
    };
    let clients = session.context.clients.all();
    // A user whose token was removed is still known by its connections.
    let is_known = |user: &&String| {
        *user == DEFAULT_USER || clients.iter().any(|client| **user == *client.details().user)
    };
    if let Some(user) = wanted.user.as_ref().filter(|user| !is_known(user)) {
        return ClientReply::error(format!("ERR No such user '{user}'"));
    }
    let mut killed = 0;
    for client in clients.iter().filter(|client| wanted.matches(client)) {
        killed += 1;
        if client.id == session.client().id {
            // Close the connection after the reply.
            session.should_close = true;
        } else {
            client.killed.notify_one();
        }
    }
    match (old_form, killed) {
        (true, 0) => ClientReply::error("ERR No such client"),
        (true, _) => ClientReply::ok(),
        (false, killed) => ClientReply::Integer(killed),
    }
}

/// A filter for connections. All conditions must be true.
#[derive(Default)]
struct ClientFilter {
    ids: Vec<i64>,
    addr: Option<String>,
    local_addr: Option<String>,
    user: Option<String>,
    subscribed: Option<bool>,
    /// Only connections that were opened before this time.
    before: Option<Time>,
    skip_id: Option<i64>,
    /// The filter asks for a type of client that does not exist here.
    matches_none: bool,
}

impl ClientFilter {
    fn with(self, option: &Bytes, value: &Bytes, now: Time) -> Result<Self, ClientReply> {
        let value = text(value);
        Ok(match text(option).to_ascii_lowercase().as_str() {
            "id" => match value.parse() {
                Ok(id) if id > 0 => Self { ids: vec![id], ..self },
                _ => return Err(ClientReply::error("ERR client-id should be greater than 0")),
            },
            "addr" => Self { addr: Some(value), ..self },
            "laddr" => Self { local_addr: Some(value), ..self },
            "type" => match value.to_ascii_lowercase().as_str() {
                "normal" => Self { subscribed: Some(false), ..self },
                "pubsub" => Self { subscribed: Some(true), ..self },
                "master" | "primary" | "slave" | "replica" => Self { matches_none: true, ..self },
                _ => return Err(ClientReply::error(format!("ERR Unknown client type '{value}'"))),
            },
            "user" => Self { user: Some(value), ..self },
            "maxage" => match value.parse() {
                Ok(0) => return Err(ClientReply::error("ERR maxage should be greater than 0")),
                Ok(secs) => Self { before: Some(now - Duration::from_secs(secs)), ..self },
                Err(_) => {
                    return Err(ClientReply::error("ERR maxage is not an integer or out of range"));
                }
            },
            "skipme" if value.eq_ignore_ascii_case("no") => Self { skip_id: None, ..self },
            "skipme" if value.eq_ignore_ascii_case("yes") => self,
            _ => return Err(ClientReply::error("ERR syntax error")),
        })
    }

    fn matches(&self, client: &SentinelClient) -> bool {
        !self.matches_none
            && self.skip_id != Some(client.id)
            && (self.ids.is_empty() || self.ids.contains(&client.id))
            && self.addr.as_ref().is_none_or(|addr| *addr == client.addr.to_string())
            && self.local_addr.as_ref().is_none_or(|addr| *addr == client.local_addr.to_string())
            && self.user.as_ref().is_none_or(|user| *user == *client.details().user)
            && self.subscribed.is_none_or(|wanted| wanted == client.is_subscribed())
            && self.before.is_none_or(|before| client.since <= before)
    }
}
