//! Servers and nodes that answer late, each at its own pace. A decision needs several kinds of answers to be fresh at once, and
//! one kind must not expire again and again while another is renewed.

use super::desk::*;

/// How long answers take, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Latency {
    master: u64,
    replicas: u64,
    nodes: u64,
    /// Each answer takes between a third of that time and all of it, as on busy machines.
    varies: bool,
}

/// A desk on which answers take time.
struct FarDesk {
    desk: Desk,
    latency: Latency,
    /// What the other nodes say of the master.
    votes: Death,
    on_their_way: Vec<(Time, Event)>,
    answers: u64,
}

impl FarDesk {
    fn new(latency: Latency, votes: Death) -> Self {
        let mut desk = Desk::with(Policy::default(), Flavor::Redis, &[]);
        (desk.probes, desk.slow) = (Some(Vec::new()), true);
        Self { desk, latency, votes, on_their_way: Vec::new(), answers: 0 }
    }

    /// How long the next answer takes, given its longest time.
    fn takes(&mut self, ms: u64) -> u64 {
        self.answers += 1;
        let percent = if self.latency.varies { 33 + self.answers.pow(3) % 67 } else { 100 };
        (ms * percent).div_ceil(100)
    }

    fn deliver_in(&mut self, ms: u64, event: Event) {
        self.on_their_way.push((self.desk.now + Duration::from_millis(ms), event));
    }

    /// A new connection takes twice as long, and only it brings a key count.
    fn answer_probe(&mut self, port: u16, seq: u64, is_new: bool) {
        let ms = if port == MASTER { self.latency.master } else { self.latency.replicas };
        let ms = self.takes(ms);
        let Some(mut outcome) = self.desk.outcome_of_probe(port) else {
            if is_new {
                self.deliver_in(ms, Event::Accepted { addr: addr(port) });
            }
            return;
        };
        let mut takes = ms;
        if let Probed::Replied { facts: Some(facts), .. } = &mut outcome {
            if is_new {
                self.deliver_in(ms, Event::Accepted { addr: addr(port) });
                (facts.asked_at, takes) = (facts.asked_at + Duration::from_millis(ms), 2 * ms);
            } else {
                facts.keys = None;
            }
        }
        self.deliver_in(takes, Event::Probed { addr: addr(port), seq, outcome });
    }

    fn answer_as_node(&mut self, node: NodeId) {
        let dead = Some(self.votes);
        let testimony = Box::new(Testimony { master: addr(MASTER), dead, sights: Vec::new() });
        let (token, group, asked_at) = (Token(1), group(), self.desk.now);
        let event = Event::Testified { node, token, group, asked_at, testimony };
        let ms = self.takes(self.latency.nodes);
        self.deliver_in(ms, event);
    }

    fn promotes_within(&mut self, ms: u64) -> bool {
        (0..ms).any(|_| {
            for (port, seq, is_new) in self.desk.probes.replace(Vec::new()).unwrap_or_default() {
                self.answer_probe(port, seq, is_new);
            }
            for node in std::mem::take(&mut self.desk.asked) {
                self.answer_as_node(node);
            }
            for (id, changes) in std::mem::take(&mut self.desk.proposed) {
                self.deliver_in(self.latency.nodes, Event::Committed { id: Some(id), changes });
            }
            self.desk.pass(1);
            let now = self.desk.now;
            let due: Vec<_> = self.on_their_way.extract_if(.., |(at, _)| *at <= now).collect();
            for (_, event) in due {
                self.desk.handle(event);
            }
            !self.desk.promotions().is_empty()
        })
    }
}

/// Whatever the latencies, `fault` ends in a promotion after `wait_ms` and a few round trips.
fn is_replaced_at_any_latency(death: Death, wait_ms: u64, fault: impl Fn(&mut Desk)) {
    const MS: [u64; 6] = [1, 45, 110, 160, 210, 450];
    let pairs = MS.into_iter().flat_map(|master| MS.map(|replicas| (master, replicas)));
    let mut late = Vec::new();
    for (master, replicas) in pairs {
        for (nodes, varies) in MS.into_iter().flat_map(|ms| [(ms, false), (ms, true)]) {
            let latency = Latency { master, replicas, nodes, varies };
            let mut far = FarDesk::new(latency, death);
            fault(&mut far.desk);
            if !far.promotes_within(wait_ms + 12 * master.max(replicas).max(nodes)) {
                late.push(latency);
            }
            let alarm = far.desk.notices.iter().find(|said| said.sentence.contains("QuorumLost"));
            assert_eq!(alarm, None, "slow nodes are not lost: {latency:?}");
        }
    }
    assert!(late.is_empty(), "{} are late: {late:?}", late.len());
}

