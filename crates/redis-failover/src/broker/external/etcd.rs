//! etcd: leases, an election in which the oldest candidate leads, and writes that compare the candidate's key.
//!
//! Requests are JSON over HTTP, through the gateway that etcd has for that (version 3). gRPC would need the protobuf
//! compiler in every build. etcd deletes a key when its lease was not renewed in time.

mod http;
mod refusal;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::select_ok;
use secrecy::SecretString;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::http::{EtcdClient, RequestError};
use self::refusal::Remedy;
pub(super) use self::watch::EtcdWatch;
use super::OwnNode;
use super::dial::StoreServer;
use super::layout::{self, CandidateInfo, NodeInfo};
use super::store::{Candidacy, Expect, Item, NotWritten, Op};
use crate::config::EtcdConfig;
use crate::resolve::LastAnswers;
use crate::tls::Outgoing;
use crate::watched_files::FileFault;

/// The lease is shortened by one eighth, because the clocks of two hosts differ.
const DRIFT_DIVISOR: u32 = 8;
/// Time that each server has to answer before the next one is asked as well, when a session begins.
const HEAD_START: Duration = Duration::from_millis(300);
/// Time that a write has in any case. It may be on its way to another server itself.
const WRITE_PATIENCE: Duration = Duration::from_secs(1);
/// How often a watch or a slow write checks whether its server still answers other requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Candidates have the names of etcd's own election, so that its tools show them.
const ELECTION: &str = "leader/";
const CANDIDATES: &str = "candidates/";

/// An etcd cluster and a key prefix in it.
#[derive(Clone, Debug)]
pub(crate) struct EtcdPlace {
    /// `host:port`, each.
    pub(crate) servers: Vec<String>,
    /// How connections to them are encrypted.
    pub(crate) tls: Option<Outgoing>,
    /// The beginning of all keys, without the last slash.
    pub(crate) prefix: String,
    /// The requested lease; the servers may grant a longer one.
    pub(crate) lease_ttl: Duration,
    pub(crate) login: Option<(String, SecretString)>,
    /// Outlives the sessions, so that a new one can use the addresses that were found before.
    pub(super) names: LastAnswers,
}

impl EtcdPlace {
    /// The place that a configuration names.
    pub(crate) fn of(config: &EtcdConfig) -> Result<Self, FileFault> {
        Ok(Self {
            servers: config.servers(),
            tls: config.outgoing()?,
            prefix: config.prefix(),
            lease_ttl: config.lease_ttl,
            login: config.user.clone().zip(config.password.clone()),
            names: LastAnswers::default(),
        })
    }
}

/// A session: its lease, and the keys that belong to it.
#[derive(Debug)]
pub(super) struct EtcdSession {
    http: Arc<EtcdClient>,
    keys: Keys,
    ttl: Duration,
    lease: AtomicU64,
    granted_s: AtomicU64,
}

/// The names of keys.
#[derive(Clone, Debug)]
struct Keys {
    prefix: String,
}

impl Keys {
    fn key(&self, path: &str) -> String {
        match path.strip_prefix(CANDIDATES) {
            Some(candidate) => format!("{}/{ELECTION}{candidate}", self.prefix),
            None => format!("{}/{path}", self.prefix),
        }
    }

    fn path(&self, key: &[u8]) -> Option<String> {
        let key = std::str::from_utf8(key).ok()?;
        let path = key.strip_prefix(&self.prefix)?.strip_prefix('/')?;
        Some(match path.strip_prefix(ELECTION) {
            Some(candidate) => format!("{CANDIDATES}{candidate}"),
            None => path.to_owned(),
        })
    }

    /// The range of all keys below a path, or below the prefix: the first key, and the one after the last.
    fn below(&self, path: &str) -> (String, String) {
        let dir = format!("{}/{path}", self.prefix);
        // `0` follows `/` in ASCII.
        let behind = format!("{}0", dir.trim_end_matches('/'));
        (format!("{}/", dir.trim_end_matches('/')), behind)
    }
}

