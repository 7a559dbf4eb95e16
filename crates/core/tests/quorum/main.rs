//! Several voters, at the level of the fleet: which votes count, and how a new leader continues.

mod abandoned;
mod by_hand;
mod cut_off;
mod dead_links;
mod desk;
mod diagnoses;
mod durations;
mod giving_way;
mod isolated;
mod latency;
mod overload;
mod readings;
mod relayed;
mod requested;
mod restarts;
mod resume;
mod rush;
mod skipped_states;
mod slow;
mod storm;
#[path = "../common/timers.rs"]
mod timers;
mod unreached;
mod votes;
