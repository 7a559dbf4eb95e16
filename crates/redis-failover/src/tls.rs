//! TLS for all connections: to servers and nodes, and for clients.

#[cfg(feature = "tls")]
mod client;
mod config;
#[cfg(feature = "tls")]
mod expiry;
#[cfg(feature = "tls")]
mod outgoing;
#[cfg(feature = "tls")]
mod pem;
#[cfg(feature = "tls")]
mod server;
#[cfg(feature = "tls")]
mod trust;
#[cfg(not(feature = "tls"))]
mod without;

use failover_core::time::Time;

#[cfg(feature = "tls")]
pub(crate) use client::{Tls, TlsSession};
pub use config::{ListenTlsConfig, TlsConfig};
#[cfg(feature = "tls")]
pub(crate) use outgoing::{Outgoing, OutgoingStream};
#[cfg(feature = "tls")]
pub(crate) use server::{Accepted, Certificates, has_certificate};
#[cfg(feature = "https")]
pub(crate) use trust::trusted_by_system;
#[cfg(not(feature = "tls"))]
pub(crate) use without::has_certificate;
#[cfg(not(feature = "tls"))]
pub(crate) use without::{Accepted, Certificates, Outgoing, OutgoingStream, Tls, TlsSession};

/// The ends of the certificates of a session with a server, each only if it is near or has passed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NearEnds {
    pub(crate) of_server: Option<Time>,
    pub(crate) of_node: Option<Time>,
}

/// The ciphers of every connection. They are named, so that the default of a host's process is neither needed nor changed.
#[cfg(feature = "tls")]
#[expect(
    deprecated,
    reason = "with a second provider in the build, rustls has no default for a host"
)]
pub(crate) fn provider() -> std::sync::Arc<rustls::crypto::CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}