fn encode(text: impl AsRef<[u8]>) -> String {
    STANDARD.encode(text)
}

fn decode(text: &str) -> Vec<u8> {
    STANDARD.decode(text).unwrap_or_default()
}

/// etcd sends numbers as text, and leaves them out when they are zero.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum NumberOrText {
        Text(String),
        Number(u64),
    }
    match NumberOrText::deserialize(deserializer)? {
        NumberOrText::Text(text) => text.parse().map_err(serde::de::Error::custom),
        NumberOrText::Number(number) => Ok(number),
    }
}

#[derive(Debug, Default, Deserialize)]
struct Header {
    #[serde(default, deserialize_with = "number")]
    revision: u64,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
    #[serde(default, deserialize_with = "number")]
    create_revision: u64,
    #[serde(default, deserialize_with = "number")]
    mod_revision: u64,
}

impl KeyValue {
    fn item(&self) -> Item {
        Item {
            value: decode(&self.value),
            created: self.create_revision,
            version: self.mod_revision,
            changed: self.mod_revision,
        }
    }
}

#[derive(Debug, Default, Deserialize)]
struct Range {
    #[serde(default)]
    header: Header,
    #[serde(default)]
    kvs: Vec<KeyValue>,
}

#[derive(Debug, Deserialize)]
struct Granted {
    #[serde(rename = "ID", deserialize_with = "number")]
    id: u64,
    #[serde(rename = "TTL", deserialize_with = "number")]
    ttl: u64,
}

#[derive(Debug, Deserialize)]
struct KeptAlive {
    result: KeptAliveResult,
}

#[derive(Debug, Deserialize)]
struct KeptAliveResult {
    #[serde(rename = "TTL", default, deserialize_with = "number")]
    ttl: u64,
}

#[derive(Debug, Deserialize)]
struct Transaction {
    #[serde(default)]
    header: Header,
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<TransactionPart>,
}

#[derive(Debug, Default, Deserialize)]
struct TransactionPart {
    response_range: Option<Range>,
}

impl EtcdSession {
    pub(super) async fn open(place: &EtcdPlace) -> Result<(Self, EtcdWatch), String> {
        let servers = &StoreServer::all(&place.servers, &place.names).await;
        // A server may hang, or may have lost the others. A request to it would wait for a long time.
        let attempt = |first: usize| async move {
            sleep(HEAD_START * u32::try_from(first).unwrap_or(u32::MAX)).await;
            let session = Self {
                http: Arc::new(
                    EtcdClient::new(servers, first, place.login.clone())
                        .connecting_with(place.names.clone(), place.tls.clone()),
                ),
                keys: Keys { prefix: place.prefix.clone() },
                ttl: place.lease_ttl,
                lease: AtomicU64::new(0),
                granted_s: AtomicU64::new(0),
            };
            session.leader_now().await?;
            Ok::<_, String>(session)
        };
        let attempts = (0..servers.len().max(1)).map(|first| Box::pin(attempt(first)));
        let (session, _) = select_ok(attempts).await?;
        let watch = EtcdWatch::new(Arc::clone(&session.http), session.keys.clone());
        Ok((session, watch))
    }

