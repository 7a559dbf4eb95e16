//! TLS on connections to nodes, etcd, ZooKeeper, and servers that clients of a front use.

use std::error::Error;
use std::io;
use std::iter::successors;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::config::TlsConfig;
use super::trust::{SettingNames, Trust};
use crate::watched_files::{FileFault, WatchedFiles};

static NODES: SettingNames = SettingNames {
    name: "certificates for connections to nodes",
    tls: "--ca-file",
    ca_file: "--ca-file",
    cert_file: "--cert-file",
    key_file: "--key-file",
    if_plain: "write http:// before its address",
    if_other_name: "write the name or address that its certificate has",
};

static ETCD: SettingNames = SettingNames {
    name: "certificates for connections to etcd",
    tls: "etcd_addr",
    ca_file: "etcd_ca_file",
    cert_file: "etcd_cert_file",
    key_file: "etcd_key_file",
    if_plain: "write http:// before its address",
    if_other_name: "write the name or address that its certificate has",
};

static ZOOKEEPER: SettingNames = SettingNames {
    name: "certificates for connections to ZooKeeper",
    tls: "zk_tls",
    ca_file: "zk_ca_file",
    cert_file: "zk_cert_file",
    key_file: "zk_key_file",
    if_plain: "write its secureClientPort in zk_addr, or set zk_tls to false",
    if_other_name: "write the name or address that its certificate has in zk_addr",
};

/// An encrypted connection to another host.
pub(crate) type OutgoingStream = Box<TlsStream<TcpStream>>;

/// How these connections are encrypted, and which servers are trusted.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing(WatchedFiles<Trust>);

impl Outgoing {
    /// To nodes. Reads the files.
    pub(crate) fn to_nodes(config: &TlsConfig) -> Result<Self, FileFault> {
        WatchedFiles::new(Trust::of(config, &NODES)).map(Self)
    }

    /// To the servers of etcd. Reads the files.
    pub(crate) fn to_etcd(config: &TlsConfig) -> Result<Self, FileFault> {
        WatchedFiles::new(Trust::of(config, &ETCD)).map(Self)
    }

    /// To the servers of ZooKeeper. Reads the files.
    pub(crate) fn to_zookeeper(config: &TlsConfig) -> Result<Self, FileFault> {
        WatchedFiles::new(Trust::of(config, &ZOOKEEPER)).map(Self)
    }

    /// With the files of another kind of connection.
    pub(super) fn with(trust: WatchedFiles<Trust>) -> Self {
        Self(trust)
    }

    /// Does the TLS handshake with the server at `host`. The error is a sentence.
    pub(crate) async fn begin(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Result<OutgoingStream, String> {
        let opened = self.connect(host, stream).await;
        opened.map_err(|error| self.explain(host, &error).unwrap_or_else(|| error.to_string()))
    }

    /// Like `begin`, but returns the raw error. [`Self::explain`] finds out whether TLS caused it.
    pub(crate) async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<OutgoingStream> {
        let trust = self.0.current().await;
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let why = format!("{host} is not a valid name for a certificate");
            io::Error::new(io::ErrorKind::InvalidInput, why)
        })?;
        TlsConnector::from(trust).connect(name, stream).await.map(Box::new)
    }

    /// Why the other side may end a connection as soon as it is encrypted.
    pub(crate) fn why_ended(&self) -> Option<String> {
        self.0.source().why_ended()
    }

    /// The TLS reason for an error on such a connection, if there is one. A server that requires a client certificate
    /// reports that only after the handshake.
    pub(crate) fn explain(&self, host: &str, error: &(dyn Error + 'static)) -> Option<String> {
        let all = successors(Some(error), |error| (*error).source());
        let mut inner = all.filter_map(|error| error.downcast_ref::<io::Error>()?.get_ref());
        let cause = inner.find_map(|inner| inner.downcast_ref())?;
        Some(self.0.source().explain(cause, host))
    }
}
