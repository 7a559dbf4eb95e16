//! Directives of the whole Sentinel, which it has in common with a Redis server.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::lines::{DirectiveLine, Lines, Word};
use super::users::Users;
use crate::config::{ConfigError, ListenAddr, Origin};

/// The default port of Sentinel.
const PORT: u16 = 26379;

/// Ignored directives, each with what to do instead and the values that are equivalent to omitting it.
const IGNORED: &[(&str, &str, &[&str])] = &[
    (
        "daemonize",
        "this program stays in the foreground: start it from systemd (Type=notify) or a container",
        &["no"],
    ),
    ("supervised", "this program detects systemd by itself", &["no", "auto"]),
    ("pidfile", "no file is written: systemd and containers know the process", &[""]),
    (
        "syslog-enabled",
        "the log goes to standard error or to logfile: systemd passes it on",
        &["no"],
    ),
    ("unixsocket", "Sentinel clients are answered over TCP only", &[""]),
    ("rename-command", "all commands keep their names; use requirepass to protect them", &[]),
];

/// What the file says about this node.
#[derive(Default)]
pub(super) struct NodeDirectives {
    port: Option<(u16, Origin)>,
    binds: Vec<Word>,
    is_protected: bool,
    /// Where the file says that the servers are reached over TLS.
    pub(super) servers_speak_tls: Option<Origin>,
    /// Where the file says that clients use TLS.
    pub(super) clients_speak_tls: Option<Origin>,
    /// Whether `tls-auth-clients` lets clients connect without a certificate.
    pub(super) allows_no_certificate: bool,
    pub(super) users: Users,
    pub(super) log_level: Option<(&'static str, Origin)>,
    pub(super) log_file: Option<(PathBuf, Origin)>,
    /// The ignored directives, a sentence each, with what to do instead.
    pub(super) notes: Vec<String>,
    /// Directives that mean nothing to this program, by their names.
    pub(super) not_applicable: BTreeSet<String>,
}

impl NodeDirectives {
    /// Parses one directive.
    pub(super) fn add(&mut self, line: &DirectiveLine, lines: &Lines) -> Result<(), ConfigError> {
        let name = line.name.text.as_str();
        match name {
            "port" => {
                let port = single_arg(line)?;
                let number = port.text.parse().map_err(|_| {
                    port.at.error(format!("port is \"{}\", and must be 0 to 65535", port.text))
                })?;
                self.port = Some((number, port.at.clone()));
            }
            "bind" => self.binds.clone_from(&line.args),
            "protected-mode" => self.is_protected = is_yes(single_arg(line)?)?,
            "requirepass" => self.users.set_requirepass(single_arg(line)?),
            "user" => self.users.add(&line.args)?,
            "loglevel" => {
                let level = single_arg(line)?;
                // Sentinel reports failovers as warnings, and this program as information.
                let ours = match level.text.to_ascii_lowercase().as_str() {
                    "debug" => "debug",
                    "nothing" => "error",
                    _ => "info",
                };
                self.log_level = Some((ours, level.at.clone()));
            }
            "logfile" => {
                let file = single_arg(line)?;
                self.log_file = match file.text.as_str() {
                    "" | "stdout" => None,
                    path => Some((lines.under_dir(path), file.at.clone())),
                };
            }
            "tls-port" => {
                self.clients_speak_tls =
                    (single_arg(line)?.text != "0").then(|| line.name.at.clone());
            }
            "tls-auth-clients" => {
                self.allows_no_certificate = !single_arg(line)?.text.eq_ignore_ascii_case("yes");
            }
            "tls-replication" => {
                self.servers_speak_tls = is_yes(single_arg(line)?)?.then(|| line.name.at.clone());
            }
            _ => self.ignore(line),
        }
        Ok(())
    }

    fn ignore(&mut self, line: &DirectiveLine) {
        let name = line.name.text.as_str();
        let value = line.args.first().map(|word| word.text.to_ascii_lowercase());
        match IGNORED.iter().find(|(known, _, _)| *known == name) {
            Some((_, _, same)) if same.contains(&value.unwrap_or_default().as_str()) => {}
            Some((_, instead, _)) => self.note(&line.name.at, name, instead),
            None => {
                self.not_applicable.insert(name.to_owned());
            }
        }
    }

