//! How many clients may be connected. They borrow the open files that the instances do not need.

use std::time::Duration;

use super::SentinelState;
use crate::open_files::clients_max_beside;
use crate::published::Published;

/// Connections at the same time, if there are enough descriptors.
const CONNECTIONS_MAX: usize = 10_000;
/// How often the limit is adjusted to the number of instances.
const ADJUST_INTERVAL: Duration = Duration::from_secs(1);

/// The limit beside the present instances.
pub(super) fn connections_max(published: &Published) -> usize {
    clients_max_beside(published.instance_count(), published.has_fronts(), CONNECTIONS_MAX)
}

/// Keeps the limit up to date, and disconnects the newest clients if new instances need their open files. Never returns.
pub(super) async fn keep_adjusting(context: &SentinelState) {
    loop {
        tokio::time::sleep(ADJUST_INTERVAL).await;
        let max = connections_max(&context.published);
        context.limit.set_clients_max(max);
        if context.clients.len() > max {
            tracing::warn!(
                "some Sentinel clients are disconnected, because the instances leave room for only {max}: raise the limit \
                 of open files"
            );
            context.clients.all().iter().skip(max).for_each(|client| client.killed.notify_one());
        }
    }
}
