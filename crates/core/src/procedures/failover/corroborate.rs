//! What the replicas must say before a master that this node sees down counts as dead.

use std::time::Duration;

use super::relink::Relinks;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::contest::Contest;
use crate::knowledge::elect::elect_successor;
use crate::mutation::Mutation;
use crate::time::Time;
use crate::view::State;
use crate::watch::{Death, Watch};

/// Servers count whole seconds, so a shorter pause may be reported for a link that carries writes all the time.
const QUIET_MIN: Duration = Duration::from_secs(3);

/// What the replicas' answers amount to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Corroboration {
    /// No replica contradicts that the master is dead.
    Dead,
    /// These replicas have to be asked (again).
    Ask(Vec<WantedProbe>),
    /// A replica has news of the master; ask again at this moment.
    Contradicted {
        /// What speaks against its death, as a part of a sentence.
        why: String,
        /// When to look again.
        again_at: Time,
        /// Replicas that have a link and no news: they would know more if they reconnected.
        silent: Vec<Addr>,
        /// The replicas that have to be asked all the same, because their time to answer is running.
        ask: Vec<WantedProbe>,
    },
}

/// One replica that has to be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WantedProbe {
    pub(super) addr: Addr,
    /// When.
    pub(super) at: Time,
    /// A question that was sent at or after this and has no answer yet will do.
    pub(super) since: Time,
}

/// What a verdict is made from.
pub(super) struct Evidence<'a> {
    pub(super) see: &'a See<'a>,
    /// Which replicas were told to reconnect to the master.
    pub(super) relinks: &'a Relinks,
    pub(super) death: Death,
    /// When the master's trouble began.
    pub(super) first_sign: Time,
    /// When the replicas were asked. Earlier reports do not count.
    pub(super) asked_at: Time,
    /// Replicas that have answered no node by then are not awaited any longer.
    pub(super) patient_until: Time,
}

/// Evaluates the reports of the replicas.
///
/// - *Refusing*, also for another node only: every reachable replica must report that its link is down.
/// - *Hung*, *loading*: replicas are only asked for their offsets, because a link to a silent master stays up for a minute. But
///   if a hung master also becomes unreachable, a replica that has heard from it since then prevents the failover.
/// - *Emptied*: no confirmation is needed, because the master reported it itself.
/// - *Unreachable*, or a refusal that a replica contradicts for a long time: a replica with its link up prevents the failover
///   while it hears from the master, and an idle master may be silent for one ping period.
pub(super) fn corroborate(evidence: &Evidence<'_>) -> Corroboration {
    let Evidence { see, death, first_sign, asked_at, .. } = *evidence;
    let (now, policy) = (see.now, &see.policy);
    if death == Death::Hung && !see.was_master_ever_heard() {
        // The master may be serving other clients: it may require TLS, or this is the port of another program.
        return corroborate(&Evidence { death: Death::Unreachable, ..*evidence });
    }
    if policy.has(Mutation::ReplicasUnheard) {
        return Corroboration::Dead;
    }
    let links_count = death == Death::Refusing || see.may_be_only_cut_off(death);
    let is_new_refusal = match death == Death::Refusing {
        true => now < first_sign + policy.max_down_time,
        false => see.is_new_refusal_reported(),
    };
    let (mut ask, mut dissent, mut silent) = (Vec::new(), None, Vec::new());
    for (addr, watch) in see.others() {
        let mut ask = |at, since| ask.push(WantedProbe { addr: addr.clone(), at, since });
        // The other nodes may reach a replica that this one does not, and that replica's report counts too.
        let (node, facts) = match see.facts_from_other_node(addr) {
            Some((node, facts)) => (Some(node), Some(facts)),
            None => (
                None,
                watch
                    .current()
                    .filter(|facts| watch.state() == State::Up && facts.asked_at >= asked_at),
            ),
        };
        // An old reading cannot be used to elect, so without a newer one another replica would be promoted.
        let is_awaited =
            facts.map_or_else(|| may_answer(watch, asked_at), |facts| facts.asked_at < asked_at);
        if is_awaited && has_time_to_answer(evidence, addr, watch) {
            ask(now, asked_at);
        } else if facts.is_none() && links_count && death != Death::Refusing {
            dissent = dissent.or_else(|| earlier_sign_of_life(evidence, addr, watch));
        }
        let Some(facts) = facts else { continue };
        let relinked_at = evidence.relinks.counts_at(addr, first_sign);
        if let Some(at) = relinked_at.filter(|at| facts.asked_at < *at) {
            ask(at, at);
        } else if !links_count || !facts.link_up() || !see.follows_recorded(addr, facts) {
            // It does not speak for the master.
        } else if is_new_refusal {
            // Retry quickly at first. A replica that contradicts for longer will probably keep doing so.
            let is_long = now >= first_sign + policy.corroboration_timeout;
            let pause =
                if is_long { policy.reconnect_interval_max } else { policy.corroboration_interval };
            match node {
                Some(_) => ask(now, asked_at),
                None => ask(facts.asked_at + pause, facts.asked_at + Duration::from_micros(1)),
            }
        } else {
            let heard = see.heard_master_at(addr);
            let replica =
                node.map_or(addr.to_string(), |node| format!("{addr}, which {node} reaches,"));
            let Some(news) = sign_of_life(evidence, facts, &replica, heard) else { continue };
            dissent.get_or_insert(news);
            let quiet = Duration::from_secs(facts.link_last_io_secs().unwrap_or(0));
            if heard <= Some(first_sign) || quiet >= policy.max_down_time.max(QUIET_MIN) {
                silent.push(addr.clone());
            }
        }
    }
    match dissent {
        Some((why, again_at)) => Corroboration::Contradicted { why, again_at, silent, ask },
        None if ask.is_empty() => Corroboration::Dead,
        None => Corroboration::Ask(ask),
    }
}

