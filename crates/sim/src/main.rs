//! `failover-sim` runs seeds and prints the failures. Exit status 0: all invariants held; 2: bad
//! flag or file; 3: a problem was found.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Write as _};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use failover_core::mutation::Mutation;
use failover_sim::invariants::ALL;
use failover_sim::recording;
use failover_sim::scenario::{SCENARIO_BYTES_MAX, Scenario};
use failover_sim::{DriverMistake, Options, Outcome, run};

mod flags;

use flags::{SimOptions, SimTask, USAGE};

#[cfg(feature = "mimalloc")]
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The maximum number of attempts to shrink a failing run.
const SHRINK_TRIES: u32 = 500;

fn main() -> ExitCode {
    let SimOptions { task, options, shrink } = match flags::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(why) => return usage_error(&format!("{why}\n{USAGE}")),
    };
    let mut out = std::io::stdout().lock();
    // A closed pipe is not an error.
    let mut say = |line: &str| {
        let _ = writeln!(out, "{line}");
    };
    match &task {
        SimTask::Help => {
            say(USAGE);
            ExitCode::SUCCESS
        }
        SimTask::List => {
            list(&mut say);
            ExitCode::SUCCESS
        }
        SimTask::One { seed } => {
            let outcome = run(*seed, &Options { journal: true, ..options.clone() });
            for line in &outcome.journal {
                say(line);
            }
            report(&[outcome], &options, shrink, &mut say)
        }
        SimTask::Many { from, seeds, except, jobs } => {
            let (outcomes, kinds) = run_many(*from, *seeds, except, *jobs, &options);
            let mut digests: Vec<_> = outcomes
                .iter()
                .filter_map(|outcome| Some((outcome.seed, outcome.digest?)))
                .collect();
            digests.sort_unstable();
            for (seed, digest) in digests {
                say(&format!("{seed:>9} {digest:016x}"));
            }
            for (kind, times) in kinds {
                say(&format!("{times:>9} {kind}"));
            }
            report(&outcomes, &options, shrink, &mut say)
        }
        SimTask::Scenario(path) => {
            match read_scenario(path).and_then(|text| Scenario::parse(&text)) {
                Err(why) => usage_error(&format!("{path}: {why}")),
                Ok(scenario) => run_scenario(&scenario, shrink, &mut say),
            }
        }
        SimTask::Journal(path) => match File::open(path) {
            Err(why) => usage_error(&format!("{path}: {why}")),
            Ok(file) => replay_journal(file, &mut say),
        },
    }
}

fn usage_error(why: &str) -> ExitCode {
    eprintln!("failover-sim: {why}");
    ExitCode::from(2)
}

fn list(say: &mut impl FnMut(&str)) {
    say("invariants:");
    for (name, says) in ALL {
        say(&format!("  {name:<15} {says}"));
    }
    say("mutations, each of which an invariant must catch:");
    let names = Mutation::ALL.into_iter().map(Mutation::name);
    for name in names.chain(DriverMistake::ALL.into_iter().map(DriverMistake::name)) {
        say(&format!("  {name}"));
    }
}

fn read_scenario(path: &str) -> Result<String, String> {
    let bytes = std::fs::metadata(path).map_err(|why| why.to_string())?.len();
    if usize::try_from(bytes).is_ok_and(|bytes| bytes <= SCENARIO_BYTES_MAX) {
        std::fs::read_to_string(path).map_err(|why| why.to_string())
    } else {
        Err(format!("it has {bytes} bytes, more than {SCENARIO_BYTES_MAX}"))
    }
}

/// Runs a scenario file.
fn run_scenario(scenario: &Scenario, shrink: bool, say: &mut impl FnMut(&str)) -> ExitCode {
    let outcome = scenario.run(true);
    for line in &outcome.journal {
        say(line);
    }
    let differs = !scenario.trace.is_empty() && scenario.trace != outcome.trace;
    let code = report(&[outcome], &scenario.options(), shrink, say);
    if differs {
        say("FAILED the trace differs from the one in the file");
        return ExitCode::from(3);
    }
    code
}

