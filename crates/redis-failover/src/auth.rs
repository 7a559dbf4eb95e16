//! Decides who may do what, for HTTP and for Sentinel clients.
//!
//! Tokens are in two files. Those in `operate_tokens_file` allow everything, those in `read_tokens_file` only reading.
//! Without these files everyone may do everything. A client certificate allows reading.

mod tokens;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio_util::either::Either;

use crate::config::{Config, ListenAddr};
use crate::listen::ClientStream;
use crate::tls;
use crate::watched_files::WatchedFiles;
use tokens::TokenFile;
#[cfg(feature = "cli")]
pub(crate) use tokens::first_token;

/// The rights of a client. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rights {
    /// Log in.
    None,
    /// Everything except changes.
    Read,
    All,
}

/// A client that has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) name: Arc<str>,
    pub(crate) rights: Rights,
}

/// What is known about a client before it sends anything.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    /// The connection is encrypted or local, so third parties cannot read it.
    pub(crate) is_private: bool,
    is_encrypted: bool,
    has_certificate: bool,
}

/// The access rules. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    operate: Option<WatchedFiles<TokenFile>>,
    read: Option<WatchedFiles<TokenFile>>,
    /// Clients with TLS are asked for a certificate.
    wants_certificates: bool,
}

impl Peer {
    /// A client of a server of the host program, which is responsible for its security.
    pub(crate) const OF_HOST: Self =
        Self { is_private: true, is_encrypted: false, has_certificate: false };

    /// A client on another host, without TLS.
    #[cfg(test)]
    pub(crate) const REMOTE: Self =
        Self { is_private: false, is_encrypted: false, has_certificate: false };

    pub(crate) fn of(stream: &ClientStream) -> Self {
        match stream {
            Either::Left(socket) => {
                let is_here = |addr: SocketAddr| addr.ip().to_canonical().is_loopback();
                let is_private = socket.peer_addr().is_ok_and(is_here);
                Self { is_private, is_encrypted: false, has_certificate: false }
            }
            Either::Right(stream) => Self {
                is_private: true,
                is_encrypted: true,
                has_certificate: tls::has_certificate(stream),
            },
        }
    }
}

impl Access {
    pub(crate) fn new(config: &Config) -> Self {
        let [operate, read] =
            token_files(config).map(|file| file.map(WatchedFiles::new_or_default));
        Self { operate, read, wants_certificates: config.tls.client_ca_file.is_some() }
    }

    /// Whether any operation requires a login.
    pub(crate) fn has_tokens(&self) -> bool {
        self.operate.is_some() || self.read.is_some()
    }

    /// The rights of a client that has not logged in.
    pub(crate) fn anonymous_rights(&self, peer: Peer) -> Rights {
        match self.has_tokens() {
            _ if peer.has_certificate => Rights::Read,
            false => Rights::All,
            true if self.read.is_none() && !self.lacks_certificate(peer) => Rights::Read,
            true => Rights::None,
        }
    }

    /// Whether the client was asked for a certificate, and showed none. Only a token can replace it.
    pub(crate) fn lacks_certificate(&self, peer: Peer) -> bool {
        self.wants_certificates && peer.is_encrypted && !peer.has_certificate
    }

    /// Looks up the owner of a token. If `name` is given, the owner must have that name.
    pub(crate) async fn log_in(&self, name: Option<&str>, token: &[u8]) -> Option<Caller> {
        for (file, rights) in [(&self.operate, Rights::All), (&self.read, Rights::Read)] {
            let Some(file) = file else { continue };
            if let Some(name) = file.current().await.owner(name, token) {
                return Some(Caller { name, rights });
            }
        }
        None
    }
}

fn token_files(config: &Config) -> [Option<TokenFile>; 2] {
    [
        ("operate_tokens_file", &config.operate_tokens_file),
        ("read_tokens_file", &config.read_tokens_file),
    ]
    .map(|(key, path)| Some(TokenFile { key, path: path.clone()? }))
}

/// A sentence for each file with tokens that cannot be used. A node starts nevertheless.
#[cfg(feature = "cli")]
pub(crate) fn file_problems(config: &Config) -> Vec<String> {
    let faults = token_files(config).into_iter().filter_map(|file| WatchedFiles::new(file?).err());
    faults
        .map(|fault| {
            format!("{}: {}; none of its tokens would be accepted", fault.key, fault.message)
        })
        .collect()
}

