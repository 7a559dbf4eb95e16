//! Nodes that join and leave at run time, and data directories that are missing or wrong.
//!
//! The other nodes rely on a member's votes and on the entries that it confirmed, so it must never
//! start over silently. Either it has its data, or the others add it again as an empty member, or
//! it reports the problem and does not start.

use crate::common;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use common::daemon::{Ended, Launch};
use common::scenario::{holds, wait_for_failover};
use common::together::{QUIET, guard, holds_quiet, register, wait_until_settled};
use common::{Cluster, Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};

/// The member at this node's address, as another node reports it.
fn member(cluster: &Cluster, shown_by: usize, node: usize) -> Option<Value> {
    let members = cluster.members(shown_by);
    members.into_iter().find(|member| member["addr"] == cluster.id(node))
}

/// Waits until every node that answers lists exactly these members.
#[track_caller]
fn wait_for_members(cluster: &Cluster, nodes: &[usize]) {
    let mut wanted: Vec<String> = nodes.iter().map(|node| cluster.id(*node).to_owned()).collect();
    wanted.sort();
    for node in nodes {
        wait_until(&format!("node {node} lists {wanted:?}"), PATIENCE, || {
            (cluster.member_addrs(*node) == wanted).then_some(())
        });
    }
}

/// Waits until the leader reaches the node, and this one has the whole log.
#[track_caller]
fn wait_until_caught_up(cluster: &Cluster, node: usize) {
    wait_until(&format!("node {node} has caught up"), PATIENCE, || {
        let leader = cluster.find_leader()?;
        let index = |of: usize| member(cluster, leader, of)?["log_index"].as_u64();
        let is_reached = common::cluster::is_reached_voter(&member(cluster, leader, node)?);
        (is_reached && index(node)? >= index(leader)?).then_some(())
    });
}

fn add(cluster: &mut Cluster, asked: usize, body: &str, node: usize) {
    let answer = cluster.node(asked).post("/v1/cluster/members", body);
    assert_eq!(answer.status, 200, "{}", answer.body);
    cluster.set_member(node, true);
}

/// A group that has had a failover, so that the record has some history.
fn with_history(group: &mut Group, cluster: &Cluster) -> String {
    let name = group.master.addr();
    group.master.kill9();
    let entry = cluster.wait_for_failover(&name);
    let new = entry["new_master"].as_str().expect("there is one").to_owned();
    group.master.restart();
    wait_until_settled(cluster, &name, &group.servers().collect::<Vec<_>>(), &new);
    new
}

/// The new node is given the others' addresses, and waits until they add it. It then has their
/// record, votes, and counts towards the majority when others die.
#[test]
fn an_added_node_catches_up_and_counts_towards_the_majority() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    let new = with_history(&mut group, &cluster);
    cluster.unset("-masters");
    let added = cluster.add_node();
    cluster.start(added);
    let id = cluster.id(added).to_owned();
    let asked = cluster.follower();
    assert_ne!(asked, added);
    // Under another name, it would not count its own vote when it leads.
    let alias = format!(r#"{{"addr":"{}"}}"#, id.replace("127.0.0.1", "localhost"));
    let answer = cluster.node(asked).post("/v1/cluster/members", &alias);
    assert!(answer.status == 409 && answer.body.contains(&id), "{}", answer.body);
    add(&mut cluster, asked, &format!(r#"{{"addr":"{id}"}}"#), added);
    wait_for_members(&cluster, &[0, 1, 2, added]);
    wait_until_caught_up(&cluster, added);
    cluster.wait_masters(&[&new], PATIENCE);
    cluster.wait_for_failover(&name);
    register_known(&cluster, added, &new);

    // Three of four are needed now, and the new one is one of them.
    let leader = cluster.leader_of_all();
    let victim = (0..3).find(|node| *node != leader).expect("there are several");
    cluster.kill9(victim);
    cluster.wait_until_guarded(&name, &group.addrs());
    group.server_mut(&new).kill9();
    let entry = cluster.wait_for_failovers(&name, 2);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()), "{entry:#}");
    cluster.wait_masters(&[&name], PATIENCE);
}

