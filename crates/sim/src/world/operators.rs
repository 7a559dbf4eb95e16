//! Applies operator actions, through the leader or directly on the servers.

use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::addr::Addr;
use failover_core::event::{Event, GroupSpec, Request};
use failover_core::node::GroupName;
use failover_core::record::{GivenRule, GroupEntry, Rule, Status};

use super::drawn::INSTANCES_MAX;
use super::{World, WorldEvent};
use crate::clients::Aim;
use crate::deed::Deed;
use crate::model_redis::{Effect, ModelRole, ProcessState, Server};
use crate::names::{name_of, role_name};
use crate::operations::{BY_HAND_MAX, IdleRequest, Operation};

/// The timeout of a switchover request.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a group is not guarded when it is removed and added again.
const UNGUARDED_FOR: Duration = Duration::from_millis(700);

impl World {
    /// Changes the servers that clients write to.
    pub fn aim_clients(&mut self, aim: Aim) {
        self.clients.aim_at(aim);
    }

    /// Carries out an operator action, unless an operator would not take it now.
    pub fn operate(&mut self, operation: Operation) {
        if !self.is_sensible(&operation) {
            return;
        }
        let group = self.group.clone();
        let named = |to: Option<usize>| to.map(|to| self.addrs[to].clone());
        let add =
            |master| Request::Add(vec![GroupSpec { name: None, master, replicas: Vec::new() }]);
        let follow = |master| Command::Follow { master, master_run_id: None, keep: Keep::Common };
        let request = match operation {
            Operation::Switchover { to } => Request::Switchover {
                group,
                to: named(to),
                timeout: SWITCHOVER_TIMEOUT,
                dry_run: false,
                by: None,
            },
            Operation::Failover { to, force } => {
                Request::Failover { group, to: named(to), force, dry_run: false, by: None }
            }
            Operation::Pause { ms } => {
                let until = ms.map(|ms| self.now + Duration::from_millis(ms));
                Request::Pause { group: Some(group), reason: None, until }
            }
            Operation::Resume => Request::Resume(group),
            Operation::PauseAll => Request::Pause { group: None, reason: None, until: None },
            Operation::ResumeAll => Request::ResumeAll,
            Operation::Rule { server, never } => {
                let given = GivenRule { rule: Rule::Never, expires_at: None };
                let (addr, rule) = (self.addrs[server].clone(), never.then_some(given));
                Request::Rule { group, addr, rule }
            }
            Operation::Replace | Operation::ReplaceByNames => {
                self.add_later(matches!(operation, Operation::ReplaceByNames));
                Request::Remove(vec![group.to_string()])
            }
            Operation::ReplaceByNone => {
                self.add_later(false);
                Request::Replace(Vec::new())
            }
            Operation::ReplaceByAddress => {
                self.add_later(false);
                Request::Remove(vec![self.addrs[self.recorded()].to_string()])
            }
            Operation::Forget(server) => {
                self.forgotten[server] = true;
                Request::Forget { group, addr: self.addrs[server].clone() }
            }
            Operation::AddByName(server) => add(name_of(server)),
            Operation::AddByRole => add(role_name()),
            Operation::Idle(idle) => self.idle_request(idle),
            Operation::AskFollower => return self.ask_follower(&operation),
            Operation::PromoteByHand(server) => {
                let command = Command::Promote { run_id: None, at_least: None, fence: None };
                return self.change_by_hand(&operation, server, &command);
            }
            Operation::FollowByHand { server, of } => {
                let command = follow(self.address_to_follow(of));
                return self.change_by_hand(&operation, server, &command);
            }
            Operation::FollowByName(server) => {
                return self.change_by_hand(&operation, server, &follow(name_of(self.recorded())));
            }
        };
        self.note_operation(&operation);
        self.send_request(request);
    }

    /// Whether an operator would take this action now.
    fn is_sensible(&self, operation: &Operation) -> bool {
        match *operation {
            // An operator does not make another team's server the master.
            Operation::Failover { to, .. } => to.is_none_or(|to| self.strangers.at[to].is_none()),
            // An operator does not remove a group with wrong roles, or one whose record lists pending full copies.
            Operation::Replace
            | Operation::ReplaceByNone
            | Operation::ReplaceByAddress
            | Operation::ReplaceByNames => {
                self.is_healthy()
                    && !self.owes_copies()
                    && !self.has_script
                    && !self.has_server_started_by_name()
            }
            Operation::Forget(server) => self.may_be_forgotten(server),
            Operation::AddByName(_) => self.is_healthy() && !self.has_script,
            // If the name resolved to another server, it would belong to another group.
            Operation::AddByRole => self.is_healthy() && !self.can_move_name(self.recorded()),
            Operation::FollowByName(server) => {
                server != self.recorded() && !self.servers[server].is_ledisdb()
            }
            // While the group is removed, such a request would add it under another name.
            Operation::Idle(_) => self.committed_entry().is_some(),
            Operation::Switchover { .. }
            | Operation::Pause { .. }
            | Operation::Resume
            | Operation::PauseAll
            | Operation::ResumeAll
            | Operation::Rule { .. }
            | Operation::AskFollower
            | Operation::PromoteByHand(_)
            | Operation::FollowByHand { .. } => true,
        }
    }

