//! What the other voters see of the group: the leader's questions, their answers, and the count against the quorum.
//!
//! An answer counts when it belongs to a question of this leadership that was asked after this node's own suspicion, and
//! for a short time only: a node that was stopped must not testify with what it saw before.

use std::collections::BTreeMap;

use super::{Context, Group, Leading};
use crate::action::Action;
use crate::addr::Addr;
use crate::event::{Sight, Testimony};
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::node::{Leadership, NodeId, Token};
use crate::policy::Policy;
use crate::time::{Time, micros, whole_millis};
use crate::view::{How, NodeView, State};
use crate::watch::{Death, Watch};

/// The other nodes' views of one group, as known to the leader.
#[derive(Debug, Default)]
pub(crate) struct PeerViews {
    heard: BTreeMap<NodeId, PeerReport>,
    /// Questions without an answer.
    asked: BTreeMap<NodeId, OpenQuestion>,
    /// The master failure that this node has announced: as leader to all nodes, so that they probe; as follower with a hint.
    announced: Option<Suspicion>,
    /// The master's trouble for which this node told the leader that it is down.
    testified: Option<Time>,
}

/// Questions to one node that it has not answered.
#[derive(Clone, Copy, Debug)]
struct OpenQuestion {
    first: Time,
    last: Time,
}

/// An announced suspicion about the master.
#[derive(Clone, Copy, Debug)]
struct Suspicion {
    /// When the trouble began.
    since: Time,
    /// Whether the master was down already.
    down: bool,
}

/// The last answer of one node.
#[derive(Debug)]
struct PeerReport {
    /// When it was asked.
    asked_at: Time,
    /// When it answered.
    at: Time,
    /// The master that it had in its record.
    master: Addr,
    dead: Option<Death>,
    sights: BTreeMap<Addr, Sight>,
}

impl PeerReport {
    /// The displayed part of the answer, without its age.
    fn shown(&self) -> Vec<(Addr, State, How)> {
        let sights = self.sights.values();
        sights.map(|sight| (sight.addr.clone(), sight.state, sight.how)).collect()
    }

    /// When to ask again, so that the next answer arrives before this one expires.
    fn stale_at(&self, policy: &Policy) -> Time {
        self.asked_at + policy.testimony_age_max / 2
    }

    fn is_fresh(&self, now: Time, policy: &Policy) -> bool {
        now.since(self.asked_at) <= policy.testimony_age_max || policy.has(Mutation::StaleVotes)
    }
}

impl PeerViews {
    /// The facts of an instance that another node reaches, and which node.
    pub(crate) fn facts(
        &self,
        now: Time,
        policy: &Policy,
        addr: &Addr,
    ) -> Option<(&NodeId, &Facts)> {
        self.heard
            .iter()
            .filter(|(_, heard)| heard.is_fresh(now, policy))
            .filter_map(|(node, heard)| {
                let sight = heard.sights.get(addr).filter(|sight| sight.state == State::Up)?;
                sight.facts.as_ref().map(|(facts, _)| (node, &**facts))
            })
            .max_by_key(|(_, facts)| facts.asked_at)
    }

