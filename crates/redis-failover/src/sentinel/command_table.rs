//! The names, arities and flags of all commands.

/// One command, or a container of subcommands.
pub(super) struct CommandSpec {
    pub(super) name: &'static str,
    /// Number of words with the name, or the negative minimum.
    pub(super) arity: i64,
    /// For `COMMAND INFO`.
    pub(super) flags: &'static [&'static str],
    pub(super) categories: &'static [&'static str],
    /// Subcommands, with their full name and arity.
    pub(super) subcommands: &'static [(&'static str, i64)],
}

const fn command(name: &'static str, arity: i64) -> CommandSpec {
    CommandSpec {
        name,
        arity,
        flags: &["fast"],
        categories: &["fast", "connection"],
        subcommands: &[],
    }
}

const fn subscription(name: &'static str, arity: i64) -> CommandSpec {
    CommandSpec { flags: &["pubsub"], categories: &["pubsub", "slow"], ..command(name, arity) }
}

const fn container(name: &'static str, subcommands: &'static [(&'static str, i64)]) -> CommandSpec {
    CommandSpec {
        flags: &["admin"],
        categories: &["admin", "slow", "dangerous"],
        subcommands,
        ..command(name, -2)
    }
}

/// All commands, sorted by name.
// A table is easier to read with one line for each command.
#[rustfmt::skip]
pub(super) static COMMANDS: &[CommandSpec] = &[
    container("acl", &[
        ("acl|cat", -2), ("acl|getuser", 3), ("acl|help", 2), ("acl|list", 2), ("acl|users", 2), ("acl|whoami", 2),
    ]),
    command("auth", -2),
    container("client", &[
        ("client|getname", 2), ("client|getredir", 2), ("client|help", 2), ("client|id", 2), ("client|info", 2),
        ("client|kill", -3), ("client|list", -2), ("client|no-evict", 3), ("client|reply", 3), ("client|setinfo", 4),
        ("client|setname", 3), ("client|tracking", -3),
    ]),
    CommandSpec { subcommands: &[
        ("command|count", 2), ("command|docs", -2), ("command|help", 2), ("command|info", -2), ("command|list", -2),
    ], ..command("command", -1) },
    command("hello", -1),
    command("info", -1),
    command("ping", -1),
    subscription("psubscribe", -2),
    subscription("publish", 3),
    subscription("punsubscribe", -1),
    command("quit", -1),
    command("role", 1),
    container("sentinel", &[
        ("sentinel|ckquorum", 3), ("sentinel|config", -3), ("sentinel|debug", -2), ("sentinel|failover", -3),
        ("sentinel|flushconfig", 2), ("sentinel|get-master-addr-by-name", 3),
        ("sentinel|get-primary-addr-by-name", 3), ("sentinel|help", 2), ("sentinel|info-cache", -3),
        ("sentinel|is-master-down-by-addr", 6), ("sentinel|is-primary-down-by-addr", 6), ("sentinel|master", 3),
        ("sentinel|masters", 2), ("sentinel|monitor", 6), ("sentinel|myid", 2), ("sentinel|pending-scripts", 2),
        ("sentinel|primaries", 2), ("sentinel|primary", 3), ("sentinel|remove", 3), ("sentinel|replicas", 3),
        ("sentinel|reset", 3), ("sentinel|sentinels", 3), ("sentinel|set", -5), ("sentinel|simulate-failure", -3),
        ("sentinel|slaves", 3),
    ]),
    command("shutdown", -1),
    subscription("subscribe", -2),
    subscription("unsubscribe", -1),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted() {
        assert!(COMMANDS.is_sorted_by_key(|command| command.name));
        for command in COMMANDS {
            assert!(command.subcommands.is_sorted_by_key(|(name, _)| *name), "{}", command.name);
        }
    }
}
