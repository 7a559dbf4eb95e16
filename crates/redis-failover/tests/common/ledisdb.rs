//! Counts the full copies of LedisDB servers, stops one half-way, and blocks their scripts.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;

use rustix::fs::{CWD, Mode, mkfifoat};

use super::{PATIENCE, Server, wait_until};

/// How many full copies a server has begun, by its log, over all its runs.
pub fn full_copies(server: &Server) -> usize {
    server.log().matches("begin full sync").count()
}

/// Orders a full copy, which LedisDB repeats whenever the link is lost.
pub fn order_copy(slave: &Server, master: &Server) {
    slave.cmd(&["SLAVEOF", &master.ip(), &master.port().to_string(), "RESTART"]);
}

/// Waits until a slave has sent its first request to a stopped master. Only the kernel shows that.
pub fn wait_until_connecting(master: &Server) {
    let local = format!(":{:04X}", master.port());
    wait_until("a request waits for the master", PATIENCE, || {
        let sockets = fs::read_to_string("/proc/net/tcp").expect("this is Linux");
        let has_unread = |line: &str| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let is_established = fields[3] == "01";
            fields[1].ends_with(&local) && is_established && !fields[4].ends_with(":00000000")
        };
        sockets.lines().any(has_unread).then_some(())
    });
}

/// A full copy that has not arrived yet. A slave receives a copy into a file, and then loads that.
/// The file is a pipe here, so each step waits for the test.
#[derive(Debug)]
pub struct CopyInTransit(PathBuf);

/// A full copy that the slave is loading. It has dropped its own data.
#[derive(Debug)]
pub struct CopyLoading {
    pipe: File,
    data: Vec<u8>,
}

impl CopyInTransit {
    pub fn order(slave: &Server, master: &Server) -> Self {
        let path = slave.dir().join("data/master.dump");
        mkfifoat(CWD, &path, Mode::RWXU).expect("the directory is ours");
        order_copy(slave, master);
        wait_until("it asks for a copy", PATIENCE, || {
            (slave.cmd(&["ROLE"]).lines().nth(3) == Some("sync")).then_some(())
        });
        Self(path)
    }

    pub fn arrive(self, slave: &Server) -> CopyLoading {
        let data = fs::read(&self.0).expect("the slave writes it");
        let pipe = File::options().write(true).open(&self.0).expect("the slave reads it");
        wait_until("it has dropped its data", PATIENCE, || (slave.offset() == 0).then_some(()));
        CopyLoading { pipe, data }
    }
}

impl CopyLoading {
    pub fn finish(mut self) {
        self.pipe.write_all(&self.data).expect("the slave reads it");
    }
}

/// Starts a script that blocks all others until the key `end` is set.
pub fn block_scripts(server: &Server) {
    let script = "print('it has begun') repeat os.execute('sleep 0.05') until ledis.call('EXISTS', 'end') == 1";
    let mut client = TcpStream::connect(server.addr()).expect("it listens");
    write!(client, "*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n", script.len())
        .expect("it reads");
    wait_until("the script runs", PATIENCE, || server.log().contains("it has begun").then_some(()));
}
