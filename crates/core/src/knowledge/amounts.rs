//! Compares how much data two servers have, where their histories do not say it.

use crate::instance::{Facts, Flavor};
use crate::watch::Watch;

/// A master that restarted with less than this fraction of the keys that one of its replicas holds lost its data: clients
/// may have written a little by the time it is probed, and a replica may still hold what its master let expire.
pub(crate) const EMPTY_SHARE: u64 = 2;
/// With less than this fraction of the keys, the master's data is negligible, even compared with data of an unknown history.
pub(crate) const NOTHING_SHARE: u64 = 100;

/// Fewer keys than this are no reason to leave a server alone: they may all have been written in a moment.
pub(super) const KEYS_MIN: u64 = 100;

/// Whether an instance holds only a copy of the master's data.
pub(crate) fn is_copy(master: &Facts, other: &Facts) -> bool {
    other.link_up()
        && master.replication_id.is_some()
        && other.replication_id == master.replication_id
}

/// Whether `keys` is negligible compared with `other`.
pub(crate) fn is_negligible(keys: u64, other: u64) -> bool {
    is_less(keys, other, NOTHING_SHARE)
}

/// Whether `keys` is less than `other` divided by `share`.
pub(crate) fn is_less(keys: u64, other: u64, share: u64) -> bool {
    other > 0 && (keys == 0 || other / share > keys)
}

/// The reported key count of an instance, for messages.
pub(crate) fn describe_keys(watch: &Watch) -> String {
    let manners = watch.facts().map_or(Flavor::Redis, |facts| facts.flavor).manners();
    match watch.keys_now() {
        Some(0) => format!("no {}", manners.holds),
        Some(keys) => manners.amount(keys),
        None => format!("an unknown number of {}", manners.holds),
    }
}
