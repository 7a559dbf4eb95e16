//! The shipped alert rules and dashboard, tested with Prometheus's own tool, and with a Prometheus
//! that scrapes a real node.

use crate::common;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use common::child::{self, Owned};
use common::http::Client;
use common::ports::Port;
use common::scenario::{SCENES_MAX, guard, wait_for_demotion, wait_for_failover};
use common::{Daemon, Group, PATIENCE, ServerKind, temporary_dir, wait_until};
use serde_json::Value;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../etc/prometheus");
const DASHBOARD: &str = include_str!("../../../../etc/grafana/redis-failover.json");
const PAGE: &str = include_str!("../../../../docs/http.md");

fn promtool(args: &[&str]) {
    let output = Command::new("promtool").args(args).current_dir(RULES).output();
    let output = output.expect("promtool is installed, with Debian's prometheus");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&said));
}

#[test]
fn each_alert_fires_when_it_should_and_is_documented() {
    promtool(&["check", "rules", "alerts.yml"]);
    promtool(&["test", "rules", "alerts_test.yml"]);
    let read =
        |name: &str| std::fs::read_to_string(Path::new(RULES).join(name)).expect("it is there");
    let (rules, tests) = (read("alerts.yml"), read("alerts_test.yml"));
    let alerts: Vec<&str> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alerts.len() > 10, "{alerts:?}");
    for alert in alerts {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert} never fires in a test");
        assert!(PAGE.contains(&format!("| `{alert}` |")), "{alert} is not in docs/http.md");
    }
}

/// A Prometheus that is set up as the documentation says.
struct Prometheus {
    addr: SocketAddr,
    _process: Owned,
    _dir: tempfile::TempDir,
    _port: Port,
}

