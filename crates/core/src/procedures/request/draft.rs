//! Plans a change of master: the successor, the possible data loss, and any reason to refuse. Nothing is changed here.

use std::time::Duration;

use super::RequestedChange;
use super::followers::{plan_for_others, why_left_alone};
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode, Replacement};
use crate::knowledge::See;
use crate::knowledge::contest::Contest;
use crate::knowledge::elect::{
    Drawback, Election, drawbacks, elect, elect_successor, judge, less_memory,
};
use crate::record::RankedCandidate;
use crate::sentence::size;
use crate::time::Time;

/// What would be done.
pub(super) struct ChangeDraft {
    /// The answer to a dry run.
    pub(super) answer: Replacement,
    pub(super) ranking: Vec<RankedCandidate>,
}

pub(super) fn draft_switchover(
    see: &See<'_>,
    change: &RequestedChange,
    timeout: Duration,
) -> Result<ChangeDraft, Refusal> {
    let old = &see.record.master;
    let Some(master) = see.watches.current_master(old) else {
        return refused(format!(
            "{old} does not answer as a master: a switchover needs a healthy master, a failover does not"
        ));
    };
    if let Some(why) = see.unsettled_restart() {
        return refused(why);
    }
    let election = elect(&see.contest_since_death());
    let target = choose_linked(see, change, &election)?;
    // A master that lists a replica at a loopback address is on the same host.
    let is_listed = master.replicas().contains(target);
    if !is_listed && see.record.address_for(old, target).is_none() {
        return refused(format!(
            "on the host of {old}, {target} is a different server: give that replica an address that leads to it from \
             every host (replica-announce-ip)"
        ));
    }
    let mut warnings = judge_successor(see, target)?;
    let (ms, manners) = (timeout.as_millis(), master.flavor.manners());
    let mut plan = Vec::new();
    // Redis before 4 no longer reports its offset when it is demoted.
    let is_lossless = master.can_pause_writes || master.replication_id.is_some();
    match (master.can_pause_writes, manners.pause_ends) {
        (true, true) => plan.push(format!("writes on {old} are paused, for {ms} ms at most")),
        (true, false) => plan.push(format!(
            "{old} refuses writes from now on; if the switchover is undone, after {ms} ms at most, it accepts them again"
        )),
        (false, _) => warnings.push(format!(
            "{old} ({} {}) cannot pause writes: they are refused until {target} is master; if {target} misses the last \
             ones that {old} accepted, {}",
            master.flavor.name(),
            master.version,
            if is_lossless { "the switchover is undone" } else { "they are lost" }
        )),
    }
    let lag = behind(see, target).unwrap_or_default();
    plan.push(format!("{target} ({} behind now) catches up", manners.distance(lag)));
    plan.push(match manners.pause_ends {
        true => {
            format!("{old} becomes a replica of {target}, and then {target} becomes the master")
        }
        false => format!("{target} becomes the master, and {old} refuses writes until it follows"),
    });
    plan.extend(plan_for_others(see, target, false));
    let reason = format!("a switchover to {target} was asked for{}", by(change));
    let answer = Replacement {
        bytes_possibly_lost: is_lossless.then_some(0),
        plan,
        warnings,
        ..dry_run(see, target, reason)
    };
    Ok(ChangeDraft { answer, ranking: election.ranking })
}

/// The successor in a switchover, which must receive all writes of the master.
fn choose_linked<'a>(
    see: &'a See<'_>,
    change: &RequestedChange,
    election: &'a Election,
) -> Result<&'a Addr, Refusal> {
    let objection = |addr: &Addr| why_misses_writes(see, addr);
    let Some(to) = &change.to else {
        // Lag from writes since the last probe does not matter, because the switchover waits for the candidate.
        let first = election
            .ranking
            .iter()
            .find(|place| place.rank.is_some() && objection(&place.addr).is_none());
        return first.map_or_else(|| no_successor(election, objection), |place| Ok(&place.addr));
    };
    let target = successor_named(see, to)?;
    let why = see.eligible(target).err().or_else(|| objection(target));
    why.map_or(Ok(target), |why| refused(format!("{target} {why}")))
}

/// Why a replica does not receive the writes of the master, as the rest of a sentence about it.
fn why_misses_writes(see: &See<'_>, addr: &Addr) -> Option<String> {
    let master = &see.record.master;
    let Some((watch, facts)) = see.watches.get(addr).zip(see.watches.current(addr)) else {
        return Some("does not answer".to_owned());
    };
    if !facts.link_up() || !see.record.follows_master(facts) {
        return Some(format!("has no established link to {master}"));
    }
    // Where only offsets can be compared, it would count as caught up at once.
    see.was_ahead_of_master(watch, facts).then(|| {
        let holds = see.manners().holds;
        format!("has more {holds} than {master}, so their data differ: only a forced failover promotes it")
    })
}

