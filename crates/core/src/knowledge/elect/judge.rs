//! Whether one instance can be promoted, or why not.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::knowledge::amounts::{is_copy, is_negligible};
use crate::knowledge::contest::Contest;
use crate::knowledge::copies::{is_being_promoted, is_parted, judge_copy};
use crate::knowledge::identity::same_process;
use crate::knowledge::lineage::lineage;
use crate::knowledge::rules::judge_rules;
use crate::mutation::Mutation;
use crate::policy::Policy;
use crate::time::{Time, describe_age};
use crate::view::{How, State};
use crate::watch::Watch;

/// Why a server in cluster mode cannot take part.
pub(crate) const IN_CLUSTER_MODE: &str =
    "runs in cluster mode (cluster-enabled yes), in which a server refuses REPLICAOF";

/// Why an instance cannot be promoted. The sentence is made when it is read: mostly the only question is whether there is a
/// candidate.
#[derive(Clone, Debug)]
pub(crate) enum Ineligible {
    /// It has been down for this long.
    Down(Duration),
    /// Anything else.
    Other(Cow<'static, str>),
}

impl fmt::Display for Ineligible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(since) => write!(f, "has been down for {}", describe_age(*since)),
            Self::Other(why) => f.write_str(why),
        }
    }
}

impl From<&'static str> for Ineligible {
    fn from(why: &'static str) -> Self {
        Self::Other(why.into())
    }
}

impl From<String> for Ineligible {
    fn from(why: String) -> Self {
        Self::Other(why.into())
    }
}

/// What the master reported last, if it was ever read as one.
pub(super) fn last_read_master<'a>(contest: &Contest<'a>) -> Option<&'a Facts> {
    let facts = contest.watches.facts(&contest.entry.master);
    facts.filter(|facts| facts.is_master())
}

/// Whether one instance can be promoted, or why not.
pub(crate) fn judge<'a>(contest: &Contest<'a>, addr: &Addr) -> Result<&'a Facts, Ineligible> {
    let Contest { watches, policy, tried, dead_since, now, .. } = *contest;
    if let Some(attempt) = tried.iter().find(|attempt| attempt.addr == *addr) {
        let why = format!("was already tried in this failover: {}", attempt.reason);
        return Err(why.into());
    }
    let facts = read(contest, addr)?;
    let master = watches.facts(&contest.entry.master);
    if master.is_some_and(|master| same_process(master, facts)) {
        return Err("is the recorded master under another address".into());
    }
    if facts.is_clustered {
        return Err(IN_CLUSTER_MODE.into());
    }
    judge_rules(contest, addr, facts)?;
    judge_copy(contest, addr, facts)?;
    if contest.emptied {
        judge_rescuer(contest, addr, facts)?;
        return Ok(facts);
    }
    if facts.has_no_data() && policy.has(Mutation::UnfinishedSync) {
        return Ok(facts);
    }
    // Check the link first: while it copies its master's data, a replica reports a self-generated replication id.
    judge_link(policy, dead_since, now, facts)?;
    if !is_parted(contest.entry, addr, facts) && !is_being_promoted(contest.entry, addr, facts) {
        judge_history(contest, facts)?;
    }
    if policy.max_lag_bytes > 0
        && let Some(lag) = last_read_master(contest).map(|of| watches.lag(of, addr, facts))
        && lag > policy.max_lag_bytes
    {
        let why = format!(
            "is {lag} {} behind the master's last known offset, more than max_lag_bytes ({})",
            facts.flavor.manners().unit,
            policy.max_lag_bytes
        );
        return Err(why.into());
    }
    Ok(facts)
}

