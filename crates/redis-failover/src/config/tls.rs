//! Whether the settings for TLS fit together, and their files can be used.

use super::{Config, Credentials, InvalidSetting, ListenAddr, RepeatedTable};
use crate::tls::{Certificates, ListenTlsConfig, Tls};
use crate::watched_files::FileFault;

impl Config {
    /// The certificates that the listeners present to clients; `None`: nothing is configured.
    pub(crate) fn certificates(&self) -> Result<Option<Certificates>, InvalidSetting> {
        if self.tls == ListenTlsConfig::default() {
            return match self.listeners().find(|(_, addr)| addr.is_tls()) {
                None => Ok(None),
                Some((key, addr)) => Err(InvalidSetting::new(
                    &[key],
                    format!(
                        "{key} is {addr}, but no certificate is configured: set tls_cert_file and tls_key_file"
                    ),
                )),
            };
        }
        let problem = |fault: FileFault| InvalidSetting::new(&[fault.key], fault.message);
        let has_tokens = self.operate_tokens_file.is_some() || self.read_tokens_file.is_some();
        Certificates::new(&self.tls, has_tokens).map(Some).map_err(problem)
    }

    /// Every address that is listened on for clients, with the setting that names it.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (&'static str, &ListenAddr)> {
        let sentinel = self.sentinel_addr.iter().chain(&self.sentinel_more_addrs);
        let http = self.addr.iter().map(|addr| ("addr", addr));
        let fronts = self.fronts.iter().map(|front| ("front", &front.listen));
        http.chain(sentinel.map(|addr| ("sentinel_addr", addr))).chain(fronts)
    }

    /// A warning if a certificate is configured, and still no connection of a client is encrypted.
    pub(crate) fn unused_certificate_warning(&self) -> Option<String> {
        let is_unused =
            self.tls.cert_file.is_some() && !self.listeners().any(|(_, addr)| addr.is_tls());
        is_unused.then(|| {
            "tls_cert_file is not used, and clients connect without TLS: start the value of addr or sentinel_addr with tls://"
                .to_owned()
        })
    }

    /// Whether all files can be used.
    pub(super) fn check_tls(&self) -> Result<(), InvalidSetting> {
        self.certificates()?;
        let groups = self.groups.iter().enumerate();
        let own = groups.filter_map(|(at, group)| Some((Some(at), group.credentials.as_ref()?)));
        for (group, Credentials { tls, .. }) in own.chain([(None, &self.credentials)]) {
            let Some(tls) = tls else { continue };
            Tls::new(tls).map_err(|fault| {
                InvalidSetting::new(&[fault.key, "redis_tls"], fault.message)
                    .within(group.map(RepeatedTable::Group))
            })?;
        }
        Ok(())
    }
}
