//! Sends the probes of a group, and decides which answers are worth a new decision. [`crate::schedule`] says when probes are due.

use std::time::Duration;

use super::{Context, Diagnosis, Group, notices};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::{ProbeSeq, Probed};
use crate::instance::Facts;
use crate::knowledge::Knowledge;
use crate::procedures::learn::learn_socket;
use crate::time::Time;
use crate::view::State;
use crate::watch::Watch;

/// For this long after an event, even an unchanged answer causes a new decision. After that, unchanged answers cause one
/// decision per period.
const OLD_NEWS_PERIOD: Duration = Duration::from_secs(1);

/// What decides whether probes are sent, and whether an unchanged answer causes a decision.
#[derive(Debug)]
pub(super) struct Probing {
    /// Whether the instances are asked yet: in a fleet that begins with many groups, each waits for its turn.
    is_started: bool,
    /// The time of the last event that brought new information.
    news_at: Time,
    decided_at: Time,
}

impl Probing {
    pub(super) fn new(now: Time) -> Self {
        Self { is_started: false, news_at: now, decided_at: now }
    }

    pub(super) fn note_event(&mut self, now: Time) {
        self.news_at = now;
    }

    pub(super) fn note_decision(&mut self, now: Time) {
        self.decided_at = now;
    }
}

impl Group {
    /// Starts probing the instances of the group.
    pub(crate) fn start_probing(&mut self, ctx: &Context<'_>) {
        self.probing.is_started = true;
        self.handle_timeout(ctx);
    }

    /// Whether each instance answered at least once, or is known not to answer.
    pub(crate) fn has_probed_all(&self) -> bool {
        !self.knowledge.watches.values().any(Watch::is_unheard)
    }

    /// How many instances are failing as seen from this node, or are loading their data after a restart.
    pub(crate) fn trouble_count(&self) -> usize {
        self.knowledge.watches.values().filter(|watch| watch.lost_since().is_some()).count()
    }

    /// Time passed. Spurious calls are harmless.
    pub fn handle_timeout(&mut self, ctx: &Context<'_>) {
        let Knowledge { watches, policy, .. } = &mut self.knowledge;
        let (mut changed, mut turned) = (false, Vec::new());
        for (addr, watch) in
            watches.iter_mut().filter(|(_, watch)| watch.timeout(policy) <= ctx.now)
        {
            let before = (watch.shown_state(), watch.since());
            watch.share_probes(ctx.crowd, policy);
            changed |= watch.update(ctx.now, policy);
            if watch.shown_state() != before.0 {
                turned.push((addr.clone(), before));
            }
        }
        for (addr, before) in turned {
            self.announce_state(ctx, &addr, before);
        }
        self.orders.mark_view_changed(changed);
        if changed {
            self.react(ctx);
        } else if self.work_timeout().is_some_and(|at| at <= ctx.now) {
            self.step(ctx);
        }
        self.send_due_probes(ctx);
    }

    /// When the next probe is due, or the next deadline for a silent instance expires.
    pub(super) fn probe_timeout(&self) -> Option<Time> {
        let watches = self.knowledge.watches.values().filter(|_| self.probing.is_started);
        watches.map(|watch| watch.timeout(&self.knowledge.policy)).min()
    }

    pub(super) fn send_due_probes(&mut self, ctx: &Context<'_>) {
        if !self.probing.is_started {
            return;
        }
        let Knowledge { name, watches, policy, .. } = &mut self.knowledge;
        let pause = ctx.rush_pause(policy);
        for (addr, watch) in watches.iter_mut() {
            watch.postpone_probe(pause);
            if let Some((seq, fresh)) = watch.due(ctx.now, policy) {
                self.orders.push(Action::Probe {
                    group: name.clone(),
                    addr: addr.clone(),
                    seq,
                    fresh,
                });
            }
        }
    }

    /// A probe ended.
    pub fn probed(&mut self, ctx: &Context<'_>, addr: &Addr, seq: ProbeSeq, outcome: Probed) {
        self.note_replicated(ctx, addr, &outcome);
        let Knowledge { watches, policy, record, .. } = &mut self.knowledge;
        let Some(watch) = watches.get_mut(addr) else { return };
        let socket =
            if let Probed::Replied { socket, .. } = &outcome { socket.clone() } else { None };
        let before = (watch.shown_state(), watch.since());
        watch.share_probes(ctx.crowd, policy);
        let refused = matches!(outcome, Probed::Refused);
        let was_read = matches!(outcome, Probed::Replied { facts: Some(_), .. });
        let mut changed = watch.probed(ctx.now, seq, outcome, policy);
        changed |= watch.update(ctx.now, policy);
        watch.hurry_loading(ctx.now, policy);
        if refused {
            // The leader has to see soon when an old master returns.
            let rush = if ctx.leads() { Duration::ZERO } else { ctx.rush_pause(policy) };
            watch.delay_after_refusal(ctx.now, ctx.crowd, rush, policy);
        }
        let (awaited, has_turned) = (watch.take_awaited(), watch.shown_state() != before.0);
        if was_read {
            watches.note_lag(&record.master, addr);
        }
        if changed {
            watches.note_previous_offset(&record.master);
        }
        if has_turned {
            self.announce_state(ctx, addr, before);
        }
        // On every node, because there may be no leader to repair it.
        if self.knowledge.see(ctx).diverges(addr) {
            self.knowledge.members.note_diverged(addr);
        }
        if let Some(socket) = socket.filter(|socket| **socket != *addr && self.is_idle()) {
            changed |= self.run(ctx, |_, plan| learn_socket(plan, addr, &socket)) == Some(true);
        }
        if changed || awaited {
            self.orders.mark_view_changed(changed);
            self.react(ctx);
        } else if !self.is_quiet(ctx, addr) && !self.is_old_news(ctx.now, refused) {
            self.step(ctx);
        }
    }