/// What an instance reported, to this node or to one that reaches it.
fn read<'a>(contest: &Contest<'a>, addr: &Addr) -> Result<&'a Facts, Ineligible> {
    let away = contest.watches.get(addr).filter(|watch| watch.is_out_of_reach());
    // Readings of other nodes from before this node lost the instance do not show that they still reach it.
    let read_after = away.and_then(Watch::trouble_since).max(contest.read_after);
    let borrowed =
        contest.term.facts(contest.now, contest.policy, addr).map(|(_, facts)| facts).filter(
            |facts| away.is_some() && read_after.is_none_or(|after| facts.asked_at >= after),
        );
    match borrowed {
        Some(facts) => Ok(facts),
        None => read_here(contest, addr),
    }
}

fn read_here<'a>(contest: &Contest<'a>, addr: &Addr) -> Result<&'a Facts, Ineligible> {
    let Contest { watches, read_after, now, .. } = *contest;
    let Some(watch) = watches.get(addr) else { return Err("is not monitored yet".into()) };
    match watch.state() {
        State::Down => return Err(Ineligible::Down(now.since(watch.since()))),
        State::Unknown if watch.how() == How::Auth => {
            return Err("refuses the login: check user, password and permissions".into());
        }
        State::Unknown => return Err("has not answered yet".into()),
        State::Up => {}
    }
    let how = match watch.how() {
        How::Replied | How::Misconf => None,
        How::Loading => Some("is loading its data"),
        How::Busy => Some("is blocked by a script, or accepts no more clients"),
        // The instance is suspect but still up. It is refused only if a candidate is needed now.
        How::Refusing | How::Silent | How::Garbage | How::Unresolved if read_after.is_none() => {
            None
        }
        How::Refusing => Some("refuses connections"),
        How::Silent => Some("does not answer"),
        How::Auth => Some("refuses the login: check user, password and permissions"),
        How::Garbage => Some("does not speak its protocol"),
        How::Unresolved => Some("has a host name that cannot be resolved"),
    };
    if let Some(how) = how {
        return Err(how.into());
    }
    let Some(facts) = watch.facts() else { return Err("has not reported its state yet".into()) };
    // An instance whose connection ended may have restarted. Only its next answer shows that.
    let doubted = watch.trouble_since().is_some();
    if contest.policy.has(Mutation::OldAnswers) {
        return Ok(facts);
    }
    if read_after.is_some_and(|after| facts.asked_at < after || doubted) {
        return Err("did not answer when it was asked about the dead master".into());
    }
    Ok(facts)
}

/// Whether a master that was made by hand has everything that the group's recorded master acknowledged.
pub(crate) fn judge_heir(contest: &Contest<'_>, facts: &Facts) -> Result<(), String> {
    if facts.flavor.manners().finds_common {
        return judge_history(contest, facts);
    }
    // Nothing else can be compared. The recorded master may have restarted with less than it had.
    let recorded = contest.watches.facts(&contest.entry.master);
    let extents = whole_replicas(contest).chain(recorded);
    match recorded.is_some() && extents.map(|facts| facts.offset).max() <= Some(facts.offset) {
        true => Ok(()),
        false => Err("may lack data of the recorded master".to_owned()),
    }
}

/// The facts of the recorded master's replicas that need no full copy.
fn whole_replicas<'a>(contest: &Contest<'a>) -> impl Iterator<Item = &'a Facts> {
    let Contest { entry, watches, .. } = *contest;
    watches.iter().filter_map(|(addr, watch)| {
        let facts = watch.current()?;
        let known = entry.instances.get(addr)?;
        let whole = known.attached && known.copy.is_none();
        (whole && entry.follows_master(facts)).then_some(facts)
    })
}

