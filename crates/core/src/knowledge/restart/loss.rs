//! The history entry for a master that came back with less data than it had, when no instance has more.

use super::dump::loaded_history;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::amounts::{EMPTY_SHARE, is_less};
use crate::knowledge::diagnosis::Diagnosis;
use crate::knowledge::reign::Restarted;
use crate::record::{HistoryEntry, Kind, Outcome, Step};
use crate::time::Time;
use crate::watch::Watch;

/// The data that a restarted master has lost.
struct Loss {
    /// A sentence that begins with the master.
    what: String,
    /// The lost bytes of its history, if its previous offset is known.
    bytes: Option<u64>,
}

impl HistoryEntry {
    /// Whether this is an entry of [`See::record_of_loss`].
    pub(crate) fn is_loss(&self) -> bool {
        self.outcome == Outcome::Failed
            && self.ranking.is_empty()
            && self.cause == Diagnosis::MasterRestartedEmpty.name()
    }
}

impl See<'_> {
    /// The loss of a master that stays the master although it lost data, for the history: only a backup can help.
    pub(crate) fn record_of_loss(&self) -> Option<HistoryEntry> {
        let master = &self.record.master;
        let watch = self.master().filter(|_| self.reign.restarted() == Some(&Restarted::Kept))?;
        // Without histories, an instance that follows another server was not compared with the master, and may have it all.
        let has_data = |(addr, _)| self.keys_at_risk(addr).is_some();
        if !self.manners().finds_common && self.others().any(has_data) {
            return None;
        }
        // The run id in the record shows that a restart was dealt with. LedisDB has none.
        let is_recorded = |facts: &&Facts| {
            facts.run_id.is_none() && self.reign.is_loss_recorded(watch.process_since())
        };
        let loss = self.loss_of(watch, watch.facts().filter(|facts| !is_recorded(facts))?)?;
        let who = match self.watches.len() - 1 {
            0 => "it has no replica",
            _ => "no instance that answers has more data",
        };
        let absent =
            self.others().find(|(addr, _)| self.record.is_attached(addr) && !self.serves(addr));
        let unless = absent
            .map(|(addr, _)| {
                format!(", unless {addr} still has them: save them before it follows {master}")
            })
            .unwrap_or_default();
        let reason =
            format!("{}, and {who}; only a backup can restore the data{unless}", loss.what);
        Some(HistoryEntry {
            cause: Diagnosis::MasterRestartedEmpty.name().to_owned(),
            outcome: Outcome::Failed,
            started_at: watch.process_since(),
            finished_at: Some(self.now),
            bytes_possibly_lost: loss.bytes,
            steps: vec![Step::first("first_sign", master, self.ctx.me)],
            ..self.new_history(Kind::Failover, reason)
        })
    }

    /// The same for a master without a run id that restarted as a replica, and has not got its data back. Nothing shows that
    /// loss once it is a master again.
    pub(crate) fn record_of_loss_as_replica(&self) -> Option<HistoryEntry> {
        let watch = self.master().filter(|watch| watch.lost_writes())?;
        let lacks_most = is_less(watch.keys_now()?, watch.keys_before(Time::ZERO)?, EMPTY_SHARE);
        self.record_of_loss().filter(|_| lacks_most)
    }

    fn loss_of(&self, watch: &Watch, facts: &Facts) -> Option<Loss> {
        let (master, manners) = (&self.record.master, self.manners());
        let bytes = self.bytes_lost(watch, facts);
        // The offset was read a moment before the restart, and the keys perhaps half a minute before.
        if bytes == Some(0) {
            return None;
        }
        // Clients may have written since, so use its first key count.
        let began = watch.keys_first().or_else(|| watch.keys_since(watch.process_since()));
        let held = watch.keys_before(Time::ZERO);
        if let (Some(began), Some(held)) = (began, held)
            && is_less(began, held, EMPTY_SHARE)
        {
            let left = if began == 0 { "no data".to_owned() } else { manners.amount(began) };
            let what = format!(
                "{master} restarted with {left}, after {} at the last count",
                manners.amount(held)
            );
            return Some(Loss { what, bytes });
        }
        let newest = self.record.lineage.first()?;
        let origin = loaded_history(facts)?;
        if !self.record.lineage.contains(origin) {
            watch
                .previous_position()
                .filter(|end| self.unknown_dump_is_older(watch, end.offset, Some(end.read_at)))?;
        }
        let how_much = match bytes {
            Some(bytes) => format!("it lacks the last {bytes} bytes that it had"),
            None if origin == newest => return None,
            None => "the number of writes since then is unknown".to_owned(),
        };
        Some(Loss { what: format!("{master} restarted with older data: {how_much}"), bytes })
    }

    /// How far the previous process was ahead of the offset from which the restarted process continued; `None` if that was
    /// not read, or belongs to another history.
    fn bytes_lost(&self, watch: &Watch, facts: &Facts) -> Option<u64> {
        let before = watch.previous_position()?;
        let origin = loaded_history(facts)?;
        let continues =
            before.history.as_ref() == Some(origin) || before.second.as_ref() == Some(origin);
        let at = if facts.is_master() { facts.second_offset? } else { facts.offset };
        continues.then(|| self.manners().possibly_written(before.highest_offset.saturating_sub(at)))
    }
}
