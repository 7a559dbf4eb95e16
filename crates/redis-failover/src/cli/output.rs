//! The output of a command, for a terminal, a pipe, or a program that reads JSON.
//!
//! Names and messages come from servers and are untrusted. They must pass through [`clean`] before they reach a terminal.

use std::fmt::Write as _;
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::builder::styling::{AnsiColor, Style};
use clap::{Arg, ArgMatches};
use failover_core::time::Time;

use super::Environment;

const FORMAT: &str = "format";
/// Clears the terminal and moves the cursor to the first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Where the answer of a command goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Output {
    /// The answer of the node is printed as it is.
    pub(super) json: bool,
    /// Columns of the terminal; `None` if the line length is unlimited.
    pub(super) width: Option<usize>,
    colours: bool,
}

/// The meaning of a text, which selects its colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tone {
    /// No emphasis.
    #[default]
    Plain,
    /// A healthy state.
    Good,
    /// Needs attention.
    Warning,
    /// Applications are affected.
    Bad,
    /// Secondary information.
    Quiet,
    /// A heading.
    Title,
}

/// The flag `--format`.
pub(super) fn arg() -> Arg {
    Arg::new(FORMAT)
        .long(FORMAT)
        .value_name("FORMAT")
        .value_parser(PossibleValuesParser::new(["table", "json"]))
        .default_value("table")
        .help("table: for people; json: the answer of the HTTP API")
}

impl Output {
    /// As a terminal without colours.
    #[cfg(test)]
    pub(super) fn for_tests(width: usize) -> Self {
        Self { json: false, width: Some(width), colours: false }
    }

    /// To standard output.
    pub(super) fn read(matches: &ArgMatches, environment: Environment<'_>) -> Self {
        let is_set = |name| environment(name).is_some_and(|value| !value.is_empty());
        let is_terminal = std::io::stdout().is_terminal();
        let is_dumb = environment("TERM").is_none_or(|term| term == "dumb");
        Self {
            json: matches.get_one::<String>(FORMAT).is_some_and(|format| format == "json"),
            width: is_terminal.then(columns),
            colours: is_terminal && !is_dumb && !is_set("NO_COLOR"),
        }
    }

    /// Prints text with one final newline; `false` if the reader has closed the pipe, as with `| head`.
    pub(super) fn print(&self, text: &str) -> bool {
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", text.trim_end()).and_then(|()| out.flush()).is_ok()
    }

    /// Like `print`, but clears the screen first if the output is a terminal.
    pub(super) fn clear_and_print(&self, text: &str) -> bool {
        let clear = if self.width.is_some() && !self.json { CLEAR } else { "" };
        self.print(&format!("{clear}{text}\n"))
    }

    /// The text in the colour of its tone, where there are colours.
    pub(super) fn paint(&self, text: &str, tone: Tone) -> String {
        let style = match tone {
            _ if !self.colours || text.is_empty() => return text.to_owned(),
            Tone::Plain => return text.to_owned(),
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Warning => AnsiColor::Yellow.on_default(),
            Tone::Bad => AnsiColor::Red.on_default().bold(),
            Tone::Quiet => Style::new().dimmed(),
            Tone::Title => Style::new().bold(),
        };
        format!("{style}{text}{style:#}")
    }
}

/// The width of the terminal, or the usual default.
fn columns() -> usize {
    let size = rustix::termios::tcgetwinsize(std::io::stdout());
    size.ok().map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0).unwrap_or(80)
}

/// The text without control characters and characters that change the text direction.
pub(super) fn clean(text: &str) -> String {
    let mut cleaned = String::with_capacity(text.len());
    for c in text.chars() {
        let reorders = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        match c {
            '\n' | '\r' | '\t' | '\u{2028}' | '\u{2029}' => cleaned.push(' '),
            _ if c.is_control() || reorders => {
                let _ = write!(cleaned, "{}", c.escape_unicode());
            }
            _ => cleaned.push(c),
        }
    }
    cleaned
}

/// Formats an elapsed time with a suitable precision.
pub(super) fn age(passed: Duration) -> String {
    let seconds = passed.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Formats a time in UTC, the time zone that servers log in.
pub(super) fn format_time(at: Time) -> String {
    let seconds: String = at.to_string().chars().take("2026-01-31T23:59:59".len()).collect();
    format!("{} UTC", seconds.replace('T', " "))
}

/// Formats a difference of offsets, which LedisDB counts in log entries.
pub(super) fn size(count: u64, flavor: Option<&str>) -> String {
    match (flavor, count) {
        (Some("ledisdb"), 1) => "1 entry".to_owned(),
        (Some("ledisdb"), _) => format!("{count} entries"),
        _ => bytes(count),
    }
}

/// Formats a number of bytes with a suitable precision.
fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let (mut whole, mut tenths, mut unit) = (count, 0, 0);
    while whole >= 1000 && unit + 1 < UNITS.len() {
        (whole, tenths, unit) = (whole / 1000, whole % 1000 / 100, unit + 1);
    }
    if tenths > 0 && whole < 10 {
        return format!("{whole}.{tenths} {}", UNITS[unit]);
    }
    format!("{whole} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        for (text, cleaned) in [
            ("shop-ü 東京", "shop-ü 東京"),
            ("a\u{1b}[2Jb", "a\\u{1b}[2Jb"),
            ("a\r\nb\tc", "a  b c"),
            ("a\u{9b}31m\u{7}\u{7f}", "a\\u{9b}31m\\u{7}\\u{7f}"),
            ("a\u{202e}b", "a\\u{202e}b"),
        ] {
            assert_eq!(clean(text), cleaned);
        }
    }

    #[test]
    fn ages_and_sizes_are_rounded_for_display() {
        for (seconds, text) in [
            (0, "0 s"),
            (119, "119 s"),
            (120, "2 min"),
            (7_199, "119 min"),
            (7_200, "2 h"),
            (172_800, "2 days"),
        ] {
            assert_eq!(age(Duration::from_secs(seconds)), text);
        }
        for (count, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_000, "1 kB"),
            (1_590, "1.5 kB"),
            (15_900, "15 kB"),
            (2_100_000, "2.1 MB"),
            (u64::MAX, "18446744 TB"),
        ] {
            assert_eq!(bytes(count), text);
        }
    }
}
