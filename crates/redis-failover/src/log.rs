//! The log of the program: its own messages to standard error or a file, and those of Raft to another file if one is
//! configured.
//!
//! The journal of systemd adds the time itself, and reads the level from a number at the beginning of each line.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use redis_failover::config::{BrokerKind, Config, LogFormat, LogLevel};
use tracing::{Event, Subscriber};
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::layer::{Layer, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{fmt, registry, reload};

/// The log target of Raft's messages.
const RAFT: &str = "openraft";
/// The log target of the ZooKeeper client's messages.
const ZOOKEEPER: &str = "zookeeper_client";
/// The file of Raft's messages, in `raft_log_dir`.
const RAFT_LOG: &str = "raft.log";
/// Its name after it is full. An older one is overwritten.
const RAFT_LOG_OLD: &str = "raft.log.1";
/// Its maximum length.
const RAFT_LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The beginning of an error in the journal.
pub(crate) const JOURNAL_ERROR: &str = "<3>";

/// Maximum number of lines that wait until standard error is read.
const WAITING_LINES_MAX: usize = 10_000;
/// How often the number of lost lines is checked.
const LOST_LINES_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for the last output. Each of the two logs waits a second for its thread.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The log of this process. When it is dropped, it writes the waiting lines, within a time limit.
pub(crate) struct Log {
    unread_lines: ErrorCounter,
    unwritten_lines: Arc<AtomicUsize>,
    level: Level,
    writers: Vec<WorkerGuard>,
}

impl Drop for Log {
    fn drop(&mut self) {
        // A writer that gives up says so on standard output, which may be the same blocked pipe.
        let writers = std::mem::take(&mut self.writers);
        before_exit(move || drop(writers));
    }
}

/// Writes the last output of the process, but does not wait for ever if nobody reads it.
pub(crate) fn before_exit(write: impl FnOnce() + Send + 'static) {
    let (done, wait) = mpsc::channel::<()>();
    let write = move || {
        write();
        drop(done);
    };
    if thread::Builder::new().spawn(write).is_ok() {
        let _ = wait.recv_timeout(EXIT_TIMEOUT);
    }
}

/// The level of the log.
#[derive(Clone)]
pub(crate) struct Level(Arc<dyn Fn(LogLevel) + Send + Sync>);

impl Level {
    /// Changes the level.
    pub(crate) fn set(&self, level: LogLevel) {
        (self.0)(level);
    }
}

impl Log {
    /// The level, which can be changed at any time.
    pub(crate) fn level(&self) -> Level {
        self.level.clone()
    }

    /// Logs how many lines were lost. Runs until it is dropped.
    pub(crate) fn report_lost_lines(&self) -> impl Future<Output = ()> + use<> {
        let (unread, unwritten) = (self.unread_lines.clone(), Arc::clone(&self.unwritten_lines));
        let (mut reported_unread, mut reported_unwritten) = (0, 0);
        async move {
            loop {
                tokio::time::sleep(LOST_LINES_INTERVAL).await;
                let more = unread.dropped_lines() - reported_unread;
                if more > 0 {
                    tracing::warn!(
                        "{more} lines of this log were lost: standard error was not read in time"
                    );
                    reported_unread += more;
                }
                // This line may be lost too. It is then repeated, so it has the total.
                let total = unwritten.load(Ordering::Relaxed);
                if total > reported_unwritten {
                    tracing::warn!(
                        "{total} lines of this log were lost since the start: it could not be written"
                    );
                    reported_unwritten = total;
                }
            }
        }
    }
}

/// Starts the log.
///
/// A stopped terminal or a hanging log collector does not read standard error, so a write can block for ever.
/// So can one to a disk. For that reason separate threads do all writes.
///
/// # Errors
/// A sentence, if the log file or that of Raft cannot be written.
pub(crate) fn start(config: &Config) -> Result<Log, String> {
    let mut writers = Vec::new();
    let mut in_thread = |output: Box<dyn Write + Send>| {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(WAITING_LINES_MAX);
        let (lines, writer) = builder.thread_name("log").finish(output);
        writers.push(writer);
        lines
    };
    let raft = match &config.raft.log_dir {
        Some(dir) if config.broker == BrokerKind::Raft => {
            Some(raft_layer(in_thread(Box::new(BoundedFile::open(dir, RAFT_LOG_BYTES_MAX)?))))
        }
        Some(_) | None => None,
    };
    let is_journal = config.log_file.is_none() && stderr_is_journal();
    let (output, has_colours): (Box<dyn Write + Send>, bool) = match &config.log_file {
        Some(path) => (Box::new(LogFile::open(path)?), false),
        None => (Box::new(io::stderr()), io::stderr().is_terminal()),
    };
    // Lines that wait together are written at once: there are many when the masters of a hundred groups die together.
    let output = CountingLosses { output: BufWriter::new(output), lost_lines: Arc::default() };
    let unwritten_lines = Arc::clone(&output.lost_lines);
    let lines = in_thread(Box::new(output));
    let unread_lines = lines.error_counter();
    let own = fmt::layer().with_writer(lines).with_target(false).with_ansi(has_colours);
    let own = match config.log.format {
        LogFormat::Text if is_journal => own.event_format(JournalLines).boxed(),
        LogFormat::Text => own.boxed(),
        LogFormat::Json => own.json().boxed(),
    };
    let (filter, handle) = reload::Layer::new(own_filter(config.log.level));
    registry().with(own.with_filter(filter)).with(raft).init();
    let level = Level(Arc::new(move |level| {
        // This fails only after the log has ended.
        let _ = handle.reload(own_filter(level));
    }));
    Ok(Log { unread_lines, unwritten_lines, level, writers })
}

/// Whether standard error is the journal of systemd. systemd passes the device and inode of that stream.
pub(crate) fn stderr_is_journal() -> bool {
    let Some(stream) = std::env::var_os("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(io::stderr())
        .is_ok_and(|stat| stream.to_str() == Some(&format!("{}:{}", stat.st_dev, stat.st_ino)))
}

/// The format for the journal, with the level at the beginning of each line.
struct JournalLines;

impl<S, N> FormatEvent<S, N> for JournalLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let level = match *event.metadata().level() {
            tracing::Level::ERROR => JOURNAL_ERROR,
            tracing::Level::WARN => "<4>",
            tracing::Level::INFO => "<6>",
            tracing::Level::DEBUG | tracing::Level::TRACE => "<7>",
        };
        let mut text = String::new();
        let format = fmt::format().without_time().with_level(false).with_target(false);
        format.format_event(context, Writer::new(&mut text), event)?;
        text.lines().try_for_each(|line| writeln!(writer, "{level}{line}"))
    }
}

