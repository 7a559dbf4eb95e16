//! How data gets to replicas, and what they do with it.

use std::time::Duration;

use failover_core::view::State;

use super::super::answers::{Answers, is_at_least};
use super::super::finding::{Code, Finding, FindingSeverity};
use super::super::parameter::Parameter;
use super::candidates::is_excluded;
use super::{Case, config_set_advice, size};
use crate::redis::Version;

/// A backlog must last until a silent master is replaced, plus this time, in which replicas are
/// repointed one after the other, or one of them is restarted.
const DISCONNECT_MARGIN: Duration = Duration::from_secs(10);
/// The recommended backlog size, as a multiple of the required size.
const HEADROOM_FACTOR: f64 = 4.0;
const MIB: f64 = 1024.0 * 1024.0;
/// A master that grew less than this between two readings is idle: a `PING` to its replicas is 14 bytes.
const IDLE_BYTES_MAX: u64 = 64;

pub(super) fn backlog(case: &Case<'_>) -> Vec<Finding> {
    let Some(growth) = case.master().and_then(|master| master.growth) else { return Vec::new() };
    let rate = growth.bytes_per_sec();
    if growth.bytes <= IDLE_BYTES_MAX {
        return Vec::new();
    }
    let needed = case.policy.max_down_time + DISCONNECT_MARGIN;
    case.each(|addr, answers| {
        let bytes = answers.number(Parameter::BacklogSize)? as f64;
        let lasts_secs = bytes / rate;
        if lasts_secs >= needed.as_secs_f64() {
            return None;
        }
        let wanted = (rate * needed.as_secs_f64() * HEADROOM_FACTOR / MIB).ceil();
        Some(Finding::warning(
            Code::BacklogTooSmall,
            addr,
            format!(
                "the replication backlog of {addr} ({}) holds the writes of {lasts_secs:.1} s at the current rate ({} a \
                 second): a replica that is disconnected for longer, which may happen during a failover (max_down_time is \
                 {} s), needs a full copy",
                size(bytes),
                size(rate),
                case.policy.max_down_time.as_secs_f64()
            ),
            config_set_advice(addr, &answers.name(Parameter::BacklogSize), &format!("{wanted}mb")),
        ))
    })
}

/// The hard limit of the output buffer of a replica, in bytes.
fn buffer_limit(answers: &Answers) -> Option<u64> {
    let words: Vec<&str> = answers.text(Parameter::OutputBufferLimit)?.split(' ').collect();
    let at = words.iter().position(|word| *word == "slave" || *word == "replica")?;
    words.get(at + 1)?.parse().ok()
}

/// From Redis 7 on the limit does not count below the size of the backlog.
pub(super) fn buffer(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        if is_at_least(answers.server.as_ref()?, Version::new(7, 0, 0)) {
            return None;
        }
        let (limit, backlog) = (buffer_limit(answers)?, answers.number(Parameter::BacklogSize)?);
        if limit == 0 || limit >= backlog {
            return None;
        }
        let name = answers.name(Parameter::OutputBufferLimit);
        Some(Finding::warning(
            Code::BufferBelowBacklog,
            addr,
            format!(
                "at {addr} the output buffer of a replica is limited to {} and the backlog to {}: a replica that receives \
                 the backlog is disconnected again and never gets in sync",
                size(limit as f64),
                size(backlog as f64)
            ),
            config_set_advice(addr, &name, &format!("{} {} 0 0", answers.words().replica_term, backlog.saturating_mul(2))),
        ))
    })
}

pub(super) fn ping(case: &Case<'_>) -> Vec<Finding> {
    let idle = case.master().and_then(|master| master.growth);
    if idle.is_none_or(|growth| growth.bytes > IDLE_BYTES_MAX) {
        return Vec::new();
    }
    let usual = case.policy.ping_period.max(case.policy.max_down_time).as_secs();
    case.each(|addr, answers| {
        let secs = answers.number(Parameter::PingPeriod)?;
        if secs <= usual {
            return None;
        }
        let name = answers.name(Parameter::PingPeriod);
        Some(Finding::warning(
            Code::SlowPing,
            addr,
            format!(
                "without writes, {addr} contacts its replicas only every {secs} s ({name}): if it becomes unreachable, they \
                 notice it that much later, and the failover waits for them"
            ),
            config_set_advice(addr, &name, "1"),
        ))
    })
}

