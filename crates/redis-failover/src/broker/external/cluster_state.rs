//! Who is running, who votes, who leads, and whether this node may act now.
//!
//! While this node is paused, the store's clock for its session goes on. So a leader measures by its own clock, from
//! the moment when it *sent* the last renewal that was acknowledged, and stops before its session can have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::{Leadership, NodeId, Token};
use failover_core::time::Time;

use super::layout::{CandidateInfo, MemberInfo, NodeInfo, ParsedPath};
use super::store::{Candidacy, Item};

/// How long a confirmation of the leader is valid. A command is written sooner, or not at all.
const CONFIRMED_MAX: Duration = Duration::from_millis(250);

/// A node that could lead.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LeaderCandidate {
    path: String,
    node: NodeId,
    /// The run of the node. The original does not write it.
    run: Option<u64>,
}

/// What is known about the nodes.
#[derive(Debug, Default)]
pub(super) struct ClusterState {
    /// The candidates by age: the oldest one leads.
    candidates: BTreeMap<u64, LeaderCandidate>,
    nodes: BTreeMap<NodeId, NodeInfo>,
    members: BTreeMap<NodeId, MemberInfo>,
    session: Option<OwnSession>,
    /// The last time at which the store answered.
    contact: Option<Time>,
    confirmed: Option<(Token, Time)>,
}

/// This node's session.
#[derive(Debug)]
struct OwnSession {
    own: Candidacy,
    lease: Duration,
    /// When the last renewal was sent that proved the candidacy of this node.
    renewed: Option<Time>,
    /// Whether all stored values were read.
    is_read: bool,
}

impl ClusterState {
    /// A new session began. Forgets the state of the one before.
    pub(super) fn begin(&mut self, own: Candidacy, lease: Duration) {
        self.session = Some(OwnSession { own, lease, renewed: None, is_read: false });
        self.confirmed = None;
    }

    /// The session ended.
    pub(super) fn end(&mut self) {
        self.session = None;
        self.confirmed = None;
        self.candidates.clear();
        self.nodes.clear();
    }

    /// Forgets everything that was stored, before all of it is read again.
    pub(super) fn clear_stored(&mut self) {
        self.candidates.clear();
        self.nodes.clear();
        self.members.clear();
    }

    /// Records that all stored values were read.
    pub(super) fn mark_read(&mut self) {
        if let Some(session) = &mut self.session {
            session.is_read = true;
        }
    }

    /// Records that the connection was lost, so the values may be outdated.
    pub(super) fn mark_unread(&mut self) {
        if let Some(session) = &mut self.session {
            session.is_read = false;
        }
    }

    /// Takes a value from the store. Ignores values that do not belong to nodes.
    pub(super) fn apply_value(&mut self, path: &str, item: Option<&Item>) {
        fn read<T: serde::de::DeserializeOwned>(item: Option<&Item>) -> Option<T> {
            serde_json::from_slice(&item?.value).ok()
        }
        match ParsedPath::of(path) {
            ParsedPath::Candidate => {
                self.candidates.retain(|_, candidate| candidate.path != path);
                if let Some(item) = item {
                    // The first candidate leads, even if its value cannot be read.
                    let info: Option<CandidateInfo> = read(Some(item));
                    let run = info.as_ref().and_then(|info| info.run);
                    let node = info.map_or_else(|| NodeId::new(path), |info| info.name());
                    let candidate = LeaderCandidate { path: path.to_owned(), node, run };
                    self.candidates.insert(item.created, candidate);
                }
            }
            ParsedPath::Node(id) => match read(item) {
                Some(info) => drop(self.nodes.insert(id, info)),
                None => drop(self.nodes.remove(&id)),
            },
            ParsedPath::Member(id) => match read(item) {
                Some(info) => drop(self.members.insert(id, info)),
                None => drop(self.members.remove(&id)),
            },
            ParsedPath::Masters
            | ParsedPath::Secret
            | ParsedPath::Marker
            | ParsedPath::Group(_)
            | ParsedPath::History(..)
            | ParsedPath::Other => {}
        }
    }

    /// The store answered a request that was sent at that time. With `renewed`, that also proved the candidacy of this
    /// node.
    pub(super) fn record_answer(&mut self, sent: Time, renewed: Option<&Candidacy>) {
        self.contact = self.contact.max(Some(sent));
        if let Some(session) = &mut self.session
            && renewed == Some(&session.own)
        {
            session.renewed = session.renewed.max(Some(sent));
        }
    }

    /// Records which leader the store reported, for a request that was sent at that time.
    pub(super) fn confirm(&mut self, leader: Option<u64>, sent: Time) {
        self.confirmed = leader.map(|leader| (Token(leader), sent));
    }

    /// The candidacy of this node, if it is the first one.
    pub(super) fn leading_candidacy(&self) -> Option<&Candidacy> {
        let own = &self.session.as_ref()?.own;
        let first = *self.candidates.first_key_value()?.0;
        (first == own.created).then_some(own)
    }

