//! Numbers of things in sentences.

/// `1 group`, `2 groups`. Only for nouns whose plural adds an `s`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
