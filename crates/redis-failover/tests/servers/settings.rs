//! Settings of a group that are changed while the program runs.

use crate::common;

use common::together::guard;
use common::{Group, PATIENCE, ServerKind, wait_until};

#[test]
fn a_setting_changed_at_one_node_applies_on_all_and_survives_restarts() {
    let group = Group::start(ServerKind::Redis, 1);
    let mut cluster = guard(&group, &["-max_down_time=3"]);
    let path = format!("/v1/groups/{}/settings", group.master.addr());
    let follower = cluster.follower();
    let set = |body: &str| cluster.node(follower).request("PATCH", &path, body);
    let changed = wait_until("the settings can be changed", PATIENCE, || {
        let answer = set(r#"{"max_down_time_ms":1200,"quorum":2}"#);
        // A node asks the others whether they can store the setting, if it does not know that yet.
        assert!(!answer.body.contains("has not answered"), "{}", answer.body);
        (answer.status == 200).then_some(answer)
    });
    let wanted = serde_json::json!({ "value": 1200, "from": "request" });
    assert_eq!(changed.json["settings"]["max_down_time_ms"], wanted);
    assert_eq!(changed.json["settings"]["parallel_syncs"]["from"], "configuration");
    for wrong in [r#"{"max_down_time_ms":5}"#, r#"{"quorum":4}"#, r#"{"notify":"x"}"#, "[]"] {
        let answer = set(wrong);
        assert!([400, 409].contains(&answer.status), "{wrong}: {}", answer.body);
    }
    for node in 0..3 {
        cluster.stop(node);
    }
    for node in 0..3 {
        cluster.start(node);
    }
    cluster.leader_of_all();
    for node in 0..3 {
        wait_until("the node has the setting", PATIENCE, || {
            (cluster.node(node).get(&path).json["settings"]["max_down_time_ms"] == wanted)
                .then_some(())
        });
    }
}
