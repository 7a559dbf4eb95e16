//! Fault points for tests: `REDIS_FAILOVER_FAULT="POINT=exit|stop|fail|sleep:MS[,…]"`.
//!
//! Each fires once. Without the variable, every point only checks an empty list. The variable belongs to the process,
//! and so does this list: it is the only global state, and not a setting.

use std::io::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The variable that switches faults on.
const VARIABLE: &str = "REDIS_FAILOVER_FAULT";

/// Maximum time until the system has stopped this process.
const STOP_LIMIT: Duration = Duration::from_millis(100);

/// All fault points.
const POINTS: [&str; 13] = [
    "before-decision-commit",
    "after-decision-commit",
    "before-promote-send",
    "after-promote-send",
    "after-promote-verify",
    "before-result-commit",
    "after-result-commit",
    "before-repoint",
    "after-first-repoint",
    "before-done-commit",
    "switchover-paused",
    "switchover-equal",
    "switchover-promoted",
];

#[derive(Debug)]
struct InjectedFault {
    point: &'static str,
    kind: FaultKind,
    fired: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    Exit,
    Stop,
    Fail,
    Sleep(Duration),
}

static FAULTS: OnceLock<Vec<InjectedFault>> = OnceLock::new();

/// Reads the variable. Returns a warning if faults are switched on.
///
/// # Errors
/// A sentence, if it contains an unknown point or fault.
pub fn arm() -> Result<Option<String>, String> {
    let Ok(text) = std::env::var(VARIABLE) else { return Ok(None) };
    let faults = parse(&text)?;
    if faults.is_empty() {
        return Ok(None);
    }
    let warning =
        format!("{VARIABLE}={text}: this process will fail on purpose; it is for tests only");
    let _ = FAULTS.set(faults);
    Ok(Some(warning))
}

fn parse(text: &str) -> Result<Vec<InjectedFault>, String> {
    text.split(',').filter(|part| !part.is_empty()).map(parse_one).collect()
}

fn parse_one(part: &str) -> Result<InjectedFault, String> {
    let (name, kind) =
        part.split_once('=').ok_or_else(|| format!("{VARIABLE}: \"{part}\" is not POINT=FAULT"))?;
    let point = POINTS.into_iter().find(|point| *point == name).ok_or_else(|| {
        format!("{VARIABLE}: there is no point \"{name}\"; there are {}", POINTS.join(", "))
    })?;
    let kind = match kind.split_once(':') {
        None if kind == "exit" => FaultKind::Exit,
        None if kind == "stop" => FaultKind::Stop,
        None if kind == "fail" => FaultKind::Fail,
        Some(("sleep", ms)) => ms
            .parse()
            .map(|ms| FaultKind::Sleep(Duration::from_millis(ms)))
            .map_err(|_| format!("{VARIABLE}: \"{ms}\" is not a number of milliseconds"))?,
        Some(_) | None => {
            return Err(format!("{VARIABLE}: \"{kind}\" is not exit, stop, fail or sleep:MS"));
        }
    };
    Ok(InjectedFault { point, kind, fired: AtomicBool::new(false) })
}

/// Fires the fault of this point, unless it has fired already.
///
/// # Errors
/// A sentence, if the fault is `fail`.
pub(crate) async fn point(name: &'static str) -> Result<(), String> {
    let faults = FAULTS.get().map_or(&[][..], Vec::as_slice);
    for fault in faults.iter().filter(|fault| fault.point == name) {
        if fault.fired.swap(true, Ordering::SeqCst) {
            continue;
        }
        // Written directly, because waiting lines of the log are lost when the fault ends or stops the process.
        let _ = writeln!(std::io::stderr(), "fault at {name}: {:?}", fault.kind);
        match fault.kind {
            FaultKind::Exit => std::process::exit(1),
            FaultKind::Stop => {
                let _ = rustix::process::kill_process(
                    rustix::process::getpid(),
                    rustix::process::Signal::STOP,
                );
                // Any thread may receive the signal. This one waits, so that it does not continue before that.
                std::thread::sleep(STOP_LIMIT);
            }
            FaultKind::Fail => return Err(format!("the fault point {name} was told to fail")),
            FaultKind::Sleep(duration) => tokio::time::sleep(duration).await,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_points_and_faults() {
        let faults = parse("before-repoint=exit,after-result-commit=sleep:250").expect("valid");
        assert_eq!(faults[0].kind, FaultKind::Exit);
        assert_eq!(
            (faults[1].point, faults[1].kind),
            ("after-result-commit", FaultKind::Sleep(Duration::from_millis(250)))
        );
        assert!(parse("").expect("empty").is_empty());
        for wrong in [
            "x=exit",
            "before-repoint",
            "before-repoint=",
            "before-repoint=sleep:x",
            "before-repoint=nap:1",
        ] {
            assert!(parse(wrong).expect_err(wrong).contains(VARIABLE));
        }
    }
}
