//! Every operation, with the types that it reads and writes.

use failover_core::event::Tunable;
use serde_json::{Map, Value, json};

use super::document::Document;
use crate::cluster::ClusterView;
use crate::http::reply::{ErrorCode, Read};
use crate::http::{
    HISTORY_LIMIT, HISTORY_LIMIT_MAX, HooksAnswer, checks, cluster, doctor, events, groups, health,
    history, operate, register, replace, settings,
};
use crate::reload::Reloaded;

const TEXT: &str = "text/plain";

pub(super) fn describe(document: &mut Document) {
    masters(document);
    groups(document);
    changes(document);
    nodes(document);
}

fn masters(document: &mut Document) {
    let path = "/master";
    document
        .on("get", path, "The current masters")
        .gives_text(TEXT, "Addresses separated by commas, ordered by the names of their groups")
        .end();
    for (method, summary) in [
        ("post", "Add masters"),
        ("put", "Monitor these masters and no others"),
        ("delete", "Remove groups, by the addresses of their masters or by their names"),
    ] {
        let list = "Addresses separated by commas; in the query or in the body, not in both";
        let form = json!({
            "type": "object",
            "properties": { "masters": { "type": "string", "minLength": 1, "description": list } }
        });
        document
            .on(method, path, summary)
            .query("masters", list, json!({ "type": "string", "minLength": 1 }))
            .takes_schema("application/x-www-form-urlencoded", form)
            .gives_text(TEXT, "Empty, or why the first failover of a new group would fail")
            .end();
    }
}

fn groups(document: &mut Document) {
    document.on("get", "/v1/groups", "All groups").gives::<Read<'_, groups::GroupsAnswer>>().end();
    document
        .on("get", "/v1/groups/{group}", "A group with its instances and its diagnosis")
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    document
        .on("put", "/v1/groups/{group}", "Monitor a group under this name")
        .takes::<register::NewGroup>()
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    document
        .on("get", "/v1/groups/{group}/doctor", "What would make a failover of the group fail")
        .gives::<Read<'_, doctor::Findings<'_>>>()
        .fails(ErrorCode::Busy)
        .end();
    let limit = json!({
        "type": "integer", "minimum": 1, "maximum": HISTORY_LIMIT_MAX, "default": HISTORY_LIMIT
    });
    document
        .on("get", "/v1/history", "What was done and why, newest first")
        .query(
            "group",
            "The name of a group, or the address of its master",
            json!({ "type": "string" }),
        )
        .query("limit", "How many entries", limit)
        .gives::<Read<'_, history::History<'_>>>()
        .fails(ErrorCode::UnknownGroup)
        .fails(ErrorCode::NoLeader)
        .end();
    document
        .on("get", "/v1/events", "All groups, and then every change, as server-sent events")
        .query("group", "The name of a group; all groups by default", json!({ "type": "string" }))
        .query(
            "updates",
            "Whether to also send changes that have no log line",
            json!({ "type": "boolean", "default": false }),
        )
        .gives_text(
            "text/event-stream",
            "`snapshot` with all groups, then a `change` for each event; `x-events` has the JSON of their data",
        )
        .sends::<events::GroupsEvent>("snapshot")
        .sends::<events::ChangeEvent<'_>>("change")
        .sends::<events::GroupsEvent>("update")
        .fails(ErrorCode::Busy)
        .end();
}

