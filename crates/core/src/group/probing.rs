//! Sends the probes of a group, and decides which answers are worth a new decision. [`crate::schedule`] says when probes are due.

use std::time::Duration;

use super::{Context, Diagnosis, Group};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::{ProbeSeq, Probed};
use crate::record::Known;
use crate::time::Time;
use crate::watch::Watch;

/// For this long after an event, even an unchanged answer causes a new decision. After that, unchanged answers cause one
/// decision per period.
const OLD_NEWS_PERIOD: Duration = Duration::from_secs(1);

/// What decides whether probes are sent, and whether an unchanged answer causes a decision.
#[derive(Debug)]
pub(super) struct Probing {
    /// Whether the instances are asked yet: in a fleet that begins with many groups, each waits for its turn.
    is_asking: bool,
    /// The time of the last event that brought new information.
    news_at: Time,
    decided_at: Time,
}

impl Probing {
    pub(super) fn new(now: Time) -> Self {
        Self { is_asking: false, news_at: now, decided_at: now }
    }

    pub(super) fn note_news(&mut self, now: Time) {
        self.news_at = now;
    }

    pub(super) fn note_decision(&mut self, now: Time) {
        self.decided_at = now;
    }
}

impl Group {
    /// Starts probing the instances of the group.
    pub(crate) fn begin_asking(&mut self, ctx: &Context<'_>) {
        self.probing.is_asking = true;
        self.handle_timeout(ctx);
    }

    /// Whether each instance answered at least once, or is known not to answer.
    pub(crate) fn is_known(&self) -> bool {
        let known = |watch: &Watch| watch.last_reply().or(watch.trouble_since()).is_some();
        self.watches.values().all(known)
    }

    /// When the next probe is due, or the next deadline for a silent instance expires.
    pub(super) fn probe_timeout(&self) -> Option<Time> {
        let watches = self.watches.values().filter(|_| self.probing.is_asking);
        watches.map(|watch| watch.timeout(&self.policy)).min()
    }

    pub(super) fn send_due_probes(&mut self, ctx: &Context<'_>) {
        if !self.probing.is_asking {
            return;
        }
        let pause = ctx.rush_pause(&self.policy);
        for (addr, watch) in &mut self.watches {
            watch.put_off(pause);
            if let Some((seq, fresh)) = watch.due(ctx.now, &self.policy) {
                self.output.push(Action::Probe {
                    group: self.name.clone(),
                    addr: addr.clone(),
                    seq,
                    fresh,
                });
            }
        }
    }

    /// Whether every replica has a working link to a known server. Otherwise the diagnosis can change with time alone.
    fn links_up(&self) -> bool {
        let known = |of: &Addr| *of == self.record.master || self.record.called(of).is_some();
        self.watches.values().filter_map(Watch::facts).all(|facts| match facts.follows() {
            Some(of) => facts.link_up() && known(of),
            None => true,
        })
    }

    /// A probe ended.
    pub fn probed(&mut self, ctx: &Context<'_>, addr: &Addr, seq: ProbeSeq, outcome: Probed) {
        let socket =
            if let Probed::Replied { socket, .. } = &outcome { socket.clone() } else { None };
        let Some(watch) = self.watches.get_mut(addr) else { return };
        let before = (watch.shown_state(), watch.since());
        watch.share_looks(ctx.crowd, &self.policy);
        let refused = matches!(outcome, Probed::Refused);
        let mut changed = watch.probed(ctx.now, seq, outcome, &self.policy);
        changed |= watch.update(ctx.now, &self.policy);
        if *addr != self.record.master {
            watch.hurry_loading(ctx.now, &self.policy);
        }
        if refused {
            // The leader has to see soon when an old master returns.
            let leads = ctx.leads();
            let rush = if leads { Duration::ZERO } else { ctx.rush_pause(&self.policy) };
            watch.make_room(ctx.now, ctx.crowd, rush, &self.policy);
        }
        let awaited = watch.take_awaited();

        if (watch.shown_state(), watch.since()) != before {
            self.announce_state(ctx.now, addr, before);
        }
        if self.policy.max_lag_bytes > 0 {
            self.watches.note_lag(&self.record.master, addr);
        }
        self.note_stray(addr);
        if let Some(socket) = socket.filter(|socket| **socket != *addr) {
            changed |= self.learn_socket(ctx, addr, &socket);
        }
        if changed || awaited {
            self.output.note_news(changed);
            self.react(ctx);
        } else if !self.is_quiet(addr) && !self.is_old_news(ctx.now, refused) {
            self.step(ctx);
        }
    }

    /// A fresh connection to an instance was accepted.
    pub fn accepted(&mut self, ctx: &Context<'_>, addr: &Addr) {
        let Some(watch) = self.watches.get_mut(addr) else { return };
        let mut changed = watch.accepted(ctx.now, &self.policy);
        // An instance that was down because it refused connections is no longer down.
        let before = (watch.shown_state(), watch.since());
        changed |= watch.update(ctx.now, &self.policy);
        self.announce_state(ctx.now, addr, before);
        if changed {
            self.output.note_news(true);
            self.react(ctx);
        }
    }

    /// The connection to an instance ended.
    pub fn ended(&mut self, ctx: &Context<'_>, addr: &Addr) {
        let Some(watch) = self.watches.get_mut(addr) else { return };
        watch.ended(ctx.now);
        let may_wait = ctx.rushes && !ctx.leads();
        if *addr == self.record.master && !may_wait {
            // Whatever the cause, the next decision will need fresh facts from the replicas.
            self.ask_replicas(ctx.now, ctx.now);
        }
        self.handle_timeout(ctx);
    }

    /// Whether an unchanged answer needs no decision, because one was made recently. Shortly after an event, a decision may
    /// be waiting for the same facts with a newer timestamp. It never waits for another refusal.
    fn is_old_news(&self, now: Time, refused: bool) -> bool {
        let work = self.lead.work();
        if !work.is_idle() && work.doubt().is_none() {
            return false;
        }
        // Only the time for which the link has been up shows that a copy has ended.
        let stands = work.is_idle()
            && now.since(self.probing.news_at) >= OLD_NEWS_PERIOD
            && self.record.instances.values().all(|known| known.copy.is_none());
        (refused || stands) && now.since(self.probing.decided_at) < OLD_NEWS_PERIOD
    }

    /// Whether an unchanged answer from this instance cannot affect any decision.
    fn is_quiet(&self, addr: &Addr) -> bool {
        let abandoned = |known: &Known| known.abandoned.is_some();
        self.is_calm() && !self.record.instances.get(addr).is_some_and(abandoned)
    }

    fn is_calm(&self) -> bool {
        self.conclusion.diagnosis() == Diagnosis::Healthy
            && self.is_idle()
            && !self.reign.names_stranger()
            && self.reign.restarted().is_none()
            && !self.lead.request.is_open()
            && self.manners().finds_common
            && self.links_up()
    }
}
