//! Which servers are trusted, and the client certificate: made from the configured files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use failover_core::time::Time;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

use super::config::TlsConfig;
use super::pem;
use crate::watched_files::{Content, FileFault, Source};

/// Stands for any name of a server.
pub(super) const ANY_NAME: &str = "*";

const IF_NOTHING_IN_COMMON: &str =
    "check its TLS versions and ciphers, and that its key is RSA, Ed25519, P-256 or P-384";

/// The files of one kind of connection.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    /// Trust every certificate of the authorities, whatever its name is.
    any_name: bool,
    pub(super) setting_names: &'static SettingNames,
}

/// The names of the settings, and what people can do about mistakes.
#[derive(Debug)]
pub(super) struct SettingNames {
    /// Name in the log.
    pub(super) name: &'static str,
    /// The setting that turns TLS on.
    pub(super) tls: &'static str,
    pub(super) ca_file: &'static str,
    pub(super) cert_file: &'static str,
    pub(super) key_file: &'static str,
    /// What to do if the other side does not speak TLS.
    pub(super) if_plain: &'static str,
    /// What to do if its certificate has another name.
    pub(super) if_other_name: &'static str,
}

impl Trust {
    pub(super) fn of(config: &TlsConfig, setting_names: &'static SettingNames) -> Self {
        Self {
            ca_file: config.ca_file.clone(),
            cert_file: config.cert_file.clone(),
            key_file: config.key_file.clone(),
            any_name: config.server_name.as_deref() == Some(ANY_NAME),
            setting_names,
        }
    }

    /// Why the connection to the server at `name` cannot be encrypted.
    pub(super) fn explain(&self, error: &Error, name: &str) -> String {
        let is_unknown = *error == Error::InvalidCertificate(CertificateError::UnknownIssuer);
        if is_unknown && self.ca_file.is_none() {
            let setting = self.setting_names.ca_file;
            return format!(
                "its certificate is not signed by an authority that this system trusts: name its authority in {setting}"
            );
        }
        self.setting_names.explain(error, name, self.cert_file.is_none())
    }

    /// Why the other side may end a connection as soon as it is encrypted. A server that requires a client certificate sends
    /// an alert just before it closes, and the alert is often lost.
    pub(super) fn why_ended(&self) -> Option<String> {
        self.cert_file.is_none().then(|| {
            let why = self.setting_names.if_anonymous();
            format!("it closes the connection right after the TLS handshake; perhaps {why}")
        })
    }
}

impl Source for Trust {
    type Made = ClientConfig;

    fn name(&self) -> &'static str {
        self.setting_names.name
    }

    fn files(&self) -> Vec<(&'static str, &Path)> {
        let SettingNames { ca_file, cert_file, key_file, .. } = self.setting_names;
        let all =
            [(*ca_file, &self.ca_file), (*cert_file, &self.cert_file), (*key_file, &self.key_file)];
        all.into_iter().filter_map(|(key, path)| Some((key, path.as_deref()?))).collect()
    }

    fn make(&self, files: &[Content]) -> Result<ClientConfig, FileFault> {
        let words = self.setting_names;
        let file = |key| files.iter().find(|file| file.key == key);
        let roots = match file(words.ca_file) {
            Some(file) => pem::authorities(file)?,
            None => trusted_by_system().map_err(|why| FileFault::new(words.tls, why))?,
        };
        let unusable = |error: &dyn std::fmt::Display| {
            FileFault::new(words.tls, format!("TLS cannot be set up: {error}"))
        };
        let provider = super::provider();
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                .build()
                .map_err(|error| unusable(&error))?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?;
        let builder = match self.any_name {
            true => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyName(verifier)))
            }
            false => builder.with_webpki_verifier(verifier),
        };
        let mut config = match (file(words.cert_file), file(words.key_file)) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => builder
                .with_client_auth_cert(pem::certificates(cert)?, pem::key(key)?)
                .map_err(|error| pem::unusable_pair(cert, key, &error))?,
            (Some(cert), None) => return Err(pem::incomplete_pair(cert.key, words.key_file)),
            (None, Some(key)) => return Err(pem::incomplete_pair(key.key, words.cert_file)),
        };
        // With `tls-session-caching no`, Redis issues tickets and then ends each handshake that uses one.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl SettingNames {
    /// What to do if the server wants a client certificate.
    pub(super) fn if_anonymous(&self) -> String {
        format!("it requires a client certificate: set {} and {}", self.cert_file, self.key_file)
    }

    /// Why the connection to the server at `name` cannot be encrypted. `is_anonymous`: there is no client certificate.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most errors are explained by themselves")]
    pub(super) fn explain(&self, error: &Error, name: &str, is_anonymous: bool) -> String {
        match error {
            Error::InvalidMessage(_) => {
                format!("it does not speak TLS at this port: {}", self.if_plain)
            }
            Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => format!("its certificate is not for {name}: {}", self.if_other_name),
            // An authority that was created again has the same name, but another key.
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => format!("its certificate is not signed by an authority in {}", self.ca_file),
            Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
                let end = Time::from_millis(not_after.as_secs().saturating_mul(1000));
                format!("its certificate expired at {end}: renew it")
            }
            Error::InvalidCertificate(why) => format!("its certificate {}", pem::flaw(why)),
            Error::AlertReceived(AlertDescription::CertificateRequired) => self.if_anonymous(),
            // Servers written in Go use this alert.
            Error::AlertReceived(AlertDescription::BadCertificate) if is_anonymous => {
                self.if_anonymous()
            }
            // Some releases of Java use this alert, which also means that no cipher is common to both sides.
            Error::AlertReceived(AlertDescription::HandshakeFailure) if is_anonymous => format!(
                "it ended the TLS handshake (HandshakeFailure): if it requires a client \
                 certificate, set {} and {}; otherwise {IF_NOTHING_IN_COMMON}",
                self.cert_file, self.key_file
            ),
            Error::AlertReceived(AlertDescription::HandshakeFailure) => {
                format!("it ended the TLS handshake (HandshakeFailure): {IF_NOTHING_IN_COMMON}")
            }
            Error::AlertReceived(
                alert @ (AlertDescription::BadCertificate
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateRevoked
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::UnknownCA
                | AlertDescription::DecryptError),
            ) if !is_anonymous => format!(
                "it refuses the certificate in {} ({alert:?}): check its authority and its dates",
                self.cert_file
            ),
            Error::AlertReceived(alert) => {
                format!("it closed the TLS session with the alert {alert:?}")
            }
            error => format!("TLS failed: {error}"),
        }
    }
}

/// The authorities that this system trusts.
pub(crate) fn trusted_by_system() -> Result<RootCertStore, &'static str> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err("this host has no trusted CA certificates; install \
                    ca-certificates, or name a file of them in SSL_CERT_FILE");
    }
    Ok(roots)
}

/// Accepts every certificate of the authorities, whatever its name is, as the servers do among each other.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(end_entity, intermediates, name, ocsp, now) {
            // The name is checked last.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
