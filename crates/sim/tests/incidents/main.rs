//! Faults that happen at a given point of a procedure. Each test waits for that point, and not for a time, so it still tests
//! the same case when the core becomes faster or probes in another rhythm.
//!
//! `ROUNDS=20` repeats each case with more seeds.

mod absent;
mod by_hand;
mod bystanders;
mod every_step;
mod flushed;
mod healed;
mod incident;
mod isolated;
mod lasting;
mod late_promotion;
mod refilled;
mod returns;
mod sequences;
mod swapped;
mod unreached;
mod unseen;
