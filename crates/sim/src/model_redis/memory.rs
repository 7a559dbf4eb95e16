//! The memory limit of a model server, as the number of writes that it may hold as a master.

use failover_core::instance::Memory;

use super::Server;
use super::message::WRITE_BYTES;

impl Server {
    /// How many writes it may keep as a master.
    pub(crate) fn writes_max(&self) -> usize {
        self.settings.writes_max.filter(|max| *max > 0).unwrap_or(usize::MAX)
    }

    /// How many writes fit into its memory while it is a master; 0 is no limit.
    pub(crate) fn set_writes_max(&mut self, writes_max: usize) {
        self.settings.writes_max = Some(writes_max);
        self.file.settings.writes_max = Some(writes_max);
    }

    /// Whether this many writes exceed the server's memory limit as a master.
    pub fn cannot_hold(&self, writes: usize) -> bool {
        self.settings.writes_max.is_some_and(|max| max > 0 && writes > max)
    }

    /// What it reports of its memory.
    pub(super) fn memory(&self) -> Option<Memory> {
        let bytes = |writes: usize| u64::try_from(writes).unwrap_or(u64::MAX) * WRITE_BYTES;
        let max = self.settings.writes_max?;
        Some(Memory { used: bytes(self.data.len()), max: bytes(max), evicts: false })
    }
}