    /// A request that changes nothing.
    fn idle_request(&self, idle: IdleRequest) -> Request {
        let group = self.group.clone();
        let named = |name: &str| GroupName::new(name).unwrap_or_else(|_| group.clone());
        let stranger = Addr::new("10.9.9.9", 6379).unwrap_or_else(|_| self.addrs[0].clone());
        let master = match self.routes {
            // It may be known by its address for a while.
            Some(_) => self.entry().master.clone(),
            None => self.addrs[self.recorded()].clone(),
        };
        // A LedisDB master does not list all its replicas, and this request may come right after the group was removed.
        let is_named = |addr: &&Addr| self.servers[0].is_ledisdb() && **addr != master;
        let replicas: Vec<Addr> = self.addrs.iter().filter(is_named).cloned().collect();
        let spec = |name: &str| GroupSpec {
            name: Some(named(name)),
            master: master.clone(),
            replicas: replicas.clone(),
        };
        let switchover = |group: GroupName, to: Option<Addr>, dry_run: bool| Request::Switchover {
            group,
            to,
            timeout: SWITCHOVER_TIMEOUT,
            dry_run,
            by: None,
        };
        let failover = |to: Option<Addr>, dry_run: bool| Request::Failover {
            group: group.clone(),
            to,
            force: true,
            dry_run,
            by: None,
        };
        match idle {
            IdleRequest::WouldSwitch => switchover(group, None, true),
            IdleRequest::WouldFailOver => failover(None, true),
            IdleRequest::SwitchToStranger => switchover(group, Some(stranger), false),
            IdleRequest::FailOverToStranger => failover(Some(stranger), false),
            IdleRequest::OfNoGroup => switchover(named("none"), None, false),
            IdleRequest::PauseNothing => {
                Request::Pause { group: Some(named("none")), reason: None, until: None }
            }
            IdleRequest::ResumeNothing => Request::Resume(named("none")),
            IdleRequest::RuleForStranger => Request::Rule { group, addr: stranger, rule: None },
            IdleRequest::ForgetStranger => Request::Forget { group, addr: stranger },
            IdleRequest::ForgetMaster => Request::Forget { group, addr: master },
            IdleRequest::AddAgain => Request::Add(vec![spec("g")]),
            IdleRequest::AddUnderAnotherName => Request::Add(vec![spec("another")]),
            IdleRequest::RemoveNothing => Request::Remove(vec!["none".to_owned()]),
            IdleRequest::ReplaceByItself => Request::Replace(vec![spec("g")]),
            IdleRequest::ReplaceUnderAnotherName => Request::Replace(vec![spec("another")]),
            IdleRequest::AddTwice => Request::Add(vec![spec("one"), spec("another")]),
            IdleRequest::SwitchAtOnce => Request::Switchover {
                group,
                to: None,
                timeout: Duration::ZERO,
                dry_run: false,
                by: None,
            },
            IdleRequest::AddUnderItsName => {
                let spec = GroupSpec { name: Some(group), master: stranger, replicas: Vec::new() };
                Request::Add(vec![spec])
            }
            IdleRequest::AddTooMany => {
                let ports = 1..=u16::try_from(INSTANCES_MAX).unwrap_or(u16::MAX);
                let replicas = ports.filter_map(|port| Addr::new("10.9.9.9", port).ok()).collect();
                Request::Add(vec![GroupSpec { name: None, master: stranger, replicas }])
            }
        }
    }

    /// Whether the server is a replica that the group no longer needs to track. An operator does not forget a former master,
    /// which would return as a second master.
    fn may_be_forgotten(&self, server: usize) -> bool {
        let is = &self.servers[server];
        let follows = is.role() == ModelRole::Replica(self.recorded());
        let known =
            self.committed_entry().and_then(|entry| entry.instances.get(&self.addrs[server]));
        let owes = known.is_some_and(|known| known.copy.is_some() || known.abandoned.is_some());
        // The name of another server may lead to it, which only shows while both are monitored.
        follows && !owes && !is.is_ledisdb() && !self.fenced && self.routes.is_none()
    }

