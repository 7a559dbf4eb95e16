//! What the replicas must say before a master that this node sees down counts as dead.

use std::time::Duration;

use super::identity::follows_recorded;
use super::member::Members;
use super::quorum::PeerViews;
use crate::addr::Addr;
use crate::group::Watches;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::policy::Policy;
use crate::record::GroupEntry;
use crate::time::Time;
use crate::view::State;
use crate::watch::{Death, Watch};

/// An idle master's ping may be late by this much, and servers count whole seconds.
const PING_MARGIN: Duration = Duration::from_secs(2);

/// What the replicas' answers amount to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Corroboration {
    /// No replica contradicts that the master is dead.
    Dead,
    /// These replicas have to be asked (again).
    Ask(Vec<WantedProbe>),
    /// A replica has news of the master; ask again at this moment.
    Contradicted {
        /// A sentence that follows "the master cannot be reached, but".
        why: String,
        /// When to look again.
        again_at: Time,
        /// Replicas that have a link and no news: they would know more if they reconnected.
        silent: Vec<Addr>,
    },
}

/// One replica that has to be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WantedProbe {
    pub(crate) addr: Addr,
    /// When.
    pub(crate) at: Time,
    /// A question that was sent at or after this and has no answer yet will do.
    pub(crate) since: Time,
}

/// What a verdict is made from.
pub(crate) struct Evidence<'a> {
    pub(crate) entry: &'a GroupEntry,
    pub(crate) watches: &'a Watches,
    pub(crate) policy: &'a Policy,
    /// What the other nodes see. They may reach a replica that this one does not, and that replica's report counts too.
    pub(crate) peers: &'a PeerViews,
    /// Which replicas were told to reconnect to the master.
    pub(crate) members: &'a Members,
    pub(crate) death: Death,
    /// When the master's trouble began.
    pub(crate) sign: Time,
    /// When it was seen down: what was asked before does not count.
    pub(crate) down: Time,
    /// Replicas that have not answered by then are ignored.
    pub(crate) patient_until: Time,
    pub(crate) now: Time,
}

