//! A snapshot of the groups and the notices that follow it, without a gap.
//!
//! The loop publishes a group before it sends the notice. A reader that subscribes first and reads the groups afterwards
//! therefore misses nothing. It may receive notices of changes that the groups show already.

use std::sync::Arc;

use failover_core::notice::Notice;
use failover_core::view::GroupView;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::published::Published;

/// The groups and their notices.
#[derive(Debug)]
pub(crate) struct Feed {
    published: Arc<Published>,
    notices: broadcast::Receiver<Notice>,
}

/// The next item of a [`Feed`].
#[derive(Debug)]
pub(crate) enum FeedItem {
    /// Something happened. The groups show it already.
    Notice(Box<Notice>),
    /// The reader was too slow and lost notices. It has to read all groups again.
    Missed,
}

impl Feed {
    /// Subscribes to notices.
    pub(crate) fn open(published: Arc<Published>, notices: &broadcast::Sender<Notice>) -> Self {
        Self { published, notices: notices.subscribe() }
    }

    /// All groups as they are now, sorted by name.
    pub(crate) fn groups(&self) -> Vec<Arc<GroupView>> {
        self.published.groups()
    }

    /// One group as it is now, by its name.
    pub(crate) fn group(&self, name: &str) -> Option<Arc<GroupView>> {
        self.published.named(name)
    }

    /// Waits for the next item; `None` when the program is stopping. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<FeedItem> {
        match self.notices.recv().await {
            Ok(notice) => Some(FeedItem::Notice(Box::new(notice))),
            Err(RecvError::Lagged(_)) => Some(FeedItem::Missed),
            Err(RecvError::Closed) => None,
        }
    }
}