    /// What the other nodes said of an instance when they were asked last, for people.
    pub(super) fn views<'a>(
        &'a self,
        now: Time,
        addr: &'a Addr,
    ) -> impl Iterator<Item = NodeView> + 'a {
        self.heard.iter().filter_map(move |(node, heard)| {
            let sight = heard.sights.get(addr)?;
            let since = whole_millis(now.since(heard.asked_at));
            Some(NodeView {
                node: node.clone(),
                state: sight.state,
                how: sight.how,
                age_ms: sight.age_ms.saturating_add(since),
            })
        })
    }

    /// Whether a node says since `sign` that this master is dead. Reports about the previous master do not count, including
    /// those from a node whose record is behind.
    fn says_dead(
        &self,
        node: &NodeId,
        master: &Addr,
        sign: Time,
        now: Time,
        policy: &Policy,
    ) -> bool {
        self.heard.get(node).is_some_and(|heard| {
            heard.dead.is_some()
                && (heard.master == *master || policy.has(Mutation::VotesForAnother))
                && (heard.asked_at >= sign || policy.has(Mutation::StaleVotes))
                && heard.is_fresh(now, policy)
        })
    }

    /// Whether a node that was asked at `since` or later sees each of these instances down, or without data; `None` when it
    /// did not say, or does not know one of them. Seeing another of them up takes precedence.
    pub(super) fn sees_lost(
        &self,
        node: &NodeId,
        instances: &[Addr],
        since: Time,
        now: Time,
        policy: &Policy,
    ) -> Option<bool> {
        let heard = self.heard.get(node);
        let heard = heard.filter(|heard| heard.asked_at >= since && heard.is_fresh(now, policy))?;
        let is_lost = |addr: &Addr| {
            let sight = heard.sights.get(addr)?;
            match sight.state {
                State::Down => Some(true),
                State::Up => {
                    Some(sight.facts.as_ref().is_some_and(|(facts, _)| facts.has_no_data()))
                }
                State::Unknown => None,
            }
        };
        if instances.iter().any(|addr| is_lost(addr) == Some(false)) {
            return Some(false);
        }
        instances.iter().all(|addr| is_lost(addr) == Some(true)).then_some(true)
    }

    /// Notes a question.
    fn ask(&mut self, node: &NodeId, now: Time) {
        self.asked.entry(node.clone()).or_insert(OpenQuestion { first: now, last: now }).last = now;
    }

    /// Whether a node was asked, and had no time to answer yet.
    pub(super) fn may_answer(&self, node: &NodeId, now: Time, policy: &Policy) -> bool {
        let asked = self.asked.get(node);
        asked.is_some_and(|asked| now < asked.first + policy.testimony_timeout)
    }

    /// When a node is to be asked next: at once, when it was not asked since the sign; after a pause, when it answered.
    fn due(&self, node: &NodeId, sign: Time, now: Time, policy: &Policy) -> Time {
        if let Some(asked) = self.asked.get(node) {
            return asked.last + policy.testimony_timeout;
        }
        match self.heard.get(node).filter(|heard| heard.asked_at >= sign) {
            None => now,
            Some(heard) => {
                let pause = (now.since(sign) / 10)
                    .clamp(policy.testimony_interval, policy.testimony_age_max / 2);
                heard.at + pause
            }
        }
    }
}

/// Whether enough voters see the master down.
#[derive(Debug)]
pub(super) struct Agreement {
    /// Why not, a sentence; `None` when they do.
    pub(super) missing: Option<String>,
    /// Too few answered at all.
    pub(super) silent: bool,
    /// When a voter is to be asked again.
    pub(super) again_at: Option<Time>,
}

impl Group {
    /// What this node sees of the group, for the leader that asks. It probes again at once, so that the next question finds
    /// something newer.
    pub fn testify(&mut self, ctx: &Context<'_>) -> Testimony {
        let sights = self
            .watches
            .iter()
            .map(|(addr, watch)| {
                let heard = watch.last_reply().unwrap_or(watch.since());
                let facts = watch
                    .current()
                    .map(|facts| (Box::new(facts.clone()), micros(ctx.now.since(facts.asked_at))));
                Sight {
                    addr: addr.clone(),
                    state: watch.state(),
                    how: watch.how(),
                    age_ms: whole_millis(ctx.now.since(heard)),
                    facts,
                }
            })
            .collect();
        let dead = self.sees_dead(ctx.now).map(|seen| seen.death);
        let is_asked_anew = self.master_is_asked_again();
        if let Some(announced) = self.term.peers.announced.as_mut().filter(|_| is_asked_anew) {
            // The state will be known shortly, and the leader should then get a hint.
            announced.down = false;
        }
        // During a rush only the master is probed, for this node's vote. If the leader has that vote and asks again, it
        // cannot reach a replica.
        let trouble = self.master().and_then(Watch::trouble_since);
        let testified = trouble.filter(|_| dead.is_some());
        let asks_again = testified.is_some() && self.term.peers.testified == testified;
        self.term.peers.testified = testified;
        for (addr, watch) in &mut self.watches {
            if !ctx.rushes || trouble.is_none() || asks_again || *addr == self.record.master {
                watch.ask(ctx.now, ctx.now);
            }
        }
        self.send_due_probes(ctx);
        Testimony { master: self.record.master.clone(), dead, sights }
    }

