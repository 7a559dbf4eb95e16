//! Classifies requests by name: whether a request may be sent twice, and whether it changes the connection state.

use crate::words::{block_option, words};

/// The class of a request, which decides how it is handled when the server changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandClass {
    /// Changes nothing.
    Read,
    /// May change data. This includes all unknown commands.
    Write,
    /// Runs a script or publishes a message. Replicas accept these too.
    Script,
    /// Manages the scripts that one server knows, and changes no data.
    ScriptCache,
    /// Blocks until an element is available, and removes it.
    BlockingPop,
    /// Blocks for stream entries after a given ID, and removes none.
    StreamRead,
    /// Waits for entries that are newer than the request itself.
    StreamReadNew,
    /// Waits until replicas have the writes of this connection.
    Wait,
    /// Changes the connection state: login, name, database, protocol.
    Setting,
    /// Begins a transaction.
    Multi,
    /// Executes a transaction.
    Exec,
    /// Drops a transaction.
    Discard,
    /// Makes the next transaction depend on keys.
    Watch,
    /// Stops watching keys.
    Unwatch,
    /// Begins to receive messages.
    Subscribe,
    /// Ends subscriptions.
    Unsubscribe,
    /// Resets the connection state.
    Reset,
    /// Ends the connection.
    Quit,
    /// A replication command, which only servers and their administrators send.
    Replication,
    /// Afterwards requests and replies cannot be matched any more, or another connection depends on this one.
    Untraceable,
}

impl CommandClass {
    /// Whether the request can be sent again even if it was already executed.
    pub(crate) fn is_repeatable(self) -> bool {
        match self {
            Self::Read
            | Self::StreamRead
            | Self::Setting
            | Self::Multi
            | Self::Discard
            | Self::Watch
            | Self::Unwatch
            | Self::Subscribe
            | Self::Unsubscribe
            | Self::Reset
            | Self::Quit => true,
            Self::Write
            | Self::Script
            | Self::ScriptCache
            | Self::BlockingPop
            | Self::StreamReadNew
            | Self::Wait
            | Self::Exec
            | Self::Replication
            | Self::Untraceable => false,
        }
    }

    /// Whether the request may change data when it is executed outside a transaction.
    pub(crate) fn may_write(self) -> bool {
        matches!(self, Self::Write | Self::Script | Self::BlockingPop)
    }

    /// Whether the request ends a transaction.
    pub(crate) fn ends_transaction(self) -> bool {
        matches!(self, Self::Exec | Self::Discard | Self::Reset)
    }

    /// Whether the request is a blocking command.
    pub(crate) fn is_blocking(self) -> bool {
        matches!(self, Self::BlockingPop | Self::StreamRead | Self::StreamReadNew | Self::Wait)
    }
}

/// The result of classifying a request by its name alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameClass {
    /// The name determines the kind.
    Kind(CommandClass),
    /// The kind depends on the arguments; see [`classify`].
    DependsOnArguments,
}

/// The longest name that is known here.
const NAME_BYTES_MAX: usize = 20;

