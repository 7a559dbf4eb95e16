//! The check before a failover: this node sees the master down, and asks the other voters and the replicas to confirm it.

use super::super::conclusion::Dissent;
use crate::group::corroborate::{Corroboration, Evidence, corroborate};
use crate::group::death::SeenDeath;
use crate::group::work::Work;
use crate::group::{Group, Leading};
use crate::time::Time;
use crate::watch::{Death, Watch};

/// What is known of a master that is down for this node.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Doubt {
    /// When this was noticed.
    noticed_at: Time,
    /// When the replicas were asked; what they said before does not count.
    asked_at: Time,
    /// When to check again if no event arrives.
    again_at: Time,
}

impl Doubt {
    pub(super) fn noticed_at(self) -> Time {
        self.noticed_at
    }

    pub(in crate::group) fn again_at(self) -> Time {
        self.again_at
    }
}

impl Work {
    /// Postpones the next check of a master that is down for this node.
    pub(in crate::group) fn doubt_until(&mut self, at: Time) {
        if let Self::Doubting(doubt) = self {
            doubt.again_at = at;
        }
    }
}

impl Group {
    /// The master is down for this node. Does the next step towards its replacement; the sentence says why there is none.
    pub(in crate::group) fn consider_failover(
        &mut self,
        ctx: &Leading<'_>,
        seen: &SeenDeath,
    ) -> Option<String> {
        let SeenDeath { death, sign, .. } = *seen;
        let agreement = self.agreement(ctx, sign);
        let known = self.lead.work().doubt();
        self.output.note_news(known.is_none());
        let noticed_at = known.map_or(ctx.now, |doubt| doubt.noticed_at);
        let asked_at =
            self.heard_since(ctx.now, death, known.map_or(seen.down, |doubt| doubt.asked_at));
        let timeout = self.policy.corroboration_timeout;
        // Replicas that were not asked again yet, when the master's host was first heard to refuse, get the time to answer.
        // While something else delayed the group none was asked, however long ago the host refused.
        let refused = self.master().and_then(Watch::refused_since);
        let waited = refused.map_or(asked_at, |refused| asked_at.max(refused)).max(noticed_at);
        let patient_until = waited + timeout;
        let again_at = match ctx.now < patient_until {
            true => patient_until,
            false => ctx.now + self.policy.check_interval,
        };
        let mut doubt = Doubt { noticed_at, asked_at, again_at };
        let verdict = corroborate(&Evidence {
            entry: &self.record,
            watches: &self.watches,
            policy: &self.policy,
            peers: &self.term.peers,
            members: &self.members,
            death,
            sign,
            down: asked_at,
            patient_until,
            now: ctx.now,
        });
        let because = match verdict {
            Corroboration::Ask(questions) => {
                for question in questions {
                    self.watches.ask(&question.addr, question.at.max(ctx.now), question.since);
                }
                "asking the replicas".to_owned()
            }
            Corroboration::Contradicted { why, again_at, silent } => {
                doubt.again_at = again_at;
                if agreement.missing.is_none() && ctx.now >= sign + self.policy.max_down_time {
                    self.relink(ctx, sign, silent);
                }
                let because = format!("the master may be alive: {why}");
                self.conclusion.contradict(Dissent::Contradicted(why));
                self.ask_replicas(again_at, ctx.now);
                because
            }
            Corroboration::Dead => match agreement.missing {
                Some(missing) => {
                    if ctx.now >= noticed_at + timeout {
                        let dissent = Dissent::of_voters(agreement.silent, missing.clone());
                        self.conclusion.contradict(dissent);
                    }
                    missing
                }
                None => {
                    self.conclusion.end_dissent();
                    let Some((until, why)) = self.delay(ctx.now, seen, again_at) else {
                        doubt.again_at = ctx.now + self.policy.check_interval;
                        self.turn_to(Work::Doubting(doubt));
                        return self.elect_and_vet(ctx, seen, noticed_at, asked_at);
                    };
                    doubt.again_at = again_at.min(until);
                    why
                }
            },
        };
        if let Some(at) = agreement.again_at {
            doubt.again_at = doubt.again_at.min(at);
        }
        self.turn_to(Work::Doubting(doubt));
        Some(because)
    }

    /// Waits for votes until `again_at`, although the failover is decided.
    pub(super) fn keep_doubting(&mut self, now: Time, again_at: Time) {
        let noticed_at = self.lead.work().doubt().map_or(now, Doubt::noticed_at);
        self.turn_to(Work::Doubting(Doubt { noticed_at, asked_at: now, again_at }));
    }

    /// Until when, and why, the replacement of a dead master is delayed.
    fn delay(&mut self, now: Time, seen: &SeenDeath, again_at: Time) -> Option<(Time, String)> {
        let delay = self.brakes.delay(now, &self.policy, seen.death, seen.sign);
        if delay.is_none() && seen.death == Death::Emptied && self.recount_emptied(now) {
            return Some((again_at, "counting the keys of the master again".to_owned()));
        }
        delay
    }

    /// The time from which the replicas' reports about the master count, given when they were asked. Reports expire: after a
    /// wait for a veto, a candidate or a commit, all replicas are asked again.
    fn heard_since(&self, now: Time, death: Death, asked_at: Time) -> Time {
        let timeout = self.policy.corroboration_timeout;
        let age_max = match death {
            // Replicas that still had the data may be wiped by now. The transit time of an answer does not count towards its
            // age.
            Death::Emptied => (timeout / 4 + self.slowest_answer()).min(timeout * 2),
            Death::Refusing | Death::Hung | Death::Unreachable | Death::Loading => timeout * 2,
        };
        let master = self.master();
        // A network path that has recovered may have been down for the replicas too, and they may have caught up since.
        let missed = master.and_then(Watch::reached_at).is_some_and(|reached| reached > asked_at);
        let asked_at = if missed || now > asked_at + age_max { now } else { asked_at };
        // Reports from when the master was only silent do not confirm its crash. When a connection ends the replicas are
        // asked at once, a moment before the host refuses the next connection.
        let refused = master.and_then(Watch::refused_since);
        refused.map_or(asked_at, |refused| asked_at.max(refused - timeout))
    }
}
