//! Real servers behind a front, and changes of master in the order in which the program makes them.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use failover_front::{Front, Route, Settings};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The time limit for any step of a server or a front on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// A server that is killed when the test ends.
pub(crate) struct Server {
    process: Child,
    pub(crate) addr: String,
    _dir: tempfile::TempDir,
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::start_program("redis-server").await
    }

    async fn start_program(program: &str) -> Self {
        loop {
            let port =
                std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            let dir = tempfile::tempdir().unwrap();
            let mut process = Command::new(program)
                .args(["--port", &port.to_string(), "--save", "", "--bind", "127.0.0.1"])
                .args(["--repl-diskless-sync-delay", "0", "--dir"])
                .arg(dir.path())
                .stdout(Stdio::null())
                .spawn()
                .expect("the server is installed");
            let addr = format!("127.0.0.1:{port}");
            // Another server may have taken the port meanwhile. That server answers until this
            // process notices the conflict.
            while process.try_wait().unwrap().is_none() {
                if listens(&addr, process.id()).await {
                    return Self { process, addr, _dir: dir };
                }
                sleep(Duration::from_millis(2)).await;
            }
        }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.addr).await
    }

    /// Sends one request on a new connection.
    pub(crate) async fn ask(&self, request: &str) -> String {
        self.client().await.ask(request).await
    }

    pub(crate) async fn follow(&self, other: &Self) {
        let (host, port) = other.addr.split_once(':').unwrap();
        assert!(self.ask(&format!("REPLICAOF {host} {port}")).await.starts_with("+OK"));
    }

    /// Ends a pause, and returns when the held requests are answered. It blocks the thread of the front, whose short wait
    /// for these replies would otherwise run out on a busy machine.
    fn unpause(&self) {
        use std::io::{Read as _, Write as _};
        let mut stream = std::net::TcpStream::connect(&self.addr).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        for (request, expected) in [("CLIENT UNPAUSE\r\n", "+OK\r\n"), ("PING\r\n", "+PONG\r\n")] {
            stream.write_all(request.as_bytes()).unwrap();
            let mut reply = vec![0; expected.len()];
            stream.read_exact(&mut reply).unwrap();
            assert_eq!(String::from_utf8_lossy(&reply), expected);
        }
    }

    /// Stops the process, so that requests wait in its socket.
    pub(crate) fn suspend(&self) {
        let status = Command::new("kill").args(["-STOP", &self.process.id().to_string()]).status();
        assert!(status.unwrap().success());
    }

    /// Ends the process as `kill -9` does.
    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Whether Valkey is installed. Debian has it only in backports, so only CI requires it.
pub(crate) fn has_valkey() -> bool {
    let is_there = Command::new("valkey-server").arg("--version").output().is_ok();
    if !is_there {
        assert!(std::env::var_os("CI").is_none(), "valkey-server is missing, and CI needs it");
        eprintln!("SKIPPED on Valkey: valkey-server is missing (scripts/install-deps.sh valkey)");
    }
    is_there
}

