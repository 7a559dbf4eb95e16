//! A value that does not pass the checks, with what is needed to find where it was written.

use super::Setting;

/// A validation error. Its table and its settings give its position.
pub(crate) struct InvalidSetting {
    pub(super) table: Option<RepeatedTable>,
    pub(super) keys: Vec<&'static str>,
    pub(crate) message: String,
}

/// One of the tables that a file may have several times, by its index in the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RepeatedTable {
    Group(usize),
    Webhook(usize),
    Front(usize),
}

impl InvalidSetting {
    pub(super) fn new(keys: &[&'static str], message: impl Into<String>) -> Self {
        Self { table: None, keys: keys.to_vec(), message: message.into() }
    }

    pub(super) fn within(self, table: impl Into<Option<RepeatedTable>>) -> Self {
        Self { table: table.into(), ..self }
    }

    /// The message of a policy error names its settings, which is how their position is found.
    pub(super) fn of_policy(group: Option<usize>, message: String) -> Self {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let keys = message
            .split(|c| !is_word(c))
            .filter_map(|word| Setting::of_key(word).map(|setting| setting.key))
            .collect();
        Self { table: group.map(RepeatedTable::Group), keys, message }
    }

    pub(super) fn of_masters(message: String) -> Self {
        Self::new(&["masters"], message)
    }
}
