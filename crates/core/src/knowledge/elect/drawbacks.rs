//! Drawbacks of an eligible successor. They exclude no candidate when the master is dead, because a poor master is better
//! than none. A planned change can wait until they are fixed.

use crate::addr::Addr;
use crate::formats::refuses_copy;
use crate::instance::{Facts, Memory};
use crate::knowledge::contest::Contest;
use crate::mutation::Mutation;
use crate::sentence::{list, size};

/// Why an instance would be a poor master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Drawback {
    /// Its memory limit is below the size of the data.
    TooSmall { needed: u64, memory: Memory },
    /// These instances run a version that cannot read a full copy of its data.
    Unreadable { by: Vec<Addr>, version: String },
}

impl Drawback {
    /// As the rest of a sentence about the instance.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::TooSmall { needed, memory } => format!(
                "may use {} of memory (maxmemory), but the data needs {}, so it would {} as soon as it is the master",
                size(memory.max),
                size(*needed),
                if memory.evicts { "delete keys" } else { "refuse writes" }
            ),
            Self::Unreadable { by, version } => {
                let by = list(by, ", ").unwrap_or_default();
                format!("runs {version}, and {by} cannot read a full copy of its data")
            }
        }
    }
}

/// The penalty of an instance among equally advanced candidates; the lowest is best. An instance that drops data ranks after
/// one that others cannot copy from, and that after one without a log, which they can follow only after its next write.
pub(crate) fn penalty(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> impl Ord + use<> {
    // The master may be too small itself. An instance of its size is no worse then, but one that fits the data is better.
    let used = contest.master_facts().and_then(|master| master.memory).map(|memory| memory.used);
    let is_full =
        facts.memory.is_some_and(|own| !own.evicts && own.is_exceeded_by(used.unwrap_or(own.used)))
            && !contest.policy.has(Mutation::MemoryIgnored);
    let left_behind = cannot_read(contest, addr, facts).count();
    let lacks_log = facts.log_is_empty && !facts.flavor.manners().finds_common;
    (too_small(contest, facts).is_some(), is_full, left_behind, lacks_log)
}

/// All drawbacks of an instance.
pub(crate) fn drawbacks(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Vec<Drawback> {
    let by: Vec<Addr> = cannot_read(contest, addr, facts).cloned().collect();
    let version = facts.describe_version();
    let unreadable = (!by.is_empty()).then_some(Drawback::Unreadable { by, version });
    too_small(contest, facts).into_iter().chain(unreadable).collect()
}

/// All drawbacks of an instance in one sentence, if it has any.
pub(crate) fn describe_drawbacks(
    contest: &Contest<'_>,
    addr: &Addr,
    facts: &Facts,
) -> Option<String> {
    let all = list(drawbacks(contest, addr, facts).iter().map(Drawback::describe), ", and ")?;
    Some(format!("{addr} {all}"))
}

/// Whether an instance has a lower memory limit than the master, and how much the master uses: `None` where either is not
/// known.
pub(crate) fn less_memory(contest: &Contest<'_>, facts: &Facts) -> Option<(Memory, u64)> {
    let master = contest.master_facts()?.memory?;
    let memory = facts.memory?;
    let less = memory.max > 0 && (master.max == 0 || memory.max < master.max);
    // The used memory of a replica does not include keys that it evicted itself.
    less.then(|| (memory, master.used.max(memory.used)))
}

fn too_small(contest: &Contest<'_>, facts: &Facts) -> Option<Drawback> {
    if contest.policy.has(Mutation::MemoryIgnored) {
        return None;
    }
    let (memory, needed) = less_memory(contest, facts)?;
    memory.is_exceeded_by(needed).then_some(Drawback::TooSmall { needed, memory })
}

/// The other instances of the group that could not load a full copy from this instance.
fn cannot_read<'a>(
    contest: &'a Contest<'_>,
    addr: &Addr,
    facts: &Facts,
) -> impl Iterator<Item = &'a Addr> {
    contest.watches.iter().filter_map(move |(other, watch)| {
        let attached = contest.record.is_attached(other) && !contest.left_out.contains(&other);
        let refuses = || watch.facts().is_some_and(|theirs| refuses_copy(theirs, facts));
        (other != addr && attached && refuses()).then_some(other)
    })
}
