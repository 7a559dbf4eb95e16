//! What is wrong with one instance, and whether it returned, was left behind, was changed by hand or is another server.

use super::Repair;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::plan::Plan;
use crate::record::{FullCopy, Kind, Known};
use crate::view::State;
use crate::watch::Watch;

/// What is wrong with one instance.
pub(super) enum Defect {
    /// It is only reported, with this sentence.
    LeaveAlone(String),
    Repair(Need),
}

/// The repair that an instance needs.
pub(super) struct Need {
    /// `Demotion` for a second master, otherwise `Repair`.
    pub(super) kind: Kind,
    pub(super) why: String,
    /// Its role was changed by hand, which may be intended.
    pub(super) by_hand: bool,
}

impl Defect {
    pub(super) fn repoint(why: String) -> Self {
        Self::Repair(Need { kind: Kind::Repair, why, by_hand: false })
    }

    pub(super) fn repoint_by_hand(why: String) -> Self {
        Self::Repair(Need { kind: Kind::Repair, why, by_hand: true })
    }

    pub(super) fn is_by_hand(&self) -> bool {
        matches!(self, Self::Repair(Need { by_hand: true, .. }))
    }
}

impl Repair {
    /// What is wrong with an instance other than the recorded master; `None` if nothing is, or if no node reaches it.
    pub(super) fn defect_of(&self, plan: &Plan<'_>, addr: &Addr) -> Option<Defect> {
        let see = plan.see;
        let (known, watch) = (see.record.instances.get(addr)?, see.watches.get(addr)?);
        let Some(facts) = watch.current() else { return self.defect_seen_elsewhere(see, addr) };
        if see.is_the_master_itself(addr) {
            return None;
        }
        if let Some(why) = see.not_ours_because(addr) {
            return Some(Defect::LeaveAlone(why));
        }
        if facts.reads_copy() {
            let of = facts.follows().filter(|_| !see.follows_recorded(addr, facts))?;
            let why = format!(
                "{addr} is loading a full copy of {of}, and any command would end its process"
            );
            return Some(Defect::LeaveAlone(why));
        }
        let is_copying = || known.copy == Some(FullCopy::Told) && see.follows_recorded(addr, facts);
        self.copy_defect(plan, addr, watch, facts).or_else(|| match facts.follows() {
            None => Some(of_second_master(see, addr, known, watch)),
            Some(_) if is_copying() => None,
            Some(of) => of_replica(see, addr, of, watch, facts),
        })
    }

    /// Of the instances that only another node reaches, only an old master is repaired: it accepts writes that will be lost.
    fn defect_seen_elsewhere(&self, see: &See<'_>, addr: &Addr) -> Option<Defect> {
        let (node, facts) = see.facts_from_other_node(addr)?;
        let is_new = facts.asked_at >= self.ended_at.max(see.reign.since());
        (is_new && see.is_old_master(addr, facts)).then(|| {
            let master = &see.record.master;
            let why = format!(
                "{addr}, which {node} reaches, is still a master, but {master} is the recorded master"
            );
            Defect::Repair(Need { kind: Kind::Demotion, why, by_hand: false })
        })
    }
}

fn of_second_master(see: &See<'_>, addr: &Addr, known: &Known, watch: &Watch) -> Defect {
    let master = &see.record.master;
    let (what, by_hand) = if known.abandoned.is_some() && !see.was_promoted_by_hand(addr) {
        ("became a master by a promotion that was abandoned", false)
    } else if !known.attached {
        return Defect::LeaveAlone(format!(
            "{addr} is a master that was never seen as a member of this group: if it has the newer data, force a failover to it; \
             if not, point it at {master} or forget it"
        ));
    } else if let Some(down) = see.members.stood_in_for(addr) {
        return Defect::LeaveAlone(format!(
            "{addr} was made a master by hand, was one while {down} was down, and may have writes that no other instance has: \
             keep them with a forced failover to it, or point it at {master} to drop them"
        ));
    } else if watch.returned() {
        ("came back as a master", false)
    } else if see.members.followed(addr).is_none() {
        // A failover that this node did not see left it behind.
        ("is still a master", false)
    } else {
        ("was made a master by hand", true)
    };
    let why = format!("{addr} {what}, but {master} is the recorded master");
    Defect::Repair(Need { kind: Kind::Demotion, why, by_hand })
}

