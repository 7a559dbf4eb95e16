//! TLS for clients: one certificate for all listeners.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread;

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::config::ListenTlsConfig;
use super::pem;
use crate::thread_priority;
use crate::watched_files::{Content, FileFault, Source, WatchedFiles};

/// An encrypted connection from a client.
pub(crate) type Accepted = Box<TlsStream<TcpStream>>;

/// The certificate of the listeners, and which client certificates they accept. Clones share the files.
#[derive(Clone, Debug)]
pub(crate) struct Certificates {
    configs: WatchedFiles<Files>,
    /// Clients need no certificate, because they can log in.
    is_optional: bool,
    /// Started for the first client.
    worker: Arc<OnceLock<Worker>>,
}

/// A thread for TLS handshakes, which take more time than most requests. It is separate from the loop, so that many
/// handshakes do not delay a decision. It ends when this is dropped.
#[derive(Debug)]
struct Worker {
    handle: Handle,
    _shutdown: oneshot::Sender<()>,
}

struct Files(ListenTlsConfig);

struct Configs {
    /// Requires a client certificate, if `tls_client_ca_file` is set.
    strict: Arc<ServerConfig>,
    /// Also accepts clients without a certificate.
    lenient: Arc<ServerConfig>,
}

/// Whether the client has shown an accepted certificate.
pub(crate) fn has_certificate(stream: &Accepted) -> bool {
    stream.get_ref().1.peer_certificates().is_some()
}

impl Certificates {
    /// Reads the files. Certificates of clients are optional if there are tokens to log in with.
    pub(crate) fn new(config: &ListenTlsConfig, has_tokens: bool) -> Result<Self, FileFault> {
        let configs = WatchedFiles::new(Files(config.clone()))?;
        Ok(Self { configs, is_optional: has_tokens, worker: Arc::default() })
    }

    /// The same for clients that cannot log in.
    pub(crate) fn without_login(self) -> Self {
        Self { is_optional: false, ..self }
    }

    /// Does the TLS handshake, with a client certificate if it is required.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let configs = self.configs.current().await;
        let config = if self.is_optional { &configs.lenient } else { &configs.strict };
        let agreed = TlsAcceptor::from(Arc::clone(config)).accept(stream);
        // The handshake is stopped when this future is dropped.
        let mut agreeing = JoinSet::new();
        agreeing.spawn_on(agreed, &self.worker()?.handle);
        match agreeing.join_next().await {
            Some(Ok(agreed)) => agreed.map(Box::new),
            Some(Err(_)) | None => Err(io::Error::other("the program is stopping")),
        }
    }

    fn worker(&self) -> io::Result<&Worker> {
        if self.worker.get().is_none() {
            // Another client may be faster. The second thread ends at once.
            let _ = self.worker.set(Worker::start()?);
        }
        self.worker.get().ok_or_else(|| io::Error::other("there is no thread"))
    }
}

impl Worker {
    fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (until, ended) = oneshot::channel();
        thread::Builder::new().name("tls-handshakes".to_owned()).spawn(move || {
            thread_priority::lower();
            let _ = runtime.block_on(ended);
        })?;
        Ok(Self { handle, _shutdown: until })
    }
}

impl Source for Files {
    type Made = Configs;

    fn name(&self) -> &'static str {
        "certificates of the listeners"
    }

    fn files(&self) -> Vec<(&'static str, &Path)> {
        let ListenTlsConfig { cert_file, key_file, client_ca_file } = &self.0;
        let all = [
            ("tls_cert_file", cert_file),
            ("tls_key_file", key_file),
            ("tls_client_ca_file", client_ca_file),
        ];
        all.into_iter().filter_map(|(key, path)| Some((key, path.as_deref()?))).collect()
    }

    fn make(&self, files: &[Content]) -> Result<Configs, FileFault> {
        let file = |key| files.iter().find(|file| file.key == key);
        let (cert, key) = match (file("tls_cert_file"), file("tls_key_file")) {
            (Some(cert), Some(key)) => (cert, key),
            (None, _) => return Err(pem::incomplete_pair("tls_key_file", "tls_cert_file")),
            (Some(_), None) => return Err(pem::incomplete_pair("tls_cert_file", "tls_key_file")),
        };
        let (chain, private) = (pem::certificates(cert)?, pem::key(key)?);
        let clients = file("tls_client_ca_file");
        let roots = clients.map(pem::authorities).transpose()?.map(Arc::new);
        let unusable = |error: &dyn std::fmt::Display| {
            let key = clients.map_or(cert.key, |file| file.key);
            FileFault::new(key, format!("TLS cannot be set up: {error}"))
        };
        let provider = super::provider();
        let config = |is_optional: bool| {
            let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()
                .map_err(|error| unusable(&error))?;
            let builder = match &roots {
                None => builder.with_no_client_auth(),
                Some(roots) => {
                    let verifier = WebPkiClientVerifier::builder_with_provider(
                        Arc::clone(roots),
                        Arc::clone(&provider),
                    );
                    let verifier =
                        if is_optional { verifier.allow_unauthenticated() } else { verifier };
                    let verifier = verifier.build().map_err(|error| unusable(&error))?;
                    builder.with_client_cert_verifier(verifier)
                }
            };
            builder
                .with_single_cert(chain.clone(), private.clone_key())
                .map(Arc::new)
                .map_err(|error| pem::unusable_pair(cert, key, &error))
        };
        Ok(Configs { strict: config(false)?, lenient: config(true)? })
    }
}
