//! Lists and amounts as they are written in sentences.

use std::fmt::Display;

/// The items with a separator between them; `None` if there are none.
pub(crate) fn list(items: impl IntoIterator<Item: Display>, separator: &str) -> Option<String> {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    (!items.is_empty()).then(|| items.join(separator))
}

/// A number with its unit, which is given in the plural.
pub(crate) fn counted(count: u64, unit: &str) -> String {
    match (count, unit) {
        (1, "log entries") => "1 log entry".to_owned(),
        (1, _) => format!("1 {}", unit.trim_end_matches('s')),
        _ => format!("{count} {unit}"),
    }
}

/// A number of bytes in human-readable form.
pub(crate) fn size(bytes: u64) -> String {
    let mut size = bytes as f64 / 1024.0;
    for unit in ["KiB", "MiB", "GiB"] {
        if size < 1024.0 {
            return format!("{size:.1} {unit}");
        }
        size /= 1024.0;
    }
    format!("{size:.1} TiB")
}
