//! `redis-failover front`: a proxy next to an application that forwards to the servers of a group.

mod follower;

use std::sync::Arc;

use clap::{Arg, ArgMatches, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use self::follower::Follower;
use super::nodes::{self, Nodes};
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::{ConfigError, Draft, FrontConfig, Given, Origin, Setting, Value};
use crate::front::{for_group, serve};
use crate::redis::{Login, Logins, LoginsByGroup};

const LISTEN: &str = "listen";
const GROUP: &str = "group";
const SETTINGS: [(&str, &str, &str); 4] = [
    (
        "role",
        "ROLE",
        "master, replica, or prefer-replica: the master while there is no replica [default: master]",
    ),
    ("hold_max_ms", "MS", "how long a request may wait for a server [default: 10000]"),
    ("hold_max_mb", "MB", "memory for waiting requests of all clients together [default: 64]"),
    ("max_lag_bytes", "BYTES", "how far behind a replica may be, 0 for no limit [default: 0]"),
];

/// The settings for connections to servers, with the same names as on a node.
const SERVER_SETTINGS: [&str; 5] =
    ["redis_tls", "redis_ca_file", "redis_cert_file", "redis_key_file", "redis_server_name"];

pub(super) fn command() -> Command {
    let settings =
        SETTINGS.map(|(name, shown, help)| Arg::new(name).long(name).value_name(shown).help(help));
    Command::new("front")
        .about("Forwards Redis clients to the master of a group, and keeps them connected when the master changes")
        .after_help(
            "Applications connect to the address as if it were Redis. It follows any of the nodes, and uses the last known \
             master while no node answers.",
        )
        .arg(
            Arg::new(LISTEN)
                .long(LISTEN)
                .value_name("ADDR")
                .default_value("127.0.0.1:6379")
                .help("where clients connect"),
        )
        .arg(Arg::new(GROUP).long(GROUP).value_name("GROUP").required(true).help("group name"))
        .args(settings)
        .args(server_settings().map(|setting| {
            let arg = Arg::new(setting.key).long(setting.key).value_name(setting.value_name);
            arg.help(setting.help).help_heading("Servers with TLS")
        }))
        .args(nodes::args())
}

fn server_settings() -> impl Iterator<Item = &'static Setting> {
    SERVER_SETTINGS.into_iter().filter_map(Setting::of_key)
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let given = |name: &str| matches.get_one::<String>(name).cloned().unwrap_or_default();
    let listen = given(LISTEN)
        .parse()
        .map_err(|error| Origin::Flag { name: LISTEN }.error(format!("{error}")))?;
    let mut config = FrontConfig::new(listen, &given(GROUP));
    for (name, ..) in SETTINGS {
        if let Some(value) = matches.get_one::<String>(name) {
            let origin = Origin::Flag { name };
            config
                .set(name, &Value::Word(value.clone()))
                .map_err(|fault| fault.into_config_error(name, &origin))?;
        }
    }
    config.check().map_err(ConfigError::Invalid)?;
    if config.listen.is_tls() {
        let why =
            "this command cannot accept TLS clients: write host:port, or use [[front]] in a node";
        return Err(Origin::Flag { name: LISTEN }.error(why));
    }
    let logins = logins(matches)?;
    let nodes = Nodes::read(matches, environment)?.with_keepalive();
    Ok(Parsed::Job(Job::service(async move { run(config, &logins, &nodes).await })))
}

/// How the servers of the group are reached. Clients log in to them by themselves.
fn logins(matches: &ArgMatches) -> Result<Logins, ConfigError> {
    let given = server_settings().filter_map(|setting| {
        let value = Value::Word(matches.get_one::<String>(setting.key)?.clone());
        Some(Given { setting, value, origin: Origin::Flag { name: setting.key } })
    });
    let mut draft = Draft::default();
    draft.add(given.collect())?;
    let default = Login::try_from(&draft.finish()?.credentials).map_err(ConfigError::Invalid)?;
    Ok(Logins::new(LoginsByGroup { default, ..LoginsByGroup::default() }))
}

async fn run(config: FrontConfig, logins: &Logins, nodes: &Nodes) -> Result<Exit, Failure> {
    let lost = |error| Failure::new(Exit::NotAsked, format!("signals cannot be received: {error}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(lost)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(lost)?;
    let group = config.group.clone();
    let (front, updater) = for_group(&config, logins);
    let (stop, stopped) = watch::channel(false);
    let serving = tokio::task::spawn_blocking(move || {
        serve(vec![(config, front)], false, None, &Arc::default(), stopped);
    });
    tokio::select! {
        () = Follower::new(updater, group, nodes).run() => {}
        () = nodes.keep_resolving() => {}
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    stop.send_replace(true);
    let _ = serving.await;
    Ok(Exit::Done)
}
