//! When another node should lead, because it reaches servers that this one does not.
//!
//! A leader replaces a dead master through other nodes, but most repairs need its own connection. So followers hint it while
//! they see a fault, it asks them, and it gives way if they could repair what it cannot.

use std::time::Duration;

use super::{Context, Group};
use crate::action::Action;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::term::PeerReport;
use crate::knowledge::{Knowledge, See};
use crate::limits::DENSE_INSTANCES_MAX;
use crate::node::{Leadership, NodeId};
use crate::record::{Revision, Status};
use crate::time::Time;
use crate::view::How;
use crate::watch::{Death, Watch};

/// How long a leader may lack connections while many instances are in trouble. Each of them takes a second one, on every node.
const CROWDED_SHORTAGE_MAX: Duration = Duration::from_secs(15);

/// How long the leader tries to end a fault through other nodes.
const FAULT_PATIENCE: Duration = Duration::from_secs(2);

/// The pause before each hint. It grows with the age of the fault, because some are only reported and last for months.
const HINT_PAUSE_MIN: Duration = Duration::from_secs(3);
const HINT_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A fault on which the leader has not acted.
#[derive(Debug, Default)]
pub(super) struct Unrepaired {
    /// On a follower: since when it sees one, and when it hints the leader next.
    seen: Option<(Time, Time)>,
    /// On the leader: the revision during which other nodes reported one that is out of its reach, and since when.
    reported: Option<(Revision, Time)>,
    /// On the leader: when the last hint came.
    hinted_at: Option<Time>,
}

impl Unrepaired {
    pub(super) fn note_hint(&mut self, now: Time) {
        self.hinted_at = Some(now);
    }
}

impl Group {
    /// Whether this leader cannot probe an instance, and the other voters could replace a master without it.
    pub(crate) fn should_give_way(&self, ctx: &Context<'_>, addr: &Addr) -> bool {
        let Knowledge { policy, watches, .. } = &self.knowledge;
        let patience = match ctx.crowd > DENSE_INSTANCES_MAX {
            true => CROWDED_SHORTAGE_MAX,
            false => policy.corroboration_timeout,
        };
        // An address that never answered may be of a kind that no node can use.
        let is_lost = |watch: &Watch| {
            watch.last_reply().is_some() && watch.is_unprobed_since(ctx.now - patience)
        };
        let is_left = |node: &&NodeId| *node != ctx.me && !ctx.absent.contains(node);
        let (left, all) = (ctx.voters.iter().filter(is_left).count(), ctx.voters.len());
        ctx.leads()
            && watches.get(addr).is_some_and(is_lost)
            && left * 2 > all
            && self.quorum(ctx.voters).is_some_and(|quorum| left >= quorum)
    }

    /// How many of these voters must see the master down; `None` if they are too few.
    pub(crate) fn quorum(&self, voters: &[NodeId]) -> Option<usize> {
        self.knowledge.policy.quorum_of(voters.len()).ok()
    }

    /// A follower hints the leader while it sees a fault.
    pub(super) fn report_fault(&mut self, ctx: &Context<'_>) {
        let Leadership::Follower { leader } = ctx.leadership else { return };
        let see = self.knowledge.see(ctx);
        let is_faulty =
            |addr| see.watches.current(addr).is_some_and(|facts| needs_repair(&see, addr, facts));
        if !see.watches.keys().any(is_faulty) {
            self.unrepaired.seen = None;
            return;
        }
        let (since, due) = self.unrepaired.seen.get_or_insert((ctx.now, ctx.now + HINT_PAUSE_MIN));
        if ctx.now >= *due {
            *due = ctx.now + (ctx.now.since(*since) / 10).clamp(HINT_PAUSE_MIN, HINT_PAUSE_MAX);
            self.orders.push(Action::Hint { leader: leader.clone(), group: see.name.clone() });
        }
        self.orders.wake_at(*due);
    }

    /// A leader that cannot log in to the master asks the other nodes for a while after a hint. It may find the master's new
    /// process later than they do.
    pub(super) fn ask_if_login_refused(&mut self, ctx: &Context<'_>) {
        let Some(at) = self.unrepaired.hinted_at.filter(|_| is_login_refused(&self.knowledge))
        else {
            return;
        };
        if self.misses_death(ctx) {
            // No more hints come, and this node may not be able to give way yet.
            self.run(ctx, |_, plan| plan.keep_asking_voters(at));
        } else if ctx.now < at + FAULT_PATIENCE {
            self.run(ctx, |_, plan| plan.ask_voters(at));
        }
    }

