//! Hooks, which run when something happens to a group: handlers of the host program, scripts, webhooks, and the proxies
//! of xcodis and codis.
//!
//! Before a failover the leader asks the hooks ([`ask`]), within a time limit. Only an explicit veto counts. For all
//! other events it calls them at least once ([`dispatcher`]); the loop never waits for that. Events that were committed stay
//! in the record until all hooks have received them, so that the next leader can continue. Events that only one node
//! sees are sent by that node.
//!
//! `call` has the data of an event, `deliver` sends it, `queue` is the queue of one hook, and `views` shows their
//! state. `script` runs scripts with the arguments in `sentinel`, `webhook` sends requests, `local_events` has the
//! events that a node sees itself, and `proxy` is the interface through which `xcodis` and `codis` get the new master.

mod ask;
mod call;
mod codis;
mod context;
mod deliver;
mod dispatcher;
mod local_events;
mod proxy;
mod queue;
mod script;
mod sentinel;
mod views;
mod webhook;
#[cfg(not(redis_failover_no_zookeeper))]
mod xcodis;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::node::GroupName;
use failover_core::record::HookEvent;
use failover_core::view::GroupView;
use futures_util::FutureExt as _;

use crate::config::{Config, Scripts};
pub use call::HookCall;
use codis::Codis;
pub(crate) use context::HookContext;
pub(crate) use dispatcher::Dispatcher;
pub(crate) use local_events::LocalEvents;
pub use proxy::{Proxy, ProxyError, ProxyFuture, ProxyUpdate};
use script::{ScriptHook, ScriptKind};
pub use views::HookView;
pub(crate) use views::HookViews;
use webhook::Webhook;

/// Maximum length in characters of the reason for a veto or a failure.
const REASON_CHARS_MAX: usize = 500;

/// A failover that is about to be decided.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailoverPlan {
    /// The group concerned.
    pub group: GroupName,
    /// The dead master.
    pub old_master: Addr,
    /// The replica that would be promoted.
    pub candidate: Addr,
    /// The reason, as a sentence.
    pub reason: String,
}

/// The answer of a before-failover handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The failover may continue.
    Allow,
    /// Do not fail over now, for this reason. The group is asked again after `failover_timeout`.
    Veto(String),
}

/// A completed change of master, which is verified and recorded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MasterChange {
    /// The group concerned.
    pub group: GroupName,
    /// The master before.
    pub old_master: Addr,
    /// The master now.
    pub new_master: Addr,
    /// The epoch of the change. Later changes of a group have higher epochs.
    pub epoch: u64,
}

/// An error in a handler. Its text is logged and shown, so it must not contain secrets.
pub type HandlerError = Box<dyn Error + Send + Sync>;

type Boxed<T> = Pin<Box<dyn Future<Output = Result<T, HandlerError>> + Send>>;
type BeforeHandler = Arc<dyn Fn(FailoverPlan) -> Boxed<Verdict> + Send + Sync>;
type Handler = Arc<dyn Fn(HookCall) -> Boxed<()> + Send + Sync>;

/// One hook and its events.
pub(crate) struct Hook {
    /// A unique name, which is the same on every node. The record stores it.
    name: String,
    events: BTreeSet<HookEvent>,
    target: Target,
}

enum Target {
    /// A handler of the host program that is asked before a failover.
    Before(BeforeHandler),
    /// A handler of the host program for events.
    Handler(Handler),
    /// A configured script.
    Script(ScriptHook),
    /// A configured webhook.
    Webhook(Webhook),
    /// A proxy of the host program, or a configured one.
    Proxy { kind: &'static str, proxy: Box<dyn Proxy> },
}

/// All hooks, in the order in which they were registered.
#[derive(Default)]
pub(crate) struct Hooks {
    all: Vec<Hook>,
}

impl Hooks {
    pub(crate) fn add_before<F, Fut>(&mut self, handler: F)
    where
        F: Fn(FailoverPlan) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Verdict, HandlerError>> + Send + 'static,
    {
        let handler: BeforeHandler = Arc::new(move |plan| Box::pin(handler(plan)));
        self.add_handler(BTreeSet::from([HookEvent::BeforeFailover]), Target::Before(handler));
    }

