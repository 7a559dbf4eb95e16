//! Snapshots of the state of each hook on this node.

use arc_swap::ArcSwap;
use failover_core::record::HookEvent;
use failover_core::time::{Time, rfc3339};
use serde::Serialize;
use std::sync::Arc;

/// One hook of this node, and its counters since the node was started. Events of groups are sent by the
/// leader alone, so the counters of other nodes do not count them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct HookView {
    /// Its name, which is never a secret.
    pub name: String,
    /// `handler`, `script`, `webhook`, `xcodis` or `codis`.
    pub kind: &'static str,
    /// The events that it receives.
    pub events: Vec<HookEvent>,
    /// The number of events that are waiting or being delivered.
    pub queued: usize,
    /// The number of successful calls.
    pub delivered: u64,
    /// The number of calls that failed and are not retried.
    pub failed: u64,
    /// What went wrong last, a sentence; kept when it works again.
    pub last_error: Option<String>,
    /// When it was tried last.
    #[serde(serialize_with = "rfc3339::option::serialize")]
    pub last_at: Option<Time>,
}

/// The snapshots of all hooks.
#[derive(Clone, Debug, Default)]
pub(crate) struct HookViews {
    cells: Arc<Vec<ArcSwap<HookView>>>,
}

impl HookViews {
    pub(super) fn new(views: impl Iterator<Item = HookView>) -> Self {
        Self { cells: Arc::new(views.map(ArcSwap::from_pointee).collect()) }
    }

    pub(super) fn publish(&self, index: usize, view: HookView) {
        if let Some(cell) = self.cells.get(index) {
            cell.store(Arc::new(view));
        }
    }

    /// In the order in which they were registered.
    pub(crate) fn all(&self) -> Vec<HookView> {
        self.cells.iter().map(|cell| HookView::clone(&cell.load())).collect()
    }
}
