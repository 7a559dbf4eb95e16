//! Refusals of etcd, in all forms that its gateway uses.

use serde::Deserialize;
use serde_json::Value;

/// The gRPC code for a request without a valid login.
const UNAUTHENTICATED: u64 = 16;
/// The gRPC codes after which the request may still have been done: unknown, deadline exceeded, internal, unavailable.
const UNCERTAIN: [u64; 4] = [2, 4, 13, 14];
/// Messages about an invalid login. Releases use different codes for them.
const NEEDS_LOGIN: [&str; 3] = ["invalid auth token", "auth store is old", "user name is empty"];
/// Messages of a server that cannot help, but did nothing.
const NEEDS_ANOTHER_SERVER: [&str; 2] = ["no leader", "not supported for learner"];
const HAS_NO_USERS: &str = "authentication is not enabled";
const COMPACTED: &str = "has been compacted";
const FUTURE_REVISION: &str = "future revision";

/// A refusal and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EtcdRefusal {
    code: u64,
    pub(super) message: String,
}

/// What can be done about a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Nothing was done. Log in again and repeat the request.
    LogIn,
    /// Nothing was done. Repeat the request with another server.
    AskAnother,
    /// The request may have been done. Another server may know more.
    Unknown,
    /// Nothing was done, and another attempt will not help.
    None,
}

#[derive(Deserialize)]
struct EtcdErrorBody {
    #[serde(default)]
    error: Value,
    #[serde(default)]
    message: String,
    #[serde(default, alias = "grpc_code")]
    code: u64,
}

impl EtcdRefusal {
    /// Reads a refusal. Requests have the reason at the top level, streams below `error`.
    pub(super) fn of(answer: &[u8]) -> Option<Self> {
        let EtcdErrorBody { error, message, code } = serde_json::from_slice(answer).ok()?;
        match error {
            Value::Object(_) => {
                let EtcdErrorBody { message, code, .. } = serde_json::from_value(error).ok()?;
                Some(Self { code, message })
            }
            Value::String(error) if message.is_empty() => Some(Self { code, message: error }),
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_) => {
                (code != 0 || !message.is_empty()).then_some(Self { code, message })
            }
        }
    }

    pub(super) fn remedy(&self) -> Remedy {
        let says = |texts: &[&str]| texts.iter().any(|text| self.message.contains(text));
        if self.code == UNAUTHENTICATED || says(&NEEDS_LOGIN) {
            Remedy::LogIn
        } else if says(&NEEDS_ANOTHER_SERVER) {
            Remedy::AskAnother
        } else if UNCERTAIN.contains(&self.code) {
            Remedy::Unknown
        } else {
            Remedy::None
        }
    }

    /// Whether etcd no longer has the requested revision.
    pub(super) fn is_compacted(&self) -> bool {
        self.message.contains(COMPACTED)
    }

    /// Whether etcd has not reached the requested revision.
    pub(super) fn is_future_revision(&self) -> bool {
        self.message.contains(FUTURE_REVISION)
    }

    /// Whether the login failed only because this etcd has no users.
    pub(super) fn is_without_users(&self) -> bool {
        self.message.contains(HAS_NO_USERS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy(answer: &str) -> Remedy {
        EtcdRefusal::of(answer.as_bytes()).expect("a refusal").remedy()
    }

    #[test]
    fn the_reason_is_found_where_calls_and_streams_have_it() {
        for answer in [
            r#"{"error":"etcdserver: no leader","message":"etcdserver: no leader","code":14}"#,
            r#"{"error":"etcdserver: no leader","code":14}"#,
            r#"{"code":14,"message":"etcdserver: no leader","details":[]}"#,
            r#"{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: no leader","http_status":"Service Unavailable"}}"#,
            r#"{"error":{"code":14,"message":"etcdserver: no leader","details":[]}}"#,
        ] {
            let refusal = EtcdRefusal { code: 14, message: "etcdserver: no leader".to_owned() };
            assert_eq!(EtcdRefusal::of(answer.as_bytes()), Some(refusal), "{answer}");
        }
        for answer in ["", "<html>", r#"{"result":{}}"#] {
            assert_eq!(EtcdRefusal::of(answer.as_bytes()), None, "{answer}");
        }
    }

    #[test]
    fn each_error_has_its_remedy() {
        let at_top =
            |code: u64, message: &str| format!(r#"{{"message":"{message}","code":{code}}}"#);
        for (code, message, expected) in [
            (16, "etcdserver: invalid auth token", Remedy::LogIn),
            (3, "etcdserver: revision of auth store is old", Remedy::LogIn),
            (3, "etcdserver: user name is empty", Remedy::LogIn),
            (3, "etcdserver: authentication failed, invalid user ID or password", Remedy::None),
            (7, "etcdserver: permission denied", Remedy::None),
            (14, "etcdserver: no leader", Remedy::AskAnother),
            (14, "etcdserver: rpc not supported for learner", Remedy::AskAnother),
            (9, "etcdserver: rpc not supported for learner", Remedy::AskAnother),
            (14, "etcdserver: request timed out", Remedy::Unknown),
        ] {
            assert_eq!(remedy(&at_top(code, message)), expected, "{message}");
        }
    }
}
