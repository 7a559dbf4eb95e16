//! A certificate authority for one test, with certificates for its servers and nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// Signs certificates, and keeps them as files.
pub struct Authority {
    dir: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
    /// How long its certificates are valid from now on; `None`: for centuries.
    pub time_left: Option<Duration>,
}

impl Authority {
    pub fn new() -> Self {
        let dir = super::temporary_dir();
        let key = new_key();
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // A certificate with the same name as its issuer would be treated as self-signed.
        params.distinguished_name.push(DnType::CommonName, "authority");
        let own = params.self_signed(&key).expect("a certificate");
        fs::write(dir.path().join("ca.pem"), own.pem()).expect("the directory is ours");
        Self { dir, issuer: Issuer::new(params, key), time_left: None }
    }

    pub fn file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// Files with a certificate for this name or address, and its key.
    pub fn sign(&self, name: &str) -> (PathBuf, PathBuf) {
        self.sign_as(DnType::CommonName, name)
    }

    /// The same without a common name.
    pub fn sign_without_cn(&self, name: &str) -> (PathBuf, PathBuf) {
        self.sign_as(DnType::OrganizationName, name)
    }

    #[expect(clippy::disallowed_methods, reason = "servers check certificates by the real time")]
    fn sign_as(&self, subject: DnType, name: &str) -> (PathBuf, PathBuf) {
        let key = new_key();
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(subject, name);
        if let Some(left) = self.time_left {
            params.not_after = (SystemTime::now() + left).into();
        }
        let signed = params.signed_by(&key, &self.issuer).expect("a certificate");
        let file = |end: &str, text: String| {
            let path = self.dir.path().join(format!("{name}.{end}"));
            fs::write(&path, text).expect("the directory is ours");
            path
        };
        (file("pem", signed.pem()), file("key", key.serialize_pem()))
    }
}

/// The path as text, for flags and settings.
pub fn text(path: &Path) -> &str {
    path.to_str().expect("it is UTF-8")
}

/// The curve is named, because the benchmark depends on its speed.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}
