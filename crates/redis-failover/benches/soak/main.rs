//! `make soak`: runs three nodes and some servers, each on its own host, under random faults for
//! any length of time.
//!
//! Each round injects a few faults, ends them, and waits until the group is healthy. Then there
//! must be one master, all servers must hold the same data, and every write that was acknowledged
//! well before the first fault must still exist. If replicas copy a restarted master at once
//! (`repl-diskless-sync-delay 0`), a busy machine may be too slow to save the data. If every
//! server has a fault, none may be there to save them. The history must then report the loss.
//! Odd seeds turn fencing on, and every server must be fenced again.
//! `SOAK_SEED` repeats a run as closely as real processes allow. `SOAK_ROUNDS` limits the number
//! of rounds.

#![allow(clippy::print_stdout, reason = "what happens is what this program is for")]

mod client;
#[path = "../../tests/common/mod.rs"]
mod common;
mod fault;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::{Client, key_of};
use common::scenario::{failed_servers, failovers};
use common::{Cluster, Group, Network, Options, PATIENCE, Server, ServerKind, now, wait_until};
use fault::Fault;

const NODES: usize = 3;
const ROUNDS: u64 = 100;
/// After this many rounds, new servers are started with the next seed. The data grows with each
/// round, and a server does not answer while its data is compared.
const ROUNDS_OF_A_SET: u64 = 20;
/// The most faults in one round.
const FAULTS_MAX: usize = 3;
/// A group must recover within this time. A failed repair is retried after up to a minute.
const HEALED_WITHIN: Duration = Duration::from_secs(120);
/// The interval at which the reason for a slow recovery is printed.
const SLOW: Duration = Duration::from_secs(5);
/// A write that is this much older than a fault has reached every connected replica.
const SURELY_COPIED: Duration = Duration::from_secs(1);
/// How many keys are read in one request.
const KEYS_AT_ONCE: usize = 1000;

struct Soak {
    network: Network,
    cluster: Cluster,
    group: Group,
    name: String,
    client: Client,
    random: fastrand::Rng,
    /// Whether a restarted master waits for more replicas before it starts a full sync, which is
    /// the default.
    copies_late: bool,
    is_fenced: bool,
}

fn main() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let seed = number("SOAK_SEED").unwrap_or_else(|| fastrand::u64(..1_000_000));
    let rounds = number("SOAK_ROUNDS").unwrap_or(ROUNDS);
    let mut lost = 0;
    for set in 0..rounds.div_ceil(ROUNDS_OF_A_SET) {
        println!("SOAK_SEED={}", seed + set);
        let mut soak = Soak::start(seed + set);
        for round in 1..=ROUNDS_OF_A_SET.min(rounds - set * ROUNDS_OF_A_SET) {
            lost += soak.round(round);
        }
    }
    println!("ok: {lost} writes were lost, each of them around a fault");
}

impl Soak {
    fn start(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let servers = random.usize(2..=5);
        let network = Network::start(NODES + servers).expect("hosts take root and iproute2");
        let kinds = ServerKind::all();
        let kind = kinds[random.usize(..kinds.len())];
        let copies_late = random.bool();
        let copy_delay = if copies_late { "5" } else { "0" };
        let options: Vec<Options> = network.hosts()[NODES..]
            .iter()
            .map(|host| {
                // Two faults can restart both servers of a pair, and only their disks have the data then.
                let is_durable = random.bool() || servers == 2;
                let keeps = if is_durable { Options::durable() } else { Options::new() };
                keeps
                    .on(host)
                    .set("repl-ping-replica-period", "1")
                    .set("repl-diskless-sync-delay", copy_delay)
                    .set("enable-debug-command", "yes")
            })
            .collect();
        let group = Group::start_each(kind, &options[0], &options[1..]);
        let is_fenced = seed % 2 == 1;
        let fencing = if is_fenced { "-fencing=min-replicas" } else { "-fencing=none" };
        println!(
            "{servers} servers, {kind:?}, repl-diskless-sync-delay {copy_delay}; {NODES} nodes, {fencing}"
        );
        let cluster = Cluster::plan_on(&network.hosts()[..NODES]);
        let cluster =
            common::together::start_guard(cluster, &group, &["-max_down_time=1", fencing]);
        let (name, client) = (group.master.addr(), Client::start());
        let soak = Self { network, cluster, group, name, client, random, copies_late, is_fenced };
        soak.tell_client();
        soak
    }

    fn tell_client(&self) {
        let nodes = self.cluster.answering().into_iter();
        self.client.ask(nodes.map(|node| self.cluster.node(node).http()).collect());
    }

