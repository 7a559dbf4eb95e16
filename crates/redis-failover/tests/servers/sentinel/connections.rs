//! The connections of Sentinel clients: how they are listed and closed, and their limits.

use super::node;
use super::talk::{Said, Talk};
use crate::common::{Group, PATIENCE, ServerKind};

fn ok() -> Said {
    Said::Line("+OK".to_owned())
}

#[test]
fn clients_are_listed_and_closed() {
    let group = Group::start(ServerKind::Redis, 1);
    let (_daemon, addr) = node(&group);
    let (mut operator, mut listener) = (Talk::to(&addr), Talk::to(&addr));
    assert_eq!(operator.ask("CLIENT SETNAME operator"), ok());
    assert_eq!(listener.ask("CLIENT SETNAME listener"), ok());
    listener.ask("SUBSCRIBE +switch-master");
    for (request, names) in [
        ("CLIENT LIST", &["operator", "listener"][..]),
        ("CLIENT LIST TYPE pubsub", &["listener"]),
        ("CLIENT LIST TYPE normal", &["operator"]),
        ("CLIENT INFO", &["operator"]),
    ] {
        let lines = operator.ask(request).text();
        let mut listed: Vec<&str> =
            lines.split(' ').filter_map(|field| field.strip_prefix("name=")).collect();
        listed.sort_by(|a, b| b.cmp(a));
        assert_eq!(listed, names, "{request}: {lines}");
    }
    assert_eq!(operator.ask("CLIENT KILL MAXAGE 3600"), Said::Number("0".to_owned()));
    assert!(format!("{:?}", operator.ask("CLIENT KILL MAXAGE 0")).contains("greater than 0"));
    assert_eq!(operator.ask("CLIENT KILL USER default"), Said::Number("1".to_owned()));
    assert!(listener.is_closed());
    assert_eq!(operator.ask("QUIT"), ok());
    assert!(operator.is_closed());
}

#[test]
fn a_web_page_cannot_send_commands() {
    let group = Group::start(ServerKind::Redis, 1);
    let (daemon, addr) = node(&group);
    let mut browser = Talk::to(&addr);
    browser.send("POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSENTINEL REMOVE cache");
    assert!(browser.is_closed());
    daemon.wait_for_log("sent HTTP to sentinel_addr", PATIENCE);
    assert_eq!(Talk::to(&addr).ask("SENTINEL MASTER cache").fields()["name"], "cache");
}

#[test]
fn a_client_that_asks_too_much_is_refused_and_the_node_goes_on() {
    let group = Group::start(ServerKind::Redis, 1);
    let (_daemon, addr) = node(&group);
    let long = "x".repeat(5_000);
    let channels: Vec<String> = (0..2_000).map(|number| number.to_string()).collect();
    for request in [
        "SHUTDOWN".to_owned(),
        "*1\r\n$999999999".to_owned(),
        format!("CLIENT SETNAME {long}"),
        format!("SUBSCRIBE {long}"),
        format!("SUBSCRIBE {}", channels.join(" ")),
    ] {
        let said = Talk::to(&addr).ask(&request);
        assert!(matches!(&said, Said::Line(line) if line.starts_with("-ERR")), "{said:?}");
    }
    assert_eq!(Talk::to(&addr).ask("PING"), Said::Line("+PONG".to_owned()));
}
