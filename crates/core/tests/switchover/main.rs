//! Switchovers at the level of the fleet: each phase, each rollback, and changes of leader.

mod desk;
mod failovers;
mod faults;
mod followers;
mod next_leader;
mod refusals;
mod steps;
#[path = "../common/timers.rs"]
mod timers;