/// Raft and the ZooKeeper client log many errors when another node is missing, several in each second. The program
/// itself logs what that means for the groups. Their errors are shown only at the levels `debug` and `trace`.
fn own_filter(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let raft = if level >= LevelFilter::DEBUG { LevelFilter::ERROR } else { LevelFilter::OFF };
    Targets::new().with_default(level).with_target(RAFT, raft).with_target(ZOOKEEPER, raft)
}

fn raft_layer<S>(file: impl Write + Send + 'static) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let filter = Targets::new().with_target(RAFT, LevelFilter::INFO);
    fmt::layer().with_writer(Mutex::new(file)).with_ansi(false).with_filter(filter)
}

/// Counts the lines that cannot be written. A few wait in the buffer for the next attempt.
struct CountingLosses<W: Write> {
    output: BufWriter<W>,
    lost_lines: Arc<AtomicUsize>,
}

impl<W: Write> Write for CountingLosses<W> {
    /// Receives one line at a time.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.output.write(line).inspect_err(|_| {
            self.lost_lines.fetch_add(1, Ordering::Relaxed);
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// The log file of the program. It is opened for each write, as Redis does, so that it can be moved at any time.
struct LogFile(PathBuf);

impl LogFile {
    fn open(path: &Path) -> Result<Self, String> {
        let file = Self(path.to_owned());
        file.append().map_err(|error| {
            format!("the log file {} cannot be written: {error}", path.display())
        })?;
        Ok(file)
    }

    fn append(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).open(&self.0)
    }
}

impl Write for LogFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.append()?.write(lines)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file with a maximum length. When it is full, it is kept once under another name, and a new one begins.
///
/// Lines that cannot be written are lost, because a full disk must not stop the program.
struct BoundedFile {
    dir: PathBuf,
    /// `None` if the new file could not be opened. The next message tries again.
    file: Option<File>,
    bytes: u64,
    bytes_max: u64,
}

impl BoundedFile {
    fn open(dir: &Path, bytes_max: u64) -> Result<Self, String> {
        let fail = |error| {
            format!("raft_log_dir: {} cannot be written: {error}", dir.join(RAFT_LOG).display())
        };
        fs::create_dir_all(dir).map_err(fail)?;
        let file = append(dir).map_err(fail)?;
        let bytes = file.metadata().map_err(fail)?.len();
        Ok(Self { dir: dir.to_owned(), file: Some(file), bytes, bytes_max })
    }

    fn try_write(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64;
        if self.bytes + length > self.bytes_max && self.bytes > 0 {
            self.file = None;
            fs::rename(self.dir.join(RAFT_LOG), self.dir.join(RAFT_LOG_OLD))
                .or_else(ignore_not_found)?;
            self.bytes = 0;
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(append(&self.dir)?),
        };
        file.write_all(line)?;
        self.bytes += length;
        Ok(())
    }
}