    /// Whether the master is dead for a majority, and counts as alive here because it refuses this node's login.
    pub(crate) fn misses_death(&self, ctx: &Context<'_>) -> bool {
        let see = self.knowledge.see(ctx);
        // This node sees a crash for itself, with its next connection.
        let death = |report: &PeerReport| {
            report.death_of(&see.record.master).filter(|death| *death != Death::Refusing)
        };
        see.record.status == Status::Active
            && is_login_refused(&see)
            && found_by_majority(&see, death).is_some()
    }

    /// Starts the wait for a fault that the other nodes have just reported.
    pub(super) fn note_unreached_fault(&mut self, ctx: &Context<'_>) {
        if self.reported_at().is_none() && needed_instance(&self.knowledge.see(ctx)).is_some() {
            self.unrepaired.reported = Some((self.revision(), ctx.now));
        }
    }

    /// An instance that this leader needs, and that only other nodes reach.
    pub(crate) fn missed_for_repair(&self, ctx: &Context<'_>) -> Option<Addr> {
        self.reported_at().filter(|at| ctx.now >= *at + FAULT_PATIENCE)?;
        needed_instance(&self.knowledge.see(ctx)).cloned()
    }

    /// Whether a new master is chosen, and not recorded yet.
    pub(crate) fn is_changing_master(&self) -> bool {
        self.lead.failover.is_vetting() || self.entry().awaits_new_master()
    }

    fn reported_at(&self) -> Option<Time> {
        let (revision, at) = self.unrepaired.reported?;
        (revision == self.revision()).then_some(at)
    }
}

/// What `find` finds in the reports of a majority of all voters. These nodes can elect a leader by themselves.
fn found_by_majority<T>(see: &See<'_>, find: impl Fn(&PeerReport) -> Option<T>) -> Option<T> {
    see.reports_on_master().filter_map(find).nth(see.ctx.voters.len() / 2)
}

fn is_login_refused(knowledge: &Knowledge) -> bool {
    knowledge.master().is_some_and(|master| master.how() == How::Auth)
}

/// An instance that this node misses for a repair.
fn needed_instance<'a>(see: &'a See<'_>) -> Option<&'a Addr> {
    found_by_majority(see, |report| needed_by_report(see, report))
}

/// The same by the report of one node, if that reaches the master and every instance that this one reaches.
fn needed_by_report<'a>(see: &'a See<'_>, report: &PeerReport) -> Option<&'a Addr> {
    let master = &see.record.master;
    // On another host, a loopback address may lead to another server.
    let read = |addr: &Addr| {
        report.facts(addr).filter(|facts| !addr.is_loopback() || see.record.shares_history(facts))
    };
    let mut required = see.watches.iter().filter(|(addr, watch)| watch.serves() || *addr == master);
    if report.death_of(master).is_some() || required.any(|(addr, _)| read(addr).is_none()) {
        return None;
    }
    let is_faulty = |addr: &&Addr| read(addr).is_some_and(|facts| needs_repair(see, addr, facts));
    let is_missed = |addr: &&Addr| see.watches.get(addr).is_some_and(Watch::is_out_of_reach);
    see.watches.keys().filter(is_faulty).flat_map(|addr| [addr, master]).find(is_missed)
}

/// Whether a leader that had read these facts itself would consider a repair now, of a server or of the record.
fn needs_repair(see: &See<'_>, addr: &Addr, facts: &Facts) -> bool {
    let is_free = see.record.status == Status::Active && see.record.saga.is_none();
    if !is_free || facts.asked_at < see.reign.since() {
        return false;
    }
    if *addr == see.record.master {
        return !see.record.confirmed
            || see.lists_new_replica(facts)
            || !facts.takes_writes()
            || see.is_stopped_by_fence(facts);
    }
    see.record.is_attached(addr)
        && !see.is_master_process(facts)
        && (!see.follows_recorded(addr, facts) || see.copy_state(addr).is_some())
}
