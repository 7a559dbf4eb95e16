//! The invariants hold for many seeds, a seed always gives the same run, and each invariant detects
//! its mistake.

use std::time::Duration;

use failover_sim::{DriverMistake, Options, on_all_cores, run};

fn short() -> Options {
    Options { faults_for: Duration::from_secs(120), ..Options::default() }
}

#[test]
fn three_hundred_seeds_have_no_violation() {
    let seeds: Vec<u64> = (0..300).collect();
    on_all_cores(&seeds, |seed| {
        let outcome = run(*seed, &short());
        assert_eq!(outcome.violation, None, "failover-sim --minutes 2 --seed {seed}");
        assert!(outcome.counts.faults > 0 && outcome.counts.acknowledged > 0);
    });
}

/// In seeds 25 and 113 the leader closes a change with an unknown outcome, and must not command a server for it again.
#[test]
fn seeds_hold_when_proposals_are_committed_after_their_outcome_was_unknown() {
    let options = Options { late_commits: true, ..Options::default() };
    let seeds: Vec<u64> = (0..40).chain([113]).collect();
    on_all_cores(&seeds, |seed| {
        assert_eq!(
            run(*seed, &options).violation,
            None,
            "failover-sim --late-commits --seed {seed}"
        );
    });
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let options = Options { journal: true, ..short() };
    let (first, second) = (run(42, &options), run(42, &options));
    assert!(first.journal.len() > 1000);
    assert_eq!(first.journal, second.journal);
    assert_ne!(first.journal, run(43, &options).journal);
}

/// The invariants that the first seeds violate when the driver makes this mistake.
fn found(wrong: DriverMistake) -> Vec<&'static str> {
    let options = Options { wrong: Some(wrong), ..short() };
    let seeds: Vec<u64> = (0..100).collect();
    let violations = on_all_cores(&seeds, |seed| run(*seed, &options).violation);
    let mut found: Vec<&str> =
        violations.into_iter().flatten().map(|violation| violation.invariant).collect();
    found.sort_unstable();
    found.dedup();
    found
}

#[test]
fn a_second_promotion_under_one_epoch_is_found() {
    assert!(found(DriverMistake::PromoteTwice).contains(&"one-promotion"));
}

#[test]
fn a_command_before_the_commit_is_found() {
    assert_eq!(found(DriverMistake::SkipCommit), ["decided-first"]);
}

#[test]
fn a_replica_that_is_behind_and_promoted_is_found() {
    assert!(found(DriverMistake::TurnOffsets).contains(&"best-promoted"));
}

#[test]
fn demotions_that_are_not_done_are_found() {
    let found = found(DriverMistake::RefuseFollow);
    assert!(found.contains(&"one-master") || found.contains(&"liveness"), "{found:?}");
}

#[test]
fn a_group_that_never_recovers_is_found() {
    assert!(found(DriverMistake::TurnDeaf).contains(&"liveness"));
}

#[test]
fn a_flood_of_probes_is_found() {
    assert_eq!(found(DriverMistake::RepeatProbes), ["bounded-work"]);
}

/// In this run a LedisDB replica loads a copy while its master drops its own data.
#[test]
fn a_modelled_replica_ends_the_copy_that_it_loads() {
    let options = Options { faults_for: Duration::from_secs(600), ..Options::default() };
    assert_eq!(run(1829, &options).violation, None);
}