    /// Another node answered this leader.
    pub fn testified(
        &mut self,
        ctx: &Context<'_>,
        node: NodeId,
        token: Token,
        asked_at: Time,
        testimony: Testimony,
    ) {
        let newer = self.term.peers.heard.get(&node).is_none_or(|heard| heard.asked_at <= asked_at);
        if ctx.leadership.token() != Some(token) || !ctx.voters.contains(&node) || !newer {
            return;
        }
        if self.term.peers.asked.get(&node).is_some_and(|asked| asked.last <= asked_at) {
            self.term.peers.asked.remove(&node);
        }
        let Testimony { master, dead, sights } = testimony;
        let sights = sights
            .into_iter()
            .map(|mut sight| {
                if let Some((facts, age)) = &mut sight.facts {
                    // It is at least as new as this, by this node's clock.
                    facts.asked_at = asked_at - std::time::Duration::from_micros(*age);
                }
                (sight.addr.clone(), sight)
            })
            .collect();
        let heard = PeerReport { asked_at, at: ctx.now, master, dead, sights };
        let shown = heard.shown();
        let before = self.term.peers.heard.insert(node, heard);
        self.output.note_news(before.is_none_or(|before| before.shown() != shown));
        self.react(ctx);
    }

    /// A follower suspects the master. Asks the master, and again every voter that did not see it down.
    pub fn hinted(&mut self, ctx: &Context<'_>) {
        if !ctx.leads() {
            return;
        }
        // During a rush, skip probes whose result is already known.
        let master = self.master();
        let in_trouble = master.is_some_and(|watch| watch.trouble_since().is_some());
        if ctx.rushes
            && in_trouble
            && self.term.peers.heard.values().all(|heard| heard.dead.is_some())
        {
            return;
        }
        self.watches.ask(&self.record.master, ctx.now, ctx.now);
        // A question in flight may have been answered before the follower saw it; during a rush, wait for that answer.
        if !ctx.rushes {
            self.term.peers.asked.clear();
        }
        for heard in self.term.peers.heard.values_mut().filter(|heard| heard.dead.is_none()) {
            heard.asked_at = Time::ZERO;
        }
        self.react(ctx);
    }

    /// Tells the others of a master in trouble. The leader asks everyone once per trouble, so that their silence is counted
    /// from about the same moment as its own. A follower hints the leader, once when it begins to suspect and once when it
    /// sees the master down: the leader, whose own silence may have ended earlier, then asks for its vote at once and not at
    /// the next turn.
    pub(super) fn share_suspicion(&mut self, ctx: &Context<'_>) {
        let watch = self.master().filter(|watch| watch.away());
        let Some(watch) = watch else { return };
        let Some(since) = watch.trouble_since() else { return };
        let down = watch.state() == State::Down;
        let announced = self.term.peers.announced.filter(|announced| announced.since == since);
        if let Some(ctx) = &ctx.leading().filter(|_| announced.is_none()) {
            self.ask_peers(ctx, since);
        } else if let Leadership::Follower { leader } = ctx.leadership
            && announced.is_none_or(|announced| down && !announced.down)
        {
            self.output.push(Action::Hint { leader: leader.clone(), group: self.name.clone() });
        }
        let down = down || announced.is_some_and(|announced| announced.down);
        self.term.peers.announced = Some(Suspicion { since, down });
    }

    /// Counts the voters that see the master down since `sign`, and asks those that do not, or not any more.
    pub(super) fn agreement(&mut self, ctx: &Leading<'_>, sign: Time) -> Agreement {
        let quorum = match self.policy.quorum_of(ctx.voters.len()) {
            Ok(quorum) => quorum,
            Err(why) => return Agreement { missing: Some(why), silent: true, again_at: None },
        };
        self.ask_peers(ctx, sign);
        let (mut votes, mut denials) = (0, 0);
        let mut others = Vec::new();
        let mut again_at: Option<Time> = None;
        for node in ctx.voters {
            if node == ctx.me || self.says_dead(ctx, node, sign) {
                votes += 1;
                let due = self.term.peers.due(node, sign, ctx.now, &self.policy);
                let old_at =
                    self.term.peers.heard.get(node).map(|heard| heard.stale_at(&self.policy));
                again_at = again_at.into_iter().chain(old_at.map(|at| at.max(due))).min();
                continue;
            }
            let heard =
                self.term.peers.heard.get(node).filter(|heard| {
                    heard.asked_at >= sign && heard.is_fresh(ctx.now, &self.policy)
                });
            others.push(match heard {
                Some(_) => {
                    denials += 1;
                    format!("{node} does not")
                }
                None => format!("{node} has not answered"),
            });
            let due = self.term.peers.due(node, sign, ctx.now, &self.policy);
            again_at = Some(again_at.map_or(due, |at| at.min(due)));
        }
        if votes >= quorum {
            return Agreement { missing: None, silent: false, again_at };
        }
        let missing = format!(
            "only {votes} of {} voters see it down and {quorum} are needed: {}",
            ctx.voters.len(),
            others.join(", ")
        );
        let silent = votes + denials < quorum;
        Agreement { missing: Some(missing), silent, again_at }
    }