/// Classifies a request by its name, ignoring case.
pub(crate) fn classify_name(name: &[u8]) -> NameClass {
    let mut upper = [0; NAME_BYTES_MAX];
    let Some(upper) = upper.get_mut(..name.len()) else {
        return NameClass::Kind(CommandClass::Write);
    };
    upper.copy_from_slice(name);
    upper.make_ascii_uppercase();
    NameClass::Kind(match &*upper {
        b"GET" | b"MGET" | b"EXISTS" | b"TTL" | b"PTTL" | b"TYPE" | b"STRLEN" | b"GETRANGE"
        | b"SUBSTR" | b"GETBIT" | b"BITCOUNT" | b"BITPOS" | b"BITFIELD_RO" | b"LCS" | b"DIGEST" => {
            CommandClass::Read
        }
        b"HGET" | b"HMGET" | b"HGETALL" | b"HEXISTS" | b"HKEYS" | b"HVALS" | b"HLEN"
        | b"HSTRLEN" | b"HSCAN" | b"HRANDFIELD" | b"HTTL" | b"HPTTL" | b"HEXPIRETIME"
        | b"HPEXPIRETIME" => CommandClass::Read,
        b"LRANGE" | b"LLEN" | b"LINDEX" | b"LPOS" => CommandClass::Read,
        b"SMEMBERS" | b"SISMEMBER" | b"SMISMEMBER" | b"SCARD" | b"SRANDMEMBER" | b"SSCAN"
        | b"SINTER" | b"SINTERCARD" | b"SUNION" | b"SDIFF" => CommandClass::Read,
        b"ZSCORE" | b"ZMSCORE" | b"ZRANGE" | b"ZREVRANGE" | b"ZRANGEBYSCORE"
        | b"ZREVRANGEBYSCORE" | b"ZRANGEBYLEX" | b"ZREVRANGEBYLEX" | b"ZRANK" | b"ZREVRANK"
        | b"ZCARD" | b"ZCOUNT" | b"ZLEXCOUNT" | b"ZRANDMEMBER" | b"ZSCAN" | b"ZINTER"
        | b"ZINTERCARD" | b"ZUNION" | b"ZDIFF" => CommandClass::Read,
        b"XRANGE" | b"XREVRANGE" | b"XLEN" | b"XPENDING" | b"XINFO" => CommandClass::Read,
        b"ARCOUNT" | b"ARGET" | b"ARGETRANGE" | b"ARGREP" | b"ARINFO" | b"ARLASTITEMS"
        | b"ARLEN" | b"ARMGET" | b"ARNEXT" | b"AROP" | b"ARSCAN" => CommandClass::Read,
        b"VSIM" | b"VINFO" | b"VGETATTR" | b"VCARD" | b"VEMB" | b"VDIM" | b"VLINKS" | b"VRANGE"
        | b"VISMEMBER" | b"VRANDMEMBER" => CommandClass::Read,
        b"GEOPOS"
        | b"GEODIST"
        | b"GEOHASH"
        | b"GEOSEARCH"
        | b"GEORADIUS_RO"
        | b"GEORADIUSBYMEMBER_RO" => CommandClass::Read,
        b"SCAN" | b"CLUSTERSCAN" | b"KEYS" | b"DBSIZE" | b"PFCOUNT" | b"RANDOMKEY"
        | b"EXPIRETIME" | b"PEXPIRETIME" | b"TOUCH" | b"DUMP" | b"OBJECT" | b"SORT_RO"
        | b"EVAL_RO" | b"EVALSHA_RO" | b"FCALL_RO" => CommandClass::Read,
        b"PING" | b"ECHO" | b"TIME" | b"INFO" | b"ROLE" | b"COMMAND" | b"LASTSAVE" | b"MEMORY"
        | b"SLOWLOG" | b"LATENCY" | b"LOLWUT" | b"PUBSUB" => CommandClass::Read,
        b"BLPOP" | b"BRPOP" | b"BRPOPLPUSH" | b"BLMOVE" | b"BLMPOP" | b"BZPOPMIN" | b"BZPOPMAX"
        | b"BZMPOP" => CommandClass::BlockingPop,
        b"EVAL" | b"EVALSHA" | b"FCALL" | b"PUBLISH" | b"SPUBLISH" => CommandClass::Script,
        b"SCRIPT" => CommandClass::ScriptCache,
        b"WAIT" | b"WAITAOF" => CommandClass::Wait,
        b"AUTH" | b"HELLO" | b"SELECT" | b"READONLY" | b"READWRITE" => CommandClass::Setting,
        b"MULTI" => CommandClass::Multi,
        b"EXEC" => CommandClass::Exec,
        b"DISCARD" => CommandClass::Discard,
        b"WATCH" => CommandClass::Watch,
        b"UNWATCH" => CommandClass::Unwatch,
        b"SUBSCRIBE" | b"PSUBSCRIBE" | b"SSUBSCRIBE" => CommandClass::Subscribe,
        b"UNSUBSCRIBE" | b"PUNSUBSCRIBE" | b"SUNSUBSCRIBE" => CommandClass::Unsubscribe,
        b"RESET" => CommandClass::Reset,
        b"QUIT" => CommandClass::Quit,
        b"SYNC" | b"PSYNC" | b"REPLCONF" | b"REPLICAOF" | b"SLAVEOF" | b"FAILOVER" => {
            CommandClass::Replication
        }
        b"MONITOR" => CommandClass::Untraceable,
        b"CLIENT" | b"CONFIG" | b"XREAD" | b"XREADGROUP" => return NameClass::DependsOnArguments,
        other if is_module_read(other) => CommandClass::Read,
        _ => CommandClass::Write,
    })
}