pub(super) fn timeout(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let (timeout, period) =
            (answers.number(Parameter::ReplTimeout)?, answers.number(Parameter::PingPeriod)?);
        if timeout > period {
            return None;
        }
        let name = answers.name(Parameter::PingPeriod);
        Some(Finding::warning(
            Code::TimeoutBelowPing,
            addr,
            format!(
                "repl-timeout of {addr} is {timeout} s and {name} {period} s: without writes, replicas lose their link \
                 again and again, and one without a link may not be promoted"
            ),
            config_set_advice(addr, "repl-timeout", &period.saturating_mul(6).max(60).to_string()),
        ))
    })
}

pub(super) fn writable(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        if !answers.is(Parameter::ReadOnly, "no") {
            return None;
        }
        let name = answers.name(Parameter::ReadOnly);
        let lost = if answers.is_replica() {
            "clients can write to it although it is a replica, and these writes are lost with its next full copy"
        } else {
            "when it comes back as a replica after a failover, clients that still treat it as the master can write to it, \
             and these writes are lost"
        };
        Some(Finding::warning(
            Code::WritableReplica,
            addr,
            format!("{addr} has {name} no: {lost}"),
            config_set_advice(addr, &name, "yes"),
        ))
    })
}

pub(super) fn stale_data(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        if !answers.is(Parameter::ServeStaleData, "no") {
            return None;
        }
        let name = answers.name(Parameter::ServeStaleData);
        let message =
            format!("{addr} has {name} no: as a replica it answers no reads while its master is being replaced");
        let fix = format!("if old data is better than none: {}", config_set_advice(addr, &name, "yes"));
        Some(Finding::new(FindingSeverity::Info, Code::StaleDataRefused, Some(addr), message, fix))
    })
}

/// A master with too few replicas refuses writes. After a failover there is one fewer replica than before.
pub(super) fn min_replicas(case: &Case<'_>) -> Vec<Finding> {
    if case.group.fencing.mode != "none" {
        // In this case the program manages the setting itself.
        return Vec::new();
    }
    case.each(|addr, answers| {
        let wanted = answers.number(Parameter::MinReplicas)?;
        if wanted == 0 || answers.number(Parameter::MinReplicasMaxLag) == Some(0) {
            return None;
        }
        let is_master = case.is_master(addr);
        let others = case.replicas().filter(|one| one.addr != *addr && one.state != State::Down);
        let left = u64::try_from(others.count()).unwrap_or(u64::MAX);
        if wanted <= left || is_excluded(case, addr) {
            return None;
        }
        let name = answers.name(Parameter::MinReplicas);
        let when = if is_master {
            "the number of its running replicas is".to_owned()
        } else {
            "after a failover to it, and until the old master is back, the number of its running replicas is"
                .to_owned()
        };
        Some(Finding::error(
            Code::MinReplicasTooHigh,
            addr,
            format!("{name} of {addr} is {wanted}, but {when} {left}: it refuses writes"),
            format!("add replicas, or {}", config_set_advice(addr, &name, &left.to_string())),
        ))
    })
}

pub(super) fn flush_before_load(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        // Valkey's word, and that of Redis.
        let mode = answers.text(Parameter::DisklessLoad).filter(|mode| matches!(*mode, "flush-before-load" | "flushdb"))?;
        let name = answers.name(Parameter::DisklessLoad);
        Some(Finding::warning(
            Code::LoadFlushesFirst,
            addr,
            format!(
                "{addr} has {name} {mode}: during a full copy it deletes its data before the new data is \
                 complete, so if the master dies meanwhile, it has nothing"
            ),
            config_set_advice(addr, &name, "disabled"),
        ))
    })
}
