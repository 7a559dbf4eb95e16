//! Reads news from the store in a task of its own.
//!
//! The receiver also waits for other events, and drops the future that waits for news many times a second. A read that
//! was restarted each time would never finish if the store answers slowly.

use std::future::Future;

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::store::StoreNews;

/// Maximum number of updates that wait to be received. The task waits while the queue is full.
const NEWS_MAX: usize = 256;

/// The news of one task, or of none.
#[derive(Debug, Default)]
pub(super) struct StoreFeed(Option<(mpsc::Receiver<StoreNews>, AbortOnDropHandle<()>)>);

impl StoreFeed {
    /// Starts a task that sends news, instead of the one before.
    pub(super) fn begin<F>(&mut self, task: impl FnOnce(mpsc::Sender<StoreNews>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0 = None;
        let (sender, news) = mpsc::channel(NEWS_MAX);
        self.0 = Some((news, AbortOnDropHandle::new(tokio::spawn(task(sender)))));
    }

    /// Can be dropped while it waits. Without a task it waits for ever.
    pub(super) async fn next(&mut self) -> StoreNews {
        let Some((news, _)) = &mut self.0 else { return std::future::pending().await };
        match news.recv().await {
            Some(news) => news,
            None => StoreNews::Lost("the task that listens to it has ended".to_owned()),
        }
    }

    /// Stops the task, and returns when everything that it owned is dropped.
    pub(super) async fn stop(&mut self) {
        if let Some((_, task)) = self.0.take() {
            task.abort();
            let _ = task.await;
        }
    }
}
