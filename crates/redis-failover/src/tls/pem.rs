//! Reads certificates and keys from PEM files.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CertificateError, Error, RootCertStore};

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

/// Why a certificate and its key are refused.
pub(super) fn unusable_pair(cert: &Content, key: &Content, error: &Error) -> FileFault {
    if let Error::InvalidCertificate(why) = error {
        cert.fault(format_args!("has a certificate that {}", flaw(why)))
    } else if let Error::InconsistentKeys(_) = error {
        let (cert, path) = (cert.path.display(), key.path.display());
        FileFault::new(key.key, format!("{cert} and {path} do not match: {error}"))
    } else {
        key.fault("has a key that is not supported: use RSA with 2048 to 4096 bits, Ed25519, P-256 or P-384")
    }
}

/// Continues a sentence about a certificate that is refused. OpenSSL accepts the first two kinds, and so does Redis.
pub(super) fn flaw(why: &CertificateError) -> String {
    // rustls passes these causes on only by their names.
    match why.to_string() {
        why if why.contains("UnsupportedCertVersion") => {
            "is X.509 version 1, which is not supported: issue it again with a subjectAltName"
                .to_owned()
        }
        why if why.contains("CaUsedAsEndEntity") => {
            "is that of an authority: issue it again with basicConstraints=CA:FALSE".to_owned()
        }
        why => format!("cannot be trusted: {why}"),
    }
}
