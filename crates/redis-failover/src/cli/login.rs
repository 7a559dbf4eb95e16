//! The credentials that a command sends to nodes, and the node certificates that it trusts.

use std::cell::OnceCell;
use std::path::PathBuf;
use std::rc::Rc;

use clap::{Arg, ArgMatches, value_parser};
use hyper::header::HeaderValue;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use super::Environment;
use crate::auth::first_token;
use crate::config::{ConfigError, TlsConfig};
use crate::http_addr::HttpAddr;
use crate::tls::{Outgoing, OutgoingStream};

/// The flags with a file, and their variables.
const TOKEN_FILE: (&str, &str) = ("token-file", "REDIS_FAILOVER_TOKEN_FILE");
const CA_FILE: (&str, &str) = ("ca-file", "REDIS_FAILOVER_CA_FILE");
const CERT_FILE: (&str, &str) = ("cert-file", "REDIS_FAILOVER_CERT_FILE");
const KEY_FILE: (&str, &str) = ("key-file", "REDIS_FAILOVER_KEY_FILE");

const HEADING: &str = "Nodes with a login or TLS";

/// A connection to a node, encrypted or not.
pub(super) type NodeStream = Either<TcpStream, OutgoingStream>;

/// The login from the flags and the environment. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeLogin(Rc<GivenLogin>);

#[derive(Debug, Default)]
struct GivenLogin {
    token: Option<SecretString>,
    tls: TlsConfig,
    /// Created on first use, so that no CA certificates are loaded if no node uses TLS.
    outgoing: OnceCell<Result<Outgoing, String>>,
}

/// The flags.
pub(super) fn args() -> [Arg; 4] {
    let file = |(name, _), help| {
        let arg = Arg::new(name).long(name).value_name("FILE").help_heading(HEADING);
        arg.value_parser(value_parser!(PathBuf)).help(help)
    };
    [
        file(
            TOKEN_FILE,
            "file with a token for nodes that require a login [env: REDIS_FAILOVER_TOKEN_FILE]",
        ),
        file(
            CA_FILE,
            "authorities that sign the certificates of nodes with https:// [env: REDIS_FAILOVER_CA_FILE] \
             [default: those of this system]",
        ),
        file(CERT_FILE, "certificate for nodes that require one [env: REDIS_FAILOVER_CERT_FILE]"),
        file(KEY_FILE, "its private key [env: REDIS_FAILOVER_KEY_FILE]"),
    ]
}

/// The certificate files from the flags, else from the environment.
pub(super) fn tls_files(matches: &ArgMatches, environment: Environment<'_>) -> TlsConfig {
    let [ca_file, cert_file, key_file] =
        [CA_FILE, CERT_FILE, KEY_FILE].map(|names| given_file(matches, environment, names));
    TlsConfig { ca_file, cert_file, key_file, ..TlsConfig::default() }
}

fn given_file(
    matches: &ArgMatches,
    environment: Environment<'_>,
    (flag, variable): (&str, &str),
) -> Option<PathBuf> {
    let given = matches.get_one::<PathBuf>(flag).cloned();
    given
        .or_else(|| environment(variable).map(PathBuf::from))
        .filter(|path| !path.as_os_str().is_empty())
}

impl NodeLogin {
    /// From the flags, else from the environment. Files that are named must be usable.
    pub(super) fn read(
        matches: &ArgMatches,
        environment: Environment<'_>,
    ) -> Result<Self, ConfigError> {
        let tls = tls_files(matches, environment);
        let is_given = tls != TlsConfig::default();
        let token =
            given_file(matches, environment, TOKEN_FILE).map(|path| first_token(&path)).transpose();
        let token = token.map_err(ConfigError::Invalid)?;
        let this = Self(Rc::new(GivenLogin { token, tls, outgoing: OnceCell::new() }));
        if is_given {
            this.outgoing().map_err(ConfigError::Invalid)?;
        }
        Ok(this)
    }

    pub(super) fn has_token(&self) -> bool {
        self.0.token.is_some()
    }

    /// The header with the token, if there is one.
    pub(super) fn header(&self) -> Option<HeaderValue> {
        let token = self.0.token.as_ref()?.expose_secret();
        let mut value = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Does the TLS handshake if the node uses TLS. The error is a sentence.
    pub(super) async fn handshake(
        &self,
        node: &HttpAddr,
        stream: TcpStream,
    ) -> Result<NodeStream, String> {
        if !node.is_tls {
            return Ok(Either::Left(stream));
        }
        self.outgoing()?.begin(node.addr.host(), stream).await.map(Either::Right)
    }

    /// The reason why a TLS node rejected the connection, if that caused the error.
    pub(super) fn refusal(&self, node: &HttpAddr, error: &hyper::Error) -> Option<String> {
        self.0.outgoing.get()?.as_ref().ok()?.explain(node.addr.host(), error)
    }

    fn outgoing(&self) -> Result<&Outgoing, String> {
        let GivenLogin { tls, outgoing, .. } = &*self.0;
        let made = outgoing.get_or_init(|| Outgoing::to_nodes(tls).map_err(|fault| fault.message));
        made.as_ref().map_err(String::clone)
    }
}