    /// Adds a note about an ignored directive, once.
    pub(super) fn note(&mut self, at: &Origin, name: &str, instead: &str) {
        let about = format!("{name} is not used: ");
        if !self.notes.iter().any(|note| note.contains(&about)) {
            self.notes.push(format!("{at}: {about}{instead}"));
        }
    }

    /// Redis 7 refuses other hosts in protected mode even with `bind`. Earlier versions do not, and neither does this program.
    pub(super) fn note_unprotected(&mut self) {
        let is_local = |word: &&Word| matches!(bind_host(word), "127.0.0.1" | "::1" | "localhost");
        let open = self.binds.iter().find(|word| !is_local(word)).map(|word| word.at.clone());
        if let Some(at) = open.filter(|_| self.is_protected && self.users.is_open()) {
            self.note(&at, "protected-mode", "other hosts can connect here; set requirepass");
        }
    }

    /// The port for Sentinel clients.
    pub(super) fn port(&self) -> u16 {
        self.port.as_ref().map_or(PORT, |(port, _)| *port)
    }

    /// The first address by which others may reach this host.
    pub(super) fn host(&self) -> Option<&str> {
        let hosts = self.binds.iter().map(bind_host);
        hosts.into_iter().find(|host| {
            let ip = host.parse::<std::net::IpAddr>();
            ip.is_ok_and(|ip| !ip.is_loopback() && !ip.is_unspecified())
        })
    }

    /// The listen addresses; may be empty. `start` is the origin of values that are not in the file.
    pub(super) fn listen(&self, start: &Origin) -> Result<Vec<(ListenAddr, Origin)>, ConfigError> {
        let (port, at) = match &self.port {
            Some((0, _)) => return Ok(Vec::new()),
            Some((port, at)) => (*port, at),
            None => (PORT, start),
        };
        let mut addrs = Vec::new();
        let binds = |host| self.binds.iter().any(|word| bind_host(word) == host);
        for word in &self.binds {
            let host = bind_host(word);
            let text = match host {
                "" => return Ok(Vec::new()),
                "*" | "::*" => format!(":{port}"),
                // Our socket for `::` includes IPv4, so only one of the two could be opened.
                "0.0.0.0" if binds("::") => format!(":{port}"),
                host if host.contains(':') => format!("[{host}]:{port}"),
                host => format!("{host}:{port}"),
            };
            let addr: ListenAddr =
                text.parse().map_err(|error| word.at.error(format!("bind: {error}")))?;
            if addr.host().is_none() {
                return Ok(vec![(addr, word.at.clone())]);
            }
            addrs.push((addr, word.at.clone()));
        }
        if addrs.is_empty() {
            // In protected mode without a password, Redis accepts only local clients.
            let addr = match self.is_protected && self.users.is_open() {
                true => format!("127.0.0.1:{port}").parse()?,
                false => ListenAddr::any(port),
            };
            addrs.push((addr, at.clone()));
        }
        Ok(addrs)
    }
}

/// The host in an argument of `bind`. A leading dash marks an address that may not exist on this host.
fn bind_host(word: &Word) -> &str {
    word.text.trim_start_matches('-')
}

/// The only argument of a directive.
pub(super) fn single_arg(line: &DirectiveLine) -> Result<&Word, ConfigError> {
    match line.args.as_slice() {
        [word] => Ok(word),
        words => Err(line.name.at.error(format!(
            "{} takes one value, but {} are given; a comment needs a line of its own",
            line.name.text,
            words.len()
        ))),
    }
}

/// A value that is `yes` or `no`.
pub(super) fn is_yes(word: &Word) -> Result<bool, ConfigError> {
    match word.text.to_ascii_lowercase().as_str() {
        "yes" => Ok(true),
        "no" => Ok(false),
        other => Err(word.at.error(format!("this must be yes or no, not \"{other}\""))),
    }
}
