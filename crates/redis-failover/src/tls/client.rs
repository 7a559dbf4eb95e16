//! TLS to the servers.
//!
//! This module encrypts and decrypts bytes and has no sockets. So a server that hangs, dies or is slow is noticed in
//! the same way as without TLS.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use bytes::BytesMut;
use failover_core::time::Time;
use rustls::ClientConnection;
use rustls::pki_types::ServerName;

use super::config::TlsConfig;
use super::expiry::end_if_near;
use super::trust::{ANY_NAME, SettingNames, Trust};
use super::{NearEnds, Outgoing};
use crate::watched_files::{FileFault, WatchedFiles};

static SERVERS: SettingNames = SettingNames {
    name: "certificates for connections to servers",
    tls: "redis_tls",
    ca_file: "redis_ca_file",
    cert_file: "redis_cert_file",
    key_file: "redis_key_file",
    if_plain: "name its tls-port, or set redis_tls = \"off\"",
    if_other_name: "set redis_server_name to the name that it has, or to \"*\" for any",
};

static SENTINELS: SettingNames = SettingNames {
    name: "certificates for connections to Sentinels",
    tls: "--sentinel-tls",
    ca_file: "--ca-file",
    cert_file: "--cert-file",
    key_file: "--key-file",
    if_plain: "name its tls-port, or leave out --sentinel-tls",
    if_other_name: "give the name that it has with --sentinel-server-name, or \"*\" for any",
};

/// How connections to servers are encrypted, and which servers are trusted. Clones share the files.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    config: Arc<TlsConfig>,
    trust: WatchedFiles<Trust>,
}

impl Tls {
    /// Reads the files.
    pub(crate) fn new(config: &TlsConfig) -> Result<Self, FileFault> {
        Self::with_names(config, &SERVERS)
    }

    /// The same for the connections of commands to Sentinels.
    pub(crate) fn to_sentinels(config: &TlsConfig) -> Result<Self, FileFault> {
        Self::with_names(config, &SENTINELS)
    }

    fn with_names(config: &TlsConfig, names: &'static SettingNames) -> Result<Self, FileFault> {
        let trust = WatchedFiles::new(Trust::of(config, names))?;
        Ok(Self { config: Arc::new(config.clone()), trust })
    }

    /// Whether servers without TLS are accepted.
    pub(crate) fn is_optional(&self) -> bool {
        self.config.optional
    }

    /// The name required in the certificate of the server at `host`.
    pub(crate) fn name_of<'a>(&'a self, host: &'a str) -> &'a str {
        self.config.server_name.as_deref().filter(|name| *name != ANY_NAME).unwrap_or(host)
    }

    /// The same TLS settings, for connections that other modules read and write.
    pub(crate) fn outgoing(&self) -> Outgoing {
        Outgoing::with(self.trust.clone())
    }

    /// Starts a session with the server at `host`.
    pub(crate) fn begin(&self, host: &str) -> Result<TlsSession, String> {
        let name = self.name_of(host);
        let mut session = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("{name} is not a valid name for a certificate"))
            .and_then(|name| {
                ClientConnection::new(self.trust.recent(), name).map_err(|error| error.to_string())
            })?;
        session.set_buffer_limit(None);
        let (name, trust) = (name.to_owned(), self.trust.clone());
        Ok(TlsSession { tls: Box::new(session), name, trust, has_received: false })
    }
}

/// An encrypted session with one server.
#[derive(Debug)]
pub(crate) struct TlsSession {
    tls: Box<ClientConnection>,
    /// The name that the certificate must have.
    name: String,
    trust: WatchedFiles<Trust>,
    /// Whether the server has sent anything.
    has_received: bool,
}

impl TlsSession {
    /// The bytes to send for this text. Before the handshake has ended, they contain only the handshake.
    pub(crate) fn encrypt(&mut self, text: &[u8]) -> Vec<u8> {
        // This cannot fail, because the buffer has no limit.
        let _ = self.tls.writer().write_all(text);
        self.take_outgoing()
    }

    /// Decrypts received bytes and adds the text to `input`. Returns the bytes to send now, or why the session failed.
    pub(crate) fn decrypt(
        &mut self,
        mut arrived: &[u8],
        input: &mut BytesMut,
    ) -> Result<Vec<u8>, String> {
        while !arrived.is_empty() {
            if self.tls.read_tls(&mut arrived).map_err(|error| error.to_string())? == 0 {
                // The server has ended the session, and nothing after that is read.
                break;
            }
            let state = self
                .tls
                .process_new_packets()
                .map_err(|error| self.trust.source().explain(&error, &self.name))?;
            let (old, new) = (input.len(), state.plaintext_bytes_to_read());
            self.has_received |= new > 0;
            input.resize(old + new, 0);
            self.tls.reader().read_exact(&mut input[old..]).map_err(|error| error.to_string())?;
        }
        Ok(self.take_outgoing())
    }

