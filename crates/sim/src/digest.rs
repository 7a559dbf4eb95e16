//! A hash of all actions and views of the nodes in a run. Two builds with the same hashes for the same seeds make the same
//! decisions, which verifies a refactoring.

use std::fmt::{self, Debug, Write};

/// FNV-1a over the `Debug` output of the added values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fold = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        self.0 = text.bytes().fold(self.0, fold);
        Ok(())
    }
}

impl Digest {
    /// Adds something that was done or shown.
    pub(crate) fn add(&mut self, what: &impl Debug) {
        // Writing to the hash cannot fail.
        let _ = writeln!(self, "{what:?}");
    }

    pub(crate) fn number(self) -> u64 {
        self.0
    }
}
