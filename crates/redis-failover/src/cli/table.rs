//! Rows under a heading, each with sentences below it, in as many columns as the terminal has.
//!
//! Rows that are too long are wrapped and never truncated, so that users can copy complete values.

use unicode_width::UnicodeWidthStr as _;

use super::output::{Output, Tone, clean};

/// Between two columns.
const GAP: usize = 2;
/// The indentation of continuation lines.
const INDENT: usize = 2;

/// A table without borders.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) heading: Vec<&'static str>,
    pub(super) rows: Vec<Row>,
    /// The column below which notes begin; below the first one they are indented a little.
    pub(super) notes_below: usize,
}

/// A row with its notes.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) cells: Vec<Text>,
    /// Sentences below the row.
    pub(super) notes: Vec<Text>,
}

/// A single line of text without control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Text {
    words: String,
    tone: Tone,
}

impl Text {
    pub(super) fn new(text: impl AsRef<str>, tone: Tone) -> Self {
        Self { words: clean(text.as_ref()), tone }
    }

    fn width(&self) -> usize {
        self.words.width()
    }

    pub(super) fn painted(&self, output: &Output) -> String {
        output.paint(&self.words, self.tone)
    }
}

impl<T: AsRef<str>> From<T> for Text {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

impl Table {
    /// Its lines.
    pub(super) fn lines(&self, output: &Output) -> Vec<String> {
        let mut widths: Vec<usize> = self.heading.iter().map(|name| name.width()).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(&row.cells) {
                *width = (*width).max(cell.width());
            }
        }
        let total = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
        if output.width.is_some_and(|width| total > width) {
            return self.rows.iter().flat_map(|row| row.unaligned_lines(output)).collect();
        }
        let heading: Vec<Text> =
            self.heading.iter().map(|name| Text::new(name, Tone::Quiet)).collect();
        let before = widths.iter().take(self.notes_below).map(|width| width + GAP);
        let indent = before.sum::<usize>().max(INDENT);
        let mut lines = vec![aligned(&heading, &widths, output)];
        for row in &self.rows {
            lines.push(aligned(&row.cells, &widths, output));
            lines.extend(row.notes.iter().flat_map(|note| wrapped(note, indent, output)));
        }
        lines
    }
}

impl Row {
    /// The cells one after the other.
    fn unaligned_lines(&self, output: &Output) -> Vec<String> {
        let limit = output.width.unwrap_or(usize::MAX);
        let (mut lines, mut line, mut taken) = (Vec::new(), String::new(), 0);
        for cell in self.cells.iter().filter(|cell| !cell.words.is_empty()) {
            if taken > 0 && taken + GAP + cell.width() > limit {
                lines.push(std::mem::replace(&mut line, " ".repeat(INDENT)));
                taken = INDENT;
            } else if taken > 0 {
                line.push_str(&" ".repeat(GAP));
                taken += GAP;
            }
            line.push_str(&cell.painted(output));
            taken += cell.width();
        }
        lines.push(line);
        lines.extend(self.notes.iter().flat_map(|note| wrapped(note, INDENT, output)));
        lines
    }
}

fn aligned(cells: &[Text], widths: &[usize], output: &Output) -> String {
    let mut line = String::new();
    let mut pending = 0;
    for (cell, width) in cells.iter().zip(widths) {
        if !cell.words.is_empty() {
            line.push_str(&" ".repeat(std::mem::take(&mut pending)));
            line.push_str(&cell.painted(output));
        }
        pending += width - cell.width() + GAP;
    }
    line
}

/// A sentence in lines that fit, broken between words.
pub(super) fn wrapped(text: &Text, indent: usize, output: &Output) -> Vec<String> {
    let limit = output.width.map_or(usize::MAX, |width| width.saturating_sub(indent));
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text.words.split(' ') {
        if !line.is_empty() && line.width() + 1 + word.width() > limit {
            lines.push(std::mem::take(&mut line));
        } else if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.push(line);
    let indent = " ".repeat(indent);
    lines.iter().map(|line| format!("{indent}{}", output.paint(line, text.tone))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let row = |cells: [&str; 3], notes: &[&str]| Row {
            cells: cells.map(Text::from).to_vec(),
            notes: notes.iter().map(Text::from).collect(),
        };
        Table {
            notes_below: 1,
            heading: vec!["STATE", "GROUP", "MASTER"],
            rows: vec![
                row(
                    ["DOWN", "東京", "10.0.0.1:6379"],
                    &["connection refused for 3 ms; nobody can take over"],
                ),
                row(["", "shop\u{1b}[2J", "10.0.0.2:6379"], &[]),
            ],
        }
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        assert_eq!(
            table().lines(&Output::for_tests(40)),
            [
                "STATE  GROUP          MASTER",
                "DOWN   東京           10.0.0.1:6379",
                "       connection refused for 3 ms;",
                "       nobody can take over",
                "       shop\\u{1b}[2J  10.0.0.2:6379",
            ]
        );
    }

    #[test]
    fn a_table_that_is_too_wide_wraps_and_is_not_truncated() {
        assert_eq!(
            table().lines(&Output::for_tests(24)),
            [
                "DOWN  東京",
                "  10.0.0.1:6379",
                "  connection refused for",
                "  3 ms; nobody can take",
                "  over",
                "shop\\u{1b}[2J",
                "  10.0.0.2:6379",
            ]
        );
    }
}
