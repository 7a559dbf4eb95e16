//! An etcd with users: logins that expire, and servers that cannot serve.

use crate::common;

use serde_json::{Value, json};

use common::scenario::wait_until_guarded;
use common::store::LOGIN_TTL;
use common::wire::Wire;
use common::{Agree, Daemon, Group, PATIENCE, Server, ServerKind, Store, wait_until};

/// The password of the user `guard`.
pub(crate) const PASSWORD: [(&str, &str); 1] = [("REDIS_FAILOVER_ETCD_PASSWORD", "horse battery")];

/// Makes etcd require a login. The user `guard` may use `prefix`.
pub(crate) fn enable_users(prefix: &str, call: impl Fn(&str, Value)) {
    call("/v3/auth/user/add", json!({ "name": "root", "password": "top" }));
    call("/v3/auth/role/add", json!({ "name": "root" }));
    call("/v3/auth/user/grant", json!({ "user": "root", "role": "root" }));
    call("/v3/auth/user/add", json!({ "name": "guard", "password": "horse battery" }));
    call("/v3/auth/role/add", json!({ "name": "guards" }));
    let base64 = |text: &str| {
        use base64::Engine as _;
        base64::engine::general_purpose::STANDARD.encode(text)
    };
    let (key, range_end) = (base64(&format!("{prefix}/")), base64(&format!("{prefix}0")));
    let perm = json!({ "permType": "READWRITE", "key": key, "range_end": range_end });
    call("/v3/auth/role/grant", json!({ "name": "guards", "perm": perm }));
    call("/v3/auth/user/grant", json!({ "user": "guard", "role": "guards" }));
    call("/v3/auth/enable", json!({}));
}

/// A node logs in to an etcd that requires it, and again after its token has expired. Without a
/// login, it reports the error.
#[test]
fn etcd_with_users_is_logged_in_to() {
    if !Agree::Etcd.is_there() {
        return;
    }
    let store = Store::start(Agree::Etcd, 1);
    let addrs = store.addrs();
    let prefix = Store::new_place();
    enable_users(&prefix, |path, body| drop(store.ask(path, &body)));
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let flags = [
        format!("-etcd_addr={addrs}"),
        format!("-etcd_prefix={prefix}"),
        format!("-masters={name}"),
        "-etcd_lease_ttl_ms=10000".to_owned(),
    ];
    let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let stranger = Daemon::start(&flags);
    wait_until("it says why nobody acts", PATIENCE, || {
        let health = stranger.get("/v1/health").json;
        health["problems"].to_string().contains("etcd").then_some(())
    });
    assert_eq!(stranger.get("/v1/health").status, 503);
    flags.push("-etcd_user=guard");
    let node = Daemon::start_with(&Daemon::binary(), &flags, &PASSWORD);
    wait_until_guarded(&node, &name, &group.addrs());
    assert!(!node.log().contains("horse battery"));
    a_login_that_ended_is_renewed(&addrs, &flags, &node);
    let wrong = [("REDIS_FAILOVER_ETCD_PASSWORD", "stapler")];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &wrong);
    node.wait_for_log("refuses the login of guard", PATIENCE);
    assert!(!node.log().contains("stapler"));
}

/// A node that only watches does not learn that its login has expired until it has to start a new
/// watch.
fn a_login_that_ended_is_renewed(addrs: &str, flags: &[&str], leader: &Daemon) {
    let wire = Wire::to(addrs);
    let through = format!("-etcd_addr={}", wire.addr());
    let mut flags = flags.to_vec();
    flags[0] = &through;
    let follower = Daemon::start_with(&Daemon::binary(), &flags, &PASSWORD);
    let masters = || follower.get("/master").body;
    wait_until("it listens", PATIENCE, || (!masters().is_empty()).then_some(()));
    // Checking whether the login has expired would renew it.
    std::thread::sleep(LOGIN_TTL * 2);
    wire.break_off();
    wait_until("its connections end", PATIENCE, || {
        let health = follower.get("/v1/health").json;
        health["problems"].to_string().contains("etcd").then_some(())
    });
    wire.mend();
    let added = Server::start(ServerKind::Redis, &common::Options::new()).addr();
    let answer = leader.post(&format!("/master?masters={added}"), "");
    assert_eq!(answer.status, 200, "{}", answer.body);
    wait_until("it hears on", PATIENCE, || masters().contains(&added).then_some(()));
}

/// The first address has lost its leader, the second is a learner, and the other three hang in
/// turn.
#[test]
fn a_node_with_a_login_finds_a_server_that_can_serve() {
    if !Agree::Etcd.is_there() {
        return;
    }
    common::turn::with_a_cluster();
    let mut cut_off = Store::start(Agree::Etcd, 2);
    cut_off.kill9(1);
    let mut store = Store::start(Agree::Etcd, 3);
    let voters = store.addrs();
    let learner = store.add_learner();
    let prefix = Store::new_place();
    enable_users(&prefix, |path, body| drop(store.ask(path, &body)));
    let addrs = format!("-etcd_addr={},{learner},{voters}", cut_off.addr(0));
    let flags = [&addrs, &format!("-etcd_prefix={prefix}"), "-etcd_user=guard"];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &PASSWORD);
    node.wait_for_log("this node leads", PATIENCE * 2);
    for voter in 0..3 {
        store.freeze(voter);
        let server = Server::start(ServerKind::Redis, &common::Options::new());
        wait_until("a change is committed", PATIENCE * 3, || {
            let answer = node.post("/master", &format!("masters={}", server.addr()));
            (answer.status == 200).then_some(())
        });
        store.thaw(voter);
    }
}
