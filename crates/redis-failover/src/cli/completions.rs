//! `redis-failover completions`: what the shell needs to complete commands, flags and values.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use clap_complete::{Shell, generate};

use super::{Environment, Parsed, program};
use crate::config::ConfigError;

const SHELL: &str = "shell";
const NAME: &str = "redis-failover";

/// Flags may have one dash or two, which the generated script does not handle. The daemon has many flags, so they are
/// offered only after a dash is typed.
const BASH: &str = r#"
_redis_failover_any_dashes() {
    local typed="$2"
    [[ $3 == -[a-z]?* ]] && set -- "$1" "$2" "-$3"
    case "$typed" in
        --*) _redis__failover "$@" ;;
        -[a-z]*)
            _redis__failover "$1" "-$typed" "$3"
            COMPREPLY=("${COMPREPLY[@]#-}")
            ;;
        "")
            _redis__failover "$@"
            local word words=()
            for word in "${COMPREPLY[@]}"; do
                [[ $word == -* ]] || words+=("$word")
            done
            COMPREPLY=("${words[@]}")
            ;;
        *) _redis__failover "$@" ;;
    esac
}
complete -F _redis_failover_any_dashes -o bashdefault -o default redis-failover
"#;

pub(super) fn command() -> Command {
    Command::new("completions")
        .about("Prints a shell completion script")
        .after_help(
            "bash: redis-failover completions bash > /etc/bash_completion.d/redis-failover\n\
             zsh:  redis-failover completions zsh > \"${fpath[1]}/_redis-failover\"\n\
             fish: redis-failover completions fish > ~/.config/fish/completions/redis-failover.fish",
        )
        .arg(
            Arg::new(SHELL)
                .value_name("SHELL")
                .required(true)
                .value_parser(PossibleValuesParser::new(["bash", "zsh", "fish"]))
                .help("the shell"),
        )
}

pub(super) fn read(matches: &ArgMatches, _: Environment<'_>) -> Result<Parsed, ConfigError> {
    let (shell, more) = match matches.get_one::<String>(SHELL).map(String::as_str) {
        Some("zsh") => (Shell::Zsh, ""),
        Some("fish") => (Shell::Fish, ""),
        _ => (Shell::Bash, BASH),
    };
    let mut script = Vec::new();
    generate(shell, &mut program(), NAME, &mut script);
    // The generator writes the dash of the name in two ways, and bash would not find the flags of commands.
    let script =
        String::from_utf8_lossy(&script).replace("redis__subcmd__failover", "redis__failover");
    Ok(Parsed::Print(script + more))
}