    fn ask_follower(&mut self, operation: &Operation) {
        let leader = self.broker.leader().unwrap_or(0);
        let follower = (leader + 1) % self.nodes.len();
        if follower != leader {
            self.note_operation(operation);
            self.requests += 1;
            let request = Request::ResumeAll;
            self.pass_to_core(follower, Event::Request { id: self.requests, request });
        }
    }

    fn note_operation(&mut self, operation: &Operation) {
        self.counts.operations += 1;
        self.note_deed(Deed::Operation(operation.clone()));
        self.journal.note(self.now, || format!("!! {operation:?}"));
        self.invariants.note_disturbance(self.now);
    }

    fn send_request(&mut self, request: Request) {
        self.requests += 1;
        self.tell_leader(Event::Request { id: self.requests, request });
    }

    /// Changes a role directly on the server, without telling the nodes.
    fn change_by_hand(&mut self, operation: &Operation, server: usize, command: &Command) {
        if self.manual_changes >= BY_HAND_MAX || (self.in_fault_phase && !self.is_healthy()) {
            return;
        }
        self.manual_changes += 1;
        self.note_operation(operation);
        self.changed_by_hand[server] = true;
        let mut out = Vec::new();
        let fresh_id = self.rng.u64(..);
        self.servers[server].run_manual_command(self.now, command, fresh_id, &mut out);
        out.retain(|effect| !matches!(effect, Effect::Promoted { .. }));
        self.apply_effects(server, out);
    }

    /// Whether all servers run in their recorded roles, and no change is in progress.
    fn is_healthy(&self) -> bool {
        let recorded = self.recorded();
        let stands = |(index, server): (usize, &Server)| {
            let right = match server.role() {
                ModelRole::Master => index == recorded && server.takes_writes(),
                ModelRole::Replica(of) => {
                    index != recorded && of == recorded && server.is_link_up()
                }
            };
            right && server.running() == ProcessState::Up
        };
        let open = self.committed_entry().is_none_or(|entry| {
            entry.saga.is_some()
                || entry.status != Status::Active
                || entry.instances.values().any(|known| known.abandoned.is_some())
        });
        let alone = self.broker.record().len() == 1;
        !open && alone && self.servers.iter().enumerate().all(stands)
    }

    /// If a group is added while its master restarts as a replica of a host name, the group is guarded by that name. The
    /// simulator does not look up servers by host name here.
    fn has_server_started_by_name(&self) -> bool {
        self.servers.iter().any(Server::is_started_by_name)
    }

    fn owes_copies(&self) -> bool {
        let known = |entry: &GroupEntry| entry.instances.values().any(|known| known.copy.is_some());
        self.committed_entry().is_some_and(known)
    }

    /// Schedules adding the group again after its removal.
    fn add_later(&mut self, by_names: bool) {
        let master = self.recorded();
        self.schedule_after(UNGUARDED_FOR, WorldEvent::Add { master, by_names, gone: false });
    }

    /// Adds the group again: waits until it is removed, then repeats the request until it exists.
    pub(super) fn add_again(&mut self, master: usize, by_names: bool, gone: bool) {
        let gone = gone || self.committed_entry().is_none();
        if self.committed_entry().is_none() {
            // A group that was registered by host name may have taken over the servers of this group.
            let others: Vec<String> =
                self.broker.record().entries().map(|(name, _)| name.to_string()).collect();
            if !others.is_empty() {
                self.send_request(Request::Remove(others));
            }
            let named = by_names.then(|| name_of(master));
            // The master does not list replicas that are currently away.
            let replicas = self.addrs.iter().filter(|addr| **addr != self.addrs[master]).cloned();
            let spec = GroupSpec {
                name: Some(self.group.clone()),
                master: self.addrs[master].clone(),
                replicas: replicas.chain(named).collect(),
            };
            self.send_request(Request::Add(vec![spec]));
        } else if gone {
            return;
        }
        self.schedule_after(Duration::from_secs(1), WorldEvent::Add { master, by_names, gone });
    }

