//! The settings inside a transaction. Each can fail on its own, and only its result inside the reply to `EXEC` says so.

use std::collections::BTreeMap;

use crate::command::CommandClass;
use crate::replies::ReplyScanner;
use crate::requests::PendingRequests;
use crate::words::line;

/// The settings of a transaction whose results are arriving.
#[derive(Debug, Default)]
pub(super) struct QueuedSettings {
    /// The requests that have not failed, by the position of their result.
    settings: BTreeMap<usize, Vec<u8>>,
    has_header: bool,
    result: ReplyScanner,
    position: usize,
}

impl QueuedSettings {
    /// The settings of the open transaction, if it has any.
    pub(super) fn of(requests: &PendingRequests) -> Option<Box<Self>> {
        // These two are answered at once, and have no result.
        let has_result = |kind| !matches!(kind, CommandClass::Multi | CommandClass::Watch);
        let queued = requests.queued().filter(|(kind, _)| has_result(*kind)).enumerate();
        let settings: BTreeMap<_, _> = queued
            .filter(|(_, (kind, _))| *kind == CommandClass::Setting)
            .map(|(position, (_, request))| (position, request.to_vec()))
            .collect();
        (!settings.is_empty()).then(|| Box::new(Self { settings, ..Self::default() }))
    }

    /// Reads the next bytes that a [`ReplyScanner`] has consumed of the reply to `EXEC`.
    pub(super) fn read_results(&mut self, mut bytes: &[u8]) {
        if !self.has_header {
            let Some((_, rest)) = line(bytes) else { return };
            (self.has_header, bytes) = (true, rest);
        }
        while !bytes.is_empty() {
            if self.result.is_between_replies() && bytes.starts_with(b"-") {
                self.settings.remove(&self.position);
            }
            let Ok((taken @ 1.., is_whole)) = self.result.advance(bytes) else { return };
            self.position += usize::from(is_whole);
            bytes = &bytes[taken..];
        }
    }

    /// The requests that the server accepted, in their order.
    pub(super) fn accepted(self) -> impl Iterator<Item = Vec<u8>> {
        self.settings.into_values()
    }
}
