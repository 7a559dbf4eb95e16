//! Who may log in as a Sentinel client: `requirepass` and `user` lines.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::lines::Word;
use crate::config::{ConfigError, Origin, SentinelUser};

/// The user of a client that sends no user name.
const DEFAULT: &str = "default";

/// The logins of a file.
#[derive(Debug, Default)]
pub(super) struct Users {
    /// The `user` lines by their names.
    lines: BTreeMap<String, SentinelUser>,
    requirepass: Option<Requirepass>,
}

#[derive(Debug)]
struct Requirepass {
    digest: [u8; 32],
    at: Origin,
    /// No line `user default` follows it.
    is_last: bool,
}

impl Users {
    /// `requirepass`: the password of the default user; an empty one clears it.
    pub(super) fn set_requirepass(&mut self, password: &Word) {
        self.requirepass = (!password.text.is_empty()).then(|| Requirepass {
            digest: Sha256::digest(&password.text).into(),
            at: password.at.clone(),
            is_last: true,
        });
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
        if let Some(requirepass) = &mut self.requirepass {
            requirepass.is_last &= user.name != DEFAULT;
        }
        self.lines.insert(user.name.clone(), user);
        Ok(())
    }

    /// As in Sentinel, `user default` overrides `requirepass`, wherever it stands. One exception: a password that was appended
    /// below a user without one applies, because somebody relies on it.
    fn default_in_force(&self) -> SentinelUser {
        let mut user = self.lines.get(DEFAULT).cloned().unwrap_or_else(default_user);
        if let Some(Requirepass { digest, is_last: true, .. }) = self.requirepass {
            user.digests.get_or_insert(vec![digest]);
        }
        user
    }

    /// A note if `requirepass` and `user default` disagree.
    pub(super) fn conflict(&self) -> Option<String> {
        let Requirepass { digest, at, is_last } = self.requirepass.as_ref()?;
        let effect = match &self.lines.get(DEFAULT)?.digests {
            Some(digests) if digests.contains(digest) => return None,
            Some(_) => "requirepass is ignored, as by Sentinel",
            None if *is_last => "clients need the password, although Sentinel did not ask for it",
            None => "clients need no password, as with Sentinel",
        };
        Some(format!(
            "{at}: requirepass differs from the line \"user default\", and {effect}: remove one of the two lines"
        ))
    }

    /// Whether a client needs no password.
    pub(super) fn is_open(&self) -> bool {
        self.default_in_force().digests.is_none()
    }

    /// All users; empty if access is unrestricted, as in a file without these lines.
    pub(super) fn all(mut self) -> Vec<SentinelUser> {
        self.lines.insert(DEFAULT.to_owned(), self.default_in_force());
        let users: Vec<SentinelUser> = self.lines.into_values().collect();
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
