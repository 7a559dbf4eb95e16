//! Which nodes really reach which servers. The checks use it to judge what a node could have known.

use std::time::Duration;

use failover_core::time::Time;

/// A server that is reachable for this long has been read, because this exceeds every `check_interval`.
pub(super) const READ_AFTER: Duration = Duration::from_millis(1_200);

/// The true reachability: which running nodes reach which running servers, and since when.
#[derive(Debug)]
pub(crate) struct Reachability {
    /// For each server: which nodes reach it, since when, and since when a majority reaches it.
    servers: Vec<Reached>,
    /// `max_down_time`, by the fastest clock and from the first unanswered probe.
    pub(super) dead_after: Duration,
    led_since: Time,
    /// Since when each node has run without a pause.
    awake_since: Vec<Option<Time>>,
    /// The pauses of the nodes: the node, the start and the end.
    stops: Vec<(usize, Time, Option<Time>)>,
    /// The recorded master lost its data, and is not seen by every node yet.
    losing: Option<usize>,
    /// A recorded master has lost its data at some time in this run.
    has_lost: bool,
    /// At least one node did not see such a loss, or does not remember it.
    missed_loss: bool,
}

#[derive(Clone, Debug)]
struct Reached {
    by: Vec<bool>,
    /// For each node: when it reached the server last, if it does not now.
    until: Vec<Time>,
    by_majority_since: Option<Time>,
    /// The last time at which a majority had reached the server for long enough to read it.
    read_until: Time,
    by_all_since: Option<Time>,
    /// Whether every node had read the server when it last became unreachable.
    read_by_all: bool,
}

impl Reachability {
    pub(crate) fn new(servers: usize, now: Time, max_down_time: Duration) -> Self {
        let reached = Reached {
            by: Vec::new(),
            until: Vec::new(),
            by_majority_since: Some(now),
            read_until: now,
            by_all_since: Some(now),
            read_by_all: true,
        };
        Self {
            servers: vec![reached; servers],
            dead_after: max_down_time * 5 / 6,
            led_since: now,
            awake_since: Vec::new(),
            stops: Vec::new(),
            losing: None,
            has_lost: false,
            missed_loss: false,
        }
    }

    /// Which nodes reach a server now.
    pub(crate) fn note_server(&mut self, server: usize, now: Time, by: &[bool]) {
        let reached = &mut self.servers[server];
        let count = by.iter().filter(|seen| **seen).count();
        if reached.by_majority_since.is_some_and(|since| now.since(since) > READ_AFTER) {
            reached.read_until = now;
        }
        if count == 0 && reached.by.contains(&true) {
            reached.read_by_all =
                reached.by_all_since.is_some_and(|since| now.since(since) > READ_AFTER);
        }
        let since = |so: bool, since: Option<Time>| so.then(|| since.unwrap_or(now));
        reached.by_majority_since = since(count > by.len() / 2, reached.by_majority_since);
        reached.by_all_since = since(count == by.len(), reached.by_all_since);
        reached.until.resize(by.len(), now);
        for (until, _) in reached.until.iter_mut().zip(&reached.by).filter(|(_, did)| **did) {
            *until = now;
        }
        reached.by = by.to_vec();
        if self.losing == Some(server) {
            self.missed_loss |= reached.by_all_since.is_none() || !reached.read_by_all;
            self.losing = None;
        }
    }

    /// Which nodes run now.
    pub(crate) fn note_nodes(&mut self, now: Time, awake: impl Iterator<Item = bool>) {
        self.awake_since = awake
            .enumerate()
            .map(|(node, awake)| {
                let since = self.awake_since.get(node).copied().flatten();
                self.missed_loss |= self.has_lost && awake && since.is_none();
                match (since.is_some(), awake) {
                    (true, false) => self.stops.push((node, now, None)),
                    (false, true) => {
                        let last = self.stops.iter_mut().rfind(|(who, ..)| *who == node);
                        if let Some((.., until)) = last {
                            *until = Some(now);
                        }
                    }
                    (true, true) | (false, false) => {}
                }
                awake.then(|| since.unwrap_or(now))
            })
            .collect();
    }

    /// The recorded master restarts with less data than it had. `shows` says whether the nodes can detect that.
    pub(crate) fn note_loss(&mut self, server: usize, shows: bool) {
        self.losing = Some(server);
        self.has_lost = true;
        self.missed_loss |= !shows;
    }

    /// Whether every node had read a server when it last became unreachable.
    pub(crate) fn was_read_by_all(&self, server: usize) -> bool {
        self.servers[server].read_by_all
    }

    /// Whether some node cannot detect by comparison that the recorded master once lost its data. The record does not store
    /// how much the master had, so this includes every node that starts afterwards.
    pub(crate) fn missed_loss(&self) -> bool {
        self.missed_loss
    }

    /// For how long a node has run without a stop.
    pub(crate) fn awake_for(&self, node: usize, now: Time) -> Duration {
        let since = self.awake_since.get(node).copied().flatten();
        since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// The time since any node last resumed. A resumed node uses its old state until it has probed again.
    pub(crate) fn all_awake_for(&self, now: Time) -> Duration {
        let awake = self.awake_since.iter().flatten().map(|since| now.since(*since));
        awake.min().unwrap_or(Duration::MAX)
    }

    /// How long a node was stopped since `since`. Each stop is reduced by `untold`, which a node cannot detect.
    pub(crate) fn paused_for(
        &self,
        node: usize,
        (since, now): (Time, Time),
        untold: Duration,
    ) -> Duration {
        let stops = self.stops.iter().filter(|(who, ..)| *who == node);
        let long = |from: Time, until: Option<Time>| until.unwrap_or(now).since(from.max(since));
        stops.map(|(_, from, until)| long(*from, *until).saturating_sub(untold)).sum()
    }

    pub(crate) fn leader_changed(&mut self, now: Time) {
        self.led_since = now;
    }

    /// How long a majority of the nodes has reached a server.
    pub(crate) fn reached_by_majority_for(&self, server: usize, now: Time) -> Option<Duration> {
        self.servers[server].by_majority_since.map(|since| now.since(since))
    }

    /// How long a server has been away since a majority could last read it.
    pub(crate) fn lost_for(&self, server: usize, now: Time) -> Duration {
        let reached = &self.servers[server];
        match reached.by_majority_since {
            Some(since) if now.since(since) > READ_AFTER => Duration::ZERO,
            Some(_) | None => now.since(reached.read_until),
        }
    }

    /// How long one node has not reached a server.
    pub(crate) fn lost_by_node_for(&self, node: usize, server: usize, now: Time) -> Duration {
        let reached = &self.servers[server];
        let until = reached.until.get(node).filter(|_| !reached.by[node]);
        until.map_or(Duration::ZERO, |until| now.since(*until))
    }

    /// Whether any node reaches a server now.
    pub(crate) fn is_reached(&self, server: usize) -> bool {
        self.servers[server].by.contains(&true)
    }

    /// How long every node has reached a server, under one leader.
    pub(crate) fn reached_by_all_for(&self, server: usize, now: Time) -> Option<Duration> {
        self.servers[server].by_all_since.map(|since| now.since(since.max(self.led_since)))
    }
}
