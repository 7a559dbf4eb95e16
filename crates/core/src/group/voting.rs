//! What the nodes tell each other about a master in trouble. `plan/votes.rs` counts it.

use std::time::Duration;

use super::{Context, Group};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::{Sight, Testimony};
use crate::instance::Facts;
use crate::knowledge::Knowledge;
use crate::node::{Leadership, NodeId, Token};
use crate::record::Known;
use crate::time::{Time, micros, whole_millis};
use crate::view::State;
use crate::watch::Watch;

/// How long a follower sees a second master before it hints the leader, and the pause between such hints. A leader that reaches
/// the server has found it by then, and can also tell how much was written to it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What this node has said under the present leadership. Each trouble of the master is known by its beginning.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    /// The trouble that it has announced: as leader to all nodes, so that they probe; as follower with a hint.
    announced: Option<Time>,
    /// Whether the master was down already at that announcement.
    announced_down: bool,
    /// The trouble for which it told the leader that the master is down.
    testified: Option<Time>,
    /// When it last told the leader of an old master that is a master again.
    reported_second_master: Time,
}

impl Group {
    /// Tells the others of a master in trouble. The leader asks everyone once per trouble, so that their silence is counted
    /// from about the same moment as its own. A follower hints the leader, once when it begins to suspect and once when it
    /// sees the master down: the leader, whose own silence may have ended earlier, then asks for its vote at once and not at
    /// the next turn.
    pub(super) fn share_suspicion(&mut self, ctx: &Context<'_>) {
        let Some(watch) = self.knowledge.master() else { return };
        let (since, is_down) = match watch.trouble_since().filter(|_| watch.away()) {
            Some(since) => (since, watch.state() == State::Down),
            // By the next turn the replicas may have copied it.
            None if self.knowledge.reign.is_emptied() => (watch.process_since(), true),
            None => return,
        };
        let is_new = self.suspicion.announced.replace(since) != Some(since);
        let was_down = !is_new && self.suspicion.announced_down;
        self.suspicion.announced_down = was_down || is_down;
        if let Leadership::Follower { leader } = ctx.leadership {
            if is_new || self.suspicion.announced_down != was_down {
                self.orders.push(Action::Hint {
                    leader: leader.clone(),
                    group: self.knowledge.name.clone(),
                });
            }
        } else if is_new {
            self.run(ctx, |_, plan| plan.ask_voters(since));
        }
    }

    /// A follower hints the leader as long as it sees an old master accept writes, because the leader may not reach that one.
    /// It counts the keys first: the leader changes no server without them.
    pub(super) fn report_second_master(&mut self, ctx: &Context<'_>) {
        let Leadership::Follower { leader } = ctx.leadership else { return };
        let Knowledge { name, record, watches, .. } = &mut self.knowledge;
        let last = &mut self.suspicion.reported_second_master;
        for (addr, watch) in watches.iter_mut() {
            let was_master = || record.instances.get(addr).is_some_and(Known::may_return_as_master);
            if *addr == record.master || !(watch.takes_writes() && was_master()) {
                continue;
            }
            let is_due = ctx.now >= watch.standing_since().max(*last) + REPORT_INTERVAL;
            if watch.keys_since(watch.answers_since()).is_none() {
                if watch.keys_asked().is_none() {
                    watch.ask_keys(ctx.now, ctx.now);
                }
            } else if is_due && record.saga.is_none() {
                *last = ctx.now;
                self.orders.push(Action::Hint { leader: leader.clone(), group: name.clone() });
            }
        }
    }

    /// A follower suspects the master, or sees another fault. Asks the master, and again every voter that did not see it down.
    pub fn hinted(&mut self, ctx: &Context<'_>) {
        let knowledge = &mut self.knowledge;
        // During a rush, skip probes whose result is already known.
        let is_known = knowledge.master().and_then(Watch::trouble_since).is_some()
            && knowledge.term.all_see_dead();
        if !ctx.leads() || ctx.rushes && is_known {
            return;
        }
        knowledge.watches.ask(&knowledge.record.master, ctx.now, ctx.now);
        // A question in flight may have been answered before the follower saw it; during a rush, wait for that answer.
        if !ctx.rushes {
            self.orders.voters.keep_only(&[]);
        }
        knowledge.term.outdate_denials();
        self.unrepaired.note_hint(ctx.now);
        self.run(ctx, |_, plan| {
            // While the master is in trouble, the failover asks them. A new group has no failover yet.
            let see = plan.see;
            if !see.record.confirmed && see.master().is_some_and(Watch::is_out_of_reach)
                || see.misses_replica() && see.master().is_some_and(Watch::serves)
            {
                plan.ask_voters(ctx.now);
            }
        });
        self.react(ctx);
    }

