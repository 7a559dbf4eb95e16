//! Many masters die at once, and all work other than replacing them waits. The test simulates the
//! servers and the broker.

use super::desk::*;

/// Each has a master at an odd port and its replica at the next one.
const GROUPS: u16 = 40;
const DYING: u16 = 30;
/// A group in which no server dies.
const WELL: u16 = GROUPS * 2 - 1;

struct Site {
    fleet: Fleet,
    now: Time,
    /// The master of each server. A server that is not listed is dead.
    masters: BTreeMap<u16, Option<u16>>,
    /// How often each server was probed since the last reset.
    asked: BTreeMap<u16, usize>,
    /// How often other nodes were asked about a group.
    questions: BTreeMap<GroupName, usize>,
    /// How many failovers were recorded as complete.
    finished: usize,
}

impl Site {
    fn new(leads: bool) -> Self {
        let policy = Policy { check_interval: Duration::from_millis(100), ..Policy::default() };
        let policies = Policies { default: policy, ..Policies::default() };
        let masters = (1..=GROUPS * 2).map(|port| (port, (port % 2 == 0).then_some(port - 1)));
        let mut site = Self {
            fleet: Fleet::new(node("me"), policies),
            now: Time::from_millis(1_000_000),
            masters: masters.collect(),
            asked: BTreeMap::new(),
            questions: BTreeMap::new(),
            finished: 0,
        };
        let me = node("me");
        site.handle(Event::Voters(vec![me]));
        site.handle(Event::Leadership(Leadership::Leader(Token(1))));
        site.handle(Event::Request { id: 1, request: add_pairs(GROUPS) });
        if !leads {
            let leader = node("another");
            site.handle(Event::Leadership(Leadership::Follower { leader }));
        }
        site.pass(5_000);
        site
    }

    fn facts(&self, port: u16) -> Option<Facts> {
        let role = match *self.masters.get(&port)? {
            None => Role::Master {
                replicas: (1..=GROUPS * 2)
                    .filter(|other| self.masters.get(other) == Some(&Some(port)))
                    .map(addr)
                    .collect(),
            },
            Some(of) => {
                let lives = self.masters.contains_key(&of);
                let link = if lives { up() } else { down() };
                Role::Replica { master: addr(of), link }
            }
        };
        Some(facts_in_pair(self.now, port, role))
    }

    fn handle(&mut self, event: Event) {
        self.fleet.handle(self.now, event);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(action) = self.fleet.poll() {
            let event = match action {
                Action::Propose { id, changes, .. } => {
                    let failovers = changes.iter().filter_map(|change| change.history.as_ref());
                    self.finished += failovers.filter(|entry| entry.new_master.is_some()).count();
                    Event::Committed { id: Some(id), changes }
                }
                Action::Vet { group, id, .. } => Event::Vetted { group, id, veto: None },
                Action::Probe { addr, seq, .. } => {
                    *self.asked.entry(addr.port()).or_default() += 1;
                    let outcome = match self.facts(addr.port()) {
                        None => Probed::Refused,
                        Some(facts) => Probed::Replied {
                            health: Health::Fine,
                            facts: Some(Box::new(facts)),
                            socket: None,
                        },
                    };
                    Event::Probed { addr, seq, outcome }
                }
                Action::Command { group, id, addr, command, .. } => {
                    assert!(matches!(*command, Command::Promote { .. }), "{command:?}");
                    self.masters.insert(addr.port(), None);
                    let facts = self.facts(addr.port()).expect("it lives");
                    let result =
                        CommandResult::Done { facts: Box::new(facts), warnings: Vec::new() };
                    Event::Commanded { group, id, result }
                }
                Action::AskPeer { group, .. } => {
                    *self.questions.entry(group).or_default() += 1;
                    continue;
                }
                Action::Answer { .. }
                | Action::Tell { .. }
                | Action::Publish(_)
                | Action::Hint { .. }
                | Action::Forget { .. } => continue,
            };
            self.fleet.handle(self.now, event);
        }
    }

    fn pass(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(at) = self.fleet.poll_timeout().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.fleet.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
    }

    /// Kills the masters of `groups` groups at the same moment.
    fn kill(&mut self, groups: u16) {
        let dying = || (0..groups).map(|group| group * 2 + 1);
        for port in dying() {
            self.masters.remove(&port);
        }
        for port in dying() {
            self.handle(Event::Ended { addr: addr(port) });
        }
    }

