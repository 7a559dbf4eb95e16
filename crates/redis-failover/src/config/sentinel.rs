//! Reads a `sentinel.conf`, as people or a Sentinel wrote it, as another source of settings.
//!
//! `lines` splits files into words as Redis does, `node` and `guarded` parse the directives, `users` parses the logins, and
//! `others` makes sure that several nodes agree. The file is never written to.
//!
//! Every other source overrides this one: where a flag, the environment or the config file has a setting, it applies to all
//! groups of this file.

pub(super) mod guarded;
mod lines;
mod node;
mod others;
#[cfg(test)]
mod tests;
mod users;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::given::GivenGroup;
use super::{Config, ConfigError, Given, ListenAddr, Origin, Setting, Value};
use guarded::GroupDirectives;
use lines::Lines;
use node::NodeDirectives;

/// `takeover` adds this to the quorum, which can be restored from the sum. No Sentinel can reach it, so it does not act, but
/// still answers clients.
pub(crate) const DISARMED: u32 = 1_000_000;

/// A user who may log in as a Sentinel client. `Debug` shows digests and no password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentinelUser {
    /// The name; `default` is used for logins without a name.
    pub name: String,
    /// SHA-256 digests of the passwords; `None`: no password is needed.
    pub digests: Option<Vec<[u8; 32]>>,
    /// Whether the user may change something, or only read and subscribe.
    pub may_change: bool,
}

/// A parsed `sentinel.conf`.
pub(crate) struct SentinelFile {
    /// The origin of the file as a whole.
    start: Origin,
    node: NodeDirectives,
    group_directives: GroupDirectives,
    listen: Vec<(ListenAddr, Origin)>,
    dir: Option<PathBuf>,
}

/// Reads a `sentinel.conf` and what it includes.
///
/// # Errors
/// If the file cannot be read, or has an invalid or unsupported directive. The error has the position.
pub(crate) fn read(path: &Path) -> Result<SentinelFile, ConfigError> {
    let lines = Lines::read(path)?;
    let start = Origin::File { path: path.into(), line: 1, column: 1 };
    let (mut node, mut group_directives) = (NodeDirectives::default(), GroupDirectives::default());
    let is_of_group = |line: &&lines::DirectiveLine| line.name.text == "sentinel";
    for line in lines.lines.iter().filter(is_of_group) {
        if line.args.first().is_some_and(|word| word.text.eq_ignore_ascii_case("monitor")) {
            group_directives.add_group(&line.args)?;
        }
    }
    for line in &lines.lines {
        match line.name.text.as_str() {
            "sentinel" => group_directives.add(line, &lines, &mut node)?,
            _ => node.add(line, &lines)?,
        }
    }
    node.note_unprotected();
    let listen = node.listen(&start)?;
    Ok(SentinelFile { start, node, group_directives, listen, dir: lines.dir })
}

impl SentinelFile {
    /// The settings of the whole node, which all other sources override.
    pub(super) fn given(&self) -> Vec<Given> {
        let given = |key, value, origin: &Origin| Given {
            setting: Setting::of_key(key).expect("the keys here are settings"),
            value,
            origin: origin.clone(),
        };
        let mut all = Vec::new();
        if let Some((addr, at)) = self.listen.first() {
            all.push(given("sentinel_addr", Value::Text(addr.to_string()), at));
        }
        if let Some((level, at)) = &self.node.log_level {
            all.push(given("log_level", Value::Text((*level).to_owned()), at));
        }
        if let Some((path, at)) = &self.node.log_file {
            let path = path.to_string_lossy().into_owned();
            all.push(given("log_file", Value::Text(path), at));
        }
        let (host, port) =
            (&self.group_directives.announce_host, self.group_directives.announce_port);
        if host.is_some() || port.is_some() {
            let (host, port) = (host.as_deref().unwrap_or_default(), port.unwrap_or(0));
            let is_v6 = host.contains(':');
            let host = if is_v6 { format!("[{host}]") } else { host.to_owned() };
            let addr = format!("{host}:{port}");
            all.push(given("sentinel_announce_addr", Value::Text(addr), &self.start));
        }
        all
    }

