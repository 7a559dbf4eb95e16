//! The recorded master answers, but is a replica or refuses writes.

use super::Repair;
use super::defect::Need;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::knowledge::See;
use crate::knowledge::amounts::NOTHING_SHARE;
use crate::knowledge::diagnosis::Diagnosis;
use crate::plan::Plan;
use crate::plan::adoption::Adoption;
use crate::record::Kind;
use crate::time::Time;
use crate::watch::Watch;

impl Repair {
    /// Makes the recorded master a master again, or adopts the one that has taken its place.
    pub(crate) fn consider_deposed_master(&mut self, plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        let master = &see.record.master;
        let watch = see.watches.serving(master)?;
        let facts = watch.facts_since(see.reign.since())?;
        let need = match facts.follows() {
            Some(of) => self.judge_deposed(plan, watch, facts, of),
            None if facts.read_only && has_missed_undo(see, watch) => Ok(Need {
                kind: Kind::Repair,
                why: format!(
                    "{master} still refuses all writes after a switchover that was given up"
                ),
                by_hand: false,
            }),
            None if facts.read_only
                && let Some(other) = competing_master(see) =>
            {
                Err(format!(
                    "{master} refuses all writes, and {other} accepts them: force a failover to {other}, or point it at {master}"
                ))
            }
            None if facts.read_only => {
                let why = self.drifts.judge(
                    plan,
                    master,
                    format!("{master} was made to refuse all writes"),
                );
                why.map(|why| Need { kind: Kind::Repair, why, by_hand: true })
            }
            None => return None,
        };
        let need = need.and_then(|need| self.failures.check(see.now, master, &need).map(|()| need));
        need.map(|need| self.begin(plan, master, need)).err()
    }

    /// Adopts the successor of a recorded master that only another node reaches, if that node reads it as a replica. It does
    /// not get its role back, because this node cannot check whether it has lost its data.
    pub(crate) fn adopt_for_unreached_master(plan: &mut Plan<'_>) -> Option<String> {
        let see = plan.see;
        let (_, of) = see.followed_by_unreached_master()?;
        let what = format!("{}, which this node does not reach, follows {of}", see.record.master);
        let since = see.other_master_since().unwrap_or(see.term.since()).max(see.reign.since());
        adopt_successor(plan, since, &what).err().or_else(|| {
            Some(format!(
                "{what}: repair the path to it, or restart this node, so that another one leads"
            ))
        })
    }

    /// The recorded master follows `of`. That server is adopted if it is a master; else the recorded master needs a repair.
    ///
    /// # Errors
    /// Why it is not repaired, or not yet.
    fn judge_deposed(
        &mut self,
        plan: &mut Plan<'_>,
        watch: &Watch,
        facts: &Facts,
        of: &Addr,
    ) -> Result<Need, String> {
        let see = plan.see;
        let master = &see.record.master;
        if see.is_another_server(facts, of) {
            return Err(format!(
                "at {master} this node reaches another server than the previous leader did: a replica of {of}, which is the \
                 master. This node does nothing. Register the group with an address that leads to the same server from \
                 every node"
            ));
        }
        let restarted = see.has_role_by_restart();
        let is_by_hand = !restarted && !has_missed_undo(see, watch);
        let what = if is_by_hand {
            format!("{master} was made a replica of {of} by hand")
        } else if restarted {
            format!("{master} restarted as a replica of {of}")
        } else {
            format!("{master} is still a replica of {of} after a switchover that was given up")
        };
        // What was read before this leadership may be outdated: another leader may have acted on it.
        let since = watch.standing_since().max(see.term.since());
        adopt_successor(plan, since, &what)?;
        if plan.awaits_all_counts(since) {
            return Err(format!("{what}; asking every instance how much data it has"));
        }
        if let Some(manual) = see.crashed_manual_master(facts) {
            propose_adoption(plan, manual);
            return Err(what);
        }
        if let Some(why) = objection(see, facts, restarted, &what) {
            return Err(why);
        }
        if let Some(loss) = see.record_of_loss_as_replica() {
            plan.propose(format!("{master} has lost data"), see.record.draft(), Some(loss));
            return Err(what);
        }
        if !is_by_hand && see.record.instance_called(of).is_some() {
            // A ring of replicas without a master is never wanted.
            return Ok(Need {
                kind: Kind::Repair,
                why: format!("{what}, and there is no master"),
                by_hand: false,
            });
        }
        // After a restart its configuration file has a name that is unknown here. Repeated restarts do not count as a conflict
        // with an operator.
        let why = if is_by_hand {
            self.drifts.judge(plan, master, what)?
        } else {
            self.drifts.tolerate(plan, master, what)?
        };
        if !plan.read_all_roles(self.drifts.due_at(&see.policy, master)) {
            return Err(format!("{why}; asking every instance for its role"));
        }
        Ok(Need { kind: Kind::Repair, why, by_hand: is_by_hand })
    }
}

/// Whether the master has just come back, and was away when a switchover was given up. Then it has missed the commands that let it
/// accept writes again, and its state is no change by hand.
fn has_missed_undo(see: &See<'_>, master: &Watch) -> bool {
    let (Some(failed_at), Some(comeback)) = (see.reign.switchover_failed_at(), master.comeback())
    else {
        return false;
    };
    comeback.earliest.is_some_and(|lost_at| lost_at <= failed_at)
        && see.now < comeback.seen_at + see.policy.drift_wait
        && master.facts_since(failed_at).is_some()
}

