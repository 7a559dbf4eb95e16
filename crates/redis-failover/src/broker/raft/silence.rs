//! Measures how long there was no sign of a leader, without the time in which this node was paused.
//!
//! On a host with too little processor time, heartbeats arrive later than the election time-out, on all members at
//! once. Each would start an election before the votes for the last one arrive, and no leader would last.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use failover_core::time::Time;

use super::types::{MemberId, Vote};

/// Each failed election doubles the random part of the waiting time, up to this number of times.
const DOUBLINGS_MAX: u32 = 3;
/// The number of possible random values.
const PARTS: u32 = 1000;

/// The time without a sign of life.
pub(super) struct Silence<News> {
    /// Changes with each sign of a leader or a candidate.
    news: News,
    duration: Duration,
    checked_at: Time,
    /// The planned pause until the next check. If it takes longer, this node was paused.
    pause: Duration,
}

impl<News: PartialEq> Silence<News> {
    /// Begins as if the silence had lasted for ever, so that a restarted member does not have to wait.
    pub(super) fn new(pause: Duration, now: Time, news: News) -> Self {
        Self { news, duration: Duration::MAX, checked_at: now, pause }
    }

    /// How long the silence has lasted. If there is news, it arrived at `came_at`.
    pub(super) fn update(&mut self, now: Time, news: News, came_at: Time) -> Duration {
        let awake = now.since(std::mem::replace(&mut self.checked_at, now)).min(self.pause);
        self.duration = if self.news == news {
            self.duration.saturating_add(awake)
        } else {
            now.since(came_at).min(awake)
        };
        self.news = news;
        self.duration
    }

    /// Sets the maximum pause until the next check.
    pub(super) fn set_pause(&mut self, pause: Duration) {
        self.pause = pause;
    }
}

/// How long the silence must last until a member starts an election.
///
/// If two members start an election at the same time, both may lose it. So each waits for a different time, and the
/// differences grow with each term without a leader.
pub(super) struct ElectionDelay {
    own: MemberId,
    election: (Duration, Duration),
    /// The last term with a leader.
    last_term_with_leader: u64,
}

impl ElectionDelay {
    /// For this member, with the shortest and the longest election time-out, from this term on.
    pub(super) fn new(own: MemberId, min: Duration, max: Duration, term: u64) -> Self {
        Self { own, election: (min, max), last_term_with_leader: term }
    }

    /// The waiting time after this vote. It is always the same for the same vote.
    pub(super) fn after(&mut self, vote: &Vote) -> Duration {
        let term = vote.leader_id.term;
        let (min, max) = self.election;
        if vote.committed {
            self.last_term_with_leader = term;
        }
        let mut hasher = DefaultHasher::new();
        (self.own, term).hash(&mut hasher);
        let part = u32::try_from(hasher.finish() % u64::from(PARTS)).unwrap_or(0);
        // The first election after a leader has not failed yet.
        let in_vain = term.saturating_sub(self.last_term_with_leader + 1);
        let doublings = u32::try_from(in_vain).unwrap_or(u32::MAX).min(DOUBLINGS_MAX);
        let chance = (max - min) * 2_u32.pow(doublings) / PARTS * part;
        // A leader gets more time, because it may only be late. After a candidate the next election can start earlier.
        chance + if vote.committed { max } else { min }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(10);

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1000)
    }

    #[test]
    fn silence_counts_from_the_last_message_and_is_endless_without_one() {
        let mut silence = Silence::new(INTERVAL, at(0), 0);
        assert_eq!(silence.update(at(10), 0, at(0)), Duration::MAX);
        assert_eq!(silence.update(at(20), 1, at(20)), Duration::ZERO);
        for ms in (30..=100).step_by(10) {
            assert_eq!(silence.update(at(ms), 1, at(20)), Duration::from_millis(ms - 20));
        }
        assert_eq!(silence.update(at(110), 2, at(107)), Duration::from_millis(3));
    }

    #[test]
    fn silence_excludes_the_time_in_which_this_node_was_paused() {
        let mut silence = Silence::new(INTERVAL, at(0), 0);
        silence.update(at(10), 1, at(10));
        assert_eq!(silence.update(at(5000), 1, at(10)), INTERVAL);
        assert_eq!(silence.update(at(5004), 1, at(10)), INTERVAL + Duration::from_millis(4));
        assert_eq!(silence.update(at(9000), 2, at(5005)), INTERVAL, "nobody could hear more");
        silence.set_pause(INTERVAL * 5);
        assert_eq!(silence.update(at(9999), 2, at(5005)), INTERVAL * 6);
    }

    #[test]
    fn failed_elections_widen_the_election_delay_up_to_a_limit() {
        let (min, max) = (Duration::from_millis(150), Duration::from_millis(300));
        let vote = |term, committed| Vote { committed, ..Vote::new(term, 1.into()) };
        let longest = |terms: std::ops::Range<u64>, committed| {
            let waits = (1..50_u64).flat_map(|own| {
                let mut patience = ElectionDelay::new(own.into(), min, max, 1);
                assert!(patience.after(&vote(2, true)) >= max);
                terms.clone().map(move |term| patience.after(&vote(term, committed)))
            });
            waits.max().expect("some")
        };
        assert!((min * 2..max + min).contains(&longest(2..3, true)), "a leader may come back");
        assert!((min..max).contains(&longest(3..4, false)), "it may be won at once");
        assert!((max..min * 3).contains(&longest(4..5, false)));
        assert!((min * 6..min * 9).contains(&longest(6..99, false)), "it does not grow for ever");
        let mut patience = ElectionDelay::new(1.into(), min, max, 1);
        assert_eq!(patience.after(&vote(7, false)), patience.after(&vote(7, false)));
    }
}
