//! Real Redis, Valkey and LedisDB servers, each with a directory of its own.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::child::{self, Owned};
use super::netns::Host;
use super::ports::Port;
use super::{PATIENCE, temporary_dir, wait_until};

/// A running server answers within this time. Otherwise the rig treats it as dead.
const REPLY_LIMIT: Duration = Duration::from_secs(2);
/// How many connections may be closed by role changes before the rig treats a server as dead.
const CUT_OFF_MAX: usize = 3;
/// How many ports the rig tries when other processes take them.
const START_ATTEMPTS: usize = 10;
const LOG_LINES_SHOWN: usize = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerKind {
    Redis,
    Valkey,
    Ledisdb,
}

impl ServerKind {
    /// The installed kinds. Redis is required. A missing Valkey is an error if `CI` is set, and
    /// only a warning otherwise, because Debian has it only in backports.
    pub fn all() -> Vec<Self> {
        let is_there = |kind: &Self| Command::new(kind.program()).arg("--version").output().is_ok();
        assert!(is_there(&Self::Redis), "redis-server is missing: run scripts/install-deps.sh");
        if is_there(&Self::Valkey) {
            return vec![Self::Redis, Self::Valkey];
        }
        assert!(std::env::var_os("CI").is_none(), "valkey-server is missing, and CI needs it");
        eprintln!("SKIPPED on Valkey: valkey-server is missing (scripts/install-deps.sh valkey)");
        vec![Self::Redis]
    }

    /// The same, with the older format of full copies first. Redis 7.2 has that of Valkey.
    pub fn by_format() -> Vec<Self> {
        let mut all = Self::all();
        if Self::Redis.release() > (7, 2) {
            all.reverse();
        }
        all
    }

    pub fn program(self) -> &'static str {
        match self {
            Self::Redis => "redis-server",
            Self::Valkey => "valkey-server",
            Self::Ledisdb => "ledis-server",
        }
    }

    /// The first two numbers of the installed version of Redis or Valkey.
    pub fn release(self) -> (u16, u16) {
        let output =
            Command::new(self.program()).arg("--version").output().expect("it is installed");
        let text = String::from_utf8_lossy(&output.stdout);
        let (_, version) = text.split_once("v=").expect("it names its version");
        let mut numbers = version.split('.').map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next()).expect("it has two numbers")
    }

    fn is_ledisdb(self) -> bool {
        self == Self::Ledisdb
    }
}

/// The state of the config file for `CONFIG REWRITE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ConfigFile {
    #[default]
    Writable,
    /// The file and its directory are read-only, so the rewrite fails with an error.
    ReadOnly,
    /// The server runs without one: the rewrite is refused.
    Absent,
}

/// How a server differs from the plain one (no persistence, no password, config file writable).
#[derive(Clone, Debug, Default)]
pub struct Options {
    config_file: ConfigFile,
    /// `name value` lines of the config file, in order.
    directives: Vec<(String, String)>,
    args: Vec<String>,
    high_port: bool,
    port: Option<u16>,
    password: Option<String>,
    host: Option<Host>,
}

impl Options {
    pub fn new() -> Self {
        Self::default()
    }

    /// Keeps every acknowledged write across `kill -9`.
    pub fn durable() -> Self {
        Self::new().set("appendonly", "yes").set("appendfsync", "always")
    }

    /// A directive of the config file, such as `set("replica-priority", "0")`.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        self.directives.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs on this host of a network, instead of on loopback.
    pub fn on(mut self, host: &Host) -> Self {
        self.host = Some(host.clone());
        self
    }

    /// Listens on this port of its host.
    pub fn at(mut self, port: u16) -> Self {
        assert!(self.host.is_some(), "the ports of loopback are handed out");
        self.port = Some(port);
        self
    }

    /// The address on which the server listens.
    fn ip(&self) -> String {
        self.host.as_ref().map_or_else(|| "127.0.0.1".to_owned(), Host::ip)
    }

    /// `requirepass`, which the rig's own commands then use.
    pub fn requirepass(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.set("requirepass", password)
    }

    pub fn masterauth(self, password: &str) -> Self {
        self.set("masterauth", password)
    }

