//! The `SENTINEL` commands that change something. Like changes over HTTP they go to the leader and are committed. The reply
//! is sent when this node shows the result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use failover_core::addr::Addr;
use failover_core::event::{Answer, GroupSpec, RefusalCode, Request, SWITCHOVER_TIMEOUT, Tunable};
use failover_core::node::GroupName;
use failover_core::view::{GroupView, InstanceView, State, StatusView};
use tokio::time::timeout;

use super::groups::{no_such_master, replicas_of};
use super::reply::{ClientReply, refused};
use super::request::text;
use super::{ANSWER_TIMEOUT, SentinelState, events, removals, settings};
use crate::glob;
use crate::requests::extra_timeout;

/// Maximum time to wait for the result of a failover. Sentinel does not wait at all, but then a refusal would be lost.
const FAILOVER_REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// `FAILOVER name`: a switchover if the master is up, otherwise a failover. `by` names the caller.
pub(super) async fn failover(
    context: &Arc<SentinelState>,
    by: Option<String>,
    args: &[Bytes],
) -> ClientReply {
    let Some(group) = context.group(&text(&args[0])) else { return no_such_master() };
    // Valkey 9 has this option for a failover without lost writes, which is the default here.
    if args[1..].iter().any(|option| !option.eq_ignore_ascii_case(b"coordinated")) {
        return ClientReply::error("ERR Unknown failover option specified");
    }
    match group.status {
        StatusView::FailingOver | StatusView::SwitchingOver => return in_progress(),
        StatusView::Active | StatusView::Paused | StatusView::Halted => {}
    }
    // The refusal of a halted group says what to do.
    if group.status != StatusView::Halted && !replicas_of(&group).any(|replica| replica.eligible) {
        return ClientReply::error("NOGOODSLAVE No suitable replica to promote");
    }
    let name = group.name.clone();
    let is_up = group.instances.first().is_some_and(|master| master.state == State::Up);
    let request = match is_up {
        true => {
            let timeout = SWITCHOVER_TIMEOUT;
            Request::Switchover { group: name.clone(), to: None, timeout, dry_run: false, by }
        }
        false => {
            Request::Failover { group: name.clone(), to: None, force: false, dry_run: false, by }
        }
    };
    // A task of its own, so that it continues when the client disconnects.
    let mut work = tokio::spawn({
        let context = Arc::clone(context);
        async move {
            let limit = ANSWER_TIMEOUT + extra_timeout(&request);
            let answer = context.requests.ask_within(request, limit).await;
            if let Some(Answer::Refused { message, .. }) = &answer {
                tracing::warn!(group = %name, "SENTINEL FAILOVER was refused: {message}");
            }
            answer
        }
    });
    let mut answer = timeout(FAILOVER_REPLY_TIMEOUT, &mut work).await;
    if answer.is_err() && context.published.leader().is_none() {
        // Nothing has begun, and the refusal comes only after a wait for a leader.
        answer = Ok(work.await);
    }
    match answer {
        Ok(Ok(Some(Answer::Refused { code: RefusalCode::Busy, .. }))) => in_progress(),
        Ok(Ok(Some(Answer::Refused { message, .. }))) => refused(&message),
        Ok(_) | Err(_) => ClientReply::ok(),
    }
}

fn in_progress() -> ClientReply {
    ClientReply::error("INPROG Failover already in progress")
}

