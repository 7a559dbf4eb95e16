//! The flags of `failover-sim`.

use failover_core::instance::Flavor;
use failover_core::mutation::Mutation;
use failover_sim::{DriverMistake, Naming, cores, scenario};

pub(crate) const USAGE: &str = "\
usage: failover-sim --seed N [--minutes M] [--flavor NAME] [--late-commits] [--cut-leader] [--names HOW]
                    [--role-name] [--flushdb] [--undated-dumps] [--mutation NAME] [--shrink]
       failover-sim --seeds N [--from N] [--jobs N] [--digests], and the flags of --seed
       failover-sim --scenario FILE [--shrink]
       failover-sim --journal FILE
       failover-sim --list

  --seed N         run one seed and print its journal
  --seeds N        run N seeds, print the smallest one that fails
  --from N         the first of them (default 0)
  --scenario FILE  do what the file says
  --journal FILE   go through what a real node wrote down (its journal_file) again
  --minutes M      virtual minutes with faults, per seed (default 10)
  --jobs N         seeds at the same time (default: all cores)
  --flavor NAME    the kind of servers: redis or ledisdb (default: drawn from the seed)
  --late-commits   the broker often reports an outcome as unknown, and commits the proposal later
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
    pub(crate) minutes: u64,
    pub(crate) flavor: Option<Flavor>,
    pub(crate) mistake: Option<Mistake>,
    pub(crate) shrink: bool,
    pub(crate) digests: bool,
    pub(crate) late_commits: bool,
    pub(crate) cut_leader: bool,
    pub(crate) role_name: bool,
    pub(crate) flushdb: bool,
    pub(crate) undated_dumps: bool,
    pub(crate) names: Option<Naming>,
}

#[derive(Debug)]
pub(crate) enum SimTask {
    Help,
    List,
    One { seed: u64 },
    Many { from: u64, seeds: u64, jobs: usize },
    Scenario(String),
    Journal(String),
}

/// A mistake that is made on purpose.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mistake {
    Core(Mutation),
    Driver(DriverMistake),
}

