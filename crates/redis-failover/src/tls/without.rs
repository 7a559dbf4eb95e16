//! Replaces TLS in a build without the feature `tls`.

use std::io;

use bytes::BytesMut;
use failover_core::time::Time;
use tokio::net::TcpStream;

use super::NearEnds;
use super::config::{ListenTlsConfig, TlsConfig};
use crate::watched_files::FileFault;

/// Cannot be constructed in this build.
#[derive(Clone, Debug)]
pub(crate) enum Tls {}

/// Cannot be constructed in this build.
#[derive(Debug)]
pub(crate) enum TlsSession {}

/// Cannot be constructed in this build.
#[derive(Clone, Debug)]
pub(crate) enum Certificates {}

/// Cannot be constructed in this build.
#[derive(Clone, Debug)]
pub(crate) enum Outgoing {}

/// Never created in this build. The type only has to support reading and writing.
pub(crate) type Accepted = TcpStream;
/// A placeholder, like `Accepted`.
pub(crate) type OutgoingStream = Box<TcpStream>;

pub(crate) fn has_certificate(_: &Accepted) -> bool {
    false
}

fn missing(key: &'static str) -> FileFault {
    FileFault::new(
        key,
        format!("{key} is set, but this build does not support TLS: it lacks the feature tls"),
    )
}

impl Tls {
    pub(crate) fn new(_: &TlsConfig) -> Result<Self, FileFault> {
        Err(missing("redis_tls"))
    }

    pub(crate) fn to_sentinels(_: &TlsConfig) -> Result<Self, FileFault> {
        Err(missing("--sentinel-tls"))
    }

    pub(crate) fn is_optional(&self) -> bool {
        match *self {}
    }

    pub(crate) fn begin(&self, _: &str) -> Result<TlsSession, String> {
        match *self {}
    }

    pub(crate) fn name_of<'a>(&'a self, _: &'a str) -> &'a str {
        match *self {}
    }

    pub(crate) fn outgoing(&self) -> Outgoing {
        match *self {}
    }
}

impl TlsSession {
    pub(crate) fn encrypt(&mut self, _: &[u8]) -> Vec<u8> {
        match *self {}
    }

    pub(crate) fn why_ended(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn near_ends(&self, _: Time) -> NearEnds {
        match *self {}
    }

    pub(crate) fn decrypt(&mut self, _: &[u8], _: &mut BytesMut) -> Result<Vec<u8>, String> {
        match *self {}
    }
}

impl Outgoing {
    pub(crate) fn to_nodes(_: &TlsConfig) -> Result<Self, FileFault> {
        Err(FileFault::new("--nodes", "this build does not support TLS: it lacks the feature tls"))
    }

    pub(crate) fn to_etcd(_: &TlsConfig) -> Result<Self, FileFault> {
        Err(FileFault::new(
            "etcd_addr",
            "this build does not support TLS: it lacks the feature tls",
        ))
    }

    pub(crate) fn to_zookeeper(_: &TlsConfig) -> Result<Self, FileFault> {
        Err(missing("zk_tls"))
    }

    #[expect(clippy::unused_async, reason = "it stands for one that waits")]
    pub(crate) async fn begin(&self, _: &str, _: TcpStream) -> Result<OutgoingStream, String> {
        match *self {}
    }

    #[expect(clippy::unused_async, reason = "it stands for one that waits")]
    pub(crate) async fn connect(&self, _: &str, _: TcpStream) -> io::Result<OutgoingStream> {
        match *self {}
    }

    pub(crate) fn explain(&self, _: &str, _: &(dyn std::error::Error + 'static)) -> Option<String> {
        match *self {}
    }

    pub(crate) fn why_ended(&self) -> Option<String> {
        match *self {}
    }
}

impl Certificates {
    pub(crate) fn new(_: &ListenTlsConfig, _: bool) -> Result<Self, FileFault> {
        Err(missing("tls_cert_file"))
    }

    pub(crate) fn without_login(self) -> Self {
        match self {}
    }

    #[expect(clippy::unused_async, reason = "it stands for one that waits")]
    pub(crate) async fn accept(&self, _: TcpStream) -> io::Result<Accepted> {
        match *self {}
    }
}
