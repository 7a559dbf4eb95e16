//! Our configuration file, and Sentinel's. Each is either parsed, or refused with an error message.

#![no_main]

use std::io::Write as _;

use redis_failover::config::Config;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(input).expect("the file is ours");
    for read in [Config::from_file, Config::from_sentinel_file] {
        if let Err(error) = read(file.path()) {
            assert!(!error.to_string().is_empty());
        }
    }
});