/// Evaluates the reports of the replicas.
///
/// *Refusing*: every reachable replica must report that its link is down. *Hung*, *loading*: no confirmation is needed,
/// because a link to a silent master stays up for a minute, and replicas are only asked for their offsets. But if a hung
/// master also becomes unreachable, a replica that has heard from it since then prevents the failover. *Emptied*: no confirmation is
/// needed, because the master reported it itself. *Unreachable*, or a refusal that a replica contradicts for a long time: a
/// replica with its link up prevents the failover while it hears from the master, and an idle master may be silent for one ping period.
pub(crate) fn corroborate(evidence: &Evidence<'_>) -> Corroboration {
    let Evidence { entry, watches, policy, peers, death, sign, down, patient_until, now, .. } =
        *evidence;
    if death == Death::Hung && was_never_heard(entry, watches) {
        // The master may be serving other clients: it may require TLS, or this is the port of another program.
        return corroborate(&Evidence { death: Death::Unreachable, ..*evidence });
    }
    if policy.has(Mutation::ReplicasUnheard) {
        return Corroboration::Dead;
    }
    let mut ask = Vec::new();
    let mut dissent: Option<(String, Time)> = None;
    let mut silent = Vec::new();
    let ping_period = watches
        .facts(&entry.master)
        .and_then(|facts| facts.ping_period_secs)
        .map_or(policy.ping_period, |secs| Duration::from_secs(secs.into()));
    let cut_off = watches.get(&entry.master).is_some_and(Watch::unreached);
    for (addr, watch) in watches.except(&entry.master) {
        let borrowed = peers.facts(now, policy, addr).filter(|_| watch.is_out_of_reach());
        if let Some((node, facts)) = borrowed {
            // What the other node read before the master was seen down cannot be used to elect. Without a newer reading
            // another replica would be promoted in its place.
            if facts.asked_at < down && now < patient_until {
                ask.push(WantedProbe { addr: addr.clone(), at: now, since: down });
            }
            if !facts.link_up() || !follows_recorded(entry, watches, addr, facts) {
                continue;
            }
            let heard = facts
                .link_last_io_secs()
                .map(|secs| facts.asked_at - Duration::from_secs(secs.saturating_add(1)));
            match death {
                Death::Loading | Death::Emptied => {}
                Death::Hung if !cut_off => {}
                Death::Refusing if now < sign + policy.max_down_time => {
                    ask.push(WantedProbe { addr: addr.clone(), at: now, since: down });
                }
                Death::Hung | Death::Refusing | Death::Unreachable => {
                    let by = format!("{addr}, which {node} reaches,");
                    if let Some(news) = news(evidence, facts, ping_period, &by, heard) {
                        dissent.get_or_insert(news);
                    }
                }
            }
            continue;
        }
        if watch.state() != State::Up {
            // A node that has just started knows nothing of instances that have not answered yet.
            if watch.is_unheard() && now < patient_until {
                ask.push(WantedProbe { addr: addr.clone(), at: now, since: down });
            }
            continue;
        }
        let read = watch.facts_since(down).filter(|_| watch.serves());
        let answers =
            watch.trouble_since().is_none() && watch.last_reply().is_some_and(|at| at > down);
        if answers && !watch.serves() {
            // The replica answers without facts: it is loading, busy, or rejects our login. It is ignored.
            continue;
        }
        let Some(facts) = read else {
            // A replica that does not answer in time is ignored, and cannot be elected either.
            if now < patient_until {
                ask.push(WantedProbe { addr: addr.clone(), at: now, since: down });
            }
            continue;
        };
        if let Some(at) = evidence.members.relink(addr).and_then(|relink| relink.settled_at(sign))
            && facts.asked_at < at
        {
            ask.push(WantedProbe { addr: addr.clone(), at, since: at });
            continue;
        }
        if !facts.link_up() || !follows_recorded(entry, watches, addr, facts) {
            continue;
        }
        let again = |at| WantedProbe {
            addr: addr.clone(),
            at,
            since: facts.asked_at + Duration::from_micros(1),
        };
        match death {
            Death::Loading | Death::Emptied => {}
            Death::Hung if !cut_off => {}
            Death::Refusing if now < sign + policy.max_down_time => {
                // Retry quickly at first. A replica that contradicts for longer will probably keep doing so.
                let pause = if now >= sign + policy.corroboration_timeout {
                    policy.reconnect_interval_max
                } else {
                    policy.corroboration_interval
                };
                ask.push(again(facts.asked_at + pause));
            }
            Death::Hung | Death::Refusing | Death::Unreachable => {
                let heard = watch.heard_master();
                if let Some(news) = news(evidence, facts, ping_period, &addr.to_string(), heard) {
                    dissent.get_or_insert(news);
                    if heard.is_none_or(|at| at <= sign) {
                        silent.push(addr.clone());
                    }
                }
            }
        }
    }
    match dissent {
        Some((why, again_at)) => Corroboration::Contradicted { why, again_at, silent },
        None if ask.is_empty() => Corroboration::Dead,
        None => Corroboration::Ask(ask),
    }
}

/// Whether no node ever had a valid answer from the master.
pub(super) fn was_never_heard(entry: &GroupEntry, watches: &Watches) -> bool {
    let heard_here = watches.get(&entry.master).is_some_and(|watch| watch.last_reply().is_some());
    entry.master_run_id.is_none() && !heard_here
}

/// The evidence that the master is alive, from a replica whose link is up, and when to check again.
fn news(
    evidence: &Evidence<'_>,
    facts: &Facts,
    ping_period: Duration,
    replica: &str,
    heard: Option<Time>,
) -> Option<(String, Time)> {
    let Evidence { policy, death, sign, now, .. } = *evidence;
    // Evidence expires: a master that was heard after this node lost contact may have died since.
    let fresh = heard.filter(|at| *at > sign && now < *at + ping_period + PING_MARGIN);
    if let Some(heard) = fresh {
        let why = format!("its replica {replica} received data from it at {heard}");
        return Some((why, now + policy.check_interval));
    }
    let silent_enough = sign + ping_period + PING_MARGIN;
    // A master that hung before it became unreachable can be silent without being idle. A link that does not report its last
    // I/O stays up for ever, so a longer wait gives no more information.
    let tells = facts.flavor.manners().tells_last_io;
    if death == Death::Hung || !tells || now >= silent_enough {
        return None;
    }
    let why = format!(
        "the link of its replica {replica} is up, and an idle master may be silent until {silent_enough}"
    );
    Some((why, silent_enough.min(now + policy.check_interval)))
}

#[cfg(test)]
mod tests;
