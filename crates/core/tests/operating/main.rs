//! One node and one group, at the level of the fleet: what operators ask for, and what their servers do.

mod candidates;
mod delays;
mod demotions;
mod deposed;
mod desk;
mod drift;
mod emptied;
mod failed_copies;
mod hooks;
mod identity;
mod key_counts;
mod later_masters;
mod meanwhile;
mod pauses;
mod replicas;
mod reports;
mod settings;
mod slow_promotions;
mod strangers;
mod stuck;
mod swapped;
#[path = "../common/timers.rs"]
mod timers;
mod unseen_death;