impl Prometheus {
    fn start(node: SocketAddr) -> Self {
        let (_, rest) = PAGE.split_once("```yaml\n").expect("the page has a configuration");
        let (config, _) = rest.split_once("```").expect("it ends");
        let nodes = r#""10.0.0.1:11000", "10.0.0.2:11000", "10.0.0.3:11000""#;
        assert!(config.contains(nodes) && config.contains("15s"), "{config}");
        let config = config.replace(nodes, &format!("\"{node}\"")).replace("15s", "200ms");
        let dir = temporary_dir();
        let file = dir.path().join("prometheus.yml");
        std::fs::write(&file, format!("global: {{ evaluation_interval: 200ms }}\n{config}"))
            .expect("the directory is ours");
        std::fs::copy(Path::new(RULES).join("alerts.yml"), dir.path().join("alerts.yml"))
            .expect("the rules are there");
        let port = Port::take();
        let addr = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let mut command = child::command("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
            .arg(format!("--web.listen-address={addr}"))
            .arg("--log.level=warn");
        let process = Owned::start(command).expect("prometheus is installed");
        wait_until("Prometheus is ready", PATIENCE, || {
            let answer = Client::new(addr).request("GET", "/-/ready", "").ok()?;
            (answer.status == 200).then_some(())
        });
        Self { addr, _process: process, _dir: dir, _port: port }
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        let answer = Client::new(self.addr).request("GET", path, "").expect("it answers");
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        answer.json["data"].clone()
    }

    /// The labels of every series that an expression gives.
    #[track_caller]
    fn query(&self, expression: &str) -> Vec<BTreeSet<String>> {
        let query = form_urlencoded::byte_serialize(expression.as_bytes()).collect::<String>();
        let found = self.get(&format!("/api/v1/query?query={query}"));
        let series = found["result"].as_array().expect("a list").iter();
        let labels = series.map(|series| series["metric"].as_object().expect("labels").keys());
        labels.map(|labels| labels.cloned().collect()).collect()
    }
}

/// The metrics of ours in an expression, each with the labels that it is selected by.
fn selectors(expression: &str) -> Vec<(&str, Vec<&str>)> {
    let starts = expression.match_indices("redis_failover_").map(|(at, _)| &expression[at..]);
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    starts
        .map(|text| {
            let (name, rest) = text.split_at(text.find(|c| !is_name(c)).unwrap_or(text.len()));
            let matchers = rest.strip_prefix('{').and_then(|rest| rest.split('}').next());
            let labels = matchers.unwrap_or_default().split(", ").filter(|text| !text.is_empty());
            (name, labels.map(|text| text.split(['=', '!']).next().unwrap_or_default()).collect())
        })
        .collect()
}

/// The labels by which an expression groups or joins.
fn groupings(expression: &str) -> BTreeSet<String> {
    let lists = ["by (", "on ("].into_iter().flat_map(|word| expression.split(word).skip(1));
    let labels = lists.flat_map(|rest| rest.split(')').next().unwrap_or_default().split(", "));
    labels.map(str::to_owned).collect()
}

/// All values of a key, at any depth.
fn values_of<'a>(json: &'a Value, key: &str, found: &mut Vec<&'a str>) {
    match json {
        Value::Object(object) => {
            found.extend(object.get(key).and_then(Value::as_str));
            object.values().for_each(|value| values_of(value, key, found));
        }
        Value::Array(items) => items.iter().for_each(|item| values_of(item, key, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A node after a failover, and after the old master returned and accepted a write that was lost.
/// Returns `None` if a busy machine was too slow to count the loss.
fn after_a_loss() -> Option<(Group, Daemon)> {
    let mut group = Group::start(ServerKind::Redis, 1);
    let mut daemon = guard(&group, &["-max_down_time=1", "-notification_script=/bin/true"]);
    let name = group.master.addr();
    group.master.stop();
    wait_for_failover(&daemon, &name);
    daemon.freeze();
    group.master.cont();
    group.master.cmd(&["SET", "late", "1"]);
    daemon.thaw();
    let demotion = wait_for_demotion(&daemon, &name);
    (demotion["bytes_possibly_lost"].as_u64() > Some(0)).then_some((group, daemon))
}

#[test]
fn a_real_node_has_every_metric_and_label_of_the_rules_and_the_dashboard() {
    let scene = (0..SCENES_MAX).find_map(|_| after_a_loss());
    let (mut group, daemon) = scene.expect("a loss is counted");
    let name = group.master.addr();
    for (epoch, master) in (2..).zip(group.addrs().iter().rev()) {
        assert!(
            !daemon.get("/metrics").body.contains("flapping_timestamp_seconds{"),
            "only {}",
            epoch - 1
        );
        daemon.wait_for(&name, PATIENCE, |view| {
            view["status"] == "active" && view["successor"].is_string()
        });
        group.server_mut(master).kill9();
        daemon
            .wait_for(&name, PATIENCE, |view| view["epoch"] == epoch && view["status"] == "active");
        group.server_mut(master).restart();
    }
    let prometheus = Prometheus::start(daemon.http());
    let alert = wait_until("the failover is an alert", PATIENCE, || {
        let alerts = prometheus.get("/api/v1/alerts");
        let mut alerts = alerts["alerts"].as_array().expect("a list").iter();
        alerts.find(|alert| alert["labels"]["alertname"] == "RedisFailoverHappened").cloned()
    });
    let summary = format!("A dead master of group {name} was replaced");
    assert_eq!(alert["annotations"]["summary"], summary.as_str(), "{alert:#}");

    let rules = prometheus.get("/api/v1/rules");
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("it is JSON");
    let (mut of_rules, mut of_panels, mut of_variables) = (Vec::new(), Vec::new(), Vec::new());
    values_of(&rules["groups"][0]["rules"], "query", &mut of_rules);
    values_of(&dashboard, "expr", &mut of_panels);
    values_of(&dashboard["templating"], "query", &mut of_variables);
    assert!(of_rules.len() > 10 && of_panels.len() > 8, "{of_rules:?} {of_panels:?}");
    for expression in of_rules.iter().chain(&of_panels).chain(&of_variables) {
        let mut known = BTreeSet::new();
        for (metric, labels) in selectors(expression) {
            let series = wait_until(&format!("there is {metric}: {expression}"), PATIENCE, || {
                let series = prometheus.query(metric);
                (!series.is_empty()).then_some(series)
            });
            for label in labels {
                assert!(series.iter().all(|has| has.contains(label)), "{metric} has no {label}");
            }
            known.extend(series.into_iter().flatten());
        }
        let unknown: Vec<String> =
            groupings(expression).into_iter().filter(|label| !known.contains(label)).collect();
        let is_ours = !known.is_empty();
        assert!(!is_ours || unknown.is_empty(), "nothing has {unknown:?}: {expression}");
    }
    for expression in of_panels {
        let expression = ["$job", "$group"]
            .iter()
            .fold(expression.to_owned(), |text, variable| text.replace(variable, ".*"));
        // An increase is only known after two scrapes.
        wait_until(&format!("the panel shows something: {expression}"), PATIENCE, || {
            let found = prometheus.query(&expression.replace("$__range", "5m"));
            (!found.is_empty()).then_some(())
        });
    }
}

/// What Debian's prometheus-redis-exporter 1.45 asks a Sentinel, and what it reads in the answers.
#[test]
fn redis_exporter_gets_the_answers_of_a_sentinel() {
    let group = Group::start(ServerKind::Redis, 1);
    let port = Port::take();
    let daemon = guard(&group, &[&format!("-sentinel_addr=127.0.0.1:{}", port.number())]);
    let name = group.master.addr();
    let client = redis::Client::open(("127.0.0.1", port.number())).expect("an address");
    let mut connection = client.get_connection().expect("it listens");
    let mut ask = |words: &[&str]| -> redis::Value {
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]).query(&mut connection).expect("it is answered")
    };
    let info: String = redis::from_redis_value(ask(&["INFO", "ALL"])).expect("a text");
    for line in [
        "redis_mode:sentinel".to_owned(),
        "# Sentinel".to_owned(),
        "sentinel_masters:1".to_owned(),
        "sentinel_tilt:0".to_owned(),
        format!("master0:name={name},status=ok,address={name},slaves=1,sentinels=1"),
    ] {
        assert!(info.lines().any(|found| found == line), "{line} is not in:\n{info}");
    }
    let masters: Vec<Vec<String>> =
        redis::from_redis_value(ask(&["SENTINEL", "MASTERS"])).expect("lists of words");
    assert!(masters.len() == 1 && masters[0].contains(&name), "{masters:?}");
    for (words, count) in
        [(["SENTINEL", "SLAVES", &name], 1), (["SENTINEL", "SENTINELS", &name], 0)]
    {
        let found: Vec<Vec<String>> = redis::from_redis_value(ask(&words)).expect("lists of words");
        assert_eq!(found.len(), count, "{found:?}");
        assert!(found.iter().all(|server| server.contains(&"flags".to_owned())), "{found:?}");
    }
    let quorum: String =
        redis::from_redis_value(ask(&["SENTINEL", "CKQUORUM", &name])).expect("a text");
    assert!(quorum.starts_with("OK 1 usable Sentinels"), "{quorum}");
    drop(daemon);
}
