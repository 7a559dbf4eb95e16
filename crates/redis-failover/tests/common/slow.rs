//! Services that a monitor must not wait for: servers that accept connections and never answer, and
//! a name server that is slow or fails.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::ports::{Port, lock_one};

const DNS_HEADER_BYTES: usize = 12;
/// The name server's delay for each query.
const NAME_DELAY: Duration = Duration::from_secs(5);
/// How often its thread checks whether it should stop, and whether an answer is due.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// More than a resolver of the C library can have open.
const QUESTIONS_MAX: usize = 10_000;
/// Name servers at the same time, each on an address of its own.
const NAME_SERVERS: u16 = 200;
const DNS_PORT: u16 = 53;

/// Servers that accept connections and never answer.
#[derive(Debug)]
pub struct Mute {
    addrs: Vec<String>,
    _port: Port,
    ended: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<()>>,
}

impl Mute {
    /// Each has a loopback address of its own, all share one port.
    pub fn start(count: u16) -> Self {
        let port = Port::take();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime can be made");
        let mut addrs = Vec::new();
        let mut listeners = Vec::new();
        for number in 0..count {
            let [high, low] = number.to_be_bytes();
            let addr = (Ipv4Addr::new(127, 9, high, low), port.number());
            let listener = TcpListener::bind(addr).expect("a loopback address of our own is free");
            listener.set_nonblocking(true).expect("a socket can be made non-blocking");
            addrs.push(format!("{}:{}", addr.0, addr.1));
            listeners.push(listener);
        }
        let ended = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ended);
        let acceptor = std::thread::spawn(move || {
            runtime.block_on(async move {
                for listener in listeners {
                    tokio::spawn(accept(listener));
                }
                while !end.load(Ordering::Relaxed) {
                    tokio::time::sleep(LOOK_INTERVAL).await;
                }
            });
        });
        Self { addrs, _port: port, ended, acceptor: Some(acceptor) }
    }

    pub fn addrs(&self) -> &[String] {
        &self.addrs
    }
}

impl Drop for Mute {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
        if let Some(acceptor) = self.acceptor.take() {
            // A second panic would hide the first.
            let _ = acceptor.join();
        }
    }
}

/// Accepts connections and reads them without answering, until the other side closes them.
async fn accept(listener: TcpListener) {
    use tokio::io::AsyncReadExt as _;
    let listener = tokio::net::TcpListener::from_std(listener).expect("the runtime takes it");
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut ignored = [0; 1024];
            while stream.read(&mut ignored).await.is_ok_and(|bytes| bytes > 0) {}
        });
    }
}

/// How the name server answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Answers {
    #[default]
    AfterFiveSeconds,
    AtOnce,
    ServerFailure,
    NoSuchName,
}

#[derive(Debug, Default)]
struct NameService {
    answers: Answers,
    questions: u32,
}

/// A name server that answers every question, at first after 5 s, and a file for `/etc/resolv.conf` that names it.
#[derive(Debug)]
pub struct SlowNames {
    file: tempfile::NamedTempFile,
    _lock: std::fs::File,
    service: Arc<Mutex<NameService>>,
    ended: Arc<AtomicBool>,
    server: Option<JoinHandle<()>>,
}

impl SlowNames {
    /// Prints a warning and returns `None` if this user may not listen on the DNS port, or may not
    /// mount a file over another.
    ///
    /// # Panics
    /// If that is not possible and `CI` is set, because CI must not skip tests.
    pub fn start() -> Option<Self> {
        super::node::can_mount()?;
        let (number, lock) = lock_one("names", NAME_SERVERS).expect("a name server is free here");
        let number = u8::try_from(number).expect("there are fewer");
        let ip = Ipv4Addr::new(127, 53, 0, number + 1);
        let socket = UdpSocket::bind((ip, DNS_PORT)).expect("root may listen on this port");
        socket.set_read_timeout(Some(LOOK_INTERVAL)).expect("a socket can wait");
        let mut file = tempfile::NamedTempFile::new().expect("the directory is writable");
        // The timeout exceeds the server's delay, so that the resolver waits for the server.
        let text = format!("nameserver {ip}\noptions timeout:30 attempts:1\n");
        file.write_all(text.as_bytes()).expect("the file is ours");
        let ended = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ended);
        let service = Arc::default();
        let shared = Arc::clone(&service);
        let server = std::thread::spawn(move || serve_names(&socket, &shared, &end));
        Some(Self { file, _lock: lock, service, ended, server: Some(server) })
    }

    /// Changes the answers, and counts the questions from zero.
    pub fn answer(&self, answers: Answers) {
        *self.service.lock().expect("no panic") = NameService { answers, questions: 0 };
    }

    pub fn questions(&self) -> u32 {
        self.service.lock().expect("no panic").questions
    }

    pub fn file(&self) -> &Path {
        self.file.path()
    }
}

impl Drop for SlowNames {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
        if let Some(server) = self.server.take() {
            let _ = server.join();
        }
    }
}

/// The answer to a query. Only `here.example` exists, at 127.0.0.1.
fn answer_to(question: &[u8], answers: Answers) -> Vec<u8> {
    let mut answer = question.to_vec();
    let kind = question[DNS_HEADER_BYTES..].strip_prefix(b"\x04here\x07example\0");
    let error = match answers {
        Answers::ServerFailure => 2,
        Answers::AtOnce | Answers::AfterFiveSeconds if kind.is_some() => 0,
        Answers::AtOnce | Answers::AfterFiveSeconds | Answers::NoSuchName => 3,
    };
    answer[2..4].copy_from_slice(&[0x81, 0x80 | error]);
    if error == 0 && kind == Some(&[0, 1, 0, 1]) {
        // One record of the type A, which points at the name in the question.
        answer[7] = 1;
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1]);
    }
    answer
}

fn serve_names(socket: &UdpSocket, service: &Mutex<NameService>, ended: &AtomicBool) {
    let mut open = std::collections::VecDeque::<(Instant, std::net::SocketAddr, Vec<u8>)>::new();
    let mut question = [0; 512];
    while !ended.load(Ordering::Relaxed) {
        if let Ok((bytes, from)) = socket.recv_from(&mut question)
            && bytes > DNS_HEADER_BYTES
            && open.len() < QUESTIONS_MAX
        {
            let mut service = service.lock().expect("no panic");
            service.questions += 1;
            let answer = answer_to(&question[..bytes], service.answers);
            if service.answers == Answers::AfterFiveSeconds {
                open.push_back((super::now() + NAME_DELAY, from, answer));
            } else {
                open.push_front((super::now(), from, answer));
            }
        }
        while open.front().is_some_and(|(due, ..)| *due <= super::now()) {
            let Some((_, from, answer)) = open.pop_front() else { break };
            // The client may be gone.
            let _ = socket.send_to(&answer, from);
        }
    }
}
