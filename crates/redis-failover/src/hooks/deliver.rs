//! Sends one event to one hook, once.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, timeout};

use super::context::HookContext;
use super::proxy::{ProxyError, ProxyUpdate, UPDATE_TIMEOUT};
use super::queue::{AttemptResult, Audience, Delivery};
use super::script::{ScriptEnd, ScriptHook, ScriptKind};
use super::{Hook, HookCall, Target, printable, sentinel};

/// A handler that takes longer is stopped and called again.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);

/// Tells one hook.
pub(super) async fn run(hook: &Hook, job: &Delivery, hook_context: &HookContext) -> AttemptResult {
    if hook.routes_clients() && hook_context.is_outdated(&job.call) {
        return AttemptResult::Done;
    }
    match &hook.target {
        // This kind is only asked before a failover.
        Target::Before(_) => AttemptResult::Done,
        Target::Handler(handler) => {
            let delivery = async {
                let told = handler(HookCall::clone(&job.call)).await;
                told.map_err(|error| ProxyError::Retry(error.to_string()))
            };
            run_handler(delivery, HANDLER_TIMEOUT).await
        }
        Target::Script(script) => run_script(script, job).await,
        Target::Webhook(webhook) => match webhook.deliver(&job.call, job.tries + 1).await {
            Ok(()) => AttemptResult::Done,
            Err(why) => AttemptResult::Failed { why, is_retryable: true },
        },
        Target::Proxy { proxy, .. } => {
            let update = ProxyUpdate { job, hook_context };
            run_handler(async { proxy.update(&update).await }, UPDATE_TIMEOUT).await
        }
    }
}

/// Runs code of the host program, which may panic or never end.
async fn run_handler(
    delivery: impl Future<Output = Result<(), ProxyError>>,
    limit: Duration,
) -> AttemptResult {
    let (why, is_retryable) = match timeout(limit, AssertUnwindSafe(delivery).catch_unwind()).await
    {
        Ok(Ok(Ok(()))) => return AttemptResult::Done,
        Ok(Ok(Err(ProxyError::Retry(why)))) => (printable(&why), true),
        Ok(Ok(Err(ProxyError::GiveUp(why)))) => (printable(&why), false),
        Ok(Err(_)) => ("it panicked".to_owned(), true),
        Err(_) => (format!("it took longer than {} s", limit.as_secs()), true),
    };
    AttemptResult::Failed { why, is_retryable }
}

/// Runs a script. As in Sentinel, 1 is the only exit status after which it is run again.
async fn run_script(script: &ScriptHook, job: &Delivery) -> AttemptResult {
    let Some(path) = script.path(job.call.group.as_ref()) else { return AttemptResult::Done };
    let args = match script.kind {
        ScriptKind::Notification => {
            let (kind, message) = sentinel::notification(&job.call);
            let kind = if let Audience::Notified(kind) = job.audience { kind } else { kind };
            Some(vec![kind.to_owned(), message])
        }
        ScriptKind::ClientReconfig => {
            sentinel::reconfiguration(&job.call, job.audience == Audience::Observers)
        }
        // This kind is only asked before a failover.
        ScriptKind::BeforeFailover => None,
    };
    let Some(args) = args else { return AttemptResult::Done };
    let deadline = Instant::now() + script.limits.timeout;
    match script.run(path, &args, &job.call.json(), deadline).await {
        ScriptEnd::Exited { code: 0, .. } => AttemptResult::Done,
        ScriptEnd::Exited { code, stderr } => {
            let said = if stderr.is_empty() { String::new() } else { format!(": {stderr}") };
            let why = format!("{} exited with {code}{said}", path.display());
            AttemptResult::Failed { why, is_retryable: code == 1 }
        }
        ScriptEnd::Killed { why } => AttemptResult::Failed { why, is_retryable: true },
        ScriptEnd::NotStarted(error) => {
            let why = format!("{} cannot be started: {error}", path.display());
            // The host may lack memory or files for a moment, or the script is being replaced.
            AttemptResult::Failed { why, is_retryable: true }
        }
    }
}