    pub(crate) fn add_after<F, Fut>(&mut self, handler: F)
    where
        F: Fn(MasterChange) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let events = [HookEvent::AfterFailover, HookEvent::Switchover];
        let handler = Arc::new(handler);
        self.add(events, move |call| {
            let handler = Arc::clone(&handler);
            async move {
                match call.master_change() {
                    Some(change) => handler(change).await,
                    None => Ok(()),
                }
            }
        });
    }

    pub(crate) fn add<F, Fut>(&mut self, events: impl IntoIterator<Item = HookEvent>, handler: F)
    where
        F: Fn(HookCall) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |call| Box::pin(handler(call)));
        self.add_handler(events.into_iter().collect(), Target::Handler(handler));
    }

    pub(crate) fn add_proxy(&mut self, proxy: impl Proxy) {
        let events = proxy.events().into_iter().collect();
        self.add_handler(events, Target::Proxy { kind: "handler", proxy: Box::new(proxy) });
    }

    fn add_configured_proxy(&mut self, kind: &'static str, proxy: impl Proxy) {
        let events = proxy.events().into_iter().collect();
        let target = Target::Proxy { kind, proxy: Box::new(proxy) };
        self.all.push(Hook { name: kind.to_owned(), events, target });
    }

    fn add_handler(&mut self, events: BTreeSet<HookEvent>, target: Target) {
        let name = format!("handler-{}", self.all.len() + 1);
        self.all.push(Hook { name, events, target });
    }

    /// Adds the configured hooks after the handlers of the host program. Needs a runtime, because some of them connect
    /// at once.
    ///
    /// # Errors
    /// A sentence, if a group has an invalid name, or a webhook or dashboard cannot be used.
    pub(crate) fn add_configured(&mut self, config: &Config) -> Result<(), String> {
        let of_kind = |kind: ScriptKind, scripts: &Scripts| match kind {
            ScriptKind::Notification => scripts.notification.clone(),
            ScriptKind::ClientReconfig => scripts.client_reconfig.clone(),
            ScriptKind::BeforeFailover => scripts.before_failover.clone(),
        };
        for kind in
            [ScriptKind::BeforeFailover, ScriptKind::ClientReconfig, ScriptKind::Notification]
        {
            let mut script = ScriptHook {
                kind,
                default: of_kind(kind, &config.scripts),
                by_group: BTreeMap::new(),
                limits: config.script_limits.clone(),
            };
            for group in &config.groups {
                if let Some(scripts) = &group.scripts {
                    let name = GroupName::new(&group.name)?;
                    script.by_group.insert(name, of_kind(kind, scripts));
                }
            }
            if script.default.is_some() || script.by_group.values().any(Option::is_some) {
                let events = match kind {
                    ScriptKind::BeforeFailover => BTreeSet::from([HookEvent::BeforeFailover]),
                    ScriptKind::ClientReconfig => {
                        BTreeSet::from([HookEvent::AfterFailover, HookEvent::Switchover])
                    }
                    ScriptKind::Notification => notification_events(),
                };
                let name = kind.name().to_owned();
                self.all.push(Hook { name, events, target: Target::Script(script) });
            }
        }
        for webhook in &config.webhooks {
            self.all.push(Hook {
                name: webhook.name.clone(),
                events: webhook.events.clone(),
                target: Target::Webhook(Webhook::new(webhook)?),
            });
        }
        #[cfg(not(redis_failover_no_zookeeper))]
        if !config.xcodis.groups.is_none() {
            self.add_configured_proxy("xcodis", xcodis::Xcodis::new(&config.xcodis));
        }
        if let Some(codis) = Codis::new(&config.codis)? {
            self.add_configured_proxy("codis", codis);
        }
        Ok(())
    }

    /// The events that at least one hook wants.
    pub(crate) fn wanted(&self) -> BTreeSet<HookEvent> {
        self.all.iter().flat_map(|hook| hook.events.iter().copied()).collect()
    }
}