/// Whether a name in capitals is a read of the modules that come with Redis 8, or of Valkey's versions of them.
fn is_module_read(name: &[u8]) -> bool {
    let Some(dot) = name.iter().position(|byte| *byte == b'.') else { return false };
    let reads = match &name[..dot] {
        b"JSON" => "GET MGET TYPE STRLEN ARRINDEX ARRLEN OBJKEYS OBJLEN RESP",
        // A repeated `FT.CURSOR` would skip results.
        b"FT" => "SEARCH AGGREGATE HYBRID INFO EXPLAIN SPELLCHECK SUGGET SUGLEN TAGVALS _LIST",
        b"TS" => "GET MGET RANGE REVRANGE MRANGE MREVRANGE QUERYINDEX INFO",
        b"BF" | b"CF" | b"CMS" | b"TOPK" => "EXISTS MEXISTS CARD COUNT QUERY LIST INFO",
        b"TDIGEST" => "MIN MAX QUANTILE CDF RANK REVRANK BYRANK BYREVRANK TRIMMED_MEAN INFO",
        _ => return false,
    };
    reads.split(' ').any(|read| read.as_bytes() == &name[dot + 1..])
}

/// Whether the first word of a line shows that the client speaks HTTP. A web page can make a browser send commands in the body
/// of a request. A server closes such a connection, but the front would carry the body to the next one.
pub(crate) fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

