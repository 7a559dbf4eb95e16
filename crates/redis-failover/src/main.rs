//! The program: starts the daemon, or runs a command.

mod log;

use std::process::ExitCode;
use std::time::Duration;

use redis_failover::cli::{self, Doctor, Found, Job, Migrate, Parsed};
use redis_failover::config::{BrokerKind, Config, ConfigError, ListenAddr};
use redis_failover::systemd::Systemd;
use redis_failover::{Guard, Reloader, StartError, fault};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

/// A wrong flag, file or environment variable; nothing was started.
const EXIT_USAGE: u8 = 2;
/// A failure at run time.
const EXIT_FAILED: u8 = 1;
/// The doctor has found a problem.
const EXIT_FOUND: u8 = 3;
/// How long the exit waits for other threads. A lookup at a silent name server cannot be cancelled.
const THREADS_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let config = match cli::load(std::env::args_os(), |name| std::env::var_os(name)) {
        Ok(Parsed::Run(config)) => *config,
        Ok(Parsed::Print(text)) => {
            print(&text);
            return ExitCode::SUCCESS;
        }
        Ok(Parsed::Doctor(doctor)) => return run_doctor(&doctor),
        Ok(Parsed::Migrate(migrate)) => return run_migrate(&migrate),
        Ok(Parsed::Job(job)) => return run_job(job),
        Err(error) => return fail(EXIT_USAGE, &error.to_string()),
    };
    let fault = match fault::arm() {
        Ok(fault) => fault,
        Err(error) => return fail(EXIT_USAGE, &error),
    };
    let log = match log::start(&config) {
        Ok(log) => log,
        Err(error) => return fail(EXIT_FAILED, &error),
    };
    raise_descriptor_limit();
    for note in &config.notes {
        tracing::info!("{note}");
    }
    if let Some(warning) = cli::unused_variables_warning(std::env::vars_os().map(|(name, _)| name))
    {
        tracing::warn!("{warning}");
    }
    if let Some(warning) = fault {
        tracing::error!("{warning}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("redis-failover")
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(EXIT_FAILED, &format!("cannot start threads: {error}")),
    };
    runtime.spawn(log.report_lost_lines());
    let has_log_file = config.log_file.is_some();
    let ended = runtime.block_on(run(config, log.level()));
    runtime.shutdown_timeout(THREADS_TIMEOUT);
    let error = match ended {
        Ok(code) => return code,
        Err(error) => error,
    };
    if has_log_file {
        tracing::error!("{error}");
    }
    // The log is ended first, so that its lines do not mix with the message.
    drop(log);
    let code = if matches!(error, StartError::Config(_)) { EXIT_USAGE } else { EXIT_FAILED };
    log::before_exit(move || print_error(&error.to_string()));
    ExitCode::from(code)
}

/// Raises the limit of open files as far as possible. Each instance needs a connection, and a second one while its
/// state is in doubt.
fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!("the limit of open files remains {:?}: {error}", limit.current);
    }
}

async fn run(config: Config, level: log::Level) -> Result<ExitCode, StartError> {
    let (has_no_broker, groups) = (config.broker == BrokerKind::None, config.all_groups().count());
    let has_others = config.raft.cluster.iter().any(|addr| Some(addr) != config.raft.addr.as_ref());
    let is_only_raft_node = config.broker == BrokerKind::Raft && !has_others;
    let speaks_tls = config.addr.as_ref().is_some_and(ListenAddr::is_tls);
    // Do this before the program reports that it runs, because a signal may follow at once.
    let mut hangups = config.reload_on_hup.then(|| signal(SignalKind::hangup()).ok()).flatten();
    let mut signals = signals(hangups.is_none());
    let on_reloaded = move |config: &Config| level.set(config.log.level);
    let guard = tokio::select! {
        guard = Guard::builder(config).reload_with(read_again, on_reloaded).start() => guard?,
        Some(Ok(kind)) = signals.join_next() => {
            tracing::info!("signal {} received during the start, stopping", kind.as_raw_value());
            return Ok(ExitCode::SUCCESS);
        }
    };
    match guard.http_addr() {
        Some(addr) if speaks_tls => tracing::info!("listening on {addr} with TLS"),
        Some(addr) => tracing::info!("listening on {addr}"),
        None => tracing::info!("started without HTTP"),
    }
    let systemd = Systemd::follow(&guard);
    if let Some(hangups) = hangups.take() {
        tokio::spawn(reload_on_signal(hangups, guard.reloader(), systemd.clone()));
    }
    if is_only_raft_node {
        tracing::warn!(
            "Raft runs on a single node, because raft_cluster names no other: decisions survive a restart, but no node acts \
             while this one is down; use three nodes in production"
        );
    }
    if has_no_broker {
        tracing::warn!(
            "this node is alone (broker none) and stores nothing on disk: after a restart it only knows the configured \
             groups ({groups}), and asks their servers for the master; an unfinished failover is not resumed"
        );
    }
    tokio::select! {
        kind = signals.join_next() => {
            if let Some(Ok(kind)) = kind {
                tracing::info!("signal {} received, stopping", kind.as_raw_value());
            }
        }
        () = guard.ended() => {
            tracing::error!("the program crashed and no longer monitors any group; it exits so that it can be restarted");
            systemd.stopping();
            guard.stop().await;
            return Ok(ExitCode::from(EXIT_FAILED));
        }
    }
    systemd.stopping();
    guard.stop().await;
    tracing::info!("stopped; the servers stay as they are");
    Ok(ExitCode::SUCCESS)
}

