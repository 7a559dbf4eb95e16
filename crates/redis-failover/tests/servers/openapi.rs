//! Compares the OpenAPI document with the responses of a real node.

use crate::common;

use std::collections::BTreeSet;

use boon::{Compiler, Schemas};
use common::http::{Response, events};
use common::ports::Port;
use common::scenario::wait_for_failover;
use common::{Daemon, Group, PATIENCE, ServerKind};
use serde_json::Value;

const JSON: &str = "application/json";

/// The document, in which no object may have a key that it does not name.
struct Document {
    json: Value,
    seen: BTreeSet<(String, String)>,
}

impl Document {
    fn of(daemon: &Daemon) -> Self {
        let mut json = daemon.get("/v1/openapi.json").json;
        allow_no_other_keys(&mut json);
        Self { json, seen: BTreeSet::new() }
    }

    /// Compares a response with the documented one for the operation.
    #[track_caller]
    fn check(&mut self, (method, path): (&str, &str), answer: &Response) {
        let what = format!("{method} {path}: {}", answer.status);
        let operation = &self.json["paths"][path][method.to_lowercase()];
        assert!(operation.is_object(), "{what} is not documented");
        let mut at = format!(
            "/paths/{}/{}/responses/{}",
            path.replace('/', "~1"),
            method.to_lowercase(),
            answer.status
        );
        let documented = self.json.pointer(&at);
        let documented = documented.unwrap_or_else(|| panic!("{what} is not documented"));
        if let Some(shared) = documented["$ref"].as_str() {
            at = shared.trim_start_matches('#').to_owned();
        }
        let kind = answer.header("content-type").unwrap_or("text/plain");
        let kind = kind.split(';').next().unwrap_or_default();
        let content = self.json.pointer(&format!("{at}/content")).expect("an answer has a content");
        assert!(content.get(kind).is_some(), "{what} is {kind}: {content}");
        if kind == JSON {
            let at = format!("{at}/content/{}/schema", kind.replace('/', "~1"));
            if let Err(error) = self.compare(&at, &answer.json) {
                panic!("{what}: {error}\n{:#}", answer.json);
            }
        }
        self.seen.insert((path.to_owned(), method.to_lowercase()));
    }

    /// Compares the data of an event with what the document says of it.
    #[track_caller]
    fn check_event(&mut self, path: &str, (event, data): &(String, Value)) {
        let content = "get/responses/200/content/text~1event-stream";
        let at = format!("/paths/{}/{content}/x-events/{event}", path.replace('/', "~1"));
        if let Err(error) = self.compare(&at, data) {
            panic!("{event}: {error}\n{data:#}");
        }
        self.seen.insert((path.to_owned(), "get".to_owned()));
    }

    fn compare(&self, at: &str, value: &Value) -> Result<(), String> {
        let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
        let place = "http://localhost/openapi.json";
        compiler.add_resource(place, self.json.clone()).expect("a document");
        let schema = compiler.compile(&format!("{place}#{at}"), &mut schemas);
        let schema = schema.map_err(|error| format!("{at} is no schema: {error}"))?;
        schemas.validate(value, schema).map_err(|error| format!("{error:#}"))
    }

    /// What was not compared with any answer.
    fn left(&self) -> Vec<(String, String)> {
        let paths = self.json["paths"].as_object().expect("it has paths");
        let operations = paths.iter().flat_map(|(path, operations)| {
            let methods = operations.as_object().expect("a path has operations").keys();
            methods.map(|method| (path.clone(), method.clone()))
        });
        operations.filter(|operation| !self.seen.contains(operation)).collect()
    }
}

fn allow_no_other_keys(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.values_mut().for_each(allow_no_other_keys);
            if object.get("type").is_some_and(|kind| kind == "object")
                && object.contains_key("properties")
            {
                object.insert("additionalProperties".to_owned(), false.into());
            }
        }
        Value::Array(items) => items.iter_mut().for_each(allow_no_other_keys),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Tests every operation of a cluster node, before and after a failover, including refusals.
