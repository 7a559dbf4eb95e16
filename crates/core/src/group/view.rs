//! Builds the view of a group.

use std::sync::Arc;

use super::diagnose::diagnose;
use super::elect::elect;
use super::rules::{location_of, priority_of, rule_on};
use super::{Context, Group};
use crate::addr::Addr;
use crate::instance::{Link, ReplicationId, Role};
use crate::record::{HistoryEntry, Kind, Rule, Status};
use crate::time::whole_millis;
use crate::view::{DiagnosisView, GroupView, InstanceView, NodeView, Severity, State, StatusView};
use crate::watch::Watch;

impl Group {
    /// How many instances are failing as seen from this node, or are loading their data after a restart.
    pub(crate) fn in_trouble(&self) -> usize {
        self.watches.values().filter(|watch| watch.lost_since().is_some()).count()
    }

    /// The group as this node sees it, with its finished history (oldest first) from the record.
    pub fn view(&self, ctx: &Context<'_>, history: &[Arc<HistoryEntry>]) -> GroupView {
        let (status, status_reason) = self.status();
        let mut shown: Vec<Arc<HistoryEntry>> = history.iter().rev().cloned().collect();
        if let Some(saga) = &self.record.saga {
            let mut running = saga.history.clone();
            self.record.add_steps(&mut running);
            shown.insert(0, running.into());
        }
        // Offsets of two histories cannot be compared.
        let history = self.watches.facts(&self.record.master);
        let history = history.and_then(|facts| facts.replication_id.clone());
        let most = self
            .watches
            .values()
            .filter_map(Watch::facts)
            .filter(|facts| facts.replication_id == history)
            .map(|facts| facts.offset)
            .max();
        let mut addrs: Vec<&Addr> = self.record.instances.keys().collect();
        addrs.sort_by_key(|addr| (**addr != self.record.master, *addr));
        GroupView {
            name: self.name.clone(),
            flavor: self.record.flavor,
            epoch: self.record.epoch,
            master: self.record.master.clone(),
            successor: elect(&self.contest_since_trouble(ctx.now)).chosen,
            severity: self.severity(status),
            status,
            status_reason,
            diagnosis: DiagnosisView {
                name: self.conclusion.diagnosis().name(),
                reason: self.reason(ctx),
                since_at: self.conclusion.since(),
                not_acting_because: self.conclusion.idle_because().cloned(),
            },
            quorum: self.policy.quorum_of(ctx.voters.len()).unwrap_or(self.policy.quorum),
            instances: addrs
                .into_iter()
                .map(|addr| self.instance_view(ctx, addr, (&history, most)))
                .collect(),
            fencing: self.fencing_view(),
            settings: self.record.settings,
            last_history_id: shown.first().map(|entry| entry.id.clone()),
            history: shown,
        }
    }

    /// The reason of the diagnosis, with current figures if the diagnosis still holds.
    pub(super) fn reason(&self, ctx: &Context<'_>) -> String {
        let assessment = diagnose(self, ctx);
        let same = assessment.diagnosis == self.conclusion.diagnosis();
        let reason = if same { assessment.reason() } else { self.conclusion.reason().to_owned() };
        match self.describe_fencing() {
            Some(fencing) => format!("{reason}; {fencing}"),
            None => reason,
        }
    }

    fn status(&self) -> (StatusView, Option<String>) {
        match &self.record.status {
            Status::Halted { reason, .. } => return (StatusView::Halted, Some(reason.clone())),
            Status::Paused { .. } => return (StatusView::Paused, self.record.describe_pause()),
            Status::Resuming | Status::Active => {}
        }
        let shown = self.record.saga.as_ref().and_then(|saga| match saga.history.kind {
            Kind::Failover | Kind::ManualFailover => Some((StatusView::FailingOver, saga)),
            Kind::Switchover => Some((StatusView::SwitchingOver, saga)),
            Kind::Demotion | Kind::Repair | Kind::Adoption | Kind::ReplicaEvent => None,
        });
        match shown {
            Some((status, saga)) => (status, Some(saga.history.reason.clone())),
            None if self.lead.work().is_vetting() => (StatusView::FailingOver, None),
            None => (StatusView::Active, None),
        }
    }

    fn instance_view(
        &self,
        ctx: &Context<'_>,
        addr: &Addr,
        most: (&Option<ReplicationId>, Option<u64>),
    ) -> InstanceView {
        let watch = self.watches.get(addr);
        let facts = watch.and_then(Watch::facts);
        let (role, link) = match facts.map(|facts| &facts.role) {
            None => ("unknown", None),
            Some(Role::Master { .. }) => ("master", None),
            Some(Role::Replica { link, .. }) => ("replica", Some(link)),
        };
        let eligible = self.eligible(ctx.now, addr);
        let text = |text: Option<&str>| text.map(str::to_owned);
        let state = watch.map_or(State::Unknown, Watch::shown_state);
        let how = watch.map_or(crate::view::How::Silent, Watch::how);
        let heard = watch.and_then(Watch::last_reply).unwrap_or(self.conclusion.since());
        InstanceView {
            addr: addr.clone(),
            role,
            state,
            how,
            since_at: watch.map_or(ctx.now, Watch::since),
            follows: facts.and_then(|facts| facts.follows().cloned()),
            offset: facts.map(|facts| facts.offset),
            lag_bytes: facts
                .filter(|facts| facts.replication_id == *most.0)
                .zip(most.1)
                .map(|(facts, most)| most.saturating_sub(facts.offset)),
            link: link.map(|link| match link {
                Link::Up { .. } => "up",
                Link::Down { .. } | Link::Syncing => "down",
            }),
            link_down_ms: link.and_then(|link| match link {
                Link::Down { since_secs } => since_secs.map(|secs| secs.saturating_mul(1000)),
                Link::Up { .. } | Link::Syncing => None,
            }),
            priority: facts.map(|facts| priority_of(&self.policy, &self.record, addr, facts)),
            run_id: text(facts.and_then(|facts| facts.run_id.as_deref())),
            replication_id: text(
                facts.and_then(|facts| facts.replication_id.as_ref()).map(|id| &*id.0),
            ),
            version: text(facts.map(|facts| &*facts.version)),
            rule: rule_on(&self.policy, &self.record, ctx.now, addr).map(Rule::name),
            location: text(location_of(&self.policy, &self.record, addr)),
            eligible: eligible.is_ok(),
            not_eligible_because: eligible.err().map(|why| why.to_string()),
            views: std::iter::once(NodeView {
                node: ctx.me.clone(),
                state,
                how,
                age_ms: whole_millis(ctx.now.since(heard)),
            })
            .chain(self.term.peers.views(ctx.now, addr))
            .collect(),
        }
    }

    fn severity(&self, status: StatusView) -> Severity {
        let master = self.master();
        let is_down = |watch: &Watch| watch.state() == State::Down;
        let severity = match status {
            StatusView::Halted => Severity::Error,
            StatusView::Active
            | StatusView::FailingOver
            | StatusView::SwitchingOver
            | StatusView::Paused => {
                self.conclusion.diagnosis().severity(master.is_some_and(is_down))
            }
        };
        severity.max(match self.watches.values().any(is_down) {
            true => Severity::Warning,
            false => Severity::Ok,
        })
    }
}
