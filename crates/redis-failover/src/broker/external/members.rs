//! The members that vote. They are values that outlive their sessions, so that after the death of two nodes the third
//! one is not a majority.
//!
//! A node becomes a member at its first start. The leader makes all other changes, on request.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::RefusalCode;
use failover_core::node::{Leadership, NodeId};
use tokio::time::timeout;

use super::ExternalBroker;
use super::groups::put;
use super::layout::{self, MemberInfo, NodeInfo};
use super::store::{Expect, NotWritten, Op};
use crate::broker::{MemberRole, MemberView, NotChanged};
use crate::config::MEMBERS_MAX;

/// Maximum time until a change is agreed, and then until this node has read it.
const AGREE_TIMEOUT: Duration = Duration::from_secs(5);

impl ExternalBroker {
    /// All members by name.
    pub(crate) fn members(&self) -> Vec<MemberView> {
        let (own, now) = (&self.0.settings.own_node.node, self.0.clock.now());
        let (leader, unreached) = (self.leader(), self.unreached());
        let state = self.cluster_state();
        let view = |(id, member): (&NodeId, &MemberInfo)| {
            let present = state.node(id);
            let is_own = id == own;
            MemberView {
                id: id.clone(),
                addr: Some(present.map_or_else(|| member.addr.clone(), |node| node.addr.clone())),
                http: present.and_then(NodeInfo::http),
                role: if leader.as_ref() == Some(id) {
                    MemberRole::Leader
                } else {
                    MemberRole::Follower
                },
                last_contact_ms: is_own
                    .then(|| state.last_contact().map(|contact| now.since(contact)))
                    .flatten()
                    .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
                log_index: is_own.then(|| self.log_index()),
                reachable: present.is_some() && !unreached.contains_key(id),
                problem: None,
            }
        };
        state.members().iter().map(view).collect()
    }

