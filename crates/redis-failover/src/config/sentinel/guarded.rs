//! `sentinel …` directives: the groups, and how Sentinels find each other.

use std::collections::{BTreeMap, BTreeSet};

use failover_core::addr::Addr;

use super::DISARMED;
use super::lines::{DirectiveLine, Lines, Word};
use super::node::{NodeDirectives, is_yes, single_arg};
use crate::config::given::GivenGroup;
use crate::config::{ConfigError, Given, Origin, Setting, Value};

/// Sentinel's defaults for a group. Sentinel does not write default values to its file.
const DOWN_AFTER_MS: u32 = 30_000;
const FAILOVER_TIMEOUT_MS: u32 = 180_000;

const SENTINEL_LOGIN_NOTE: &str = "the nodes of this program know each other by cluster_secret";

/// What the file says about groups and other Sentinels.
#[derive(Default)]
pub(super) struct GroupDirectives {
    groups: BTreeMap<String, MonitoredGroup>,
    /// Other Sentinels, with the place of the first line that names each.
    pub(super) others: BTreeMap<(String, u16), Origin>,
    pub(super) announce_host: Option<String>,
    pub(super) announce_port: Option<u16>,
}

struct MonitoredGroup {
    at: Origin,
    master: Addr,
    quorum: (u32, Origin),
    settings: BTreeMap<&'static str, (GroupValue, Origin)>,
    replicas: BTreeSet<Addr>,
}

enum GroupValue {
    Seconds(f64),
    Count(u32),
    Text(String),
}

impl GroupDirectives {
    /// Parses `sentinel monitor`, to which other lines refer, wherever they are.
    pub(super) fn add_group(&mut self, words: &[Word]) -> Result<(), ConfigError> {
        let [word, name, host, port, quorum] = words else {
            let at = &words[0].at;
            return Err(at.error("write sentinel monitor NAME HOST PORT QUORUM"));
        };
        let master = addr(host, port)?;
        let quorum = (positive(quorum, "the quorum")? % DISARMED, quorum.at.clone());
        let at = word.at.clone();
        let (settings, replicas) = (BTreeMap::new(), BTreeSet::new());
        self.groups
            .insert(name.text.clone(), MonitoredGroup { at, master, quorum, settings, replicas });
        Ok(())
    }

    /// Parses every other line.
    pub(super) fn add(
        &mut self,
        line: &DirectiveLine,
        lines: &Lines,
        node: &mut NodeDirectives,
    ) -> Result<(), ConfigError> {
        let [what, args @ ..] = line.args.as_slice() else {
            return Err(line.name.at.error("this line has nothing after sentinel"));
        };
        let word = what.text.to_ascii_lowercase();
        let whole = || DirectiveLine { name: what.clone(), args: args.to_vec() };
        match word.as_str() {
            "monitor" => {}
            // The saved state of the Sentinel itself.
            "myid" | "current-epoch" => {}
            "announce-ip" => {
                self.announce_host =
                    Some(single_arg(&whole())?.text.clone()).filter(|ip| !ip.is_empty());
            }
            "announce-port" => {
                let port = single_arg(&whole())?.clone();
                self.announce_port = Some(number(&port, "the port")?).filter(|port| *port > 0);
            }
            // Names are always resolved, and clients are told the address that a server was given with.
            "resolve-hostnames" | "announce-hostnames" => {
                is_yes(single_arg(&whole())?)?;
            }
            "deny-scripts-reconfig" => {
                if !is_yes(single_arg(&whole())?)? {
                    let instead = "scripts are changed in this file or by flags, with a restart";
                    node.note(&what.at, &word, instead);
                }
            }
            "sentinel-user" | "sentinel-pass" => node.note(&what.at, &word, SENTINEL_LOGIN_NOTE),
            _ => self.add_to_group(what, args, lines, node)?,
        }
        Ok(())
    }

