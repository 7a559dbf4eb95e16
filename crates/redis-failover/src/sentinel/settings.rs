//! `SENTINEL SET`. Options that can be changed at run time are changed on all nodes. All others are settings of this program,
//! and setting one to its present value succeeds.

use std::time::Duration;

use bytes::Bytes;
use failover_core::event::{Answer, RefusalCode, Request, Tunable};
use failover_core::node::GroupName;
use tokio::time::{Instant, sleep};

use super::groups::no_such_master;
use super::reply::{ClientReply, refused};
use super::request::text;
use super::{ANSWER_TIMEOUT, SentinelState, events, removals};
use crate::config::ExposeSecret;
use crate::redis::Login;

/// Maximum time to try again while another change of the group is in progress, or a node has just started.
const BUSY_MAX: Duration = Duration::from_secs(2);
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// `SET name option value …`. An error changes nothing.
pub(super) async fn set(context: &SentinelState, args: &[Bytes]) -> ClientReply {
    let Some(group) = removals::wait_for_group(context, &text(&args[0])).await else {
        return no_such_master();
    };
    let login = context.logins.of(&group.name).with_newest_password().await;
    let mut changes = Vec::new();
    for pair in args[1..].chunks(2) {
        let option = text(&pair[0]);
        let Some(value) = pair.get(1).map(text) else { return unknown_option(&option) };
        match read(&login, &option, &value) {
            Ok(Some(setting)) => changes.push((setting, option, value)),
            Ok(None) => {}
            Err(refusal) => return refusal,
        }
    }
    let mut wanted: Vec<(Tunable, u64)> = Vec::new();
    for ((setting, value), ..) in &changes {
        wanted.retain(|(earlier, _)| earlier != setting);
        wanted.push((*setting, *value));
    }
    if let Err(refusal) = tune(context, &group.name, &wanted).await {
        return refusal;
    }
    for (_, option, value) in &changes {
        events::set(context, &group, option, value);
    }
    ClientReply::ok()
}

/// The setting to change; `None` if the option has this value already and cannot be changed.
fn read(login: &Login, option: &str, value: &str) -> Result<Option<(Tunable, u64)>, ClientReply> {
    let is_so = |now: Option<&str>| now.unwrap_or_default() == value;
    let elsewhere = |setting: &str| {
        Err(refused(&format!(
            "{option} cannot be changed at run time: change the setting {setting} on every node and restart them one by one"
        )))
    };
    let setting = match option.to_ascii_lowercase().as_str() {
        "quorum" => Tunable::Quorum,
        "down-after-milliseconds" => Tunable::MaxDownTimeMs,
        "failover-timeout" => Tunable::FailoverTimeoutMs,
        "parallel-syncs" => Tunable::ParallelSyncs,
        "auth-pass" if is_so(login.password.as_ref().map(ExposeSecret::expose_secret)) => {
            return Ok(None);
        }
        "auth-user" if is_so(login.user.as_deref()) => return Ok(None),
        "master-reboot-down-after-period" | "primary-reboot-down-after-period" if value == "0" => {
            return Ok(None);
        }
        "auth-pass" => {
            return Err(refused(&format!(
                "{option} cannot be changed with SENTINEL SET: write the password into the redis_password_file of every node"
            )));
        }
        "auth-user" => return elsewhere("redis_user"),
        "notification-script" => return elsewhere("notification_script"),
        "client-reconfig-script" => return elsewhere("client_reconfig_script"),
        "rename-command"
        | "master-reboot-down-after-period"
        | "primary-reboot-down-after-period" => {
            return Err(refused(&format!("{option} is not supported; nothing was changed")));
        }
        _ => return Err(unknown_option(option)),
    };
    match value.parse() {
        Ok(number) if number > 0 => Ok(Some((setting, number))),
        Ok(_) | Err(_) => Err(ClientReply::error(format!(
            "ERR Invalid argument '{value}' for SENTINEL SET '{option}'"
        ))),
    }
}

fn unknown_option(option: &str) -> ClientReply {
    ClientReply::error(format!(
        "ERR Unknown option or number of arguments for SENTINEL SET '{option}'"
    ))
}

/// Changes settings of a group on all nodes. Values that it has already need no leader, so that a playbook can repeat them.
pub(super) async fn tune(
    context: &SentinelState,
    name: &GroupName,
    wanted: &[(Tunable, u64)],
) -> Result<(), ClientReply> {
    let until = Instant::now() + BUSY_MAX;
    loop {
        let Some(group) = removals::wait_for_group(context, name.as_str()).await else {
            return Err(no_such_master());
        };
        let changes: Vec<_> = {
            let policies = context.policies.load();
            let policy = policies.in_force(&group);
            let is_new = |(s, value): &&(Tunable, u64)| s.value(&policy, &group) != *value;
            wanted.iter().filter(is_new).map(|(setting, value)| (*setting, Some(*value))).collect()
        };
        if changes.is_empty() {
            return Ok(());
        }
        let request = Request::Tune { group: name.clone(), changes };
        let refusal = match context.cluster.refusal_reason(&request).await {
            Some(why) => why,
            None => match context.requests.ask_within(request, ANSWER_TIMEOUT).await {
                Some(Answer::Done | Answer::Replaced(_)) => return Ok(()),
                Some(Answer::Refused {
                    code: RefusalCode::Busy | RefusalCode::UnknownGroup,
                    message,
                }) => message,
                Some(Answer::Refused { message, .. }) => return Err(refused(&message)),
                None => {
                    return Err(refused("no answer in time; the change may still happen"));
                }
            },
        };
        if Instant::now() >= until {
            return Err(refused(&refusal));
        }
        sleep(BUSY_PAUSE).await;
    }
}