/// Whether a report can be expected from a replica that has given none since `asked_at`.
fn may_answer(watch: &Watch, asked_at: Time) -> bool {
    match watch.state() {
        // One that answers without facts is loading, busy, or rejects our login.
        State::Up => !(watch.says_nothing() && watch.last_reply() > Some(asked_at)),
        // A node that has just started knows nothing of instances that have not answered yet.
        State::Down | State::Unknown => watch.is_unheard(),
    }
}

/// Whether a replica that owes a report is still awaited.
fn has_time_to_answer(evidence: &Evidence<'_>, addr: &Addr, watch: &Watch) -> bool {
    let Evidence { see, death, first_sign, asked_at, patient_until, .. } = *evidence;
    if death != Death::Emptied {
        return see.now < patient_until || answers_other_nodes(evidence, addr, watch);
    }
    // The other replicas are about to be wiped. Their reports are renewed so often that `patient_until` keeps moving.
    let silent_since = watch.trouble_since().or(watch.waits_since());
    let is_late = see.reached_by(addr).is_none()
        && silent_since.is_some_and(|since| see.now >= since + see.policy.corroboration_timeout);
    let contest = Contest { read_after: Some(asked_at), ..see.contest(Some(first_sign)) };
    see.now < patient_until && !(is_late && elect_successor(&contest).chosen.is_some())
}

/// Whether another node has a new reading of a replica that owes this node an answer. That reading is used once the answer
/// is overdue.
fn answers_other_nodes(evidence: &Evidence<'_>, addr: &Addr, watch: &Watch) -> bool {
    let Evidence { see, asked_at, .. } = *evidence;
    let theirs = see.peer_facts(addr);
    watch.waits_since().is_some() && theirs.is_some_and(|(_, facts)| facts.asked_at >= asked_at)
}

/// The evidence of a slow replica that has received data from the master since this node lost it.
fn earlier_sign_of_life(
    evidence: &Evidence<'_>,
    addr: &Addr,
    watch: &Watch,
) -> Option<(String, Time)> {
    let facts = watch.facts().filter(|_| watch.serves() || watch.is_in_doubt())?;
    let is_linked = facts.link_up() && evidence.see.follows_recorded(addr, facts);
    let heard = watch.heard_master().filter(|at| is_linked && *at > evidence.first_sign)?;
    sign_of_life(evidence, facts, &addr.to_string(), Some(heard))
}

/// The evidence that the master is alive, from a replica whose link is up, and when to check again.
fn sign_of_life(
    evidence: &Evidence<'_>,
    facts: &Facts,
    replica: &str,
    heard: Option<Time>,
) -> Option<(String, Time)> {
    let Evidence { see, death, first_sign, .. } = *evidence;
    let silence = see.silence_max();
    let again_at = see.now + see.policy.check_interval;
    // Evidence expires: a master that was heard after this node lost contact may have died since.
    if let Some(heard) = heard.filter(|at| *at > first_sign && see.now < *at + silence) {
        return Some((format!("its replica {replica} received data from it at {heard}"), again_at));
    }
    // A master that hung before it became unreachable can be silent without being idle. A link that does not report its last
    // I/O stays up for ever, so a longer wait gives no more information.
    let until = first_sign + silence;
    if death == Death::Hung || !facts.flavor.manners().tells_last_io || see.now >= until {
        return None;
    }
    let why = format!(
        "the link of its replica {replica} is up, and an idle master may be silent until {until}"
    );
    Some((why, until.min(again_at)))
}

#[cfg(test)]
mod tests;
