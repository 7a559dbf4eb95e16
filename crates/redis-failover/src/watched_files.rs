//! Files that are read again when they change: certificates, tokens and passwords.
//!
//! If a new version cannot be used, that is logged once, and the last good version stays valid.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, Weak};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::mutex::lock;

/// Maximum length of a file in bytes. The certificates of all authorities of a system are shorter.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Minimum time between two reads, however many callers there are.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time to wait for the disk. After that the last version is used.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// How often files with secrets are read without a caller.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The same for the files of callers that cannot wait. Each of many groups may have its own.
const RECENT_INTERVAL: Duration = Duration::from_secs(5);

/// A mistake in a setting or its file.
#[derive(Debug)]
pub(crate) struct FileFault {
    pub(crate) key: &'static str,
    pub(crate) message: String,
}

impl FileFault {
    pub(crate) fn new(key: &'static str, message: impl Into<String>) -> Self {
        Self { key, message: message.into() }
    }
}

/// The content of a file. No `Debug`: it may be a private key.
pub(crate) struct Content {
    /// The setting that names the file.
    pub(crate) key: &'static str,
    pub(crate) path: PathBuf,
    pub(crate) bytes: Vec<u8>,
}

impl Content {
    fn read(key: &'static str, path: &Path) -> Result<Self, FileFault> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(|error| {
                FileFault::new(key, format!("{} cannot be read: {error}", path.display()))
            })?;
        Ok(Self { key, path: path.to_owned(), bytes })
    }

    /// A mistake in this file. `why` continues a sentence that begins with its path.
    pub(crate) fn fault(&self, why: impl fmt::Display) -> FileFault {
        FileFault::new(self.key, format!("{} {why}", self.path.display()))
    }
}

/// Something that is made from files.
pub(crate) trait Source: Send + Sync + 'static {
    type Made: Send + Sync + 'static;

    /// Its name in the log.
    fn name(&self) -> &'static str;

    /// The files, each with the setting that names it.
    fn files(&self) -> Vec<(&'static str, &Path)>;

    /// Makes it from the contents of all files, which are in the order of [`Source::files`].
    fn make(&self, files: &[Content]) -> Result<Self::Made, FileFault>;
}

/// Something that was made from files, and is made again when they change. A clone is the same one.
pub(crate) struct WatchedFiles<S: Source>(Arc<SharedFiles<S>>);

struct SharedFiles<S: Source> {
    source: S,
    last: Mutex<LastRead<S::Made>>,
    /// Whether the files are being read. It changes only while `last` is locked.
    is_reading: watch::Sender<bool>,
    /// Starts the task that reads them without a caller.
    watcher: Once,
}

struct LastRead<T> {
    made: Arc<T>,
    digest: [u8; 32],
    read_at: Instant,
    /// Why the files cannot be used now, if that was logged.
    problem: Option<String>,
}

#[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "only certificates need all of it"))]
impl<S: Source> WatchedFiles<S> {
    /// Reads the files.
    pub(crate) fn new(source: S) -> Result<Self, FileFault> {
        let (files, digest) = read(&source)?;
        let made = source.make(&files)?;
        Ok(Self::with(source, made, digest, None))
    }

    /// Reads files with secrets. If they cannot be used, that is logged, and the value is empty until they can.
    ///
    /// They are also read while nobody logs in. Otherwise the last good version could have a secret that was removed long ago.
    pub(crate) fn new_or_default(source: S) -> Self
    where
        S::Made: Default,
    {
        let made = read(&source).and_then(|(files, digest)| Ok((source.make(&files)?, digest)));
        let this = match made {
            Ok((made, digest)) => Self::with(source, made, digest, None),
            Err(FileFault { key, message }) => {
                tracing::error!(
                    "{key}: {message}; until that is fixed there are no {}",
                    source.name()
                );
                Self::with(source, S::Made::default(), [0; 32], Some(message))
            }
        };
        this.start_watching(WATCH_INTERVAL);
        this
    }

    fn start_watching(&self, interval: Duration) {
        if let Ok(runtime) = Handle::try_current() {
            self.0.watcher.call_once(|| {
                runtime.spawn(Self::watch(Arc::downgrade(&self.0), interval));
            });
        }
    }

    async fn watch(files: Weak<SharedFiles<S>>, interval: Duration) {
        loop {
            sleep(interval).await;
            let Some(files) = files.upgrade() else { return };
            Self(files).read_if_due();
        }
    }

    fn with(source: S, made: S::Made, digest: [u8; 32], problem: Option<String>) -> Self {
        let made = Arc::new(made);
        let last = LastRead { made, digest, read_at: Instant::now(), problem };
        Self(Arc::new(SharedFiles {
            source,
            last: Mutex::new(last),
            is_reading: watch::Sender::new(false),
            watcher: Once::new(),
        }))
    }

    pub(crate) fn source(&self) -> &S {
        &self.0.source
    }

    /// The present value.
    pub(crate) async fn current(&self) -> Arc<S::Made> {
        self.read_if_due();
        // Every caller waits, not only the one that began the read: the last value may have a token that was removed long ago.
        let deadline = self.last().read_at + READ_TIMEOUT;
        let _ = timeout_at(deadline, self.0.is_reading.subscribe().wait_for(|looks| !looks)).await;
        Arc::clone(&self.last().made)
    }

