//! The users that can log in to a server, from `ACL LIST`.

use std::collections::{BTreeMap, BTreeSet};

use crate::redis::Frame;

/// One user. It has no `Debug`, because hashes of passwords are secrets too.
pub(super) struct AclUser {
    /// `None`: it accepts any password.
    hashes: Option<BTreeSet<String>>,
    /// Without their order, in which servers with the same rights can differ.
    rules: BTreeSet<String>,
}

impl AclUser {
    /// The enabled users by name.
    pub(super) fn read_all(lines: &[Frame]) -> BTreeMap<String, Self> {
        lines.iter().filter_map(|line| Self::read(&String::from_utf8_lossy(line.text()?))).collect()
    }

    fn read(line: &str) -> Option<(String, Self)> {
        let mut words = line.strip_prefix("user ")?.split(' ').map(str::to_owned);
        let name = words.next()?;
        // This flag depends on whether the user came from a file.
        let words = words.filter(|word| word != "sanitize-payload");
        let (hashes, mut rules): (BTreeSet<_>, _) = words.partition(|word| word.starts_with('#'));
        let hashes = (!rules.remove("nopass")).then_some(hashes);
        rules.remove("on").then_some((name, Self { hashes, rules }))
    }

    /// Whether it accepts every password that the other one accepts.
    pub(super) fn accepts_passwords_of(&self, other: &Self) -> bool {
        let Some(own) = &self.hashes else { return true };
        other.hashes.as_ref().is_some_and(|hashes| hashes.is_subset(own))
    }

    /// Only meaningful for servers of one version: each has its own way to write the rules.
    pub(super) fn has_rules_of(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}
