//! Builds the document, one operation at a time, with the schemas of the types that are served.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use failover_core::addr::Addr;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::http::reply::{Error, ErrorCode};

const SCHEMAS: &str = "/components/schemas";
const JSON: &str = "application/json";

/// The document, while operations are added to it.
pub(super) struct Document {
    /// Generates the schemas of requests.
    read: SchemaGenerator,
    /// Generates the schemas of responses, in which every key is present.
    written: SchemaGenerator,
    paths: BTreeMap<&'static str, Map<String, Value>>,
}

/// A method on a path.
pub(super) struct ApiOperation<'a> {
    document: &'a mut Document,
    method: &'static str,
    path: &'static str,
    summary: &'static str,
    parameters: Vec<Value>,
    body: Option<Value>,
    answers: BTreeMap<u16, Value>,
    errors: Vec<ErrorCode>,
    is_open: bool,
}

impl Document {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = SCHEMAS.into();
            settings.meta_schema = None;
        });
        let written = settings.clone().for_serialize().into_generator();
        Self { read: settings.into_generator(), written, paths: BTreeMap::new() }
    }

    /// Begins an operation. The method and the path determine its default errors.
    pub(super) fn on(
        &mut self,
        method: &'static str,
        path: &'static str,
        summary: &'static str,
    ) -> ApiOperation<'_> {
        let mut errors = vec![ErrorCode::Unauthorized];
        let names = path.split(['{', '}']).skip(1).step_by(2);
        let addr = self.read.subschema_for::<Addr>().to_value();
        let parameters: Vec<Value> = names.map(|name| path_parameter(name, &addr)).collect();
        if !parameters.is_empty() {
            errors.push(ErrorCode::BadRequest);
        }
        if path.contains("{group}") {
            errors.extend([ErrorCode::UnknownGroup, ErrorCode::NoLeader]);
        }
        if !matches!(method, "get" | "options") {
            errors.extend([
                ErrorCode::Forbidden,
                ErrorCode::BadRequest,
                ErrorCode::TooLarge,
                ErrorCode::Refused,
                ErrorCode::Busy,
            ]);
            errors.extend([
                ErrorCode::Halted,
                ErrorCode::NoLeader,
                ErrorCode::NoQuorum,
                ErrorCode::UnknownOutcome,
            ]);
            if path.contains("{addr}") {
                errors.push(ErrorCode::UnknownInstance);
            }
        }
        let (body, answers) = (None, BTreeMap::new());
        let is_open = false;
        ApiOperation {
            document: self,
            method,
            path,
            summary,
            parameters,
            body,
            answers,
            errors,
            is_open,
        }
    }

    pub(super) fn finish(mut self) -> Value {
        let error = self.written.subschema_for::<Error>();
        let mut schemas = self.read.take_definitions(true);
        schemas.extend(self.written.take_definitions(true));
        let mut document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "redis-failover",
                "version": env!("CARGO_PKG_VERSION"),
                "license": { "name": "MIT", "identifier": "MIT" },
                "description": "Any node answers. Every key of an answer is present; an unknown value is null. Later releases \
                                may add keys and values.",
            },
            "servers": [{ "url": "/" }],
            "paths": self.paths,
            // A node without tokens requires no login.
            "security": [{}, { "token": [] }, { "login": [] }],
            "components": {
                "schemas": schemas,
                "securitySchemes": {
                    "token": { "type": "http", "scheme": "bearer" },
                    "login": {
                        "type": "http",
                        "scheme": "basic",
                        "description": "The name of a token and the token, over TLS or from the same host",
                    },
                },
                "responses": {
                    "Error": {
                        "description": "Why the request was not carried out",
                        "content": { JSON: { "schema": error } },
                    },
                },
            },
        });
        replace_none_with_null(&mut document);
        document
    }
}

