//! Raw setting values, and their parsers.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::record::{HookEvent, Rule};
use secrecy::SecretString;

use super::password::Password;
use super::{ConfigError, ListenAddr, Origin, SavedState};

/// A value as its source wrote it. It may be a password, so it cannot be printed.
pub(crate) enum Value {
    /// From a flag or the environment, which are untyped.
    Word(String),
    /// From the file, in quotes.
    Text(String),
    Integer(i64),
    Float(f64),
    Switch(bool),
    List(Vec<(Self, Origin)>),
    /// A type that no setting accepts, with its description.
    Other(&'static str),
}

/// Why a value is refused, and where if that is more exact than the place of the whole value.
pub(crate) struct ValueError {
    message: String,
    origin: Option<Origin>,
}

impl std::fmt::Display for ValueError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl ValueError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), origin: None }
    }

    /// Converts to an error of the setting `key`, at the position of the fault or else of the whole value. A file position
    /// does not identify the setting, so the message names it.
    pub(crate) fn into_config_error(self, key: &str, origin: &Origin) -> ConfigError {
        let origin = self.origin.as_ref().unwrap_or(origin);
        match origin {
            Origin::File { .. } => origin.error(format!("{key}: {}", self.message)),
            Origin::Environment { .. } | Origin::Flag { .. } => origin.error(self.message),
        }
    }
}

impl Value {
    pub(crate) fn is_empty_text(&self) -> bool {
        match self {
            Self::Word(text) | Self::Text(text) => text.is_empty(),
            Self::Integer(_)
            | Self::Float(_)
            | Self::Switch(_)
            | Self::List(_)
            | Self::Other(_) => false,
        }
    }

    pub(crate) fn text(&self) -> Result<&str, ValueError> {
        match self {
            Self::Word(text) | Self::Text(text) => Ok(text),
            Self::Integer(_)
            | Self::Float(_)
            | Self::Switch(_)
            | Self::List(_)
            | Self::Other(_) => Err(self.expected("a text in quotes")),
        }
    }

    /// A text. An empty text gives `None`; in a `[[group]]` it clears the inherited value.
    pub(super) fn optional(&self) -> Result<Option<String>, ValueError> {
        self.text().map(|text| (!text.is_empty()).then(|| text.to_owned()))
    }

    pub(crate) fn addr(&self) -> Result<Addr, ValueError> {
        parse_server(self.text()?)
    }

    /// A listen address. An empty text disables the listener.
    pub(super) fn listen_addr(&self) -> Result<Option<ListenAddr>, ValueError> {
        match self.text()? {
            "" => Ok(None),
            text => parse_address(text).map(Some),
        }
    }

    pub(crate) fn addrs(&self) -> Result<Vec<Addr>, ValueError> {
        if let Ok(text) = self.text() {
            return parse_servers(text);
        }
        Ok(self.list(parse_servers)?.concat())
    }

    /// Servers of a store, whose addresses are validated later.
    pub(super) fn servers(&self) -> Result<Vec<String>, ValueError> {
        Ok(self.texts()?.iter().flat_map(|text| split_addresses(text)).map(str::to_owned).collect())
    }

    pub(super) fn texts(&self) -> Result<Vec<String>, ValueError> {
        self.list(|text| Ok(text.to_owned()))
    }

    /// A password. In a `[[group]]`, an empty text clears the inherited password.
    pub(super) fn password(&self) -> Result<Password, ValueError> {
        self.text().map(|text| match text {
            "" => Password::None,
            text => Password::Text(SecretString::from(text)),
        })
    }

    pub(super) fn password_file(&self) -> Result<Password, ValueError> {
        self.text().map(|text| match text {
            "" => Password::None,
            path => Password::File(path.into()),
        })
    }

    pub(super) fn switch(&self) -> Result<bool, ValueError> {
        match self {
            Self::Switch(on) => Ok(*on),
            Self::Word(text) => match text.to_ascii_lowercase().as_str() {
                "true" => Ok(true),
                "false" => Ok(false),
                _ => Err(ValueError::new(format!("\"{text}\" is neither true nor false"))),
            },
            Self::Text(_) | Self::Integer(_) | Self::Float(_) | Self::List(_) | Self::Other(_) => {
                Err(self.expected("true or false, without quotes"))
            }
        }
    }

    /// A rule on the promotion of an instance.
    pub(crate) fn rule(&self) -> Result<Rule, ValueError> {
        let rules = [Rule::Never, Rule::Prefer, Rule::PreferNot];
        self.choice(&rules.map(|rule| (rule.name(), rule)))
    }

    /// A priority as servers have it.
    pub(crate) fn priority(&self) -> Result<u32, ValueError> {
        let number = self.unsigned()?;
        u32::try_from(number).map_err(|_| ValueError::new(format!("{number} is too large")))
    }

    /// A path. An empty text gives `None`.
    pub(super) fn path(&self) -> Result<Option<PathBuf>, ValueError> {
        self.text().map(|text| (!text.is_empty()).then(|| text.into()))
    }

    /// Events of hooks, by their names.
    pub(super) fn events(&self) -> Result<BTreeSet<HookEvent>, ValueError> {
        let event = |name: &str| {
            HookEvent::by_name(name).ok_or_else(|| {
                let names = HookEvent::ALL.map(HookEvent::name).join(", ");
                ValueError::new(format!("there is no event \"{name}\"; there are {names}"))
            })
        };
        self.list(event).map(|events| events.into_iter().collect())
    }