    /// Completes the config when all sources are known, and returns the groups.
    ///
    /// # Errors
    /// If other Sentinels monitor the same groups, and this node has no settings to form a cluster with the nodes that
    /// replace them.
    pub(super) fn apply(
        self,
        config: &mut Config,
        origins: &BTreeMap<&'static str, Origin>,
    ) -> Result<Vec<GivenGroup>, ConfigError> {
        self.check_others(config, origins)?;
        // Sentinel does not verify the names in certificates, but this program does, so the operator must check them.
        if let Some(at) = &self.node.servers_speak_tls
            && !origins.contains_key("redis_tls")
        {
            return Err(at.error(
                "the servers are reached over TLS: start this node with -redis_tls=on and -redis_ca_file, and with \
                 -redis_cert_file and -redis_key_file if the servers require a certificate",
            ));
        }
        if let Some(at) = &self.node.clients_speak_tls
            && !config.sentinel_addr.as_ref().is_some_and(ListenAddr::is_tls)
        {
            return Err(at.error("for Sentinel clients with TLS, start this node with -sentinel_addr=tls://:26379, -tls_cert_file and -tls_key_file"));
        }
        let is_ours = |key| match (origins.get(key), self.listen.first()) {
            (Some(origin), Some((_, at))) => origin == at,
            _ => false,
        };
        // A Sentinel has one port, and HTTP has no login.
        if !origins.contains_key("addr") {
            config.addr = None;
        }
        if is_ours("sentinel_addr") {
            let more = self.listen.iter().skip(1);
            config.sentinel_more_addrs = more.map(|(addr, _)| addr.clone()).collect();
        }
        config.notes = self.node.notes;
        if config.sentinel_password_file.is_none() {
            config.notes.extend(self.node.users.conflict());
            config.sentinel_users = self.node.users.all();
        }
        config.script_limits.dir = self.dir;
        if let Some(at) = self.node.clients_speak_tls
            && !self.node.allows_no_certificate
            && config.tls.client_ca_file.is_none()
        {
            config.notes.push(format!(
                "{at}: Sentinel required a certificate from clients (tls-auth-clients), but this node does not: set -tls_client_ca_file"
            ));
        }
        if !self.node.not_applicable.is_empty() {
            let names: Vec<String> = self.node.not_applicable.into_iter().collect();
            config.notes.push(format!(
                "{}: these directives do not apply to this program and are ignored: {}",
                self.start,
                names.join(", ")
            ));
        }
        let is_alone = config.voters() == Some(1);
        let mut groups = self.group_directives.groups();
        for group in &mut groups {
            remove_overridden(group, origins, &mut config.notes);
            if is_alone {
                lower_quorum(group, &mut config.notes);
            }
        }
        Ok(groups)
    }
}

/// Removes the group settings that another source sets for all groups.
fn remove_overridden(
    group: &mut GivenGroup,
    origins: &BTreeMap<&'static str, Origin>,
    notes: &mut Vec<String>,
) {
    let name = group.name.clone().unwrap_or_default();
    group.given.retain(|given| {
        let key = given.setting.key;
        let other = match key {
            "redis_password" => origins.get(key).or_else(|| origins.get("redis_password_file")),
            key => origins.get(key),
        };
        if let Some(other) = other {
            notes.push(format!(
                "{key} of the group {name} is from {other}, not from {}",
                given.origin
            ));
        }
        other.is_none()
    });
}

/// A node that is configured to run alone cannot reach a quorum above 1.
fn lower_quorum(group: &mut GivenGroup, notes: &mut Vec<String>) {
    let name = group.name.clone().unwrap_or_default();
    for given in group.given.iter_mut().filter(|given| given.setting.key == "quorum") {
        if let Value::Integer(quorum @ 2..) = given.value {
            given.value = Value::Integer(1);
            notes.push(format!(
                "{}: the quorum of the group {name} is 1 instead of {quorum}, since this node is alone",
                given.origin
            ));
        }
    }
}
