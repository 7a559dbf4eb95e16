//! Reads a TOML file into values with their positions.
//!
//! The table is not deserialized into a struct. So all sources share one list of settings, each value keeps its
//! position for later checks, and no message repeats a value that may be a password.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::policy::InstancePolicy;
use secrecy::{ExposeSecret, SecretString};
use toml::de::{DeTable, DeValue};

use super::given::{GivenFile, GivenFront, GivenGroup, GivenWebhook};
use super::password::Password;
use super::value::ValueError;
use super::{ConfigError, FrontConfig, Given, ListenAddr, Origin, Setting, Value, WebhookConfig};
use crate::text_file::{self, TextDecodeError};

/// Maximum length of a file in bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Reads a configuration file.
///
/// # Errors
/// If it cannot be read, is not TOML, or has an unknown key. The error has the position.
pub(crate) fn read(path: &Path) -> Result<GivenFile, ConfigError> {
    let unreadable = |error| ConfigError::Unreadable { path: path.to_owned(), error };
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(unreadable(io::Error::other("it is longer than 64 MiB")));
    }
    let text = text_file::decode(&bytes).map_err(|TextDecodeError { line, column, why }| {
        Origin::File { path: path.into(), line, column }.error(why)
    })?;
    parse(path, &text)
}

/// Reads the text of a configuration file. `path` is used only in messages.
pub(crate) fn parse(path: &Path, text: &str) -> Result<GivenFile, ConfigError> {
    let reader = TomlReader {
        path: path.into(),
        text,
        line_starts: std::iter::once(0)
            .chain(text.match_indices('\n').map(|(newline, _)| newline + 1))
            .collect(),
    };
    // Only the short message of the parser is used. The long one repeats the line, which may contain a password.
    let table = DeTable::parse(text).map_err(|error| {
        let byte = error.span().map_or(0, |span| span.start);
        match reader.find_look_alike(byte) {
            Some((at, why)) => reader.origin(at).error(why),
            None => reader.origin(byte).error(error.message()),
        }
    })?;
    reader.document(table.into_inner())
}

struct TomlReader<'a> {
    path: Arc<Path>,
    text: &'a str,
    line_starts: Vec<usize>,
}

/// A key and its value, with their positions.
struct KeyAndValue<'a> {
    key: String,
    key_at: Origin,
    value: DeValue<'a>,
    value_at: Origin,
}

impl<'a> TomlReader<'a> {
    fn origin(&self, byte: usize) -> Origin {
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let before = self.text.get(self.line_starts[line - 1]..byte);
        Origin::File {
            path: Arc::clone(&self.path),
            line,
            column: before.unwrap_or_default().chars().count() + 1,
        }
    }

    /// Finds a look-alike character in the line that contains this byte, and returns its position.
    fn find_look_alike(&self, byte: usize) -> Option<(usize, String)> {
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = self.line_starts[line - 1];
        let (at, why) = text_file::find_paste_mistake(self.text.get(start..)?.lines().next()?)?;
        Some((start + at, why))
    }