    fn add_to_group(
        &mut self,
        what: &Word,
        args: &[Word],
        lines: &Lines,
        node: &mut NodeDirectives,
    ) -> Result<(), ConfigError> {
        let word = what.text.to_ascii_lowercase();
        let [name, values @ ..] = args else {
            return Err(what.at.error(format!("sentinel {word} needs the name of a group")));
        };
        // The only word may be the password, which the next error would repeat.
        if word == "auth-pass" && values.is_empty() {
            return Err(what.at.error("write sentinel auth-pass NAME PASSWORD"));
        }
        let Some(group) = self.groups.get_mut(&name.text) else {
            return Err(name.at.error(format!(
                "no line \"sentinel monitor {} …\" is in this file, which this line needs",
                name.text
            )));
        };
        let mut set = |key, value, word: &Word| {
            group.settings.insert(key, (value, word.at.clone()));
            Ok(())
        };
        let seconds = |word: &Word| {
            positive(word, "the time in ms").map(|ms| GroupValue::Seconds(f64::from(ms) / 1000.0))
        };
        let script = |word: &Word| {
            GroupValue::Text(lines.under_dir(&word.text).to_string_lossy().into_owned())
        };
        match (word.as_str(), values) {
            ("down-after-milliseconds", [ms]) => set("max_down_time", seconds(ms)?, ms),
            ("failover-timeout", [ms]) => set("failover_timeout", seconds(ms)?, ms),
            ("parallel-syncs", [count]) => {
                let number = positive(count, "the number of replicas")?;
                set("parallel_syncs", GroupValue::Count(number), count)
            }
            ("auth-pass", [password]) => {
                set("redis_password", GroupValue::Text(password.text.clone()), password)
            }
            ("auth-user", [user]) => set("redis_user", GroupValue::Text(user.text.clone()), user),
            ("notification-script", [path]) => set("notification_script", script(path), path),
            ("client-reconfig-script", [path]) => set("client_reconfig_script", script(path), path),
            ("known-replica" | "known-slave", [host, port]) => {
                group.replicas.insert(addr(host, port)?);
                Ok(())
            }
            // Sentinel accepts this for one whose address is no longer valid.
            ("known-sentinel", [_, port, ..]) if port.text == "0" => Ok(()),
            ("known-sentinel", [host, port, ..]) => {
                let other = addr(host, port)?;
                let key = (other.host().to_owned(), other.port());
                self.others.entry(key).or_insert_with(|| what.at.clone());
                Ok(())
            }
            ("config-epoch" | "leader-epoch", [_]) => Ok(()),
            ("master-reboot-down-after-period" | "primary-reboot-down-after-period", [ms]) => {
                if ms.text != "0" {
                    let instead = "a master that restarts is replaced if it has lost its data or loads it for longer than \
                                   down-after-milliseconds";
                    node.note(&what.at, &word, instead);
                }
                Ok(())
            }
            ("rename-command", [from, ..]) => Err(what.at.error(format!(
                "the servers of {} have renamed {}, but this program needs the original command names: \
                 remove rename-command here and on the servers, and protect the command with an ACL user instead",
                name.text, from.text
            ))),
            (
                "down-after-milliseconds" | "failover-timeout" | "parallel-syncs" | "auth-pass"
                | "auth-user" | "notification-script" | "client-reconfig-script" | "known-replica"
                | "known-slave" | "known-sentinel" | "config-epoch" | "leader-epoch"
                | "master-reboot-down-after-period" | "primary-reboot-down-after-period"
                | "rename-command",
                _,
            ) => Err(what.at.error(format!(
                "sentinel {word} has too few or too many values; a comment needs a line of its own"
            ))),
            _ => Err(what.at.error(format!("there is no directive \"sentinel {word}\""))),
        }
    }

    /// A group that needs other Sentinels (a quorum above 1), and where it is configured.
    pub(super) fn group_needing_others(&self) -> Option<(&str, u32, &Origin)> {
        let wants = |group: &&MonitoredGroup| group.quorum.0 > 1;
        let (name, group) = self.groups.iter().find(|(_, group)| wants(group))?;
        Some((name, group.quorum.0, &group.quorum.1))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The groups with all their settings.
    pub(super) fn groups(mut self) -> Vec<GivenGroup> {
        let servers = self.groups.values_mut().map(|group| (&group.master, &mut group.replicas));
        keep_own_replicas(servers.collect());
        self.groups.into_iter().map(|(name, group)| group.given(name)).collect()
    }
}

/// Removes the replicas that are also in another of these groups, given as master and replicas. A Sentinel never forgets a
/// replica, so one that was moved is listed twice. The servers report which group it is in now.
pub(crate) fn keep_own_replicas(groups: Vec<(&Addr, &mut BTreeSet<Addr>)>) {
    let mut owners: BTreeMap<Addr, usize> = BTreeMap::new();
    for addr in groups.iter().flat_map(|(master, replicas)| replicas.iter().chain([*master])) {
        *owners.entry(addr.clone()).or_default() += 1;
    }
    for (_, replicas) in groups {
        replicas.retain(|addr| owners[addr] == 1);
    }
}

impl MonitoredGroup {
    fn given(mut self, name: String) -> GivenGroup {
        let at = self.at.clone();
        for (key, ms) in
            [("max_down_time", DOWN_AFTER_MS), ("failover_timeout", FAILOVER_TIMEOUT_MS)]
        {
            let default = || (GroupValue::Seconds(f64::from(ms) / 1000.0), at.clone());
            self.settings.entry(key).or_insert_with(default);
        }
        let (quorum, quorum_at) = self.quorum;
        self.settings.insert("quorum", (GroupValue::Count(quorum), quorum_at));
        let given = self.settings.into_iter().map(|(key, (value, origin))| Given {
            setting: Setting::of_key(key).expect("the keys above are settings"),
            value: match value {
                GroupValue::Seconds(seconds) => Value::Float(seconds),
                GroupValue::Count(count) => Value::Integer(count.into()),
                GroupValue::Text(text) => Value::Text(text),
            },
            origin,
        });
        GivenGroup {
            origins: [("name", at.clone()), ("master", at.clone()), ("replicas", at.clone())]
                .into(),
            name: Some(name),
            master: self.master,
            replicas: self.replicas.into_iter().collect(),
            given: given.collect(),
            instances: BTreeMap::new(),
            paused: false,
            origin: at,
        }
    }
}

fn addr(host: &Word, port: &Word) -> Result<Addr, ConfigError> {
    let number = number(port, "the port")?;
    Addr::new(&host.text, number).map_err(|error| host.at.error(error.to_string()))
}

fn positive(word: &Word, what: &str) -> Result<u32, ConfigError> {
    number(word, what).and_then(|number| match number {
        0 => Err(word.at.error(format!("{what} must be at least 1"))),
        number => Ok(number),
    })
}

fn number<T: std::str::FromStr>(word: &Word, what: &str) -> Result<T, ConfigError> {
    let refuse =
        |_| word.at.error(format!("{what} is \"{}\", which is not a valid number", word.text));
    word.text.parse().map_err(refuse)
}