    /// The value of the last completed read, for callers that cannot wait. From the first call on, the files are read regularly.
    pub(crate) fn recent(&self) -> Arc<S::Made> {
        self.start_watching(RECENT_INTERVAL);
        self.read_if_due();
        Arc::clone(&self.last().made)
    }

    fn read_if_due(&self) {
        let mut last = self.last();
        // If the disk hangs, only one thread may wait for it.
        if last.read_at.elapsed() >= READ_INTERVAL && !self.0.is_reading.send_replace(true) {
            last.read_at = Instant::now();
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.read_again());
        }
    }

    fn read_again(&self) {
        let source = &self.0.source;
        let known = self.last().digest;
        let read = read(source).and_then(|(files, digest)| match digest == known {
            true => Ok(None),
            false => source.make(&files).map(|made| Some((made, digest))),
        });
        let mut last = self.last();
        self.0.is_reading.send_replace(false);
        match read {
            Ok(None) => last.problem = None,
            Ok(Some((made, digest))) => {
                (last.made, last.digest, last.problem) = (Arc::new(made), digest, None);
                tracing::info!("the {} changed; the new ones are used from now on", source.name());
            }
            Err(FileFault { key, message }) if last.problem.as_ref() != Some(&message) => {
                tracing::warn!("{key}: {message}; the last good {} stay in use", source.name());
                last.problem = Some(message);
            }
            Err(_) => {}
        }
    }

    fn last(&self) -> MutexGuard<'_, LastRead<S::Made>> {
        lock(&self.0.last)
    }
}

fn read(source: &impl Source) -> Result<(Vec<Content>, [u8; 32]), FileFault> {
    let files = source.files().into_iter().map(|(key, path)| Content::read(key, path));
    let files = files.collect::<Result<Vec<_>, FileFault>>()?;
    let mut hash = Sha256::new();
    for file in &files {
        hash.update(file.bytes.len().to_le_bytes());
        hash.update(&file.bytes);
    }
    Ok((files, hash.finalize().into()))
}

impl<S: Source> Clone for WatchedFiles<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Source> fmt::Debug for WatchedFiles<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedFiles").field("name", &self.0.source.name()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A file that has to be a number.
    struct Number(PathBuf);

    impl Source for Number {
        type Made = u32;

        fn name(&self) -> &'static str {
            "numbers"
        }

        fn files(&self) -> Vec<(&'static str, &Path)> {
            vec![("number_file", &self.0)]
        }

        fn make(&self, files: &[Content]) -> Result<u32, FileFault> {
            let text = String::from_utf8_lossy(&files[0].bytes);
            text.parse().map_err(|_| files[0].fault("has no number"))
        }
    }

    async fn seen(kept: &WatchedFiles<Number>) -> u32 {
        kept.last().read_at -= READ_INTERVAL;
        let (first, second) = tokio::join!(kept.current(), kept.current());
        assert_eq!(first, second, "callers at the same time");
        *first
    }

    async fn wait_without_a_call(kept: &WatchedFiles<Number>, number: u32) {
        let noticed = async {
            while *kept.last().made != number {
                sleep(READ_INTERVAL).await;
            }
        };
        timeout_at(Instant::now() + WATCH_INTERVAL * 30, noticed).await.expect("it is read");
    }

    #[tokio::test]
    async fn the_last_good_version_is_read_without_a_caller() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, "1").expect("it is ours");
        let kept = WatchedFiles::new_or_default(Number(file.path().to_owned()));
        fs::write(&file, "2").expect("it is ours");
        wait_without_a_call(&kept, 2).await;
        fs::write(&file, "broken").expect("it is ours");
        assert_eq!(seen(&kept).await, 2);
    }

    #[tokio::test]
    async fn a_rare_caller_that_cannot_wait_gets_the_new_version() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, "1").expect("it is ours");
        let kept = WatchedFiles::new(Number(file.path().to_owned())).expect("a number");
        assert_eq!(*kept.recent(), 1);
        assert_eq!(seen(&kept).await, 1, "no read is in progress");
        fs::write(&file, "2").expect("it is ours");
        wait_without_a_call(&kept, 2).await;
    }

    #[tokio::test]
    async fn a_file_is_read_again_and_a_broken_one_changes_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("number");
        let write = |text: &str| fs::write(&path, text).expect("the directory is ours");
        assert_eq!(
            WatchedFiles::new(Number(path.clone())).expect_err("no file").key,
            "number_file"
        );
        let late = WatchedFiles::new_or_default(Number(path.clone()));
        write("1");
        assert_eq!(seen(&late).await, 1);
        let kept = WatchedFiles::new(Number(path.clone())).expect("a number");
        write("2");
        assert_eq!(*kept.recent(), 1, "not looked at again at once");
        assert_eq!(seen(&kept).await, 2);
        write("two");
        assert_eq!(seen(&kept).await, 2);
        let problem = kept.last().problem.clone().expect("it is named");
        assert!(problem.ends_with("number has no number"), "{problem}");
        fs::remove_file(&path).expect("it is there");
        assert_eq!(seen(&kept).await, 2);
        write("3");
        assert_eq!(seen(&kept).await, 3);
        assert_eq!(kept.last().problem, None);
    }
}
