//! Who may log in as a Sentinel client: `requirepass` and `user` lines.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::lines::Word;
use crate::config::{ConfigError, SentinelUser};

/// The user of a client that sends no user name.
const DEFAULT: &str = "default";

/// The users by their names.
#[derive(Debug, Default)]
pub(super) struct Users(BTreeMap<String, SentinelUser>);

impl Users {
    /// `requirepass`: the password of the default user; an empty one clears it.
    pub(super) fn set_requirepass(&mut self, password: &str) {
        let user = self.0.entry(DEFAULT.to_owned()).or_insert_with(default_user);
        user.digests = match password {
            "" => None,
            password => Some(vec![Sha256::digest(password).into()]),
        };
    }

    /// `user NAME RULE …`, as Redis writes it or as people do.
    pub(super) fn add(&mut self, words: &[Word]) -> Result<(), ConfigError> {
        let [name, rules @ ..] = words else { return Ok(()) };
        // A user begins without passwords or rights, and each line replaces an earlier one.
        let mut user = SentinelUser { digests: Some(Vec::new()), ..default_user() };
        (user.name, user.may_change) = (name.text.clone(), false);
        let (mut is_on, mut may_read) = (false, false);
        for rule in rules {
            let text = rule.text.as_str();
            match text.split_at_checked(1) {
                Some((sign @ (">" | "<" | "#" | "!"), rest)) => {
                    let digest = match sign {
                        ">" | "<" => Sha256::digest(rest).into(),
                        _ => digest(rest).ok_or_else(|| {
                            rule.at.error(format!("this is not a password hash: {sign} must be followed by 64 hexadecimal digits"))
                        })?,
                    };
                    if matches!(sign, ">" | "#") {
                        user.digests.get_or_insert_default().push(digest);
                    } else if let Some(digests) = &mut user.digests {
                        digests.retain(|known| *known != digest);
                    }
                }
                Some(("+", _)) => {
                    may_read = true;
                    user.may_change |= text.eq_ignore_ascii_case("+@all");
                }
                // A user who may not run all Sentinel commands gets read-only access.
                Some(("-", what)) => {
                    let what = what.to_ascii_lowercase();
                    may_read &= what != "@all";
                    user.may_change &= !what.starts_with('@') && !what.starts_with("sentinel");
                }
                _ => match text.to_ascii_lowercase().as_str() {
                    "on" => is_on = true,
                    "off" => is_on = false,
                    "nopass" => user.digests = None,
                    "resetpass" => user.digests = Some(Vec::new()),
                    "reset" => {
                        (is_on, may_read, user.may_change) = (false, false, false);
                        user.digests = Some(Vec::new());
                    }
                    "allcommands" => (may_read, user.may_change) = (true, true),
                    "nocommands" => (may_read, user.may_change) = (false, false),
                    // Keys and channels, which this program has none of.
                    _ => {}
                },
            }
        }
        if !is_on || !may_read {
            user.digests = Some(Vec::new());
        }
        self.0.insert(user.name.clone(), user);
        Ok(())
    }

    /// Whether a client needs no password.
    pub(super) fn is_open(&self) -> bool {
        self.0.get(DEFAULT).is_none_or(|user| user.digests.is_none())
    }

    /// All users; empty if access is unrestricted, as in a file without these lines.
    pub(super) fn all(mut self) -> Vec<SentinelUser> {
        self.0.entry(DEFAULT.to_owned()).or_insert_with(default_user);
        let users: Vec<SentinelUser> = self.0.into_values().collect();
        if users == [default_user()] { Vec::new() } else { users }
    }
}

/// The default user if the file does not configure it.
fn default_user() -> SentinelUser {
    SentinelUser { name: DEFAULT.to_owned(), digests: None, may_change: true }
}

fn digest(hex: &str) -> Option<[u8; 32]> {
    let mut digest = [0; 32];
    if hex.len() != 64 || !hex.is_ascii() {
        return None;
    }
    for (index, byte) in digest.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&hex[index * 2..index * 2 + 2], 16).ok()?;
    }
    Some(digest)
}