    /// Whether the candidacy of this node still exists, as far as is known.
    pub(super) fn is_candidate(&self) -> bool {
        let Some(session) = &self.session else { return false };
        !session.is_read || self.candidates.contains_key(&session.own.created)
    }

    /// The token under which this node may act now.
    pub(super) fn acting_token(&self, now: Time) -> Option<Token> {
        let own = self.leading_candidacy()?;
        let session = self.session.as_ref().filter(|session| session.is_read)?;
        let age = now.since(session.renewed?);
        (age < session.lease).then_some(Token(own.created))
    }

    /// Whether this node may send a command for the leader with this token, because it was confirmed a moment ago.
    pub(super) fn follows(&self, token: Token, now: Time) -> bool {
        let confirmed = self.confirmed.filter(|(leader, _)| *leader == token);
        confirmed.is_some_and(|(_, sent)| now.since(sent) < CONFIRMED_MAX)
    }

    /// Who leads, as far as this node can know.
    pub(super) fn leadership(&self, now: Time) -> Leadership {
        if let Some(token) = self.acting_token(now) {
            return Leadership::Leader(token);
        }
        let Some(session) = &self.session else { return Leadership::None };
        let is_fresh = self.contact.is_some_and(|contact| now.since(contact) < session.lease);
        // The first candidate may be this node's previous session, until the store ends it.
        let me = self.candidates.get(&session.own.created).map(|own| &own.node);
        match self.candidates.values().next() {
            Some(first) if is_fresh && me != Some(&first.node) && self.is_alive(first) => {
                Leadership::Follower { leader: first.node.clone() }
            }
            Some(_) | None => Leadership::None,
        }
    }

    /// Whether the process of a candidate is still the current run of its node, as far as is known.
    fn is_alive(&self, candidate: &LeaderCandidate) -> bool {
        candidate
            .run
            .is_none_or(|run| self.nodes.get(&candidate.node).is_some_and(|node| node.run == run))
    }

    /// The newest known token.
    pub(super) fn term(&self) -> Option<u64> {
        self.candidates.first_key_value().map(|(created, _)| *created)
    }

    pub(super) fn last_contact(&self) -> Option<Time> {
        self.contact
    }

