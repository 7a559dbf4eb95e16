//! `redis-failover completions`: what the shell needs to complete commands, flags and values.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use clap_complete::{Shell, generate};

use super::{Environment, Parsed, program};
use crate::config::{ConfigError, Setting};

const SHELL: &str = "shell";
const NAME: &str = "redis-failover";

/// The settings that take one of a few words. They check their values themselves, so the parser of flags does not know these.
const CHOICES: &[(&str, &[&str])] = &[
    ("broker", &["none", "raft", "zk", "etcd"]),
    ("failover_across_locations", &["allow", "deny", "last"]),
    ("fencing", &["none", "min-replicas"]),
    ("log_format", &["text", "json"]),
    ("log_level", &["error", "warn", "info", "debug", "trace"]),
    ("masters_state", &["existing", "new"]),
    ("on_failed_failover", &["halt", "retry"]),
    ("raft_cluster_state", &["existing", "new"]),
    ("redis_tls", &["off", "on", "prefer"]),
];

/// Flags may have one dash or two, and `=` before their value, which the generated script does not handle. The daemon has
/// many flags, so they are offered only after a dash is typed.
const BASH: &str = r#"
_redis_failover_any_dashes() {
    local typed="$2"
    [[ $3 == = ]] && set -- "$1" "$2" "${COMP_WORDS[COMP_CWORD - 2]}"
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
    generate(shell, &mut program().mut_args(with_choices), NAME, &mut script);
    // The generator writes the dash of the name in two ways, and bash would not find the flags of commands.
    let script =
        String::from_utf8_lossy(&script).replace("redis__subcmd__failover", "redis__failover");
    Ok(Parsed::Print(script + more))
}

fn with_choices(flag: Arg) -> Arg {
    let Some(setting) = Setting::of_key(flag.get_id().as_str()) else { return flag };
    match CHOICES.iter().find(|(key, _)| *key == setting.key) {
        Some((_, words)) => flag.value_parser(PossibleValuesParser::new(*words)),
        None if setting.value_name == "BOOL" => flag.value_parser(["true", "false"]),
        None => flag,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::load;

    #[test]
    fn the_choices_are_those_that_the_settings_take() {
        for setting in Setting::all().filter(|setting| setting.is_flag) {
            let loaded = load([NAME, &format!("-{}=?", setting.key)], |_| None);
            let refusal = loaded.err().map(|error| error.to_string()).unwrap_or_default();
            let taken = refusal.split_once("is unknown: it must be ");
            let offered = CHOICES.iter().find(|(key, _)| *key == setting.key);
            assert_eq!(
                offered.map(|(_, words)| words.join(", ")),
                taken.map(|(_, words)| words.replace(" or ", ", ")),
                "{}",
                setting.key
            );
        }
    }
}