    /// What this node sees of the group, for the leader that asks. It probes again at once, so that the next question finds
    /// something newer.
    pub fn testify(&mut self, ctx: &Context<'_>) -> Testimony {
        let see = self.knowledge.see(ctx);
        // The leader compares the master with the instances that it does not reach itself by these key counts. One from before
        // a restart of the master, or before an absence of the instance, says nothing.
        let restarted_at = see.master().map_or(ctx.now, Watch::process_since);
        let sight = |(addr, watch): (&Addr, &Watch)| Sight {
            addr: addr.clone(),
            state: watch.state(),
            how: watch.how(),
            age_ms: whole_millis(ctx.now.since(watch.last_reply().unwrap_or(watch.since()))),
            facts: watch.current().map(|facts| {
                let since = restarted_at.max(watch.answers_since());
                let keys = facts.keys.or(watch.keys_now().and(watch.keys_since(since)));
                (Box::new(Facts { keys, ..facts.clone() }), micros(ctx.now.since(facts.asked_at)))
            }),
        };
        let (master, sights) = (see.record.master.clone(), see.watches.iter().map(sight).collect());
        let dead = see.sees_dead().map(|seen| seen.death);
        // If the state will be known shortly, the leader should then get a hint.
        self.suspicion.announced_down &= !see.master_needs_new_answer();
        // During a rush only the master is probed, for this node's vote. If the leader has that vote and asks again, it
        // cannot reach a replica.
        let trouble = see.master().and_then(Watch::trouble_since);
        let testified = trouble.filter(|_| dead.is_some());
        let asks_again = testified.is_some() && self.suspicion.testified == testified;
        self.suspicion.testified = testified;
        for (addr, watch) in self.knowledge.watches.iter_mut() {
            if !ctx.rushes || trouble.is_none() || asks_again || *addr == master {
                watch.ask(ctx.now, ctx.now);
            }
        }
        self.recount_master_for_leader(ctx);
        self.send_due_probes(ctx);
        Testimony { master, dead, sights }
    }

    /// A leader that does not reach the master has only this node's key count, and points no instance at a master that seems
    /// to have far fewer keys.
    fn recount_master_for_leader(&mut self, ctx: &Context<'_>) {
        let see = self.knowledge.see(ctx);
        let is_outdated = see.master().is_some_and(|master| {
            let is_old = master.keys_since(ctx.now - REPORT_INTERVAL).is_none();
            master.takes_writes() && master.keys_asked().is_none() && is_old
        });
        let has_to_follow = |(addr, watch): (&Addr, &Watch)| {
            watch.current().is_some_and(|facts| !see.follows_recorded(addr, facts))
        };
        if is_outdated && see.others().any(has_to_follow) {
            self.knowledge.watches.ask_keys(&self.knowledge.record.master, ctx.now, ctx.now);
        }
    }

    /// Another node answered this leader.
    pub fn testified(
        &mut self,
        ctx: &Context<'_>,
        node: NodeId,
        token: Token,
        asked_at: Time,
        testimony: Testimony,
    ) {
        let is_newer =
            self.knowledge.term.report(&node).is_none_or(|report| report.asked_at <= asked_at);
        if ctx.leadership.token() == Some(token) && ctx.voters.contains(&node) && is_newer {
            self.orders.voters.answered(&node, asked_at);
            self.orders.mark_view_changed(
                self.knowledge.term.note_report(ctx.now, node, asked_at, testimony),
            );
            self.react(ctx);
            self.note_unreached_fault(ctx);
        }
    }
}