/// `MONITOR name ip port quorum`. All nodes share one record, so a playbook may repeat the command on each of them.
pub(super) async fn monitor(context: &SentinelState, args: &[Bytes]) -> ClientReply {
    let number = |arg: &Bytes| text(arg).parse::<i64>().ok();
    let Some(quorum) = number(&args[3]) else { return ClientReply::error("ERR Invalid quorum") };
    let Some(port) = number(&args[2]) else { return ClientReply::error("ERR Invalid port") };
    let Some(quorum) = u64::try_from(quorum).ok().filter(|quorum| *quorum > 0) else {
        return ClientReply::error("ERR Quorum must be 1 or greater.");
    };
    let Ok(port) = u16::try_from(port) else {
        return ClientReply::error("ERR Invalid port number.");
    };
    let invalid = || ClientReply::error("ERR Invalid IP address or hostname specified");
    let Ok(master) = Addr::new(&text(&args[1]), port) else { return invalid() };
    let name = match GroupName::new(&text(&args[0])) {
        Ok(name) => name,
        Err(why) => return refused(&why),
    };
    context.removals.mark_added(&name);
    match context.published.named(name.as_str()) {
        Some(group) if context.removals.is_hidden(&name) => {
            // A playbook still has the first master after a failover. If that is down, nobody has promoted it.
            let is_down = |one: &InstanceView| one.addr == master && one.state == State::Down;
            let is_same = group.master == master || group.instances.iter().any(is_down);
            if is_same && context.removals.cancel(&name) {
                return set_quorum(context, &name, quorum).await;
            }
            // It is too late, or the master was changed by somebody else in between, as codis does: start again.
            if let Err(refusal) = remove_now(context, &name).await {
                return refusal;
            }
        }
        // A playbook still has the first master after a failover.
        Some(group) if group.has_instance(&master) => {
            return set_quorum(context, &name, quorum).await;
        }
        Some(_) => return ClientReply::error("ERR Duplicate master name."),
        None => context.removals.unhide(&name),
    }
    if master.is_name() && context.resolver.resolve(&master).await.is_err() {
        context.resolver.forget(&master);
        return invalid();
    }
    // A group is renamed by removing it and adding its master again.
    let is_renamed =
        |old: &Arc<GroupView>| old.has_instance(&master) && context.removals.is_hidden(&old.name);
    if let Some(old) = context.published.groups().into_iter().find(is_renamed)
        && let Err(refusal) = remove_now(context, &old.name).await
    {
        return refusal;
    }
    let spec = GroupSpec { name: Some(name.clone()), master: master.clone(), replicas: Vec::new() };
    match ask(context, Request::Add(vec![spec])).await {
        Ok(()) if removals::wait_for_group(context, name.as_str()).await.is_some() => {
            set_quorum(context, &name, quorum).await
        }
        // Adding a known address succeeds and changes nothing.
        Ok(()) => refused(&format!("{master} belongs to a group with another name")),
        Err(refusal) => refusal,
    }
}

/// Removes a hidden group from the record before its time.
async fn remove_now(context: &SentinelState, name: &GroupName) -> Result<(), ClientReply> {
    ask(context, Request::Remove(vec![name.to_string()])).await?;
    context.removals.unhide(name);
    Ok(())
}

/// Sets the quorum of a group that was added. The group is accepted even if this cluster cannot have that quorum.
async fn set_quorum(context: &SentinelState, name: &GroupName, quorum: u64) -> ClientReply {
    if let Err(ClientReply::Error(why)) =
        settings::tune(context, name, &[(Tunable::Quorum, quorum)]).await
    {
        tracing::warn!(group = %name, "SENTINEL MONITOR asked for the quorum {quorum}, which is not used: {why}");
    }
    ClientReply::ok()
}

/// `REMOVE name`. It can be repeated, and undone by `MONITOR` within 5 s; see `removals`.
pub(super) fn remove(context: &Arc<SentinelState>, name: &str) -> ClientReply {
    let Some(group) = context.published.named(name) else { return no_such_master() };
    if context.published.leader().is_none() {
        return refused("no leader is known; nothing was removed");
    }
    removals::begin(context, &group.name);
    ClientReply::ok()
}

/// `RESET pattern`: forgets the replicas that are down, which is why operators use it.
pub(super) async fn reset(context: &SentinelState, pattern: &str) -> ClientReply {
    let groups = context.groups();
    let fits = |group: &&Arc<GroupView>| {
        glob::is_match(pattern.as_bytes(), group.name.as_str().as_bytes())
    };
    let mut count = 0;
    for group in groups.iter().filter(fits) {
        count += 1;
        events::reset(context, group);
        for replica in replicas_of(group).filter(|replica| replica.state == State::Down) {
            let forget = Request::Forget { group: group.name.clone(), addr: replica.addr.clone() };
            if let Err(refusal) = ask(context, forget).await {
                return refusal;
            }
        }
    }
    ClientReply::Integer(count)
}

async fn ask(context: &SentinelState, request: Request) -> Result<(), ClientReply> {
    match context.requests.ask_within(request, ANSWER_TIMEOUT).await {
        Some(Answer::Done | Answer::Replaced(_)) => Ok(()),
        Some(Answer::Refused { message, .. }) => Err(refused(&message)),
        None => Err(refused(
            "no answer in time; the change may still happen, so check SENTINEL MASTERS",
        )),
    }
}