/// What is wrong with a replica that follows the address `of`.
fn of_replica(
    see: &See<'_>,
    addr: &Addr,
    of: &Addr,
    watch: &Watch,
    facts: &Facts,
) -> Option<Defect> {
    let master = &see.record.master;
    let followed = see.record.instance_called(of);
    let has_moved = see.members.followed(addr).is_some_and(|before| before != of);
    // The address may be another name of the master, unless the replica used a different name before and has no link with
    // this one.
    if !facts.link_up() && followed.is_none() && has_moved {
        return Some(pointed_away(addr, of));
    }
    if !facts.link_up() && see.record.address_for(addr, of).is_some_and(|other| other != *of) {
        return Some(Defect::repoint(format!(
            "{addr} follows {of}, which is not {master} on its host"
        )));
    }
    // Its link is older than the move, and the next one would lead to another server.
    if see.record.role_names.contains(of)
        && watch.standing_since() < see.reign.since()
        && see.is_fed(facts)
    {
        return Some(Defect::repoint(format!(
            "{addr} follows {of}, which no longer leads to the master {master}"
        )));
    }
    if see.follows_recorded(addr, facts) {
        let better = see.record.address_for(addr, master).filter(|better| better != of)?;
        let why =
            || format!("{addr} does not reach {master} as {of}, and gets the address {better}");
        return is_without_link(see, watch, facts).then(|| Defect::repoint(why()));
    }
    Some(match followed {
        Some(of) => follows_member(see, addr, of),
        None => follows_unknown(see, addr, of, facts, has_moved),
    })
}

/// A replica follows an address that the group does not know.
fn follows_unknown(
    see: &See<'_>,
    addr: &Addr,
    of: &Addr,
    facts: &Facts,
    has_moved: bool,
) -> Defect {
    let (master, is_attached) = (&see.record.master, see.record.is_attached(addr));
    // It is still on a history that the group's master left behind, so it missed a failover.
    let older = see.record.lineage.get(1..).unwrap_or_default();
    let is_straggler =
        !facts.link_up() && facts.replication_id.as_ref().is_some_and(|id| older.contains(id));
    if see.is_fed(facts) && (!is_attached || has_moved) {
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, a replica of {master} or an unknown address of it: a chain of replicas is reported, not changed"
        ))
    } else if see.is_fed(facts) {
        Defect::repoint(format!(
            "{addr} follows {of}, a replica of {master}, instead of {master} itself"
        ))
    } else if is_attached && is_straggler {
        Defect::repoint(format!(
            "{addr} follows {of}, a former address of the master, instead of {master}"
        ))
    } else if see.watches.is_unfed(addr) {
        // Without histories it may be another server, whose data a copy would delete.
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, which does not belong to this group, and receives no data of {master}: forget it if it is a \
             different server now, or point it at {master}"
        ))
    } else if see.members.followed(addr).is_some() {
        pointed_away(addr, of)
    } else {
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, which does not belong to this group, and may be a different server now: forget it, or point \
             it at {master}"
        ))
    }
}

/// A replica follows another instance of the group than the recorded master.
fn follows_member(see: &See<'_>, addr: &Addr, of: &Addr) -> Defect {
    let master = &see.record.master;
    let up =
        |addr: &Addr| see.watches.get(addr).filter(|watch| watch.state() == State::Up)?.facts();
    let above = |addr: &&Addr| see.record.followed_by(up(addr)?);
    let is_in_ring =
        std::iter::successors(above(&addr), above).take(see.watches.len()).any(|at| at == addr);
    let was_master = see.record.was_master(of);
    let by_hand = see.members.followed(addr).is_some();
    let is_new = !see.record.is_attached(addr);
    let is_new_chain = above(&of) == Some(master) && is_new && !was_master;
    if by_hand && is_in_ring {
        Defect::repoint_by_hand(format!(
            "{addr} was pointed at {of} by hand, which made a ring without a master"
        ))
    } else if by_hand && up(of).is_some_and(|facts| !facts.is_master()) || is_new_chain {
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, itself a replica: a chain of replicas is reported, not changed"
        ))
    } else if is_new && !see.record.is_attached(of) {
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, and neither was ever seen to follow {master}: if they have the newer data, force a failover \
             to one of them; if not, point them at {master}"
        ))
    } else if see.has_later_writes(addr) {
        Defect::LeaveAlone(format!(
            "{addr} follows {of}, and may have writes that {master} never had: keep them with a forced failover to it, or point it \
             at {master} to drop them"
        ))
    } else {
        let any_more = if was_master { " any more" } else { "" };
        Defect::repoint(format!(
            "{addr} follows {of}, which is not the master{any_more}, instead of {master}"
        ))
    }
}

/// Whether a replica has had no link for so long that its configured master address is not expected to work.
fn is_without_link(see: &See<'_>, watch: &Watch, facts: &Facts) -> bool {
    let Some(master) = see.master() else { return false };
    // The standing of the master also changes when another replica comes or goes.
    let since = watch.standing_since().max(master.follows_since()).max(master.process_since());
    !facts.link_up() && !facts.is_syncing() && since + see.policy.link_timeout <= facts.asked_at
}

fn pointed_away(addr: &Addr, of: &Addr) -> Defect {
    Defect::repoint_by_hand(format!(
        "{addr} was pointed at {of} by hand, which does not belong to this group"
    ))
}
