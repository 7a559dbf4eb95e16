//! `POST /v1/reload`: reads the settings again.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use serde::de::IgnoredAny;

use super::reply::{self, ErrorCode, Problem};
use super::{ApiState, body};
use crate::reload::ReloadError;

/// The body is optional; its fields are reserved for later versions.
pub(super) async fn reload(
    State(context): State<ApiState>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    body::json::<IgnoredAny>(request.into_body(), &context.limits).await?;
    let result = match &context.reloader {
        Some(reloader) => reloader.reload().await,
        None => Err(ReloadError::NotPossible),
    };
    match result {
        Ok(reloaded) => Ok(reply::read(&context.published, reloaded)),
        Err(ReloadError::Groups(refused)) => {
            Err(Problem::new(refused.code.into(), refused.message).with_leader(&context))
        }
        Err(error @ (ReloadError::NotPossible | ReloadError::Stopped | ReloadError::Config(_))) => {
            Err(Problem::new(ErrorCode::Refused, format!("{error}; nothing was changed")))
        }
    }
}