    /// In the order of the file, so that the first of several mistakes is reported.
    fn entries(&self, table: DeTable<'a>) -> Vec<KeyAndValue<'a>> {
        let mut entries: Vec<_> = table.into_iter().collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        entries
            .into_iter()
            .map(|(key, value)| KeyAndValue {
                key_at: self.origin(key.span().start),
                value_at: self.origin(value.span().start),
                key: key.into_inner().into_owned(),
                value: value.into_inner(),
            })
            .collect()
    }

    fn document(&self, table: DeTable<'a>) -> Result<GivenFile, ConfigError> {
        let mut file = GivenFile::default();
        for entry in self.entries(table) {
            let key = &entry.key;
            if key == "group" {
                file.groups = self.tables(entry, "a group is written [[group]]", Self::group)?;
            } else if key == "webhook" {
                file.webhooks =
                    self.tables(entry, "a webhook is written [[webhook]]", Self::webhook)?;
            } else if key == "front" {
                file.fronts = self.tables(entry, "a front is written [[front]]", Self::front)?;
            } else if Setting::is_table(key) {
                let DeValue::Table(table) = entry.value else {
                    let message = format!("\"{key}\" is a table: write [{key}]");
                    return Err(entry.key_at.error(message));
                };
                for inner in self.entries(table) {
                    file.given.push(self.given(key, inner)?);
                }
            } else {
                file.given.push(self.given("", entry)?);
            }
        }
        Ok(file)
    }

    /// Reads each table of an array. `usage` is the error if the value is something else.
    fn tables<T>(
        &self,
        entry: KeyAndValue<'a>,
        usage: &str,
        read: impl Fn(&Self, Origin, DeTable<'a>) -> Result<T, ConfigError>,
    ) -> Result<Vec<T>, ConfigError> {
        let DeValue::Array(items) = entry.value else { return Err(entry.key_at.error(usage)) };
        let tables = items.into_iter().map(|item| {
            let origin = self.origin(item.span().start);
            let DeValue::Table(table) = item.into_inner() else { return Err(origin.error(usage)) };
            read(self, origin, table)
        });
        tables.collect()
    }

    fn given(&self, table: &str, entry: KeyAndValue<'a>) -> Result<Given, ConfigError> {
        let Some(setting) = Setting::in_file(table, &entry.key) else {
            return Err(unknown(table, &entry));
        };
        Ok(Given { setting, value: self.value(entry.value), origin: entry.value_at })
    }

    fn group(&self, origin: Origin, table: DeTable<'a>) -> Result<GivenGroup, ConfigError> {
        let mut origins = BTreeMap::new();
        let (mut name, mut master, mut replicas, mut given) = (None, None, Vec::new(), Vec::new());
        let (mut instances, mut paused) = (BTreeMap::new(), false);
        for entry in self.entries(table) {
            let at = entry.value_at.clone();
            let key = entry.key.clone();
            let fail = |fault: ValueError| fault.into_config_error(&key, &at);
            match key.as_str() {
                "name" => {
                    let value = self.value(entry.value);
                    name = Some(value.text().map_err(fail)?.to_owned());
                    origins.insert("name", entry.value_at);
                }
                "master" => {
                    master = Some(self.value(entry.value).addr().map_err(fail)?);
                    origins.insert("master", entry.value_at);
                }
                "replicas" => {
                    replicas = self.value(entry.value).addrs().map_err(fail)?;
                    origins.insert("replicas", entry.value_at);
                }
                "paused" => {
                    paused = self.value(entry.value).switch().map_err(fail)?;
                    origins.insert("paused", entry.value_at);
                }
                "instance" => {
                    let usage = "an instance is written [[group.instance]]";
                    for (origin, addr, rules) in self.tables(entry, usage, Self::instance)? {
                        if instances.insert(addr.clone(), rules).is_some() {
                            return Err(origin.error(format!("{addr} is given twice")));
                        }
                    }
                }
                key => match Setting::of_key(key).filter(|setting| setting.is_per_group()) {
                    Some(setting) => given.push(Given {
                        setting,
                        value: self.value(entry.value),
                        origin: entry.value_at,
                    }),
                    None => return Err(unknown("[group]", &entry)),
                },
            }
        }
        let Some(master) = master else {
            return Err(origin.error("this group has no master"));
        };
        Ok(GivenGroup { origin, origins, name, master, replicas, given, instances, paused })
    }

    /// The settings of one instance.
    fn instance(
        &self,
        origin: Origin,
        table: DeTable<'a>,
    ) -> Result<(Origin, Addr, InstancePolicy), ConfigError> {
        let (mut addr, mut set) = (None, InstancePolicy::default());
        for entry in self.entries(table) {
            let (at, key) = (entry.value_at, entry.key);
            let value = self.value(entry.value);
            let fail = |fault: ValueError| fault.into_config_error(&key, &at);
            match key.as_str() {
                "addr" => addr = Some(value.addr().map_err(fail)?),
                "priority" => set.priority = Some(value.priority().map_err(fail)?),
                "location" => set.location = Some(value.text().map_err(fail)?.to_owned()),
                "rule" => set.rule = Some(value.rule().map_err(fail)?),
                unknown => {
                    let what = format!("unknown key \"{unknown}\" in [[group.instance]]");
                    return Err(entry.key_at.error(what));
                }
            }
        }
        let addr = addr.ok_or_else(|| origin.error("this instance has no addr"))?;
        Ok((origin, addr, set))
    }

    fn webhook(&self, origin: Origin, table: DeTable<'a>) -> Result<GivenWebhook, ConfigError> {
        let (mut webhook, mut secret) = (WebhookConfig::new("", ""), Password::None);
        for entry in self.entries(table) {
            let (at, key) = (entry.value_at, entry.key);
            let value = self.value(entry.value);
            let fail = |fault: ValueError| fault.into_config_error(&key, &at);
            match key.as_str() {
                "name" => value.text().map_err(fail)?.clone_into(&mut webhook.name),
                "url" => webhook.url = SecretString::from(value.text().map_err(fail)?),
                "events" => webhook.events = value.events().map_err(fail)?,
                "groups" => {
                    webhook.groups = value.texts().map_err(fail)?.into_iter().collect();
                }
                "timeout_ms" => webhook.timeout = value.millis().map_err(fail)?,
                "secret" | "secret_file" if !matches!(secret, Password::None) => {
                    return Err(at.error("secret and secret_file are both given"));
                }
                "secret" => secret = value.password().map_err(fail)?,
                "secret_file" => secret = value.password_file().map_err(fail)?,
                unknown => {
                    let what = format!("unknown key \"{unknown}\" in [[webhook]]");
                    return Err(entry.key_at.error(what));
                }
            }
        }
        if webhook.name.is_empty() {
            // The rest of the address may contain a password.
            let url: Option<hyper::Uri> = webhook.url.expose_secret().parse().ok();
            webhook.name = url.and_then(|url| url.host().map(str::to_owned)).unwrap_or_default();
        }
        Ok(GivenWebhook { origin, webhook, secret })
    }

    fn front(&self, origin: Origin, table: DeTable<'a>) -> Result<GivenFront, ConfigError> {
        let (mut listen, mut front) = (None, FrontConfig::new(ListenAddr::any(0), ""));
        for entry in self.entries(table) {
            let (at, key) = (entry.value_at, entry.key);
            let value = self.value(entry.value);
            let fail = |fault: ValueError| fault.into_config_error(&key, &at);
            if key == "listen" {
                listen = value.listen_addr().map_err(fail)?;
            } else if !front.set(&key, &value).map_err(fail)? {
                return Err(entry.key_at.error(format!("unknown key \"{key}\" in [[front]]")));
            }
        }
        let Some(listen) = listen else {
            return Err(origin.error("this front has no listen address"));
        };
        if front.group.is_empty() {
            return Err(origin.error("this front has no group"));
        }
        Ok(GivenFront { origin, front: FrontConfig { listen, ..front } })
    }

    fn value(&self, value: DeValue<'a>) -> Value {
        match value {
            DeValue::String(text) => Value::Text(text.into_owned()),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or(Value::Other("a number that is too large"), Value::Integer),
            DeValue::Float(number) => number
                .as_str()
                .parse()
                .map_or(Value::Other("a number that cannot be read"), Value::Float),
            DeValue::Array(items) => Value::List(
                items
                    .into_iter()
                    .map(|item| {
                        let origin = self.origin(item.span().start);
                        (self.value(item.into_inner()), origin)
                    })
                    .collect(),
            ),
            DeValue::Boolean(on) => Value::Switch(on),
            DeValue::Datetime(_) => Value::Other("a date"),
            DeValue::Table(_) => Value::Other("a table"),
        }
    }
}

/// The error for an unknown key. If a similar setting exists, it names that.
fn unknown(table: &str, entry: &KeyAndValue<'_>) -> ConfigError {
    let key = &entry.key;
    let hint = match Setting::of_key(key) {
        Some(_) if table == "[group]" => {
            "; it is set for the whole node, above the groups".to_owned()
        }
        Some(setting) if !setting.table.is_empty() => {
            format!("; write it as {} in [{}]", setting.name, setting.table)
        }
        Some(_) => "; write it above all tables".to_owned(),
        None => String::new(),
    };
    let whole = match table {
        "" => format!("unknown key \"{key}\""),
        "[group]" => format!("unknown key \"{key}\" in [[group]]"),
        table => format!("unknown key \"{key}\" in [{table}]"),
    };
    entry.key_at.error(whole + &hint)
}