/// Whether an instance can replace a healthy master without harm, with what is worth a warning; or why that has to wait.
fn judge_successor(see: &See<'_>, target: &Addr) -> Result<Vec<String>, Refusal> {
    let (contest, master) = (see.contest_since_death(), &see.record.master);
    let mut warnings = Vec::new();
    let Some(facts) = see.facts_of(target) else { return Ok(warnings) };
    for drawback in drawbacks(&contest, target, facts) {
        let why = format!("{target} {}", drawback.describe());
        match &drawback {
            Drawback::TooSmall { .. } => {
                return refused(format!("{why}; raise its maxmemory first (CONFIG SET maxmemory)"));
            }
            // The last one to be upgraded is the master, which can only be replaced by a newer one. It follows without a full
            // copy.
            Drawback::Unreadable { by, .. } if *by == [master.clone()] => {
                warnings.push(format!("{why}: upgrade it before it loses its link for long"));
            }
            Drawback::Unreadable { .. } => {
                return refused(format!(
                    "{why}; upgrade the other replicas first, and the master last"
                ));
            }
        }
    }
    if let Some((memory, needed)) = less_memory(&contest, facts) {
        let (max, needed) = (size(memory.max), size(needed));
        warnings.push(format!(
            "{target} may use {max} of memory (maxmemory), which is less than {master} may use; the data needs {needed}"
        ));
    }
    Ok(warnings)
}

/// A failover among the answers since the request was `asked`.
pub(super) fn draft_failover(
    see: &See<'_>,
    change: &RequestedChange,
    force: bool,
    asked: Time,
) -> Result<ChangeDraft, Refusal> {
    let old = &see.record.master;
    let is_healthy = see.watches.current_master(old).is_some();
    let (state, mut warnings) = judge_old_master(see, change, force)?;
    let contest = Contest { read_after: Some(asked), ..see.contest_since_death() };
    let election = elect_successor(&contest);
    let target = match (&change.to, &election.chosen) {
        (Some(to), _) => successor_named(see, to)?,
        (None, Some(chosen)) => chosen,
        (None, None) => return no_successor(&election, |_| None),
    };
    if let Some(group) = see.other_group_at(target) {
        return refused(format!(
            "{target} is a server of the group {group}, whose data would replace those of this group: if you want that, \
             remove {group} first"
        ));
    }
    match judge(&contest, target) {
        Ok(_) => {}
        // Another address of the master is only of use if the recorded one does not answer.
        Err(why) if see.serves(old) && see.is_the_master_itself(target) => {
            return refused(format!("{target} {why}"));
        }
        Err(why) if force && see.serves(target) => {
            warnings.push(format!("{target} would not be promoted automatically: it {why}"));
        }
        Err(why) => return refused(format!("{target} {why}")),
    }
    if !see.record.confirmed {
        warnings.push(format!(
            "{old} has never answered as a master: if a server other than {target} has replaced it, that one stays a \
             second master"
        ));
    } else if see.is_unrelated(target) {
        warnings.push(format!(
            "{target} may be a different server, because it shares no replication history with the group: its data replace \
             those of every instance that follows it"
        ));
    }
    if let Some(best) = election.chosen.as_ref().filter(|best| *best != target) {
        let is =
            if see.record.confirmed { "would be promoted automatically" } else { "ranks first" };
        warnings.push(format!("{best} {is}; writes that {target} lacks are lost"));
    }
    if is_healthy && see.facts_of(target).is_some_and(|it| !it.is_master() && !it.link_up()) {
        warnings.push(format!("{target} has no link to {old}, and gets no new writes"));
    }
    for (addr, watch) in see.others().filter(|(addr, _)| *addr != target) {
        if watch.takes_writes() && why_left_alone(see, addr, target, force).is_some() {
            warnings.push(format!(
                "{addr} stays a second master: point it at {target} if its data can go, or forget it"
            ));
        }
    }
    warnings.extend(see.describe_empty_successor(target));
    let against =
        see.facts_of(target).into_iter().flat_map(|facts| drawbacks(&contest, target, facts));
    warnings.extend(against.map(|why| format!("{target} {}", why.describe())));
    // The last offset that this node has read says nothing of a master that still serves others.
    let lag = behind(see, target).filter(|_| !see.is_death_disputed());
    let lost = lag.map(|lag| see.manners().possibly_written(lag));
    let mut plan = vec![match lost {
        Some(0) => {
            format!("{target} is promoted; it has all writes up to the last known offset of {old}")
        }
        Some(lost) => format!(
            "{target} is promoted; it is {} behind the last known offset of {old}, and that may be lost",
            see.manners().distance(lost)
        ),
        None => format!(
            "{target} is promoted; how many of the last writes to {old} it lacks is unknown"
        ),
    }];
    plan.extend(plan_for_others(see, target, force));
    let reason = format!("a failover to {target} was asked for{}; {state}", by(change));
    let answer =
        Replacement { bytes_possibly_lost: lost, plan, warnings, ..dry_run(see, target, reason) };
    Ok(ChangeDraft { answer, ranking: election.ranking })
}

