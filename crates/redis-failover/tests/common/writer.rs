//! An observer that writes, and records what a client of the servers sees.
//!
//! It uses plain sockets instead of a client library, so that it measures only the server's time,
//! and sees closed connections and timeouts directly.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

pub use super::attempt::{Outcome, Write, key_of};
use super::group::Group;
use super::pen::{Pen, Pens};
use super::server::Server;
use super::witness::{Stopper, lock};
use super::{now, wait_until};

/// One attempt per server and millisecond.
const PERIOD: Duration = Duration::from_millis(1);

/// Writes a unique number each millisecond to *each* server of a group, into the key of that server ([`key_of`]).
#[derive(Debug)]
pub struct Writer {
    records: Vec<(String, Arc<Mutex<Vec<Write>>>)>,
    stop: Stopper,
}

/// The first acknowledged write on another server after a fault.
#[derive(Clone, Debug)]
pub struct Gap {
    /// From the fault to the acknowledgement.
    pub length: Duration,
    pub ended_at: Instant,
    /// The server that took the write.
    pub addr: String,
}

/// The time in which a server that came back was a master again.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    /// When it accepted the first connection.
    pub began_at: Instant,
    /// When it refused a write as a replica.
    pub ended_at: Instant,
    /// Writes that it acknowledged meanwhile.
    pub acknowledged: usize,
}

impl Tenure {
    pub fn length(&self) -> Duration {
        self.ended_at - self.began_at
    }
}

impl Writer {
    /// Returns when the master of the group has acknowledged a write.
    pub fn start(group: &Group) -> Self {
        let writer = Self::start_on(group.servers());
        writer.wait_for_write(&group.master.addr());
        writer
    }

    pub fn start_on<'a>(servers: impl Iterator<Item = &'a Server>) -> Self {
        Self::start_each(PERIOD, servers)
    }

    /// The same with one attempt per server and `period`, for more servers than this machine could
    /// write to every millisecond.
    pub fn start_each<'a>(period: Duration, servers: impl Iterator<Item = &'a Server>) -> Self {
        let servers: Vec<&Server> = servers.collect();
        let step = u32::try_from(servers.len()).expect("a small number");
        let began_at = now();
        let (records, pens) = (1..)
            .zip(servers)
            .map(|(number, server)| {
                let writes = Arc::new(Mutex::new(Vec::new()));
                let pen = Pen {
                    addr: server.addr().parse().expect("the rig's addresses are numeric"),
                    password: server.password().map(str::to_owned),
                    writes: Arc::clone(&writes),
                    number: number.into(),
                    step: step.into(),
                    period,
                    // Spread the writes, so that the servers are not all written to at the same
                    // moment.
                    next_at: began_at + period * number / step,
                    stream: None,
                    attempt: None,
                };
                ((server.addr(), writes), pen)
            })
            .unzip();
        let (mut pens, mut stop) = (Pens::new(pens), Stopper::default());
        // No period is needed, because `go_on` does its own waiting.
        stop.spawn(Duration::ZERO, move || pens.go_on());
        Self { records, stop }
    }

    /// Ends the writing; the records stay.
    pub fn stop(&mut self) {
        self.stop.stop();
    }

    /// Every attempt on one server, in order.
    pub fn writes(&self, addr: &str) -> Vec<Write> {
        lock(self.records(addr)).clone()
    }

    /// Attempts on one server that were sent after `since` and acknowledged.
    pub fn acknowledged_after(&self, addr: &str, since: Instant) -> Vec<Write> {
        let acknowledged = |w: &&Write| w.sent_at >= since && w.outcome == Outcome::Acknowledged;
        lock(self.records(addr)).iter().filter(acknowledged).cloned().collect()
    }

    /// The write gap of a fault at `old`: `None` until another server has acknowledged a write.
    pub fn gap(&self, fault_at: Instant, old: &str) -> Option<Gap> {
        self.first_write(fault_at, |addr| addr != old)
    }

    /// The first write that one of these servers acknowledged after a moment.
    pub fn first_write(&self, fault_at: Instant, is_asked: impl Fn(&str) -> bool) -> Option<Gap> {
        let others = self.records.iter().filter(|(addr, _)| is_asked(addr));
        let first_write = |(addr, writes): &(String, Arc<Mutex<Vec<Write>>>)| {
            let writes = lock(writes);
            // Search from the end, because a run is long and the fault is recent.
            let after_fault = writes.iter().rev().take_while(|w| w.answered_at >= fault_at);
            let first = after_fault.filter(|w| w.outcome == Outcome::Acknowledged).last()?;
            let length = first.answered_at - fault_at;
            Some(Gap { length, ended_at: first.answered_at, addr: addr.clone() })
        };
        others.filter_map(first_write).min_by_key(|gap| gap.length)
    }

    /// Waits for the end of the gap.
    #[track_caller]
    pub fn wait_for_gap(&self, fault_at: Instant, old: &str, limit: Duration) -> Gap {
        wait_until("another server takes writes", limit, || self.gap(fault_at, old))
    }

    /// Waits until the server acknowledges a write that was sent from now on.
    #[track_caller]
    pub fn wait_for_write(&self, addr: &str) {
        let since = now();
        let what = format!("{addr} takes a write");
        wait_until(&what, super::PATIENCE, || {
            let writes = lock(self.records(addr));
            let last = writes.last()?;
            (last.sent_at >= since && last.outcome == Outcome::Acknowledged).then_some(())
        });
    }

    /// How long a server that was started or resumed after `since` was a master: `None` until it
    /// refuses writes as a replica.
    pub fn tenure(&self, addr: &str, since: Instant) -> Option<Tenure> {
        let writes = lock(self.records(addr));
        let accepted: Vec<&Write> = writes
            .iter()
            .filter(|write| write.answered_at >= since)
            .skip_while(|write| write.is_unconnected())
            .collect();
        let last = accepted.iter().position(|write| write.is_read_only())?;
        let acknowledged = |write: &&&Write| write.outcome == Outcome::Acknowledged;
        Some(Tenure {
            began_at: accepted[0].sent_at.max(since),
            ended_at: accepted[last].answered_at,
            acknowledged: accepted[..last].iter().filter(acknowledged).count(),
        })
    }

    /// How many of the writes that `old` acknowledged are not in `new`, which was its replica.
    pub fn lost(&self, old: &str, new: &Server) -> usize {
        self.lost_writes(old, new).len()
    }

    /// These writes, in order.
    pub fn lost_writes(&self, old: &str, new: &Server) -> Vec<Write> {
        let kept: u64 = new.cmd(&["GET", &key_of(old)]).parse().unwrap_or(0);
        let is_lost = |w: &&Write| w.outcome == Outcome::Acknowledged && w.number > kept;
        lock(self.records(old)).iter().filter(is_lost).cloned().collect()
    }

    /// How long two servers both acknowledged writes: from the first write on `new` to the last on
    /// `old`. Zero if `old` accepted none after that.
    pub fn two_masters(&self, old: &str, new: &Gap) -> Duration {
        let writes = self.acknowledged_after(old, new.ended_at);
        writes.last().map_or(Duration::ZERO, |last| last.answered_at - new.ended_at)
    }

    #[track_caller]
    fn records(&self, addr: &str) -> &Mutex<Vec<Write>> {
        let record = self.records.iter().find(|(a, _)| a == addr);
        &record.unwrap_or_else(|| panic!("nobody writes to {addr}")).1
    }
}