/// Reads the settings from the same sources as at the start.
fn read_again() -> Result<Config, ConfigError> {
    match cli::load_again(std::env::args_os(), |name| std::env::var_os(name))? {
        Parsed::Run(config) => Ok(*config),
        Parsed::Print(_) | Parsed::Doctor(_) | Parsed::Migrate(_) | Parsed::Job(_) => {
            unreachable!("these arguments started the daemon")
        }
    }
}

/// Reads the settings again at each signal. The result is logged.
async fn reload_on_signal(mut hangups: Signal, reloader: Reloader, systemd: Systemd) {
    while hangups.recv().await.is_some() {
        systemd.reloading();
        let _ = reloader.reload().await;
        systemd.reloaded();
    }
}

/// Waits for SIGINT, SIGTERM, SIGQUIT and optionally SIGHUP, so that the program can stop cleanly.
fn signals(with_hangup: bool) -> JoinSet<SignalKind> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit()];
    let mut waiting = JoinSet::new();
    for kind in kinds.into_iter().chain(with_hangup.then(SignalKind::hangup)) {
        if let Ok(mut signal) = signal(kind) {
            waiting.spawn(async move {
                signal.recv().await;
                kind
            });
        }
    }
    waiting
}

fn run_doctor(doctor: &Doctor) -> ExitCode {
    match block_on(doctor.run(print)) {
        Ok(Ok(Found::Nothing)) => ExitCode::SUCCESS,
        Ok(Ok(Found::Something)) => ExitCode::from(EXIT_FOUND),
        Ok(Err(why)) | Err(why) => fail(EXIT_FAILED, &why),
    }
}

fn run_migrate(migrate: &Migrate) -> ExitCode {
    match block_on(migrate.run(print)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(why)) | Err(why) => fail(EXIT_FAILED, &why),
    }
}

fn run_job(job: Job) -> ExitCode {
    let _log = match job.is_service().then(|| log::start(&Config::default())).transpose() {
        Ok(log) => log.inspect(|_| raise_descriptor_limit()),
        Err(error) => return fail(EXIT_FAILED, &error),
    };
    match block_on(job.run()) {
        Ok(Ok(exit)) => ExitCode::from(exit.code()),
        Ok(Err(failure)) => fail(failure.exit.code(), &failure.message),
        Err(why) => fail(EXIT_FAILED, &why),
    }
}

/// Runs a command in the current thread.
fn block_on<T>(command: impl Future<Output = T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
    let result = runtime.block_on(command);
    runtime.shutdown_timeout(THREADS_TIMEOUT);
    Ok(result)
}

/// Prints a text, and ignores a closed standard output.
fn print(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stdout(), "{}", text.trim_end());
}

fn fail(code: u8, message: &str) -> ExitCode {
    print_error(message);
    ExitCode::from(code)
}

fn print_error(message: &str) {
    use std::io::Write as _;
    let level = if log::stderr_is_journal() { log::JOURNAL_ERROR } else { "" };
    let _ = writeln!(std::io::stderr(), "{level}redis-failover: {message}");
}
