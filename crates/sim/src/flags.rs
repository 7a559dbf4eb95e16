//! The flags of `failover-sim`.

use std::time::Duration;

use failover_core::instance::Flavor;
use failover_core::mutation::Mutation;
use failover_sim::{DriverMistake, Naming, Options, cores, scenario};

pub(crate) const USAGE: &str = "\
usage: failover-sim --seed N [--minutes M] [--flavor NAME] [--late-commits] [--newest-only] [--cut-leader]
                    [--names HOW] [--role-name] [--flushdb] [--undated-dumps] [--mutation NAME] [--shrink]
       failover-sim --seeds N [--from N] [--except N] [--jobs N] [--digests], and the flags of --seed
       failover-sim --scenario FILE [--shrink]
       failover-sim --journal FILE
       failover-sim --list

  --seed N         run one seed and print its journal
  --seeds N        run N seeds, print the smallest one that fails
  --from N         the first of them (default 0)
  --except N       leave out this one of them, which fails at a known limit; can be repeated
  --scenario FILE  do what the file says
  --journal FILE   go through what a real node wrote down (its journal_file) again
  --minutes M      virtual minutes with faults, per seed (default 10)
  --jobs N         seeds at the same time (default: all cores)
  --flavor NAME    the kind of servers: redis or ledisdb (default: drawn from the seed)
  --late-commits   the broker often reports an outcome as unknown, and commits the proposal later
  --newest-only    a node that is behind reads only the newest entry of a group, as with ZooKeeper and etcd
  --cut-leader     the leader of several nodes is cut off from a server most of the time
  --names HOW      servers restart at other addresses, and their names are announced or listed
  --role-name      the group is registered by a name that a script moves to each new master; addresses stay
  --flushdb        replicas delete their data when a full copy begins, as Redis 8 can
  --undated-dumps  a master ignores the history in its dump, as Redis before 7 does
  --mutation NAME  make this mistake on purpose
  --digests        print one number for each seed: equal numbers of two builds mean equal decisions
  --shrink         print what fails as a scenario file with as little in it as possible
  --list           print the invariants and the mutations";

/// The parsed command line.
#[derive(Debug)]
pub(crate) struct SimOptions {
    pub(crate) task: SimTask,
    /// The settings of runs that begin with a seed.
    pub(crate) options: Options,
    pub(crate) shrink: bool,
}

#[derive(Debug)]
pub(crate) enum SimTask {
    Help,
    List,
    One { seed: u64 },
    Many { from: u64, seeds: u64, except: Vec<u64>, jobs: usize },
    Scenario(String),
    Journal(String),
}

/// The flags as they were given, before they are checked against each other.
#[derive(Default)]
struct Flags {
    help: bool,
    list: bool,
    shrink: bool,
    seed: Option<u64>,
    seeds: Option<u64>,
    from: u64,
    except: Vec<u64>,
    jobs: Option<u64>,
    scenario: Option<String>,
    journal: Option<String>,
    options: Options,
    /// The first flag that has an effect only with `--seed` or `--seeds`.
    seed_flag: Option<String>,
}

/// Reads the flags, as `--flag value` or `--flag=value`.
pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<SimOptions, String> {
    let mut flags = Flags::default();
    while let Some(arg) = args.next() {
        match arg.split_once('=') {
            Some((flag, value)) => flags.set(flag, || Some(value.to_owned()))?,
            None => flags.set(&arg, || args.next())?,
        }
    }
    flags.check()?;
    Ok(SimOptions { task: flags.task()?, options: flags.options, shrink: flags.shrink })
}

