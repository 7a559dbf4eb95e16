//! The check before a failover: this node sees the master down, and asks the other voters and the replicas to confirm it.

use std::time::Duration;

use super::corroborate::{Corroboration, Evidence, WantedProbe, corroborate};
use super::{Failover, Stage};
use crate::knowledge::See;
use crate::knowledge::conclusion::Dissent;
use crate::knowledge::death::SeenDeath;
use crate::plan::Plan;
use crate::time::Time;
use crate::watch::{Death, Watch};

/// What is known of a master that is down for this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doubt {
    /// When this was noticed.
    noticed_at: Time,
    /// When the replicas were asked; what they said before does not count.
    asked_at: Time,
}

impl Failover {
    /// The master is down for this node: takes the next step towards its replacement.
    pub(crate) fn consider(&mut self, plan: &mut Plan<'_>, seen: SeenDeath) -> Option<String> {
        let (see, SeenDeath { death, first_sign, down }) = (plan.see, seen);
        let (now, policy) = (see.now, &see.policy);
        let votes = plan.count_votes(first_sign);
        plan.mark_view_changed(!self.is_doubting());
        let noticed_at = self.noticed_at(now);
        let asked_at =
            reports_count_since(see, death, self.doubt().map_or(down, |doubt| doubt.asked_at));
        self.enter(plan, Stage::Doubting(Doubt { noticed_at, asked_at }));
        // Replicas that were not asked again yet, when the master's host was first heard to refuse, get the time to answer.
        // While something else delayed the group none was asked, however long ago the host refused.
        let refused = see.master_refused_since().unwrap_or(Time::ZERO);
        let patient_until = asked_at.max(refused).max(noticed_at) + policy.corroboration_timeout;
        let mut again_at =
            if now < patient_until { patient_until } else { now + policy.check_interval };
        let pause = self.partition_end.update(see, seen, votes.why_no_quorum.is_none());
        let pause = pause
            .map(|until| (until, "checking whether the master can be reached again".to_owned()));
        let evidence =
            Evidence { see, relinks: &self.relinks, death, first_sign, asked_at, patient_until };
        let because = match (corroborate(&evidence), votes.why_no_quorum) {
            (Corroboration::Ask(questions), missing) => {
                send_questions(plan, questions, asked_at);
                missing.unwrap_or_else(|| "asking the replicas".to_owned())
            }
            (Corroboration::Contradicted { why, again_at: at, silent, ask }, missing) => {
                again_at = at;
                if missing.is_none() && now >= first_sign + policy.max_down_time {
                    self.relinks.order(plan, first_sign, silent);
                }
                send_questions(plan, ask, asked_at);
                plan.ask_replicas(at);
                self.contradict(Dissent::Contradicted(why.clone()));
                format!("the master may be alive: {why}")
            }
            (Corroboration::Dead, Some(missing)) => {
                // A distant or busy node is not lost while its vote would still count.
                let wait = if votes.silent {
                    policy.testimony_age_max
                } else {
                    policy.corroboration_timeout
                };
                if now >= noticed_at + wait {
                    self.contradict(Dissent::of_voters(votes.silent, missing.clone()));
                }
                missing
            }
            (Corroboration::Dead, None) => {
                self.end_dissent();
                if let Some((until, why)) = see.failover_delay(death, first_sign).or(pause) {
                    again_at = again_at.min(until);
                    why
                } else if death == Death::Emptied && recount_master(plan) {
                    "counting the keys of the master again".to_owned()
                } else {
                    again_at = now + policy.check_interval;
                    self.elect_and_vet(plan, seen, asked_at).err()?
                }
            }
        };
        plan.wake_at(votes.again_at.map_or(again_at, |at| at.min(again_at)));
        Some(because)
    }

    /// When this leader noticed that the master is down.
    pub(super) fn noticed_at(&self, now: Time) -> Time {
        self.doubt().map_or(now, |doubt| doubt.noticed_at)
    }