/// The warning for a node without `operate_tokens_file`.
pub(crate) fn warning(config: &Config) -> Option<String> {
    if config.operate_tokens_file.is_some() {
        return None;
    }
    let is_read_only = config.read_tokens_file.is_some();
    let wants_certificates = config.tls.client_ca_file.is_some();
    let users = &config.sentinel_users;
    // Without a default user, clients that do not log in are not restricted.
    let has_sentinel_login = config.sentinel_password_file.is_some()
        || users.iter().any(|user| user.name == "default")
            && users.iter().all(|user| user.digests.is_some() || !user.may_change);
    let is_open = |(key, addr): &(&str, &ListenAddr)| {
        !(is_read_only
            || is_local(addr)
            // Clients of a front only reach servers, which have logins of their own.
            || *key == "front"
            || (wants_certificates && addr.is_tls())
            || (has_sentinel_login && *key == "sentinel_addr"))
    };
    let open = config.listeners().filter(is_open).map(|(key, addr)| format!("{addr} ({key})"));
    let open: Vec<String> = open.collect();
    if open.is_empty() {
        return (is_read_only || wants_certificates).then(|| {
            "clients with a token of read_tokens_file or with a certificate can only read: they cannot change \
             anything until operate_tokens_file is set"
                .to_owned()
        });
    }
    Some(format!(
        "anyone who can reach {} can replace masters: set operate_tokens_file, or listen on an address that only \
         operators and your programs reach",
        open.join(" or ")
    ))
}

fn is_local(addr: &ListenAddr) -> bool {
    let is_loopback = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    addr.host().is_some_and(|host| host.eq_ignore_ascii_case("localhost") || is_loopback(host))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;
    use crate::config::{ListenTlsConfig, SentinelUser};

    const SECURE: Peer = Peer { is_private: true, is_encrypted: true, has_certificate: false };
    const KNOWN: Peer = Peer { has_certificate: true, ..SECURE };

    /// A config with these files of tokens, and perhaps with certificates of clients.
    fn config(operate: Option<&PathBuf>, read: Option<&PathBuf>, certificates: bool) -> Config {
        let client_ca_file = certificates.then(|| PathBuf::from("ca"));
        Config {
            operate_tokens_file: operate.cloned(),
            read_tokens_file: read.cloned(),
            tls: ListenTlsConfig { client_ca_file, ..ListenTlsConfig::default() },
            ..Config::default()
        }
    }

    #[tokio::test]
    async fn tokens_decide_who_may_do_what() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).expect("the directory is ours");
            path
        };
        let operate = file("operate", "ops first\nops second\n");
        let read = file("read", "grafana third\n");
        let (operate, read) = (Some(&operate), Some(&read));
        use Rights::{All, None as Nothing, Read};
        for (config, rights) in [
            (config(None, None, false), [All, All, Read]),
            (config(None, None, true), [All, All, Read]),
            (config(operate, None, false), [Read, Read, Read]),
            (config(operate, None, true), [Read, Nothing, Read]),
            (config(None, read, false), [Nothing, Nothing, Read]),
            (config(operate, read, true), [Nothing, Nothing, Read]),
        ] {
            let access = Access::new(&config);
            assert_eq!(
                [Peer::REMOTE, SECURE, KNOWN].map(|peer| access.anonymous_rights(peer)),
                rights
            );
        }
        let access = Access::new(&config(operate, read, false));
        for (name, token, rights) in [
            (None, "first", Some(All)),
            (Some("ops"), "second", Some(All)),
            (None, "third", Some(Read)),
            (Some("ops"), "third", None),
            (None, "fourth", None),
            (None, "", None),
        ] {
            let caller = access.log_in(name, token.as_bytes()).await;
            assert_eq!(caller.map(|caller| caller.rights), rights, "{name:?} {token}");
        }
    }

    #[test]
    fn open_access_causes_a_warning() {
        let file = PathBuf::from("tokens");
        let said = |config: Config| warning(&config).unwrap_or_default();
        assert!(said(config(None, None, false)).contains("anyone who can reach :11000 (addr)"));
        assert!(said(config(None, Some(&file), false)).contains("can only read"));
        assert_eq!(said(config(Some(&file), None, false)), "");
        let here = Config { addr: "127.0.0.1:1".parse().ok(), ..Config::default() };
        assert_eq!(said(here.clone()), "");
        let sentinel = Config { sentinel_addr: Some(ListenAddr::any(26379)), ..here };
        assert!(said(sentinel.clone()).contains(":26379 (sentinel_addr)"));
        let user = |name: &str, has_password: bool, may_change| SentinelUser {
            name: name.to_owned(),
            digests: has_password.then(|| vec![[0; 32]]),
            may_change,
        };
        for (sentinel_users, is_open) in [
            (vec![user("alice", true, true)], true),
            (vec![user("alice", true, true), user("default", false, true)], true),
            (vec![user("alice", false, true), user("default", true, true)], true),
            (vec![user("alice", true, true), user("default", false, false)], false),
            (vec![user("default", true, true)], false),
        ] {
            let config = Config { sentinel_users: sentinel_users.clone(), ..sentinel.clone() };
            assert_eq!(warning(&config).is_some(), is_open, "{sentinel_users:?}");
        }
        assert_eq!(said(Config { sentinel_password_file: Some(file), ..sentinel }), "");
    }
}