impl Flags {
    /// Calls `next` only if the flag has a value.
    fn set(&mut self, flag: &str, next: impl FnOnce() -> Option<String>) -> Result<(), String> {
        let value = || next().ok_or_else(|| format!("{flag} needs a value"));
        match flag {
            "--help" | "-h" => self.help = true,
            "--list" => self.list = true,
            "--shrink" => self.shrink = true,
            "--digests" => self.options.digest = true,
            "--seed" => self.seed = Some(number(flag, &value()?)?),
            "--seeds" => self.seeds = Some(number(flag, &value()?)?),
            "--from" => self.from = number(flag, &value()?)?,
            "--except" => self.except.push(number(flag, &value()?)?),
            "--jobs" => self.jobs = Some(number(flag, &value()?)?),
            "--scenario" => self.scenario = Some(value()?),
            "--journal" => self.journal = Some(value()?),
            _ => {
                set_seed_flag(&mut self.options, flag, value)?;
                self.seed_flag.get_or_insert_with(|| flag.to_owned());
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        if let Some(flag) = &self.seed_flag
            && (self.scenario.is_some() || self.journal.is_some())
        {
            return Err(format!("flags such as {flag} need --seed or --seeds"));
        }
        if !self.except.is_empty() && self.seeds.is_none() {
            return Err("--except needs --seeds".to_owned());
        }
        if self.options.names == Some(Naming::Announced)
            && self.options.flavor == Some(Flavor::Ledisdb)
        {
            return Err("LedisDB announces no name: use --names listed".to_owned());
        }
        if self.shrink && self.options.wrong.is_some() {
            return Err(
                "--shrink cannot be used with a mistake of the driver: a scenario file cannot name one"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn task(&self) -> Result<SimTask, String> {
        match (self.list, self.seed, self.seeds, &self.scenario, &self.journal) {
            _ if self.help => Ok(SimTask::Help),
            (true, None, None, None, None) => Ok(SimTask::List),
            (false, Some(seed), None, None, None) => Ok(SimTask::One { seed }),
            (false, None, Some(0), None, None) => Err("--seeds must be at least 1".to_owned()),
            (false, None, Some(seeds), None, None) => {
                let jobs = self
                    .jobs
                    .map_or_else(cores, |jobs| usize::try_from(jobs).unwrap_or(usize::MAX));
                if jobs == 0 || jobs > 1024 {
                    return Err("--jobs must be between 1 and 1024".to_owned());
                }
                Ok(SimTask::Many { from: self.from, seeds, except: self.except.clone(), jobs })
            }
            (false, None, None, Some(path), None) => Ok(SimTask::Scenario(path.clone())),
            (false, None, None, None, Some(path)) => Ok(SimTask::Journal(path.clone())),
            _ => {
                Err("give exactly one of --seed, --seeds, --scenario, --journal, --list".to_owned())
            }
        }
    }
}

/// Reads a flag that changes what happens in the run of a seed.
fn set_seed_flag(
    options: &mut Options,
    flag: &str,
    value: impl FnOnce() -> Result<String, String>,
) -> Result<(), String> {
    match flag {
        "--cut-leader" => options.cut_leader = true,
        "--role-name" => options.role_name = true,
        "--late-commits" => options.late_commits = true,
        "--newest-only" => options.newest_only = true,
        "--flushdb" => options.flushdb = true,
        "--undated-dumps" => options.undated_dumps = true,
        "--flavor" => options.flavor = Some(flavor_of(&value()?)?),
        "--mutation" => (options.mutation, options.wrong) = mistake_of(&value()?)?,
        "--names" => {
            let naming = Naming::from_word(&value()?);
            options.names = Some(naming.ok_or("--names needs announced or listed")?);
        }
        "--minutes" => match number(flag, &value()?)? {
            minutes @ 1..=1_000_000 => options.faults_for = Duration::from_secs(minutes * 60),
            _ => return Err("--minutes must be between 1 and 1000000".to_owned()),
        },
        _ => return Err(format!("there is no flag {flag}")),
    }
    Ok(())
}

fn number(flag: &str, value: &str) -> Result<u64, String> {
    value.parse().map_err(|_| format!("{flag} needs a number, not {value:?}"))
}

fn flavor_of(name: &str) -> Result<Flavor, String> {
    scenario::flavor(name).ok_or_else(|| format!("there is no model of {name} servers"))
}

/// The mistake with this name, which either the core or the driver makes.
fn mistake_of(name: &str) -> Result<(Option<Mutation>, Option<DriverMistake>), String> {
    let of_core = Mutation::ALL.into_iter().find(|known| known.name() == name);
    let of_driver = DriverMistake::ALL.into_iter().find(|known| known.name() == name);
    match (of_core, of_driver) {
        (None, None) => Err(format!("there is no mutation {name}; --list names them")),
        found => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_would_have_no_effect_are_refused() {
        let parsed = |line: &str| parse(line.split(' ').map(str::to_owned));
        for (line, why) in [
            ("--scenario a --mutation hasty", "need --seed or --seeds"),
            ("--journal a --late-commits", "need --seed or --seeds"),
            ("--seed 1 --except 1", "--except needs --seeds"),
            ("--scenario a --journal b", "exactly one"),
            ("--seed 1 --mutation skip-commit --shrink", "mistake of the driver"),
        ] {
            assert!(parsed(line).expect_err(line).contains(why), "{line}");
        }
        assert!(parsed("--seed 1 --mutation hasty --shrink").is_ok());
    }
}
