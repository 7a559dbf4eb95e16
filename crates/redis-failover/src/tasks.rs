//! The tasks of one node, and the signal that stops them.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The running tasks of a node. If this is dropped, they end a moment later.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    stop: Arc<watch::Sender<bool>>,
    handles: Vec<JoinHandle<()>>,
}

impl Tasks {
    /// The signal, which is `true` when the node stops.
    pub(crate) fn signal(&self) -> &Arc<watch::Sender<bool>> {
        &self.stop
    }

    /// Adds a task that ends by itself after the signal.
    pub(crate) fn push(&mut self, task: JoinHandle<()>) {
        self.handles.push(task);
    }

    /// Starts a task that is cancelled by the signal.
    pub(crate) fn spawn_until_stopped(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.push(until_stopped(&self.stop, work));
    }

    /// Sends the signal, and waits until all tasks have ended.
    pub(crate) async fn stop(&mut self) {
        self.stop.send_replace(true);
        for task in self.handles.drain(..) {
            let _ = task.await;
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

/// Waits for the signal. Also returns when its sender is gone.
pub(crate) async fn stopped(signal: &mut watch::Receiver<bool>) {
    let _ = signal.wait_for(|stop| *stop).await;
}

/// Runs a task until it ends or the signal comes.
pub(crate) fn until_stopped(
    signal: &watch::Sender<bool>,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let mut signal = signal.subscribe();
    tokio::spawn(async move {
        tokio::select! {
            () = work => {}
            () = stopped(&mut signal) => {}
        }
    })
}
