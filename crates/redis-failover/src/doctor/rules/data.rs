//! Whether data and roles survive a restart.

use failover_core::addr::Addr;

use super::super::answers::Answers;
use super::super::finding::{Code, Finding};
use super::super::parameter::Parameter;
use super::{Case, config_set_advice};

/// The supervisor that restarts the server, as reported by the server.
fn supervisor(answers: &Answers) -> &'static str {
    match (answers.info_text("process_supervised"), answers.info_text("process_id")) {
        (Some("systemd"), _) => "systemd restarts it",
        (Some("upstart"), _) => "upstart restarts it",
        (_, Some("1")) => "its container is restarted",
        _ => "a supervisor restarts it",
    }
}

pub(super) fn persistence(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let keeps_nothing = answers.text(Parameter::Save)?.is_empty()
            && answers.is(Parameter::AppendOnly, "no");
        if !keeps_nothing {
            return None;
        }
        let when = if case.is_master(addr) { "if" } else { "once it is the master, if" };
        Some(Finding::warning(
            Code::NothingOnDisk,
            addr,
            format!(
                "{addr} stores nothing on disk: {when} it exits and {} at once, it comes back empty, and its replicas \
                 copy the empty data; a failover saves the data only if it is faster than that",
                supervisor(answers)
            ),
            format!(
                "{}; or do not let a supervisor restart it, because it is replaced anyway, and becomes a replica",
                config_set_advice(addr, "appendonly", "yes")
            ),
        ))
    })
}

/// A server whose last save failed refuses writes, also right after its promotion.
pub(super) fn saving(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let failed = |field| answers.info_text(field) == Some("err");
        let saves = answers.text(Parameter::Save).is_some_and(|points| !points.is_empty());
        let (what, refuses_writes) = if failed("aof_last_write_status") {
            ("write its AOF", true)
        } else if failed("rdb_last_bgsave_status") && saves {
            ("save to disk", answers.is(Parameter::StopWritesOnError, "yes"))
        } else {
            return None;
        };
        let fix = "free space on its disk, or correct the permissions of its directory (its log says which), then run BGSAVE";
        let role = if case.is_master(addr) { "" } else { ", which it would also do as a master" };
        if refuses_writes {
            let message = format!("{addr} could not {what} and refuses writes{role}");
            return Some(Finding::error(Code::CannotSave, addr, message, fix));
        }
        let message = format!("{addr} could not {what}: after a restart it has old data");
        Some(Finding::warning(Code::CannotSave, addr, message, fix))
    })
}

pub(super) fn config_file(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr: &Addr, answers| {
        if !answers.info_text("config_file")?.is_empty() {
            return None;
        }
        Some(Finding::warning(
            Code::NoConfigFile,
            addr,
            format!(
                "{addr} runs without a configuration file, so CONFIG REWRITE fails: if it restarts after a failover, it \
                 takes the role that its command line gives it, and is a second master or follows a dead one until that is \
                 repaired"
            ),
            "start it with a configuration file that has its settings and that it may write",
        ))
    })
}
