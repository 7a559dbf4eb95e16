//! `INFO`, with the sections and fields of a Sentinel.

use std::fmt::Write as _;
use std::time::Duration;

use failover_core::view::State;
use rustix::time::{ClockId, clock_gettime};

use super::reply::ClientReply;
use super::{REPORTED_VERSION, SentinelState, maps};

/// In the order in which they are sent.
const SECTIONS: [&str; 5] = ["server", "clients", "stats", "cpu", "sentinel"];

/// `INFO [section …]`. Unknown sections are left out.
pub(super) fn sections(context: &SentinelState, wanted: &[String]) -> ClientReply {
    let wanted: Vec<String> = wanted.iter().map(|word| word.to_ascii_lowercase()).collect();
    let is_all = |word: &String| matches!(word.as_str(), "default" | "all" | "everything");
    let all = wanted.is_empty() || wanted.iter().any(is_all);
    let mut info = String::new();
    for section in SECTIONS {
        if !all && !wanted.iter().any(|word| word == section) {
            continue;
        }
        if !info.is_empty() {
            info.push_str("\r\n");
        }
        match section {
            "server" => server(context, &mut info),
            "clients" => clients(context, &mut info),
            "stats" => stats(context, &mut info),
            "cpu" => cpu(&mut info),
            _ => sentinel(context, &mut info),
        }
    }
    ClientReply::text(info)
}

/// Appends a line.
fn put(info: &mut String, lines: std::fmt::Arguments<'_>) {
    let _ = write!(info, "{lines}\r\n");
}

fn server(context: &SentinelState, info: &mut String) {
    let up = context.now().since(context.started).as_secs();
    put(info, format_args!("# Server"));
    put(info, format_args!("redis_version:{REPORTED_VERSION}"));
    put(info, format_args!("redis_mode:sentinel"));
    put(info, format_args!("redis_failover_version:{}", env!("CARGO_PKG_VERSION")));
    put(info, format_args!("os:Linux"));
    put(info, format_args!("process_id:{}", std::process::id()));
    put(info, format_args!("run_id:{}", context.run_id));
    put(info, format_args!("tcp_port:{}", context.port()));
    put(info, format_args!("uptime_in_seconds:{up}"));
    put(info, format_args!("uptime_in_days:{}", up / 86_400));
    put(info, format_args!("config_file:"));
}

fn clients(context: &SentinelState, info: &mut String) {
    put(info, format_args!("# Clients"));
    put(info, format_args!("connected_clients:{}", context.clients.len()));
    put(info, format_args!("maxclients:{}", context.limit.clients_max()));
    put(info, format_args!("blocked_clients:0"));
}

fn stats(context: &SentinelState, info: &mut String) {
    put(info, format_args!("# Stats"));
    put(info, format_args!("total_connections_received:{}", context.clients.total_accepted()));
}

/// Only the sum of user and system time is known.
fn cpu(info: &mut String) {
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    put(info, format_args!("# CPU"));
    put(info, format_args!("used_cpu_sys:0.000000"));
    put(info, format_args!("used_cpu_user:{:.6}", used.as_secs_f64()));
}

/// Groups are numbered in the order of their names.
fn sentinel(context: &SentinelState, info: &mut String) {
    let groups = context.groups();
    let sentinels = context.cluster.neighbours().len() + 1;
    put(info, format_args!("# Sentinel"));
    put(info, format_args!("sentinel_masters:{}", groups.len()));
    // This program has no TILT mode, see docs/sentinel.md.
    put(info, format_args!("sentinel_tilt:0"));
    put(info, format_args!("sentinel_tilt_since_seconds:-1"));
    put(info, format_args!("sentinel_total_tilt:0"));
    put(info, format_args!("sentinel_running_scripts:0"));
    put(info, format_args!("sentinel_scripts_queue_length:{}", context.scripts_waiting()));
    put(info, format_args!("sentinel_simulate_failure_flags:0"));
    for (number, group) in groups.iter().enumerate() {
        let is_down = group.instances.first().is_some_and(|master| master.state == State::Down);
        let status = match (maps::is_objectively_down(group), is_down) {
            (true, _) => "odown",
            (false, true) => "sdown",
            (false, false) => "ok",
        };
        let slaves = group.instances.len().saturating_sub(1);
        put(
            info,
            format_args!(
                "master{number}:name={},status={status},address={},slaves={slaves},sentinels={sentinels}",
                group.name, group.master
            ),
        );
    }
}