    pub(super) async fn announce(&self, who: &OwnNode) -> Result<Candidacy, String> {
        let ttl_s = self.ttl.as_millis().div_ceil(1000);
        let broken = |error: RequestError| {
            format!("etcd did not register this node as a candidate: {error}")
        };
        let granted = json!({ "TTL": ttl_s.to_string() });
        let granted: Granted = self.http.call("/v3/lease/grant", &granted).await.map_err(broken)?;
        self.lease.store(granted.id, Ordering::Relaxed);
        self.granted_s.store(granted.ttl, Ordering::Relaxed);
        let node = NodeInfo::of(who);
        let info = CandidateInfo {
            addr: who.public_addr(),
            desc: "RunTask".to_owned(),
            pid: std::process::id(),
            node: Some(who.node.clone()),
            run: Some(who.run),
        };
        let path = format!("{CANDIDATES}{:x}", granted.id);
        let put = |path: &str, value: &Value| {
            let (key, value) = (encode(self.keys.key(path)), encode(value.to_string()));
            json!({ "request_put": { "key": key, "value": value, "lease": granted.id.to_string() } })
        };
        let text = |error: serde_json::Error| error.to_string();
        let node = put(&layout::node(&who.node), &serde_json::to_value(&node).map_err(text)?);
        let candidate = put(&path, &serde_json::to_value(&info).map_err(text)?);
        let body = json!({ "compare": [], "success": [node, candidate] });
        let written: Transaction = self.http.call("/v3/kv/txn", &body).await.map_err(broken)?;
        Ok(Candidacy { path, created: written.header.revision })
    }

    pub(super) fn lease(&self) -> Duration {
        let granted = Duration::from_secs(self.granted_s.load(Ordering::Relaxed));
        granted - granted / DRIFT_DIVISOR
    }

    pub(super) fn renewal_interval(&self) -> Duration {
        Duration::from_secs(self.granted_s.load(Ordering::Relaxed)) / 6
    }

    pub(super) async fn renew(&self) -> Result<(), NotWritten> {
        let body = json!({ "ID": self.lease.load(Ordering::Relaxed).to_string() });
        let kept: KeptAlive = self
            .http
            .call("/v3/lease/keepalive", &body)
            .await
            .map_err(|error| NotWritten::Unknown(error.to_string()))?;
        // For etcd an expired lease is not an error: its remaining time is zero.
        if kept.result.ttl == 0 { Err(NotWritten::Fenced) } else { Ok(()) }
    }

    pub(super) async fn write(
        &self,
        fence: Option<&Candidacy>,
        ops: &[Op],
    ) -> Result<u64, NotWritten> {
        let mut compare = Vec::new();
        let mut success = Vec::new();
        let mut failure = Vec::new();
        let equal = |path: &str, target: &str, name: &str, number: u64| {
            let key = encode(self.keys.key(path));
            json!({ "key": key, "target": target, "result": "EQUAL", name: number.to_string() })
        };
        if let Some(fence) = fence {
            compare.push(equal(&fence.path, "CREATE", "create_revision", fence.created));
            let key = encode(self.keys.key(&fence.path));
            failure.push(json!({ "request_range": { "key": key, "keys_only": true } }));
        }
        for op in ops {
            match op {
                // The key of the candidate already says who leads.
                Op::Put { path, .. } if path == layout::LEADER => {}
                Op::Put { path, value, expect } => {
                    match expect {
                        Expect::Absent => {
                            compare.push(equal(path, "CREATE", "create_revision", 0));
                        }
                        Expect::Version(version) => {
                            compare.push(equal(path, "MOD", "mod_revision", *version));
                        }
                        Expect::Anything => {}
                    }
                    let (key, value) = (encode(self.keys.key(path)), encode(value));
                    success.push(json!({ "request_put": { "key": key, "value": value } }));
                }
                Op::Delete { path } => {
                    let key = encode(self.keys.key(path));
                    success.push(json!({ "request_delete_range": { "key": key } }));
                }
                Op::DeleteTree { path, .. } => {
                    let key = encode(self.keys.key(path));
                    let (first, behind) = self.keys.below(path);
                    let (first, behind) = (encode(first), encode(behind));
                    success.push(json!({ "request_delete_range": { "key": key } }));
                    success.push(json!({
                        "request_delete_range": { "key": first, "range_end": behind }
                    }));
                }
            }
        }
        let body = json!({ "compare": compare, "success": success, "failure": failure });
        let written = tokio::select! {
            biased;
            written = self.http.call::<Transaction>("/v3/kv/txn", &body) => written,
            error = self.wait_for_server_switch(self.http.current()) => Err(error),
        };
        let written = written.map_err(|failed| match failed {
            RequestError::NotSent(why) => NotWritten::Refused(why),
            RequestError::Unknown(why) => NotWritten::Unknown(why),
            RequestError::Refused(refusal) => NotWritten::Refused(refusal.message),
        })?;
        if written.succeeded {
            return Ok(written.header.revision);
        }
        let found = written.responses.first().and_then(|part| part.response_range.as_ref());
        let leads = found.is_some_and(|range| {
            let created = range.kvs.first().map(|kv| kv.create_revision);
            fence.is_some_and(|fence| created == Some(fence.created))
        });
        Err(if fence.is_some() && !leads { NotWritten::Fenced } else { NotWritten::Conflict })
    }

