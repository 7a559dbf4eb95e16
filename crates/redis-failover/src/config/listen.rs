//! An address to listen on, as it is written in settings.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use failover_core::addr::Addr;

use super::ConfigError;

/// The beginning of an address with TLS.
const TLS: &str = "tls";

/// An address to listen on: `:port` for all interfaces, or `host:port`. With port 0 the system chooses one. With
/// `tls://` before it, clients must use TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddr {
    /// `None`: all interfaces. An IPv6 address without brackets.
    host: Option<String>,
    port: u16,
    is_tls: bool,
}

impl ListenAddr {
    /// All interfaces.
    pub fn any(port: u16) -> Self {
        Self { host: None, port, is_tls: false }
    }

    /// Whether clients must use TLS.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// The host, an IPv6 address without brackets; `None`: all interfaces.
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// The port; 0: the system chooses.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port, unless it is 0.
    pub(crate) fn fixed_port(&self) -> Option<u16> {
        Some(self.port).filter(|port| *port > 0)
    }

    /// Whether the two addresses conflict, so that only one of them can be bound.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let same_host = self.host.is_none() || other.host.is_none() || self.host == other.host;
        same_host && self.port == other.port && self.port != 0
    }

    /// The addresses to try, in order, each as `host:port`.
    ///
    /// For all interfaces this is first the IPv6 wildcard, which includes IPv4 if the system allows it, and then the
    /// IPv4 wildcard, for systems without IPv6.
    pub fn to_bind(&self) -> Vec<String> {
        match self.host {
            Some(_) => vec![Self { is_tls: false, ..self.clone() }.to_string()],
            None => vec![format!("[::]:{}", self.port), format!("0.0.0.0:{}", self.port)],
        }
    }
}

impl From<SocketAddr> for ListenAddr {
    fn from(socket: SocketAddr) -> Self {
        Self { host: Some(socket.ip().to_string()), port: socket.port(), is_tls: false }
    }
}

impl FromStr for ListenAddr {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let fail = |why: &str| {
            ConfigError::Invalid(format!(
                "\"{text}\" is not an address to listen on: {why}; write host:port or :port, and tls:// before it for TLS"
            ))
        };
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let is_tls = scheme.eq_ignore_ascii_case(TLS);
        if !is_tls && !scheme.is_empty() {
            return Err(fail(&format!("{scheme}:// is unknown")));
        }
        let rest = if is_tls { rest.trim_end_matches('/') } else { rest };
        let (host, port) = rest.rsplit_once(':').ok_or_else(|| fail("the port is missing"))?;
        let port: u16 = port.parse().map_err(|_| fail("the port must be between 0 and 65535"))?;
        if host.is_empty() {
            return Ok(Self { is_tls, ..Self::any(port) });
        }
        // Hosts have the same format as in other addresses. Only the port may be 0 here.
        let addr: Addr = format!("{host}:1").parse().map_err(|_| fail("the host is not valid"))?;
        Ok(Self { host: Some(addr.host().to_owned()), port, is_tls })
    }
}

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_tls {
            write!(f, "{TLS}://")?;
        }
        match &self.host {
            None => write!(f, ":{}", self.port),
            Some(host) if host.contains(':') => write!(f, "[{host}]:{}", self.port),
            Some(host) => write!(f, "{host}:{}", self.port),
        }
    }
}