    /// A user, with rules as in `ACL SETUSER`: `user("failover", "on >secret ~* +@all")`.
    pub fn user(self, name: &str, rules: &str) -> Self {
        self.set("user", &format!("{name} {rules}"))
    }

    /// An argument of the command line, after the config file.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_owned());
        self
    }

    /// Listens on a port above 32767, which LedisDB has trouble with.
    pub fn high_port(mut self) -> Self {
        self.high_port = true;
        self
    }

    /// Nothing differs from the plain server.
    pub fn is_plain(&self) -> bool {
        self.directives.is_empty() && self.args.is_empty()
    }

    pub fn read_only_config(mut self) -> Self {
        self.config_file = ConfigFile::ReadOnly;
        self
    }

    pub fn without_config(mut self) -> Self {
        self.config_file = ConfigFile::Absent;
        self
    }
}

/// One server, killed when the value is dropped.
#[derive(Debug)]
pub struct Server {
    process: Owned,
    kind: ServerKind,
    port: Port,
    options: Options,
    dir: tempfile::TempDir,
}

impl Server {
    /// Starts a server on a free port and returns when it answers.
    pub fn start(kind: ServerKind, options: &Options) -> Self {
        for _ in 0..START_ATTEMPTS {
            let port = match options.port {
                Some(port) => Port::on_a_host(port),
                None if options.high_port => Port::take_high(),
                None => Port::take(),
            };
            let dir = temporary_dir();
            prepare(kind, dir.path(), &port, options);
            let process = launch(kind, &port, options, dir.path());
            let mut server = Self { process, kind, port, options: options.clone(), dir };
            match server.answer_first() {
                Ok(()) => return server,
                Err(StartError::PortTaken) => {}
                Err(StartError::Ended) => panic!("{kind:?} did not start:\n{}", server.log()),
            }
        }
        panic!("{kind:?} lost {START_ATTEMPTS} ports to other programs");
    }

    pub fn kind(&self) -> ServerKind {
        self.kind
    }

    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// `127.0.0.1`, or the address of its host.
    pub fn ip(&self) -> String {
        self.options.ip()
    }

    /// `127.0.0.1:port`, or the same on its host.
    pub fn addr(&self) -> String {
        format!("{}:{}", self.ip(), self.port())
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Changes `requirepass` and `masterauth`; the rig uses the new one from now on.
    pub fn change_password(&mut self, password: &str) {
        self.cmd(&["CONFIG", "SET", "masterauth", password]);
        self.cmd(&["CONFIG", "SET", "requirepass", password]);
        self.options.password = Some(password.to_owned());
    }

    pub fn password(&self) -> Option<&str> {
        self.options.password.as_deref()
    }

    /// The server's directory, where a dump lands; the config file is `conf/server.conf` in it.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn config_text(&self) -> String {
        fs::read_to_string(config_path(self.dir())).expect("this server has a config file")
    }

    pub fn log(&self) -> String {
        fs::read_to_string(log_path(self.dir())).unwrap_or_default()
    }

    /// Sends `kill -9`, and returns the time of the fault.
    pub fn kill9(&mut self) -> Instant {
        self.process.kill9()
    }

    /// The process, for faults that affect several at once.
    pub fn process(&mut self) -> &mut Owned {
        &mut self.process
    }

    /// How often it became master after having been a replica.
    pub fn times_promoted(&self) -> usize {
        // The second message is Valkey's wording.
        let log = self.log();
        ["MASTER", "PRIMARY"]
            .map(|word| log.matches(&format!("{word} MODE enabled")).count())
            .iter()
            .sum()
    }

    /// Sends SIGSTOP: the server accepts connections but does not answer. Returns the time of the
    /// fault.
    pub fn stop(&mut self) -> Instant {
        self.process.stop()
    }

    /// Sends SIGCONT, and returns the time.
    pub fn cont(&mut self) -> Instant {
        self.process.cont()
    }

    /// Sends `SHUTDOWN NOSAVE` and waits until the process is gone. Returns the time just before
    /// the command.
    pub fn shutdown(&mut self) -> Instant {
        let asked_at = super::now();
        // The server exits without a reply, so ignore the result.
        let _ = self.try_cmd(&["SHUTDOWN", "NOSAVE"]);
        self.process.wait(PATIENCE);
        asked_at
    }

