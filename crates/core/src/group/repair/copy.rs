//! The repair of an instance that owes a [full copy](crate::group::copies).
//!
//! The order for the copy stays in force and would repeat the copy whenever the link is lost. To end it, the replica is
//! disconnected from its master for a moment, as a master that refuses writes, and then follows again.

use super::Defect;
use crate::action::Command;
use crate::addr::Addr;
use crate::group::copies::is_parted;
use crate::group::identity::follows_recorded;
use crate::group::{Context, Group, Leading};
use crate::instance::Facts;
use crate::record::{FullCopy, Kind};
use crate::time::Time;
use crate::watch::Watch;

/// The step of a repair after which its instance follows no master.
const PARTED: &str = "parted";

impl Group {
    /// A problem with the data of an instance that is repaired by a full copy, or after one.
    pub(super) fn copy_defect(&self, addr: &Addr, watch: &Watch, facts: &Facts) -> Option<Defect> {
        let master = &self.record.master;
        let follows = follows_recorded(&self.record, &self.watches, addr, facts);
        if facts.reads_copy() {
            return Some(match facts.follows().filter(|_| !follows) {
                Some(of) => Defect::LeaveAlone(format!(
                    "{addr} is loading a full copy of {of}, and any command would end its process"
                )),
                None => Defect::Nothing,
            });
        }
        match self.copy_of(addr) {
            // Once its master is ahead, the replica continues from its own offset, and their data differs.
            None if follows
                && !self.manners().finds_common
                && (self.is_beyond(watch, facts) || self.lead.drifts.stands(addr)) =>
            {
                Some(Defect::Drift(
                    Kind::Repair,
                    format!(
                        "{addr} had more data than its master {master}, or followed another master (it is at {} {}): its \
                         data differs from that of {master}",
                        facts.offset,
                        facts.flavor.manners().unit
                    ),
                ))
            }
            // This also applies during a copy that the replica started itself, because that copy is old.
            Some(FullCopy::Owed) if follows => {
                Some(Defect::Repair(Kind::Repair, owing(addr, master)))
            }
            Some(FullCopy::Told) if follows => Some(if self.is_copied(addr, watch, facts) {
                Defect::Repair(Kind::Repair, parting(addr, master))
            } else if self.has_not_copied(watch, facts) {
                Defect::Repair(Kind::Repair, owing(addr, master))
            } else {
                Defect::Nothing
            }),
            Some(FullCopy::Parted) if follows || is_parted(&self.record, addr, facts) => {
                Some(Defect::Repair(Kind::Repair, parting(addr, master)))
            }
            None | Some(FullCopy::Owed | FullCopy::Told | FullCopy::Parted) => None,
        }
    }

    /// Whether a replica that was told to load a full copy has it. Its link is also reported as up just before the copy
    /// begins, so it must stay up for a while.
    fn is_copied(&self, addr: &Addr, watch: &Watch, facts: &Facts) -> bool {
        let master = self.watches.current_master(&self.record.master);
        let told = self.copies.told_at(addr).unwrap_or(self.term.since());
        let since = watch.standing_since().max(told);
        facts.link_up()
            && facts.asked_at >= since + self.policy.copied_after
            && master.is_some_and(|master| facts.offset <= master.offset)
    }

    /// Whether a replica that was told to take a full copy still has data that its master never had: it restarted, unseen,
    /// before it had the copy.
    fn has_not_copied(&self, watch: &Watch, facts: &Facts) -> bool {
        let since = watch.standing_since();
        let stands = facts.link_up() && facts.asked_at >= since + self.policy.copied_after;
        stands && self.is_beyond(watch, facts)
    }

    /// The copy state that an instance reaches through a repair that is decided now.
    pub(super) fn copy_decided(&self, addr: &Addr) -> Option<FullCopy> {
        if self.manners().finds_common || *addr == self.record.master {
            return None;
        }
        let watch = self.watches.get(addr)?;
        let parts = watch.facts().is_some_and(|facts| {
            let follows = follows_recorded(&self.record, &self.watches, addr, facts);
            match self.copy_of(addr) {
                Some(FullCopy::Told) => follows && self.is_copied(addr, watch, facts),
                // While it was detached, another instance became the master, which may have less data.
                Some(FullCopy::Parted) if is_parted(&self.record, addr, facts) => {
                    !self.has_more(facts)
                }
                Some(FullCopy::Parted) => follows,
                None | Some(FullCopy::Owed) => false,
            }
        });
        Some(if parts { FullCopy::Parted } else { FullCopy::Owed })
    }

