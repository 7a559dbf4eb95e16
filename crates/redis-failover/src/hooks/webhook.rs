//! Sends events to webhooks, as signed JSON requests. Repeated requests for the same event have the same key.
//!
//! The answer is not logged or shown: it could repeat the address, which may contain a password. The only exception is
//! the reason of a veto.

use std::collections::BTreeSet;
use std::error::Error;

use bytes::Bytes;
use failover_core::node::GroupName;
use hmac::{Hmac, KeyInit as _, Mac};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use secrecy::{ExposeSecret, SecretString};
use serde::Deserialize;
use sha2::Sha256;
use tokio::time::{Instant, timeout, timeout_at};

use super::{HookCall, Verdict};
use crate::config::WebhookConfig;

/// Maximum number of bytes that are read of an answer with a veto.
const ANSWER_BYTES_MAX: usize = 16 * 1024;
/// The status with which a webhook vetoes a failover.
const VETO: StatusCode = StatusCode::CONFLICT;
/// `sha256=` and the HMAC of the body in hexadecimal digits.
const SIGNATURE: &str = "redis-failover-signature";
/// The same in repeated requests for an event.
const KEY: &str = "idempotency-key";
/// The name of the event, as in the body.
const EVENT: &str = "redis-failover-event";
/// The number of the attempt, from 1.
const ATTEMPT: &str = "redis-failover-attempt";

#[cfg(feature = "https")]
pub(super) type Connector = hyper_rustls::HttpsConnector<HttpConnector>;
#[cfg(not(feature = "https"))]
pub(super) type Connector = HttpConnector;

/// One webhook.
pub(super) struct Webhook {
    uri: Uri,
    groups: BTreeSet<String>,
    secret: Option<SecretString>,
    timeout: std::time::Duration,
    client: Client<Connector, Full<Bytes>>,
}

impl Webhook {
    /// # Errors
    /// A sentence, if its URL is invalid, or it needs TLS and this build has none.
    pub(super) fn new(config: &WebhookConfig) -> Result<Self, String> {
        let name = &config.name;
        let uri: Uri = config
            .url
            .expose_secret()
            .parse()
            .map_err(|_| format!("the url of the webhook \"{name}\" is not a valid URL"))?;
        let connector = connector(uri.scheme_str() == Some("https"))
            .map_err(|why| format!("the webhook \"{name}\" cannot be reached: {why}"))?;
        // Events are rare, so an idle connection would be closed before the next one.
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        Ok(Self {
            uri,
            groups: config.groups.clone(),
            secret: config.secret.clone(),
            timeout: config.timeout,
            client,
        })
    }

    /// Whether it wants events of this group, or of the node itself (`None`).
    pub(super) fn wants_group(&self, group: Option<&GroupName>) -> bool {
        self.groups.is_empty() || group.is_none_or(|group| self.groups.contains(group.as_str()))
    }

    /// Sends an event. The error is a sentence.
    pub(super) async fn deliver(&self, call: &HookCall, attempt: u32) -> Result<(), String> {
        let deadline = Instant::now() + self.timeout;
        let status = timeout_at(deadline, self.post(call, attempt)).await;
        let (status, _) = status.map_err(|_| self.timeout_message())??;
        match status.is_success() {
            true => Ok(()),
            false => Err(format!("it answered with HTTP status {}", status.as_u16())),
        }
    }

    /// Asks whether a failover may happen.
    ///
    /// # Errors
    /// Why there is no answer, as a sentence.
    pub(super) async fn ask(&self, call: &HookCall, deadline: Instant) -> Result<Verdict, String> {
        let own_deadline = Instant::now() + self.timeout;
        let too_late = |_| match own_deadline <= deadline {
            true => self.timeout_message(),
            false => "it did not answer in time (before_failover_timeout_ms)".to_owned(),
        };
        let deadline = deadline.min(own_deadline);
        match timeout_at(deadline, self.post(call, 1)).await.map_err(too_late)?? {
            (status, _) if status.is_success() => Ok(Verdict::Allow),
            (VETO, body) => {
                // The status is the veto. It must be reported before the deadline, with or without its reason.
                let patience = deadline.saturating_duration_since(Instant::now()) / 2;
                let body = timeout(patience, body).await.unwrap_or_default();
                Ok(Verdict::Veto(reason(&body)))
            }
            (status, _) => Err(format!("it answered with HTTP status {}", status.as_u16())),
        }
    }

