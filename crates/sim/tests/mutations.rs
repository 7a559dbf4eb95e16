//! Each deliberate mistake is found within two thousand short runs, by an invariant that is meant
//! to detect it.

use std::time::Duration;

use failover_core::mutation::Mutation;
use failover_sim::{DriverMistake, Options, on_all_cores, run};

/// Every mistake must be found within this many runs.
const SEEDS_MAX: u64 = 2_000;

fn options() -> Options {
    Options { faults_for: Duration::from_secs(120), ..Options::default() }
}

/// Requires that each mistake is found, and prints the seed and the invariant.
fn all_are_found(mistakes: impl Iterator<Item = (&'static str, Options)>) {
    let mistakes: Vec<(&str, Options)> = mistakes.collect();
    let missed = on_all_cores(&mistakes, |(name, options)| {
        let found = (0..SEEDS_MAX).find_map(|seed| {
            run(seed, options).violation.map(|violation| (seed, violation.invariant))
        });
        eprintln!("{name}: {found:?}");
        found.is_none().then_some(*name)
    });
    let missed: Vec<&str> = missed.into_iter().flatten().collect();
    assert!(missed.is_empty(), "nobody noticed: {}", missed.join(", "));
}

#[test]
fn every_mistake_of_the_core_is_found() {
    all_are_found(
        Mutation::ALL
            .into_iter()
            .map(|mutation| (mutation.name(), Options { mutation: Some(mutation), ..options() })),
    );
}

#[test]
fn every_mistake_of_the_driver_is_found() {
    all_are_found(
        DriverMistake::ALL
            .into_iter()
            .map(|wrong| (wrong.name(), Options { wrong: Some(wrong), ..options() })),
    );
}
