//! A node that has more probes to send than time for them.

use std::collections::BTreeSet;

use super::desk::*;

const GROUPS: u16 = 1_000;
/// The time that the node needs for one probe: five times its budget.
const PROBE_COST: Duration = Duration::from_micros(3_333);

/// A single node whose servers answer at once. Each master is at an odd port, and its replica at the next one.
struct Overloaded {
    fleet: Fleet,
    now: Time,
    probe_cost: Duration,
    /// A master that no longer answers.
    hung: Option<u16>,
    probed: BTreeSet<u16>,
    /// The longest time between the decision for a probe and its sending.
    longest_delay: Duration,
    promoted: BTreeSet<u16>,
}

impl Overloaded {
    fn new() -> Self {
        let mut this = Self {
            fleet: Fleet::new(node("a"), Policies::default()),
            now: Time::from_millis(1_000_000),
            probe_cost: Duration::ZERO,
            hung: None,
            probed: BTreeSet::new(),
            longest_delay: Duration::ZERO,
            promoted: BTreeSet::new(),
        };
        this.fleet.handle(this.now, Event::Voters(vec![node("a")]));
        this.fleet.handle(this.now, Event::Leadership(Leadership::Leader(Token(1))));
        this.fleet.handle(this.now, Event::Request { id: 1, request: add_pairs(GROUPS) });
        this.drain();
        this.pass(Duration::from_secs(3));
        this.probe_cost = PROBE_COST;
        this.pass(Duration::from_secs(10));
        this
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now.max(self.fleet.poll_timeout().expect("a next probe"));
            self.fleet.handle_timeout(self.now);
            self.drain();
        }
    }

    fn drain(&mut self) {
        let decided_at = self.now;
        while let Some(action) = self.fleet.poll() {
            let event = if let Action::Probe { addr, seq, .. } = action {
                self.longest_delay = self.longest_delay.max(self.now.since(decided_at));
                self.now = self.now + self.probe_cost;
                self.probe(addr, seq)
            } else if let Action::Propose { id, changes, .. } = action {
                Event::Committed { id: Some(id), changes }
            } else if let Action::Vet { group, id, .. } = action {
                Event::Vetted { group, id, veto: None }
            } else {
                if let Action::Command { addr, command, .. } = action {
                    assert!(matches!(*command, Command::Promote { .. }), "{command:?}");
                    self.promoted.insert(addr.port());
                }
                continue;
            };
            self.fleet.handle(self.now, event);
        }
    }

    fn probe(&mut self, to: Addr, seq: u64) -> Event {
        let port = to.port();
        self.probed.insert(port);
        if self.hung == Some(port) {
            return Event::Accepted { addr: to };
        }
        let role = match port % 2 {
            1 => Role::Master { replicas: vec![addr(port + 1)] },
            _ => Role::Replica { master: addr(port - 1), link: up() },
        };
        let facts = Some(Box::new(facts_in_pair(self.now, port, role)));
        let outcome = Probed::Replied { health: Health::Fine, facts, socket: None };
        Event::Probed { addr: to, seq, outcome }
    }
}

#[test]
fn an_overloaded_node_probes_less_often_and_no_probe_waits_for_its_deadline() {
    let mut node = Overloaded::new();
    node.probed.clear();
    node.pass(Duration::from_secs(10));
    assert!(node.longest_delay < Policy::default().check_interval / 2, "{:?}", node.longest_delay);
    assert_eq!(node.probed.len(), usize::from(GROUPS) * 2, "no instance is left out");
    assert_eq!(node.promoted, BTreeSet::new());
}

#[test]
fn a_group_in_trouble_does_not_wait_for_the_probes_of_all_others() {
    let mut node = Overloaded::new();
    node.hung = Some(1);
    node.fleet.handle(node.now, Event::Ended { addr: addr(1) });
    let since = node.now;
    while node.promoted.is_empty() {
        node.pass(Duration::from_millis(1));
        let took = node.now.since(since);
        assert!(took < Policy::default().max_down_time + Duration::from_secs(1), "{took:?}");
    }
    assert_eq!(node.promoted, BTreeSet::from([2]));
}
