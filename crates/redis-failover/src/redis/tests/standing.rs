//! What servers report, in a form that can be compared between two sets of servers with different ids and offsets.

use std::fmt::Write as _;

use failover_core::addr::Addr;
use failover_core::event::Health;
use failover_core::instance::{Facts, Link, Role};
use failover_sim::model_redis::ProcessState;
use failover_sim::stage::{Stage, WriteStatus};

/// The size of a `PING` in the replication stream.
const PING_BYTES: u64 = 14;

/// What one server reports; what `INFO` says beside the facts is there because writes depend on it.
#[derive(Clone, Debug)]
pub(super) struct Reading {
    pub(super) health: Health,
    pub(super) facts: Facts,
    pub(super) good_replicas: Option<u32>,
}

/// What a set of servers reports.
#[derive(Clone, Debug)]
pub(super) struct ServerStates {
    /// `None` for a server that refuses connections or is stopped.
    pub(super) readings: Vec<Option<Reading>>,
    /// The results of the clients' writes.
    pub(super) fates: Vec<WriteStatus>,
}

impl ServerStates {
    pub(super) fn of_model(stage: &Stage, servers: usize) -> Self {
        let reading = |index: usize| {
            let (health, facts) = stage.reading(index)?;
            let server = stage.server(index);
            assert_eq!(server.running(), ProcessState::Up);
            let is_on = facts.fence.is_some_and(|fence| fence.set.is_on());
            let good_replicas = is_on.then(|| server.good_replicas());
            Some(Reading { health, facts, good_replicas })
        };
        Self {
            readings: (0..servers).map(reading).collect(),
            fates: stage.write_statuses().to_vec(),
        }
    }
}

/// Numbers for the ids of one set of servers, in the order in which they appeared, and the offsets of the step before.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    processes: Vec<String>,
    histories: Vec<String>,
    offsets: Vec<Option<u64>>,
}

impl Names {
    /// Returns the state as text, and the updated names.
    pub(super) fn put(mut self, standing: &ServerStates, addrs: &[Addr]) -> (Vec<String>, Self) {
        let mut lines = Vec::new();
        for (index, reading) in standing.readings.iter().enumerate() {
            let letter = letter(index);
            match reading {
                None => lines.push(format!("{letter}: does not answer")),
                Some(reading) => lines.push(format!("{letter}: {}", self.words(reading, addrs))),
            }
        }
        lines.extend(self.relations(standing));
        lines.push(format!("writes: {}", runs(&standing.fates)));
        let offset = |reading: &Option<Reading>| reading.as_ref().map(|it| it.facts.offset);
        self.offsets = standing.readings.iter().map(offset).collect();
        (lines, self)
    }

    fn words(&mut self, reading: &Reading, addrs: &[Addr]) -> String {
        let Reading { health, facts, good_replicas } = reading;
        let who = |addr: &Addr| {
            addrs.iter().position(|known| known == addr).map_or('?', letter).to_string()
        };
        let role = match &facts.role {
            Role::Master { replicas } => {
                let mut of: Vec<String> = replicas.iter().map(who).collect();
                of.sort();
                format!("master of [{}]", of.join(" "))
            }
            Role::Replica { master, link } => {
                let link = match link {
                    Link::Up { .. } => "up",
                    Link::Down { since_secs: Some(_) } => "down",
                    Link::Down { since_secs: None } => "never up",
                    Link::Syncing => "syncing",
                };
                format!("replica of {}, link {link}", who(master))
            }
        };
        let health = match health {
            Health::Fine => "fine",
            Health::Loading => "loading",
            Health::Misconfigured(_) => "misconfigured",
            Health::Busy(_) => "busy",
            Health::Auth(_) => "auth",
        };
        let process = name(&mut self.processes, facts.run_id.as_deref());
        let history = facts.replication_id.as_ref().map(|id| &*id.0);
        let history = name(&mut self.histories, history);
        let before = facts.second_replication_id.as_ref().map(|id| &*id.0);
        let before = name(&mut self.histories, before);
        let mut text = format!("{health}, {role}, process {process}, history {history}");
        let _ = write!(text, ", before {before}, priority {}", facts.priority);
        let _ = write!(text, ", ping period {:?}", facts.ping_period_secs);
        let _ = write!(text, ", pauses {}", facts.can_pause_writes);
        // The number of keys keeps growing while the server loads.
        if health != "loading" {
            let _ = write!(text, ", {:?} keys", facts.keys);
        }
        if let Some(fence) = &facts.fence {
            let _ = write!(text, ", writes need {}", fence.set.to_write);
            let _ = write!(text, " within {} s", fence.set.max_lag_secs);
            let _ = write!(text, " and have {} ({good_replicas:?} good)", fence.online);
        }
        text
    }

    /// Compares each offset with its previous value, and with other offsets of the same history.
    fn relations(&self, standing: &ServerStates) -> Vec<String> {
        let mut lines = Vec::new();
        let facts = |index: usize| standing.readings[index].as_ref().map(|reading| &reading.facts);
        for index in 0..standing.readings.len() {
            let Some(one) = facts(index) else { continue };
            if let Some(Some(before)) = self.offsets.get(index) {
                // The first ping of Valkey 9 comes a second after its start, whatever the period is.
                let is_ping = one.offset.abs_diff(*before) == PING_BYTES;
                let is = if is_ping { std::cmp::Ordering::Equal } else { one.offset.cmp(before) };
                lines.push(format!("the offset of {} is {is:?} than before", letter(index)));
            }
            for other in index + 1..standing.readings.len() {
                let Some(two) = facts(other) else { continue };
                if one.replication_id == two.replication_id {
                    let is = one.offset.cmp(&two.offset);
                    let (one, two) = (letter(index), letter(other));
                    lines.push(format!("the offset of {one} is {is:?} than that of {two}"));
                }
            }
        }
        lines
    }
}

/// The number of an id. An unknown id is added.
fn name(known: &mut Vec<String>, id: Option<&str>) -> String {
    let Some(id) = id else { return "none".to_owned() };
    let index = known.iter().position(|known| known == id).unwrap_or_else(|| {
        known.push(id.to_owned());
        known.len() - 1
    });
    format!("#{index}")
}

/// How a server is called in a script.
fn letter(index: usize) -> char {
    u8::try_from(index).ok().and_then(|index| b'A'.checked_add(index)).map_or('?', char::from)
}

/// `12 Acknowledged, 1 Pending`.
fn runs(fates: &[WriteStatus]) -> String {
    let runs = fates.chunk_by(|one, other| one == other);
    let runs: Vec<String> = runs.map(|run| format!("{} {:?}", run.len(), run[0])).collect();
    runs.join(", ")
}