/// Whether the given process answers at an address.
async fn listens(addr: &str, process: u32) -> bool {
    let Ok(stream) = TcpStream::connect(addr).await else { return false };
    let mut client = Client(BufReader::new(stream));
    client.send("INFO server|PING").await;
    let expected = format!("process_id:{process}");
    loop {
        match client.line().await.as_str() {
            line if line == expected => return true,
            "+PONG" | "" => return false,
            _ => {}
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until exactly this many clients of a server are blocked.
pub(crate) async fn wait_for_blocked(server: &Server, count: usize) {
    let expected = format!("blocked_clients:{count}");
    let waiting = async {
        let mut client = server.client().await;
        loop {
            client.send("INFO clients|PING").await;
            loop {
                match client.line().await {
                    line if line == expected => return,
                    line if line == "+PONG" => break,
                    _ => {}
                }
            }
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(PATIENCE, waiting).await.expect(&expected);
}

/// A client that reads raw bytes.
pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) async fn connect(addr: &str) -> Self {
        Self(BufReader::new(TcpStream::connect(addr).await.unwrap()))
    }

    /// Sends requests, separated by `|`.
    pub(crate) async fn send(&mut self, requests: &str) {
        let mut bytes = Vec::new();
        for request in requests.split('|') {
            let words: Vec<&str> = request.split(' ').collect();
            bytes.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
            }
        }
        self.send_bytes(&bytes).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Closes the sending side.
    pub(crate) async fn end(&mut self) {
        self.0.shutdown().await.unwrap();
    }

    /// The next line without its line ending; empty if the connection was closed.
    pub(crate) async fn line(&mut self) -> String {
        let mut line = Vec::new();
        let reading = self.0.read_until(b'\n', &mut line);
        timeout(PATIENCE, reading).await.expect("an answer in time").unwrap_or_default();
        String::from_utf8(line).unwrap().trim_end().to_owned()
    }

    /// Sends a request and returns the first line of the answer.
    pub(crate) async fn ask(&mut self, request: &str) -> String {
        self.send(request).await;
        self.line().await
    }

    /// Reads lines and compares them with `lines`, which are separated by spaces. For errors, only
    /// the first word is compared.
    #[track_caller]
    pub(crate) fn expect<'a>(&'a mut self, lines: &'a str) -> impl Future<Output = ()> + 'a {
        let caller = std::panic::Location::caller();
        async move {
            for expected in lines.split(' ') {
                let line = self.line().await;
                let heard =
                    if line.starts_with('-') { line.split(' ').next().unwrap() } else { &line };
                assert_eq!(heard, expected, "{caller}: {line:?}");
            }
        }
    }
}

/// A master, its replica, and a front for them.
pub(crate) struct Rig {
    pub(crate) master: Server,
    pub(crate) replica: Server,
    pub(crate) route: watch::Sender<Route>,
    pub(crate) addr: String,
    accepting: JoinHandle<()>,
}

impl Rig {
    pub(crate) async fn start(settings: Settings) -> Self {
        Self::start_program("redis-server", settings).await
    }

    pub(crate) async fn start_program(program: &str, settings: Settings) -> Self {
        let (master, replica) =
            tokio::join!(Server::start_program(program), Server::start_program(program));
        replica.follow(&master).await;
        let (route, known) = watch::channel(Route::to_master(&master.addr));
        let front = Front::new(settings, known);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(front.carry(client));
            }
        });
        let rig = Self { master, replica, route, addr, accepting };
        rig.wait_for_replica().await;
        rig
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.addr).await
    }

    /// Waits until the replica has everything.
    pub(crate) async fn wait_for_replica(&self) {
        let waiting = async {
            loop {
                let mut client = self.master.client().await;
                client.send("SET rig 1|WAIT 1 1000").await;
                client.expect("+OK").await;
                if client.line().await == ":1" {
                    return;
                }
            }
        };
        timeout(PATIENCE, waiting).await.expect("the replica follows");
    }

    /// The first half of a planned change, which pauses writes.
    pub(crate) async fn pause(&self) {
        self.route.send_modify(|route| route.is_changing = true);
        self.pause_unannounced().await;
    }

    pub(crate) async fn pause_unannounced(&self) {
        assert_eq!(self.master.ask("CLIENT PAUSE 5000 WRITE").await, "+OK");
    }

    /// The second half.
    pub(crate) async fn switch_over(&mut self) {
        self.wait_for_equal_offsets().await;
        self.master.follow(&self.replica).await;
        assert_eq!(self.replica.ask("REPLICAOF NO ONE").await, "+OK");
        std::mem::swap(&mut self.master, &mut self.replica);
        self.lead_to_master();
        // The front sees the new route, and begins to wait for the replies of the old master.
        tokio::task::yield_now().await;
        self.replica.unpause();
        let mut old = self.replica.client().await;
        old.send("CLIENT KILL TYPE normal").await;
        old.line().await;
        self.wait_for_replica().await;
    }

    async fn wait_for_equal_offsets(&self) {
        let offset = async |server: &Server| {
            let mut client = server.client().await;
            client.send("INFO replication|PING").await;
            let mut offset = String::new();
            loop {
                match client.line().await {
                    line if line == "+PONG" => return offset,
                    line if line.starts_with("master_repl_offset") => offset = line,
                    _ => {}
                }
            }
        };
        while offset(&self.master).await != offset(&self.replica).await {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Performs the failover after the master has died.
    pub(crate) async fn fail_over(&mut self) {
        assert_eq!(self.replica.ask("REPLICAOF NO ONE").await, "+OK");
        std::mem::swap(&mut self.master, &mut self.replica);
        self.lead_to_master();
    }

    fn lead_to_master(&self) {
        let master: Arc<str> = self.master.addr.as_str().into();
        self.route.send_replace(Route { master: Some(master), ..Route::default() });
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}
