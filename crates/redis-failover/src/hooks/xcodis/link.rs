//! The session with the ZooKeeper of xcodis. It is opened at startup, so that a failover waits neither for a handshake nor
//! for servers that are known to be unreachable.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use zookeeper_client::{Client, SessionState};

/// Maximum time to open a session, including name resolution.
const OPEN_LIMIT: Duration = Duration::from_secs(10);
/// The pause between attempts to open a session.
const RETRY: Duration = Duration::from_millis(500);

/// A handle to the session. Dropping it closes the session.
pub(super) struct XcodisLink {
    state: watch::Receiver<LinkState>,
    task: JoinHandle<()>,
}

#[derive(Clone)]
enum LinkState {
    /// The first connection attempt has not finished yet.
    Connecting,
    Open(Client),
    /// The servers are unreachable, for this reason.
    Unavailable(String),
}

impl XcodisLink {
    pub(super) fn open(servers: String, session_timeout: Duration) -> Self {
        let (tell, state) = watch::channel(LinkState::Connecting);
        Self { state, task: tokio::spawn(keep_open(servers, session_timeout, tell)) }
    }

    /// Returns the session. Waits only during the first connection attempt.
    ///
    /// # Errors
    /// A sentence that says why there is no session.
    pub(super) async fn client(&self) -> Result<Client, String> {
        let mut state = self.state.clone();
        let known = state.wait_for(|state| !matches!(state, LinkState::Connecting)).await;
        match known.map(|state| LinkState::clone(&state)) {
            Ok(LinkState::Open(client)) => Ok(client),
            Ok(LinkState::Unavailable(why)) => Err(why),
            Ok(LinkState::Connecting) | Err(_) => Err("the node is stopping".to_owned()),
        }
    }
}

impl Drop for XcodisLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Opens a session, and another one whenever it has ended.
async fn keep_open(servers: String, session_timeout: Duration, tell: watch::Sender<LinkState>) {
    let mut was_away = false;
    loop {
        // Fail early, because this loop retries.
        let connector =
            Client::connector().with_session_timeout(session_timeout).with_fail_eagerly();
        match timeout(OPEN_LIMIT, connector.connect(&servers)).await {
            Ok(Ok(client)) => {
                if std::mem::take(&mut was_away) {
                    tracing::info!("the ZooKeeper of xcodis at {servers} is back");
                }
                let why = watch_session(client, &tell).await;
                was_away = report_unavailable(&tell, was_away, format!("{why} ({servers})"));
            }
            Ok(Err(error)) => {
                let why =
                    format!("the ZooKeeper of xcodis at {servers} did not open a session: {error}");
                was_away = report_unavailable(&tell, was_away, why);
            }
            Err(_) => {
                let why =
                    format!("the ZooKeeper of xcodis at {servers} did not open a session in time");
                was_away = report_unavailable(&tell, was_away, why);
            }
        }
        sleep(RETRY).await;
    }
}

/// Publishes the state of a session until it ends, and returns the reason for the end.
async fn watch_session(client: Client, tell: &watch::Sender<LinkState>) -> String {
    let mut watcher = client.state_watcher();
    let mut state = watcher.peek_state();
    loop {
        match state {
            SessionState::SyncConnected | SessionState::ConnectedReadOnly => {
                tell.send_replace(LinkState::Open(client.clone()));
            }
            // The client reconnects, or the session ends.
            SessionState::Disconnected => {
                let why = "the connection to the ZooKeeper of xcodis is lost".to_owned();
                tell.send_replace(LinkState::Unavailable(why));
            }
            SessionState::Expired | SessionState::AuthFailed | SessionState::Closed => {
                return format!("the session with the ZooKeeper of xcodis is {state}");
            }
        }
        state = watcher.changed().await;
    }
}

/// Publishes why there is no session, and logs the reason once per outage.
fn report_unavailable(tell: &watch::Sender<LinkState>, was_away: bool, why: String) -> bool {
    if !was_away {
        tracing::warn!(
            "{why}: failovers continue without asking xcodis, and its proxies get the new masters when it is back"
        );
    }
    tell.send_replace(LinkState::Unavailable(why));
    true
}
