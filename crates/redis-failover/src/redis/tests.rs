//! The simulator's model of a server, compared with real Redis and Valkey.
//!
//! One script of commands and faults is played with the model and with real servers. After each step, when it has
//! settled, both must report the same: the same health, roles, links and histories, offsets that stand in the same
//! relation to each other, the same number of keys, and the same answers to the clients' writes. Servers are read and
//! changed by the same code that the program uses. The model is played first; the real servers are asked until they agree
//! with it, or until a timeout.

#[path = "../../tests/common/mod.rs"]
pub(crate) mod common;
mod guards;
mod lent;
mod marks;
mod real;
mod script;
mod standing;

use std::time::Duration;

use failover_core::addr::Addr;
use failover_sim::model_redis::{Disk, Settings};
use failover_sim::stage::Stage;

use common::scenario::on_each_kind;
use common::{PATIENCE, ServerKind, now};
use real::Real;
use script::{Keeps, SCRIPTS, Script, Step};
use standing::{Names, ServerStates};

/// The time that the model needs to settle: two turns of every server, and their effects.
const SETTLES_IN: Duration = Duration::from_millis(2_500);
/// The pause between two reads of the real servers.
const PAUSE: Duration = Duration::from_millis(20);
/// Longer than any script.
const FOR_LONG: Duration = Duration::from_secs(3_600);

/// One test for each script, so that they are played at the same time.
macro_rules! plays {
    ($($test:ident: $name:literal,)*) => {
        $(#[test]
        fn $test() {
            let script = SCRIPTS.iter().find(|script| script.name == $name).expect("a script");
            on_each_kind(|kind| play(kind, script));
        })*

        #[test]
        fn every_script_is_played() {
            let played = [$($name),*];
            assert!(SCRIPTS.iter().all(|script| played.contains(&script.name)));
        }
    };
}

plays! {
    a_chain_of_promotions: "promotions",
    restarts_with_a_log: "restarts with a log",
    restarts_with_a_snapshot: "restarts with what was saved",
    servers_that_hang: "hangs",
    copies_that_are_not_finished: "unfinished copies",
    writes_with_fences_pauses_and_disk_errors: "writes",
    servers_that_load: "loading",
    replicas_of_replicas: "chains",
}

fn play(kind: ServerKind, script: &Script) {
    let mut real = Real::start(kind, script.servers, script.keeps);
    let addrs = real.addrs();
    let settings = Settings {
        backlog_bytes_max: real::BACKLOG_BYTES,
        ping_period_secs: real::PING_PERIOD_SECS,
        undated_dumps: kind.release() < (7, 0),
        log_keeps_offset: kind == ServerKind::Redis && kind.release() >= (8, 0),
        ..Settings::default()
    };
    let mut model = Stage::new(&addrs, settings);
    let (mut names_of_model, mut names_of_real) = (Names::default(), Names::default());
    for (number, step) in (1..).zip(script.steps) {
        let place = format!("{kind:?}, {}, step {number}, {step:?}", script.name);
        assert_eq!(on_stage(&mut model, *step, script.keeps), real.take(*step), "{place}");
        model.run_for(SETTLES_IN);
        let standing = ServerStates::of_model(&model, script.servers);
        let (wanted, after) = names_of_model.put(&standing, &addrs);
        names_of_model = after;
        names_of_real =
            settle(&mut real, &names_of_real, &addrs, &wanted).unwrap_or_else(|found| {
                let differ = wanted.iter().zip(&found).filter(|(wanted, found)| wanted != found);
                let differ: Vec<String> = differ
                    .map(|(wanted, found)| format!("model {wanted}\n   real {found}"))
                    .collect();
                panic!("{place}:\n{}", differ.join("\n"))
            });
    }
}

/// Polls the real servers until they report the expected state. On failure, returns the closest state.
fn settle(
    real: &mut Real,
    names: &Names,
    addrs: &[Addr],
    wanted: &[String],
) -> Result<Names, Vec<String>> {
    let started = now();
    let mut nearest: Option<(usize, Vec<String>)> = None;
    loop {
        let (found, after) = names.clone().put(&real.standing(), addrs);
        if found == wanted {
            return Ok(after);
        }
        let wrong = wanted.iter().filter(|line| !found.contains(line)).count();
        match nearest {
            Some((_, nearest)) if started.elapsed() > PATIENCE => return Err(nearest),
            Some((least, _)) if least <= wrong => {}
            Some(_) | None => nearest = Some((wrong, found)),
        }
        std::thread::sleep(PAUSE);
    }
}

/// Runs a step on the model. The result has the same meaning as on real servers.
fn on_stage(stage: &mut Stage, step: Step, keeps: Keeps) -> Option<bool> {
    let addrs = stage.addrs();
    if let Some((who, command)) = step.command(&addrs) {
        let done = stage.send_command(who, &command).map(|done| done.is_ok());
        if let Step::PauseAndWrite(..) = step {
            stage.write(who);
        }
        return done;
    }
    let disk = match keeps {
        Keeps::Log => Disk::Log,
        Keeps::Saves => Disk::Saved,
    };
    match step {
        Step::Write(who, times) => (0..times).for_each(|_| stage.write(who)),
        Step::Kill(who) => stage.kill(who),
        Step::Start(who) => stage.start(who, disk, Duration::ZERO),
        Step::StartEmpty(who) => stage.start(who, Disk::Nothing, Duration::ZERO),
        Step::StartLoading(who) => stage.start(who, disk, FOR_LONG),
        Step::Loaded(who) => stage.finish_loading(who),
        Step::Save(who) => stage.save(who),
        Step::Hang(who) => stage.hang(who),
        Step::Wake(who) => stage.wake(who),
        Step::Priority(who, priority) => stage.set_priority(who, priority),
        Step::BreakDisk(who) => stage.set_misconfigured(who, true),
        Step::MendDisk(who) => {
            stage.set_misconfigured(who, false);
            stage.save(who);
        }
        Step::SlowCopies(who) => stage.set_copy_time(who, FOR_LONG),
        Step::HideStaleData(_) => {}
        Step::Follow(..)
        | Step::Demote(..)
        | Step::Promote(_)
        | Step::Fence(..)
        | Step::Pause(..)
        | Step::PauseAndWrite(..)
        | Step::Unpause(_) => unreachable!("these are commands"),
    }
    None
}
