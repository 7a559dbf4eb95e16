//! Frames and messages of other nodes.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| redis_failover::fuzz::nodes(input));