/// Replays the journal of a real node.
fn replay_journal(file: File, say: &mut impl FnMut(&str)) -> ExitCode {
    match recording::replay(BufReader::new(file), &mut *say) {
        Ok(replayed) => {
            let recording::Replayed { runs, events, actions, is_torn } = replayed;
            let torn = if is_torn { ", the last line is incomplete" } else { "" };
            say(&format!("ok: {runs} runs, {events} events, the same {actions} actions{torn}"));
            ExitCode::SUCCESS
        }
        Err(stopped) => {
            say(&format!("FAILED {stopped}"));
            ExitCode::from(3)
        }
    }
}

/// How often each kind of thing was done.
type Kinds = BTreeMap<&'static str, u64>;

/// Runs many seeds. Starts no new ones after a failure.
fn run_many(
    from: u64,
    seeds: u64,
    except: &[u64],
    jobs: usize,
    options: &Options,
) -> (Vec<Outcome>, Kinds) {
    let next = AtomicU64::new(0);
    let end = AtomicU64::new(seeds);
    let all = Mutex::new((Vec::new(), Kinds::new()));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let nth = next.fetch_add(1, Ordering::Relaxed);
                    if nth >= end.load(Ordering::Relaxed) {
                        return;
                    }
                    let seed = from.wrapping_add(nth);
                    if except.contains(&seed) {
                        continue;
                    }
                    let mut outcome = run(seed, options);
                    let deeds: Vec<_> = outcome.deeds.iter().map(|(_, deed)| deed.kind()).collect();
                    if outcome.violation.is_some() {
                        // Lower seeds still finish, so that the lowest failing seed is reported.
                        end.fetch_min(nth, Ordering::Relaxed);
                    } else {
                        // Only the totals of passing runs are needed.
                        (outcome.deeds, outcome.trace) = (Vec::new(), Vec::new());
                    }
                    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
                    for kind in deeds {
                        *all.1.entry(kind).or_default() += 1;
                    }
                    all.0.push(outcome);
                }
            });
        }
    });
    all.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn report(
    outcomes: &[Outcome],
    options: &Options,
    shrink: bool,
    say: &mut impl FnMut(&str),
) -> ExitCode {
    let failed = outcomes
        .iter()
        .filter_map(|outcome| outcome.violation.as_ref().map(|violation| (outcome, violation)))
        .min_by_key(|(outcome, _)| outcome.seed);
    if let Some((outcome, violation)) = failed {
        let failure = format!(
            "FAILED seed={} invariant={} at={}: {}",
            outcome.seed, violation.invariant, violation.at, violation.sentence
        );
        if shrink {
            // Shrinking is slow, so print the failure first.
            say(&failure);
            let scenario = Scenario::of(outcome, options);
            say(&scenario.shrink(violation.invariant, SHRINK_TRIES).print());
        }
        say(&failure);
        return ExitCode::from(3);
    }
    let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
    let hours = outcomes.iter().map(|outcome| outcome.time.as_secs_f64()).sum::<f64>() / 3600.0;
    say(&format!(
        "{} operations, {} promotions, {} halts, {} acknowledged writes, {} events",
        sum(|outcome| outcome.counts.operations),
        sum(|outcome| outcome.counts.promotions),
        sum(|outcome| outcome.counts.halts),
        sum(|outcome| outcome.counts.acknowledged),
        sum(|outcome| outcome.counts.events),
    ));
    say(&format!(
        "ok: {} seeds, {hours:.1} virtual hours, {} faults",
        outcomes.len(),
        sum(|outcome| outcome.counts.faults)
    ));
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_the_named_seeds_are_left_out() {
        let options = Options { faults_for: Duration::from_secs(1), ..Options::default() };
        let (outcomes, _) = run_many(10, 4, &[1, 11], 1, &options);
        assert_eq!(Vec::from_iter(outcomes.iter().map(|outcome| outcome.seed)), [10, 12, 13]);
    }
}
