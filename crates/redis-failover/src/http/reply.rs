//! The response formats of the API: JSON, the envelope of reads, and errors.

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;
use failover_core::event::RefusalCode;
use failover_core::node::NodeId;
use failover_core::time::{Time, rfc3339};
use serde::Serialize;

use super::ApiState;
use crate::http_addr::HttpAddr;
use crate::published::Published;

/// The machine-readable error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorCode {
    /// The request is invalid.
    BadRequest,
    /// The request needs a valid login.
    Unauthorized,
    /// The client lacks the permission.
    Forbidden,
    /// The body is too long.
    TooLarge,
    /// No such path.
    NotFound,
    /// The path does not support this method.
    MethodNotAllowed,
    /// No such group.
    UnknownGroup,
    /// No such instance in the group.
    UnknownInstance,
    /// The group is halted.
    Halted,
    /// The request conflicts with the current state.
    Refused,
    /// Another operation is in progress.
    Busy,
    /// There is no leader; nothing was done.
    NoLeader,
    /// The change was not committed; nothing was done.
    NoQuorum,
    /// The change may still take effect.
    UnknownOutcome,
}

impl ErrorCode {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::BadRequest => "bad_request",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::TooLarge => "too_large",
            Self::NotFound => "not_found",
            Self::MethodNotAllowed => "method_not_allowed",
            Self::UnknownGroup => "unknown_group",
            Self::UnknownInstance => "unknown_instance",
            Self::Halted => "halted",
            Self::Refused => "refused",
            Self::Busy => "busy",
            Self::NoLeader => "no_leader",
            Self::NoQuorum => "no_quorum",
            Self::UnknownOutcome => "unknown_outcome",
        }
    }

    pub(super) fn status(self) -> StatusCode {
        match self {
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotFound | Self::UnknownGroup | Self::UnknownInstance => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::Refused | Self::Busy | Self::Halted => StatusCode::CONFLICT,
            Self::NoLeader | Self::NoQuorum => StatusCode::SERVICE_UNAVAILABLE,
            Self::UnknownOutcome => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl From<RefusalCode> for ErrorCode {
    fn from(code: RefusalCode) -> Self {
        match code {
            RefusalCode::UnknownGroup => Self::UnknownGroup,
            RefusalCode::UnknownInstance => Self::UnknownInstance,
            RefusalCode::Halted => Self::Halted,
            RefusalCode::Refused => Self::Refused,
            RefusalCode::Busy => Self::Busy,
            RefusalCode::NoLeader => Self::NoLeader,
            RefusalCode::NoQuorum => Self::NoQuorum,
            RefusalCode::UnknownOutcome => Self::UnknownOutcome,
        }
    }
}

/// Why a request was not carried out.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    code: ErrorCode,
    message: String,
    leader: Option<HttpAddr>,
}

impl Problem {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), leader: None }
    }

    /// Adds the leader's address, if it is known, because the leader executes all changes.
    pub(super) fn with_leader(self, context: &ApiState) -> Self {
        Self { leader: context.cluster.leader_http(), ..self }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::BadRequest, message)
    }

    /// A node without a leader may lack the newest record, so it cannot say that a group does not exist.
    pub(super) fn unknown_group(published: &Published, which: &str) -> Self {
        if published.leader().is_none() {
            let why = published.problem().map_or_else(String::new, |why| format!(" ({why})"));
            return Self::new(
                ErrorCode::NoLeader,
                format!(
                    "this node does not know the group {which:?}, but it has no leader and may be out of date{why}"
                ),
            );
        }
        Self::new(
            ErrorCode::UnknownGroup,
            format!("no group is named {which:?}, and none has it as its master's address"),
        )
    }
}

/// The answer to a request that was not carried out.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Error {
    error: Reason,
}

/// Why a request was not carried out.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Reason {
    /// What is wrong, for programs.
    code: &'static str,
    /// What is wrong and what to do, for people.
    message: String,
    /// The HTTP address of the node that acts.
    leader: Option<HttpAddr>,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response<Body> {
        let error = Reason { code: self.code.name(), message: self.message, leader: self.leader };
        json(self.code.status(), &Error { error })
    }
}

/// The fields that every read returns in addition to its content.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "{T}Answer"))]
pub(super) struct Read<'a, T> {
    node: &'a NodeId,
    leader: Option<NodeId>,
    #[serde(serialize_with = "rfc3339::serialize")]
    as_of: Time,
    /// The time since this node heard from the leader, or the leader from a majority. Later changes may be missing.
    stale_ms: Option<u64>,
    #[serde(flatten)]
    content: T,
}

/// Wraps content that was just read in the envelope.
pub(super) fn read(published: &Published, content: impl Serialize) -> Response<Body> {
    let (as_of, leader) = (published.now(), published.leader());
    let stale_ms = published.age().map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    json(StatusCode::OK, &Read { node: published.node(), leader, as_of, stale_ms, content })
}

/// Builds a response covering all groups on a blocking thread, so that it does not delay the loop or other clients.
pub(super) async fn list(
    context: ApiState,
    make: impl FnOnce(&Published) -> Response<Body> + Send + 'static,
) -> Result<Response<Body>, Problem> {
    let turn = context.lists.acquire_owned().await.expect("the semaphore is never closed");
    // The closure holds the permit, because the work continues if the client disconnects.
    let work = move || {
        let response = make(&context.published);
        drop(turn);
        response
    };
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Problem::new(ErrorCode::Busy, "the program is stopping"))
}

pub(super) fn json(status: StatusCode, content: &impl Serialize) -> Response<Body> {
    let bytes = serde_json::to_vec(content).expect("all map keys in views are strings");
    let kind = HeaderValue::from_static("application/json");
    (status, [(header::CONTENT_TYPE, kind)], bytes).into_response()
}
