//! A command that is ready to run, and its exit status.

use std::fmt;
use std::pin::Pin;

use bytes::Bytes;

use super::output::{Output, clean};

/// A command that is ready to be run: nothing happens before it is awaited. It prints its answer itself.
pub struct Job {
    run: Pin<Box<dyn Future<Output = Result<Exit, Failure>>>>,
    is_service: bool,
}

/// The exit status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded, or found no problems.
    Done,
    /// No node could be asked, or none can decide. Nothing was changed.
    NotAsked,
    /// The command line is invalid. Nothing was changed.
    BadCall,
    /// The change was refused or undone, or the command found a problem that needs attention.
    Refused,
    /// The change may have happened, or may still happen.
    Unknown,
}

/// Why a command did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// How it ended.
    pub exit: Exit,
    /// One sentence: what happened, to what, and what to do.
    pub message: String,
    /// The answer of the node, if one answered.
    pub answer: Option<Bytes>,
}

impl Job {
    /// A command that ends with an exit status, or with a sentence that says why not.
    pub(super) fn new(run: impl Future<Output = Result<Exit, Failure>> + 'static) -> Self {
        Self { run: Box::pin(run), is_service: false }
    }

    /// A command that runs until it is stopped, and logs what happens.
    pub(super) fn service(run: impl Future<Output = Result<Exit, Failure>> + 'static) -> Self {
        Self { is_service: true, ..Self::new(run) }
    }

    /// Whether it runs until it is stopped. It then needs a log, and the highest possible limit of open files.
    pub fn is_service(&self) -> bool {
        self.is_service
    }

    /// Like `new`, for a command with optional JSON output. In JSON mode a refusal by a node is also printed as the answer.
    pub(super) fn with_output(
        output: Output,
        run: impl AsyncFnOnce(&Output) -> Result<Exit, Failure> + 'static,
    ) -> Self {
        Self::new(async move {
            let ended = run(&output).await;
            if let Err(Failure { answer: Some(answer), .. }) = &ended
                && output.json
            {
                output.print(&String::from_utf8_lossy(answer));
            }
            ended
        })
    }

    /// Runs it. It needs a tokio runtime with time and I/O.
    ///
    /// # Errors
    /// If the command failed. The error has the exit status.
    pub async fn run(self) -> Result<Exit, Failure> {
        self.run.await
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").finish_non_exhaustive()
    }
}

impl Exit {
    /// The exit status of the process.
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::NotAsked => 1,
            Self::BadCall => 2,
            Self::Refused => 3,
            Self::Unknown => 4,
        }
    }
}

impl Failure {
    /// Without an answer of a node.
    pub(super) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: clean(&message.into()), answer: None }
    }
}
