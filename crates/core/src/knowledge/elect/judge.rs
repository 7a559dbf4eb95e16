//! Whether one instance can be promoted, or why not.

use super::link::{IS_SYNCING, judge_link};
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::amounts::{EMPTY_SHARE, KEYS_MIN, is_copy, is_less, is_negligible};
use crate::knowledge::contest::Contest;
use crate::knowledge::identity::same_process;
use crate::knowledge::lineage::{is_emptied_copy, lineage};
use crate::mutation::Mutation;
use crate::record::FullCopy;
use crate::time::{Time, ago};
use crate::view::{How, State};
use crate::watch::Watch;

/// Why a server in cluster mode cannot take part.
pub(crate) const IN_CLUSTER_MODE: &str =
    "runs in cluster mode (cluster-enabled yes), in which a server refuses REPLICAOF";

/// Why a replica that lost its data in a failed copy cannot take over.
pub(crate) const IS_FLUSHED: &str =
    "is empty: it has deleted its data for a full copy, and did not load that";

/// Whether one instance can be promoted, or why not.
pub(crate) fn judge<'a>(contest: &'a Contest<'_>, addr: &Addr) -> Result<&'a Facts, String> {
    let (watches, policy) = (&contest.watches, &contest.policy);
    if let Some(attempt) = contest.tried.iter().find(|attempt| attempt.addr == *addr) {
        return Err(format!("was already tried in this failover: {}", attempt.reason));
    }
    let facts = read(contest, addr)?;
    // The facts may be from another node, which the first test does not look at.
    if contest.is_the_master_itself(addr) || contest.is_master_process(facts) {
        return Err("is the recorded master under another address".into());
    }
    if contest.may_be_restarted_master(addr) {
        return Err("may be the restarted master under another name".into());
    }
    if let Some(member) = contest.moved_to(addr).or_else(|| better_known_twin(contest, addr, facts))
    {
        return Err(format!("is {member} under another address"));
    }
    if facts.is_clustered {
        return Err(IN_CLUSTER_MODE.into());
    }
    contest.judge_rules(addr, facts)?;
    judge_copy(contest, addr, facts)?;
    if contest.emptied {
        judge_after_data_loss(contest, addr, facts)?;
        return Ok(facts);
    }
    if facts.has_no_data() && policy.has(Mutation::UnfinishedSync) {
        return Ok(facts);
    }
    // Check the link first: while it copies its master's data, a replica reports a self-generated replication id.
    judge_link(contest, addr, facts)?;
    judge_failed_load(contest, addr, facts)?;
    if !contest.is_parted(addr, facts) && !is_being_promoted(contest, addr, facts) {
        judge_history(contest, facts).map_err(|why| match is_emptied(contest, addr) {
            true => format!("{why}, and has far less data than another replica"),
            false => why,
        })?;
    }
    if policy.max_lag_bytes > 0
        && let Some(lag) = contest.facts_as_master().map(|of| watches.lag(of, addr, facts))
        && lag > policy.max_lag_bytes
    {
        return Err(format!(
            "is {lag} {} behind the master's last known offset, more than max_lag_bytes ({})",
            facts.flavor.manners().unit,
            policy.max_lag_bytes
        ));
    }
    Ok(facts)
}

/// The instance of the group that also answers at an address which is only listed, or which only another node reaches. The
/// leader merges the two only when it reads both itself.
fn better_known_twin<'a>(contest: &'a Contest<'_>, addr: &Addr, facts: &Facts) -> Option<&'a Addr> {
    let is_attached = contest.record.is_attached(addr);
    if is_attached && contest.reached_by(addr).is_none() {
        return None;
    }
    contest.watches.keys().find(|other| {
        contest.could_serve(other)
            && (!is_attached || contest.reached_by(other).is_none())
            && contest.facts_of(other).is_some_and(|its| same_process(its, facts))
    })
}