    /// A master without a run id may have restarted. Its replicas show which writes it had after its last check.
    fn note_replicated(&mut self, ctx: &Context<'_>, addr: &Addr, outcome: &Probed) {
        if let Probed::Replied { facts: Some(facts), .. } = outcome
            && !facts.has_run_id()
            && *addr == self.knowledge.record.master
            && let Some(offset) = self.knowledge.see(ctx).replicated_by(facts.asked_at)
            && let Some(master) = self.knowledge.watches.get_mut(addr)
        {
            master.note_replicated(offset);
        }
    }

    /// A fresh connection to an instance was accepted.
    pub fn accepted(&mut self, ctx: &Context<'_>, addr: &Addr) {
        let Knowledge { watches, policy, .. } = &mut self.knowledge;
        let Some(watch) = watches.get_mut(addr) else { return };
        let mut changed = watch.accepted(ctx.now, policy);
        // An instance that was down because it refused connections is no longer down.
        let before = (watch.shown_state(), watch.since());
        changed |= watch.update(ctx.now, policy);
        self.announce_state(ctx, addr, before);
        if changed {
            self.orders.mark_view_changed(true);
            self.react(ctx);
        }
    }

    /// The connection to an instance ended.
    pub fn ended(&mut self, ctx: &Context<'_>, addr: &Addr) {
        let Knowledge { watches, record, .. } = &mut self.knowledge;
        let Some(watch) = watches.get_mut(addr) else { return };
        watch.ended(ctx.now);
        if *addr == record.master && (ctx.leads() || !ctx.rushes) {
            // Whatever the cause, the next decision will need fresh facts from the replicas.
            for (_, replica) in watches.iter_mut().filter(|(other, _)| *other != addr) {
                replica.ask(ctx.now, ctx.now);
            }
        }
        self.handle_timeout(ctx);
    }

    fn announce_state(&mut self, ctx: &Context<'_>, addr: &Addr, before: (State, Time)) {
        let see = self.knowledge.see(ctx);
        self.orders.announce(&see, notices::of_state(&see, addr, before));
    }

    /// Whether an unchanged answer needs no decision, because one was made recently. Shortly after an event, a decision may
    /// be waiting for the same facts with a newer timestamp. It never waits for another refusal.
    fn is_old_news(&self, now: Time, refused: bool) -> bool {
        let is_idle = self.lead.has_nothing_in_flight(&self.orders);
        // Only the time for which the link has been up shows that a copy has ended.
        let stands = is_idle
            && now.since(self.probing.news_at) >= OLD_NEWS_PERIOD
            && self.entry().instances.values().all(|known| known.copy.is_none());
        let is_refusal = refused && (is_idle || self.lead.failover.is_doubting());
        (is_refusal || stands) && now.since(self.probing.decided_at) < OLD_NEWS_PERIOD
    }

    /// Whether an unchanged answer from this instance cannot affect any decision.
    fn is_quiet(&self, ctx: &Context<'_>, addr: &Addr) -> bool {
        let Knowledge { record, watches, reign, conclusion, .. } = &self.knowledge;
        // Without a working link to a known server the diagnosis can change with time alone. A name that the replicas use
        // for the master holds only while the master lists them.
        let is_listed = |addr| {
            self.knowledge.master_facts().is_some_and(|master| record.is_listed_by(master, addr))
        };
        let is_settled = |addr, facts: &Facts| {
            facts.follows().is_none_or(|of| {
                let is_named = || record.instance_called(of).is_some() && is_listed(addr);
                facts.link_up()
                    && !facts.has_silent_link()
                    && !self.knowledge.may_be_misled(facts)
                    && (record.instance_of(of).is_some() || is_named())
            })
        };
        conclusion.diagnosis() == Diagnosis::Healthy
            && self.is_idle()
            && !self.lead.learning.is_waiting()
            && self.rivals(ctx.owners).next().is_none()
            && !self.lead.request.is_open()
            && reign.restarted().is_none()
            && self.knowledge.manners().finds_common
            && watches
                .iter()
                .all(|(addr, watch)| watch.facts().is_none_or(|facts| is_settled(addr, facts)))
            && record.instances.get(addr).is_none_or(|known| known.abandoned.is_none())
    }
}
