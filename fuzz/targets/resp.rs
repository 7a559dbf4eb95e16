//! Replies of servers, and requests of Sentinel clients.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| redis_failover::fuzz::resp(input));
