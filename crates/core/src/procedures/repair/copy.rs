//! The repair of an instance that owes a [full copy](crate::knowledge::copies).
//!
//! The order for the copy stays in force and would repeat the copy whenever the link is lost. To end it, the replica is
//! disconnected from its master for a moment, as a master that refuses writes, and then follows again. That is only done
//! while it is [idle](AfterCopy::Idle).

use super::defect::Defect;
use super::{Next, Repair};
use crate::action::Command;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::plan::copies::AfterCopy;
use crate::record::FullCopy;
use crate::time::Time;
use crate::watch::Watch;

/// The step of a repair after which its instance follows no master.
const PARTED: &str = "parted";

impl Repair {
    /// A problem with the data of an instance that is repaired by a full copy, or after one.
    pub(super) fn copy_defect(
        &self,
        plan: &Plan<'_>,
        addr: &Addr,
        watch: &Watch,
        facts: &Facts,
    ) -> Option<Defect> {
        let see = plan.see;
        let master = &see.record.master;
        let follows = see.follows_recorded(addr, facts);
        let owing = || {
            format!(
                "{addr} may have writes that {master} never had, which servers of its kind do not detect: it gets a full copy"
            )
        };
        let parting = || {
            format!(
                "{addr} has its full copy; it is disconnected from {master} for a moment, because otherwise it would copy \
                 everything again whenever its link is lost"
            )
        };
        let why = match see.copy_state(addr) {
            Some(FullCopy::Parted) if follows || see.is_parted(addr, facts) => parting(),
            _ if !follows => return None,
            // This also applies during a copy that the replica started itself, because that copy is old.
            Some(FullCopy::Owed) => owing(),
            Some(FullCopy::Told) if plan.copied(addr) == Some(AfterCopy::Idle) => parting(),
            // It restarted, unseen, before it had the copy, and still has data that its master never had.
            Some(FullCopy::Told)
                if see.is_linked_since(facts, watch.standing_since())
                    && see.was_ahead_of_master(watch, facts) =>
            {
                owing()
            }
            // Once its master is ahead, the replica continues from its own offset, and their data differs.
            None if !see.manners().finds_common
                && (see.was_ahead_of_master(watch, facts) || self.drifts.contains(addr)) =>
            {
                return Some(Defect::repoint_by_hand(format!(
                    "{addr} had more data than its master {master}, or followed another master (it is at {}): its data \
                     differs from that of {master}",
                    see.manners().distance(facts.offset)
                )));
            }
            None | Some(FullCopy::Told | FullCopy::Parted) => return None,
        };
        Some(Defect::repoint(why))
    }

    /// Why an instance that is to load a full copy cannot do that now.
    pub(super) fn wait_for_copy(&mut self, plan: &mut Plan<'_>, addr: &Addr) -> Option<String> {
        copy_decided(plan, addr).filter(|copy| *copy == FullCopy::Owed)?;
        self.wait_for_other_copy(plan, addr).or_else(|| self.snapshot.wait(plan))
    }

    /// Says so if an instance needs a full copy while another is loading one. The master should serve one at a time.
    pub(super) fn wait_for_other_copy(&self, plan: &Plan<'_>, addr: &Addr) -> Option<String> {
        let see = plan.see;
        if see.manners().finds_common && !see.needs_full_copy(addr) {
            return None;
        }
        let other = self.other_copy(plan, addr)?;
        Some(format!("waiting until {other} has its copy"))
    }