    /// Starts it again, same port, same directory, after `kill9` or `shutdown`, and returns when
    /// it answers (a server that is `LOADING` answers, too).
    pub fn restart(&mut self) {
        assert!(self.process.ended().is_some(), "restart after kill9() or shutdown()");
        for _ in 0..START_ATTEMPTS {
            self.process = launch(self.kind, &self.port, &self.options, self.dir.path());
            match self.answer_first() {
                Ok(()) => return,
                Err(StartError::PortTaken) => std::thread::sleep(Duration::from_millis(50)),
                Err(StartError::Ended) => break,
            }
        }
        panic!("{:?} did not restart:\n{}", self.kind, self.log());
    }

    /// The same, as a replica of `master` from its first moment on.
    pub fn restart_as_replica_of(&mut self, master: &Self) {
        if self.kind.is_ledisdb() {
            self.start_as_replica_of(Some(master));
            self.restart();
            return;
        }
        let mut text = self.config_text();
        text.push_str(&format!("\nreplicaof {} {}\n", master.ip(), master.port()));
        fs::write(config_path(self.dir()), text).expect("the file is ours");
        self.restart();
    }

    /// Sets the master in the flags for the next start. LedisDB takes its role from its flags,
    /// regardless of earlier commands.
    pub fn start_as_replica_of(&mut self, master: Option<&Self>) {
        self.options.directives.retain(|(name, _)| name != "replicaof");
        if let Some(master) = master {
            let value = format!("{} {}", master.ip(), master.port());
            self.options.directives.push(("replicaof".to_owned(), value));
        }
    }

    /// The reply as text, lines for arrays, `(nil)` for nothing.
    ///
    /// # Panics
    /// On an error reply, and when the server does not answer.
    #[track_caller]
    pub fn cmd(&self, args: &[&str]) -> String {
        match self.try_cmd(args) {
            Ok(reply) => reply,
            Err(error) => panic!("{} {args:?}: {error}", self.addr()),
        }
    }

    /// The reply or the error as text. Each call has a connection of its own.
    pub fn try_cmd(&self, args: &[&str]) -> Result<String, String> {
        command_to((&self.ip(), self.port()), self.password(), args)
            .map_err(|error| error.to_string())
    }

    /// Retries if the connection is closed, because a role change disconnects all clients.
    #[track_caller]
    pub fn info(&self, section: &str) -> BTreeMap<String, String> {
        for _ in 0..CUT_OFF_MAX {
            if let Ok(text) = self.try_cmd(&["INFO", section]) {
                return parse_info(&text);
            }
        }
        parse_info(&self.cmd(&["INFO", section]))
    }

    /// `master` or `slave`, in the server's own words.
    pub fn role(&self) -> String {
        self.info("replication")["role"].clone()
    }

    pub fn offset(&self) -> i64 {
        let info = self.info("replication");
        let number = |name: &str| info[name].parse::<i64>().expect("an offset is a number");
        match self.kind {
            ServerKind::Redis | ServerKind::Valkey => number("master_repl_offset"),
            ServerKind::Ledisdb => number("last_log_id").max(number("commit_log_id")),
        }
    }

    /// Saves its data. A save for a replica may still be running, even if that replica has its link.
    #[track_caller]
    pub fn save(&self) {
        wait_until("it saves its data", PATIENCE, || self.try_cmd(&["SAVE"]).ok());
    }

    /// Waits until its append-only file has all its data. A replica begins a new one after each full copy, and until that
    /// is complete a kill leaves it with nothing.
    #[track_caller]
    pub fn wait_until_durable(&self) {
        wait_until("its append-only file is complete", PATIENCE, || {
            let replica = self.role() != "master";
            let info = self.info("persistence");
            let count = |name: &str| info.get(name).and_then(|value| value.parse::<u64>().ok());
            let idle = ["aof_rewrite_in_progress", "aof_rewrite_scheduled"];
            // Valkey 9.1 makes the file from the copy itself.
            let begun = !replica
                || count("aof_rewrites") != Some(0)
                || self.log().contains("as AOF base file");
            (begun && idle.into_iter().all(|name| count(name) == Some(0))).then_some(())
        });
    }

