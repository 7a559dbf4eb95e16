//! Finds certificates that should have been renewed by now.

use std::time::Duration;

use failover_core::time::Time;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};

/// The longest warning before the end of a certificate.
const WARNING_MAX: Duration = Duration::from_secs(21 * 24 * 3600);
/// Programs that renew certificates do it when about a third of the lifetime is left. Only the last fifth is suspicious.
const LIFETIME_PARTS: u64 = 5;

/// The end of the first of these certificates to expire, if it is near or has passed.
pub(super) fn end_if_near(chain: &[CertificateDer<'_>], now: Time) -> Option<Time> {
    let end_if_near = |certificate| {
        let (from, until) = validity(certificate)?;
        let warning = (until.saturating_sub(from) / LIFETIME_PARTS).min(WARNING_MAX.as_secs());
        (now.as_millis() / 1000 + warning >= until).then(|| Time::from_millis(until * 1000))
    };
    chain.iter().filter_map(end_if_near).min()
}

/// The first and the last second in which a certificate is valid. rustls tells these only in its errors, and checks them
/// before it looks for an authority.
fn validity(certificate: &CertificateDer<'_>) -> Option<(u64, u64)> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let refusal_at = |second| {
        let at = UnixTime::since_unix_epoch(Duration::from_secs(second));
        let roots = RootCertStore::empty();
        rustls::client::verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], at, &[])
    };
    match (refusal_at(0), refusal_at(u64::MAX)) {
        (
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before, ..
            })),
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })),
        ) => Some((not_before.as_secs(), not_after.as_secs())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_begins_three_weeks_or_a_fifth_of_the_lifetime_before_the_end() {
        for (year, month, day, quiet_at, warned_at) in [
            (2031, 1, 1, "2030-12-10T00:00:00Z", "2030-12-12T00:00:00Z"),
            (2030, 1, 2, "2030-01-01T19:00:00Z", "2030-01-01T20:00:00Z"),
        ] {
            let mut params = rcgen::CertificateParams::new(["db".to_owned()]).expect("a name");
            params.not_before = rcgen::date_time_ymd(2030, 1, 1);
            params.not_after = rcgen::date_time_ymd(year, month, day);
            let key = rcgen::KeyPair::generate().expect("a key");
            let chain = [params.self_signed(&key).expect("a certificate").der().clone()];
            let at = |text| end_if_near(&chain, Time::parse(text).expect("a time"));
            let end = Time::parse(&format!("{year}-{month:02}-{day:02}T00:00:00Z"));
            assert_eq!((at(quiet_at), at(warned_at)), (None, end));
            assert_eq!(at("2040-01-01T00:00:00Z"), end);
        }
    }
}