/// Only a majority runs, with few heartbeats, because all nodes share one machine.
#[test]
fn a_full_cluster_accepts_a_node_only_in_place_of_another() {
    let mut cluster = Cluster::plan(31)
        .set("-raft_heartbeat_ms=500")
        .set("-raft_election_min_ms=2000")
        .set("-raft_election_max_ms=4000");
    (0..16).for_each(|node| cluster.start(node));
    let added = cluster.add_node();
    cluster.set_for(added, &format!("-raft_cluster={}", cluster.id(0)));
    cluster.start(added);
    let asked = cluster.leader();
    let body = format!(r#"{{"addr":"{}"}}"#, cluster.id(added));
    let answer = cluster.node(asked).post("/v1/cluster/members", &body);
    assert!(answer.status == 409 && answer.body.contains("at most 31 nodes"), "{}", answer.body);

    let body = format!(r#"{{"addr":"{}","replaces":"{}"}}"#, cluster.id(added), cluster.id(30));
    add(&mut cluster, asked, &body, added);
    wait_until_caught_up(&cluster, added);
    assert_eq!((cluster.members(asked).len(), member(&cluster, asked, 30)), (31, None));
}

/// Registers a known master, which the leader confirms after checking the record.
fn register_known(cluster: &Cluster, node: usize, master: &str) {
    register(cluster, node, master);
    assert_eq!(cluster.masters(node), [master]);
}

/// A removed node does not lead, does not act, and refuses all changes. The others form a cluster
/// of two.
#[test]
fn a_node_that_is_removed_stops_acting() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let replica = group.replicas[0].addr();
    let mut cluster = guard(&group, &[]);
    // The hardest one to remove is the leader.
    let removed = cluster.leader_of_all();
    let rest: Vec<usize> = (0..3).filter(|node| *node != removed).collect();
    let path = format!("/v1/cluster/members/{}", cluster.id(removed));
    let answer = cluster.node(rest[0]).delete(&path);
    assert_eq!(answer.status, 200, "{}", answer.body);
    cluster.set_member(removed, false);
    wait_for_members(&cluster, &rest);
    wait_until("somebody else leads", PATIENCE, || {
        cluster.find_leader().filter(|leader| *leader != removed)
    });
    wait_until("the removed one does not lead", PATIENCE, || {
        (cluster.named_by(removed) != Some(removed)).then_some(())
    });
    let refused = cluster.node(removed).post("/master", "masters=127.0.0.1:1");
    assert_ne!(refused.status, 200, "{}", refused.body);

    group.master.kill9();
    let entry = wait_for_failover(cluster.node(rest[0]), &name);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &1.into()), "{entry:#}");
    assert_ne!(entry["leader"], cluster.id(removed), "{entry:#}");
    assert_eq!(entry["new_master"], replica, "{entry:#}");
    let health = cluster.node(removed).get("/v1/health");
    assert_eq!(health.status, 503, "{}", health.body);

    // Killing it and restarting it with its old data changes nothing.
    cluster.kill9(removed);
    cluster.start(removed);
    holds("it stays removed", || {
        cluster.named_by(removed) != Some(removed)
            && rest.iter().all(|node| cluster.masters(*node) == [replica.as_str()])
    });
    wait_for_members_of(&cluster, &rest);
}

fn wait_for_members_of(cluster: &Cluster, nodes: &[usize]) {
    wait_for_members(cluster, nodes);
    wait_until(&format!("one of {nodes:?} leads"), PATIENCE, || {
        nodes.iter().copied().find(|node| cluster.named_by(*node) == Some(*node))
    });
}

/// One request replaces a permanently dead node with a new one. The number of nodes that may fail
/// never drops.
#[test]
fn a_dead_node_is_replaced_by_a_new_one() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    let new = with_history(&mut group, &cluster);
    let dead = cluster.follower();
    cluster.kill9(dead);
    cluster.set_member(dead, false);
    cluster.unset("-masters");
    let heir = cluster.add_node();
    cluster.start(heir);
    let body = format!(r#"{{"addr":"{}","replaces":"{}"}}"#, cluster.id(heir), cluster.id(dead));
    let asked = cluster.leader();
    add(&mut cluster, asked, &body, heir);
    let nodes: Vec<usize> = (0..4).filter(|node| *node != dead).collect();
    wait_for_members(&cluster, &nodes);
    wait_until_caught_up(&cluster, heir);
    cluster.wait_masters(&[&new], PATIENCE);
    cluster.wait_for_failover(&name);

    // With the new node, the cluster tolerates one more failure.
    let leader = cluster.leader();
    cluster.kill9(leader);
    let next = cluster.leader_of_all();
    assert!(nodes.contains(&next) && next != leader);
    holds_quiet(&cluster, &name, &new, 1, 1);
}