    fn timeout_message(&self) -> String {
        format!("it did not answer in time ({} ms at most)", self.timeout.as_millis())
    }

    /// Sends the event, and returns the status and the rest of the answer.
    async fn post(
        &self,
        call: &HookCall,
        attempt: u32,
    ) -> Result<(StatusCode, impl Future<Output = Bytes>), String> {
        let body = Bytes::from(call.json());
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(self.uri.clone())
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .header(USER_AGENT, concat!("redis-failover/", env!("CARGO_PKG_VERSION")))
            .header(KEY, &call.id)
            .header(EVENT, call.event.name())
            .header(ATTEMPT, attempt);
        if let Some(secret) = &self.secret {
            request = request.header(SIGNATURE, signature(secret, &body));
        }
        let request = request
            .body(Full::new(body))
            .map_err(|error| format!("the request cannot be made: {error}"))?;
        let response = self.client.request(request).await.map_err(|error| error_chain(&error))?;
        let (head, body) = response.into_parts();
        let rest = async {
            let read = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
            read.map(|read| read.to_bytes()).unwrap_or_default()
        };
        Ok((head.status, rest))
    }
}

pub(super) fn connector(tls: bool) -> Result<Connector, String> {
    let mut http = HttpConnector::new();
    #[cfg(not(feature = "https"))]
    {
        http.enforce_http(true);
        match tls {
            true => Err("this build has no TLS: it lacks the feature https".to_owned()),
            false => Ok(http),
        }
    }
    #[cfg(feature = "https")]
    {
        http.enforce_http(false);
        let roots = match tls {
            true => crate::tls::trusted_by_system()?,
            false => rustls::RootCertStore::empty(),
        };
        let config = rustls::ClientConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| format!("TLS cannot be set up: {error}"))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let builder = hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(config);
        Ok(builder.https_or_http().enable_http1().wrap_connector(http))
    }
}

fn signature(secret: &SecretString, body: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.expose_secret().as_bytes())
        .expect("a key may have any length");
    mac.update(body);
    let digest = mac.finalize().into_bytes();
    digest.iter().fold("sha256=".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

/// The reason of a veto: `{"reason": …}`, or the text as it is.
fn reason(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Veto {
        reason: String,
    }
    let text = match serde_json::from_slice::<Veto>(body) {
        Ok(veto) => veto.reason,
        Err(_) => String::from_utf8_lossy(body).into_owned(),
    };
    match text.trim() {
        "" => "a webhook vetoed the failover without a reason".to_owned(),
        text => text.to_owned(),
    }
}

/// An error with its causes, because the outermost one says little.
pub(super) fn error_chain(error: &dyn Error) -> String {
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_signed_with_hmac_sha256() {
        // printf '{"a":1}' | openssl dgst -sha256 -hmac key
        let digest = "sha256=88a67f24bbcdaed0e6c997404bb79a743baf44c6bab2f4c27328e3009d22e342";
        assert_eq!(signature(&SecretString::from("key"), br#"{"a":1}"#), digest);
    }

    #[test]
    fn a_veto_gives_its_reason_as_json_or_text() {
        assert_eq!(reason(br#"{"reason":"a backup runs"}"#), "a backup runs");
        assert_eq!(reason(b"not now\n"), "not now");
        assert_eq!(reason(b" "), "a webhook vetoed the failover without a reason");
    }
}
