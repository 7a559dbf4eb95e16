//! Settings of the brokers `zk` and `etcd`, and their checks.

use std::time::Duration;

use secrecy::SecretString;

use super::{InvalidSetting, TlsConfig};
use crate::tls::Outgoing;
use crate::watched_files::FileFault;

/// The default path in ZooKeeper, which the original uses.
const ZK_BASE: &str = "/zk/redis/failover";
/// The default beginning of all keys in etcd.
const ETCD_PREFIX: &str = "/redis/failover";
/// Minimum and maximum time-out of a session.
const SESSION_MIN: Duration = Duration::from_secs(1);
const SESSION_MAX: Duration = Duration::from_secs(60);
/// etcd counts whole seconds, and grants at least two.
const LEASE_MIN: Duration = Duration::from_secs(2);
const ZK_PORT: u16 = 2181;
const ETCD_PORT: u16 = 2379;
/// The beginning of an etcd address with TLS.
const HTTPS: &str = "https://";

/// Settings of the broker `zk`.
#[derive(Clone, Debug)]
pub struct ZkConfig {
    /// The servers of the ensemble: `host` or `host:port`.
    pub addr: Vec<String>,
    /// TLS to the servers; `None`: no TLS. The certificate of a server must have the host in its address.
    pub tls: Option<TlsConfig>,
    /// The node below which everything is stored; `None`: `/zk/redis/failover`.
    pub base_dir: Option<String>,
    /// Time after which the session of a silent node expires. The servers grant between 2 and 20 of their ticks.
    pub session_timeout: Duration,
    /// The user for the login (`digest`). Only this user can change the stored data then; `None`: no login, and
    /// everyone can.
    pub user: Option<String>,
    /// Its password.
    pub password: Option<SecretString>,
}

/// Settings of the broker `etcd`.
#[derive(Clone, Debug)]
pub struct EtcdConfig {
    /// The servers of the cluster: `host`, `host:port`, `http://host:port` or `https://host:port`.
    pub addr: Vec<String>,
    /// The files for TLS, if the addresses begin with `https://`.
    pub tls: TlsConfig,
    /// The beginning of all keys; `None`: `/redis/failover`.
    pub prefix: Option<String>,
    /// Time after which the lease of a silent node expires, in whole seconds.
    pub lease_ttl: Duration,
    /// The user for the login; `None`: no login.
    pub user: Option<String>,
    /// Its password.
    pub password: Option<SecretString>,
}

impl Default for ZkConfig {
    fn default() -> Self {
        Self {
            addr: Vec::new(),
            tls: None,
            base_dir: None,
            session_timeout: Duration::from_secs(4),
            user: None,
            password: None,
        }
    }
}

impl Default for EtcdConfig {
    fn default() -> Self {
        Self {
            addr: Vec::new(),
            tls: TlsConfig::default(),
            prefix: None,
            lease_ttl: Duration::from_secs(3),
            user: None,
            password: None,
        }
    }
}

impl ZkConfig {
    /// The servers with their ports.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.addr.iter().map(|addr| with_port(addr, ZK_PORT)).collect()
    }

    /// TLS for the connections; `None`: no TLS.
    pub(crate) fn outgoing(&self) -> Result<Option<Outgoing>, FileFault> {
        self.tls.as_ref().map(Outgoing::to_zookeeper).transpose()
    }

    /// The node below which everything is stored.
    pub(crate) fn base(&self) -> String {
        path(self.base_dir.as_deref(), ZK_BASE)
    }

    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.addr.is_empty() {
            return problem(
                &["zk_addr", "broker"],
                "the broker \"zk\" needs zk_addr, the servers of the ensemble".to_owned(),
            );
        }
        if let Err(FileFault { key, message }) = self.outgoing() {
            return problem(&[key, "zk_tls"], message);
        }
        check_servers("zk_addr", &self.addr)?;
        check_path("zk_path", &self.base())?;
        check_session("zk_session_timeout_ms", self.session_timeout, SESSION_MIN)?;
        check_login(["zk_user", "zk_password"], self.user.as_deref(), self.password.is_some())?;
        match &self.user {
            Some(user) if user.contains(':') => problem(
                &["zk_user"],
                "zk_user has a colon, which ZooKeeper does not allow in a user name".to_owned(),
            ),
            Some(_) | None => Ok(()),
        }
    }
}

