//! What operators see of a group.

use std::sync::Arc;

use super::{Context, Group};
use crate::addr::Addr;
use crate::instance::{Facts, Link, Role};
use crate::knowledge::See;
use crate::knowledge::elect::{Election, elect_successor};
use crate::record::{HistoryEntry, Kind, Rule, Status};
use crate::time::whole_millis;
use crate::view::{
    DiagnosisView, FencingView, GroupView, How, InstanceView, NodeView, Severity, State, StatusView,
};
use crate::watch::Watch;

impl Group {
    /// Whether anything other than ages changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        self.orders.take_view_changed()
    }

    /// The group as this node sees it, with its finished history (oldest first) from the record.
    pub fn view(&self, ctx: &Context<'_>, history: &[Arc<HistoryEntry>]) -> GroupView {
        let see = &self.knowledge.see(ctx);
        let (status, status_reason) = self.status();
        let running = self.orders.steps.added_to(&see.record).map(|saga| Arc::new(saga.history));
        let history: Vec<_> = running.into_iter().chain(history.iter().rev().cloned()).collect();
        let master = see.master().map(|watch| (&see.record.master, watch));
        GroupView {
            name: see.name.clone(),
            flavor: see.record.flavor,
            epoch: see.record.epoch,
            master: see.record.master.clone(),
            successor: see.record.confirmed.then(|| successor(see)).flatten(),
            severity: severity(see, status),
            status,
            status_reason,
            diagnosis: DiagnosisView {
                name: see.conclusion.diagnosis().name(),
                reason: see.reason(self.lead.failover.dissent()),
                since_at: see.conclusion.since(),
                not_acting_because: see.conclusion.idle_because().cloned(),
            },
            quorum: see.quorum().unwrap_or(see.policy.quorum),
            instances: master
                .into_iter()
                .chain(see.others())
                .map(|(addr, watch)| instance_view(see, addr, watch))
                .collect(),
            fencing: fencing_view(see),
            settings: see.record.settings,
            last_history_id: history.first().map(|entry| entry.id.clone()),
            history,
        }
    }

    fn status(&self) -> (StatusView, Option<String>) {
        let record = &self.knowledge.record;
        let open =
            record.saga.as_ref().map(|saga| (saga.history.kind, saga.history.reason.clone()));
        match (&record.status, open) {
            (Status::Halted { reason, .. }, _) => (StatusView::Halted, Some(reason.clone())),
            (Status::Paused { .. }, _) => (StatusView::Paused, record.describe_pause()),
            (_, Some((Kind::Failover | Kind::ManualFailover, why))) => {
                (StatusView::FailingOver, Some(why))
            }
            (_, Some((Kind::Switchover, why))) => (StatusView::SwitchingOver, Some(why)),
            (_, _) if self.lead.failover.is_vetting() => (StatusView::FailingOver, None),
            (_, _) => (StatusView::Active, None),
        }
    }
}

/// How far an instance is behind the most advanced one; `None` if it has another history than the master.
fn lag(see: &See<'_>, addr: &Addr) -> Option<u64> {
    let master = &see.record.master;
    let its_id = see.master_facts().and_then(|master| master.replication_id.as_ref());
    let is_comparable = |facts: &&Facts| facts.replication_id.as_ref() == its_id;
    let facts = see.watches.facts(addr).filter(is_comparable)?;
    // Instances are read at different times, and the writes in between are no lag.
    let is_intact = !see.master().is_some_and(Watch::lost_writes);
    if let Some(of) = see.watches.current_master(master).filter(|_| is_intact) {
        if addr == master {
            return Some(0);
        }
        if see.watches.current(addr).is_some_and(Facts::link_up) {
            return Some(see.watches.lag(of, addr, facts));
        }
    }
    let all = see.watches.values().filter_map(Watch::facts).filter(is_comparable);
    Some(all.map(|facts| facts.offset).max()? - facts.offset)
}

/// The replica that would be promoted now. While writes go on, the one that was read last only seems to be ahead.
fn successor(see: &See<'_>) -> Option<Addr> {
    let Election { ranking, chosen, .. } = elect_successor(&see.contest_since_trouble());
    let Some(behind) = lag(see, chosen.as_ref()?) else { return chosen };
    let mut eligible = ranking.into_iter().filter(|place| place.rank.is_some());
    let first = eligible.find(|place| lag(see, &place.addr).is_some_and(|own| own <= behind));
    first.map(|place| place.addr)
}

fn instance_view(see: &See<'_>, addr: &Addr, watch: &Watch) -> InstanceView {
    let facts = watch.facts();
    let (role, link) = match facts.map(|facts| &facts.role) {
        None => ("unknown", None),
        Some(Role::Master { .. }) => ("master", None),
        Some(Role::Replica { link, .. }) => ("replica", Some(link)),
    };
    let eligible = see.eligible(addr).and_then(|()| match see.record.confirmed {
        true => Ok(()),
        false => Err("needs a forced failover, because the master has never answered".to_owned()),
    });
    let refuses = || *addr == see.record.master && see.master_refuses_writes();
    let how = if watch.how() == How::Replied && refuses() { How::Misconf } else { watch.how() };
    let state = watch.shown_state();
    let age_ms = whole_millis(see.now.since(watch.last_reply().unwrap_or(see.conclusion.since())));
    let here = NodeView { node: see.ctx.me.clone(), state, how, age_ms };
    InstanceView {
        addr: addr.clone(),
        role,
        state,
        how,
        since_at: watch.since(),
        follows: facts.and_then(|facts| facts.follows().cloned()),
        offset: facts.map(|facts| facts.offset),
        lag_bytes: lag(see, addr),
        link: link.map(|link| if matches!(link, Link::Up { .. }) { "up" } else { "down" }),
        link_down_ms: link.and_then(|link| match link {
            Link::Down { since_secs } => since_secs.map(|secs| secs.saturating_mul(1000)),
            Link::Up { .. } | Link::Syncing => None,
        }),
        priority: facts.map(|facts| see.priority_of(addr, facts)),
        run_id: facts.and_then(|facts| Some(facts.run_id.as_deref()?.to_owned())),
        replication_id: facts.and_then(|facts| Some(facts.replication_id.as_ref()?.0.to_string())),
        version: facts.map(|facts| facts.version.to_string()),
        rule: see.rule_on(addr).map(Rule::name),
        location: see.location_of(addr).map(str::to_owned),
        eligible: eligible.is_ok(),
        not_eligible_because: eligible.err(),
        views: std::iter::once(here).chain(see.peer_views(addr)).collect(),
    }
}

/// The fence of the master: what it reports, or else what was decided.
fn fencing_view(see: &See<'_>) -> FencingView {
    let reported = see.facts_as_master().and_then(|facts| facts.fence);
    let set = reported.map(|fence| fence.set).or(see.record.fence_for(&see.record.master));
    FencingView {
        mode: see.policy.fencing.name(),
        min_replicas: see.policy.fence().and(set).map(|set| set.to_write),
    }
}

fn severity(see: &See<'_>, status: StatusView) -> Severity {
    if status == StatusView::Halted {
        return Severity::Error;
    }
    let is_any_down = see.watches.values().any(|watch| watch.state() == State::Down);
    let of_instances = if is_any_down { Severity::Warning } else { Severity::Ok };
    see.conclusion.diagnosis().severity(see.watches.is_down(&see.record.master)).max(of_instances)
}