#[test]
fn every_answer_is_as_documented() {
    let mut group = Group::start(ServerKind::Redis, 2);
    let (name, replica) = (group.master.addr(), group.replicas[0].addr());
    let raft = Port::take();
    let raft_addr = format!("-raft_addr=127.0.0.1:{}", raft.number());
    let daemon = Daemon::start(&[
        &format!("-masters={name}"),
        "-check_interval=100",
        "-notification_script=/bin/true",
        "-raft_data_dir=raft",
        &raft_addr,
    ]);
    daemon.wait_until_healthy(&name, &group.addrs());
    let mut document = Document::of(&daemon);
    let mut ask = |method: &str, path: &str, query: &str, body: &str, status: u16| {
        let uri = path
            .replace("{group}", &name)
            .replace("{addr}", &replica)
            .replace("{member}", "127.0.0.1:1");
        let answer = daemon.request(method, &format!("{uri}{query}"), body);
        assert_eq!(answer.status, status, "{method} {path}{query} {body}: {}", answer.body);
        document.check((method, path), &answer);
        answer
    };

    let group_path = "/v1/groups/{group}";
    let [switchover, failover, pause, resume, rules, settings] =
        ["switchover", "failover", "pause", "resume", "rules/{addr}", "settings"]
            .map(|last| format!("{group_path}/{last}"));
    ask("POST", &switchover, "", r#"{"dry_run":true}"#, 200);
    ask("POST", &switchover, "", r#"{"to":null,"timeout_ms":5000}"#, 200);
    ask("POST", &switchover, "", r#"{"to":"127.0.0.1:1"}"#, 404);
    ask("POST", &failover, "", r#"{"force":true,"dry_run":true}"#, 200);
    ask("POST", &failover, "", r#"{"dry-run":true}"#, 400);
    ask("POST", &pause, "", r#"{"reason":"work","until_at":"2100-01-31T23:59:00Z"}"#, 200);
    ask("POST", &switchover, "", "", 409);
    ask("POST", &resume, "", "", 200);
    ask("POST", "/v1/pause", "", "", 200);
    ask("POST", "/v1/resume", "", "{}", 200);
    ask("POST", "/v1/reload", "", "", 200);
    ask("PUT", &rules, "", r#"{"rule":"prefer","expires_at":"2100-01-31T23:59:00Z"}"#, 200);
    ask("PUT", &rules, "", r#"{"rule":"always"}"#, 400);
    ask("GET", group_path, "", "", 200);
    ask("PUT", group_path, "", &format!(r#"{{"master":"{name}","paused":true}}"#), 200);
    ask("PUT", group_path, "", r#"{"paused":true}"#, 400);
    ask("DELETE", &rules, "", "", 200);
    ask("PATCH", &settings, "", r#"{"max_down_time_ms":2000,"quorum":null}"#, 200);
    ask("PATCH", &settings, "", r#"{"colour":1}"#, 400);
    ask("DELETE", &format!("{group_path}/replicas/{{addr}}"), "", "", 409);
    ask("POST", "/master", &format!("?masters={name}"), "", 200);
    ask("PUT", "/master", &format!("?masters={name}"), "", 200);
    ask("PUT", "/master", "", "", 400);
    ask("DELETE", "/master", "", "masters=127.0.0.1:1", 200);
    ask("POST", "/v1/cluster/members", "", "{}", 400);
    ask("DELETE", "/v1/cluster/members/{member}", "", "", 409);

    let mut events = events(daemon.http(), "/v1/events", PATIENCE);
    let snapshot = events.next().expect("it begins");
    group.servers_mut().for_each(|server| {
        if server.role() == "master" {
            server.kill9();
        }
    });
    wait_for_failover(&daemon, &name);
    let change = events.next().expect("it goes on");
    for path in [
        "/master",
        "/metrics",
        "/v1/groups",
        group_path,
        "/v1/groups/{group}/doctor",
        &settings,
        "/v1/history",
        "/v1/cluster",
        "/v1/cluster/members",
        "/v1/hooks",
        "/v1/health",
        "/v1/live",
        "/v1/ready",
        "/v1/openapi.json",
    ] {
        ask("GET", path, "", "", 200);
    }
    ask("GET", "/v1/history", "?limit=0", "", 400);
    ask("GET", "/v1/history", "?group=nobody", "", 404);
    for method in ["GET", "OPTIONS"] {
        let roles = ["primary", "replica"].map(|role| format!("/v1/instances/{{addr}}/{role}"));
        let statuses = roles.map(|path| {
            let uri = path.replace("{addr}", &replica);
            let query = if path.ends_with("replica") { "?lag=0" } else { "" };
            let answer = daemon.request(method, &format!("{uri}{query}"), "");
            document.check((method, &path), &answer);
            answer.status
        });
        assert!(statuses.contains(&503), "it is not both: {statuses:?}");
    }
    for event in [snapshot, change] {
        document.check_event("/v1/events", &event);
    }
    assert_eq!(document.left(), []);
}
