//! Reserved ports on loopback.
//!
//! Only *finding* a free port is a race. Another test may take it before the server does, or while
//! a killed server restarts. So each process reserves a block of ports with a file lock, which the
//! kernel releases even after `kill -9`. The blocks are below the range that the kernel uses for
//! outgoing connections.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FlockOperation, flock};
use socket2::{Domain, Socket, Type};

const FIRST_PORT: u16 = 20_000;
const PORTS_PER_BLOCK: u16 = 48;
const BLOCKS: u16 = 250;

#[derive(Debug, Default)]
struct Ours {
    /// The files stay open, because they hold the locks.
    blocks: Vec<(u16, File)>,
    taken: BTreeSet<u16>,
    /// Where the search continues, so that a released port is not reused at once.
    next: u16,
}

static OURS: Mutex<Ours> = Mutex::new(Ours { blocks: Vec::new(), taken: BTreeSet::new(), next: 0 });

/// A port that is reserved, across all test processes, while this value lives.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// Whether the port is reserved. A port on another host is not.
    is_kept: bool,
}

impl Port {
    /// # Panics
    /// When no block of ports is left.
    pub fn take() -> Self {
        super::turn::beside_others();
        let mut ours = OURS.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let size = u16::try_from(ours.blocks.len()).expect("at most BLOCKS") * PORTS_PER_BLOCK;
            for _ in 0..size {
                let at = ours.next % size;
                ours.next = (at + 1) % size;
                let block = ours.blocks[usize::from(at / PORTS_PER_BLOCK)].0;
                let port = FIRST_PORT + block * PORTS_PER_BLOCK + at % PORTS_PER_BLOCK;
                if !ours.taken.contains(&port) && try_out(port).is_some() {
                    ours.taken.insert(port);
                    return Self { number: port, is_kept: true };
                }
            }
            ours.next = size;
            let block =
                lock_one("ports", BLOCKS).expect("a block of ports is free on this machine");
            ours.blocks.push(block);
        }
    }

    /// A port above 32767. The kernel assigns those to other sockets, so it may be taken.
    pub fn take_high() -> Self {
        Self { number: try_out(0).expect("a port is free"), is_kept: false }
    }

    /// A fixed port on a host that has all its ports to itself.
    pub fn on_a_host(number: u16) -> Self {
        Self { number, is_kept: false }
    }

    pub fn number(&self) -> u16 {
        self.number
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        if self.is_kept {
            OURS.lock().unwrap_or_else(PoisonError::into_inner).taken.remove(&self.number);
        }
    }
}

/// The port if a server could listen on it; for 0, one that the kernel chooses.
///
/// The socket does not listen. A child that another thread is starting has a copy of it for a
/// moment, and a listening copy would keep the port from the server.
fn try_out(port: u16) -> Option<u16> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket can be made");
    socket.set_reuse_address(true).expect("a server may share its port");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.port())
}

/// Locks the first number below `count` that no process has locked, including this one. A lock
/// belongs to the open file, and the kernel releases it even after `kill -9`.
pub fn lock_one(what: &str, count: u16) -> Option<(u16, File)> {
    let user = rustix::process::getuid().as_raw();
    let dir = std::env::temp_dir().join(format!("redis-failover-test-{what}-{user}"));
    std::fs::create_dir_all(&dir).expect("the temporary directory is writable");
    (0..count).find_map(|number| {
        let file = File::create(dir.join(number.to_string())).expect("the directory is ours");
        flock(&file, FlockOperation::NonBlockingLockExclusive).ok().map(|()| (number, file))
    })
}