    /// Waits until other requests have given up a server. All decisions wait behind an unanswered write.
    async fn wait_for_server_switch(&self, server: usize) -> RequestError {
        sleep(WRITE_PATIENCE).await;
        while self.http.current() == server {
            sleep(CHECK_INTERVAL).await;
        }
        RequestError::Unknown("a server of etcd has stopped answering".to_owned())
    }

    /// etcd checks space and permissions for both branches of a transaction, also for the one that it does not take.
    pub(super) async fn why_not_writable(&self) -> Result<Option<String>, String> {
        let put = json!({ "request_put": { "key": encode(self.keys.key(layout::LEADER)) } });
        let body = json!({ "compare": [], "success": [], "failure": [put] });
        match self.http.call::<Transaction>("/v3/kv/txn", &body).await {
            Ok(_) => Ok(None),
            Err(RequestError::Refused(refusal)) if refusal.remedy() == Remedy::None => {
                Ok(Some(refusal.message))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) async fn leader_now(&self) -> Result<Option<u64>, String> {
        let (first, behind) = self.keys.below(ELECTION);
        let body = json!({
            "key": encode(first),
            "range_end": encode(behind),
            "sort_order": "ASCEND",
            "sort_target": "CREATE",
            "limit": "1",
            "keys_only": true,
        });
        let found: Range = self
            .http
            .call("/v3/kv/range", &body)
            .await
            .map_err(|error| format!("the leader cannot be read from etcd: {error}"))?;
        Ok(found.kvs.first().map(|kv| kv.create_revision))
    }

    pub(super) async fn close(&self) {
        let body = json!({ "ID": self.lease.load(Ordering::Relaxed).to_string() });
        let _ = self.http.call::<Value>("/v3/lease/revoke", &body).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_round_trip_through_keys() {
        let keys = Keys { prefix: "/redis/failover".to_owned() };
        assert_eq!(keys.key("candidates/ab"), "/redis/failover/leader/ab");
        for path in ["candidates/ab", "groups", "groups/a", "nodes/127.0.0.1:1", "masters"] {
            assert_eq!(keys.path(keys.key(path).as_bytes()).as_deref(), Some(path));
        }
        assert_eq!(keys.path(b"/redis/failover2/groups"), None);
        let (first, behind) = keys.below("groups/a");
        assert_eq!(
            (first.as_str(), behind.as_str()),
            ("/redis/failover/groups/a/", "/redis/failover/groups/a0")
        );
        let (first, behind) = keys.below("");
        assert_eq!((first.as_str(), behind.as_str()), ("/redis/failover/", "/redis/failover0"));
    }

    #[test]
    fn numbers_are_read_from_strings_and_default_to_zero() {
        let text = r#"{"header":{"revision":"7"},"kvs":[{"key":"YQ==","create_revision":"3"}]}"#;
        let range: Range = serde_json::from_str(text).expect("an answer");
        assert_eq!((range.header.revision, range.kvs[0].create_revision), (7, 3));
        assert_eq!(range.kvs[0].mod_revision, 0);
        let range: Range = serde_json::from_str("{}").expect("an empty answer");
        assert!(range.kvs.is_empty());
    }
}