/// Adopts the master that has taken the place of the recorded one, by the readings since `since`. `what` happened to that one.
///
/// # Errors
/// What is done instead of a repair, unless it is certain that there is no such master.
fn adopt_successor(plan: &mut Plan<'_>, since: Time, what: &str) -> Result<(), String> {
    let see = plan.see;
    match plan.seek_adoption(since) {
        Adoption::None => Ok(()),
        Adoption::Asking => Err(format!("{what}; asking every instance for its role and its data")),
        Adoption::Outweighed { by, keys } => Err(format!(
            "{what}, which has much less data than {by} ({}): choose the master with a failover",
            see.manners().amount(keys)
        )),
        Adoption::Found(manual) => {
            propose_adoption(plan, manual);
            Err(what.to_owned())
        }
    }
}

fn propose_adoption(plan: &mut Plan<'_>, master: &Addr) {
    let (entry, history) = plan.see.adopt(master, Diagnosis::MasterBecameReplica);
    let what = format!("{master} is adopted as the master of {}", plan.see.name);
    plan.propose(what, entry, Some(history));
}

/// Why the recorded master, which reports these facts as a replica, must not become the master again. `what` happened to it.
fn objection(see: &See<'_>, facts: &Facts, restarted: bool, what: &str) -> Option<String> {
    let master = &see.record.master;
    let followed = see.record.followed_by(facts);
    if let Some(of) = followed.filter(|of| !restarted && facts.link_up() && !see.serves(of)) {
        return Some(format!(
            "{what}, and has a link to it: {of} may be the master, but no node can read its role; make it answer, or \
             make {master} a master again"
        ));
    }
    let has_our_history =
        facts.replication_id.as_ref().is_none_or(|id| see.record.lineage.contains(id));
    // A process that was just started has another history, but keeps its data until it has a link.
    if !has_our_history && (!restarted || facts.link_up()) && !is_swapped_back(see, facts) {
        return Some(format!(
            "{what}, and has already copied its data, so that this cannot be undone. Promote an instance of the group with a \
             forced failover, or remove the group and register its new master"
        ));
    }
    if let Some(group) = see.record.other_group_followed_by(see.ctx.owners, master, facts) {
        return Some(format!(
            "{what}, a server of the group {group}, and may be a different server now: choose the master with a forced \
             failover, or make {master} a master again"
        ));
    }
    if let Some(other) = competing_master(see) {
        return Some(format!(
            "{what}, and the master {other} may lack some of its data: choose the master with a failover, or point {master} back"
        ));
    }
    if let Some(why) = see.unsettled_restart() {
        return Some(why);
    }
    if let Some(of) = followed.filter(|of| replays_lost_log(see, facts, of)) {
        return Some(format!(
            "{what}, and is still replaying the log of that server; wait for that, or force a failover to {of}"
        ));
    }
    let (other, keys) = see.holder_of_more(master, NOTHING_SHARE)?;
    Some(format!(
        "{what}, and has almost no data, while {other} has {}: choose the master with a failover",
        see.manners().amount(keys)
    ))
}

/// Whether the server that replaced the recorded master by hand follows it again, as after a restart with an old configuration.
/// The recorded master, with these facts, has then continued the group's history, and no instance has got further.
fn is_swapped_back(see: &See<'_>, facts: &Facts) -> bool {
    let followed = see.record.followed_by(facts).and_then(|of| see.watches.current(of));
    let is_ahead =
        |other: &Facts| other.replication_id == facts.replication_id && other.offset > facts.offset;
    followed.is_some_and(|followed| see.record.follows_master(followed))
        && see.record.shares_history(facts)
        && !see.was_cut_off(see.now, facts)
        && !see.watches.keys().filter_map(|addr| see.facts_of(addr)).any(is_ahead)
}

/// Whether the recorded master has lost writes, and is getting them back from `of`. A promotion would end that.
fn replays_lost_log(see: &See<'_>, facts: &Facts, of: &Addr) -> bool {
    let has_more = |source: &Facts| source.offset > facts.offset && !source.log_is_empty;
    see.master().is_some_and(Watch::lost_writes)
        && facts.link_up()
        && see.watches.current(of).is_some_and(has_more)
}

/// A master that prevents the recorded master, now a replica, from being promoted again: it has the same data, or the
/// recorded master follows it. A master that merely returned is made a replica afterwards.
pub(super) fn competing_master<'a>(see: &'a See<'_>) -> Option<&'a Addr> {
    let followed = see.master_facts().and_then(|facts| see.record.followed_by(facts));
    see.other_addrs().find_map(|addr| {
        let facts = see.current(addr).filter(|facts| facts.takes_writes())?;
        let is_adoptable = facts.replication_id.is_none() || see.is_adoptable(facts);
        let is_followed = followed == Some(addr) && !see.follows_by_old_file();
        let has_returned = see.record.is_attached(addr) && see.has_old_role(addr);
        ((is_adoptable || is_followed) && !has_returned).then_some(addr)
    })
}