/// What an instance reported, to this node or to one that reaches it.
fn read<'a>(contest: &'a Contest<'_>, addr: &Addr) -> Result<&'a Facts, String> {
    // The other nodes are not asked regularly while the master is well, so their reports would come and go.
    let is_needed =
        contest.read_after.is_some() || contest.emptied || contest.master_lost_since().is_some();
    let away = contest.watches.get(addr).filter(|watch| is_needed && watch.is_out_of_reach());
    // Readings of other nodes from before this node lost the instance do not show that they still reach it.
    let read_after = away.and_then(Watch::trouble_since).max(contest.read_after);
    let borrowed = contest.peer_facts(addr).filter(|_| away.is_some());
    match borrowed {
        Some((_, facts)) if Some(facts.asked_at) >= read_after => Ok(facts),
        Some(_) | None => read_here(contest, addr),
    }
}

fn read_here<'a>(contest: &'a Contest<'_>, addr: &Addr) -> Result<&'a Facts, String> {
    let read_after = contest.read_after;
    let Some(watch) = contest.watches.get(addr) else { return Err("is not monitored yet".into()) };
    match watch.state() {
        State::Down => {
            return Err(format!("has been down for {}", ago(contest.now, watch.since())));
        }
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
    let is_failing = watch.trouble_since().is_some();
    if contest.policy.has(Mutation::OldAnswers) {
        return Ok(facts);
    }
    if read_after.is_some_and(|after| facts.asked_at < after || is_failing) {
        return Err("did not answer when it was asked about the dead master".into());
    }
    Ok(facts)
}

/// Whether the data and the port of an instance allow it to be a master, where servers do not compare histories.
fn judge_copy(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    if let Some(why) = facts.flavor.unfit_port(addr.port()) {
        return Err(why);
    }
    let why = match contest.copy_state(addr) {
        Some(FullCopy::Owed) => {
            "may have data that the group's master never had, and needs a full copy first"
        }
        Some(FullCopy::Told) => "is loading a full copy: its data is old or partial",
        _ if lacks_most_writes(contest, addr, facts) => {
            "has less than half as many log entries as the master or another replica"
        }
        Some(FullCopy::Parted) | None => return Ok(()),
    };
    Err(why.into())
}

/// Whether a replica lacks most of the log. A new one replays the log with its link up, and never says that it is synchronising.
/// Another has only what its master took after a loss.
fn lacks_most_writes(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let Some(writes) = facts.writes_counted() else { return false };
    let master = contest.facts_as_master();
    let lag = master.map(|master| contest.watches.lag(master, addr, facts));
    // Replicas are read at different times, so one counts only if it has far more than the master too.
    let beyond_master = complete_replicas(contest)
        .map(|other| other.offset)
        .filter(|offset| master.is_none_or(|master| is_less(master.offset, *offset, EMPTY_SHARE)));
    let most = beyond_master.chain(lag.map(|lag| writes.saturating_add(lag))).max();
    most.is_some_and(|most| most >= KEYS_MIN && is_less(writes, most, EMPTY_SHARE))
}

/// Whether an instance is a master because it was elected, and the record does not say so yet. It follows no master any
/// more, and has no history by which it could be recognised.
fn is_being_promoted(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let elected = contest.record.promotion().is_some_and(|saga| saga.target == *addr);
    elected && facts.is_master() && !facts.flavor.manners().finds_common
}

/// Whether a master that was made by hand has everything that the group's recorded master acknowledged.
pub(crate) fn judge_adoption(contest: &Contest<'_>, facts: &Facts) -> Result<(), String> {
    if facts.flavor.manners().finds_common {
        return judge_history(contest, facts);
    }
    // Nothing else can be compared. The recorded master may have restarted with less than it had.
    let recorded = contest.facts_of(&contest.record.master);
    let extents = complete_replicas(contest).chain(recorded);
    match recorded.is_some() && extents.map(|facts| facts.offset).max() <= Some(facts.offset) {
        true => Ok(()),
        false => Err("may lack data of the recorded master".to_owned()),
    }
}

/// The facts of the recorded master's replicas that need no full copy.
fn complete_replicas<'a>(contest: &'a Contest<'_>) -> impl Iterator<Item = &'a Facts> {
    let whole = contest.watches.iter().filter(|(addr, _)| contest.needs_no_copy(addr));
    whole.filter_map(|(_, watch)| watch.current()).filter(|its| contest.record.follows_master(its))
}

/// Whether it can take over from a master that lost its data. Until a full copy has arrived a replica keeps its data, and
/// with it its replication id, so its link matters only if a promotion cannot end the copy safely.
fn judge_after_data_loss(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    if facts.is_syncing() && facts.flavor.manners().dies_copying {
        return Err(IS_SYNCING.into());
    }
    if !facts.flavor.manners().finds_common {
        return judge_history(contest, facts);
    }
    let watch = contest.watches.get(addr);
    let was_replica = watch.and_then(Watch::process_heard_master).is_some()
        && contest.record.awaits_master_without_id(facts);
    if !contest.record.shares_history(facts) && !was_replica {
        // A master that crashes again and again leaves a copy of each start.
        let has_copied = facts.was_linked() || watch.and_then(Watch::copied).is_some();
        if has_copied && is_emptied(contest, addr) {
            return Err(
                "has copied the restarted master, and has far less data than another replica"
                    .to_owned(),
            );
        }
        if !read_its_own_disk(contest, addr, facts) {
            return Err("has a replication history that never belonged to the group".to_owned());
        }
    }
    let counted = watch.filter(|watch| {
        // What another node read may be another process than the one that was counted here.
        watch.facts().is_some_and(|here| here.run_id == facts.run_id)
    });
    let keys = facts.keys.or_else(|| counted.map_or(Some(0), |watch| watch.keys_since(Time::ZERO)));
    if keys == Some(0) {
        return Err("has no keys either, as far as is known".to_owned());
    }
    let master = contest.master_facts();
    if master.is_some_and(|master| is_copy(master, facts)) {
        return Err("has already copied the current data of the master".to_owned());
    }
    Ok(())
}

fn is_emptied(contest: &Contest<'_>, addr: &Addr) -> bool {
    contest.watches.get(addr).is_some_and(|copy| is_emptied_copy(contest, copy))
}

/// Whether it is a replica of the emptied master that also restarted and loaded its data from disk. An append-only file has
/// no replication id. The replica is wiped as soon as it connects to its master, so promoting it loses far less.
fn read_its_own_disk(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> bool {
    let entry = &contest.record;
    let (Some(nothing), Some(held)) =
        (contest.master().and_then(Watch::keys_least), contest.watches.keys_now(addr))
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
    let lineage = lineage(contest);
    let Some((own, newest)) = facts.replication_id.as_ref().zip(lineage.first().copied()) else {
        let why = match facts.replication_id {
            _ if contest.record.follows_master(facts) => return Ok(()),
            None => "does not follow the recorded master and has no replication id to compare",
            Some(_) => "does not follow the recorded master, whose replication history is unknown",
        };
        return Err(why.into());
    };
    let second = facts.second_replication_id.as_ref();
    let (fits, what) = if facts.is_master() {
        // Another program promoted it, or a late command of this one. Only a replica of the newest history has all of it; a
        // former master that came back does not.
        (own == newest || second == Some(newest), "is a master with")
    } else {
        (lineage.contains(&own) || second.is_some_and(|id| lineage.contains(&id)), "has")
    };
    if fits {
        return Ok(());
    }
    let (own, newest) = (short(&own.0), short(&newest.0));
    Err(format!("{what} another replication history ({own}…) than the group ({newest}…)"))
}

/// A replica that may have failed to load a full copy needs a key count from afterwards, if it gives any.
fn judge_failed_load(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    if !facts.may_have_failed_to_load()
        || contest.watches.keys_now(&contest.record.master) == Some(0)
    {
        return Ok(());
    }
    let counted = contest.watches.get(addr).filter(|watch| watch.keys_counted_at().is_some());
    // The facts may be from another node.
    let current = counted.filter(|watch| watch.current().is_some());
    match facts.keys.or_else(|| current?.keys_now()) {
        Some(0) => Err(IS_FLUSHED.into()),
        None if counted.is_some() => {
            Err("has not reported its keys since a full copy failed".into())
        }
        Some(_) | None => Ok(()),
    }
}

/// The first digits of an id, enough for people to compare.
fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}
