//! Settings that get their meaning only after all sources are read, such as logins and whether TLS is used.

use std::collections::BTreeMap;

use failover_core::addr::Addr;

use super::password::Password;
use super::{ConfigError, Credentials, Origin, TlsConfig};

/// The login for servers, before the password file is read.
#[derive(Clone, Default)]
pub(crate) struct DraftLogin {
    pub(crate) user: Option<String>,
    pub(crate) password: Password,
    pub(crate) speaks_tls: Option<SpeaksTls>,
    pub(crate) tls: TlsConfig,
}

/// Whether connections to servers use TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpeaksTls {
    Off,
    On,
    Prefer,
}

/// Values that are checked after all sources are read.
#[derive(Default)]
pub(crate) struct DeferredValues {
    pub(crate) node_addr: Option<Addr>,
    pub(crate) secret: Password,
    pub(crate) zk_password: Password,
    /// The setting `zk_tls`, if it is given.
    pub(crate) zk_speaks_tls: Option<bool>,
    pub(crate) zk_tls: TlsConfig,
    pub(crate) etcd_password: Password,
}

impl DraftLogin {
    pub(super) fn read(
        &self,
        outer: &BTreeMap<&'static str, Origin>,
        own: Option<&BTreeMap<&'static str, Origin>>,
    ) -> Result<Credentials, ConfigError> {
        let key = "redis_password_file";
        let origin = own.and_then(|own| own.get(key)).or_else(|| outer.get(key));
        let password = self.password.read("password", origin)?;
        let password_file = match &self.password {
            Password::File(path) => Some(path.clone()),
            Password::None | Password::Text(_) => None,
        };
        Ok(Credentials { user: self.user.clone(), password, password_file, tls: self.tls() })
    }

    /// Files for TLS turn TLS on, unless `redis_tls` is given.
    fn tls(&self) -> Option<TlsConfig> {
        let is_given = self.tls != TlsConfig::default();
        let speaks =
            self.speaks_tls.unwrap_or(if is_given { SpeaksTls::On } else { SpeaksTls::Off });
        let optional = speaks == SpeaksTls::Prefer;
        (speaks != SpeaksTls::Off).then(|| TlsConfig { optional, ..self.tls.clone() })
    }
}

impl DeferredValues {
    /// The settings of TLS to ZooKeeper. Files for TLS turn it on, unless `zk_tls` is given.
    pub(super) fn zk_tls(&self, origin: Option<&Origin>) -> Result<Option<TlsConfig>, ConfigError> {
        let has_files = self.zk_tls != TlsConfig::default();
        match (self.zk_speaks_tls, origin) {
            (Some(false), Some(origin)) if has_files => Err(origin.error(
                "a certificate or a key for ZooKeeper is set, but zk_tls is false: set it to true, or leave out the files",
            )),
            (speaks, _) => Ok(speaks.unwrap_or(has_files).then(|| self.zk_tls.clone())),
        }
    }
}
