//! A group whose servers speak TLS with each other and with the program.

use super::certificates::{Authority, text};
use super::group::Group;
use super::ports::Port;
use super::server::{Options, Server, ServerKind};
use super::{PATIENCE, wait_until};

/// Each server also has a plain port, which only the rig uses.
pub struct Encrypted {
    pub group: Group,
    ports: Vec<Port>,
}

impl Encrypted {
    /// `name` is the name in the certificate of all servers.
    pub fn start(kind: ServerKind, authority: &Authority, name: &str, replicas: usize) -> Self {
        let (cert, key) = authority.sign(name);
        let ports: Vec<Port> = (0..=replicas).map(|_| Port::take()).collect();
        let options = |port: &Port| {
            Options::new()
                .set("tls-port", &port.number().to_string())
                .set("tls-replication", "yes")
                .set("tls-ca-cert-file", text(&authority.file()))
                .set("tls-cert-file", text(&cert))
                .set("tls-key-file", text(&key))
        };
        let master = Server::start(kind, &options(&ports[0]));
        let replica_of = format!("127.0.0.1 {}", ports[0].number());
        let start = |port: &Port| Server::start(kind, &options(port).set("replicaof", &replica_of));
        let replicas: Vec<Server> = ports[1..].iter().map(start).collect();
        for replica in &replicas {
            wait_until("it has its copy", PATIENCE, || {
                (replica.info("replication")["master_link_status"] == "up").then_some(())
            });
        }
        Self { group: Group { master, replicas }, ports }
    }

    /// The TLS address of each server, starting with the initial master.
    pub fn addrs(&self) -> Vec<String> {
        self.ports.iter().map(|port| format!("127.0.0.1:{}", port.number())).collect()
    }

    /// Sets `tls-replication` on all servers, and points all but the master at this address of it.
    pub fn replicate(&self, with_tls: &str, master: usize, addr: &str) {
        let (host, port) = addr.split_once(':').expect("an address");
        for (number, server) in self.group.servers().enumerate() {
            server.cmd(&["CONFIG", "SET", "tls-replication", with_tls]);
            if number != master {
                server.cmd(&["REPLICAOF", host, port]);
            }
        }
    }

    /// The server with this TLS address.
    #[track_caller]
    pub fn server(&self, addr: &str) -> &Server {
        let at = self.addrs().iter().position(|known| known == addr);
        self.group.servers().nth(at.expect("one of the group")).expect("each has a port")
    }
}
