//! An instance that is well, and gives the same answer again and again.
//!
//! Nothing can follow from these answers, so its group need not be looked at for them. What changes with each answer is
//! kept here, in little memory, until something else happens. Then the watch continues from here.

use std::sync::Arc;

use super::Watch;
use crate::addr::Addr;
use crate::event::{Health, ProbeSeq, Probed};
use crate::instance::Facts;
use crate::policy::Policy;
use crate::schedule::Turn;
use crate::time::Time;
use crate::view::{How, State};

/// What changes of an instance while nothing happens to it. In this order in memory: what it takes to ask it comes first.
#[derive(Clone, Debug)]
#[repr(C)]
pub(crate) struct Pulse {
    pub(crate) turn: Turn,
    last_reply: Time,
    heard_master: Option<Time>,
    /// Where it was reached, when it is known by a name.
    socket: Option<Arc<Addr>>,
    facts: Facts,
}

impl Watch {
    /// What is left to do for an instance that is well; `None` when it is not, or when its answer is awaited.
    pub(crate) fn pulse(&self, policy: &Policy) -> Option<Pulse> {
        let is_well = self.trouble.is_none()
            && self.state == State::Up
            && self.how == How::Replied
            && self.loading.is_none()
            && !self.lost_writes()
            && self.keys_asked().is_none();
        let facts = self.facts.as_ref().filter(|_| is_well)?;
        if facts.run_id.is_none() || facts.writes_counted().is_some() {
            return None;
        }
        if self.returned && !facts.is_master() {
            return None;
        }
        Some(Pulse {
            turn: self.schedule.turn(self.condition(), policy)?,
            last_reply: self.last_reply?,
            heard_master: self.heard_master,
            socket: self.socket.clone(),
            facts: facts.clone(),
        })
    }
}

impl Pulse {
    pub(crate) fn last_reply(&self) -> Time {
        self.last_reply
    }

    /// The last facts, and when the replica last heard from its master.
    pub(super) fn into_reading(self) -> (Facts, Option<Time>) {
        (self.facts, self.heard_master)
    }

    /// Takes an answer that says what the last one said. Any other one is given back.
    pub(crate) fn take(
        &mut self,
        now: Time,
        seq: ProbeSeq,
        mut outcome: Probed,
    ) -> Result<(), Probed> {
        let answers = self.turn.unanswered() == Some(seq);
        let says_the_same =
            if let Probed::Replied { health: Health::Fine, facts: Some(facts), socket } =
                &mut outcome
            {
                answers && *socket == self.socket && self.says_the_same(facts)
            } else {
                false
            };
        if !says_the_same {
            return Err(outcome);
        }
        if let Probed::Replied { facts: Some(mut facts), .. } = outcome {
            if facts.is_master() {
                // Its replicas are those that it had. What was allocated a moment ago is given back at less cost.
                std::mem::swap(&mut facts.role, &mut self.facts.role);
            }
            self.heard_master = self.heard_master.max(facts.news_of_master(Some(&self.facts)));
            self.facts = *facts;
        }
        self.last_reply = now;
        self.turn.replied(now);
        Ok(())
    }

    fn says_the_same(&self, facts: &mut Facts) -> bool {
        facts.keep_priority(&self.facts);
        facts.keys.is_none()
            && facts.asked_at >= self.facts.asked_at
            && facts.second_replication_id == self.facts.second_replication_id
            && facts.same_standing(&self.facts)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::instance::Link;
    use crate::sample::{addr, at, master, replica, reply};
    use crate::schedule::reply_deadline;

    fn well(facts: Facts) -> Watch {
        let mut watch = Watch::new(at(0), &addr(1), &Policy::default());
        let (seq, _) = watch.due(at(0), &Policy::default()).expect("a new one is asked at once");
        watch.probed(at(1), seq, reply(Facts { asked_at: at(0), ..facts }), &Policy::default());
        watch.update(at(1), &Policy::default());
        watch
    }

    fn readings() -> [Facts; 2] {
        [master(at(0)), replica(at(0), &addr(2), Link::Up { last_io_secs: 3 })]
    }

    #[test]
    fn a_watch_goes_on_from_a_pulse_as_if_it_had_heard_everything() {
        let policy = Policy::default();
        for facts in readings() {
            let mut looks = well(facts.clone());
            let mut rests = looks.clone();
            let mut pulse = rests.pulse(&policy).expect("it is well");
            for round in 1..=9 {
                let now = pulse.turn.timeout();
                assert_eq!(now, looks.timeout(&policy));
                let seq = pulse.turn.take_due(now).expect("it is its turn");
                assert_eq!(looks.due(now, &policy), Some((seq, false)));
                let mut resumed = rests.clone();
                resumed.resume(pulse.clone());
                assert_eq!(format!("{resumed:?}"), format!("{looks:?}"), "with a question open");

                // Not every reading shows that somebody wrote.
                let offset = facts.offset + round / 2;
                let answer = reply(Facts { asked_at: now, offset, ..facts.clone() });
                let heard_at = now + Duration::from_millis(1);
                assert!(!looks.probed(heard_at, seq, answer.clone(), &policy));
                assert!(!looks.update(heard_at, &policy));
                pulse.take(heard_at, seq, answer).expect("it says the same");
            }
            rests.resume(pulse);
            assert_eq!(format!("{rests:?}"), format!("{looks:?}"));
        }
    }

    #[test]
    fn whatever_else_is_said_is_given_back() {
        let [was_master, was_replica] = readings();
        let offered = |facts: &Facts, answer: Probed, seq: ProbeSeq| {
            let mut pulse = well(facts.clone()).pulse(&Policy::default()).expect("it is well");
            let asked = pulse.turn.take_due(pulse.turn.timeout()).expect("it is its turn");
            pulse.take(at(60_000), asked + seq, answer)
        };
        let now = at(50_000);
        let again = |facts: &Facts| Facts { asked_at: now, ..facts.clone() };
        assert_eq!(offered(&was_master, reply(again(&was_master)), 0), Ok(()));
        let others = [
            again(&was_replica),
            Facts { run_id: Some("another".into()), ..again(&was_master) },
            Facts { keys: Some(7), ..again(&was_master) },
        ];
        for other in others {
            let answer = reply(other);
            assert_eq!(offered(&was_master, answer.clone(), 0), Err(answer));
        }
        let link = Link::Down { since_secs: Some(1) };
        for other in [replica(now, &addr(2), link), Facts { priority: 7, ..again(&was_replica) }] {
            let answer = reply(other);
            assert_eq!(offered(&was_replica, answer.clone(), 0), Err(answer));
        }
        assert_eq!(offered(&was_master, Probed::Refused, 0), Err(Probed::Refused));
        let late = reply(again(&was_master));
        assert_eq!(offered(&was_master, late.clone(), 1), Err(late), "to another question");
    }

    #[test]
    fn one_that_does_not_answer_is_overdue_and_not_asked_again() {
        let policy = Policy::default();
        let mut pulse = well(master(at(0))).pulse(&policy).expect("it is well");
        let now = pulse.turn.timeout();
        assert!(pulse.turn.take_due(now).is_some());
        assert!(pulse.turn.timeout() <= now + policy.check_interval.max(reply_deadline(&policy)));
        assert_eq!(pulse.turn.take_due(pulse.turn.timeout()), None);
    }
}