impl Hook {
    fn kind(&self) -> &'static str {
        match &self.target {
            Target::Before(_) | Target::Handler(_) => "handler",
            Target::Script(_) => "script",
            Target::Webhook(_) => "webhook",
            Target::Proxy { kind, .. } => kind,
        }
    }

    /// Whether this hook wants an event of a group, or of the node itself (`None`).
    fn wants(&self, event: HookEvent, group: Option<&GroupName>) -> bool {
        self.events.contains(&event)
            && match &self.target {
                Target::Before(_) | Target::Handler(_) => true,
                Target::Script(script) => script.path(group).is_some(),
                Target::Webhook(webhook) => webhook.wants_group(group),
                Target::Proxy { proxy, .. } => group
                    .is_some_and(|group| unless_it_panics(|| proxy.serves(group)).unwrap_or(true)),
            }
    }

    /// Whether it wants this event, and belongs to its audience.
    fn receives(&self, call: &HookCall, audience: queue::Audience) -> bool {
        self.wants(call.event, call.group.as_ref())
            && match audience {
                queue::Audience::All => true,
                queue::Audience::Observers => self.is_script_of(ScriptKind::ClientReconfig),
                queue::Audience::Notified(_) => self.is_script_of(ScriptKind::Notification),
            }
    }

    /// Looks for problems that would stop this hook at the next failover, so that people can solve them before. `None`
    /// if the result is not certain, for example because a master changed meanwhile.
    async fn find_problems(
        &self,
        groups: &crate::published::Published,
        limit: Duration,
    ) -> Option<Vec<String>> {
        let look = || -> Vec<Arc<GroupView>> {
            let all = groups.groups().into_iter();
            all.filter(|group| self.wants(HookEvent::AfterFailover, Some(&group.name))).collect()
        };
        let before = look();
        let proxy = self.proxy()?;
        let search = AssertUnwindSafe(async { proxy.problems(&before).await }).catch_unwind();
        let found = match tokio::time::timeout(limit, search).await {
            Ok(Ok(found)) => found?,
            Ok(Err(_)) => vec!["the search for problems panicked".to_owned()],
            Err(_) => {
                vec![format!("the search for problems did not end within {} s", limit.as_secs())]
            }
        };
        let after = look();
        let masters = before.iter().map(|group| (&group.name, &group.master));
        let are_same = masters.eq(after.iter().map(|group| (&group.name, &group.master)));
        are_same.then_some(found)
    }

    /// Releases everything that it holds in other programs, within this time.
    async fn close(&self, limit: Duration) {
        if let Some(proxy) = self.proxy() {
            let close = AssertUnwindSafe(async { proxy.close().await }).catch_unwind();
            let _ = tokio::time::timeout(limit, close).await;
        }
    }

    fn proxy(&self) -> Option<&dyn Proxy> {
        if let Target::Proxy { proxy, .. } = &self.target { Some(proxy.as_ref()) } else { None }
    }

    fn is_script_of(&self, kind: ScriptKind) -> bool {
        matches!(&self.target, Target::Script(script) if script.kind == kind)
    }

    /// Whether it points clients at a master.
    fn routes_clients(&self) -> bool {
        self.proxy().is_some() || self.is_script_of(ScriptKind::ClientReconfig)
    }
}

/// Calls a function of the host. Its panic would end the task that runs all hooks, or the loop.
fn unless_it_panics<T>(call: impl FnOnce() -> T) -> Option<T> {
    std::panic::catch_unwind(AssertUnwindSafe(call)).ok()
}

/// All events except the question before a failover.
fn notification_events() -> BTreeSet<HookEvent> {
    HookEvent::ALL.into_iter().filter(|event| *event != HookEvent::BeforeFailover).collect()
}

impl std::fmt::Debug for Hooks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.all.iter().map(|hook| &hook.name)).finish()
    }
}

/// A text from outside, shortened and without control characters.
fn printable(text: &str) -> String {
    let clean = |c: char| if c.is_control() { ' ' } else { c };
    text.trim().chars().map(clean).take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