    /// Why an instance that is to take over a full copy cannot do that now.
    pub(super) fn wait_for_copy(&mut self, ctx: &Leading<'_>, addr: &Addr) -> Option<String> {
        if self.copy_decided(addr) != Some(FullCopy::Owed) {
            return None;
        }
        match self.is_copying(ctx.now, addr) {
            Some(other) => Some(format!("waiting until {other} has its copy")),
            None => self.wait_for_snapshot(ctx),
        }
    }

    /// The command that returns an instance to the recorded master. `None`: it has not been detached for long enough yet.
    ///
    /// # Errors
    /// A sentence, if the instance has changed since the decision.
    pub(super) fn command_to_return(
        &mut self,
        ctx: &Leading<'_>,
        addr: &Addr,
    ) -> Result<Option<Command>, String> {
        let master = self.record.master.clone();
        if self.copy_of(addr) != Some(FullCopy::Parted) {
            // Where another leader decided it, the copy is not there yet.
            if let Some(why) = self.wait_for_copy(ctx, addr) {
                return if self.lead.snapshot.is_begun() { Ok(None) } else { Err(why) };
            }
            self.lead.snapshot.forget();
            return Ok(Some(self.follow(addr)));
        }
        let Some(watch) = self.watches.get_mut(addr) else { return Ok(None) };
        let read = watch.facts_since(self.term.since()).filter(|_| watch.serves());
        let Some(facts) = read else {
            // Others may be in need of a repair, and it is found again when it comes back.
            if watch.away() || watch.says_nothing() {
                return Err(format!(
                    "{addr} became unreachable, or stopped reporting its role, before it was pointed at {master} again"
                ));
            }
            watch.ask(ctx.now, self.term.since());
            return Ok(None);
        };
        if facts.takes_writes() {
            return Err("it accepts writes as a master".to_owned());
        }
        if !facts.is_master() {
            return Ok(Some(Command::Part));
        }
        let at = watch.standing_since() + self.policy.part_wait;
        if ctx.now < at {
            self.alarm.wake_at(at);
            return Ok(None);
        }
        Ok(Some(self.follow(addr)))
    }

    /// Whether a command detached an instance from its master as a step of its repair. Records the step if so.
    pub(super) fn note_parted(&mut self, ctx: &Context<'_>, addr: &Addr, facts: &Facts) -> bool {
        let parted = is_parted(&self.record, addr, facts);
        if parted {
            self.record.note_step(ctx, PARTED, Some(addr), None);
        }
        parted
    }

    /// Whether an instance whose repair is open still has to be detached from its master.
    pub(super) fn is_to_be_parted(&self, addr: &Addr) -> bool {
        let parted = self
            .record
            .saga_so_far()
            .is_some_and(|saga| saga.history.steps.iter().any(|step| step.name == PARTED));
        self.copy_of(addr) == Some(FullCopy::Parted) && !parted
    }

    /// Whether an instance has to be told to take over a full copy.
    pub(super) fn owes_copy(&self, addr: &Addr) -> bool {
        self.copy_of(addr) == Some(FullCopy::Owed)
    }

    /// Another instance that is loading a full copy from the recorded master. A master should serve only one copy at a time.
    pub(super) fn is_copying(&self, now: Time, other: &Addr) -> Option<&Addr> {
        let finds_common = self.manners().finds_common;
        // Since when it copies, as far as that is known. Where histories are compared, it may be the instance that was
        // repaired last.
        let since = |addr: &Addr, watch: &Watch| {
            let repaired = self.copies.repaired().filter(|(last, _)| finds_common && last == addr);
            let linked = watch.facts().is_some_and(Facts::link_up);
            let told = || self.copies.told_at(addr).unwrap_or(self.term.since());
            match repaired {
                Some((_, at)) => Some(*at).filter(|_| !linked),
                None => (self.copy_of(addr) == Some(FullCopy::Told)).then(told),
            }
        };
        let mut others = self.watches.iter().filter(|(addr, watch)| {
            *addr != other && **addr != self.record.master && watch.serves()
        });
        let copies = |since: Time| now < since + self.policy.link_timeout;
        others.find(|(addr, watch)| since(addr, watch).is_some_and(copies)).map(|(addr, _)| addr)
    }
}

fn owing(addr: &Addr, master: &Addr) -> String {
    format!(
        "{addr} may have writes that {master} never had, which servers of its kind do not detect: it gets a full copy"
    )
}

fn parting(addr: &Addr, master: &Addr) -> String {
    format!(
        "{addr} has its full copy; it is disconnected from {master} for a moment, because otherwise it would copy \
         everything again whenever its link is lost"
    )
}