    /// Repairs the cases that the program only reports: manually created chains, rings in which a server restarted, masters
    /// never seen attached since the group was added again, and servers that were forgotten on request.
    fn repair_by_hand(&mut self) {
        let recorded = self.recorded();
        let view = self.view();
        let says = view.and_then(|view| view.diagnosis.not_acting_because).unwrap_or_default();
        for server in 0..self.servers.len() {
            let known =
                self.committed_entry().and_then(|entry| entry.instances.get(&self.addrs[server]));
            let is = &self.servers[server];
            let stands_alone = is.role() == ModelRole::Master && is.takes_writes();
            let is_forgotten = self.forgotten[server] && known.is_none();
            let is_left = match is.role() {
                ModelRole::Master if is_forgotten => stands_alone && server != recorded,
                ModelRole::Replica(of) if is_forgotten => of != recorded,
                ModelRole::Master => {
                    let is_stranger = known.is_some_and(|known| !known.attached);
                    let is_doubted = says.contains(&format!("{} was a replica and is", is.addr()));
                    stands_alone && server != recorded && (is_stranger || is_doubted)
                }
                ModelRole::Replica(of) => {
                    // The name of a forgotten server belongs to no group.
                    of != recorded && (self.changed_by_hand[server] || self.forgotten[of])
                }
            };
            if !is_left || is.running() != ProcessState::Up {
                continue;
            }
            // LedisDB cannot find the common history of two servers, so the operator forces a full copy.
            let keep = if is.is_ledisdb() && stands_alone { Keep::Nothing } else { Keep::Common };
            self.manual_changes = 0;
            if server == recorded {
                let command = Command::Promote { run_id: None, at_least: None, fence: None };
                self.change_by_hand(&Operation::PromoteByHand(server), server, &command);
            } else {
                let master = self.address_to_follow(recorded);
                let command = Command::Follow { master, master_run_id: None, keep };
                let operation = Operation::FollowByHand { server, of: recorded };
                self.change_by_hand(&operation, server, &command);
            }
        }
    }

    /// If the program asks for a manual failover, the operator chooses the server with the most data.
    fn follow_advice(&mut self) {
        let Some(view) = self.view() else { return };
        let why = view.diagnosis.not_acting_because.unwrap_or_default();
        // A master that was promoted under its address has moved on, and has lost its history in the restart.
        let is_gone = self.routes.is_some()
            && self.index(&view.master).is_none()
            && why.contains("\"force\":true");
        if !is_gone
            && !why.contains("forced failover")
            && !why.contains("choose the master with a failover")
        {
            return;
        }
        let recorded = self.recorded();
        let held = |server: &usize| {
            let is = &self.servers[*server];
            (is.role() == ModelRole::Master, is.data().len())
        };
        let guarded = |server: &usize| {
            let addr = &self.addrs[*server];
            view.instances.iter().any(|instance| instance.addr == *addr)
        };
        let others = (0..self.servers.len()).filter(|server| is_gone || *server != recorded);
        let best = others.filter(guarded).max_by_key(held);
        if let Some(to) = best.filter(|to| self.servers[*to].is_serving()) {
            let (group, to) = (self.group.clone(), Some(self.addrs[to].clone()));
            self.send_request(Request::Failover {
                group,
                to,
                force: true,
                dry_run: false,
                by: None,
            });
        }
    }

    /// A replica that died again before its name led to it stays listed under that address.
    fn forget_left_addresses(&mut self) {
        let instances = self.committed_entry().into_iter().flat_map(|entry| entry.instances.keys());
        let left =
            instances.filter(|_| self.routes.is_some()).find(|addr| self.index(addr).is_none());
        if let Some(addr) = left.cloned() {
            self.send_request(Request::Forget { group: self.group.clone(), addr });
        }
    }

    fn has_rule(&self, server: usize) -> bool {
        let known =
            self.committed_entry().and_then(|entry| entry.instances.get(&self.addrs[server]));
        known.is_some_and(|known| known.rule.is_some())
    }

    /// The operator resumes a halted group, and resumes a paused group after the faults have ended.
    pub(super) fn run_operator(&mut self) {
        let resumes = self.committed_entry().is_some_and(|entry| match entry.status {
            Status::Halted { .. } => true,
            Status::Paused { .. } => !self.in_fault_phase,
            Status::Active | Status::Resuming => false,
        });
        if resumes {
            self.send_request(Request::Resume(self.group.clone()));
        }
        if !self.in_fault_phase {
            self.correct_role_name();
            self.repair_by_hand();
            self.follow_advice();
            self.forget_left_addresses();
            let ruled: Vec<usize> =
                (0..self.addrs.len()).filter(|server| self.has_rule(*server)).collect();
            for server in ruled {
                self.operate(Operation::Rule { server, never: false });
            }
        }
        if resumes || !self.in_fault_phase {
            // The request may have come while there was no leader, or before it was needed.
            self.schedule_after(Duration::from_secs(1), WorldEvent::Operator);
        }
    }
}