    /// The value of a setting. `None` if the server does not answer.
    pub fn setting(&self, name: &str) -> Option<String> {
        Some(self.try_cmd(&["CONFIG", "GET", name]).ok()?.lines().nth(1)?.to_owned())
    }

    /// For a replica: (address of its master, whether its link is up).
    pub fn master_link(&self) -> Option<(String, bool)> {
        let info = self.info("replication");
        let is_up = info.get("master_link_status").is_some_and(|status| status == "up");
        if self.kind.is_ledisdb() {
            return info.get("slaveof").filter(|of| !of.is_empty()).map(|of| (of.clone(), is_up));
        }
        let (host, port) = (info.get("master_host")?, info.get("master_port")?);
        Some((format!("{host}:{port}"), is_up))
    }

    pub fn replica_of(&self, master: &Self) {
        self.cmd(&[self.follow_word(), &master.ip(), &master.port().to_string()]);
    }

    /// Sets `key:1` to 1, `key:2` to 2, and so on.
    pub fn fill(&self, keys: usize) {
        let script = format!("for i = 1, {keys} do redis.call('SET', 'key:' .. i, i) end");
        self.cmd(&["EVAL", &script, "0"]);
    }

    pub fn promote_by_hand(&self) {
        self.cmd(&[self.follow_word(), "NO", "ONE"]);
    }

    fn follow_word(&self) -> &'static str {
        if self.kind.is_ledisdb() { "SLAVEOF" } else { "REPLICAOF" }
    }

    #[track_caller]
    pub fn wait_for_role(&self, role: &str) {
        let what = format!("{} becomes {role}", self.addr());
        wait_until(&what, PATIENCE, || (self.role() == role).then_some(()));
    }

    /// Waits until it is a replica of `master` with its link up.
    #[track_caller]
    pub fn wait_for_link(&self, master: &Self) {
        let what = format!("{} follows {}", self.addr(), master.addr());
        let wanted = Some((master.addr(), true));
        wait_until(&what, PATIENCE, || (self.master_link() == wanted).then_some(()));
    }

    /// Waits until our own process answers. Another process on this port does not count.
    fn answer_first(&mut self) -> Result<(), StartError> {
        let what = format!("{:?} on port {} answers", self.kind, self.port());
        let pid = self.pid().to_string();
        wait_until(&what, PATIENCE, || {
            if self.process.ended().is_some() {
                let taken = self.log().to_lowercase().contains("address already in use");
                return Some(Err(if taken { StartError::PortTaken } else { StartError::Ended }));
            }
            let info = self.try_cmd(&["INFO", "server"]).ok()?;
            (parse_info(&info).get("process_id") == Some(&pid)).then_some(Ok(()))
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            eprintln!("--- {:?} on {} said last:\n{}", self.kind, self.addr(), tail.join("\n"));
        }
    }
}

#[derive(Debug)]
enum StartError {
    PortTaken,
    Ended,
}

fn config_path(dir: &Path) -> PathBuf {
    dir.join("conf/server.conf")
}

fn log_path(dir: &Path) -> PathBuf {
    dir.join("server.log")
}