    /// Checks the death once more, although the failover is decided.
    pub(super) fn keep_doubting(&mut self, plan: &mut Plan<'_>) {
        let (noticed_at, asked_at) = (self.noticed_at(plan.see.now), plan.see.now);
        self.enter(plan, Stage::Doubting(Doubt { noticed_at, asked_at }));
    }
}

/// Probes the replicas, through the other nodes where this one does not reach them, or may have just lost them.
fn send_questions(plan: &mut Plan<'_>, questions: Vec<WantedProbe>, asked_at: Time) {
    let see = plan.see;
    let open =
        questions.iter().filter_map(|question| see.watches.get(&question.addr)?.waits_since());
    // During a rush all answers are late.
    let late_at =
        open.min().filter(|_| !see.ctx.rushes).map(|at| at + see.policy.corroboration_timeout / 4);
    let is_relayed = questions.iter().any(|question| see.reached_by(&question.addr).is_some());
    if is_relayed || late_at.is_some_and(|at| see.now >= at) {
        plan.keep_asking_voters(asked_at);
    } else if let Some(at) = late_at {
        plan.wake_at(at);
    }
    for question in questions {
        plan.ask_at(&question.addr, question.at.max(see.now), question.since);
    }
}

/// Whether a master that restarted without its data is asked once more how much it holds, before it is replaced. It was
/// counted a while ago, something else held its replacement up, and clients may have filled it meanwhile. A master that never
/// reported a key count is judged by other evidence.
fn recount_master(plan: &mut Plan<'_>) -> bool {
    let see = plan.see;
    let counted = see.watches.keys_counted_at(&see.record.master);
    let age_max = see.policy.corroboration_timeout + time_to_ask_all(see);
    counted.is_some() && plan.awaits_count(&see.record.master, see.now - age_max)
}

/// The time from which the replicas' reports about the master count, given when they were asked. Reports expire: after a wait
/// for a veto, a candidate or a commit, all replicas are asked again.
fn reports_count_since(see: &See<'_>, death: Death, asked_at: Time) -> Time {
    let (timeout, age_max) = (see.policy.corroboration_timeout, report_age_max(see, death));
    // A network path that has recovered may have been down for the replicas too, and they may have caught up since.
    let missed = see.master().and_then(Watch::reached_at).is_some_and(|reached| reached > asked_at);
    let asked_at = if missed || see.now > asked_at + age_max { see.now } else { asked_at };
    // This node did not follow the replicas closely while it was not the leader.
    let asked_at = asked_at.max(see.term.since());
    // Replicas may have copied an emptied master while this node did not reach it.
    let back_since = see.master().filter(|_| death == Death::Emptied).map(Watch::since);
    let asked_at = back_since.map_or(asked_at, |since| asked_at.max(since));
    // Reports from when the master was only silent do not confirm its crash. When a connection ends the replicas are asked at
    // once, a moment before the host refuses the next connection.
    let refused = see.master_refused_since();
    refused.map_or(asked_at, |refused| asked_at.max(refused - timeout))
}

/// How long the report of a replica holds after a death of this kind.
pub(super) fn report_age_max(see: &See<'_>, death: Death) -> Duration {
    let timeout = see.policy.corroboration_timeout;
    let age_max = match death {
        // Replicas that still had the data may be wiped by now.
        Death::Emptied => timeout / 4,
        Death::Refusing | Death::Hung | Death::Unreachable | Death::Loading => timeout * 2,
    };
    age_max + time_to_ask_all(see)
}

/// How long it takes to renew all the evidence for a decision. This does not count towards the age of a server's report, or one
/// report would expire while the next is awaited, again and again.
fn time_to_ask_all(see: &See<'_>) -> Duration {
    let replicas = see.others().filter_map(|(_, watch)| watch.last_round_trip()).max();
    // A master that still answers is asked on a new connection.
    let master = see.master().and_then(Watch::last_round_trip).unwrap_or_default() * 2;
    let all = replicas.unwrap_or_default() + master + see.term.slowest_vote();
    all.min(see.policy.testimony_age_max * 2)
}
