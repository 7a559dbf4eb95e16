//! Full copies, for servers that do not detect that they need one (LedisDB).
//!
//! Such a replica continues from its own offset, whatever data it has. An instance that may have data which the recorded
//! master never had therefore owes a full copy from the promotion on, and gets it when it is told to follow. The order for
//! the copy stays in force and would repeat the copy whenever the link is lost. To end it, the replica is disconnected from
//! its master for a moment, as a master that refuses writes, and then follows again.

use super::elect::Contest;
use super::identity::follows_recorded;
use super::repair::Defect;
use super::restart::Restarted;
use super::{Context, Group, Leading};
use crate::action::{Command, Keep};
use crate::addr::Addr;
use crate::flavor::Manners;
use crate::instance::{Facts, Flavor};
use crate::record::{FullCopy, GroupEntry, Kind, Phase};
use crate::time::Time;
use crate::watch::Watch;

mod learn;
mod second;
mod snapshot;

pub(super) use learn::Copies;
pub(super) use second::Stops;
pub(super) use snapshot::{MADE_WITHIN, Snapshot};

/// The step of a repair after which its instance follows no master.
const PARTED: &str = "parted";

impl Group {
    /// How the servers of this group behave. The record knows it once a master answered; before that any instance that
    /// answered tells, and before that they count as Redis.
    pub(super) fn manners(&self) -> Manners {
        let reported = || self.watches.values().find_map(Watch::facts).map(|facts| facts.flavor);
        self.record.flavor.or_else(reported).unwrap_or(Flavor::Redis).manners()
    }