    /// Another instance that is loading a full copy from the recorded master.
    pub(super) fn other_copy<'a>(&self, plan: &Plan<'a>, addr: &Addr) -> Option<&'a Addr> {
        let see = plan.see;
        // Where histories are compared, it may be the instance that was repaired last.
        let copies_since = |other: &Addr, watch: &Watch| match &self.last_repaired {
            Some((last, at)) if last == other && see.manners().finds_common => {
                (!watch.facts().is_some_and(Facts::link_up)).then_some(*at)
            }
            Some(_) | None => {
                (see.copy_state(other) == Some(FullCopy::Told)).then(|| plan.told_to_copy_at(other))
            }
        };
        let mut others = see.others().filter(|(other, watch)| *other != addr && watch.serves());
        let is_recent = |since: Time| see.now < since + see.policy.link_timeout;
        let (other, _) =
            others.find(|(other, watch)| copies_since(other, watch).is_some_and(is_recent))?;
        Some(other)
    }

    /// The next step that returns an instance to the recorded master.
    ///
    /// # Errors
    /// A sentence, if the instance has changed since the decision.
    pub(super) fn next_to_follow(
        &mut self,
        plan: &mut Plan<'_>,
        addr: &Addr,
    ) -> Result<Next, String> {
        let see = plan.see;
        if see.copy_state(addr) != Some(FullCopy::Parted) {
            // Where another leader decided it, the copy is not there yet.
            if let Some(why) = self.wait_for_copy(plan, addr) {
                return if self.snapshot.is_begun() { Ok(Next::Wait) } else { Err(why) };
            }
            self.snapshot.forget();
            return Ok(Next::Command(see.follow_command(addr)));
        }
        let Some(watch) = see.watches.get(addr) else { return Ok(Next::Wait) };
        let parted_until = watch.standing_since() + see.policy.part_wait;
        match watch.facts_since(see.term.since()).filter(|_| watch.serves()) {
            // Others may be in need of a repair, and it is found again when it comes back.
            None if watch.away() || watch.says_nothing() => {
                return Err(format!(
                    "{addr} became unreachable, or stopped reporting its role, before it was pointed at {} again",
                    see.record.master
                ));
            }
            None => plan.ask(addr, see.term.since()),
            Some(facts) if facts.takes_writes() => {
                return Err("it accepts writes as a master".to_owned());
            }
            Some(facts) if see.follows_recorded(addr, facts) => {
                return Ok(Next::Command(Command::Part));
            }
            // After a restart it follows the server that its flags name, and may have loaded its data.
            Some(facts) if !facts.is_master() => {
                return Err("it follows another server now, and needs a new full copy".to_owned());
            }
            Some(_) if see.now < parted_until => plan.wake_at(parted_until),
            Some(_) => return Ok(Next::Command(see.follow_command(addr))),
        }
        Ok(Next::Wait)
    }
}

/// The copy state that an instance reaches through a repair that is decided now.
pub(super) fn copy_decided(plan: &Plan<'_>, addr: &Addr) -> Option<FullCopy> {
    let see = plan.see;
    let watch = see
        .watches
        .get(addr)
        .filter(|_| !see.manners().finds_common && *addr != see.record.master)?;
    let parts = watch.facts().is_some_and(|facts| match see.copy_state(addr) {
        Some(FullCopy::Told) => plan.copied(addr) == Some(AfterCopy::Idle),
        // While it was detached, another instance became the master, which may have less data.
        Some(FullCopy::Parted) if see.is_parted(addr, facts) => !see.is_ahead_of_master(facts),
        Some(FullCopy::Parted) => see.follows_recorded(addr, facts),
        None | Some(FullCopy::Owed) => false,
    });
    Some(if parts { FullCopy::Parted } else { FullCopy::Owed })
}

/// Whether an instance is a former master that refuses writes and still has replicas. A copy empties its log. They would then ask
/// it for entries without a pause, and the command that repairs them can crash them in that state. A replica that has more than it
/// is in that state already, and its data should be the last to go.
pub(super) fn copies_last(see: &See<'_>, addr: &Addr) -> bool {
    let Some(old) = see.watches.current_master(addr) else { return false };
    let others = see.others().filter_map(|(_, watch)| watch.current());
    let replicas = others.filter(|facts| see.record.followed_by(facts) == Some(addr));
    old.read_only
        && see.copy_state(addr) == Some(FullCopy::Owed)
        && replicas.map(|facts| facts.offset).max().is_some_and(|most| most <= old.offset)
}

/// Whether a command detached an instance from its master as a step of its repair. Records the step if so.
pub(super) fn note_parted(plan: &mut Plan<'_>, addr: &Addr, facts: &Facts) -> bool {
    let parted = plan.see.is_parted(addr, facts);
    if parted {
        plan.note_step(PARTED, addr, None);
    }
    parted
}

/// Whether an instance whose repair is open still has to be detached from its master.
pub(super) fn is_to_be_parted(plan: &Plan<'_>, addr: &Addr) -> bool {
    let parted =
        plan.saga().is_some_and(|saga| saga.history.steps.iter().any(|step| step.name == PARTED));
    plan.see.copy_state(addr) == Some(FullCopy::Parted) && !parted
}
