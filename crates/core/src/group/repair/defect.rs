//! What is wrong with one instance, and whether it returned, was left behind, was changed by hand or is another server.

use crate::addr::Addr;
use crate::group::identity::follows_recorded;
use crate::group::{Context, Group};
use crate::instance::{Facts, Role};
use crate::record::Kind;
use crate::view::State;
use crate::watch::Watch;

/// What is wrong with one instance.
pub(super) enum Defect {
    Nothing,
    LeaveAlone(String),
    Repair(Kind, String),
    /// Changed by hand.
    Drift(Kind, String),
}

impl Group {
    /// What is wrong with an instance that answers.
    pub(super) fn defect_of(
        &self,
        ctx: &Context<'_>,
        addr: &Addr,
        watch: &Watch,
        facts: &Facts,
    ) -> Defect {
        let master = &self.record.master;
        let Some(known) = self.record.instances.get(addr) else { return Defect::Nothing };
        if let Some(why) = self.not_ours_because(ctx, addr) {
            return Defect::LeaveAlone(why);
        }
        if let Some(defect) = self.copy_defect(addr, watch, facts) {
            return defect;
        }
        match &facts.role {
            Role::Master { .. } if self.is_the_master_itself(addr) => Defect::Nothing,
            Role::Master { .. } if known.abandoned.is_some() => Defect::Repair(
                Kind::Demotion,
                format!(
                    "{addr} became a master by a promotion that was abandoned, but {master} is the recorded master"
                ),
            ),
            Role::Master { .. } if !known.attached => Defect::LeaveAlone(format!(
                "{addr} is a master that was never seen as a member of this group"
            )),
            Role::Master { .. } if self.stood_in(addr) => Defect::LeaveAlone(format!(
                "{addr} was made a master by hand while {master} was down, and may have writes that no other instance has: \
                 keep them with a forced failover, or point it at {master} to drop them"
            )),
            Role::Master { .. } if watch.returned() => Defect::Repair(
                Kind::Demotion,
                format!("{addr} came back as a master, but {master} is the recorded master"),
            ),
            // A failover that this node did not see left it behind: it was not made a master by hand.
            Role::Master { .. } if self.members.settled(addr).is_none() => Defect::Repair(
                Kind::Demotion,
                format!("{addr} is still a master, but {master} is the recorded master"),
            ),
            Role::Master { .. } => Defect::Drift(
                Kind::Demotion,
                format!("{addr} was made a master by hand, but {master} is the recorded master"),
            ),
            // The address may be another name of the master, unless the replica used a different name before and has no link
            // with this one.
            Role::Replica { master: of, .. }
                if !facts.link_up()
                    && self.record.called(of).is_none()
                    && self.members.settled(addr).is_some_and(|before| before.of != *of) =>
            {
                pointed_away(addr, of)
            }
            Role::Replica { master: of, .. }
                if !facts.link_up()
                    && of.is_loopback()
                    && self.record.address_for(addr, of).is_some_and(|other| other != *of) =>
            {
                Defect::Repair(
                    Kind::Repair,
                    format!("{addr} follows {of}, which is not {master} on its host"),
                )
            }
            Role::Replica { master: of, .. }
                if follows_recorded(&self.record, &self.watches, addr, facts) =>
            {
                match self.record.address_for(addr, master) {
                    Some(better) if better != *of && self.is_without_link(watch, facts) => {
                        Defect::Repair(
                            Kind::Repair,
                            format!(
                                "{addr} does not reach {master} as {of}, and gets the address {better}"
                            ),
                        )
                    }
                    Some(_) | None => Defect::Nothing,
                }
            }
            Role::Replica { master: of, .. } => {
                let Some(of) = self.record.called(of) else {
                    let moved =
                        || self.members.settled(addr).is_some_and(|before| before.of != *of);
                    return if self.is_fed(facts) && (!known.attached || moved()) {
                        Defect::LeaveAlone(format!(
                            "{addr} follows {of}, a replica of {master}: a chain of replicas is reported, not changed"
                        ))
                    } else if self.is_fed(facts) {
                        Defect::Repair(
                            Kind::Repair,
                            format!(
                                "{addr} follows {of}, a replica of {master}, instead of {master} itself"
                            ),
                        )
                    } else if known.attached && self.is_straggler(facts) {
                        Defect::Repair(
                            Kind::Repair,
                            format!(
                                "{addr} follows {of}, a former address of the master, instead of {master}"
                            ),
                        )
                    } else if self.watches.is_unfed(addr) {
                        // Without histories it may be another server, whose data a copy would delete.
                        Defect::LeaveAlone(format!(
                            "{addr} follows {of}, which does not belong to this group, and receives no data of {master}: \
                             forget it if it is a different server now, or point it at {master}"
                        ))
                    } else if self.members.settled(addr).is_some() {
                        pointed_away(addr, of)
                    } else {
                        Defect::LeaveAlone(format!(
                            "{addr} follows {of}, which does not belong to this group, and may be a different server now: \
                             forget it, or point it at {master}"
                        ))
                    };
                };
                let upwards = self.follows_within(of);
                let below_master = upwards == Some(master);
                let settled = self.members.settled(addr).is_some();
                let chained = below_master && !known.attached && !self.was_master(of);
                if settled && self.is_in_ring(addr) {
                    Defect::Drift(
                        Kind::Repair,
                        format!(
                            "{addr} was pointed at {of} by hand, which made a ring without a master"
                        ),
                    )
                } else if settled && self.is_replica(of) || chained {
                    Defect::LeaveAlone(format!(
                        "{addr} follows {of}, itself a replica: a chain of replicas is reported, not changed"
                    ))
                } else {
                    let any_more = if self.was_master(of) { " any more" } else { "" };
                    Defect::Repair(
                        Kind::Repair,
                        format!(
                            "{addr} follows {of}, which is not the master{any_more}, instead of {master}"
                        ),
                    )
                }
            }
        }
    }

