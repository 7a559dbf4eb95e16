//! Runs scripts: without a shell, with a short environment, for a limited time. A script is killed together with its
//! child processes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use failover_core::node::GroupName;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use super::printable;
use crate::config::ScriptLimits;

/// Maximum number of bytes that are kept of a script's standard error. The rest is read and discarded.
const STDERR_BYTES_MAX: usize = 4096;
/// Maximum time to wait for the end of standard error, if a child process keeps it open.
const STDERR_END_LIMIT: Duration = Duration::from_millis(50);
/// Maximum time to wait for the end of a killed script. It may belong to another user, or wait for a disk.
const KILL_LIMIT: Duration = Duration::from_secs(1);
/// Limits the threads that start scripts. Those that hang must leave enough for name lookups.
static STARTS: Semaphore = Semaphore::const_new(64);
/// Variables that every script has in its environment. They are needed to find programs, and for the locale.
const ENVIRONMENT: [&str; 9] =
    ["PATH", "HOME", "USER", "LOGNAME", "SHELL", "TMPDIR", "TZ", "LANG", "LC_ALL"];
/// The variable with the event as JSON.
const EVENT_VARIABLE: &str = "REDIS_FAILOVER_EVENT";

/// The kind of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScriptKind {
    Notification,
    ClientReconfig,
    BeforeFailover,
}

impl ScriptKind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Notification => "notification_script",
            Self::ClientReconfig => "client_reconfig_script",
            Self::BeforeFailover => "before_failover_script",
        }
    }
}

/// The scripts of one kind, for all groups.
#[derive(Clone, Debug)]
pub(super) struct ScriptHook {
    pub(super) kind: ScriptKind,
    pub(super) default: Option<PathBuf>,
    pub(super) by_group: BTreeMap<GroupName, Option<PathBuf>>,
    pub(super) limits: ScriptLimits,
}

/// How a script ended.
#[derive(Debug)]
pub(super) enum ScriptEnd {
    Exited {
        code: i32,
        stderr: String,
    },
    /// The script was killed after its timeout, or by another process.
    Killed {
        why: String,
    },
    /// It could not be started.
    NotStarted(io::Error),
}

impl ScriptHook {
    /// The script of a group, or of the node itself (`None`).
    pub(super) fn path(&self, group: Option<&GroupName>) -> Option<&Path> {
        let own = group.and_then(|group| self.by_group.get(group));
        own.unwrap_or(&self.default).as_deref()
    }

    /// Runs the script, at most until `deadline`.
    pub(super) async fn run(
        &self,
        path: &Path,
        args: &[String],
        event: &str,
        deadline: Instant,
    ) -> ScriptEnd {
        let mut command = self.command(path, args, event);
        let mut running = match start(deadline, move || command.spawn()).await {
            Ok(running) => running,
            Err(error) => return ScriptEnd::NotStarted(error),
        };
        match timeout_at(deadline, running.wait()).await {
            Ok(Ok(status)) => {
                let stderr = running.stderr_text().await;
                running.discard_stderr(self.limits.timeout);
                script_end(status, stderr)
            }
            Ok(Err(error)) => ScriptEnd::Killed { why: format!("waiting for it failed: {error}") },
            Err(_) => running.kill().await,
        }
    }

    fn command(&self, path: &Path, args: &[String], event: &str) -> Command {
        // A relative path would be looked up in `PATH`, or in the script's own working directory.
        let mut command = Command::new(std::path::absolute(path).as_deref().unwrap_or(path));
        command.args(args).env_clear().env(EVENT_VARIABLE, event);
        if let Some(dir) = &self.limits.dir {
            command.current_dir(dir);
        }
        for name in ENVIRONMENT.into_iter().chain(self.limits.env.iter().map(String::as_str)) {
            if let Some(value) = std::env::var_os(name) {
                command.env(name, value);
            }
        }
        // A process group of its own, so that child processes can be killed with it.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }
}

/// Starts a process on another thread, because that blocks while the file system of the script hangs. A process that starts
/// after the deadline is killed at once.
async fn start(
    deadline: Instant,
    spawn: impl FnOnce() -> io::Result<Child> + Send + 'static,
) -> io::Result<RunningScript> {
    let started = async {
        let permit = STARTS.acquire().await.map_err(io::Error::other)?;
        let work = move || {
            let _permit = permit;
            spawn().map(RunningScript::new)
        };
        spawn_blocking(work).await?
    };
    timeout_at(deadline, started).await.unwrap_or_else(|_| {
        let why =
            "that took too long; check the file systems of the script and of its working directory";
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    })
}

fn script_end(status: ExitStatus, stderr: String) -> ScriptEnd {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => ScriptEnd::Exited { code, stderr },
        (None, Some(signal)) => {
            ScriptEnd::Killed { why: format!("it was killed by signal {signal}") }
        }
        (None, None) => ScriptEnd::Killed { why: "it ended in an unknown way".to_owned() },
    }
}

