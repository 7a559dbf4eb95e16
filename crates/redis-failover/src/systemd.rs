//! Reports to systemd: that this node is ready, that its loop works, and the state of its groups.
//!
//! A thread of its own does that, because systemd may be slow to answer.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use sd_notify::NotifyState;

use crate::Guard;
use crate::cluster::Cluster;
use crate::http::problems;
use crate::plural::counted;
use crate::published::Published;

/// Maximum pause between two status lines. Each is made from all groups.
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// How long the end of the program waits for its last message to be sent.
const STOPPING_WAIT: Duration = Duration::from_secs(1);

/// The connection to systemd. Does nothing if systemd did not start the program.
#[derive(Clone, Debug)]
pub struct Systemd {
    thread: Option<Sender<ServiceChange>>,
}

/// A change that the program reports itself.
#[derive(Debug)]
enum ServiceChange {
    Reloading,
    Reloaded,
    /// The sender is told when the message is out.
    Stopping(Sender<()>),
}

impl Systemd {
    /// Reports that the node is ready, and its state from now on.
    ///
    /// The watchdog follows the loop that makes the decisions, not this thread. If that loop stops for half of the time
    /// that the unit allows, systemd gets no more signs of life and restarts the program.
    pub fn follow(guard: &Guard) -> Self {
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return Self { thread: None };
        }
        let (sender, changes) = mpsc::channel();
        let (published, cluster) = (guard.published(), guard.cluster());
        let started = thread::Builder::new().name("systemd".to_owned()).spawn(move || {
            NotifySocket { is_failing: false }.follow(&published, &cluster, &changes);
        });
        if let Err(error) = &started {
            tracing::error!("cannot notify systemd that the program is running: {error}");
        }
        Self { thread: started.is_ok().then_some(sender) }
    }

    /// Reports that the settings are being read again.
    pub fn reloading(&self) {
        self.report(ServiceChange::Reloading);
    }

    /// Reports that this has ended, with or without success.
    pub fn reloaded(&self) {
        self.report(ServiceChange::Reloaded);
    }

    /// Reports that the program is stopping. Blocks until that is sent, for one second at most, because the process may end
    /// right afterwards.
    pub fn stopping(&self) {
        let (sent, was_sent) = mpsc::channel();
        self.report(ServiceChange::Stopping(sent));
        let _ = was_sent.recv_timeout(STOPPING_WAIT);
    }

    fn report(&self, change: ServiceChange) {
        if let Some(thread) = &self.thread {
            let _ = thread.send(change);
        }
    }
}

/// The socket of systemd.
struct NotifySocket {
    /// Whether the last message failed, which was logged.
    is_failing: bool,
}

impl NotifySocket {
    /// Runs until the program drops its end of the channel.
    fn follow(
        mut self,
        published: &Published,
        cluster: &Cluster,
        changes: &Receiver<ServiceChange>,
    ) {
        let watchdog = sd_notify::watchdog_enabled();
        let pause = watchdog.map_or(STATUS_INTERVAL_MAX, |limit| limit / 4);
        self.notify(&[NotifyState::Ready, NotifyState::Status(&status(published, cluster))]);
        loop {
            match changes.recv_timeout(pause.min(STATUS_INTERVAL_MAX)) {
                Ok(ServiceChange::Reloading) => {
                    // systemd compares the times of the request and the answer.
                    let now = NotifyState::monotonic_usec_now().ok();
                    self.notify(&[&[NotifyState::Reloading], now.as_slice()].concat());
                }
                Ok(ServiceChange::Reloaded) => self.notify(&[NotifyState::Ready]),
                Ok(ServiceChange::Stopping(sent)) => {
                    self.notify(&[NotifyState::Stopping]);
                    let _ = sent.send(());
                }
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    if watchdog.is_some_and(|limit| published.since_last_round() < limit / 2) {
                        self.notify(&[NotifyState::Watchdog]);
                    }
                    self.notify(&[NotifyState::Status(&status(published, cluster))]);
                }
            }
        }
    }

    fn notify(&mut self, states: &[NotifyState<'_>]) {
        let result = sd_notify::notify(states);
        if let (Err(error), false) = (&result, self.is_failing) {
            tracing::warn!("cannot send the status to systemd: {error}; trying again");
        }
        self.is_failing = result.is_err();
    }
}

/// One line with the leader, the number of groups, and the problems.
fn status(published: &Published, cluster: &Cluster) -> String {
    let leader = match published.leader() {
        Some(leader) if leader == *published.node() => "this node leads".to_owned(),
        Some(leader) => format!("{leader} leads"),
        None => "no node leads".to_owned(),
    };
    let groups = counted(published.len(), "group");
    let problems = problems(published, cluster);
    let wrong = match &problems[..] {
        [] => "no problems".to_owned(),
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} (and {} more, see /v1/health)", others.len()),
    };
    // A new line would start another message.
    format!("{leader}; {groups}; {wrong}").replace(char::is_control, " ")
}
