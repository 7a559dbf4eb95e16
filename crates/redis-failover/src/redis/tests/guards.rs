//! The last checks before a command is written, on real servers.

use std::sync::Arc;

use failover_core::action::{Command, Keep};
use failover_core::event::CommandResult;
use failover_core::instance::MinReplicas;

use super::common::ServerKind;
use super::common::scenario::on_each_kind;
use super::real::Real;
use super::script::Keeps;

#[track_caller]
pub(super) fn assert_refused(result: &CommandResult, words: &str) {
    assert!(matches!(result, CommandResult::Refused(why) if why.contains(words)), "{result:?}");
}

#[test]
fn a_command_for_another_process_changes_nothing() {
    on_each_kind(|kind| {
        let real = Real::start(kind, 2, Keeps::Saves);
        let run_id = |who| Arc::<str>::from(real.server(who).info("server")["run_id"].as_str());
        let (master, other) = (real.addrs()[0].clone(), run_id(0));
        let follow = |master_run_id| Command::Follow {
            master: master.clone(),
            master_run_id: Some(master_run_id),
            keep: Keep::Common,
        };
        assert_refused(&real.send(1, Some(&other), &follow(run_id(0))), "restarted or replaced");
        assert_refused(&real.send(0, None, &follow(run_id(0))), "the master itself");
        assert_eq!([0, 1].map(|who| real.server(who).role()), ["master", "master"]);

        real.server(1).replica_of(real.server(0));
        let promote = Command::Promote { run_id: Some(other), at_least: None, fence: None };
        assert_refused(&real.send(1, None, &promote), "restarted after it was elected");
        assert_eq!(real.server(1).role(), "slave");
    });
}

#[test]
fn a_server_that_refuses_its_fence_or_its_pause_says_why_and_is_still_promoted() {
    on_each_kind(|kind| {
        let real = Real::start(kind, 2, Keeps::Saves);
        real.server(1).replica_of(real.server(0));
        real.server(1).cmd(&["ACL", "SETUSER", "default", "-config|set", "-client|pause"]);
        let set = MinReplicas { to_write: 0, max_lag_secs: 2 };
        assert_refused(&real.send(1, None, &Command::Fence { set }), "NOPERM");
        assert_refused(&real.send(1, None, &Command::Pause { ms: 100 }), "NOPERM");

        let promote = Command::Promote { run_id: None, at_least: None, fence: Some(set) };
        let result = real.send(1, None, &promote);
        let CommandResult::Done { facts, warnings } = &result else { panic!("{result:?}") };
        assert!(facts.is_master() && warnings[0].starts_with("CONFIG SET"), "{result:?}");
    });
}

#[test]
fn a_ledisdb_master_is_known_by_its_mark_and_not_told_to_copy_itself() {
    let real = Real::start(ServerKind::Ledisdb, 2, Keeps::Saves);
    real.send(0, None, &Command::Unpause);
    real.server(0).cmd(&["SCRIPT", "FLUSH"]);
    let mark = real.server(0).cmd(&["EVAL", "return redis_failover_mark", "0"]);
    let copy = Command::Follow {
        master: real.addrs()[0].clone(),
        master_run_id: Some(mark.into()),
        keep: Keep::Nothing,
    };
    assert_refused(&real.send(0, None, &copy), "the master itself");

    // A leader of an older release may get this result, and would take a mark for a run id.
    let result = real.send(1, None, &copy);
    assert!(
        matches!(&result, CommandResult::Done { facts, .. } if facts.run_id.is_none()),
        "{result:?}"
    );
    assert_eq!(real.server(0).offset(), 0, "the mark is not a write");
}