    /// The leader, which may be this node.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.cluster_state().leadership(self.0.clock.now()) {
            Leadership::Leader(_) => Some(self.0.settings.own_node.node.clone()),
            Leadership::Follower { leader } => Some(leader),
            Leadership::None => None,
        }
    }

    /// The address of another node for calls, while it is running.
    pub(crate) fn address_of(&self, node: &NodeId) -> Option<Addr> {
        self.cluster_state().node(node).map(|node| node.addr.clone())
    }

    /// Adds a running node, in the place of another member if that is named.
    ///
    /// # Errors
    /// If the member was not added, or the outcome is unknown.
    pub(crate) async fn add(&self, addr: &Addr, replaces: Option<&Addr>) -> Result<(), NotChanged> {
        let _alone = self.0.changing.try_lock().map_err(|_| busy())?;
        let (id, out, ops) = {
            let state = self.cluster_state();
            if state.leading_candidacy().is_none() {
                return Err(no_leader());
            }
            let mut out = BTreeSet::new();
            if let Some(replaced) = replaces {
                out = state.members_at(replaced);
                if out.is_empty() {
                    return Err(refused(format!("{replaced} is not a member")));
                }
            }
            let Some((id, node)) = state.running_node_at(addr) else {
                return Err(refused(format!(
                    "the node {addr} is not running: start it first, with the same {}",
                    self.name()
                )));
            };
            // A node becomes a member when it starts, so the one that replaces another usually is one by now.
            let is_member = state.members().contains_key(id);
            if is_member && (out.is_empty() || out.contains(id)) {
                return Err(refused(format!("{addr} is a member already")));
            }
            if state.members().len() - out.len() >= MEMBERS_MAX {
                return Err(refused(format!("a cluster has at most {MEMBERS_MAX} nodes")));
            }
            let info = MemberInfo { addr: node.addr.clone() };
            let put = put(&layout::member(id), &info, Expect::Absent).map_err(refused)?;
            let mut ops: Vec<Op> =
                out.iter().map(|id| Op::Delete { path: layout::member(id) }).collect();
            ops.extend((!is_member).then_some(put));
            (id.clone(), out, ops)
        };
        let is_done = |members: &[NodeId]| {
            members.contains(&id) && out.iter().all(|id| !members.contains(id))
        };
        self.change(ops, is_done).await?;
        tracing::info!("{addr} is a member now");
        Ok(())
    }

    /// Removes a member.
    ///
    /// # Errors
    /// If the member was not removed, or the outcome is unknown.
    pub(crate) async fn remove(&self, addr: &Addr) -> Result<(), NotChanged> {
        let _alone = self.0.changing.try_lock().map_err(|_| busy())?;
        let members = self.members();
        let out = {
            let state = self.cluster_state();
            if state.leading_candidacy().is_none() {
                return Err(no_leader());
            }
            let out = state.members_at(addr);
            if out.is_empty() {
                return Err(refused(format!("{addr} is not a member")));
            }
            if out.len() == state.members().len() {
                return Err(refused(format!(
                    "{addr} is the only member: a cluster needs at least one"
                )));
            }
            out
        };
        let (removed, rest): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| out.contains(&member.id));
        let down: Vec<String> = rest
            .iter()
            .filter(|member| !member.reachable)
            .map(|member| member.id.to_string())
            .collect();
        // Removing a member that is down can only help.
        if down.len() * 2 >= rest.len() && removed.iter().any(|member| member.reachable) {
            return Err(refused(format!(
                "{addr} was not removed, because the other members would have no majority, and no master could be replaced: \
                 first start or remove {}",
                down.join(", ")
            )));
        }
        let ops = out.iter().map(|id| Op::Delete { path: layout::member(id) }).collect();
        self.change(ops, |members| out.iter().all(|id| !members.contains(id))).await
    }

    /// Writes a change as the leader, and waits until this node has read it.
    async fn change(
        &self,
        ops: Vec<Op>,
        is_done: impl Fn(&[NodeId]) -> bool,
    ) -> Result<(), NotChanged> {
        let session = self.session().ok_or_else(no_leader)?;
        let own = self.cluster_state().leading_candidacy().cloned().ok_or_else(no_leader)?;
        let mut members_changed = self.0.members_changed.subscribe();
        let written = timeout(AGREE_TIMEOUT, session.write(Some(&own), &ops)).await;
        match written {
            Ok(Ok(_)) => {}
            Ok(Err(NotWritten::Fenced)) => return Err(no_leader()),
            Ok(Err(NotWritten::Conflict)) => return Err(busy()),
            Ok(Err(NotWritten::Refused(why))) => return Err(refused(why)),
            Ok(Err(NotWritten::Unknown(why))) => return Err(unknown(&why)),
            Err(_) => return Err(unknown("there was no agreement in time")),
        }
        let seen = members_changed.wait_for(|_| is_done(&self.cluster_state().voters()));
        match timeout(AGREE_TIMEOUT, seen).await {
            Ok(_) => Ok(()),
            Err(_) => Err(unknown("it was agreed, but has not reached this node yet")),
        }
    }

    /// The value that makes this node a member, if it has to be written.
    pub(super) fn own_member_op(&self) -> Option<Op> {
        let who = &self.0.settings.own_node;
        let info = MemberInfo { addr: who.addr.clone() };
        let state = self.cluster_state();
        let expect = match state.members().get(&who.node) {
            Some(known) if *known == info => return None,
            Some(_) => Expect::Anything,
            None if state.members().len() >= MEMBERS_MAX => return None,
            None => Expect::Absent,
        };
        put(&layout::member(&who.node), &info, expect).ok()
    }

    /// The problem that another process uses the name of this node: a sentence.
    pub(super) fn duplicate_name_problem(&self) -> Option<String> {
        let who = &self.0.settings.own_node;
        let state = self.cluster_state();
        let other = state.node(&who.node).filter(|node| node.run != who.run)?;
        Some(format!(
            "another process (pid {}, reached at {}) has the name {} too: give each node its own node_addr",
            other.pid, other.addr, who.node
        ))
    }

    /// Why this node cannot vote, if that is known: a sentence.
    pub(super) fn not_member_problem(&self) -> Option<String> {
        let who = &self.0.settings.own_node;
        let state = self.cluster_state();
        let knows_others = !state.members().is_empty();
        (knows_others && !state.members().contains_key(&who.node)).then(|| {
            format!(
                "this node is not a member of its cluster: POST /v1/cluster/members {{\"addr\":\"{}\"}} on a member adds it",
                who.node
            )
        })
    }
}

fn busy() -> NotChanged {
    NotChanged {
        code: RefusalCode::Busy,
        message: "another change of the members is in progress; nothing was done".to_owned(),
    }
}

fn no_leader() -> NotChanged {
    NotChanged {
        code: RefusalCode::NoLeader,
        message: "this node does not lead the cluster; nothing was done".to_owned(),
    }
}

fn refused(why: String) -> NotChanged {
    NotChanged { code: RefusalCode::Refused, message: format!("{why}; nothing was done") }
}

fn unknown(why: &str) -> NotChanged {
    NotChanged {
        code: RefusalCode::UnknownOutcome,
        message: format!("{why}; the change may still happen: check /v1/cluster"),
    }
}