    /// What an instance keeps of its data when it is told to follow the recorded master now.
    pub(super) fn keeps(&self, addr: &Addr) -> Keep {
        if self.manners().finds_common {
            return Keep::Common;
        }
        let saga = self.record.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted);
        match (self.copy_of(addr), saga.and_then(|saga| saga.promoted_at)) {
            (Some(FullCopy::Parted), _) => {
                let master = self.watches.facts(&self.record.master);
                Keep::UpTo(master.map_or(0, |facts| facts.offset))
            }
            (None, Some(at)) => Keep::UpTo(at),
            (Some(FullCopy::Owed | FullCopy::Told), _) | (None, None) => Keep::Nothing,
        }
    }

    fn copy_of(&self, addr: &Addr) -> Option<FullCopy> {
        self.record.instances.get(addr).and_then(|known| known.copy)
    }

    /// Records, at the promotion of a new master with these facts, which instances need a full copy: all except those whose
    /// data is certainly a prefix of the master's.
    pub(super) fn note_owed_copies(&self, entry: &mut GroupEntry, facts: &Facts) {
        if facts.flavor.manners().finds_common {
            return;
        }
        let promoted_at = facts.second_offset.filter(|_| !facts.log_is_empty);
        // An instance that is behind the beginning of the master's log would copy everything by itself, and get an old
        // copy.
        let from = facts.backlog_from.unwrap_or(0);
        for (addr, known) in &mut entry.instances {
            let has_prefix = promoted_at.is_some_and(|at| self.has_prefix(addr, from, at));
            let fits = *addr == entry.master || has_prefix;
            known.copy = (!fits).then_some(FullCopy::Owed);
        }
    }

    /// Notes that every other instance owes a copy of what this master has. It was not promoted by the program, so it is
    /// unknown where their data differ.
    pub(super) fn owe_copies_of(&self, master: &Addr, entry: &mut GroupEntry) {
        if self.manners().finds_common {
            return;
        }
        for (addr, known) in &mut entry.instances {
            known.copy = (addr != master).then_some(FullCopy::Owed);
        }
    }

    /// Instances that missed the order to follow a new master need a full copy. Only that order checks that they are not ahead
    /// of it, and after a restart their flags may make them follow without one.
    pub(super) fn owe_copies_of_missed(&self, entry: &mut GroupEntry, missed: &[Addr]) {
        if self.manners().finds_common {
            return;
        }
        for (addr, known) in &mut entry.instances {
            if missed.contains(addr) && *addr != entry.master && !self.follows(addr, Time::ZERO) {
                known.copy.get_or_insert(FullCopy::Owed);
            }
        }
    }

    /// Whether an instance has the data of the previous master, up to an offset between `from` and `at`.
    fn has_prefix(&self, addr: &Addr, from: u64, at: u64) -> bool {
        let watch = self.watches.serving(addr);
        let fits = |facts: &&Facts| (from..=at).contains(&facts.offset);
        let Some(facts) = watch.and_then(Watch::facts).filter(fits) else { return false };
        if self.copy_of(addr).is_some() {
            return is_parted(&self.record, addr, facts);
        }
        let of = self.record.followed_by(facts);
        let is_fenced = *addr == self.record.master && facts.is_master() && facts.read_only;
        let has_its = is_fenced || of == Some(&self.record.master) && !facts.is_syncing();
        has_its && self.is_as_old(addr, at)
    }

    /// Whether an instance and the new master, promoted at this offset, both have data from before the old master's data
    /// loss, or both from after it. True if there was no loss.
    fn is_as_old(&self, addr: &Addr, at: u64) -> bool {
        let master = self.master().filter(|watch| watch.lost_writes());
        let Some(master) = master.and_then(Watch::facts) else { return true };
        self.survivors().any(|other| other == addr) == (at > master.offset)
    }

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

    /// Whether a replica said that it had more than its master has, before that one was asked.
    fn is_beyond(&self, watch: &Watch, facts: &Facts) -> bool {
        let master = self.watches.facts(&self.record.master);
        let said_at = watch.last_reply().filter(|at| *at >= facts.asked_at);
        let before = master.zip(said_at).is_some_and(|(master, at)| {
            // An instance that gets no writes, from clients or from a master, still has what it reported.
            let stands = !master.is_master() && !master.link_up();
            stands || at <= master.asked_at
        });
        before && self.has_more(facts)
    }

    /// Whether a replica has more than its master had when they were read last. It may have got that meanwhile.
    fn has_more(&self, facts: &Facts) -> bool {
        let master = self.watches.facts(&self.record.master);
        let more = |master: &Facts| facts.offset > master.offset;
        !facts.flavor.manners().finds_common && !facts.is_syncing() && master.is_some_and(more)
    }

    /// Replicas that have more data than their master after it lost data. Once found, a replica still counts even if it was
    /// read after the master.
    pub(super) fn survivors(&self) -> impl Iterator<Item = &Addr> {
        let found = matches!(self.reign.restarted(), Some(Restarted::Emptied | Restarted::Held(_)));
        self.watches.iter().filter_map(move |(addr, watch)| {
            let facts = watch.current()?;
            let attached = self.record.is_attached(addr);
            let whole = attached && self.copy_of(addr).is_none();
            let follows = follows_recorded(&self.record, &self.watches, addr, facts);
            let more = self.is_beyond(watch, facts) || found && self.has_more(facts);
            (whole && follows && more).then_some(addr)
        })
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

/// Whether everything that an instance holds now will be gone.
fn is_to_copy(copy: Option<FullCopy>) -> bool {
    match copy {
        Some(FullCopy::Owed | FullCopy::Told) => true,
        Some(FullCopy::Parted) | None => false,
    }
}

/// Whether an instance is briefly detached from its master: it has a complete copy and the later writes.
pub(super) fn is_parted(entry: &GroupEntry, addr: &Addr, facts: &Facts) -> bool {
    let copy = entry.instances.get(addr).and_then(|known| known.copy);
    copy == Some(FullCopy::Parted) && facts.is_master() && facts.read_only
}

/// Whether an instance is a master because it was elected, and the record does not say so yet. It follows no master any
/// more, and has no history by which it could be recognised.
pub(super) fn is_being_promoted(entry: &GroupEntry, addr: &Addr, facts: &Facts) -> bool {
    let saga = entry.saga.as_ref().filter(|saga| saga.target == *addr);
    let elected = saga.is_some_and(|saga| saga.history.kind.promotes());
    elected && facts.is_master() && !facts.flavor.manners().finds_common
}

/// Whether the data and the port of an instance allow it to be a master.
pub(super) fn judge_copy(contest: &Contest<'_>, addr: &Addr, facts: &Facts) -> Result<(), String> {
    if let Some(why) = facts.flavor.unfit_port(addr.port()) {
        return Err(why);
    }
    match contest.entry.instances.get(addr).and_then(|known| known.copy) {
        Some(FullCopy::Owed) => {
            Err("may have data that the group's master never had, and needs a full copy first"
                .to_owned())
        }
        Some(FullCopy::Told) => {
            Err("is loading a full copy: its data is old or partial".to_owned())
        }
        Some(FullCopy::Parted) | None => Ok(()),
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