/// If somebody else removed the file, nothing has to be moved.
fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

fn append(dir: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(dir.join(RAFT_LOG))
}

impl Write for BoundedFile {
    /// Receives whole lines only.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.try_write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, PoisonError};

    use super::*;

    #[derive(Clone, Default)]
    struct Memory(Arc<Mutex<Vec<u8>>>);

    impl Memory {
        fn text(&self) -> String {
            let bytes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            String::from_utf8_lossy(&bytes).into_owned()
        }
    }

    impl Write for Memory {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn raft_logs_to_its_own_file_and_its_errors_reach_the_main_log_at_debug_level() {
        for (level, has_errors) in [
            (LogLevel::Error, false),
            (LogLevel::Info, false),
            (LogLevel::Debug, true),
            (LogLevel::Trace, true),
        ] {
            logged(level, has_errors);
        }
    }

    fn logged(level: LogLevel, has_errors: bool) {
        let (own, raft) = (Memory::default(), Memory::default());
        let own_layer =
            fmt::layer().with_writer(Mutex::new(own.clone())).with_filter(own_filter(level));
        let subscriber = registry().with(own_layer).with(raft_layer(raft.clone()));
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!("of the program");
            tracing::info!(target: "openraft::core", "of raft");
            tracing::debug!(target: "openraft::core", "in detail");
            tracing::error!(target: "openraft", "badly");
        });
        let (own, raft) = (own.text(), raft.text());
        assert!(own.contains("of the program"), "{own}");
        assert_eq!(own.contains("badly"), has_errors, "{level:?}: {own}");
        assert!(!own.contains("of raft") && !own.contains("in detail"), "{own}");
        assert!(raft.contains("of raft") && raft.contains("badly"), "{raft}");
        assert!(!raft.contains("of the program") && !raft.contains("in detail"), "{raft}");
    }

    #[test]
    fn a_full_file_starts_again_and_the_one_before_is_kept_once() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path().join("made/on/demand");
        let read = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
        let mut file = BoundedFile::open(&dir, 10).expect("it can be written");
        for line in ["first\n", "2nd\n", "third\n", "a line that is too long\n", "last\n"] {
            file.write_all(line.as_bytes()).expect("it never fails");
            assert!(read(RAFT_LOG).ends_with(line), "{line}");
        }
        assert_eq!(
            (read(RAFT_LOG_OLD), read(RAFT_LOG)),
            ("a line that is too long\n".into(), "last\n".into())
        );
        drop(file);
        let mut file = BoundedFile::open(&dir, 10).expect("it can be written");
        file.write_all(b"more\n").expect("it never fails");
        assert_eq!(read(RAFT_LOG), "last\nmore\n", "what was there is kept");

        // Logging resumes when a deleted directory is created again.
        fs::remove_dir_all(&dir).expect("it is ours");
        file.write_all(b"lost\n").expect("it never fails");
        fs::create_dir_all(&dir).expect("it is ours");
        for _ in 0..3 {
            file.write_all(b"again\n").expect("it never fails");
        }
        assert_eq!(read(RAFT_LOG), "again\n");
    }

    #[test]
    fn a_directory_that_cannot_be_written_is_named() {
        let error = BoundedFile::open(Path::new("/dev/null/log"), 10).err().expect("no directory");
        assert!(error.starts_with("raft_log_dir: /dev/null/log/raft.log cannot be"), "{error}");
    }

    #[test]
    fn lines_that_the_log_file_does_not_take_are_counted() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("missing/log");
        let output = BufWriter::with_capacity(10, LogFile(path.clone()));
        let mut log = CountingLosses { output, lost_lines: Arc::default() };
        let taken =
            ["one\n", "two\n", "three\n"].map(|line| log.write_all(line.as_bytes()).is_ok());
        assert_eq!((taken, log.lost_lines.load(Ordering::Relaxed)), ([true, true, false], 1));
        fs::create_dir(dir.path().join("missing")).expect("it is ours");
        log.flush().expect("it can be written again");
        assert_eq!(fs::read_to_string(path).expect("it is there"), "one\ntwo\n");
    }

    #[test]
    fn the_exit_does_not_wait_for_a_pipe_that_nobody_reads() {
        let (reader, mut writer) = io::pipe().expect("a pipe");
        let (ended, end) = mpsc::channel();
        before_exit(move || drop(ended.send(writer.write_all(&vec![0; 16 << 20]))));
        assert!(end.try_recv().is_err(), "it is still blocked");
        drop(reader);
    }
}
