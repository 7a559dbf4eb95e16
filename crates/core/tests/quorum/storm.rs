//! A hundred masters die while all processes lack processor time. Every answer is slow, and some
//! are several times slower.

use super::desk::*;

const GROUPS: u16 = 100;
/// The period in which the masters die.
const DYING: Duration = Duration::from_millis(130);
/// The timeout for a command, and for an answer from another node.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(250);
const SIGHT_TIMEOUT: Duration = Duration::from_millis(200);

/// The leader of three. Each master is at an odd port, and its replica at the next one.
struct Storm {
    fleet: Fleet,
    now: Time,
    /// The future events, sorted by time.
    events: BTreeMap<(Time, u64), Event>,
    /// Orders the events that have the same time.
    number: u64,
    random: u64,
    /// The usual maximum delay of an answer. One in twenty may take three times as long.
    lag: Duration,
    /// When a master dies, when its replica notices that, and when each of the other nodes does.
    died: BTreeMap<u16, Time>,
    cut: BTreeMap<u16, Time>,
    noticed: BTreeMap<(u16, NodeId), Time>,
    promoted: BTreeMap<u16, Time>,
}

impl Storm {
    fn new(seed: u64, lag: Duration) -> Self {
        let policy = Policy { check_interval: Duration::from_millis(100), ..Policy::default() };
        let mut storm = Self {
            fleet: Fleet::new(node("a"), Policies { default: policy, ..Policies::default() }),
            now: Time::from_millis(1_000_000),
            events: BTreeMap::new(),
            number: 0,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            lag: Duration::from_millis(1),
            died: BTreeMap::new(),
            cut: BTreeMap::new(),
            noticed: BTreeMap::new(),
            promoted: BTreeMap::new(),
        };
        storm.handle(Event::Voters(["a", "b", "c"].map(node).into()));
        storm.handle(Event::Leadership(Leadership::Leader(Token(1))));
        storm.handle(Event::Request { id: 1, request: add_pairs(GROUPS) });
        storm.pass(Duration::from_secs(5));
        storm.lag = lag;
        storm
    }

    /// A random duration of at most `most`, by xorshift (Marsaglia 2003).
    fn up_to(&mut self, most: Duration) -> Duration {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        let most = u64::try_from(most.as_micros()).expect("a moment");
        Duration::from_micros(self.random % most.max(1))
    }

    fn takes(&mut self) -> Duration {
        let is_slow = self.up_to(Duration::from_micros(20)).is_zero();
        self.up_to(if is_slow { self.lag * 3 } else { self.lag })
    }

    fn later(&mut self, after: Duration, event: Event) {
        self.number += 1;
        self.events.insert((self.now + after, self.number), event);
    }

    fn kill_masters(&mut self) {
        for master in (0..GROUPS).map(|group| group * 2 + 1) {
            let after = self.up_to(DYING);
            self.died.insert(master, self.now + after);
            let cut = after + self.takes();
            self.cut.insert(master + 1, self.now + cut);
            let ended = after + self.takes();
            self.later(ended, Event::Ended { addr: addr(master) });
            for follower in ["b", "c"] {
                let noticed = after + self.takes();
                self.noticed.insert((master, node(follower)), self.now + noticed);
                let hinted = noticed + self.takes();
                self.later(hinted, Event::Hinted { group: GroupName::from(&addr(master)) });
            }
        }
    }

    /// A server's answer, at time `at`, to a probe that is sent now.
    fn probed(&self, port: u16, at: Time) -> Probed {
        let is_past = |of: &BTreeMap<u16, Time>| of.get(&port).is_some_and(|since| *since <= at);
        if is_past(&self.died) {
            return Probed::Refused;
        }
        let role = match port % 2 {
            1 => Role::Master { replicas: vec![addr(port + 1)] },
            _ if is_past(&self.promoted) => Role::Master { replicas: Vec::new() },
            _ if is_past(&self.cut) => Role::Replica { master: addr(port - 1), link: down() },
            _ => Role::Replica { master: addr(port - 1), link: up() },
        };
        let facts = facts_in_pair(self.now, port, role);
        Probed::Replied { health: Health::Fine, facts: Some(Box::new(facts)), socket: None }
    }

    fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            let took = self.takes();
            match action {
                Action::Propose { id, changes, .. } => {
                    self.later(took, Event::Committed { id: Some(id), changes });
                }
                Action::Vet { group, id, .. } => {
                    self.later(Duration::ZERO, Event::Vetted { group, id, veto: None });
                }
                Action::Probe { addr, seq, .. } => {
                    let outcome = self.probed(addr.port(), self.now + took / 2);
                    self.later(took, Event::Probed { addr, seq, outcome });
                }
                Action::Command { group, id, addr, .. } => {
                    let done_at = self.now + took;
                    self.promoted.entry(addr.port()).or_insert(done_at);
                    let outcome = self.probed(addr.port(), done_at);
                    let result = if took < COMMAND_TIMEOUT
                        && let Probed::Replied { facts: Some(facts), .. } = outcome
                    {
                        CommandResult::Done { facts, warnings: Vec::new() }
                    } else {
                        CommandResult::Unknown("there was no answer in time".to_owned())
                    };
                    let heard = took.min(COMMAND_TIMEOUT);
                    self.later(heard, Event::Commanded { group, id, result });
                }
                Action::AskPeer { node, group, token } if took < SIGHT_TIMEOUT => {
                    let master = self.fleet.record().entry(&group).expect("it is guarded");
                    let master = master.master.clone();
                    let noticed = self.noticed.get(&(master.port(), node.clone()));
                    let noticed = noticed.filter(|at| **at <= self.now + took / 2);
                    let dead = noticed.map(|_| Death::Refusing);
                    let testimony = Box::new(Testimony { master, dead, sights: Vec::new() });
                    let asked_at = self.now;
                    self.later(took, Event::Testified { node, token, group, asked_at, testimony });
                }
                Action::AskPeer { .. }
                | Action::Answer { .. }
                | Action::Tell { .. }
                | Action::Publish(_)
                | Action::Hint { .. }
                | Action::Forget { .. } => {}
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let event_at = self.events.first_key_value().map(|((at, _), _)| *at);
            let next = event_at.into_iter().chain(self.fleet.poll_timeout()).min();
            let Some(next) = next.filter(|next| *next <= end) else { break };
            self.now = self.now.max(next);
            if event_at == Some(next)
                && let Some((_, event)) = self.events.pop_first()
            {
                self.handle(event);
            } else {
                self.fleet.handle_timeout(self.now);
                self.drain();
            }
        }
        self.now = end;
    }
}

#[test]
fn each_of_a_hundred_dead_masters_is_replaced_once_however_late_everybody_answers() {
    for seed in 1..=5 {
        for lag in [20, 100, 200].map(Duration::from_millis) {
            let mut storm = Storm::new(seed, lag);
            storm.kill_masters();
            // Each of them needs about eight answers, one after the other.
            storm.pass(DYING + lag * 12);
            let record = storm.fleet.record();
            for (group, entry) in record.entries() {
                let old = group.to_string();
                let replaced = (entry.epoch, entry.master.to_string() != old);
                assert_eq!(replaced, (1, true), "seed {seed}, {lag:?}: {old}: {entry:?}");
            }
            assert_eq!(record.len(), usize::from(GROUPS));
        }
    }
}