impl EtcdConfig {
    /// The servers with their ports.
    pub(crate) fn servers(&self) -> Vec<String> {
        let bare = |addr: &String| {
            let bare = addr.strip_prefix("http://").or_else(|| addr.strip_prefix(HTTPS));
            with_port(bare.unwrap_or(addr).trim_end_matches('/'), ETCD_PORT)
        };
        self.addr.iter().map(bare).collect()
    }

    /// The beginning of all keys.
    pub(crate) fn prefix(&self) -> String {
        path(self.prefix.as_deref(), ETCD_PREFIX)
    }

    /// TLS for the connections; `None`: no TLS.
    pub(crate) fn outgoing(&self) -> Result<Option<Outgoing>, FileFault> {
        let is_tls = |addr: &String| addr.starts_with(HTTPS);
        if self.addr.iter().all(is_tls) {
            return Outgoing::to_etcd(&self.tls).map(Some);
        }
        if self.addr.iter().any(is_tls) || self.tls != TlsConfig::default() {
            let why = "etcd_addr asks for TLS, or a file for TLS is set: write https:// before every address";
            return Err(FileFault::new("etcd_addr", why));
        }
        Ok(None)
    }

    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.addr.is_empty() {
            return problem(
                &["etcd_addr", "broker"],
                "the broker \"etcd\" needs etcd_addr, the servers of the cluster".to_owned(),
            );
        }
        if let Err(FileFault { key, message }) = self.outgoing() {
            return problem(&[key, "etcd_addr"], message);
        }
        check_servers("etcd_addr", &self.servers())?;
        check_path("etcd_prefix", &self.prefix())?;
        check_session("etcd_lease_ttl_ms", self.lease_ttl, LEASE_MIN)?;
        check_login(["etcd_user", "etcd_password"], self.user.as_deref(), self.password.is_some())
    }
}

pub(super) fn with_port(addr: &str, port: u16) -> String {
    // An IPv6 address without brackets has several colons.
    let has_port = addr.rsplit_once(':').is_some_and(|(host, port)| {
        let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
        is_number && (host.ends_with(']') || !host.contains(':'))
    });
    match (has_port, addr.contains(':') && !addr.starts_with('[')) {
        (true, _) => addr.to_owned(),
        (false, true) => format!("[{addr}]:{port}"),
        (false, false) => format!("{addr}:{port}"),
    }
}

pub(super) fn path(given: Option<&str>, default: &str) -> String {
    given.filter(|path| !path.is_empty()).unwrap_or(default).trim_end_matches('/').to_owned()
}

