//! The invariants, one per file. The checks see every event and the true state, but none of the core's own state.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::node::Token;
use failover_core::policy::Policy;
use failover_core::record::{Change, GroupEntry};
use failover_core::time::Time;

use crate::clients::ClientWrites;
use crate::model_redis::Server;
use crate::names::{Naming, fixed_server, server_by_name};
use crate::stranger::Stranger;

pub(crate) mod best_promoted;
pub(crate) mod bounded_state;
pub(crate) mod bounded_work;
pub(crate) mod current_term;
pub(crate) mod decided_first;
pub(crate) mod enough_memory;
pub(crate) mod fenced_out;
pub(crate) mod hands_off;
pub(crate) mod kept_names;
pub(crate) mod kept_writes;
pub(crate) mod last_copy;
pub(crate) mod liveness;
pub(crate) mod no_false_alarm;
pub(crate) mod one_master;
pub(crate) mod one_promotion;
pub(crate) mod others_untouched;
pub(crate) mod quorum;
mod reachability;
pub(crate) mod true_copies;
pub(crate) mod true_master;

pub(crate) use reachability::Reachability;

/// The names and descriptions of all invariants.
pub const ALL: [(&str, &str); 20] = [
    ("one-promotion", "each epoch is used once, and at most one replica is promoted in it"),
    ("quorum", "an automatic promotion requires that a majority recently reported the master down"),
    ("current-term", "no command is decided or written after its leader's term has ended"),
    ("decided-first", "every command belongs to a decision that was committed before it was sent"),
    ("others-untouched", "a server outside the group is never changed, regardless of its address"),
    ("hands-off", "a group that is halted or paused is not touched"),
    (
        "best-promoted",
        "the promoted replica was eligible, and no eligible replica had more acknowledged writes",
    ),
    (
        "enough-memory",
        "a server with too little memory replaces no healthy master, and a dead one only if no other is as good",
    ),
    ("no-false-alarm", "a healthy or briefly silent master is not replaced automatically"),
    ("kept-names", "a server that is known by its host name stays in the group under that name"),
    ("kept-writes", "only faults and operators lose acknowledged writes; a switchover never does"),
    (
        "last-copy",
        "no server is pointed at a dead master, and the last copy is not pointed at an emptied master",
    ),
    (
        "true-master",
        "a newly recorded master really is a master, and a failover that fails half-way halts the group",
    ),
    ("one-master", "a second master is demoted soon while the recorded one serves"),
    (
        "fenced-out",
        "with fencing, a replaced master acknowledges no write after the bound, and a healthy one accepts writes",
    ),
    (
        "bounded-work",
        "no probe storm, no repair loop, no flood in the log, no timer that is always due",
    ),
    ("bounded-state", "stored lists, histories and actions per event stay within their limits"),
    ("true-copies", "in the end every replica has what its master has, in the same order"),
    ("replayed", "replaying the journal of a node gives the same actions"),
    (
        "liveness",
        "after the last fault there is one master, all follow it, and the group is healthy or halted",
    ),
];

/// An invariant that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its name.
    pub invariant: &'static str,
    /// When, in seconds since the start of the run.
    pub at: String,
    /// The description of the violation.
    pub sentence: String,
}