/// Invalid changes are refused with a reason: adding a member twice, removing an unknown node, and
/// adding an address at which no node answers. Such a voter would be missing from every majority.
#[test]
fn changes_of_the_members_that_make_no_sense_are_refused() {
    let mut cluster = Cluster::plan(3);
    cluster.start_all();
    let leader = cluster.leader_of_all();
    let node = cluster.node(leader);
    let known = format!(r#"{{"addr":"{}"}}"#, cluster.id(leader));
    let answer = node.post("/v1/cluster/members", &known);
    assert!([200, 409].contains(&answer.status), "{}", answer.body);
    // Under another name it would take the place of a member without adding one.
    let others: Vec<&str> = (0..3).filter(|n| *n != leader).map(|n| cluster.id(n)).collect();
    let alias = others[0].replace("127.0.0.1", "localhost");
    let body = format!(r#"{{"addr":"{alias}","replaces":"{}"}}"#, others[1]);
    let answer = node.post("/v1/cluster/members", &body);
    assert!(answer.status == 409 && answer.body.contains("a member already"), "{}", answer.body);
    for body in ["", "{}", "[]", r#"{"addr":"nonsense"}"#, r#"{"addr":7}"#] {
        let answer = node.post("/v1/cluster/members", body);
        assert_eq!(answer.status, 400, "{body}: {}", answer.body);
        assert_eq!(answer.error_code(), Some("bad_request"), "{body}: {}", answer.body);
    }
    let answer = node.post("/v1/cluster/members", r#"{"addr":"0.0.0.0:1"}"#);
    assert!((400..500).contains(&answer.status), "{}", answer.body);
    let answer = node.delete("/v1/cluster/members/127.0.0.1:1");
    assert!((400..500).contains(&answer.status), "{}", answer.body);
    let nobody = common::ports::Port::take();
    let absent = format!(r#"{{"addr":"127.0.0.1:{}"}}"#, nobody.number());
    let answer = node.post("/v1/cluster/members", &absent);
    assert!(answer.status >= 400, "{}", answer.body);
    wait_until("only voters that answer are members", PATIENCE, || {
        let members = cluster.members(leader);
        let voters = members.iter().filter(|member| member["role"] != "learner");
        (voters.count() == 3).then_some(())
    });
    register(&cluster, leader, "127.0.0.1:1");
}

/// The node's disk was replaced, so it has lost its data. The others still have a majority and all
/// commits, and add it again under its old name.
#[test]
fn a_member_that_lost_its_data_rejoins() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    let new = with_history(&mut group, &cluster);
    let before = cluster.wait_for_failover(&name);
    for lost_by_the_leader in [false, true] {
        let leader = cluster.leader_of_all();
        let lost = if lost_by_the_leader { leader } else { cluster.follower() };
        cluster.kill9(lost);
        fs::remove_dir_all(cluster.data_dir(lost)).expect("the directory is ours");
        cluster.leader();
        cluster.start(lost);
        cluster.node(lost).wait_for_log("has lost its stored data", PATIENCE);
        wait_until_caught_up(&cluster, lost);
        wait_for_members(&cluster, &[0, 1, 2]);
        cluster.wait_masters(&[&new], PATIENCE);
        assert_eq!(cluster.wait_for_failover(&name), before, "the record is complete");
    }

    // The node counts again: it forms a majority with one other node.
    let leader = cluster.leader_of_all();
    cluster.kill9(leader);
    cluster.leader_of_all();
    holds_quiet(&cluster, &name, &new, 1, 1);
}

/// As when its volume was not mounted at one start. It answers, but the others know it under another id by now.
#[test]
fn a_member_that_gets_its_old_data_back_is_not_counted_and_says_what_to_do() {
    let mut cluster = Cluster::plan(3);
    cluster.start_all();
    cluster.leader_of_all();
    let lost = cluster.follower();
    let (dir, old) = (cluster.data_dir(lost), cluster.data_dir(lost).with_extension("old"));
    cluster.kill9(lost);
    fs::rename(&dir, &old).expect("the directory is ours");
    cluster.start(lost);
    cluster.node(lost).wait_for_log("has lost its stored data", PATIENCE);
    wait_until_caught_up(&cluster, lost);
    wait_for_members(&cluster, &[0, 1, 2]);

    cluster.kill9(lost);
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&old, &dir)).expect("the directory is ours");
    cluster.start(lost);
    cluster.node(lost).wait_for_log("stop it, empty that, and start it again", PATIENCE);
    let shown = member(&cluster, cluster.leader(), lost).expect("its address is that of a member");
    assert_eq!(shown["reachable"], false, "{shown}");

    cluster.kill9(lost);
    fs::remove_dir_all(&dir).expect("the directory is ours");
    cluster.start(lost);
    wait_until_caught_up(&cluster, lost);
}

/// The last line of the output, which says why the node exited. The earlier lines are its log.
fn last_line(ended: &Ended) -> String {
    assert_eq!(ended.code(), 1, "{}", ended.stderr);
    let line = ended.stderr.lines().rfind(|line| !line.trim().is_empty());
    line.unwrap_or_else(|| panic!("it said nothing")).to_owned()
}

/// Every file in the directory and its subdirectories.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory is ours").flatten();
    let paths = entries.map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Two nodes with one identity would be counted twice. The directory records its owner.
#[test]
fn the_data_directory_of_another_node_is_refused() {
    let mut cluster = Cluster::plan(3);
    cluster.start_all();
    for node in [0, 1] {
        cluster.stop(node);
    }
    let data = cluster.data_dir(1);
    cluster.set_for(0, &format!("-raft_data_dir={}", data.display()));
    let line = last_line(&cluster.run_to_end(0));
    for part in [cluster.id(0), cluster.id(1), &data.display().to_string()] {
        assert!(line.contains(part), "{part} in: {line}");
    }
    // The directory was not changed, so its owner starts normally.
    cluster.start(1);
    cluster.leader();
}

/// Two processes with one directory would both be the same node.
#[test]
fn a_data_directory_in_use_is_refused() {
    let mut cluster = Cluster::plan(2);
    cluster.start_all();
    let data = cluster.data_dir(1);
    cluster.stop(0);
    let raft_addr = format!("-raft_addr={}", cluster.id(0));
    let data_dir = format!("-raft_data_dir={}", data.display());
    let list = format!("-raft_cluster={}", cluster.addresses());
    let ended = Daemon::run(&["-addr=127.0.0.1:0", &raft_addr, &data_dir, &list], &[]);
    let line = last_line(&ended);
    assert!(line.contains(&data.display().to_string()), "{line}");
}

/// The node has lost an unknown part of its data. It prints an error that names the file, and does
/// not start. The others continue. After its directory is deleted, the node is added again.
#[test]
fn a_truncated_store_is_refused_with_its_name() {
    let group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    let broken = cluster.follower();
    cluster.kill9(broken);
    let data = cluster.data_dir(broken);
    let stores = files(&data);
    assert!(!stores.is_empty());
    for file in &stores {
        let opened = fs::OpenOptions::new().write(true).open(file).expect("the file is ours");
        let length = opened.metadata().expect("it is there").len();
        opened.set_len(length / 2).expect("the file is ours");
    }
    let line = last_line(&cluster.run_to_end(broken));
    let names_one = stores.iter().any(|file| line.contains(&file.display().to_string()));
    assert!(names_one || line.contains(&data.display().to_string()), "{line}");
    assert!(!line.contains("panicked"), "{line}");
    cluster.wait_masters(&[&name], PATIENCE);

    fs::remove_dir_all(&data).expect("the directory is ours");
    cluster.start(broken);
    wait_until_caught_up(&cluster, broken);
    cluster.wait_masters(&[&name], PATIENCE);
}

/// A node that cannot write to its disk cannot confirm anything.
#[test]
fn a_directory_that_cannot_be_written_is_refused() {
    let dir = common::temporary_dir();
    let mode = |path: &Path, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
    };
    // An unprivileged user must be able to read the program, wherever it was built.
    let program = dir.path().join("redis-failover");
    fs::copy(Daemon::binary(), &program).expect("there is room for it");
    let data = dir.path().join("data");
    fs::create_dir(&data).expect("the directory is ours");
    for (path, bits) in [(dir.path(), 0o755), (&program, 0o755), (&data, 0o555)] {
        mode(path, bits);
    }
    let port = common::ports::Port::take();
    let raft_addr = format!("-raft_addr=127.0.0.1:{}", port.number());
    let data_dir = format!("-raft_data_dir={}", data.display());
    let list = format!("-raft_cluster=127.0.0.1:{}", port.number());
    let args = [&*raft_addr, &*data_dir, &*list, "-addr=127.0.0.1:0"];
    let launch = Launch { binary: &program, as_nobody: true, ..Launch::of(&args) };
    let line = last_line(&Daemon::run_to_end(&launch));
    assert!(line.contains(&data.display().to_string()), "{line}");
    assert!(line.to_lowercase().contains("permission denied"), "{line}");
}