    /// Whether a replica has had no link for so long that its configured master address is not expected to work.
    fn is_without_link(&self, watch: &Watch, facts: &Facts) -> bool {
        let patience = self.policy.link_timeout;
        let master = self.master();
        !facts.link_up()
            && !facts.is_syncing()
            && watch.standing_since() + patience <= facts.asked_at
            && master.is_some_and(|master| master.standing_since() + patience <= facts.asked_at)
    }

    /// The instance of the group that a replica follows.
    fn follows_within(&self, addr: &Addr) -> Option<&Addr> {
        let watch = self.watches.get(addr).filter(|watch| watch.state() == State::Up)?;
        self.record.followed_by(watch.facts()?)
    }

    fn is_replica(&self, addr: &Addr) -> bool {
        self.watches.get(addr).is_some_and(|watch| {
            watch.state() == State::Up
                && watch.facts().is_some_and(|facts| facts.follows().is_some())
        })
    }

    /// Whether it was the recorded master once.
    fn was_master(&self, addr: &Addr) -> bool {
        self.record.instances.get(addr).is_some_and(|known| known.was_master)
    }

    /// Whether a replica follows itself through other instances.
    fn is_in_ring(&self, addr: &Addr) -> bool {
        let mut at = addr;
        for _ in 0..self.watches.len() {
            match self.follows_within(at) {
                Some(of) if of == addr => return true,
                Some(of) => at = of,
                None => return false,
            }
        }
        false
    }

    /// Whether it is still on a history that the group's master left behind, so that it missed a failover.
    fn is_straggler(&self, facts: &Facts) -> bool {
        let older = self.record.lineage.get(1..).unwrap_or_default();
        !facts.link_up() && facts.replication_id.as_ref().is_some_and(|id| older.contains(id))
    }
}

fn pointed_away(addr: &Addr, of: &Addr) -> Defect {
    let why = format!("{addr} was pointed at {of} by hand, which does not belong to this group");
    Defect::Drift(Kind::Repair, why)
}