/// Classifies a request as the client wrote it. Of one whose name decides, the beginning may be missing.
pub(crate) fn classify_complete(
    name: NameClass,
    request: &[u8],
    after_multi: bool,
) -> CommandClass {
    let kind = match name {
        NameClass::Kind(kind) => kind,
        NameClass::DependsOnArguments => match words(request) {
            Some(words) => classify(&words),
            // The words of an inline request are only guessed, which is enough to see that it has to be refused.
            None => {
                let words =
                    request.split(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
                let words = words.filter(|word| !word.is_empty());
                let kind = classify(&words.collect::<Vec<_>>());
                if kind.may_write() { kind } else { CommandClass::Untraceable }
            }
        },
    };
    let is_subscription = matches!(kind, CommandClass::Subscribe | CommandClass::Unsubscribe);
    let changes_session = is_subscription || kind == CommandClass::Setting;
    // An inline request cannot be replayed, and the confirmations of a queued subscription are inside the reply to `EXEC`.
    if changes_session && request.first() != Some(&b'*') || is_subscription && after_multi {
        CommandClass::Untraceable
    } else {
        kind
    }
}

/// Classifies a request by its name and arguments.
fn classify(words: &[&[u8]]) -> CommandClass {
    let Some((name, arguments)) = words.split_first() else { return CommandClass::Write };
    let has = |word: &str| {
        arguments.iter().any(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
    };
    let is = |at: usize, word: &str| {
        arguments.get(at).is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
    };
    match classify_name(name) {
        NameClass::Kind(kind) => kind,
        NameClass::DependsOnArguments if name.eq_ignore_ascii_case(b"XREADGROUP") => {
            if block_option(words).is_some() {
                CommandClass::BlockingPop
            } else {
                CommandClass::Write
            }
        }
        NameClass::DependsOnArguments if name.eq_ignore_ascii_case(b"XREAD") => {
            let is_new = arguments.iter().any(|argument| *argument == b"$");
            match (block_option(words).is_some(), is_new) {
                (true, true) => CommandClass::StreamReadNew,
                (true, false) => CommandClass::StreamRead,
                (false, _) => CommandClass::Read,
            }
        }
        NameClass::DependsOnArguments if name.eq_ignore_ascii_case(b"CONFIG") => {
            if is(0, "GET") {
                CommandClass::Read
            } else {
                CommandClass::Write
            }
        }
        NameClass::DependsOnArguments => {
            match arguments.first().map(|word| word.to_ascii_uppercase()).as_deref() {
                Some(
                    b"SETNAME" | b"SETINFO" | b"NO-EVICT" | b"NO-TOUCH" | b"CAPA"
                    | b"IMPORT-SOURCE",
                ) => CommandClass::Setting,
                // Another connection receives the invalidations, and its client ID is valid only on this server.
                Some(b"TRACKING") if has("REDIRECT") => CommandClass::Untraceable,
                Some(b"TRACKING") => CommandClass::Setting,
                Some(b"REPLY") if !is(1, "ON") => CommandClass::Untraceable,
                Some(b"KILL" | b"PAUSE" | b"UNPAUSE" | b"UNBLOCK") => CommandClass::Write,
                _ => CommandClass::Read,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(request: &str) -> CommandClass {
        classify(&request.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn an_unknown_command_counts_as_a_write() {
        for (request, expected) in [
            ("get a", CommandClass::Read),
            ("GET a", CommandClass::Read),
            ("SET a 1", CommandClass::Write),
            ("EVAL x 0", CommandClass::Script),
            ("PUBLISH a 1", CommandClass::Script),
            ("json.get a", CommandClass::Read),
            ("TDIGEST.TRIMMED_MEAN a 0 1", CommandClass::Read),
            ("VSIM a ELE b", CommandClass::Read),
            ("JSON.SET a $ 1", CommandClass::Write),
            ("FT.CURSOR READ a 1", CommandClass::Write),
            ("OTHER.GET a", CommandClass::Write),
            ("A.COMMAND.WITH.A.VERY.LONG.NAME", CommandClass::Write),
            ("", CommandClass::Write),
        ] {
            assert_eq!(kind(request), expected, "{request}");
        }
    }

    #[test]
    fn the_class_of_some_commands_depends_on_their_arguments() {
        for (request, expected) in [
            ("xread streams a 0", CommandClass::Read),
            ("XREAD BLOCK 0 STREAMS a 1-1", CommandClass::StreamRead),
            ("XREAD COUNT 1 BLOCK 0 STREAMS a b 1-1 $", CommandClass::StreamReadNew),
            ("XREADGROUP GROUP g c STREAMS a >", CommandClass::Write),
            ("XREADGROUP GROUP g c block 5 STREAMS a >", CommandClass::BlockingPop),
            ("XREAD STREAMS block $", CommandClass::Read),
            ("XREADGROUP GROUP block 7 STREAMS a >", CommandClass::Write),
            ("XREADGROUP GROUP streams c NOACK BLOCK 5 STREAMS a >", CommandClass::BlockingPop),
            ("CONFIG GET a", CommandClass::Read),
            ("CONFIG SET a 1", CommandClass::Write),
            ("CLIENT SETNAME a", CommandClass::Setting),
            ("CLIENT IMPORT-SOURCE ON", CommandClass::Setting),
            ("client id", CommandClass::Read),
            ("CLIENT REPLY ON", CommandClass::Read),
            ("CLIENT REPLY SKIP", CommandClass::Untraceable),
            ("CLIENT TRACKING ON", CommandClass::Setting),
            ("CLIENT TRACKING ON redirect 7", CommandClass::Untraceable),
            ("CLIENT KILL TYPE normal", CommandClass::Write),
        ] {
            assert_eq!(kind(request), expected, "{request}");
        }
    }
}