    /// When votes against the master are too old to replace it: the voters are asked once more, and the answer is when to
    /// look again. `None`: enough votes are young.
    ///
    /// Votes that only explain why nothing is done may be older: a group that waits for a candidate for hours need not ask
    /// all voters all the time. Where this node's own connections are refused at this moment, the time that an answer took
    /// is not counted: on busy machines no vote would ever be young enough.
    pub(super) fn renew_old_votes(
        &mut self,
        ctx: &Leading<'_>,
        death: Death,
        sign: Time,
    ) -> Option<Time> {
        let since =
            |heard: &PeerReport| if death == Death::Refusing { heard.at } else { heard.asked_at };
        let quorum = self.policy.quorum_of(ctx.voters.len()).ok()?;
        let old: Vec<&NodeId> = ctx
            .voters
            .iter()
            .filter(|node| *node != ctx.me && self.says_dead(ctx, node, sign))
            .filter(|node| {
                let heard = self.term.peers.heard.get(*node);
                heard.is_some_and(|heard| {
                    ctx.now.since(since(heard)) > self.policy.vote_age_max
                        && !self.policy.has(Mutation::StaleVotes)
                })
            })
            .collect();
        let said = ctx.voters.iter().filter(|node| {
            *node == ctx.me || (self.says_dead(ctx, node, sign) && !old.contains(node))
        });
        if said.count() >= quorum {
            return None;
        }
        for node in old {
            let asked = self.term.peers.asked.get(node);
            if asked.is_none_or(|asked| asked.last + self.policy.testimony_timeout <= ctx.now) {
                self.ask_peer(ctx, node);
            }
        }
        Some(ctx.now + self.policy.testimony_timeout)
    }

    fn says_dead(&self, ctx: &Context<'_>, node: &NodeId, sign: Time) -> bool {
        self.term.peers.says_dead(node, &self.record.master, sign, ctx.now, &self.policy)
    }

    /// Asks the voters that did not say since `sign` that the master is down, each when its turn has come. All of them,
    /// when an instance can be reached only through one of them.
    pub(super) fn ask_peers(&mut self, ctx: &Leading<'_>, sign: Time) {
        let master = &self.record.master;
        let blind =
            self.watches.iter().any(|(addr, watch)| addr != master && watch.is_out_of_reach());
        for node in ctx.voters.iter().filter(|node| *node != ctx.me) {
            let heard = self.term.peers.heard.get(node);
            let agrees = self.says_dead(ctx, node, sign)
                && heard.is_some_and(|heard| heard.stale_at(&self.policy) > ctx.now);
            let due = self.term.peers.due(node, sign, ctx.now, &self.policy);
            if agrees && !blind || due > ctx.now {
                continue;
            }
            self.ask_peer(ctx, node);
        }
    }

    fn ask_peer(&mut self, ctx: &Leading<'_>, node: &NodeId) {
        self.term.peers.ask(node, ctx.now);
        let (node, group) = (node.clone(), self.name.clone());
        self.output.push(Action::AskPeer { node, group, token: ctx.token });
    }

    /// The newest facts of an instance, from this node or from one that reaches it.
    pub(super) fn facts_of(&self, now: Time, addr: &Addr) -> Option<&Facts> {
        self.borrowed(now, addr).map(|(_, facts)| facts).or_else(|| self.watches.facts(addr))
    }

    /// The node that reaches an instance which this node does not reach, or which refuses its login; `None` when this node
    /// reaches it itself, or no node does.
    pub(super) fn reached_by(&self, now: Time, addr: &Addr) -> Option<&NodeId> {
        self.borrowed(now, addr).map(|(node, _)| node)
    }

    /// What another node read of an instance that is out of this node's reach, and which node.
    fn borrowed(&self, now: Time, addr: &Addr) -> Option<(&NodeId, &Facts)> {
        self.watches.get(addr).filter(|watch| watch.is_out_of_reach())?;
        self.term.peers.facts(now, &self.policy, addr)
    }

    /// Forgets the answers of nodes that are no longer voters after a membership change.
    pub(super) fn forget_former_voters(&mut self, ctx: &Context<'_>) {
        self.term.peers.heard.retain(|node, _| ctx.voters.contains(node));
        self.term.peers.asked.retain(|node, _| ctx.voters.contains(node));
    }
}
