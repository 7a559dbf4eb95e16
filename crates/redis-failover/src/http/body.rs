//! Reads request input: the body, within its limits, and fields in a query or a form.

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, header};
use failover_core::time::Time;
use http_body_util::BodyExt;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Number;
use tokio::time::timeout;

use super::reply::{ErrorCode, Problem};
use super::{BODY_BYTES_DISCARDED_MAX, BODY_BYTES_MAX, Limits};

const FORM: &str = "application/x-www-form-urlencoded";

/// The whole body.
pub(super) async fn read(body: Body, limits: &Limits) -> Result<Vec<u8>, Problem> {
    timeout(limits.body_timeout, read_all(body)).await.unwrap_or_else(|_| {
        Err(Problem::bad_request(format!(
            "the body did not arrive within {} ms",
            limits.body_timeout.as_millis()
        )))
    })
}

/// Reads a JSON object. An empty body counts as an empty object.
pub(super) async fn json<T: DeserializeOwned>(body: Body, limits: &Limits) -> Result<T, Problem> {
    let body = read(body, limits).await?;
    let bad = |why: &str| {
        Problem::bad_request(format!("the body must be a JSON object{why}; nothing was changed"))
    };
    let body = if body.is_empty() { b"{}" } else { &body[..] };
    // serde would also accept an array of the field values.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(bad(""));
    }
    serde_json::from_slice(body).map_err(|error| bad(&format!(": {error}")))
}

/// Reads a non-negative integer. A decimal point is allowed, because some programs write all numbers with one.
pub(super) fn integer(number: &Number) -> Option<u64> {
    /// Above this value, `f64` cannot represent every integer.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    let is_whole = |number: &f64| number.fract() == 0.0 && (0.0..=EXACT_MAX).contains(number);
    number.as_u64().or_else(|| number.as_f64().filter(is_whole).map(|number| number as u64))
}

/// Like [`integer`], for a field that may be missing or null.
pub(super) fn optional_whole<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u64>, D::Error> {
    let number: Option<Number> = Option::deserialize(deserializer)?;
    let bad = |number| D::Error::custom(format!("{number} is not a whole number of at least 0"));
    number.map(|number| integer(&number).ok_or_else(|| bad(number))).transpose()
}

/// Parses a field that must be a time in the future.
pub(super) fn future_time(
    text: Option<String>,
    field: &str,
    now: Time,
) -> Result<Option<Time>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let moment = Time::parse(&text).ok_or_else(|| {
        Problem::bad_request(format!(
            "{field} is {text:?}, but must be a time like 2030-01-31T23:59:00Z; nothing was changed"
        ))
    })?;
    if moment <= now {
        return Err(Problem::bad_request(format!(
            "{field} is {moment}, which is in the past; nothing was changed"
        )));
    }
    Ok(Some(moment))
}

async fn read_all(mut body: Body) -> Result<Vec<u8>, Problem> {
    let too_large = || {
        Problem::new(ErrorCode::TooLarge, format!("the body is longer than {BODY_BYTES_MAX} bytes"))
    };
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > BODY_BYTES_DISCARDED_MAX {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    let mut length = 0_usize;
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| Problem::bad_request(format!("the body cannot be read: {error}")))?;
        let Some(data) = frame.data_ref() else { continue };
        length = length.saturating_add(data.len());
        if length <= BODY_BYTES_MAX {
            bytes.extend_from_slice(data);
        } else if length > BODY_BYTES_DISCARDED_MAX {
            break;
        }
    }
    if length > BODY_BYTES_MAX { Err(too_large()) } else { Ok(bytes) }
}

/// All values of a field in a query string or a form.
pub(super) fn values(encoded: &[u8], field: &str) -> Vec<String> {
    form_urlencoded::parse(encoded)
        .filter(|(key, _)| key == field)
        .map(|(_, value)| value.into_owned())
        .collect()
}

/// The value of a field that may be given once.
pub(super) fn value(query: Option<&str>, field: &str) -> Result<Option<String>, Problem> {
    let mut values = values(query.unwrap_or_default().as_bytes(), field);
    if values.len() > 1 {
        return Err(Problem::bad_request(format!("{field} is given {} times", values.len())));
    }
    Ok(values.pop())
}

/// All values of a field in a body. A non-empty body must be a form.
pub(super) fn form_values(
    headers: &HeaderMap,
    body: &[u8],
    field: &str,
) -> Result<Vec<String>, Problem> {
    if body.is_empty() {
        return Ok(Vec::new());
    }
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let essence = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default().trim();
    if !essence.eq_ignore_ascii_case(FORM) {
        return Err(Problem::bad_request(format!(
            "the body must be a form with Content-Type {FORM}, and is {}; or give {field} in the query",
            if essence.is_empty() { "of no stated type" } else { essence }
        )));
    }
    Ok(values(body, field))
}
