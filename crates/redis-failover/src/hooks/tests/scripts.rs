//! Real scripts behind the dispatcher: many at once, slow ones, and those that cannot be started.

use std::fs;

use failover_core::event::Event;
use failover_core::record::Occurrence;

use super::*;
use crate::events::EventReceivers;

/// Waits for the file `go`.
const SLOW: &str = "while [ -e \"$0\" ] && [ ! -e go ]; do sleep 0.02; done";

/// A leader with scripts. Each adds its arguments to a file, and then runs its body.
struct Node {
    dispatcher: Dispatcher,
    receivers: EventReceivers,
    dir: tempfile::TempDir,
    stop: watch::Sender<bool>,
    work: tokio::task::JoinHandle<()>,
}

impl Node {
    fn with(scripts: &[(ScriptKind, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let hook = |(kind, body): &(ScriptKind, &str)| {
            let path = dir.path().join(kind.name());
            write_script(&path, &format!("#!/bin/sh\necho \"$*\" >>\"$0.runs\"\n{body}\n"));
            let mut hook = script_of(*kind, &path);
            if let Target::Script(script) = &mut hook.target {
                script.limits.dir = Some(dir.path().to_owned());
                script.limits.retry_delay = Duration::from_millis(50);
            }
            hook
        };
        let hooks = Hooks { all: scripts.iter().map(hook).collect() };
        let (node, clock) = (NodeId::new("a"), Clock::start());
        let broker = Broker::Solo { node: node.clone() };
        let (events, receivers) = Events::channel();
        let (stop, stopped) = watch::channel(false);
        let groups = crate::published::Published::new(node.clone(), broker.clone(), clock).into();
        let (dispatcher, work) = Dispatcher::open(
            hooks,
            HookContext { node, clock, broker, events, groups, stop: stopped },
        );
        let work = tokio::spawn(work);
        dispatcher.set_leader_token(Some(Token(1)));
        Self { dispatcher, receivers, dir, stop, work }
    }

    fn notify(&self, times: u64) {
        (0..times)
            .for_each(|number| self.dispatcher.notify_scripts("+odown", call("a", number), None));
    }

    fn fail_over(&self, group: &str) {
        let occurrence = Occurrence {
            number: 1,
            event: HookEvent::AfterFailover,
            at: Time::ZERO,
            leader: NodeId::new("a"),
            epoch: 1,
            history_id: None,
            old_master: "old:1".parse().ok(),
            new_master: "new:2".parse().ok(),
            addr: None,
            reason: String::new(),
            told: BTreeSet::new(),
        };
        self.dispatcher.send_recorded(
            GroupName::new(group).expect("a name"),
            Token(1),
            Box::new(occurrence),
        );
    }

    fn runs(&self, kind: ScriptKind) -> Vec<String> {
        let text = fs::read_to_string(self.dir.path().join(kind.name()).with_extension("runs"));
        text.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn go(&self) {
        fs::write(self.dir.path().join("go"), "").expect("the directory is ours");
    }

    /// Waits until this holds for the first script.
    async fn wait_for(&self, holds: impl Fn(&HookView) -> bool) {
        let limit = Instant::now() + Duration::from_secs(50);
        while !holds(&self.dispatcher.views().all()[0]) {
            assert!(Instant::now() < limit, "{:?}", self.dispatcher.views().all());
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// These are the limits of Sentinel.
#[tokio::test]
async fn sixteen_notifications_run_at_once_and_256_wait() {
    let node = Node::with(&[(ScriptKind::Notification, SLOW)]);
    node.notify(300);
    node.wait_for(|hook| (hook.queued, hook.failed) == (16 + 256, 300 - 16 - 256)).await;
    node.wait_for(|_| node.runs(ScriptKind::Notification).len() == 16).await;
    // Wait as long as one or two runs take, to check that no further script starts.
    sleep(Duration::from_millis(100)).await;
    assert_eq!(node.runs(ScriptKind::Notification).len(), 16);
    assert_eq!(node.dispatcher.views().all()[0].delivered, 0);
    node.go();
    node.wait_for(|hook| hook.delivered == 16 + 256).await;
    node.stop.send_replace(true);
    timeout(Duration::from_secs(5), node.work).await.expect("it ends").expect("it does not panic");
}

#[tokio::test]
async fn an_event_that_is_dropped_from_a_full_queue_leaves_the_record() {
    let mut node = Node::with(&[(ScriptKind::Notification, SLOW)]);
    node.notify(16);
    node.fail_over("a");
    node.notify(256);
    let told = timeout(Duration::from_secs(20), node.receivers.routine.recv()).await;
    assert!(matches!(told, Ok(Some(Event::Told { number: 1, hook: None, .. }))), "{told:?}");
}

#[tokio::test]
async fn slow_notifications_do_not_delay_the_reconfiguration_of_clients() {
    let node = Node::with(&[(ScriptKind::ClientReconfig, ""), (ScriptKind::Notification, SLOW)]);
    node.notify(16);
    node.fail_over("a");
    node.wait_for(|hook| hook.delivered == 1).await;
}

#[tokio::test]
async fn the_clients_of_every_group_are_reconfigured_when_many_masters_die() {
    let node = Node::with(&[(ScriptKind::ClientReconfig, SLOW)]);
    (0..300).for_each(|group| node.fail_over(&format!("g{group}")));
    node.wait_for(|hook| hook.queued == 300).await;
    node.go();
    node.wait_for(|hook| hook.delivered == 300).await;
}

#[tokio::test]
async fn a_node_that_no_longer_leads_still_reconfigures_its_clients() {
    let node = Node::with(&[(ScriptKind::ClientReconfig, &format!("{SLOW}; [ $2 = observer ]"))]);
    // One of them waits, and the others run.
    (0..17).for_each(|group| node.fail_over(&format!("g{group}")));
    node.dispatcher.set_leader_token(None);
    node.wait_for(|_| node.runs(ScriptKind::ClientReconfig).len() == 16).await;
    node.go();
    node.wait_for(|hook| hook.delivered == 17).await;
}

#[tokio::test]
async fn a_script_that_could_not_be_started_is_tried_again() {
    let node = Node::with(&[(ScriptKind::ClientReconfig, "")]);
    let path = node.dir.path().join(ScriptKind::ClientReconfig.name());
    let being_written = fs::File::options().append(true).open(path).expect("it is ours");
    node.fail_over("a");
    node.wait_for(|hook| hook.last_error.is_some() || hook.delivered == 1).await;
    drop(being_written);
    node.wait_for(|hook| hook.delivered == 1).await;
}

#[tokio::test]
async fn a_child_in_the_background_may_write_to_standard_error_after_the_script_has_ended() {
    let body = format!("({SLOW}; echo late >&2; echo survived >>\"$0.runs\") &");
    let node = Node::with(&[(ScriptKind::Notification, &body)]);
    node.notify(1);
    node.wait_for(|hook| hook.delivered == 1).await;
    node.go();
    node.wait_for(|_| node.runs(ScriptKind::Notification).len() == 2).await;
}
