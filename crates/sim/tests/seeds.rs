//! The invariants hold for many seeds, a seed always gives the same run, and each invariant detects
//! its mistake.

use std::time::Duration;

use failover_core::instance::Flavor;
use failover_sim::{DriverMistake, Naming, Options, on_all_cores, run};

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

/// `flags` are the same options on the command line.
fn assert_no_violation(seeds: impl IntoIterator<Item = u64>, options: &Options, flags: &str) {
    on_all_cores(&Vec::from_iter(seeds), |seed| {
        assert_eq!(run(*seed, options).violation, None, "failover-sim {flags} --seed {seed}");
    });
}

/// In seeds 25 and 113 the leader closes a change with an unknown outcome, and must not command a server for it again. In
/// seed 3271 two errors take turns, and must not flood the log. In seed 24901 a second group has the servers for a moment.
#[test]
fn seeds_hold_when_proposals_are_committed_after_their_outcome_was_unknown() {
    let options = Options { late_commits: true, ..Options::default() };
    assert_no_violation((0..40).chain([113, 3271, 24_901]), &options, "--late-commits");
}

#[test]
fn seeds_hold_when_nodes_that_are_behind_read_only_the_newest_entry() {
    let options = Options { newest_only: true, ..Options::default() };
    assert_no_violation(0..40, &options, "--newest-only");
}

/// In seed 3558 a replica wakes up after an abandoned promotion, and reads old data of the master. In seed 9134 a LedisDB
/// replica begins to load a copy between its reading and the election.
#[test]
fn seeds_hold_when_the_leader_is_cut_off_from_servers() {
    let options = Options { cut_leader: true, ..Options::default() };
    assert_no_violation((0..40).chain([3558, 9134]), &options, "--cut-leader");
}

/// In seeds 139, 146 and 190 a node starts while a name leads to another server. In seed 640 an address is passed on while
/// the node is stopped.
#[test]
fn seeds_hold_when_servers_that_announce_their_names_change_addresses() {
    let options = Options { names: Some(Naming::Announced), ..Options::default() };
    assert_no_violation((0..40).chain([139, 146, 190, 640]), &options, "--names announced");
}

/// In seeds 782 and 1549 the master restarts at an address under which a dead replica is still listed. In seed 2635 a node
/// cannot probe one of two names of a server. In those of LedisDB, an old and a new master get the same address in turn.
#[test]
fn seeds_hold_when_servers_with_listed_names_change_addresses() {
    let options = Options { names: Some(Naming::Listed), ..Options::default() };
    assert_no_violation((0..40).chain([782, 1549, 2635]), &options, "--names listed");
    let options = Options { flavor: Some(Flavor::Ledisdb), ..options };
    assert_no_violation([73, 186, 189, 283], &options, "--names listed --flavor ledisdb");
}

/// In the single seeds, the name leads to several servers in turn before the nodes know that it moves.
#[test]
fn seeds_hold_when_the_registered_name_follows_the_master() {
    for (names, seeds, flags) in [
        (None, [88, 989], "--role-name"),
        (Some(Naming::Announced), [185, 1057], "--role-name --names announced"),
        (Some(Naming::Listed), [358, 928], "--role-name --names listed"),
    ] {
        let options = Options { role_name: true, names, ..Options::default() };
        assert_no_violation((0..20).chain(seeds), &options, flags);
    }
}

/// Every third seed has one. In 300 and 657, a replica was last read before the new master began to list it.
#[test]
fn seeds_hold_when_ledisdb_is_registered_by_a_load_balancer() {
    let options = Options { role_name: true, flavor: Some(Flavor::Ledisdb), ..Options::default() };
    assert_no_violation(
        (0..30).step_by(3).chain([300, 657]),
        &options,
        "--role-name --flavor ledisdb",
    );
}

#[test]
fn a_master_that_listens_again_just_before_the_election_is_no_false_alarm() {
    assert_no_violation([70_341], &Options::default(), "");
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
