//! The `SENTINEL` commands that concern only this node.

use std::time::Duration;

use bytes::Bytes;
use failover_core::policy::Policy;

use super::SentinelState;
use super::reply::ClientReply;
use super::request::text;
use crate::config::ListenAddr;
use crate::glob;

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CKQUORUM <master-name>",
    "    Check if a dead master could be replaced now.",
    "CONFIG GET <param>",
    "    Get global Sentinel configuration parameter.",
    "DEBUG",
    "    Show a list of time parameters and their values (milliseconds).",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the ip and port number of the master with that name.",
    "FAILOVER <master-name>",
    "    Replace a master: a healthy one without losing a write, a dead one at once.",
    "FLUSHCONFIG",
    "    Answer OK: everything is stored when it is agreed on.",
    "INFO-CACHE <master-name>",
    "    Return the last INFO of masters and replicas.",
    "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
    "    Check if the master specified by ip:port is down from this node's point of view.",
    "MASTER <master-name>",
    "    Show the state and info of the specified master.",
    "MASTERS",
    "    Show a list of monitored masters and their state.",
    "MONITOR <name> <ip> <port> <quorum>",
    "    Start monitoring a new master, on all nodes.",
    "MYID",
    "    Return the ID of this node.",
    "PENDING-SCRIPTS",
    "    Get pending scripts information.",
    "REMOVE <master-name>",
    "    Stop monitoring a master, on all nodes.",
    "REPLICAS <master-name>",
    "    Show a list of replicas for this master and their state.",
    "RESET <pattern>",
    "    Forget replicas that are down, of masters whose names match.",
    "SENTINELS <master-name>",
    "    Show a list of the other nodes and their state.",
    "SET <master-name> <option> <value> [<option> <value> ...]",
    "    Set configuration parameters of a master, on all nodes.",
    "HELP",
    "    Print this help.",
];

pub(super) fn answer(context: &SentinelState, what: &str, args: &[Bytes]) -> ClientReply {
    match what {
        "myid" => ClientReply::text(super::id_of(context.published.node())),
        // Changes are stored before they are answered, and a node with broker none stores nothing.
        "flushconfig" => ClientReply::ok(),
        "pending-scripts" => pending_scripts(context),
        "debug" => debug(&context.policies.load().default, args),
        "config" => config(context, args),
        "simulate-failure" => simulate_failure(args),
        _ => ClientReply::lines(HELP.iter().copied()),
    }
}

/// One entry for each pending run of a script on this node.
fn pending_scripts(context: &SentinelState) -> ClientReply {
    let scripts = context.hooks.all().into_iter().filter(|hook| hook.kind == "script");
    let entry = |name: String| {
        let fields = [
            ("argv", ClientReply::texts([name])),
            ("flags", ClientReply::text("scheduled")),
            ("pid", ClientReply::text("0")),
            ("run-delay", ClientReply::text("0")),
            ("retry-num", ClientReply::text("0")),
        ];
        ClientReply::Map(
            fields.into_iter().map(|(name, value)| (ClientReply::text(name), value)).collect(),
        )
    };
    ClientReply::Array(scripts.flat_map(|hook| vec![entry(hook.name); hook.queued]).collect())
}

/// The names of Sentinel with the times of this program; 0 if there is no such time.
fn debug(policy: &Policy, args: &[Bytes]) -> ClientReply {
    let fields = [
        ("INFO-PERIOD", policy.check_interval),
        ("PING-PERIOD", policy.check_interval),
        ("ASK-PERIOD", policy.testimony_interval),
        ("PUBLISH-PERIOD", Duration::ZERO),
        ("DEFAULT-DOWN-AFTER", policy.max_down_time),
        ("DEFAULT-FAILOVER-TIMEOUT", policy.failover_timeout),
        ("TILT-TRIGGER", Duration::ZERO),
        ("TILT-PERIOD", Duration::ZERO),
        ("SLAVE-RECONF-TIMEOUT", policy.link_timeout),
        ("MIN-LINK-RECONNECT-PERIOD", policy.reconnect_interval_max),
        ("ELECTION-TIMEOUT", policy.testimony_timeout),
        ("SCRIPT-MAX-RUNTIME", Duration::ZERO),
        ("SCRIPT-RETRY-DELAY", Duration::ZERO),
    ];
    let Some(name) = args.first().map(text) else {
        let field = |(name, time): (&str, Duration)| {
            (ClientReply::text(name), ClientReply::text(time.as_millis().to_string()))
        };
        return ClientReply::Map(fields.into_iter().map(field).collect());
    };
    let is_known = fields.iter().any(|(known, _)| name.eq_ignore_ascii_case(known));
    ClientReply::error(match args.get(1).map(text) {
        Some(value) if is_known && value.parse::<u32>().is_ok_and(|ms| ms > 0) => {
            format!("ERR {name} cannot be changed here: it follows from the settings of this node")
        }
        Some(value) if is_known => {
            format!("ERR Invalid argument '{value}' for SENTINEL DEBUG '{name}'")
        }
        Some(_) | None => {
            format!("ERR Unknown option or number of arguments for SENTINEL DEBUG '{name}'")
        }
    })
}

fn config(context: &SentinelState, args: &[Bytes]) -> ClientReply {
    let (word, args) = (text(&args[0]).to_ascii_lowercase(), &args[1..]);
    let announced = context.announced.as_ref();
    let port = announced.and_then(ListenAddr::fixed_port).unwrap_or(context.port());
    let fields = [
        ("resolve-hostnames", "yes".to_owned()),
        ("announce-hostnames", "yes".to_owned()),
        ("announce-ip", announced.and_then(ListenAddr::host).unwrap_or_default().to_owned()),
        ("announce-port", port.to_string()),
        ("sentinel-user", String::new()),
        ("sentinel-pass", String::new()),
    ];
    match (word.as_str(), args) {
        ("get", [_, ..]) => {
            let is_asked = |name: &str| {
                let fits = |arg: &Bytes| glob::is_match(&arg.to_ascii_lowercase(), name.as_bytes());
                args.iter().any(fits)
            };
            let asked = fields.into_iter().filter(|(name, _)| is_asked(name));
            ClientReply::Map(
                asked
                    .map(|(name, value)| (ClientReply::text(name), ClientReply::text(value)))
                    .collect(),
            )
        }
        ("set", [name, _, ..]) => {
            let name = text(name);
            match fields.iter().any(|(known, _)| name.eq_ignore_ascii_case(known)) {
                true => ClientReply::error(format!(
                    "ERR {name} cannot be changed here: set sentinel_announce_addr or another setting, and restart this node"
                )),
                false => ClientReply::error(format!(
                    "ERR Invalid argument '{name}' to SENTINEL CONFIG SET"
                )),
            }
        }
        _ => ClientReply::error(
            "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are \
             supported.",
        ),
    }
}

fn simulate_failure(args: &[Bytes]) -> ClientReply {
    let words = ["crash-after-election", "crash-after-promotion"];
    let (mut helps, mut crashes) = (false, false);
    for arg in args {
        let arg = text(arg).to_ascii_lowercase();
        helps |= arg == "help";
        crashes |= words.contains(&arg.as_str());
    }
    match (helps, crashes) {
        (true, _) => ClientReply::texts(words),
        (false, true) => ClientReply::error(
            "ERR failures can only be simulated from the start of a node; to try a failover, use SENTINEL FAILOVER",
        ),
        (false, false) => ClientReply::error("ERR Unknown failure simulation specified"),
    }
}