fn changes(document: &mut Document) {
    document
        .on("post", "/v1/groups/{group}/switchover", "Replace a healthy master")
        .takes::<replace::SwitchoverBody>()
        .gives::<replace::ReplacementAnswer>()
        .end();
    document
        .on("post", "/v1/groups/{group}/failover", "Replace a dead master")
        .takes::<replace::FailoverBody>()
        .gives::<replace::ReplacementAnswer>()
        .end();
    for (path, summary) in [
        ("/v1/groups/{group}/pause", "Do nothing to a group until it is resumed"),
        ("/v1/pause", "Do nothing to any group until it is resumed"),
    ] {
        let operation = document.on("post", path, summary).takes::<operate::PauseBody>();
        match path.contains("{group}") {
            true => operation.gives::<Read<'_, groups::GroupAnswer>>().end(),
            false => operation.gives::<Read<'_, groups::GroupsAnswer>>().end(),
        }
    }
    document
        .on("post", "/v1/groups/{group}/resume", "End the pause or the halt of a group")
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    document
        .on("post", "/v1/resume", "End all pauses and halts")
        .gives::<Read<'_, groups::GroupsAnswer>>()
        .end();
    document
        .on("post", "/v1/reload", "Read the settings again")
        .gives::<Read<'_, Reloaded>>()
        .end();
    let rules = "/v1/groups/{group}/rules/{addr}";
    document
        .on("put", rules, "Set a rule for the promotion of an instance")
        .takes::<operate::NewRule>()
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    document
        .on("delete", rules, "Remove the rule of an instance")
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    document
        .on(
            "delete",
            "/v1/groups/{group}/replicas/{addr}",
            "Forget a replica that no longer exists",
        )
        .gives::<Read<'_, groups::GroupAnswer>>()
        .end();
    let path = "/v1/groups/{group}/settings";
    document
        .on("get", path, "The settings that can be changed at run time")
        .gives::<Read<'_, settings::SettingsAnswer>>()
        .end();
    let number = json!({
        "type": ["integer", "null"], "minimum": 0, "description": "`null`: the configured value applies again"
    });
    let fields = Tunable::ALL.map(|setting| (setting.name().to_owned(), number.clone()));
    let changes = json!({
        "type": "object",
        "properties": Map::from_iter(fields),
        "additionalProperties": false
    });
    document
        .on("patch", path, "Change settings on all nodes")
        .takes_schema("application/json", changes)
        .gives::<Read<'_, settings::SettingsAnswer>>()
        .end();
}

fn nodes(document: &mut Document) {
    document
        .on("get", "/v1/cluster", "The nodes and how they agree")
        .gives::<Read<'_, ClusterView>>()
        .end();
    let members = "/v1/cluster/members";
    document.on("get", members, "The nodes").gives::<Read<'_, cluster::MembersAnswer>>().end();
    document
        .on("post", members, "Add a node")
        .takes::<cluster::NewMember>()
        .gives::<Read<'_, cluster::MembersAnswer>>()
        .end();
    document
        .on("delete", "/v1/cluster/members/{member}", "Remove a node")
        .gives::<Read<'_, cluster::MembersAnswer>>()
        .end();
    document
        .on("get", "/v1/hooks", "The hooks of this node and their errors")
        .gives::<Read<'_, HooksAnswer>>()
        .end();
    document
        .on("get", "/v1/health", "Whether this node can work, and all problems")
        .open_to_all()
        .gives_state::<health::HealthAnswer<'_>>()
        .end();
    document
        .on("get", "/v1/live", "Whether this node works: a restart would not help")
        .open_to_all()
        .gives_state::<checks::NodeState>()
        .end();
    document
        .on("get", "/v1/ready", "Whether the answers of this node are up to date")
        .open_to_all()
        .gives_state::<checks::NodeState>()
        .end();
    for method in ["get", "options"] {
        document
            .on(
                method,
                "/v1/instances/{addr}/primary",
                "Whether a server is the master of its group",
            )
            .open_to_all()
            .gives_state::<checks::CheckedRole<'_>>()
            .end();
        document
            .on(method, "/v1/instances/{addr}/replica", "Whether clients can read from a replica")
            .query(
                "lag",
                "How far it may be behind, in bytes",
                json!({ "type": "integer", "minimum": 0 }),
            )
            .open_to_all()
            .gives_state::<checks::CheckedRole<'_>>()
            .end();
    }
    document
        .on("get", "/metrics", "Metrics for Prometheus")
        .gives_text("application/openmetrics-text", "OpenMetrics 1.0.0")
        .end();
    document.on("get", "/v1/openapi.json", "This document").gives::<Map<String, Value>>().end();
}
