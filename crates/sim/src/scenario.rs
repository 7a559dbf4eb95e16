//! A run as a short file: its seed, its deeds and its expected trace.
//!
//! ```text
//! # Why it is here: any number of lines.
//! seed 100848
//! seconds 600
//! flavor ledisdb
//! deed 336.123456 {"fault":{"kill":0}}
//! trace 10.0.0.2:6379 becomes a master
//! ```

use std::fmt::Write as _;
use std::time::Duration;

use failover_core::instance::Flavor;
use failover_core::mutation::Mutation;

use crate::deed::{Deed, Timed};
use crate::{Naming, Options, Outcome, run};

/// A file larger than this is not read.
pub const SCENARIO_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum duration of the fault phase.
const SECONDS_MAX: u64 = 60_000_000;

/// The contents of a scenario file.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The purpose of the scenario.
    pub about: Vec<String>,
    /// The seed for everything that the file does not specify.
    pub seed: u64,
    /// For how long faults happen.
    pub faults_for: Duration,
    /// The server flavor; Redis by default.
    pub flavor: Flavor,
    /// See [`Options::late_commits`].
    pub late_commits: bool,
    /// See [`Options::newest_only`].
    pub newest_only: bool,
    /// See [`Options::flushdb`].
    pub flushdb: bool,
    /// See [`Options::undated_dumps`].
    pub undated_dumps: bool,
    /// See [`Options::names`].
    pub names: Option<Naming>,
    /// See [`Options::role_name`].
    pub role_name: bool,
    /// A mistake that the core makes on purpose.
    pub mutation: Option<Mutation>,
    /// What is done, and when.
    pub deeds: Vec<Timed>,
    /// The expected trace. An empty trace is not checked.
    pub trace: Vec<String>,
}

impl Scenario {
    /// The scenario that repeats a run.
    pub fn of(outcome: &Outcome, options: &Options) -> Self {
        Self {
            about: Vec::new(),
            seed: outcome.seed,
            faults_for: options.faults_for,
            flavor: outcome.flavor,
            late_commits: options.late_commits,
            newest_only: options.newest_only,
            flushdb: options.flushdb,
            undated_dumps: options.undated_dumps,
            names: options.names,
            role_name: options.role_name,
            mutation: options.mutation,
            deeds: outcome.deeds.clone(),
            trace: Vec::new(),
        }
    }

    /// Runs the scenario.
    pub fn run(&self, journal: bool) -> Outcome {
        run(self.seed, &Options { journal, deeds: Some(self.deeds.clone()), ..self.options() })
    }

    /// The options of its run, without the deeds.
    pub fn options(&self) -> Options {
        Options {
            faults_for: self.faults_for,
            flavor: Some(self.flavor),
            late_commits: self.late_commits,
            newest_only: self.newest_only,
            flushdb: self.flushdb,
            undated_dumps: self.undated_dumps,
            names: self.names,
            role_name: self.role_name,
            mutation: self.mutation,
            ..Options::default()
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    /// Returns a message that names the invalid line, or says that the seed is missing.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut scenario = Self {
            about: Vec::new(),
            seed: 0,
            faults_for: Duration::ZERO,
            flavor: Flavor::Redis,
            late_commits: false,
            newest_only: false,
            flushdb: false,
            undated_dumps: false,
            names: None,
            role_name: false,
            mutation: None,
            deeds: Vec::new(),
            trace: Vec::new(),
        };
        let mut seed = None;
        for (line, number) in text.lines().zip(1..) {
            let wrong = |what: &str| format!("line {number} {what}: {line:?}");
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "" => {}
                "#" => scenario.about.push(rest.to_owned()),
                "seed" => {
                    seed =
                        Some(rest.parse().map_err(|_| wrong("has a seed that is not a number"))?);
                }
                "seconds" => {
                    let seconds: u64 =
                        rest.parse().map_err(|_| wrong("has an invalid number of seconds"))?;
                    if seconds > SECONDS_MAX {
                        return Err(wrong("has too many seconds"));
                    }
                    scenario.faults_for = Duration::from_secs(seconds);
                }
                "flavor" => {
                    scenario.flavor =
                        flavor(rest).ok_or_else(|| wrong("names an unknown flavor"))?;
                }
                "late-commits" => scenario.late_commits = true,
                "newest-only" => scenario.newest_only = true,
                "flushdb" => scenario.flushdb = true,
                "undated-dumps" => scenario.undated_dumps = true,
                "role-name" => scenario.role_name = true,
                "names" => {
                    scenario.names = Some(
                        Naming::from_word(rest)
                            .ok_or_else(|| wrong("must say announced or listed"))?,
                    );
                }
                "mutation" => {
                    let named = Mutation::ALL.into_iter().find(|known| known.name() == rest);
                    scenario.mutation =
                        Some(named.ok_or_else(|| wrong("names an unknown mutation"))?);
                }
                "deed" => {
                    let (at, deed) = rest.split_once(' ').ok_or_else(|| wrong("has no deed"))?;
                    let at = parse_time(at).ok_or_else(|| wrong("has an invalid time"))?;
                    let deed: Deed = serde_json::from_str(deed)
                        .map_err(|why| wrong(&format!("has an invalid deed ({why})")))?;
                    scenario.deeds.push((at, deed));
                }
                "trace" => scenario.trace.push(rest.to_owned()),
                _ => return Err(wrong("begins with an unknown word")),
            }
        }
        scenario.seed = seed.ok_or("it has no seed")?;
        Ok(scenario)
    }

    /// Formats the scenario as a file.
    pub fn print(&self) -> String {
        let mut text = String::new();
        for line in &self.about {
            let _ = writeln!(text, "# {line}");
        }
        let _ = writeln!(text, "seed {}\nseconds {}", self.seed, self.faults_for.as_secs());
        if self.flavor != Flavor::Redis {
            let _ = writeln!(text, "flavor {}", self.flavor.name());
        }
        if self.late_commits {
            text += "late-commits\n";
        }
        if self.newest_only {
            text += "newest-only\n";
        }
        if self.flushdb {
            text += "flushdb\n";
        }
        if self.undated_dumps {
            text += "undated-dumps\n";
        }
        if self.role_name {
            text += "role-name\n";
        }
        if let Some(naming) = self.names {
            let _ = writeln!(text, "names {}", naming.word());
        }
        if let Some(mutation) = self.mutation {
            let _ = writeln!(text, "mutation {}", mutation.name());
        }
        for (at, deed) in &self.deeds {
            let deed = serde_json::to_string(deed).unwrap_or_else(|why| why.to_string());
            let _ = writeln!(text, "deed {}.{:06} {deed}", at.as_secs(), at.subsec_micros());
        }
        for line in &self.trace {
            let _ = writeln!(text, "trace {line}");
        }
        text
    }

    /// Removes the deeds that are not needed to violate the same invariant, in at most `tries` attempts.
    pub fn shrink(mut self, invariant: &str, tries: u32) -> Self {
        let hurts = |scenario: &Self| {
            let outcome = scenario.run(false);
            outcome.violation.filter(|violation| violation.invariant == invariant)
        };
        let mut left = tries;
        let mut parts = 2;
        while left > 0 && !self.deeds.is_empty() {
            let size = self.deeds.len().div_ceil(parts);
            let mut shorter = None;
            for from in (0..self.deeds.len()).step_by(size) {
                if left == 0 {
                    break;
                }
                left -= 1;
                let to = (from + size).min(self.deeds.len());
                let mut deeds = self.deeds.clone();
                deeds.drain(from..to);
                let tried = Self { deeds, ..self.clone() };
                if hurts(&tried).is_some() {
                    shorter = Some(tried);
                    break;
                }
            }
            match shorter {
                Some(shorter) => {
                    self = shorter;
                    parts = (parts - 1).max(2);
                }
                None if size == 1 => break,
                None => parts = (parts * 2).min(self.deeds.len()),
            }
        }
        let last = self.deeds.last().map_or(Duration::ZERO, |(at, _)| *at);
        let shorter = Self { faults_for: Duration::from_secs(last.as_secs()), ..self.clone() };
        if shorter.faults_for < self.faults_for && hurts(&shorter).is_some() {
            return shorter;
        }
        self
    }
}

