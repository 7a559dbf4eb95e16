//! Plans a change of master: the successor, the possible data loss, and any reason to refuse. Nothing is changed here.

use std::time::Duration;

use super::RequestedChange;
use crate::addr::Addr;
use crate::event::{Refusal, RefusalCode};
use crate::group::diagnose::describe_death;
use crate::group::elect::{Drawback, Election, drawbacks, elect, judge, less_memory, size};
use crate::group::{Context, Group};
use crate::time::Time;

/// What would be done.
pub(super) struct ChangePlan {
    pub(super) target: Addr,
    pub(super) election: Election,
    pub(super) reason: String,
    /// How many bytes the target lacks.
    pub(super) lost: Option<u64>,
    pub(super) plan: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Group {
    pub(super) fn draft_switchover(
        &self,
        ctx: &Context<'_>,
        change: &RequestedChange,
        timeout: Duration,
    ) -> Result<ChangePlan, Refusal> {
        let old = &self.record.master;
        let refused = |why: String| Err((RefusalCode::Refused, why));
        let master = self.watches.current(old);
        let Some(master) = master.filter(|facts| facts.is_master()) else {
            return refused(format!(
                "{old} does not answer as a master: a switchover needs a healthy master, a failover does not"
            ));
        };
        if let Some(why) = self.restart_in_doubt() {
            return refused(why);
        }
        let election = elect(&self.contest_since_death(ctx.now, None));
        let unlinked = |addr: &Addr| match self.watches.current(addr) {
            None => Some("does not answer".to_owned()),
            Some(facts) if facts.link_up() && self.record.follows_master(facts) => None,
            Some(_) => Some(format!("has no established link to {old}")),
        };
        let target = match &change.to {
            Some(to) => {
                let target = self.successor_named(to)?;
                self.eligible(ctx.now, &target)
                    .map_err(|why| (RefusalCode::Refused, format!("{target} {why}")))?;
                if let Some(why) = unlinked(&target) {
                    return refused(format!("{target} {why}"));
                }
                target
            }
            // Lag from writes since the last probe does not matter, because the switchover waits for the candidate.
            None => {
                let first = election
                    .ranking
                    .iter()
                    .find(|place| place.rank.is_some() && unlinked(&place.addr).is_none());
                match first {
                    Some(place) => place.addr.clone(),
                    None => return refused(describe_no_successor(&election, unlinked)),
                }
            }
        };
        let mut warnings = self.judge_successor(ctx, &target)?;
        let lag = self.behind(&target).unwrap_or_default();
        let ms = timeout.as_millis();
        let mut plan = Vec::new();
        let manners = master.flavor.manners();
        if master.can_pause_writes {
            plan.push(match manners.pause_ends {
                true => format!("writes on {old} are paused, for {ms} ms at most"),
                false => format!(
                    "{old} refuses writes from now on; if the switchover is undone, after {ms} ms at most, it accepts them \
                     again"
                ),
            });
        } else {
            warnings.push(format!(
                "{old} ({} {}) cannot pause writes: until {target} is master writes are refused, and what {target} \
                 has not received when {old} is demoted can be lost",
                master.flavor.name(),
                master.version
            ));
        }
        plan.push(format!("{target} ({lag} {} behind now) catches up", manners.unit));
        plan.push(match manners.pause_ends {
            true => {
                format!("{old} becomes a replica of {target}, and then {target} becomes the master")
            }
            false => {
                format!("{target} becomes the master, and {old} refuses writes until it follows")
            }
        });
        plan.extend(self.rest_of_plan(&target, true));
        let reason = format!("a switchover to {target} was asked for{}", by(change));
        Ok(ChangePlan { target, election, reason, lost: Some(0), plan, warnings })
    }

    /// Whether an instance can replace a healthy master without harm, with what is worth a warning; or why that has to wait.
    fn judge_successor(&self, ctx: &Context<'_>, target: &Addr) -> Result<Vec<String>, Refusal> {
        let contest = self.contest_since_death(ctx.now, None);
        let Some(facts) = self.facts_of(ctx.now, target) else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        for drawback in drawbacks(&contest, target, facts) {
            let why = format!("{target} {}", drawback.describe());
            match &drawback {
                Drawback::TooSmall { .. } => {
                    let why = format!("{why}; raise its maxmemory first (CONFIG SET maxmemory)");
                    return Err((RefusalCode::Refused, why));
                }
                // The last one to be upgraded is the master, which can only be replaced by a newer one. It follows without a full
                // copy.
                Drawback::Unreadable { by, .. } if *by == [self.record.master.clone()] => {
                    warnings.push(format!("{why}: upgrade it before it loses its link for long"));
                }
                Drawback::Unreadable { .. } => {
                    let why =
                        format!("{why}; upgrade the other replicas first, and the master last");
                    return Err((RefusalCode::Refused, why));
                }
            }
        }
        if let Some((memory, needed)) = less_memory(&contest, facts) {
            warnings.push(format!(
                "{target} may use {} of memory (maxmemory), which is less than {} may use; the data needs {}",
                size(memory.max),
                self.record.master,
                size(needed)
            ));
        }
        Ok(warnings)
    }

    pub(super) fn draft_failover(
        &self,
        ctx: &Context<'_>,
        change: &RequestedChange,
        force: bool,
        asked: Time,
    ) -> Result<ChangePlan, Refusal> {
        let old = &self.record.master;
        let refused = |why: String| Err((RefusalCode::Refused, why));
        let watch = self.watches.get(old);
        let seen = self.sees_dead(ctx.now);
        let healthy = watch.is_some_and(|watch| watch.serves() && watch.is_master());
        let mut warnings = Vec::new();
        let state = match (seen, watch) {
            (Some(seen), Some(watch)) => describe_death(old, seen.death, watch, ctx.now),
            (_, _) if healthy => {
                let why = format!("{old} is healthy: use switchover, which loses nothing");
                if !force {
                    return refused(why);
                }
                warnings.push(format!(
                    "{why}; until it follows, both accept writes, and those to the old master are lost"
                ));
                format!("{old} is healthy")
            }
            (_, _) if !force => {
                return refused(format!(
                    "{old} is not down for this node ({}); use force to replace it anyway",
                    self.reason(ctx)
                ));
            }
            (_, _) => {
                warnings.push(format!(
                    "{old} may not be down: if it is alive, it accepts writes until it follows, and these are lost"
                ));
                format!("it is unknown whether {old} is down")
            }
        };
        let election = elect(&self.contest_since_death(ctx.now, Some(asked)));
        let target = match (&change.to, &election.chosen) {
            (Some(to), chosen) => {
                let target = self.successor_named(to)?;
                match judge(&self.contest_since_death(ctx.now, Some(asked)), &target) {
                    Ok(_) => {}
                    Err(why) if force && self.could_serve(&target) => {
                        warnings.push(format!(
                            "{target} would not be promoted automatically: it {why}"
                        ));
                    }
                    Err(why) => return refused(format!("{target} {why}")),
                }
                if let Some(best) = chosen.as_ref().filter(|best| **best != target) {
                    warnings.push(format!(
                        "{best} would be promoted automatically; writes that {target} lacks are lost"
                    ));
                }
                target
            }
            (None, Some(chosen)) => chosen.clone(),
            (None, None) => return refused(describe_no_successor(&election, |_| None)),
        };
        if let Some(facts) = self.facts_of(ctx.now, &target) {
            let against = drawbacks(&self.contest_since_death(ctx.now, None), &target, facts);
            warnings.extend(against.iter().map(|why| format!("{target} {}", why.describe())));
        }
        let lost = self.behind(&target);
        let mut plan = vec![match lost {
            Some(lost) => format!(
                "{target} is promoted; it is {lost} bytes behind the last known offset of {old}, which may be lost"
            ),
            None => format!(
                "{target} is promoted; how many of the last writes to {old} it lacks is unknown"
            ),
        }];
        plan.extend(self.rest_of_plan(&target, healthy));
        let reason = format!("a failover to {target} was asked for{}; {state}", by(change));
        Ok(ChangePlan { target, election, reason, lost, plan, warnings })
    }

    /// The successor that the client names.
    fn successor_named(&self, to: &Addr) -> Result<Addr, Refusal> {
        let target = self.instance_named(to)?;
        if *target == self.record.master {
            return Err((RefusalCode::Refused, format!("{target} is already the master")));
        }
        Ok(target.clone())
    }

    /// How far an instance is behind the last known offset of the master.
    fn behind(&self, addr: &Addr) -> Option<u64> {
        let facts = |addr: &Addr| self.watches.facts(addr);
        let master = facts(&self.record.master)?;
        let replica = facts(addr)?;
        (master.replication_id == replica.replication_id)
            .then(|| master.offset.saturating_sub(replica.offset))
    }

    fn rest_of_plan(&self, target: &Addr, old_follows: bool) -> Vec<String> {
        let old = &self.record.master;
        let others: Vec<String> = self
            .watches
            .keys()
            .filter(|addr| *addr != target && *addr != old)
            .map(Addr::to_string)
            .collect();
        let mut plan = Vec::new();
        if !others.is_empty() {
            plan.push(format!("{} told to follow {target}", are(&others)));
        }
        plan.push(if old_follows {
            format!("{old} follows {target}, and its clients are disconnected, so that they look for the new master")
        } else {
            format!("{old} is made a replica of {target} when it is back")
        });
        plan
    }
}

/// Who asked, to be appended to a sentence.
fn by(change: &RequestedChange) -> String {
    change.by.as_ref().map(|name| format!(" by {name}")).unwrap_or_default()
}

fn are(names: &[String]) -> String {
    format!("{} {}", names.join(", "), if names.len() == 1 { "is" } else { "are" })
}

/// `objection` says what speaks against a replica that the election allows.
fn describe_no_successor(
    election: &Election,
    objection: impl Fn(&Addr) -> Option<String>,
) -> String {
    let reasons: Vec<String> = election
        .ranking
        .iter()
        .filter_map(|place| {
            let why = place.refused.clone().or_else(|| objection(&place.addr))?;
            Some(format!("{} {why}", place.addr))
        })
        .collect();
    if reasons.is_empty() {
        return "no other instance of the group is known, so none can take over".to_owned();
    }
    format!("no replica can take over: {}", reasons.join("; "))
}
