//! Full-screen output that restores the terminal afterwards.

use std::io::{self, Write as _};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::Print;
use crossterm::terminal::{
    Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
    disable_raw_mode, enable_raw_mode, size,
};
use crossterm::{execute, queue};

/// The terminal, until this is dropped.
pub(super) struct Screen {
    /// The current content of each line.
    lines: Vec<String>,
}

impl Screen {
    /// Switches the terminal to full-screen mode.
    ///
    /// # Errors
    /// If the output is not a terminal.
    pub(super) fn open() -> io::Result<Self> {
        enable_raw_mode()?;
        let screen = Self { lines: Vec::new() };
        execute!(io::stdout(), EnterAlternateScreen, Hide, DisableLineWrap, Clear(ClearType::All))?;
        Ok(screen)
    }

    /// Columns and lines.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub(super) fn size() -> io::Result<(usize, usize)> {
        size().map(|(columns, lines)| (usize::from(columns), usize::from(lines)))
    }

    /// Forces a full redraw, after the terminal was resized.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub(super) fn invalidate(&mut self) -> io::Result<()> {
        self.lines.clear();
        execute!(io::stdout(), Clear(ClearType::All))
    }

    /// Shows these lines. Only changed lines are sent, which helps on slow connections.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub(super) fn draw(&mut self, lines: Vec<String>) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let empty = String::new();
        for at in 0..lines.len().max(self.lines.len()) {
            let line = lines.get(at).unwrap_or(&empty);
            if line != self.lines.get(at).unwrap_or(&empty) {
                let row = u16::try_from(at).unwrap_or(u16::MAX);
                queue!(out, MoveTo(0, row), Clear(ClearType::CurrentLine), Print(line))?;
            }
        }
        self.lines = lines;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // A closed terminal does not need to be restored.
        let _ = execute!(io::stdout(), EnableLineWrap, Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}
