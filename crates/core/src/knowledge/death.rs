//! Whether the master is dead. Everything that depends on it asks in this order:
//!
//! 1. What does this node see itself? [`See::sees_dead`] is all that it tells other nodes when they ask.
//! 2. Do enough voters see the same? `Plan::count_votes` counts them, and asks those that did not say so yet.
//! 3. Do the replicas know better? `corroborate` judges what they say of their links.
//!
//! A failover is decided after all three (`failover/doubt.rs`). They are asked again right before the promotion is sent
//! (`failover/confirm.rs`). The first two are also asked when a master falls silent in the middle of a switchover.

use std::time::Duration;

use super::See;
use super::amounts::describe_keys;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::time::{Time, ago};
use crate::watch::{Death, Watch};

/// An idle master's ping may be late by this much, and servers count whole seconds.
const PING_MARGIN: Duration = Duration::from_secs(2);

/// How the master has failed, as this node sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeenDeath {
    pub(crate) death: Death,
    /// The first sign of it.
    pub(crate) first_sign: Time,
    /// Since when it counts as down.
    pub(crate) down: Time,
}

impl See<'_> {
    /// Whether the recorded master is dead for this node. For the leader that includes an [isolated](super::isolation) one.
    pub(crate) fn sees_dead(&self) -> Option<SeenDeath> {
        let watch = self.master()?;
        let (now, policy) = (self.now, &self.policy);
        if let Some(death) = watch.death() {
            let first_sign = watch.trouble_since().unwrap_or(watch.since());
            let down = match death {
                Death::Refusing => first_sign + policy.crash_down_time,
                Death::Hung | Death::Unreachable | Death::Loading => {
                    first_sign + policy.max_down_time
                }
                Death::Emptied => first_sign,
            };
            return Some(SeenDeath { death, first_sign, down: down.min(now) });
        }
        if let Some(first_sign) = watch.loading_since() {
            let down = first_sign + policy.max_loading_time;
            return (now >= down).then_some(SeenDeath { death: Death::Loading, first_sign, down });
        }
        let first_sign = watch.process_since();
        let emptied = SeenDeath { death: Death::Emptied, first_sign, down: first_sign };
        let isolated =
            |first_sign| SeenDeath { death: Death::Unreachable, first_sign, down: first_sign };
        self.reign.is_emptied().then_some(emptied).or(self.reign.isolated_since().map(isolated))
    }

    /// When the present trouble of the master began. An isolated master is in trouble although it answers here.
    pub(crate) fn master_lost_since(&self) -> Option<Time> {
        self.master().and_then(Watch::lost_since).or(self.reign.isolated_since())
    }

    /// Whether the silence of the master may be only on the way to this node, so that its replicas know better.
    pub(crate) fn may_be_only_cut_off(&self, death: Death) -> bool {
        match death {
            Death::Unreachable => true,
            Death::Hung => {
                self.master().is_some_and(Watch::unreached) || !self.was_master_ever_heard()
            }
            Death::Refusing | Death::Loading | Death::Emptied => false,
        }
    }

    pub(crate) fn was_master_ever_heard(&self) -> bool {
        self.record.master_run_id.is_some() || self.master().and_then(Watch::last_reply).is_some()
    }

    /// For how long an idle master may send nothing to its replicas.
    pub(crate) fn silence_max(&self) -> Duration {
        let told = self.master_facts().and_then(|master| master.ping_period_secs);
        told.map_or(self.policy.ping_period, |secs| Duration::from_secs(secs.into())) + PING_MARGIN
    }

    /// A replica that has received data from the master after `since`, and too recently to count it as silent.
    pub(crate) fn replica_with_news(&self, since: Time) -> Option<&Addr> {
        let since = since.max(self.now - self.silence_max());
        self.other_addrs().find(|addr| {
            let is_linked = |facts: &Facts| facts.link_up() && self.follows_recorded(addr, facts);
            self.current(addr).is_some_and(is_linked) && self.heard_master_at(addr) > Some(since)
        })
    }

    /// When a replica last received data from its master, by the readings of this node or of one that reaches it.
    pub(crate) fn heard_master_at(&self, addr: &Addr) -> Option<Time> {
        match self.facts_from_other_node(addr) {
            Some((_, facts)) => facts.news_of_master(None),
            None => self.watches.get(addr)?.heard_master(),
        }
    }

    /// Whether the master is down for this node, although another node reaches it or a replica receives its writes.
    pub(crate) fn is_death_disputed(&self) -> bool {
        let master = &self.record.master;
        let feeds_replica = |seen: SeenDeath| {
            self.may_be_only_cut_off(seen.death) && self.replica_with_news(seen.down).is_some()
        };
        self.watches.is_down(master)
            && (self.is_up(master) || self.sees_dead().is_some_and(feeds_replica))
    }

    /// Whether the state of the master is unknown until its next answer, because this node stalled.
    pub(crate) fn master_needs_new_answer(&self) -> bool {
        self.master().is_some_and(Watch::needs_new_answer)
    }

    /// How the master failed, in one sentence.
    pub(crate) fn describe_death(&self, death: Death) -> String {
        let master = &self.record.master;
        let Some(watch) = self.master() else { return format!("the master {master} is down") };
        let since = ago(self.now, watch.lost_since().unwrap_or(self.now));
        let detail = watch.describe_error();
        match death {
            Death::Refusing => {
                // It may have hung for a long time before.
                let since = watch.refused_since().map_or(since, |at| ago(self.now, at));
                format!(
                    "the master {master} crashed or was shut down: connection refused for {since}"
                )
            }
            Death::Hung if watch.unreached() => format!(
                "the master {master} has not sent a valid reply for {since}, and is unreachable now{detail}"
            ),
            Death::Hung if watch.last_reply().is_none() => format!(
                "the master {master} accepts connections, but has never sent this node a valid reply: it hangs, only one side \
                 uses TLS, or another program uses the port{detail}"
            ),
            Death::Hung => format!(
                "the master {master} hangs: it accepts connections, but has not sent a valid reply for {since}{detail}"
            ),
            Death::Unreachable if self.reign.isolated_since().is_some() => format!(
                "the master {master} answers the leading node, but most nodes and all replicas do not reach it"
            ),
            Death::Unreachable => {
                format!("the master {master} has been unreachable for {since}{detail}")
            }
            Death::Loading => {
                format!("the master {master} restarted and has been loading its data for {since}")
            }
            Death::Emptied if self.doubts_undated_dump(watch) && watch.keys_least() != Some(0) => {
                format!(
                    "the master {master} restarted with {}, and may lack writes that its replicas have: it keeps no \
                     append-only file, and does not report how old its data are",
                    describe_keys(watch)
                )
            }
            Death::Emptied => format!(
                "the master {master} restarted without its data or with older data: it has {}, and another instance has \
                 data that it lacks",
                describe_keys(watch)
            ),
        }
    }
}