fn problem<T>(keys: &[&'static str], message: String) -> Result<T, InvalidSetting> {
    Err(InvalidSetting::new(keys, message))
}

pub(super) fn check_servers(key: &'static str, servers: &[String]) -> Result<(), InvalidSetting> {
    if servers.iter().any(|server| server.contains('@')) {
        return problem(
            &[key],
            format!("{key} must not contain a login: user and password have settings of their own"),
        );
    }
    let bad = |server: &&String| {
        server.is_empty() || server.contains(|c: char| c.is_whitespace() || "/,".contains(c))
    };
    match servers.iter().find(bad) {
        Some(server) => {
            problem(&[key], format!("{key} has \"{server}\", which is not a host or host:port"))
        }
        None => Ok(()),
    }
}

pub(super) fn check_path(key: &'static str, path: &str) -> Result<(), InvalidSetting> {
    let bad = |part: &str| {
        part.is_empty() || matches!(part, "." | "..") || part.contains(|c: char| c.is_control())
    };
    let Some(parts) = path.strip_prefix('/').filter(|parts| !parts.is_empty()) else {
        return problem(
            &[key],
            format!("{key} is \"{path}\", but must begin with / and have a name after it"),
        );
    };
    if parts.split('/').any(bad) {
        return problem(&[key], format!("{key} is \"{path}\", which has an empty or invalid part"));
    }
    if key.ends_with("zk_path") && parts.split('/').next() == Some("zookeeper") {
        return problem(
            &[key],
            format!("{key} is \"{path}\", but /zookeeper is reserved by ZooKeeper"),
        );
    }
    Ok(())
}

pub(super) fn check_session(
    key: &'static str,
    time: Duration,
    min: Duration,
) -> Result<(), InvalidSetting> {
    if (min..=SESSION_MAX).contains(&time) {
        return Ok(());
    }
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    problem(
        &[key],
        format!("{key} is {}, but must be between {} and {}", ms(time), ms(min), ms(SESSION_MAX)),
    )
}

fn check_login(
    [user_key, password_key]: [&'static str; 2],
    user: Option<&str>,
    has_password: bool,
) -> Result<(), InvalidSetting> {
    match (user, has_password) {
        (Some(_), false) => problem(
            &[user_key],
            format!("{user_key} is given without {password_key} or {password_key}_file"),
        ),
        (None, true) => problem(
            &[password_key, user_key],
            format!("{password_key} is given without {user_key}"),
        ),
        (Some(_), true) | (None, false) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_get_their_port() {
        let zk = |addr: &str| ZkConfig { addr: vec![addr.to_owned()], ..ZkConfig::default() };
        for (given, wanted) in [
            ("a", "a:2181"),
            ("a:1", "a:1"),
            ("10.0.0.1", "10.0.0.1:2181"),
            ("[::1]", "[::1]:2181"),
            ("[::1]:7", "[::1]:7"),
            ("::1", "[::1]:2181"),
        ] {
            assert_eq!(zk(given).servers(), [wanted], "{given}");
        }
        let etcd = EtcdConfig { addr: vec!["http://a:1/".to_owned()], ..EtcdConfig::default() };
        assert_eq!(etcd.servers(), ["a:1"]);
        let etcd = EtcdConfig { addr: vec!["https://a".to_owned()], ..EtcdConfig::default() };
        assert_eq!(etcd.servers(), ["a:2379"]);
    }

    #[test]
    fn an_invalid_setting_is_named() {
        let zk = ZkConfig { addr: vec!["a".to_owned()], ..ZkConfig::default() };
        assert!(zk.check().is_ok());
        let wrong = [
            (ZkConfig { addr: Vec::new(), ..zk.clone() }, "zk_addr"),
            (ZkConfig { addr: vec!["a/b".to_owned()], ..zk.clone() }, "zk_addr"),
            (ZkConfig { base_dir: Some("zk".to_owned()), ..zk.clone() }, "zk_path"),
            (ZkConfig { base_dir: Some("/a//b".to_owned()), ..zk.clone() }, "zk_path"),
            (ZkConfig { base_dir: Some("/zookeeper/a".to_owned()), ..zk.clone() }, "zk_path"),
            (
                ZkConfig { session_timeout: Duration::from_millis(10), ..zk.clone() },
                "zk_session_timeout_ms",
            ),
            (ZkConfig { user: Some("u".to_owned()), ..zk.clone() }, "zk_password"),
        ];
        for (config, word) in wrong {
            let problem = config.check().expect_err(word);
            assert!(problem.message.contains(word), "{}", problem.message);
        }
        let addr = ["https://a", "b"].map(str::to_owned).to_vec();
        let problem = EtcdConfig { addr, ..EtcdConfig::default() }.check().expect_err("a mixture");
        assert!(problem.message.contains("before every address"), "{}", problem.message);
    }

    #[test]
    fn a_login_in_an_address_is_refused_and_not_repeated() {
        let etcd = EtcdConfig {
            addr: vec!["https://root:s3cret@a:2379".to_owned()],
            ..EtcdConfig::default()
        };
        let zk = ZkConfig { addr: vec!["root:s3cret@a:2181".to_owned()], ..ZkConfig::default() };
        for result in [etcd.check(), zk.check()] {
            let message = result.expect_err("it has a login").message;
            assert!(message.contains("login") && !message.contains("s3cret"), "{message}");
        }
    }
}