/// A node with a full disk cannot confirm entries, so it reports that and stops taking part. The
/// others are a majority. When it has space again, it continues with its data or as an empty
/// member.
#[test]
fn a_node_with_a_full_disk_reports_it_and_the_others_continue() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let replica = group.replicas[0].addr();
    let mut cluster = guard(&group, &[]);
    let full = cluster.follower();
    cluster.stop(full);
    if cluster.set_disk(full, 8).is_none() {
        return;
    }
    cluster.leader();
    cluster.start(full);
    wait_until_caught_up(&cluster, full);
    cluster.leader_of_all();
    // Fill the rest of the disk. The store keeps only the space that it has already allocated.
    let mut hog = fs::File::create(cluster.inside(full).join("hog")).expect("there is room");
    while hog.write_all(&[1; 4096]).is_ok() {}
    let others: Vec<usize> = (0..3).filter(|node| *node != full).collect();
    // Add and remove lists of masters, so that the store needs more space than it has.
    let strangers: Vec<String> = (1..50).map(|number| format!("127.0.0.1:{number}")).collect();
    let body = format!("masters={}", strangers.join(","));
    let log = wait_until("it runs out of room, and says so", PATIENCE * 9, || {
        for method in ["POST", "DELETE"] {
            cluster.node(others[0]).request(method, "/master", &body);
        }
        let log = cluster.log(full);
        log.to_lowercase().contains("no space left").then_some(log)
    });
    assert!(!log.contains("panicked"), "{log}");
    wait_until("two of three go on", PATIENCE, || {
        let answer = cluster.node(others[0]).request("DELETE", "/master", &body);
        (answer.status == 200).then_some(())
    });
    group.master.kill9();
    for node in &others {
        wait_until("the others replace the master", PATIENCE, || {
            cluster.masters(*node).contains(&replica).then_some(())
        });
    }
    drop(hog);
    assert_eq!(cluster.wait_for_end(full).code(), Some(1), "its supervisor sees the failure");
    // Its disk disappeared with its process, so it starts on a new one.
    cluster.start(full);
    wait_until_caught_up(&cluster, full);
    wait_until("it knows what happened", PATIENCE, || {
        cluster.masters(full).contains(&replica).then_some(())
    });
}

