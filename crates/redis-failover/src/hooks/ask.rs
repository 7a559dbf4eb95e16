//! Asks hooks before a failover is decided. The group has no master meanwhile, so there is a time limit.
//!
//! Only an explicit veto counts. A hook that fails, panics or is late is logged and ignored, because a broken hook must
//! not keep a group without a master.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use failover_core::node::NodeId;
use failover_core::record::HookEvent;
use failover_core::time::Time;
use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::script::{ScriptEnd, ScriptHook};
use super::{
    BeforeHandler, FailoverPlan, Hook, HookCall, Proxy, Target, Verdict, printable, sentinel,
};

/// The result for one hook.
pub(super) struct AskResult {
    pub(super) index: usize,
    /// Why its answer was ignored.
    pub(super) error: Option<String>,
}

/// Asks the handlers of the host program in order, and all other hooks at the same time, so that a hanging one does not
/// stop the others. Returns the first veto. `note` receives the result for each hook.
pub(super) async fn ask(
    hooks: &[Arc<Hook>],
    plan: &FailoverPlan,
    (at, deadline): ((Time, &NodeId), Instant),
    note: impl Fn(AskResult) + Clone + Send + 'static,
) -> Option<String> {
    let mut asking = JoinSet::new();
    let handlers: Vec<(usize, String, BeforeHandler)> = hooks
        .iter()
        .enumerate()
        .filter_map(|(index, hook)| match &hook.target {
            Target::Before(handler) => Some((index, hook.name.clone(), Arc::clone(handler))),
            Target::Handler(_) | Target::Script(_) | Target::Webhook(_) | Target::Proxy { .. } => {
                None
            }
        })
        .collect();
    asking.spawn(ask_handlers(handlers, plan.clone(), deadline, note.clone()));
    for (index, hook) in hooks.iter().enumerate() {
        if !hook.wants(HookEvent::BeforeFailover, Some(&plan.group)) {
            continue;
        }
        let (hook, plan, note) = (Arc::clone(hook), plan.clone(), note.clone());
        let call = HookCall::of_plan(&plan, at);
        asking.spawn(async move {
            let answer = match &hook.target {
                // Handlers are asked above.
                Target::Before(_) | Target::Handler(_) => return None,
                Target::Script(script) => ask_script(script, &plan, &call.json(), deadline).await,
                Target::Webhook(webhook) => webhook.ask(&call, deadline).await,
                Target::Proxy { proxy, .. } => ask_proxy(proxy.as_ref(), &plan, deadline).await,
            };
            if let Err(why) = &answer {
                let name = &hook.name;
                tracing::warn!(group = %plan.group, "the hook {name} was ignored before the failover: {why}");
            }
            note(AskResult { index, error: answer.as_ref().err().cloned() });
            if let Ok(Verdict::Veto(reason)) = answer { Some(reason) } else { None }
        });
    }
    while let Some(answer) = asking.join_next().await {
        if let Ok(Some(reason)) = answer {
            return Some(printable(&reason));
        }
    }
    None
}

async fn ask_handlers(
    handlers: Vec<(usize, String, BeforeHandler)>,
    plan: FailoverPlan,
    deadline: Instant,
    note: impl Fn(AskResult),
) -> Option<String> {
    for (index, name, handler) in handlers {
        let plan_of_one = plan.clone();
        // This also catches a panic before the first await.
        let asking = AssertUnwindSafe(async move { handler(plan_of_one).await }).catch_unwind();
        let error = match timeout_at(deadline, asking).await {
            Ok(Ok(Ok(Verdict::Allow))) => None,
            Ok(Ok(Ok(Verdict::Veto(reason)))) => {
                note(AskResult { index, error: None });
                return Some(reason);
            }
            Ok(Ok(Err(error))) => {
                Some(format!("failed and is ignored: {}", printable(&error.to_string())))
            }
            Ok(Err(_)) => Some("panicked and is ignored".to_owned()),
            Err(_) => Some("took too long and is ignored, as are all after it".to_owned()),
        };
        if let Some(why) = &error {
            tracing::warn!(group = %plan.group, "the before-failover hook {name} {why}");
        }
        let late = Instant::now() >= deadline;
        note(AskResult { index, error });
        if late {
            return None;
        }
    }
    None
}

/// The error says why there is no verdict.
async fn ask_proxy(
    proxy: &dyn Proxy,
    plan: &FailoverPlan,
    deadline: Instant,
) -> Result<Verdict, String> {
    let asking = AssertUnwindSafe(async { proxy.before_failover(plan).await });
    match timeout_at(deadline, asking.catch_unwind()).await {
        Ok(Ok(answer)) => answer.map_err(|error| printable(&error.to_string())),
        Ok(Err(_)) => Err("it panicked".to_owned()),
        Err(_) => Err("it did not answer in time".to_owned()),
    }
}

/// The error says why there is no verdict.
async fn ask_script(
    script: &ScriptHook,
    plan: &FailoverPlan,
    event: &str,
    deadline: Instant,
) -> Result<Verdict, String> {
    let Some(path) = script.path(Some(&plan.group)) else { return Ok(Verdict::Allow) };
    let deadline = deadline.min(Instant::now() + script.limits.timeout);
    match script.run(path, &sentinel::before(plan), event, deadline).await {
        ScriptEnd::Exited { code: 0, .. } => Ok(Verdict::Allow),
        ScriptEnd::Exited { code, stderr } if stderr.is_empty() => {
            Ok(Verdict::Veto(format!("{} exited with {code} without a message", path.display())))
        }
        ScriptEnd::Exited { stderr, .. } => Ok(Verdict::Veto(stderr)),
        ScriptEnd::Killed { why } => Err(why),
        ScriptEnd::NotStarted(error) => Err(format!("it cannot be started: {error}")),
    }
}