impl ApiOperation<'_> {
    /// A field of the query.
    pub(super) fn query(mut self, name: &str, description: &str, schema: Value) -> Self {
        self.parameters.push(json!({
            "name": name, "in": "query", "description": description, "schema": schema
        }));
        self.errors.push(ErrorCode::BadRequest);
        self
    }

    /// Sets a JSON object as the request body. The body is optional if it has no required field.
    pub(super) fn takes<T: JsonSchema>(self) -> Self {
        let schema = T::json_schema(&mut self.document.read).to_value();
        self.takes_schema(JSON, schema)
    }

    pub(super) fn takes_schema(mut self, kind: &str, schema: Value) -> Self {
        let required = schema.get("required").is_some();
        self.body =
            Some(json!({ "required": required, "content": { kind: { "schema": schema } } }));
        self
    }

    /// An object with status 200.
    pub(super) fn gives<T: JsonSchema>(self) -> Self {
        let schema = self.document.written.subschema_for::<T>().to_value();
        self.gives_schema(StatusCode::OK, JSON, schema)
    }

    /// The same object with status 200 or 503.
    pub(super) fn gives_state<T: JsonSchema>(self) -> Self {
        let schema = self.document.written.subschema_for::<T>().to_value();
        self.gives_schema(StatusCode::OK, JSON, schema.clone()).gives_schema(
            StatusCode::SERVICE_UNAVAILABLE,
            JSON,
            schema,
        )
    }

    pub(super) fn gives_text(self, kind: &str, description: &str) -> Self {
        let schema = json!({ "type": "string", "description": description });
        self.gives_schema(StatusCode::OK, kind, schema)
    }

    /// Sets the data schema of one kind of server-sent event. OpenAPI 3.1 has no keyword for this.
    pub(super) fn sends<T: JsonSchema>(mut self, event: &str) -> Self {
        let schema = self.document.written.subschema_for::<T>().to_value();
        let answer = self.answers.get_mut(&StatusCode::OK.as_u16()).expect("it gives events");
        answer["content"]["text/event-stream"]["x-events"][event] = schema;
        self
    }

    fn gives_schema(mut self, status: StatusCode, kind: &str, schema: Value) -> Self {
        let description =
            if status == StatusCode::OK { "Success" } else { "A failure, with its reason" };
        let answer =
            json!({ "description": description, "content": { kind: { "schema": schema } } });
        self.answers.insert(status.as_u16(), answer);
        self
    }

    /// Marks the operation as needing no login.
    pub(super) fn open_to_all(mut self) -> Self {
        self.errors.retain(|code| *code != ErrorCode::Unauthorized);
        self.is_open = true;
        self
    }

    /// Adds a possible error.
    pub(super) fn fails(mut self, code: ErrorCode) -> Self {
        self.errors.push(code);
        self
    }

    pub(super) fn end(mut self) {
        let mut codes: BTreeMap<u16, Vec<String>> = BTreeMap::new();
        for code in &self.errors {
            let codes = codes.entry(code.status().as_u16()).or_default();
            let name = format!("`{}`", code.name());
            if !codes.contains(&name) {
                codes.push(name);
            }
        }
        for (status, codes) in codes {
            let error =
                json!({ "$ref": "#/components/responses/Error", "description": codes.join(", ") });
            self.answers.entry(status).or_insert(error);
        }
        let answers = self.answers.into_iter().map(|(status, answer)| (status.to_string(), answer));
        let mut operation = json!({
            "summary": self.summary,
            "responses": answers.collect::<Map<_, _>>(),
        });
        if !self.parameters.is_empty() {
            operation["parameters"] = self.parameters.into();
        }
        if let Some(body) = self.body {
            operation["requestBody"] = body;
        }
        if self.is_open {
            operation["security"] = json!([]);
        }
        let path = self.document.paths.entry(self.path).or_default();
        let before = path.insert(self.method.to_owned(), operation);
        assert!(before.is_none(), "{} {} is there twice", self.method, self.path);
    }
}

fn path_parameter(name: &str, addr: &Value) -> Value {
    let (description, schema) = match name {
        "group" => (
            "The name of a group, or the address of its current master",
            &json!({ "type": "string" }),
        ),
        "addr" => ("The address of a server", addr),
        "member" => ("The address of a node for the other nodes", addr),
        other => panic!("{other} is not described"),
    };
    json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema })
}

/// Replaces `None` from the doc comments of the types with `null`.
fn replace_none_with_null(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("`None`", "`null`"),
        Value::Array(items) => items.iter_mut().for_each(replace_none_with_null),
        Value::Object(object) => object.values_mut().for_each(replace_none_with_null),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
