//! The world at the start of a run.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::{Event, GroupSpec, Request};
use failover_core::fleet::Policies;
use failover_core::instance::Flavor;
use failover_core::node::GroupName;
use failover_core::policy::Policy;
use failover_core::time::Time;
use fastrand::Rng;

use super::agenda::Agenda;
use super::drawn::{capacity, draw_hook_events, draw_policy, draw_rules, draw_servers};
use super::node::ModelNode;
use super::role_name::RoleName;
use super::routes::Routes;
use super::strangers::Strangers;
use super::{Counts, World, WorldEvent, hooks};
use crate::clients::{Aim, ModelClients};
use crate::invariants::{Invariants, Reachability};
use crate::journal::RunLog;
use crate::model_broker::ModelBroker;
use crate::model_redis::{ModelRole, Server, Settings};
use crate::name_service::{ADDRESSES, NameService};
use crate::names::{Naming, host_names, ip_address, name_of, role_name};
use crate::network::ModelNetwork;
use crate::{Options, SERVERS, flavor_of};

/// One run in this many writes its journal and replays it.
const TWIN_SEEDS: u64 = 500;

impl World {
    /// Creates a healthy group that is guarded from the start.
    pub fn new(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::with_seed(seed);
        let started = Time::from_millis(1_000_000_000);
        let group = GroupName::new("g").unwrap_or_else(|why| panic!("{why}"));
        let has_names = options.names.is_some() || options.role_name;
        let flavor = flavor_of(seed, options);
        let mut servers = start_servers(&mut rng, options, flavor, started);
        let addrs: Vec<Addr> = servers.iter().map(Server::addr).cloned().collect();
        let targets = match has_names {
            true => host_names().chain((0..ADDRESSES).map(ip_address)).collect(),
            false => addrs.clone(),
        };
        let drawn = draw_policy(&mut rng);
        let mut policy =
            options.policy.clone().unwrap_or(if options.draw { drawn } else { Policy::default() });
        if options.draw && options.policy.is_none() {
            draw_servers(seed, &mut servers);
            draw_rules(seed, &mut policy, &addrs);
        }
        options.set_mistake(&mut policy);
        let aim = if options.draw && rng.u8(..4) == 0 { Aim::Everyone } else { Aim::Recorded };
        let drawn = if options.draw && rng.bool() { 3 } else { 1 };
        let count = options.nodes.unwrap_or(drawn);
        let policies = Policies {
            default: policy.clone(),
            told: if options.draw { draw_hook_events(seed) } else { BTreeSet::new() },
            room: Some(capacity()),
            ..Policies::default()
        };
        let has_twin = options.draw && seed.is_multiple_of(TWIN_SEEDS);
        let nodes: Vec<ModelNode> = (0..count)
            .map(|index| ModelNode::new(index, &policies, has_twin, &group, &targets, started))
            .collect();
        let mut world = Self {
            started,
            now: started,
            network: ModelNetwork::new(&mut rng, SERVERS),
            rng,
            fault_rng: Rng::with_seed(seed ^ 0xfa7e),
            rare_rng: Rng::with_seed(seed ^ 0x85f4),
            rarest_rng: Rng::with_seed(seed ^ 0xa9a7),
            recovery_rng: Rng::with_seed(seed ^ 0x3e5c),
            plan: options.deeds.clone(),
            has_fixed_deeds: options.deeds.is_some(),
            deeds: Vec::new(),
            manual_changes: 0,
            changed_by_hand: vec![false; SERVERS],
            forgotten: vec![false; SERVERS],
            requests: 1,
            agenda: Agenda::new(),
            group,
            servers,
            strangers: Strangers::draw(seed, flavor, options.draw),
            role_name: RoleName::draw(seed, options.draw && !has_names),
            reads_newest_only: options.newest_only,
            has_script: options.role_name,
            routes: has_names.then(|| Routes::new(NameService::new(seed, count), options.names)),
            cut_rng: (options.cut_leader && count > 1).then(|| Rng::with_seed(seed ^ 0xc071)),
            broker: ModelBroker::new(nodes.len(), options.late_commits),
            recorded: None,
            nodes,
            stuck: Vec::new(),
            clients: ModelClients::new(aim),
            spare_effects: Vec::new(),
            spare_outputs: Vec::new(),
            wrong: options.wrong,
            fenced: policy.fence().is_some() && flavor != Flavor::Ledisdb,
            hooks: hooks::ModelHooks::new(seed, options.draw),
            journal: RunLog::new(started, options),
            trace: Vec::new(),
            invariants: Invariants::new(started, &policy, count),
            reachability: Reachability::new(SERVERS, started, policy.max_down_time),
            violation: None,
            counts: Counts::default(),
            in_fault_phase: false,
            round: 0,
            addrs,
        };
        world.start_timers_and_nodes();
        world.register(seed, options);
        world
    }

    fn start_timers_and_nodes(&mut self) {
        for server in 0..SERVERS {
            self.schedule_cron(server);
        }
        self.schedule_after(Duration::from_millis(1), WorldEvent::Write);
        for node in 0..self.nodes.len() {
            self.restore_record(node);
        }
        self.heartbeat();
    }

    /// Asks the leader to guard the group.
    fn register(&mut self, seed: u64, options: &Options) {
        // A replica that was added later is often not listed.
        let unlisted = usize::from(options.role_name && seed.is_multiple_of(2));
        let listed =
            self.addrs[1 + unlisted..].iter().filter(|_| options.names == Some(Naming::Listed));
        let spec = GroupSpec {
            name: Some(self.group.clone()),
            master: if options.role_name { role_name() } else { self.addrs[0].clone() },
            replicas: listed.cloned().collect(),
        };
        self.tell_leader(Event::Request { id: 1, request: Request::Add(vec![spec]) });
    }
}

/// A master and its replicas.
fn start_servers(rng: &mut Rng, options: &Options, flavor: Flavor, started: Time) -> Vec<Server> {
    let announces = options.names == Some(Naming::Announced);
    let addrs = Vec::from_iter((0..SERVERS).map(if announces { name_of } else { ip_address }));
    let banned = rng.usize(..SERVERS);
    let priority = |rng: &mut Rng, index: usize| match rng.u8(..10) {
        // At most one server gets priority 0, so that another one can be promoted.
        0 if options.draw && index == banned => 0,
        1 | 2 if options.draw => 50,
        _ => 100,
    };
    // Either so small that a replica is often too far behind for a partial resync, or the default of real servers.
    let backlog_bytes_max = match rng.u8(..4) {
        0 if options.draw => rng.u64(500..20_000),
        _ => Settings::default().backlog_bytes_max,
    };
    let rewrites = !options.read_only_config;
    let flushdb = options.flushdb && flavor == Flavor::Redis;
    let settings = Settings {
        flavor,
        backlog_bytes_max,
        rewrites,
        log_keeps_offset: flushdb,
        flushes_before_copy: flushdb,
        undated_dumps: options.undated_dumps,
        ..Settings::default()
    };
    let mut servers: Vec<Server> = (0..SERVERS)
        .map(|index| {
            let id = rng.u64(..);
            let drawn = priority(rng, index);
            // LedisDB always reports the same priority, and has no setting by which replicas fence their master.
            let priority = if flavor == Flavor::Ledisdb { settings.priority } else { drawn };
            let part = if index == 0 { ModelRole::Master } else { ModelRole::Replica(0) };
            let settings = Settings { priority, ..settings };
            Server::new(index, &addrs, part, settings, started, id)
        })
        .collect();
    if options.names.is_some() {
        servers.iter_mut().for_each(Server::use_names);
    }
    servers
}
