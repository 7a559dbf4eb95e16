//! Checks the invariants against the world, and keeps the first violation.

use failover_core::view::GroupView;

use super::{ModelNode, World};
use crate::invariants::{CheckResult, Invariants, Observation, Truth, Violation, liveness};
use crate::journal;

impl World {
    pub(super) fn check_settled(&self) -> Result<(), String> {
        if self.broker.leader().is_none() {
            return Err("no node leads".to_owned());
        }
        let view = |node: &ModelNode| node.shell.fleet.view(node.pace.local(self.now), &self.group);
        let views = || {
            let views: Option<Vec<GroupView>> = self.nodes.iter().map(view).collect();
            views.ok_or_else(|| "a node does not guard the group".to_owned())
        };
        let entry = self.committed_entry().ok_or_else(|| "the group is not guarded".to_owned())?;
        let forgot = self.servers[0].is_ledisdb() && self.reachability.missed_loss();
        let alone = self.invariants.forbids_all(entry, &self.addrs);
        liveness::check_settled(
            &self.servers,
            entry,
            self.recorded,
            views,
            self.fenced,
            forgot,
            alone,
        )
    }

    pub(super) fn observe(&mut self, seen: &Observation<'_>) {
        self.check(|invariants, truth| invariants.observe(seen, truth));
    }

    pub(super) fn check(&mut self, judge: impl FnOnce(&mut Invariants, &Truth<'_>) -> CheckResult) {
        let agreed = self.broker.record().group(&self.group);
        let mut truth = Truth {
            now: self.now,
            servers: &self.servers,
            strangers: &self.strangers.at,
            addrs: &self.addrs,
            naming: self.naming(),
            has_script: self.has_script,
            entry: agreed.map(|group| &*group.entry),
            recorded: self.recorded,
            written: self.clients.written(),
            token: self.broker.token(),
            history: agreed.map_or(0, |group| group.history.len()),
            reachability: &self.reachability,
            changed_by_hand: &self.changed_by_hand,
            forgotten: &self.forgotten,
            hook_delay: self.hooks.delay(),
            has_master_lost_data: false,
        };
        truth.has_master_lost_data =
            truth.recorded.is_some_and(|master| truth.had_lost_its_data(master, self.now));
        if let Err((invariant, sentence)) = judge(&mut self.invariants, &truth) {
            self.record_violation(invariant, sentence);
        }
    }

    pub(super) fn record_violation(&mut self, invariant: &'static str, sentence: String) {
        if self.violation.is_some() {
            return;
        }
        self.journal.note(self.now, || format!("## {invariant}: {sentence}"));
        if let Some(why) = self.view().and_then(|view| view.diagnosis.not_acting_because) {
            self.journal.note(self.now, || format!("## the leader says: {why}"));
        }
        let at = journal::timestamp(self.started, self.now).trim().to_owned();
        self.violation = Some(Violation { invariant, at, sentence });
    }
}
