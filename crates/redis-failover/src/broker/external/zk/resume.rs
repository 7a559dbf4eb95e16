//! Continues a session that the client library has given up.
//!
//! The library gives up when no server answers for the session's time. But that time stands still while ZooKeeper has no
//! leader. With a new session, this node would wait behind its own old candidate, and behind those of dead nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use zookeeper_client::{Client, Connector, Error, SessionInfo};

use crate::broker::external::store::Candidacy;
use crate::mutex::lock;

/// After this time a new session is opened, in case the servers reject the old one without saying so.
const RESUME_WITHIN: Duration = Duration::from_secs(60);

/// The session that was given up last. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct LastSession(Arc<Mutex<Option<AbandonedSession>>>);

#[derive(Clone, Debug)]
struct AbandonedSession {
    session: SessionInfo,
    candidacy: Candidacy,
    at: Instant,
}

impl LastSession {
    pub(super) fn keep(&self, client: &Client, candidacy: Candidacy) {
        let (session, at) = (client.session().clone(), Instant::now());
        *lock(&self.0) = Some(AbandonedSession { session, candidacy, at });
    }

    /// Continues the last session if the servers still have it, and returns its candidacy. Otherwise opens a new one.
    pub(super) async fn connect(
        &self,
        connector: Connector,
        servers: &str,
    ) -> Result<(Client, Option<Candidacy>), Error> {
        let last = lock(&self.0).clone().filter(|last| last.at.elapsed() < RESUME_WITHIN);
        if let Some(AbandonedSession { session, candidacy, .. }) = last {
            let resumed = match connector.clone().with_session(session).connect(servers).await {
                Err(Error::SessionExpired) => None,
                connected => Some(connected?),
            };
            // Only once: a failed registration can leave a candidate behind, which must end with its session.
            *lock(&self.0) = None;
            if let Some(client) = resumed {
                // This server may be behind the one that was used before.
                client.sync("/").await?;
                return Ok((client, Some(candidacy)));
            }
        }
        Ok((connector.connect(servers).await?, None))
    }
}