    /// Returns how many acknowledged writes were lost.
    fn round(&mut self, round: u64) -> usize {
        self.client.go_on();
        self.pause(500..2_000);
        let began_at = now();
        let mut faults: Vec<Fault> = Vec::new();
        for _ in 0..self.random.usize(1..=FAULTS_MAX) {
            if let Some(fault) = Fault::make(self, &faults) {
                println!("round {round}: {fault}");
                faults.push(fault);
            }
            self.pause(0..3_000);
        }
        let addrs = self.group.addrs();
        let struck: Vec<&str> =
            faults.iter().filter_map(Fault::server).map(|server| addrs[server].as_str()).collect();
        for fault in faults {
            fault.end(self);
            self.pause(0..1_000);
        }
        self.tell_client();
        let healed_in = self.wait_until_healthy(round, &struck);
        if self.is_fenced {
            self.group.wait_until_fenced();
            wait_until(&format!("round {round}: the master accepts writes"), PATIENCE, || {
                self.group.servers().find(|server| server.try_cmd(&["SET", "fenced", "1"]).is_ok())
            });
        }
        let acknowledged = self.client.rest();
        self.group.wait_in_step();
        self.compare(round);
        let lost = self.lost(&acknowledged);
        let silent = lost.values().filter(|sent_at| **sent_at + SURELY_COPIED < began_at).count();
        println!(
            "round {round}: healthy after {:.1} s, {} writes acknowledged, {} lost",
            healed_in.as_secs_f64(),
            acknowledged.len(),
            lost.len()
        );
        let may_lose = !self.copies_late || struck.len() == addrs.len();
        assert!(
            silent == 0 || may_lose && self.admits_loss(),
            "round {round}: {silent} writes from before the first fault are gone"
        );
        lost.len()
    }

    fn pause(&mut self, ms: std::ops::Range<u64>) {
        std::thread::sleep(Duration::from_millis(self.random.u64(ms)));
    }

    fn wait_until_healthy(&self, round: u64, struck: &[&str]) -> Duration {
        let began_at = now();
        let count = self.group.servers().count();
        let mut said = Duration::ZERO;
        loop {
            let leader = self.cluster.find_leader();
            let view = leader.and_then(|node| self.cluster.node(node).group(&self.name));
            let is_healthy = view.as_ref().is_some_and(|view| {
                let instances = view["instances"].as_array();
                // `Flapping` means that the group is healthy, but had many failovers.
                let is_well = |name| ["Healthy", "Flapping"].contains(&name);
                view["diagnosis"]["name"].as_str().is_some_and(is_well)
                    && view["status"] == "active"
                    && instances.is_some_and(|instances| {
                        let linked = instances.iter().filter(|i| i["link"] == "up").count();
                        instances.len() == count && linked == count - 1
                    })
            });
            if is_healthy {
                return began_at.elapsed();
            }
            if view.as_ref().is_some_and(|view| view["status"] == "halted") {
                self.resume(round, leader.expect("it answered"), struck);
            }
            if began_at.elapsed() > said + SLOW {
                said = began_at.elapsed();
                let why = view.as_ref().map(|view| view["diagnosis"].to_string());
                println!("round {round}: after {} s: {}", said.as_secs(), why.unwrap_or_default());
            }
            if began_at.elapsed() > HEALED_WITHIN {
                let view = view.map(|view| format!("{view:#}")).unwrap_or_default();
                panic!("round {round}: the group is not healthy again: {view}");
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Resumes the halted group, as an operator would. It may halt only if the candidate failed
    /// during its promotion, or copied the old data of a restarted master.
    fn resume(&self, round: u64, leader: usize, struck: &[&str]) {
        let node = self.cluster.node(leader);
        let history = node.history(&self.name);
        let entry = history.iter().find(|entry| entry["outcome"] == "failed");
        let entry = entry.expect("a halt has its entry");
        assert!(
            !self.copies_late || failed_servers(entry).iter().any(|addr| struck.contains(addr)),
            "round {round}: the group is halted, though no candidate had a fault: {entry:#}"
        );
        println!("round {round}: the group is halted, and resumed");
        node.post(&format!("/v1/groups/{}/resume", self.name), "");
    }

    /// Whether the newest failovers report a permanent loss of data.
    fn admits_loss(&self) -> bool {
        let node = self.cluster.node(self.cluster.leader_of_all());
        let entries = failovers(node, &self.name);
        let reasons = entries.iter().take(FAULTS_MAX).filter_map(|entry| entry["reason"].as_str());
        reasons.into_iter().any(|reason| reason.contains("only a backup can restore the data"))
    }

    /// Checks that there is one master, and that all servers have the same data.
    fn compare(&self, round: u64) {
        let masters = self.group.servers().filter(|server| server.role() == "master").count();
        assert_eq!(masters, 1, "round {round}");
        let digests: BTreeMap<String, String> =
            self.group.servers().map(|server| (server.addr(), digest(server))).collect();
        let first = digests.values().next().expect("there are servers");
        assert!(digests.values().all(|digest| digest == first), "round {round}: {digests:?}");
    }

    fn lost(&self, acknowledged: &BTreeMap<u64, Instant>) -> BTreeMap<u64, Instant> {
        let master = self.group.servers().find(|server| server.role() == "master");
        let master = master.expect("there is one");
        let numbers: Vec<&u64> = acknowledged.keys().collect();
        let mut lost = BTreeMap::new();
        for some in numbers.chunks(KEYS_AT_ONCE) {
            let keys: Vec<String> = some.iter().map(|number| key_of(**number)).collect();
            let args: Vec<&str> =
                std::iter::once("EXISTS").chain(keys.iter().map(String::as_str)).collect();
            if master.cmd(&args) == keys.len().to_string() {
                continue;
            }
            for (number, key) in some.iter().zip(&keys) {
                if master.cmd(&["EXISTS", key]) == "0" {
                    lost.insert(**number, acknowledged[*number]);
                }
            }
        }
        lost
    }
}

/// On a busy machine, the digest may take longer than the usual reply timeout.
fn digest(server: &Server) -> String {
    wait_until("the data are compared", PATIENCE, || server.try_cmd(&["DEBUG", "DIGEST"]).ok())
}