    /// An array of texts, or one text with commas.
    pub(super) fn list<T>(
        &self,
        one: impl Fn(&str) -> Result<T, ValueError>,
    ) -> Result<Vec<T>, ValueError> {
        match self {
            Self::Word(text) | Self::Text(text) => {
                text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(one).collect()
            }
            Self::List(items) => items
                .iter()
                .map(|(item, origin)| {
                    item.text()
                        .and_then(|text| one(text.trim()))
                        .map_err(|fault| ValueError { origin: Some(origin.clone()), ..fault })
                })
                .collect(),
            Self::Integer(_) | Self::Float(_) | Self::Switch(_) | Self::Other(_) => {
                Err(self.expected("an array of texts"))
            }
        }
    }

    pub(super) fn saved_state(&self) -> Result<SavedState, ValueError> {
        self.choice(&[("existing", SavedState::Existing), ("new", SavedState::New)])
    }

    pub(super) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, ValueError> {
        let text = self.text()?;
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
        chosen.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            let (last, others) = names.split_last().expect("no setting is without choices");
            ValueError::new(format!(
                "\"{text}\" is unknown: it must be {} or {last}",
                others.join(", ")
            ))
        })
    }

    pub(super) fn seconds(&self) -> Result<Duration, ValueError> {
        self.duration(1.0)
    }

    pub(super) fn millis(&self) -> Result<Duration, ValueError> {
        self.duration(1000.0)
    }

    fn duration(&self, units_per_second: f64) -> Result<Duration, ValueError> {
        let number = self.number()?;
        Duration::try_from_secs_f64(number / units_per_second).map_err(|_| {
            let why = if number > 0.0 { "it is too large" } else { "it must be at least 0" };
            ValueError::new(format!("{number} is not a valid time: {why}"))
        })
    }

    fn number(&self) -> Result<f64, ValueError> {
        match self {
            Self::Word(text) => {
                text.parse().map_err(|_| ValueError::new(format!("\"{text}\" is not a number")))
            }
            // Values above 2^53 are rounded; real settings are far below that.
            Self::Integer(number) => Ok(*number as f64),
            Self::Float(number) => Ok(*number),
            Self::Text(_) | Self::Switch(_) | Self::List(_) | Self::Other(_) => {
                Err(self.expected("a number without quotes"))
            }
        }
    }

    pub(super) fn unsigned(&self) -> Result<u64, ValueError> {
        let refused = |number: &dyn std::fmt::Display| {
            ValueError::new(format!("\"{number}\" is not a whole number of at least 0"))
        };
        match self {
            Self::Word(text) => text.parse().map_err(|_| refused(text)),
            Self::Integer(number) => u64::try_from(*number).map_err(|_| refused(number)),
            Self::Float(number) => Err(refused(number)),
            Self::Text(_) | Self::Switch(_) | Self::List(_) | Self::Other(_) => {
                Err(self.expected("a whole number without quotes"))
            }
        }
    }

    pub(super) fn count(&self) -> Result<usize, ValueError> {
        let number = self.unsigned()?;
        usize::try_from(number).map_err(|_| ValueError::new(format!("{number} is too large")))
    }

    /// An error that names the type of the value, but not its content.
    fn expected(&self, what: &str) -> ValueError {
        let is = match self {
            Self::Word(_) | Self::Text(_) => "a text",
            Self::Integer(_) | Self::Float(_) => "a number",
            Self::Switch(_) => "true or false",
            Self::List(_) => "an array",
            Self::Other(is) => is,
        };
        ValueError::new(format!("this is {is}, but must be {what}"))
    }
}

pub(super) fn store<T>(place: &mut T, value: Result<T, ValueError>) -> Result<(), ValueError> {
    *place = value?;
    Ok(())
}

/// The addresses of a list. People put commas, semicolons, spaces or lines between them, and no address has any of these.
fn split_addresses(text: &str) -> impl Iterator<Item = &str> {
    let separates = |letter: char| matches!(letter, ',' | ';') || letter.is_whitespace();
    text.split(separates).filter(|item| !item.is_empty())
}

/// The addresses of the servers in a list.
pub(crate) fn parse_servers(text: &str) -> Result<Vec<Addr>, ValueError> {
    // A password may contain a separator.
    refuse_login(text)?;
    split_addresses(text).map(parse_server).collect()
}

/// The address of a server, also as clients are given it: `redis://host:port/0`.
pub(crate) fn parse_server(text: &str) -> Result<Addr, ValueError> {
    refuse_login(text)?;
    let (scheme, rest) = text.trim().split_once("://").unwrap_or(("redis", text.trim()));
    match scheme.to_ascii_lowercase().as_str() {
        "redis" | "valkey" | "tcp" => {}
        "rediss" | "valkeys" => {
            return Err(ValueError::new(format!(
                "{scheme}:// asks for TLS: write host:port, and set redis_tls = \"on\""
            )));
        }
        _ => {
            return Err(ValueError::new(format!(
                "{scheme}:// is not an address of a server: write host:port"
            )));
        }
    }
    let database = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let addr = rest.split_once('/').filter(|(_, path)| text.contains("://") && database(path));
    parse_address(addr.map_or(rest, |(addr, _)| addr))
}

/// Refuses a URL or a connection string that may contain a password, before it is repeated in a message.
fn refuse_login(text: &str) -> Result<(), ValueError> {
    if text.contains(['@', '=']) {
        return Err(ValueError::new(
            "an address must not contain a login or options: write host:port, and the login as redis_user and \
             redis_password",
        ));
    }
    Ok(())
}

fn parse_address<T: FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, ValueError> {
    refuse_login(text)?;
    text.parse().map_err(|error| ValueError::new(format!("{error}")))
}