/// Reads the flags, as `--flag value` or `--flag=value`.
pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<SimOptions, String> {
    let (mut seed, mut seeds, mut from, mut minutes, mut jobs) = (None, None, None, None, None);
    let (mut scenario, mut journal, mut mistake, mut flavor) = (None, None, None, None);
    let (mut list, mut help, mut shrink, mut digests) = (false, false, false, false);
    let (mut late_commits, mut cut_leader, mut role_name) = (false, false, false);
    let (mut flushdb, mut undated_dumps) = (false, false);
    let mut names = None;
    while let Some(arg) = args.next() {
        let (flag, value) = match arg.split_once('=') {
            Some((flag, value)) => (flag.to_owned(), Some(value.to_owned())),
            None => (arg, None),
        };
        let switch = match flag.as_str() {
            "--help" | "-h" => Some(&mut help),
            "--list" => Some(&mut list),
            "--shrink" => Some(&mut shrink),
            "--digests" => Some(&mut digests),
            "--cut-leader" => Some(&mut cut_leader),
            "--role-name" => Some(&mut role_name),
            "--late-commits" => Some(&mut late_commits),
            "--flushdb" => Some(&mut flushdb),
            "--undated-dumps" => Some(&mut undated_dumps),
            _ => None,
        };
        if let Some(switch) = switch {
            *switch = true;
            continue;
        }
        let place = match flag.as_str() {
            "--scenario" | "--journal" | "--mutation" | "--flavor" | "--names" => {
                let value =
                    value.or_else(|| args.next()).ok_or_else(|| format!("{flag} needs a value"))?;
                match flag.as_str() {
                    "--scenario" => scenario = Some(value),
                    "--journal" => journal = Some(value),
                    "--flavor" => flavor = Some(flavor_of(&value)?),
                    "--names" => {
                        names = Some(
                            Naming::from_word(&value).ok_or("--names needs announced or listed")?,
                        );
                    }
                    _ => mistake = Some(mistake_of(&value)?),
                }
                continue;
            }
            "--seed" => &mut seed,
            "--seeds" => &mut seeds,
            "--from" => &mut from,
            "--minutes" => &mut minutes,
            "--jobs" => &mut jobs,
            other => return Err(format!("there is no flag {other}")),
        };
        let value =
            value.or_else(|| args.next()).ok_or_else(|| format!("{flag} needs a number"))?;
        let number: u64 =
            value.parse().map_err(|_| format!("{flag} needs a number, not {value:?}"))?;
        *place = Some(number);
    }
    let has_seed_flags = minutes.is_some()
        || flavor.is_some()
        || mistake.is_some()
        || late_commits
        || cut_leader
        || role_name
        || flushdb
        || undated_dumps
        || names.is_some();
    if has_seed_flags && (scenario.is_some() || journal.is_some()) {
        return Err(
            "--minutes, --flavor, --late-commits, --cut-leader, --names, --role-name, --flushdb, --undated-dumps and --mutation need --seed or --seeds".to_owned()
        );
    }
    if names == Some(Naming::Announced) && flavor == Some(Flavor::Ledisdb) {
        return Err("LedisDB announces no name: use --names listed".to_owned());
    }
    if shrink && matches!(mistake, Some(Mistake::Driver(_))) {
        return Err(
            "--shrink cannot be used with a mistake of the driver: a scenario file cannot name one"
                .to_owned(),
        );
    }
    let minutes = minutes.unwrap_or(10);
    if minutes == 0 || minutes > 1_000_000 {
        return Err("--minutes must be between 1 and 1000000".to_owned());
    }
    let task = match (list, seed, seeds, scenario, journal) {
        _ if help => SimTask::Help,
        (true, None, None, None, None) => SimTask::List,
        (false, Some(seed), None, None, None) => SimTask::One { seed },
        (false, None, Some(0), None, None) => return Err("--seeds must be at least 1".to_owned()),
        (false, None, Some(seeds), None, None) => {
            let jobs = jobs.map_or_else(cores, |jobs| usize::try_from(jobs).unwrap_or(usize::MAX));
            if jobs == 0 || jobs > 1024 {
                return Err("--jobs must be between 1 and 1024".to_owned());
            }
            SimTask::Many { from: from.unwrap_or(0), seeds, jobs }
        }
        (false, None, None, Some(path), None) => SimTask::Scenario(path),
        (false, None, None, None, Some(path)) => SimTask::Journal(path),
        _ => {
            return Err(
                "give exactly one of --seed, --seeds, --scenario, --journal, --list".to_owned()
            );
        }
    };
    Ok(SimOptions {
        task,
        minutes,
        flavor,
        mistake,
        shrink,
        digests,
        late_commits,
        cut_leader,
        role_name,
        flushdb,
        undated_dumps,
        names,
    })
}

fn flavor_of(name: &str) -> Result<Flavor, String> {
    scenario::flavor(name).ok_or_else(|| format!("there is no model of {name} servers"))
}

fn mistake_of(name: &str) -> Result<Mistake, String> {
    let of_core = Mutation::ALL.into_iter().find(|known| known.name() == name);
    let of_driver = DriverMistake::ALL.into_iter().find(|known| known.name() == name);
    of_core
        .map(Mistake::Core)
        .or(of_driver.map(Mistake::Driver))
        .ok_or_else(|| format!("there is no mutation {name}; --list names them"))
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
            ("--scenario a --journal b", "exactly one"),
            ("--seed 1 --mutation skip-commit --shrink", "mistake of the driver"),
        ] {
            assert!(parsed(line).expect_err(line).contains(why), "{line}");
        }
        assert!(parsed("--seed 1 --mutation hasty --shrink").is_ok());
    }
}