/// The directives of every server of the rig, before its own options.
fn base_directives(port: &Port, options: &Options, dir: &Path) -> Vec<(String, String)> {
    [
        ("port", port.number().to_string()),
        ("bind", options.ip()),
        ("protected-mode", "no".to_owned()),
        ("dir", dir.join("data").display().to_string()),
        ("daemonize", "no".to_owned()),
        ("save", "\"\"".to_owned()),
        ("appendonly", "no".to_owned()),
        ("repl-diskless-sync-delay", "0".to_owned()),
        ("enable-debug-command", "local".to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .to_vec()
}

fn prepare(kind: ServerKind, dir: &Path, port: &Port, options: &Options) {
    fs::create_dir(dir.join("data")).expect("the directory is ours");
    if kind.is_ledisdb() {
        return;
    }
    if options.config_file == ConfigFile::Absent {
        return;
    }
    let path = config_path(dir);
    let conf_dir = dir.join("conf");
    fs::create_dir(&conf_dir).expect("the directory is ours");
    let mut text = String::new();
    for (name, value) in base_directives(port, options, dir).iter().chain(&options.directives) {
        text.push_str(&format!("{name} {value}\n"));
    }
    fs::write(&path, text).expect("the directory is ours");
    if options.config_file == ConfigFile::ReadOnly {
        let allow = |path: &Path, mode| {
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("the file is ours");
        };
        allow(&path, 0o444);
        allow(&conf_dir, 0o555);
        allow(&dir.join("data"), 0o777);
        allow(dir, 0o755);
    }
}

fn launch(kind: ServerKind, port: &Port, options: &Options, dir: &Path) -> Owned {
    let read_only = options.config_file == ConfigFile::ReadOnly;
    let mut command = if read_only && rustix::process::getuid().is_root() {
        child::command_as_nobody(kind.program())
    } else {
        match &options.host {
            Some(host) => host.command(kind.program()),
            None => child::command(kind.program()),
        }
    };
    if kind.is_ledisdb() {
        command.args(ledisdb_flags(port, options, dir));
    } else if options.config_file == ConfigFile::Absent {
        for (name, value) in base_directives(port, options, dir).iter().chain(&options.directives) {
            command.arg(format!("--{name}"));
            if value == "\"\"" {
                command.arg("");
            } else {
                command.args(value.split_whitespace());
            }
        }
    } else {
        command.arg(config_path(dir));
    }
    let log = OpenOptions::new().create(true).append(true).open(log_path(dir));
    let log = log.expect("the directory is ours");
    command.args(&options.args).stdin(Stdio::null());
    command.stdout(log.try_clone().expect("a file can be shared")).stderr(log);
    Owned::start(command).unwrap_or_else(|error| {
        panic!("{} cannot be started ({error}): run scripts/install-deps.sh", kind.program())
    })
}

/// The flags of LedisDB for the options that it has, too.
fn ledisdb_flags(port: &Port, options: &Options, dir: &Path) -> Vec<String> {
    let mut flags = vec![
        "-rpl".to_owned(),
        format!("-addr={}:{}", options.ip(), port.number()),
        format!("-data_dir={}", dir.join("data").display()),
    ];
    for (name, value) in &options.directives {
        flags.push(match name.as_str() {
            "replicaof" => format!("-slaveof={}", value.replacen(' ', ":", 1)),
            "bind" => format!("-addr={value}:{}", port.number()),
            "requirepass" => {
                let path = dir.join("ledis.toml");
                let text = format!("auth_password = {value:?}\n");
                fs::write(&path, text).expect("the directory is ours");
                format!("-config={}", path.display())
            }
            _ => panic!("LedisDB has no {name}"),
        });
    }
    flags
}

fn command_to(
    addr: (&str, u16),
    password: Option<&str>,
    args: &[&str],
) -> redis::RedisResult<String> {
    let mut settings = redis::RedisConnectionInfo::default().set_skip_set_lib_name();
    if let Some(password) = password {
        settings = settings.set_password(password);
    }
    let info = redis::IntoConnectionInfo::into_connection_info(addr)?.set_redis_settings(settings);
    let mut connection = redis::Client::open(info)?.get_connection_with_timeout(REPLY_LIMIT)?;
    connection.set_read_timeout(Some(REPLY_LIMIT))?;
    connection.set_write_timeout(Some(REPLY_LIMIT))?;
    let (name, rest) = args.split_first().expect("a command has a name");
    let reply: redis::Value = redis::cmd(name).arg(rest).query(&mut connection)?;
    Ok(text_of(&reply))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "another crate's open enum")]
fn text_of(reply: &redis::Value) -> String {
    match reply {
        redis::Value::Nil => "(nil)".to_owned(),
        redis::Value::Okay => "OK".to_owned(),
        redis::Value::Int(number) => number.to_string(),
        redis::Value::SimpleString(text) => text.clone(),
        redis::Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        redis::Value::Array(items) => items.iter().map(text_of).collect::<Vec<_>>().join("\n"),
        // RESP3 and later types. The rig uses RESP2.
        other => format!("{other:?}"),
    }
}

fn parse_info(text: &str) -> BTreeMap<String, String> {
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
