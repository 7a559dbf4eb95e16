//! Nodes with a login to ZooKeeper: who may change what they store, and what other programs may still do.

use crate::common;

use serde_json::json;
use zookeeper_client::{Acl, AuthId, Error as ZkError, Permission};

use common::scenario::wait_until_guarded;
use common::zookeeper::Zk;
use common::{Agree, Daemon, Group, PATIENCE, ServerKind, Store};

/// With a login, all clients can read, but only clients with the login can write. Only the nodes
/// can read their shared secret.
#[test]
fn zookeeper_allows_changes_only_with_the_login() {
    if !Agree::Zk.is_there() {
        return;
    }
    let store = Store::shared(Agree::Zk);
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let base = Store::new_place();
    let flags = [
        format!("-zk_addr={}", store.addrs()),
        format!("-zk_path={base}"),
        "-zk_user=guard".to_owned(),
        format!("-masters={name}"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let password = "horse battery";
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", password)];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &env);
    wait_until_guarded(&node, &name, &group.addrs());
    assert!(!node.log().contains(password));

    let stranger = Zk::connect(&store.addrs(), None);
    assert_eq!(stranger.json(&format!("{base}/masters")), json!([name]));
    for path in ["masters", "groups", "leader", "lease", &format!("groups/{name}")] {
        let written = stranger.set(&format!("{base}/{path}"), "[]");
        assert_eq!(written, Err(ZkError::NoAuth), "{path}");
    }
    assert_eq!(stranger.get(&format!("{base}/secret")), Err(ZkError::NoAuth));
    let owner = Zk::connect(&store.addrs(), Some(&format!("guard:{password}")));
    assert!(owner.get(&format!("{base}/secret")).is_ok_and(|secret| secret.len() == 64));
}

/// Starts a node with a login, and waits until it leads.
fn lead_with_login(addrs: &str, base: &str) -> Daemon {
    let flags = [&format!("-zk_addr={addrs}"), &format!("-zk_path={base}"), "-zk_user=guard"];
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", "horse battery")];
    let node = Daemon::start_with(&Daemon::binary(), &flags, &env);
    node.wait_for_log("this node leads", PATIENCE);
    node
}

/// By default, the nodes and codis both store their data below `/zk`.
#[test]
fn a_login_does_not_close_the_parents_of_the_path_to_other_programs() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let base = format!("{root}/zk/redis/failover");
    let _node = lead_with_login(&addrs, &base);
    let stranger = Zk::connect(&addrs, None);
    stranger.create(&format!("{root}/zk/codis"), "");
    stranger.create(&format!("{root}/zk/redis/another"), "");
    assert_eq!(stranger.set(&base, "mine"), Err(ZkError::NoAuth));
}

#[test]
fn a_login_opens_nothing_below_a_closed_parent() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let owner = Zk::connect(&addrs, Some("guard:horse battery"));
    owner.create(&root, "");
    owner.set_acl(&root, &[Acl::new(Permission::ALL, AuthId::authed())]);
    let _node = lead_with_login(&addrs, &format!("{root}/redis/failover"));
    let stranger = Zk::connect(&addrs, None);
    assert_eq!(stranger.set(&format!("{root}/redis"), "mine"), Err(ZkError::NoAuth));
}

#[test]
fn a_path_that_an_administrator_has_made_below_a_closed_parent_is_used() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, root) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let base = format!("{root}/failover");
    let administrator = Zk::connect(&addrs, Some("admin:secret"));
    administrator.create(&base, "");
    administrator.set_acl(&root, &[Acl::new(Permission::ALL, AuthId::authed())]);
    let _node = lead_with_login(&addrs, &base);
    assert_eq!(administrator.json(&format!("{base}/masters")), json!([]));
}

/// ZooKeeper accepts every password, and refuses only the requests afterwards.
#[test]
fn a_node_with_a_wrong_login_or_none_says_what_to_check() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, base) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let _first = lead_with_login(&addrs, &base);
    let flags = [&format!("-zk_addr={addrs}"), &format!("-zk_path={base}"), "-zk_user=guard"];
    let env = [("REDIS_FAILOVER_ZK_PASSWORD", "wrong")];
    let wrong = Daemon::start_with(&Daemon::binary(), &flags, &env);
    wrong.wait_for_log("not authorized; check the password of zk_user", PATIENCE);
    let anonymous = Daemon::start_with(&Daemon::binary(), &flags[..2], &[]);
    anonymous.wait_for_log("not authorized; set zk_user", PATIENCE);
}

#[test]
fn a_login_that_protects_nothing_and_a_replaced_secret_are_reported() {
    if !Agree::Zk.is_there() {
        return;
    }
    let (addrs, base) = (Store::shared(Agree::Zk).addrs(), Store::new_place());
    let stranger = Zk::connect(&addrs, None);
    stranger.create(&format!("{base}/masters"), "[]");
    stranger.create(&format!("{base}/secret"), "the old one");
    let node = lead_with_login(&addrs, &base);
    node.wait_for_log("everyone can still change it", PATIENCE);
    stranger.set(&format!("{base}/secret"), "the new one").expect("it is open");
    node.wait_for_log("was replaced in the store: restart this node", PATIENCE);
}