/// Something that happened.
#[derive(Debug)]
pub(crate) enum Observation<'a> {
    /// The core held an election and asked the hooks about its winner.
    Vetted { node: usize, candidate: &'a Addr },
    /// A core proposed something.
    Proposed { changes: &'a [Change] },
    /// The broker committed a change. `Truth` holds the entry after the change.
    Committed { before: Option<&'a GroupEntry> },
    /// The leader's core requested a command.
    Commanded { node: usize, addr: &'a Addr, command: &'a Command, token: Token },
    /// A command passed the lease check and is written to a server.
    Sent { node: usize, addr: &'a Addr, command: &'a Command, token: Token },
    /// A node was asked for its view. `dead` is the recorded master, if the node sees it down.
    Testified { node: usize, dead: Option<&'a Addr> },
    /// The answer of this node reached the node that had asked for its vote.
    TestimonyArrived { node: usize, took: Duration },
    /// A server acknowledged a write.
    Acknowledged { server: usize },
    /// The number of actions that the core emitted after one event.
    Emitted { actions: usize },
    /// A server became a master by a command.
    Promoted { server: usize, epoch: u64, synced: bool },
}

/// The true state of the world.
#[derive(Debug)]
pub(crate) struct Truth<'a> {
    pub(crate) now: Time,
    pub(crate) servers: &'a [Server],
    /// The unrelated servers that have the addresses of dead servers.
    pub(crate) strangers: &'a [Option<Stranger>],
    pub(crate) addrs: &'a [Addr],
    pub(crate) naming: Option<Naming>,
    /// Whether the group was registered by a name that moves to each new master.
    pub(crate) has_script: bool,
    pub(crate) entry: Option<&'a GroupEntry>,
    /// The recorded master.
    pub(crate) recorded: Option<usize>,
    /// The recorded master has so much less data than another server that it must have restarted without its data.
    pub(crate) has_master_lost_data: bool,
    pub(crate) written: &'a ClientWrites,
    pub(crate) token: Token,
    /// How many entries the group's history has.
    pub(crate) history: usize,
    pub(crate) reachability: &'a Reachability,
    /// For each server: whether its last role change was manual.
    pub(crate) changed_by_hand: &'a [bool],
    /// For each server: whether an operator asked to forget it.
    pub(crate) forgotten: &'a [bool],
    /// How much longer than usual the hooks need before a failover.
    pub(crate) hook_delay: Duration,
}

impl Truth<'_> {
    /// Whether a master that restarted may be left to an operator: an unrelated server at the address of an old master could
    /// be that master, with the data that the restart lost.
    pub(crate) fn may_be_held(&self, master: usize) -> bool {
        self.strangers.iter().any(Option::is_some) && self.servers[master].life() > 0
    }

    /// Whether a server has been silent for long enough to count as dead, by the fastest possible
    /// clock.
    pub(crate) fn counts_as_dead(&self, server: usize) -> bool {
        self.reachability.lost_for(server, self.now) > self.reachability.dead_after
    }

    /// Whether all nodes reach a server at the moment.
    pub(crate) fn is_reached_by_all(&self, server: usize) -> bool {
        self.reachability.reached_by_all_for(server, self.now).is_some()
    }

    pub(crate) fn index(&self, addr: &Addr) -> Option<usize> {
        self.addrs
            .iter()
            .position(|known| known == addr)
            .or_else(|| if self.has_script { fixed_server(addr) } else { server_by_name(addr) })
    }

    /// Whether a server was removed from the group on request.
    pub(crate) fn is_forgotten(&self, server: usize) -> bool {
        self.forgotten[server] && !self.is_in_record(server)
    }

    /// Whether the record names the address of a server.
    pub(crate) fn is_in_record(&self, server: usize) -> bool {
        self.entry.is_some_and(|entry| entry.instances.contains_key(&self.addrs[server]))
    }

    /// Whether a LedisDB master once lost its data unseen by some node. The program is not at fault for the consequences,
    /// because nothing distinguishes the new process from the previous one.
    pub(crate) fn has_undetected_loss(&self) -> bool {
        self.servers[0].is_ledisdb() && self.reachability.missed_loss()
    }

    /// Whether a master has lost data. Either it has so much less than another server that it must have restarted empty, or
    /// it loaded its last save while another server is further in the same history or has more data of another history. Only
    /// writes up to `before` count, because the nodes learn of newer writes later.
    pub(crate) fn had_lost_its_data(&self, master: usize, before: Time) -> bool {
        let went_back = self.servers[master].restored_position().is_some_and(|(replid, offset)| {
            self.servers.iter().any(|other| other.replid() == replid && other.offset() > offset)
        });
        // Nothing shows the nodes whether an undated dump is complete.
        let is = &self.servers[master];
        if went_back || is.has_undated_dump() && before < is.started_at() + UNDATED_DOUBT_MAX {
            return true;
        }
        // Without a run id, only the offset shows how much a master had, and nothing explains why it has less.
        if is.is_ledisdb() && is.life() > 0 {
            return self.servers.iter().any(|other| other.offset() > is.offset());
        }
        let held = |server: &Server| server.data().len();
        let most = self.servers.iter().map(held).max().unwrap_or_default();
        let master = &self.servers[master];
        // The data is sorted by arrival. Usually nothing arrived after `before`.
        let data = master.data();
        let held = match data.last() {
            Some(last) if last.at > before => data.partition_point(|kept| kept.at <= before),
            Some(_) | None => data.len(),
        };
        let went_back = master.restored_position().is_some();
        held < if went_back { most } else { most.div_ceil(2) }
    }
}

/// How long after its start a master may be replaced for an undated dump. A node may see it up to `max_link_down` late.
const UNDATED_DOUBT_MAX: Duration = Duration::from_secs(35);

/// `Ok`, or the name of the violated invariant and the reason.
pub(crate) type CheckResult = Result<(), (&'static str, String)>;

/// The invariants that are checked at every step.
#[derive(Debug)]
pub(crate) struct Invariants {
    one_promotion: one_promotion::OnePromotion,
    quorum: quorum::Quorum,
    best_promoted: best_promoted::BestPromoted,
    no_false_alarm: no_false_alarm::NoFalseAlarm,
    kept_writes: kept_writes::KeptWrites,
    true_master: true_master::TrueMaster,
    one_master: one_master::OneMaster,
    fenced_out: fenced_out::FencedOut,
    bounded_work: bounded_work::BoundedWork,
}

impl Invariants {
    pub(crate) fn new(started: Time, policy: &Policy, nodes: usize) -> Self {
        Self {
            one_promotion: one_promotion::OnePromotion::default(),
            quorum: quorum::Quorum::new(nodes),
            best_promoted: best_promoted::BestPromoted::new(policy.clone()),
            no_false_alarm: no_false_alarm::NoFalseAlarm::new(policy.clone()),
            kept_writes: kept_writes::KeptWrites::default(),
            true_master: true_master::TrueMaster::new(policy.clone()),
            one_master: one_master::OneMaster::default(),
            fenced_out: fenced_out::FencedOut::new(policy, crate::SERVERS),
            bounded_work: bounded_work::BoundedWork::new(started, nodes),
        }
    }

    /// Checks all invariants, and returns the first violation.
    pub(crate) fn observe(&mut self, seen: &Observation<'_>, truth: &Truth<'_>) -> CheckResult {
        let named = |name: &'static str| move |sentence| (name, sentence);
        self.one_promotion.observe(seen, truth).map_err(named("one-promotion"))?;
        current_term::observe(seen, truth).map_err(named("current-term"))?;
        self.quorum.observe(seen, truth).map_err(named("quorum"))?;
        kept_names::observe(seen, truth).map_err(named("kept-names"))?;
        hands_off::observe(seen, truth).map_err(named("hands-off"))?;
        // Without announced names, the nodes cannot know that a name is outdated.
        let is_each_one_server = truth.naming != Some(Naming::Listed) || truth.has_script;
        // The old master is unwatched while the nodes cannot tell whether its name has moved.
        let are_all_watched = is_each_one_server && !truth.has_script;
        if is_each_one_server {
            others_untouched::observe(seen, truth).map_err(named("others-untouched"))?;
            decided_first::observe(seen, truth).map_err(named("decided-first"))?;
            if are_all_watched {
                self.best_promoted.observe(seen, truth).map_err(named("best-promoted"))?;
            }
            enough_memory::observe(seen, truth).map_err(named("enough-memory"))?;
            self.no_false_alarm.observe(seen, truth).map_err(named("no-false-alarm"))?;
            self.true_master.observe(seen, truth).map_err(named("true-master"))?;
            last_copy::observe(seen, truth).map_err(named("last-copy"))?;
        }
        if are_all_watched {
            self.one_master.observe(seen, truth).map_err(named("one-master"))?;
            self.fenced_out.observe(seen, truth).map_err(named("fenced-out"))?;
        }
        self.kept_writes.observe(seen, truth).map_err(named("kept-writes"))?;
        bounded_state::observe(seen, truth).map_err(named("bounded-state"))?;
        self.bounded_work.observe(seen, truth).map_err(named("bounded-work"))
    }

    /// A node probes a server. That changes no state, so the other invariants are checked after the node's last action.
    pub(crate) fn observe_probe(&mut self, now: Time, node: usize, server: usize) -> CheckResult {
        self.bounded_work
            .observe_probe(now, node, server)
            .map_err(|sentence| ("bounded-work", sentence))
    }

    /// A node logs a line.
    pub(crate) fn observe_notice(&mut self, now: Time, node: usize) -> CheckResult {
        self.bounded_work.observe_notice(now, node).map_err(|sentence| ("bounded-work", sentence))
    }

    /// A fault happens, or an operator acts.
    pub(crate) fn note_disturbance(&mut self, now: Time) {
        self.bounded_work.note_disturbance(now);
    }

    /// Whether the operator's rules forbid every successor of the recorded master.
    pub(crate) fn forbids_all(&self, entry: &GroupEntry, addrs: &[Addr]) -> bool {
        self.best_promoted.forbids_all(entry, addrs)
    }

    /// A server begins a copy. For its first one a master begins a new history, and may die before anything else happens.
    pub(crate) fn note_copy(&mut self, truth: &Truth<'_>) {
        self.best_promoted.note_histories(truth);
    }

    /// Runs the checks that are due at the end of a run.
    pub(crate) fn finish(&mut self, truth: &Truth<'_>) -> CheckResult {
        self.kept_writes.check(truth).map_err(|sentence| ("kept-writes", sentence))?;
        true_copies::check(truth).map_err(|sentence| ("true-copies", sentence))
    }
}
