//! Applies the outcomes of proposals to the record, and passes them to the affected groups.

use super::Fleet;
use crate::event::ProposalId;
use crate::notice::What;
use crate::plan::proposals::Uncommitted;
use crate::record::Change;
use crate::time::Time;

impl Fleet {
    pub(super) fn committed(&mut self, now: Time, id: Option<ProposalId>, changes: &[Change]) {
        let before: Vec<_> =
            changes.iter().map(|change| self.record.entry(&change.group).cloned()).collect();
        if let Err(conflict) = self.record.apply(changes) {
            if let Some(id) = id {
                let why = format!(
                    "{} was changed at the same time (revision {} instead of {})",
                    conflict.group, conflict.found, conflict.expected
                );
                self.proposal_lost(now, id, Uncommitted::Certainly, &why);
            }
            return;
        }
        let own = match &id {
            Some(ProposalId::Group(name, seq)) => Some((name, *seq)),
            Some(ProposalId::Fleet(_)) | None => None,
        };
        for (change, before) in changes.iter().zip(before) {
            self.note_changed(&change.group);
            self.owners.note(&change.group, before.as_deref(), change.entry.as_deref());
        }
        // Only now does an address that goes from one group to another have its owner.
        for change in changes {
            let mine = own.filter(|(name, _)| **name == change.group).map(|(_, seq)| seq);
            self.apply_to_group(now, change, mine);
        }
        if let Some(ProposalId::Fleet(seq)) = id {
            self.request_committed(now, seq);
        }
    }

    fn apply_to_group(&mut self, now: Time, change: &Change, mine: Option<u64>) {
        let name = &change.group;
        let Some(entry) = &change.entry else {
            if self.drop_group(name) {
                self.publish(now, name, What::GroupRemoved, &change.what);
            }
            return;
        };
        let revision = self.record.revision(name);
        if self.groups.contains_key(name) {
            let history = change.history.as_deref();
            self.with_group(now, name, |group, ctx| {
                group.committed(ctx, mine, entry.clone(), revision, history);
            });
            return;
        }
        self.publish(now, name, What::GroupAdded, &change.what);
        self.begin_group(now, name, entry.clone(), revision);
    }

    pub(super) fn proposal_lost(
        &mut self,
        now: Time,
        id: ProposalId,
        lost: Uncommitted,
        why: &str,
    ) {
        match id {
            ProposalId::Group(name, seq) => {
                self.with_group(now, &name, |group, ctx| group.proposal_lost(ctx, seq, lost, why));
            }
            ProposalId::Fleet(seq) => self.request_lost(now, seq, lost, why),
        }
    }
}