/// Whether it can take over from a master that lost its data. Its link state is irrelevant here: until a full copy has
/// arrived a replica keeps its data, and with it its replication id.
fn judge_rescuer(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    if !facts.flavor.manners().finds_common {
        return judge_history(contest, facts);
    }
    if !contest.entry.shares_history(facts) && !read_its_own_disk(contest, addr, facts) {
        return Err("has a replication history that never belonged to the group".to_owned());
    }
    let watch = contest.watches.get(addr);
    let counted = watch.filter(|watch| {
        // What another node read may be another process than the one that was counted here.
        watch.facts().is_some_and(|here| here.run_id == facts.run_id)
    });
    let keys = match counted {
        Some(watch) => watch.keys_since(Time::ZERO),
        None => facts.keys.or(Some(0)),
    };
    if keys == Some(0) {
        return Err("has no keys either, as far as is known".to_owned());
    }
    let master = contest.watches.facts(&contest.entry.master);
    if master.is_some_and(|master| is_copy(master, facts)) {
        return Err("has already copied the current data of the master".to_owned());
    }
    Ok(())
}

/// How many keys the process behind an address holds, if it reported that.
pub(super) fn keys_of(contest: &Contest<'_>, addr: &Addr) -> Option<u64> {
    contest.watches.get(addr).and_then(Watch::keys_now)
}

/// Whether it is a replica of the emptied master that also restarted and loaded its data from disk. An append-only file has
/// no replication id. The replica is wiped as soon as it connects to its master, so promoting it loses nothing.
fn read_its_own_disk(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let entry = contest.entry;
    let (Some(nothing), Some(held)) = (keys_of(contest, &entry.master), keys_of(contest, addr))
    else {
        return false;
    };
    let follows = entry.follows_master(facts);
    let attached = entry.is_attached(addr);
    follows && attached && !facts.link_up() && is_negligible(nothing, held)
}

/// Its data must be of this group's history; the replication id decides, the address only where there is none.
fn judge_history(contest: &Contest<'_>, facts: &Facts) -> Result<(), String> {
    if contest.policy.has(Mutation::AnyHistory) {
        return Ok(());
    }
    let entry = contest.entry;
    let lineage = lineage(contest);
    let follows_recorded = entry.follows_master(facts);
    let Some(own) = &facts.replication_id else {
        return if follows_recorded {
            Ok(())
        } else {
            Err("does not follow the recorded master and has no replication id to compare"
                .to_owned())
        };
    };
    let Some(newest) = lineage.first().copied() else {
        return if follows_recorded {
            Ok(())
        } else {
            Err("does not follow the recorded master, whose replication history is unknown"
                .to_owned())
        };
    };
    if facts.is_master() {
        // Another program promoted it, or a late command of this one. Only a replica of the newest history has all of it; a
        // former master that came back does not.
        return if own == newest || facts.second_replication_id.as_ref() == Some(newest) {
            Ok(())
        } else {
            Err(format!(
                "is a master with another replication history ({}…) than the group ({}…)",
                short(&own.0),
                short(&newest.0)
            ))
        };
    }
    let ours = |id| lineage.contains(&id);
    if ours(own) || facts.second_replication_id.as_ref().is_some_and(ours) {
        Ok(())
    } else {
        Err(format!(
            "has another replication history ({}…) than the group ({}…)",
            short(&own.0),
            short(&newest.0)
        ))
    }
}

fn judge_link(policy: &Policy, dead_since: Time, now: Time, facts: &Facts) -> Result<(), String> {
    let link = match &facts.role {
        Role::Master { .. } => return Ok(()),
        Role::Replica { link, .. } => link,
    };
    match *link {
        Link::Up { .. } => Ok(()),
        Link::Syncing => {
            Err("is in the middle of a full synchronisation: its data is old or partial".to_owned())
        }
        Link::Down { since_secs: None } => {
            Err("has not completed a synchronisation since its start".to_owned())
        }
        Link::Down { since_secs: Some(secs) } => {
            let dead = now.since(dead_since);
            if secs > (dead + policy.max_link_down).as_secs() {
                Err(format!(
                    "lost its link {secs} s ago, long before the master died ({} s ago)",
                    dead.as_secs()
                ))
            } else {
                Ok(())
            }
        }
    }
}

/// The first digits of an id, enough for people to compare.
fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}