    fn asked(&mut self, port: u16, ms: u64) -> usize {
        self.asked.clear();
        self.pass(ms);
        self.asked.get(&port).copied().unwrap_or(0)
    }

    /// Whether the leader's question about this dead master makes the node probe its replica.
    fn reads_replica_for_leader(&mut self, master: u16) -> bool {
        self.asked.clear();
        let group = GroupName::from(&addr(master));
        let testimony = self.fleet.testify(self.now, &group).expect("it guards it");
        assert!(testimony.dead.is_some());
        self.drain();
        self.asked.contains_key(&(master + 1))
    }
}

#[test]
fn healthy_and_dead_servers_are_probed_less_while_many_masters_are_replaced() {
    let mut site = Site::new(true);
    assert_eq!(site.asked(WELL, 1000), 10);
    site.kill(DYING);
    site.pass(10);
    let promoted = (0..DYING).filter(|group| site.masters[&(group * 2 + 2)].is_none());
    assert_eq!(promoted.count(), usize::from(DYING), "nothing about that waits");
    assert_eq!(site.asked(WELL, 250), 0, "it answered a moment ago");
    assert!(
        !site.asked.contains_key(&(DYING * 2)),
        "a new master said what it is when it was promoted"
    );
    assert!(site.asked(WELL, 650) <= 2);
    site.pass(1000);
    assert_eq!(site.asked(WELL, 1000), 10, "it is over");
    // A few failures do not count as a rush, however often they repeat.
    let mut site = Site::new(true);
    site.kill(3);
    for _ in 0..20 {
        site.handle(Event::Ended { addr: addr(WELL - 2) });
    }
    assert!(site.asked(WELL, 900) >= 9);
}

#[test]
fn the_end_of_a_failover_is_recorded_later_while_many_masters_are_replaced() {
    let mut site = Site::new(true);
    site.kill(3);
    site.pass(10);
    assert_eq!(site.finished, 3, "a few are no rush");
    let mut site = Site::new(true);
    site.kill(DYING);
    site.pass(10);
    assert!(site.finished < usize::from(DYING) * 2 / 3, "{} are over", site.finished);
    site.pass(1500);
    assert_eq!(site.finished, usize::from(DYING));
}

#[test]
fn a_busy_follower_reads_the_replicas_only_when_the_leader_asks_again() {
    let mut site = Site::new(false);
    site.kill(DYING);
    assert!(site.asked(1, 900) <= 3, "it is known to be dead");
    site.masters.remove(&WELL);
    site.handle(Event::Ended { addr: addr(WELL) });
    assert!(!site.reads_replica_for_leader(WELL));
    assert!(site.reads_replica_for_leader(WELL));
}

#[test]
fn a_follower_that_is_not_busy_reads_the_replicas_at_the_first_question() {
    let mut site = Site::new(false);
    site.kill(1);
    site.pass(10);
    assert!(site.reads_replica_for_leader(1));
}

#[test]
fn a_hint_that_reaches_a_follower_causes_no_probe() {
    let mut site = Site::new(false);
    site.asked.clear();
    site.handle(Event::Hinted { group: GroupName::from(&addr(WELL)) });
    assert_eq!(site.asked, BTreeMap::new());
}

#[test]
fn a_hint_is_followed_while_many_masters_are_dead_unless_this_death_is_known() {
    let mut site = Site::new(true);
    site.handle(Event::Voters(["me", "b", "c"].map(node).into()));
    site.kill(DYING);
    site.pass(10);
    let probed = [1, WELL].map(|master| {
        site.asked.clear();
        site.handle(Event::Hinted { group: GroupName::from(&addr(master)) });
        site.asked.contains_key(&master)
    });
    assert_eq!(probed, [false, true]);
}

#[test]
fn a_hint_does_not_repeat_a_pending_vote_request_while_many_masters_are_dead() {
    let asked = |dying: u16| {
        let mut site = Site::new(true);
        site.handle(Event::Voters(["me", "b", "c"].map(node).into()));
        site.kill(dying);
        let group = GroupName::from(&addr(dying * 2 - 1));
        let before = site.questions[&group];
        site.handle(Event::Hinted { group: group.clone() });
        (before, site.questions[&group])
    };
    assert_eq!(asked(DYING), (2, 2));
    assert_eq!(asked(1), (2, 4), "a single one is in a hurry");
}
