//! Clients that speak TLS.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::PATIENCE;
use super::http::{Response, read_response};

/// A client for one address. The server must present a certificate for the host in that address.
pub struct Secure {
    addr: SocketAddr,
    config: Arc<ClientConfig>,
}

pub type Stream = StreamOwned<ClientConnection, TcpStream>;

/// The ciphers of the clients and servers that tests play.
#[expect(deprecated, reason = "the only provider in the build")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}

impl Secure {
    /// `ca` signs the server's certificate. `own` is the client's certificate and key.
    pub fn new(addr: SocketAddr, ca: &Path, own: Option<&(PathBuf, PathBuf)>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca).expect("a certificate")).expect("an authority");
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the versions are known")
            .with_root_certificates(roots);
        let config = match own {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => builder
                .with_client_auth_cert(
                    vec![CertificateDer::from_pem_file(cert).expect("a certificate")],
                    PrivateKeyDer::from_pem_file(key).expect("a key"),
                )
                .expect("they fit together"),
        };
        Self { addr, config: Arc::new(config) }
    }

    pub fn connect(&self) -> Stream {
        let socket = TcpStream::connect(self.addr).expect("it listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        let name = ServerName::from(self.addr.ip());
        let session = ClientConnection::new(Arc::clone(&self.config), name).expect("a session");
        StreamOwned::new(session, socket)
    }

    /// Sends a request on a new connection, with additional header lines.
    pub fn ask(&self, method: &str, path: &str, head: &str) -> io::Result<Response> {
        let mut stream = self.connect();
        let addr = self.addr;
        let length = if method == "GET" { "" } else { "content-length: 0\r\n" };
        write!(stream, "{method} {path} HTTP/1.1\r\nhost: {addr}\r\n{length}{head}\r\n")?;
        read_response(&mut BufReader::new(stream))
    }

    /// Posts JSON on a connection of its own.
    pub fn post(&self, path: &str, body: &str) -> io::Result<Response> {
        let mut stream = self.connect();
        let head = format!("host: {}\r\ncontent-length: {}", self.addr, body.len());
        write!(stream, "POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}")?;
        read_response(&mut BufReader::new(stream))
    }

    pub fn get(&self, path: &str) -> io::Result<Response> {
        self.ask("GET", path, "")
    }

    /// Sends a line to a Sentinel, and reads the first line of its reply.
    pub fn command(&self, line: &str) -> io::Result<String> {
        command(&mut self.connect(), line)
    }
}

/// The same on a connection that is kept.
pub fn command(stream: &mut (impl Read + Write), line: &str) -> io::Result<String> {
    stream.write_all(format!("{line}\r\n").as_bytes())?;
    let mut reply = Vec::new();
    while !reply.ends_with(b"\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        reply.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&reply).trim_end().to_owned())
}