/// The majority is lost permanently, and the remaining node has the record. When it is configured
/// to be alone, it keeps the record, logs the members that it removed, and guards by itself. The
/// setting may stay, because a list that equals the membership changes nothing.
#[test]
fn with_raft_cluster_state_new_a_survivor_goes_on_alone() {
    let mut group = Group::start(ServerKind::Redis, 1);
    let name = group.master.addr();
    let mut cluster = guard(&group, &[]);
    let master = with_history(&mut group, &cluster);
    let before = cluster.wait_for_failover(&name);
    for node in 0..3 {
        cluster.kill9(node);
    }
    for lost in [1, 2] {
        cluster.set_member(lost, false);
    }
    cluster.unset("-masters");
    cluster.set_for(0, "-raft_cluster_state=new");
    cluster.start(0);
    assert_eq!(cluster.leader(), 0);
    for lost in [1, 2] {
        assert!(cluster.log(0).contains(cluster.id(lost)), "it says whom it cuts off");
    }
    cluster.wait_masters(&[&master], PATIENCE);
    assert_eq!(cluster.wait_for_failover(&name), before);
    assert_eq!(cluster.member_addrs(0), [cluster.id(0)]);

    // Again, with the same setting: an ordinary start.
    cluster.kill9(0);
    cluster.start(0);
    assert_eq!(cluster.leader(), 0);
    assert_eq!(cluster.member_addrs(0), [cluster.id(0)]);
    cluster.wait_until_guarded(&name, &group.addrs());
    group.server_mut(&master).kill9();
    let entry = cluster.wait_for_failovers(&name, 2);
    assert_eq!((&entry["outcome"], &entry["epoch"]), (&"done".into(), &2.into()), "{entry:#}");
    cluster.wait_masters(&[&name], PATIENCE);

    // A removed node must not return with its old state, because it is no longer a member.
    cluster.start(1);
    common::scenario::holds_for(QUIET, "the cut off one leads nobody", || {
        // A node that answers late counts as reporting no leader.
        cluster.named_by(1) != Some(1) && cluster.named_by(0).is_none_or(|leader| leader == 0)
    });
}

/// `raft_cluster_state=new` with two survivors of three. The list names both, and they form a cluster of two.
#[test]
fn two_survivors_form_a_new_cluster_and_keep_the_registered_masters() {
    let server = Server::start(ServerKind::Redis, &Options::new());
    let mut cluster = Cluster::plan(3);
    cluster.start_all();
    register(&cluster, 2, &server.addr());
    cluster.wait_masters(&[&server.addr()], PATIENCE);
    for node in 0..3 {
        cluster.kill9(node);
    }
    cluster.set_member(2, false);
    cluster.set_for_all("-raft_cluster_state=new");
    cluster.start(0);
    cluster.start(1);
    cluster.leader_of_all();
    cluster.wait_masters(&[&server.addr()], PATIENCE);
    wait_for_members(&cluster, &[0, 1]);
}