    /// The members that vote, sorted.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        self.members.keys().cloned().collect()
    }

    /// The members that are not running, sorted; `None` while the values are not read completely.
    pub(super) fn absent(&self) -> Option<Vec<NodeId>> {
        self.session.as_ref().filter(|session| session.is_read)?;
        Some(self.members.keys().filter(|id| !self.nodes.contains_key(id)).cloned().collect())
    }

    pub(super) fn members(&self) -> &BTreeMap<NodeId, MemberInfo> {
        &self.members
    }

    /// The entry of a running node.
    pub(super) fn node(&self, id: &NodeId) -> Option<&NodeInfo> {
        self.nodes.get(id)
    }

    /// The members that have this name, or are or were reached at this address.
    pub(super) fn members_at(&self, addr: &Addr) -> BTreeSet<NodeId> {
        let name = NodeId::new(&addr.to_string());
        let is_it = |(id, member): &(&NodeId, &MemberInfo)| {
            **id == name || member.addr == *addr || self.is_at(id, addr)
        };
        self.members.iter().filter(is_it).map(|(id, _)| id.clone()).collect()
    }

    /// The running node with this name or address.
    pub(super) fn running_node_at(&self, addr: &Addr) -> Option<(&NodeId, &NodeInfo)> {
        let name = NodeId::new(&addr.to_string());
        self.nodes.iter().find(|(id, _)| **id == name || self.is_at(id, addr))
    }

    fn is_at(&self, id: &NodeId, addr: &Addr) -> bool {
        self.nodes
            .get(id)
            .is_some_and(|node| node.addr == *addr || node.http.as_ref() == Some(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(1000);

    fn at(ms: u64) -> Time {
        Time::from_millis(1_000_000 + ms)
    }

    fn candidate(created: u64, node: &str) -> (String, Item) {
        let value = format!(r#"{{"addr":"x","node":"{node}"}}"#).into_bytes();
        (format!("candidates/{created}"), Item { value, created, version: 0, changed: created })
    }

    fn fence(created: u64) -> Candidacy {
        Candidacy { path: format!("candidates/{created}"), created }
    }

    /// The candidate 7, with these others.
    fn standing(others: &[u64]) -> ClusterState {
        let mut standing = ClusterState::default();
        standing.begin(fence(7), LEASE);
        for created in others.iter().chain(&[7]) {
            let (path, item) = candidate(*created, &format!("n{created}"));
            standing.apply_value(&path, Some(&item));
        }
        standing.mark_read();
        standing
    }

    #[test]
    fn the_first_candidate_acts_while_its_lease_holds() {
        let mut standing = standing(&[9]);
        assert_eq!(standing.leadership(at(0)), Leadership::None, "nothing was acknowledged");
        standing.record_answer(at(0), None);
        assert_eq!(standing.acting_token(at(1)), None, "an answer alone proves no place");
        standing.record_answer(at(0), Some(&fence(7)));
        assert_eq!(standing.acting_token(at(999)), Some(Token(7)));
        assert_eq!(standing.acting_token(at(1000)), None);
        standing.record_answer(at(500), Some(&fence(7)));
        standing.record_answer(at(100), Some(&fence(7)));
        assert_eq!(
            standing.acting_token(at(1499)),
            Some(Token(7)),
            "a late answer takes nothing back"
        );
        standing.record_answer(at(1400), Some(&fence(3)));
        assert_eq!(standing.acting_token(at(1500)), None, "an answer to the session before");
    }

    #[test]
    fn a_leader_does_not_act_before_it_has_read_the_record() {
        let mut standing = standing(&[]);
        standing.record_answer(at(0), Some(&fence(7)));
        assert_eq!(standing.acting_token(at(1)), Some(Token(7)));
        standing.mark_unread();
        assert_eq!(standing.acting_token(at(1)), None);
        standing.mark_read();
        standing.end();
        assert_eq!(standing.leadership(at(1)), Leadership::None);
    }

    #[test]
    fn a_node_does_not_follow_its_own_previous_session() {
        let mut standing = standing(&[]);
        let (path, previous) = candidate(3, "n7");
        standing.apply_value(&path, Some(&previous));
        standing.record_answer(at(0), None);
        assert_eq!(standing.leadership(at(1)), Leadership::None);
    }

    #[test]
    fn the_first_node_is_followed_while_the_store_answers() {
        let mut standing = standing(&[3, 5]);
        standing.record_answer(at(0), None);
        let leader = NodeId::new("n3");
        assert_eq!(standing.leadership(at(1)), Leadership::Follower { leader });
        assert_eq!(standing.leadership(at(1000)), Leadership::None, "it may have ended since");
        standing.record_answer(at(1000), None);
        standing.apply_value("candidates/3", None);
        let leader = NodeId::new("n5");
        assert_eq!(standing.leadership(at(1001)), Leadership::Follower { leader });
        let item = |run: u64| Item {
            value: format!(r#"{{"addr":"a:1","http":null,"pid":1,"run":{run}}}"#).into_bytes(),
            created: 5,
            version: 0,
            changed: 5,
        };
        let mut of_run = item(3);
        of_run.value = br#"{"addr":"x","node":"n5","run":3}"#.to_vec();
        standing.apply_value("candidates/5", Some(&of_run));
        assert_eq!(standing.leadership(at(1001)), Leadership::None, "its node is gone");
        standing.apply_value("nodes/n5", Some(&item(4)));
        assert_eq!(standing.leadership(at(1001)), Leadership::None, "it was started again");
        standing.apply_value("nodes/n5", Some(&item(3)));
        assert_ne!(standing.leadership(at(1001)), Leadership::None);
        standing.apply_value("candidates/5", None);
        assert_eq!(standing.leadership(at(1001)), Leadership::None, "it is this one, unproved");
        standing.apply_value("candidates/7", None);
        assert!(!standing.is_candidate());
    }

    #[test]
    fn a_command_is_written_for_a_leader_that_was_just_confirmed() {
        let mut standing = standing(&[3]);
        assert!(!standing.follows(Token(3), at(0)));
        standing.confirm(Some(3), at(0));
        assert!(standing.follows(Token(3), at(249)));
        assert!(!standing.follows(Token(3), at(250)));
        assert!(!standing.follows(Token(2), at(1)), "another one leads");
        standing.confirm(None, at(1));
        assert!(!standing.follows(Token(3), at(2)));
    }

    #[test]
    fn members_stay_when_their_node_goes() {
        let mut standing = standing(&[]);
        let item = |value: &str| Item { value: value.into(), created: 1, version: 1, changed: 1 };
        let node = item(r#"{"addr":"127.0.0.1:2","http":"127.0.0.1:1","pid":9}"#);
        standing.apply_value("members/127.0.0.1:1", Some(&item(r#"{"addr":"127.0.0.1:2"}"#)));
        standing.apply_value("nodes/127.0.0.1:1", Some(&node));
        let id = NodeId::new("127.0.0.1:1");
        for addr in ["127.0.0.1:1", "127.0.0.1:2"] {
            assert_eq!(standing.members_at(&addr.parse().expect("address")), [id.clone()].into());
        }
        standing.apply_value("nodes/127.0.0.1:1", None);
        assert!(standing.node(&id).is_none());
        assert_eq!(standing.voters(), std::slice::from_ref(&id));
        standing.apply_value("members/127.0.0.1:1", None);
        assert!(standing.voters().is_empty());
    }
}
