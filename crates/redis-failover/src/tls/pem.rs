//! Reads certificates and keys from PEM files.

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::text_file;
use crate::watched_files::{Content, FileFault};

/// All certificates of a file, at least one.
pub(super) fn certificates(file: &Content) -> Result<Vec<CertificateDer<'static>>, FileFault> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text(file)).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| file.fault("has no certificate in PEM form"))
}

/// The private key of a file.
pub(super) fn key(file: &Content) -> Result<PrivateKeyDer<'static>, FileFault> {
    PrivateKeyDer::from_pem_slice(&text(file)).map_err(|_| {
        file.fault("has no private key in PEM form; one with a passphrase cannot be read")
    })
}

/// The certificates of a file as authorities that sign others.
pub(super) fn authorities(file: &Content) -> Result<RootCertStore, FileFault> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| {
            file.fault(format_args!("has a certificate that cannot be used: {error}"))
        })?;
    }
    Ok(roots)
}

/// Windows editors save PEM as UTF-16 or with a byte order mark. Comments between certificates may have any encoding.
fn text(file: &Content) -> Vec<u8> {
    text_file::decode(&file.bytes).map_or_else(|_| file.bytes.clone(), String::into_bytes)
}

/// One of two settings that need each other is missing.
pub(super) fn incomplete_pair(given: &'static str, missing: &'static str) -> FileFault {
    FileFault::new(given, format!("{given} needs {missing}, too"))
}

/// A certificate and a key that are not a pair.
pub(super) fn mismatch(cert: &Content, key: &Content, error: &rustls::Error) -> FileFault {
    let (cert, path) = (cert.path.display(), key.path.display());
    FileFault::new(key.key, format!("{cert} and {path} do not match: {error}"))
}
