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
    use rustls::crypto::ring::{default_provider, kx_group};
    // rustls prefers P-384. That slows a server down, just when all clients connect to it after a change of master.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    rustls::crypto::CryptoProvider { kx_groups, ..default_provider() }.into()
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use rustls::NamedGroup::{X25519, secp256r1, secp384r1};

    /// A client sends a key for the first group only, and servers usually accept that.
    #[test]
    fn the_cheapest_key_exchange_is_offered_first() {
        let groups: Vec<_> = super::provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups, [X25519, secp256r1, secp384r1]);
    }
}
