//! The interface for proxies that must be pointed at each new master. xcodis and codis use it, and so can a host program.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use failover_core::node::GroupName;
use failover_core::record::HookEvent;
use failover_core::time::Time;
use failover_core::view::GroupView;

use super::context::HookContext;
use super::queue::Delivery;
use super::{FailoverPlan, HandlerError, HookCall, Verdict};

/// The result of a method of [`Proxy`]: `Box::pin(async move { … })`.
pub type ProxyFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A handler for a proxy, or anything else that routes clients. Register it with [`Builder::proxy`](crate::Builder::proxy).
///
/// Clients write to the old master until the proxy is updated. So unlike other handlers, a failed update is repeated at least
/// every 10 s with no limit on attempts, and a change of master is dropped when there is a newer one.
///
/// ```
/// use redis_failover::{Proxy, ProxyError, ProxyFuture, ProxyUpdate};
///
/// struct MasterFile;
///
/// impl Proxy for MasterFile {
///     fn update<'a>(&'a self, update: &'a ProxyUpdate<'a>) -> ProxyFuture<'a, Result<(), ProxyError>> {
///         Box::pin(async move {
///             let Some(change) = update.call().master_change() else { return Ok(()) };
///             update.check().map_err(ProxyError::Retry)?;
///             let master = change.new_master.to_string();
///             let write = tokio::task::spawn_blocking(|| std::fs::write("master.txt", master));
///             let written = write.await.unwrap_or_else(|panic| Err(panic.into()));
///             written.map_err(|error| ProxyError::Retry(format!("cannot write master.txt: {error}")))
///         })
///     }
/// }
/// ```
pub trait Proxy: Send + Sync + 'static {
    /// Tells the proxy about an event. The leader calls it at least once for each. It is called again after a panic, and when it
    /// has not ended within an hour.
    fn update<'a>(&'a self, update: &'a ProxyUpdate<'a>)
    -> ProxyFuture<'a, Result<(), ProxyError>>;

    /// The events that it wants; by default all changes of master.
    fn events(&self) -> Vec<HookEvent> {
        vec![HookEvent::AfterFailover, HookEvent::Switchover]
    }

    /// Whether it routes clients to this group; by default to all. A panic counts as `true`.
    fn serves(&self, _group: &GroupName) -> bool {
        true
    }

    /// Whether updates of different groups may run at the same time; by default they may. A panic counts as `false`.
    fn is_concurrent(&self) -> bool {
        true
    }

    /// May veto a failover, if [`Self::events`] has [`HookEvent::BeforeFailover`]. An error, a panic or the end of
    /// `before_failover_timeout` is logged and ignored.
    fn before_failover<'a>(
        &'a self,
        _plan: &'a FailoverPlan,
    ) -> ProxyFuture<'a, Result<Verdict, HandlerError>> {
        Box::pin(async { Ok(Verdict::Allow) })
    }

    /// Problems that would stop the next update of these groups, a sentence each; `None` if that is unknown now. The leader asks
    /// regularly, logs the answer, and shows it in [`HookView`](super::HookView). A panic, or no answer within five minutes, is
    /// shown as a problem.
    fn problems<'a>(
        &'a self,
        _groups: &'a [Arc<GroupView>],
    ) -> ProxyFuture<'a, Option<Vec<String>>> {
        Box::pin(async { None })
    }

    /// Releases what it holds in other programs. The guard is stopping, and waits only for a moment.
    fn close(&self) -> ProxyFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The last resort for an update that never ends. A proxy has its own, shorter limits for each step.
pub(super) const UPDATE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Why a proxy was not updated. The sentence is logged and shown, so it must not contain secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Retry(String),
    /// No other attempt is made for this event.
    #[error("{0}")]
    GiveUp(String),
}

/// An event for a [`Proxy`], with the means to check that it still applies.
pub struct ProxyUpdate<'a> {
    pub(super) job: &'a Delivery,
    pub(super) hook_context: &'a HookContext,
}

impl ProxyUpdate<'_> {
    /// The event.
    pub fn call(&self) -> &HookCall {
        &self.job.call
    }

    /// The present state of its group.
    pub fn group(&self) -> Option<Arc<GroupView>> {
        self.hook_context.groups.group(self.job.call.group.as_ref()?.as_str())
    }

    /// The time by the clock of this node.
    pub fn now(&self) -> Time {
        self.hook_context.clock.now()
    }

    /// Must be called right before each write. The call may have waited for a long time, and another node may lead and
    /// have told clients about a newer master.
    ///
    /// # Errors
    /// The reason as a sentence.
    pub fn check(&self) -> Result<(), String> {
        if !self.job.token.is_none_or(|token| self.hook_context.broker.allows(token)) {
            return Err("this node is no longer the leader; the new leader continues".to_owned());
        }
        if self.hook_context.is_outdated(self.call()) {
            return Err("the group already has another master".to_owned());
        }
        Ok(())
    }
}