/// The master's process ends, and this is what answers at its address afterwards.
fn end_master(desk: &mut Desk, then: Server) {
    desk.servers.extend([(MASTER, then), (REPLICA, replica(down())), (OTHER, replica(down()))]);
    desk.handle(Event::Ended { addr: addr(MASTER) });
}

#[test]
fn a_crashed_master_is_replaced() {
    is_replaced_at_any_latency(Death::Refusing, 0, |desk| end_master(desk, Server::Refuses));
}

#[test]
fn a_hung_master_is_replaced() {
    is_replaced_at_any_latency(Death::Hung, 4_000, |desk| {
        desk.servers.insert(MASTER, Server::Silent);
    });
}

#[test]
fn a_master_that_loads_for_too_long_is_replaced() {
    is_replaced_at_any_latency(Death::Loading, 4_000, |desk| end_master(desk, Server::Loads));
}

#[test]
fn a_master_that_restarted_empty_is_replaced() {
    is_replaced_at_any_latency(Death::Emptied, 0, |desk| {
        desk.emptied = true;
        end_master(desk, master(&[]));
    });
}

#[test]
fn a_failover_on_request_waits_for_distant_replicas() {
    for (replicas, counts_keys) in [(45, true), (160, true), (210, true), (300, true), (300, false)]
    {
        let latency = Latency { master: 1, replicas, nodes: 1, varies: false };
        let mut far = FarDesk::new(latency, Death::Refusing);
        assert!(!far.promotes_within(5_000), "the master is healthy");
        far.desk.counts_keys = counts_keys;
        let request =
            Request::Failover { group: group(), to: None, force: true, dry_run: false, by: None };
        far.desk.handle(Event::Request { id: 2, request });
        assert!(far.promotes_within(1_000), "{latency:?}: {:?}", far.desk.answers);
    }
}

#[test]
fn a_switchover_that_leaves_no_time_for_a_command_is_refused() {
    let timeout = Duration::from_millis(900);
    let policy = Policy { command_timeout: timeout, ..Policy::default() };
    let mut desk = Desk::with(policy, Flavor::Redis, &[]);
    let request =
        Request::Switchover { group: group(), to: None, timeout, dry_run: false, by: None };
    desk.handle(Event::Request { id: 2, request });
    desk.pass(5);
    let Some(Answer::Refused { message, .. }) = desk.answers.last() else { panic!("it began") };
    assert!(message.contains("command_timeout_ms"), "{message}");
}

#[test]
fn a_follower_gives_the_record_time_to_explain_a_new_role() {
    let follows_replica = Server::Is(Role::Replica { master: addr(REPLICA), link: up() });
    let changes = [
        (REPLICA, master(&[]), "TwoMasters"),
        (MASTER, follows_replica.clone(), "MasterBecameReplica"),
        (OTHER, follows_replica, "ReplicaOfWrongMaster"),
    ];
    for (port, server, diagnosis) in changes {
        let mut desk = Desk::new();
        desk.handle(Event::Leadership(Leadership::Follower { leader: node("b") }));
        desk.servers.insert(port, server);
        desk.handle(Event::Ended { addr: addr(port) });
        desk.pass(900);
        assert_eq!(desk.diagnosis(), "Healthy", "the leader may have begun a switchover");
        desk.pass(200);
        assert_eq!(desk.diagnosis(), diagnosis);
    }
}

#[test]
fn a_single_late_vote_against_a_hung_master_is_asked_for_again() {
    let mut desk = Desk::new();
    desk.servers.insert(MASTER, Server::Silent);
    desk.pass(2_000);
    desk.handle(Event::Accepted { addr: addr(MASTER) });
    desk.pass(1_000);
    desk.testify("b", 1, desk.now, None);
    let asked_at = desk.now;
    desk.pass(600);
    for port in [REPLICA, OTHER] {
        desk.servers.insert(port, replica(down()));
    }
    desk.pass(100);
    desk.testify("b", 1, asked_at, Some(Death::Hung));
    desk.pass(200);
    assert_eq!(desk.epoch(), 0, "the master may have come back since");
    desk.testify("b", 1, desk.now, Some(Death::Hung));
    desk.pass(200);
    assert_eq!(desk.promotions(), [REPLICA]);
}