/// The state of the master that a failover is asked to replace, with what is worth a warning; or why that needs `force`.
fn judge_old_master(
    see: &See<'_>,
    change: &RequestedChange,
    force: bool,
) -> Result<(String, Vec<String>), Refusal> {
    let old = &see.record.master;
    let is_healthy = see.watches.current_master(old).is_some();
    let chosen = change.to.as_ref().and_then(|to| successor_named(see, to).ok());
    let saves_data = chosen.is_some_and(|to| see.keys_at_risk(to).is_some());
    let mut warnings = Vec::new();
    let state = match (see.sees_dead(), see.unsettled_restart()) {
        (Some(seen), _) => {
            if see.is_death_disputed() {
                warnings.push(format!(
                    "{old} may be alive, because another node or a replica reaches it: it accepts writes until it follows, \
                     and these are lost"
                ));
            }
            see.describe_death(seen.death)
        }
        (None, Some(why)) if !force => return refused(why),
        (None, Some(_)) => {
            warnings
                .push(format!("the writes that {old} has accepted since its restart may be lost"));
            format!("{old} restarted, and may have lost its data")
        }
        (None, None) if is_healthy && saves_data => {
            let why = format!("{old} has much less data than the chosen instance");
            if !force {
                return refused(format!("{why}, but is not down; use force to replace it"));
            }
            warnings.push(format!("the writes that only {old} has are lost"));
            why
        }
        (None, None) if is_healthy => {
            let why = match chosen.and_then(|to| why_misses_writes(see, to)) {
                Some(_) => format!("{old} is healthy, so only force replaces it by this instance"),
                None => format!("{old} is healthy: use switchover, which loses nothing"),
            };
            if !force {
                return refused(why);
            }
            warnings.push(format!(
                "{why}; until it follows, both accept writes, and those to the old master are lost"
            ));
            format!("{old} is healthy")
        }
        (None, None) if !force => {
            return refused(format!(
                "{old} is not down for this node ({}); use force to replace it anyway",
                see.reason(None)
            ));
        }
        (None, None) => {
            warnings.push(format!(
                "{old} may not be down: if it is alive, it accepts writes until it follows, and these are lost"
            ));
            format!("it is unknown whether {old} is down")
        }
    };
    Ok((state, warnings))
}

fn dry_run(see: &See<'_>, target: &Addr, reason: String) -> Replacement {
    Replacement {
        id: None,
        group: see.name.clone(),
        old_master: see.record.master.clone(),
        new_master: target.clone(),
        epoch: see.record.epoch,
        outcome: None,
        reason,
        write_gap_ms: None,
        bytes_possibly_lost: None,
        dry_run: true,
        plan: Vec::new(),
        warnings: Vec::new(),
    }
}

/// The successor that the client names.
fn successor_named<'a>(see: &'a See<'_>, to: &Addr) -> Result<&'a Addr, Refusal> {
    let target = see.instance_named(to)?;
    if *target == see.record.master {
        refused(format!("{target} is already the master"))
    } else if let Some(other) = see.moved_to(target) {
        refused(format!(
            "{target} leads to {other} now: choose {other}, or point {target} at its own server again"
        ))
    } else {
        Ok(target)
    }
}

/// How far an instance is behind the last known offset of the master.
fn behind(see: &See<'_>, addr: &Addr) -> Option<u64> {
    let (master, replica) = (see.master_facts()?, see.facts_of(addr)?);
    (master.replication_id == replica.replication_id)
        .then(|| master.offset.saturating_sub(replica.offset))
}

/// Who asked, to be appended to a sentence.
fn by(change: &RequestedChange) -> String {
    change.by.as_ref().map(|name| format!(" by {name}")).unwrap_or_default()
}

/// `objection` says what speaks against a replica that the election allows.
fn no_successor<T>(
    election: &Election,
    objection: impl Fn(&Addr) -> Option<String>,
) -> Result<T, Refusal> {
    refused(match election.describe_refusals(objection) {
        Some(reasons) => format!("no replica can take over: {reasons}"),
        None => "no other instance of the group is known, so none can take over".to_owned(),
    })
}

fn refused<T>(why: String) -> Result<T, Refusal> {
    Err((RefusalCode::Refused, why))
}
