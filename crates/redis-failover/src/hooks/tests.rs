//! Tests of the queues and their limits, on a single node that is the leader.

mod scripts;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use failover_core::node::{GroupName, NodeId, Token};
use failover_core::record::HookEvent;
use failover_core::time::Time;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::queue::{AttemptResult, Audience, Delivery, FollowUp, HookQueue};
use super::script::{ScriptHook, ScriptKind};
use super::*;
use crate::broker::Broker;
use crate::clock::Clock;
use crate::config::ScriptLimits;
use crate::events::Events;

/// Writes a script that can be executed at once. A file that is open for writing cannot be executed, and a fork in another
/// test could inherit the descriptor. So a separate process writes the file.
pub(super) fn write_script(path: &Path, text: &str) {
    let written = std::process::Command::new("/bin/sh")
        .args(["-c", "printf '%s' \"$1\" > \"$2\" && chmod 755 \"$2\"", "sh", text])
        .arg(path)
        .status();
    assert!(written.expect("there is a shell").success());
}

fn call(group: &str, number: u64) -> HookCall {
    let group = GroupName::new(group).expect("a name");
    let at = (Time::from_millis(number), &NodeId::new("a"));
    HookCall::local(HookEvent::Halted, at, Some(&group), "because".to_owned())
}

fn job(group: &str, number: u64) -> Delivery {
    let call = Arc::new(call(group, number));
    Delivery {
        call,
        token: Some(Token(1)),
        number: Some(number),
        audience: Audience::All,
        tries: 0,
    }
}

fn script(path: &Path) -> Hook {
    script_of(ScriptKind::Notification, path)
}

fn script_of(kind: ScriptKind, path: &Path) -> Hook {
    let script = ScriptHook {
        kind,
        default: Some(path.to_owned()),
        by_group: BTreeMap::new(),
        limits: ScriptLimits::default(),
    };
    Hook {
        name: "script".to_owned(),
        events: notification_events(),
        target: Target::Script(script),
    }
}

fn handler() -> Hook {
    let handler: Handler = Arc::new(|_call| Box::pin(async { Ok(()) }));
    Hook {
        name: "handler".to_owned(),
        events: notification_events(),
        target: Target::Handler(handler),
    }
}

fn failed() -> AttemptResult {
    AttemptResult::Failed { why: "no".to_owned(), is_retryable: true }
}

#[test]
fn deliveries_are_ordered_within_a_group_and_parallel_across_groups() {
    let mut line = HookQueue::new(Arc::new(handler()));
    for (group, number) in [("a", 1), ("a", 2), ("b", 3)] {
        assert!(line.push(job(group, number)).is_none());
    }
    let (first, other) = (line.start_next(Instant::now()), line.start_next(Instant::now()));
    let first = first.expect("there is room");
    assert_eq!((first.number, other.expect("another group").number), (Some(1), Some(3)));
    assert!(line.start_next(Instant::now()).is_none(), "the group is busy");
    assert_eq!(line.handle_result(&first, AttemptResult::Done, Time::ZERO), FollowUp::Delivered);
    assert_eq!(line.start_next(Instant::now()).expect("now").number, Some(2));
}

#[test]
fn retry_delays_grow_until_the_delivery_is_given_up() {
    let mut line = HookQueue::new(Arc::new(script(Path::new("/bin/true"))));
    let mut pauses = Vec::new();
    for tries in 0..10 {
        assert!(line.push(job("a", 1)).is_none());
        let mut job = line.start_next(Instant::now()).expect("there is room");
        job.tries = tries;
        match line.handle_result(&job, failed(), Time::ZERO) {
            FollowUp::Retry(pause) => pauses.push(pause.as_secs()),
            end @ (FollowUp::Delivered | FollowUp::GivenUp(_)) => {
                assert_eq!((tries, end), (9, FollowUp::GivenUp("no".to_owned())));
            }
        }
    }
    assert_eq!(pauses, [30, 60, 120, 240, 480, 960, 1920, 3840, 7680], "as Sentinel's");

    let mut line = HookQueue::new(Arc::new(handler()));
    let mut end = |tries: u32, hours: u64| {
        assert!(line.push(job("a", 1)).is_none());
        let mut job = line.start_next(Instant::now()).expect("there is room");
        job.tries = tries;
        line.handle_result(&job, failed(), Time::ZERO + Duration::from_secs(hours * 3600))
    };
    assert_eq!(end(0, 0), FollowUp::Retry(Duration::from_secs(1)));
    assert_eq!(end(3, 0), FollowUp::Retry(Duration::from_secs(8)));
    assert_eq!(end(100, 23), FollowUp::Retry(Duration::from_secs(300)));
    assert_eq!(end(100, 24), FollowUp::GivenUp("no".to_owned()), "a day is enough");
}

#[test]
fn deliveries_of_another_leadership_are_dropped() {
    let mut line = HookQueue::new(Arc::new(handler()));
    assert!(line.push(job("a", 1)).is_none());
    let of_node = Delivery { token: None, ..job("b", 2) };
    assert!(line.push(of_node).is_none());
    line.schedule_retry(job("c", 3), Instant::now());
    line.retain_for_token(Some(Token(2)));
    let left: Vec<_> =
        std::iter::from_fn(|| line.start_next(Instant::now())).map(|job| job.number).collect();
    assert_eq!(left, [Some(2)]);
}

#[tokio::test]
async fn a_search_for_problems_that_hangs_or_panics_is_a_problem() {
    struct Broken {
        panics: bool,
    }
    impl Proxy for Broken {
        fn update<'a>(&'a self, _: &'a ProxyUpdate<'a>) -> ProxyFuture<'a, Result<(), ProxyError>> {
            Box::pin(async { Ok(()) })
        }

        fn problems<'a>(&'a self, _: &'a [Arc<GroupView>]) -> ProxyFuture<'a, Option<Vec<String>>> {
            assert!(!self.panics, "on purpose");
            Box::pin(std::future::pending())
        }
    }
    let node = NodeId::new("a");
    let broker = Broker::Solo { node: node.clone() };
    let groups = crate::published::Published::new(node, broker, Clock::start());
    for (panics, expected) in [(false, "did not end within"), (true, "panicked")] {
        let mut hooks = Hooks::default();
        hooks.add_proxy(Broken { panics });
        let search = hooks.all[0].find_problems(&groups, Duration::from_millis(10));
        let found = timeout(Duration::from_secs(5), search).await.expect("it ends");
        assert!(found.expect("a result")[0].contains(expected), "{expected}");
    }
}
