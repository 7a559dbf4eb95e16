//! LedisDB groups, guarded by the real program.

mod cluster;
mod edges;
mod guarded;
mod habits;
mod model;
mod proxies;
