//! Decisions for LedisDB. Its servers cannot find their common history, have no run ids, forget
//! their roles, and report no useful link state.

mod addresses;
mod copies;
mod desk;
mod emptied;
mod failovers;
mod links;
mod new_groups;
mod roles;
mod switchovers;
#[path = "../common/timers.rs"]
mod timers;