/// The kind of servers with this name, if there is a model of it.
pub fn flavor(name: &str) -> Option<Flavor> {
    [Flavor::Redis, Flavor::Ledisdb].into_iter().find(|known| known.name() == name)
}

/// Parses seconds with exactly six decimals.
fn parse_time(text: &str) -> Option<Duration> {
    let (seconds, micros) = text.split_once('.')?;
    if micros.len() != 6 {
        return None;
    }
    let seconds: u64 = seconds.parse().ok().filter(|seconds| *seconds <= SECONDS_MAX)?;
    Some(Duration::from_secs(seconds) + Duration::from_micros(micros.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;

    #[test]
    fn a_file_is_read_as_it_was_written() {
        let scenario = Scenario {
            role_name: true,
            about: vec!["Why.".to_owned()],
            seed: 7,
            faults_for: Duration::from_secs(60),
            flavor: Flavor::Ledisdb,
            late_commits: true,
            newest_only: true,
            flushdb: true,
            undated_dumps: true,
            names: Some(Naming::Listed),
            mutation: Some(Mutation::Hasty),
            deeds: vec![
                (Duration::from_micros(6_000_001), Deed::Writes(3)),
                (Duration::from_micros(6_000_002), Deed::Fault(Fault::Kill(1))),
            ],
            trace: vec!["it is over".to_owned()],
        };
        assert_eq!(Scenario::parse(&scenario.print()), Ok(scenario));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        for (text, expected) in [
            ("seconds 3", "no seed"),
            ("seed x", "line 1 has a seed"),
            ("seed 1\n\nverse 3", "line 3 begins with an unknown word"),
            ("seed 1\ndeed 3 {}", "line 2 has an invalid time"),
            ("seed 1\ndeed 3.000001 {\"fault\":\"flood\"}", "line 2 has an invalid deed"),
            ("seed 1\nmutation none", "line 2 names an unknown mutation"),
            ("seed 1\nflavor vanilla", "line 2 names an unknown flavor"),
        ] {
            let why = Scenario::parse(text).expect_err(text);
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn a_scenario_replays_the_random_run_that_it_was_made_from() {
        let options =
            Options { faults_for: Duration::from_secs(120), journal: true, ..Options::default() };
        for seed in 0..30 {
            let drawn = run(seed, &options);
            let again = Scenario::of(&drawn, &options).run(true);
            assert!(drawn.deeds.len() > 3);
            assert_eq!(drawn.deeds, again.deeds);
            for (one, other) in drawn.journal.iter().zip(&again.journal) {
                assert_eq!(one, other, "seed {seed}");
            }
            assert_eq!(drawn.journal.len(), again.journal.len());
        }
    }
}
