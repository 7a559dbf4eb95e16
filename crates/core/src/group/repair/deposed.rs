//! The recorded master answers, but is a replica or refuses writes.

use crate::addr::Addr;
use crate::group::amounts::{EMPTY_SHARE, NOTHING_SHARE};
use crate::group::{Diagnosis, Group, Leading};
use crate::instance::Facts;
use crate::record::Kind;
use crate::time::Time;
use crate::watch::Watch;

impl Group {
    /// The recorded master was made a replica by hand. The server that it follows is adopted if it is a master; else the
    /// recorded master is made the master again. The sentence says why neither is done yet; `None`: it is a master.
    pub(in crate::group) fn consider_deposed(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let master = self.record.master.clone();
        let watch = self.watches.serving(&master)?;
        let facts = watch.facts_since(self.reign.since())?;
        let Some(of) = facts.follows().cloned() else {
            let refuses = facts.read_only;
            return refuses.then(|| self.consider_refusing(ctx)).flatten();
        };
        if self.is_another_server(facts, &of) {
            return Some(format!(
                "at {master} this node reaches another server than the previous leader did: a replica of {of}, which is the \
                 master. This node does nothing. Register the group with an address that leads to the same server from \
                 every node"
            ));
        }
        // What was read before this leadership may be outdated: another leader may have acted on it.
        let standing_since = watch.standing_since().max(self.term.since());
        let restarted = match self.manners().keeps_role {
            true => facts.run_id != self.record.master_run_id,
            // Without a run id, check whether it was away and came back in this role.
            false => watch.came_back_so(),
        };
        let known = facts.replication_id.as_ref().is_none_or(|id| self.record.lineage.contains(id));
        // A process that was just started has another history, but keeps its data until it has a link.
        let ours = known || restarted && !facts.link_up();
        let what = match restarted {
            true => format!("{master} restarted as a replica of {of}"),
            false => format!("{master} was made a replica of {of} by hand"),
        };
        if !self.hear_everyone(ctx.now, standing_since) {
            return Some(format!("{what}; asking every instance for its role"));
        }
        if let Some(heir) = self.made_by_hand(ctx.now, standing_since) {
            // An old configuration file, not an operator, chose the data of that server.
            let share = if restarted { EMPTY_SHARE } else { NOTHING_SHARE };
            if let Some((other, keys)) = self.holder_of_more(&heir, share) {
                return Some(format!(
                    "{what}, which has much less data than {other} with {keys} {}: choose the master with a failover",
                    self.manners().holds
                ));
            }
            let (entry, history) =
                self.adopt(ctx.now, ctx.me, &heir, Diagnosis::MasterBecameReplica);
            self.propose(
                ctx,
                format!("{heir} is adopted as the master of {}", self.name),
                entry,
                Some(history),
            );
            return Some(what);
        }
        if !ours {
            return Some(format!(
                "{what}, and has already copied its data, so that this cannot be undone. Promote an instance of the group \
                 with a forced failover, or remove the group and register its new master"
            ));
        }
        if let Some(other) = self.rival(ctx.now) {
            return Some(format!(
                "{what}, and the master {other} may lack some of its data: choose the master with a failover, or point \
                 {master} back"
            ));
        }
        if let Some(doubt) = self.restart_in_doubt() {
            return Some(doubt);
        }
        if let Some((other, keys)) = self.holder_of_more(&master, NOTHING_SHARE) {
            return Some(format!(
                "{what}, and has almost no data, while {other} has {keys} {}: choose the master with a failover",
                self.manners().holds
            ));
        }
        let by_old_file = restarted && self.record.called(&of).is_some();
        let due = match restarted {
            // A ring of replicas without a master is never wanted.
            true if by_old_file => Ok(format!("{what}, and there is no master")),
            // Its configuration file has a name that is unknown here. Repeated restarts do not count as a conflict with an
            // operator.
            true => self.tolerate_drift(ctx.now, &master, what),
            false => self.judge_drift(ctx.now, &master, what),
        };
        match due {
            Ok(why) if !by_old_file && !self.hear_everyone(ctx.now, self.undo_due_at(&master)) => {
                Some(format!("{why}; asking every instance for its role"))
            }
            Ok(why) => self.repair_unless_failing(ctx, &master, Kind::Repair, why, !restarted),
            Err(why) => Some(why),
        }
    }

    /// The recorded master refuses writes, and not because of our switchover. This is undone like a manual change.
    fn consider_refusing(&mut self, ctx: &Leading<'_>) -> Option<String> {
        let master = self.record.master.clone();
        let what = format!("{master} was made to refuse all writes");
        match self.judge_drift(ctx.now, &master, what) {
            Ok(why) => self.repair_unless_failing(ctx, &master, Kind::Repair, why, true),
            Err(why) => Some(why),
        }
    }

    /// A master that prevents the recorded master, now a replica, from being promoted again: it has the same data, or the
    /// recorded master follows it. A master that merely returned is made a replica afterwards.
    pub(super) fn rival(&self, now: Time) -> Option<&Addr> {
        let recorded = self.watches.facts(&self.record.master);
        let followed = recorded.and_then(|facts| self.record.followed_by(facts));
        // If servers do not persist roles, a master that returned with no more data than the recorded master merely has its
        // old role.
        let forgot = |watch: &Watch, facts: &Facts| {
            !facts.flavor.manners().keeps_role
                && watch.returned()
                && recorded.is_some_and(|recorded| facts.offset <= recorded.offset)
        };
        let is_rival = |addr: &Addr, watch: &Watch, facts: &Facts| {
            let heir = facts.replication_id.is_none() || self.is_heir(now, facts);
            let followed = followed == Some(addr) && !self.follows_by_old_file();
            facts.takes_writes() && (heir || followed) && !forgot(watch, facts)
        };
        let mut others = self.others();
        let rival = others.find(|(addr, watch)| {
            watch.current().is_some_and(|facts| is_rival(addr, watch, facts))
        });
        rival.map(|(addr, _)| addr)
    }
}
