//! `/v1/openapi.json`: describes all other routes with their parameters, bodies, responses and errors, for programs that
//! generate clients or tests.
//!
//! A test in `make` generates the document from the response types and compares it with the served file. So the program
//! does not need to include the schema generator.

#[cfg(test)]
mod document;
#[cfg(test)]
mod make;
#[cfg(test)]
mod operations;

use axum::http::header;
use axum::response::IntoResponse;

const DOCUMENT: &str = include_str!("openapi/openapi.json");

pub(super) async fn show() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT)
}
