//! Writes everything that the fleet receives and does to a file, so that an incident can be replayed.
//!
//! Only a complete journal can be replayed. So it ends, with a message in the log, when it is full or the disk is too
//! slow. The loop never waits for it. It begins with the start of the program.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use failover_core::journal::{Line, Scribe};

use crate::config::JournalConfig;

/// Maximum number of lines that wait for the disk.
const LINES_MAX: usize = 65_536;

/// The file, and the thread that writes it.
pub(crate) struct Journal {
    path: PathBuf,
    /// `None` when the journal has ended.
    lines: Option<SyncSender<Vec<u8>>>,
    /// The number of bytes that may still be written.
    bytes_left: u64,
}

impl Journal {
    /// Opens the journal, if one is configured.
    ///
    /// # Errors
    /// A sentence, when it cannot be written.
    pub(crate) fn from_config(config: &JournalConfig) -> Result<Option<Self>, String> {
        config.file.as_deref().map(|path| Self::open(path, config.bytes_max)).transpose()
    }

    /// Appends to the file, so that the journal of an earlier run is kept.
    fn open(path: &Path, bytes_max: u64) -> Result<Self, String> {
        let failed = |error: std::io::Error| {
            format!(
                "the journal {} cannot be written ({error}): check its directory, or remove journal_file",
                path.display()
            )
        };
        let file =
            OpenOptions::new().create(true).append(true).read(true).open(path).map_err(failed)?;
        let bytes = file.metadata().map_err(failed)?.len();
        let (lines, waiting) = sync_channel(LINES_MAX);
        std::thread::spawn({
            let path = path.to_owned();
            // A full disk must not keep the node from starting.
            move || {
                if let Err(error) = write_all(file, bytes, &waiting) {
                    let path = path.display();
                    tracing::warn!("the journal {path} cannot be written any more: {error}");
                }
            }
        });
        let bytes_left = bytes_max.saturating_sub(bytes);
        Ok(Self { path: path.to_owned(), lines: Some(lines), bytes_left })
    }
}

impl Scribe for Journal {
    fn write(&mut self, line: &Line<'_>) {
        let Some(lines) = &self.lines else { return };
        let Ok(mut text) = serde_json::to_vec(line) else { return };
        text.push(b'\n');
        let bytes = u64::try_from(text.len()).unwrap_or(u64::MAX);
        let why = if bytes > self.bytes_left {
            "it has reached journal_max_mb"
        } else {
            match lines.try_send(text) {
                Ok(()) => {
                    self.bytes_left -= bytes;
                    return;
                }
                Err(TrySendError::Full(_)) => "the disk is too slow for it",
                // The writing thread has logged the reason.
                Err(TrySendError::Disconnected(_)) => {
                    self.lines = None;
                    return;
                }
            }
        };
        self.lines = None;
        tracing::warn!(
            "the journal {} ends here, because {why}: it can be replayed up to here. To start a new journal, move it away and \
             restart the node",
            self.path.display()
        );
    }
}

/// A killed process may have left an incomplete line.
fn end_last_line(file: &mut File, bytes: u64) -> std::io::Result<()> {
    let mut last = *b"\n";
    if bytes > 0 {
        file.seek(SeekFrom::Start(bytes - 1))?;
        file.read_exact(&mut last)?;
    }
    if last == *b"\n" { Ok(()) } else { file.write_all(b"\n") }
}

/// Writes lines as they come. Flushes whenever none is waiting, so that a killed process loses nothing.
fn write_all(mut file: File, bytes: u64, lines: &Receiver<Vec<u8>>) -> std::io::Result<()> {
    end_last_line(&mut file, bytes)?;
    let mut file = BufWriter::new(file);
    while let Ok(line) = lines.recv() {
        let mut waiting = std::iter::once(line).chain(lines.try_iter());
        waiting.try_for_each(|line| file.write_all(&line))?;
        file.flush()?;
    }
    Ok(())
}