/// A running script. If this is dropped, the script is killed with its process group.
struct RunningScript {
    child: Child,
    /// Its process group, until the script has ended. After that the number may belong to others.
    group: Option<Pid>,
    stderr: Option<ChildStderr>,
    stderr_bytes: Vec<u8>,
}

impl RunningScript {
    fn new(mut child: Child) -> Self {
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let stderr = child.stderr.take();
        Self { child, group, stderr, stderr_bytes: Vec::new() }
    }

    /// Waits for the end, and reads standard error meanwhile. A full pipe would stop the script.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            tokio::select! {
                status = self.child.wait() => {
                    self.group = None;
                    return status;
                }
                open = read(self.stderr.as_mut(), &mut self.stderr_bytes), if self.stderr.is_some() => {
                    if !open {
                        self.stderr = None;
                    }
                }
            }
        }
    }

    /// Its standard error in one line.
    async fn stderr_text(&mut self) -> String {
        let rest = async { while read(self.stderr.as_mut(), &mut self.stderr_bytes).await {} };
        if timeout(STDERR_END_LIMIT, rest).await.is_ok() {
            self.stderr = None;
        }
        printable(&String::from_utf8_lossy(&self.stderr_bytes))
    }

    /// Keeps reading what a child in the background writes. A closed pipe would kill it.
    fn discard_stderr(&mut self, limit: Duration) {
        if let Some(mut stderr) = self.stderr.take() {
            tokio::spawn(timeout(limit, async move { copy(&mut stderr, &mut sink()).await }));
        }
    }

    /// Ends a script whose time is over.
    async fn kill(&mut self) -> ScriptEnd {
        self.kill_group();
        let why = match timeout(KILL_LIMIT, self.child.wait()).await {
            Ok(_) => "it took too long and was killed".to_owned(),
            Err(_) => format!(
                "it took too long and could not be killed: stop the process {} by hand",
                self.child.id().unwrap_or_default()
            ),
        };
        ScriptEnd::Killed { why }
    }

    fn kill_group(&mut self) {
        if let Some(group) = self.group.take() {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Drop for RunningScript {
    fn drop(&mut self) {
        self.kill_group();
    }
}

/// Reads a part. Returns whether there may be more.
async fn read(stderr: Option<&mut ChildStderr>, kept: &mut Vec<u8>) -> bool {
    let Some(stderr) = stderr else { return false };
    let mut bytes = [0; 1024];
    match stderr.read(&mut bytes).await {
        Ok(0) | Err(_) => false,
        Ok(count) => {
            let room = STDERR_BYTES_MAX.saturating_sub(kept.len());
            kept.extend(bytes.iter().take(count.min(room)));
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::write_script;
    use super::*;

    fn script(limits: ScriptLimits) -> ScriptHook {
        let kind = ScriptKind::Notification;
        ScriptHook { kind, default: None, by_group: BTreeMap::new(), limits }
    }

    async fn run(body: &str, limits: ScriptLimits) -> (ScriptEnd, Duration) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("script");
        write_script(&path, &format!("#!/bin/sh\n{body}\n"));
        let (timeout, begun) = (limits.timeout, Instant::now());
        let args = ["a b".to_owned(), "$(id)".to_owned()];
        let end = script(limits).run(&path, &args, "{}", begun + timeout).await;
        (end, begun.elapsed())
    }

    fn exited(end: ScriptEnd) -> (i32, String) {
        match end {
            ScriptEnd::Exited { code, stderr } => (code, stderr),
            ScriptEnd::Killed { why } => panic!("killed: {why}"),
            ScriptEnd::NotStarted(error) => panic!("not started: {error}"),
        }
    }

    #[tokio::test]
    async fn arguments_come_as_they_are_and_the_environment_has_no_secret() {
        let (end, _) = run(
            r#"printf '%s|%s|' "$@" >&2; env | cut -d= -f1 | sort | tr '\n' ' ' >&2; exit 3"#,
            ScriptLimits {
                env: vec!["CARGO_MANIFEST_DIR".to_owned(), "NOT_THERE".to_owned()],
                ..ScriptLimits::default()
            },
        )
        .await;
        let (code, stderr) = exited(end);
        assert_eq!(code, 3);
        let (args, names) = stderr.rsplit_once('|').expect("both were written");
        assert_eq!(args, "a b|$(id)");
        let names: Vec<&str> = names.split_whitespace().collect();
        assert!(names.contains(&EVENT_VARIABLE) && names.contains(&"CARGO_MANIFEST_DIR"));
        // The shell adds the last ones itself.
        let meant = |name: &&str| {
            ENVIRONMENT.contains(name)
                || [EVENT_VARIABLE, "CARGO_MANIFEST_DIR", "PWD", "OLDPWD", "SHLVL", "_"]
                    .contains(name)
        };
        assert!(names.iter().all(meant), "{names:?}");
    }

    #[tokio::test]
    async fn a_script_that_hangs_is_killed_with_its_children() {
        let dir = tempfile::tempdir().expect("a directory");
        let pid_file = dir.path().join("pid");
        let body = format!("sleep 600 & echo $! > {}; wait", pid_file.display());
        let limits =
            ScriptLimits { timeout: Duration::from_millis(500), ..ScriptLimits::default() };
        let mut running = std::pin::pin!(run(&body, limits));
        // The first poll starts the script. Only a later one can kill it, however long it takes to start its child.
        assert!(futures_util::poll!(running.as_mut()).is_pending());
        let started = async {
            while !std::fs::read_to_string(&pid_file).is_ok_and(|pid| pid.ends_with('\n')) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(5), started).await.expect("it starts its child");
        let (end, took) = running.await;
        assert!(matches!(&end, ScriptEnd::Killed { why } if why.contains("too long")), "{end:?}");
        assert!(took < Duration::from_secs(5), "{took:?}");
        let pid = std::fs::read_to_string(pid_file).expect("it was started");
        assert_ends(pid.trim().parse().expect("a number")).await;
    }

    async fn assert_ends(pid: u32) {
        let stat = format!("/proc/{pid}/stat");
        // The new parent of the orphaned process may take a moment to reap it.
        let dead = || std::fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z "));
        for _ in 0..500 {
            if dead() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{pid} still runs");
    }

    fn sleeper() -> io::Result<Child> {
        Command::new("sleep").arg("600").process_group(0).spawn()
    }

    /// The runtime of this test has one thread, which must stay free.
    #[tokio::test]
    async fn a_start_that_hangs_is_given_up_and_its_late_process_is_killed() {
        let (release, is_released) = std::sync::mpsc::channel();
        let (report, pid) = tokio::sync::oneshot::channel();
        let spawn = move || {
            is_released.recv_timeout(Duration::from_secs(5)).expect("the test goes on");
            sleeper().inspect(|child| report.send(child.id()).expect("the test waits"))
        };
        let started = start(Instant::now() + Duration::from_millis(50), spawn).await;
        assert_eq!(started.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
        release.send(()).expect("it still hangs");
        assert_ends(pid.await.expect("it starts").expect("it has an id")).await;
    }

    #[tokio::test]
    async fn a_script_that_survives_its_kill_is_not_waited_for() {
        let mut running = RunningScript::new(sleeper().expect("it starts"));
        // No signal is sent, as if the process belonged to another user.
        let group = running.group.take();
        let end = timeout(KILL_LIMIT * 5, running.kill()).await;
        running.group = group;
        assert!(
            matches!(&end, Ok(ScriptEnd::Killed { why }) if why.contains("could not be killed")),
            "{end:?}"
        );
    }

    #[tokio::test]
    async fn stderr_is_truncated_and_printable_and_never_blocks_the_script() {
        let body = r"printf 'no\033[31m: \n' >&2; yes | head -c 1000000 >&2; exit 1";
        let (code, stderr) = exited(run(body, ScriptLimits::default()).await.0);
        assert_eq!((code, stderr.chars().count()), (1, super::super::REASON_CHARS_MAX));
        assert!(stderr.starts_with("no [31m:  y y"), "{stderr}");
    }

    #[tokio::test]
    async fn a_background_child_that_keeps_the_pipe_open_is_not_waited_for() {
        // The child lives until the script is deleted, which happens after the run.
        let body = r#"while [ -e "$0" ]; do sleep 0.1; done & echo done >&2; exit 0"#;
        let running = timeout(Duration::from_secs(5), run(body, ScriptLimits::default()));
        let (end, _) = running.await.expect("the child is not waited for");
        assert_eq!(exited(end), (0, "done".to_owned()));
    }

    #[test]
    fn a_relative_path_means_the_file_that_was_checked_at_the_start() {
        let limits = ScriptLimits { dir: Some("/elsewhere".into()), ..ScriptLimits::default() };
        let command = script(limits).command(Path::new("veto.sh"), &[], "{}");
        let checked = std::env::current_dir().expect("there is one").join("veto.sh");
        assert_eq!(command.as_std().get_program(), checked);
    }

    #[tokio::test]
    async fn a_script_that_cannot_be_started_is_reported() {
        let path = Path::new("/nonexistent/script");
        let deadline = Instant::now() + Duration::from_secs(5);
        let end = script(ScriptLimits::default()).run(path, &[], "{}", deadline).await;
        assert!(matches!(end, ScriptEnd::NotStarted(_)), "{end:?}");
    }
}