    /// The probable reason for a closed connection.
    pub(crate) fn why_ended(&self) -> Option<String> {
        let was_refused = !self.has_received && !self.tls.is_handshaking();
        self.trust.source().why_ended().filter(|_| was_refused)
    }

    /// Which certificates of this session need to be renewed.
    pub(crate) fn near_ends(&self, now: Time) -> NearEnds {
        let trust = self.trust.recent();
        let schemes = trust.crypto_provider().signature_verification_algorithms.supported_schemes();
        let own = trust.client_auth_cert_resolver.resolve(&[], &schemes);
        NearEnds {
            of_server: self.tls.peer_certificates().and_then(|chain| end_if_near(chain, now)),
            of_node: own.and_then(|own| end_if_near(&own.cert, now)),
        }
    }

    fn take_outgoing(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        while self.tls.wants_write() {
            // Writing to a `Vec` cannot fail.
            let _ = self.tls.write_tls(&mut out);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    fn written(dir: &Path, name: &str, text: &str) -> Option<PathBuf> {
        let path = dir.join(name);
        fs::write(&path, text).expect("the directory is ours");
        Some(path)
    }

    #[test]
    fn an_unusable_file_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let missing = Some(dir.path().join("missing"));
        let text = written(dir.path(), "text", "no certificate");
        let own = rcgen::generate_simple_self_signed(["node".to_owned()]).expect("a certificate");
        let cert = written(dir.path(), "cert", &own.cert.pem());
        let config =
            |ca: &Option<PathBuf>, cert: &Option<PathBuf>, key: &Option<PathBuf>| TlsConfig {
                ca_file: ca.clone(),
                cert_file: cert.clone(),
                key_file: key.clone(),
                ..TlsConfig::default()
            };
        for (config, key, words) in [
            (config(&missing, &None, &None), "redis_ca_file", "missing cannot be read"),
            (config(&text, &None, &None), "redis_ca_file", "text has no certificate"),
            (config(&cert, &cert, &None), "redis_cert_file", "needs redis_key_file"),
            (config(&cert, &None, &cert), "redis_key_file", "needs redis_cert_file"),
            (config(&cert, &cert, &text), "redis_key_file", "text has no private key"),
        ] {
            let fault = Tls::new(&config).expect_err(words);
            assert_eq!(fault.key, key);
            assert!(fault.message.contains(words), "{}", fault.message);
        }
    }

    #[test]
    fn every_alert_for_a_missing_certificate_names_its_settings() {
        use rustls::AlertDescription::{BadCertificate, CertificateRequired, HandshakeFailure};
        let names_settings = |alert, is_anonymous| {
            let why = SERVERS.explain(&rustls::Error::AlertReceived(alert), "db", is_anonymous);
            why.contains("set redis_cert_file and redis_key_file")
        };
        for alert in [CertificateRequired, BadCertificate, HandshakeFailure] {
            assert!(names_settings(alert, true), "{alert:?}");
        }
        assert!(!names_settings(HandshakeFailure, false), "they are set already");
    }

    #[tokio::test]
    async fn bytes_after_the_end_of_a_session_are_ignored() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = rcgen::generate_simple_self_signed(["db".to_owned()]).expect("a certificate");
        let ca_file = written(dir.path(), "ca", &own.cert.pem());
        let tls = Tls::new(&TlsConfig { ca_file, ..TlsConfig::default() }).expect("a certificate");
        let mut session = tls.begin("db").expect("a name");
        let config = rustls::ServerConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .expect("the versions are known")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], own.signing_key.into())
            .expect("they fit together");
        let mut server = rustls::ServerConnection::new(Arc::new(config)).expect("a session");
        server.writer().write_all(b"+PONG").expect("it has a buffer");

        let (mut sent, mut input) = (session.encrypt(b"PING"), BytesMut::new());
        while server.is_handshaking() {
            server.read_tls(&mut &sent[..]).expect("it has a buffer");
            server.process_new_packets().expect("it is TLS");
            if !server.is_handshaking() {
                server.send_close_notify();
            }
            let mut reply = Vec::new();
            server.write_tls(&mut reply).expect("it is memory");
            sent = session.decrypt(&reply, &mut input).expect("it is TLS");
        }
        assert_eq!(session.decrypt(b"more", &mut input), Ok(Vec::new()));
        assert_eq!(input, "+PONG");
    }
}
