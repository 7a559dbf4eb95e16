//! Keeps a lasting problem from flooding the log.

use std::time::Duration;

use failover_core::time::Time;

/// A problem that continues is logged again after this time.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Logs a message when it is new, and again after a while.
#[derive(Debug, Default)]
pub(super) struct RepeatedMessage(Option<(String, Time)>);

impl RepeatedMessage {
    pub(super) fn log(&mut self, sentence: String, now: Time) {
        let is_due =
            |(last, at): &(String, Time)| *last != sentence || now.since(*at) >= LOG_INTERVAL;
        if self.0.as_ref().is_none_or(is_due) {
            tracing::warn!("{sentence}");
            self.0 = Some((sentence, now));
        }
    }
}
