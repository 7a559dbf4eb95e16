//! Real servers that have one of the group's addresses, but are otherwise unrelated to it.

use crate::common;

use std::time::Duration;

use common::daemon::Launch;
use common::netns::{Host, Network};
use common::scenario::{
    guard, guard_by_file, holds_for, on_each_kind, switch_over, wait_for_failover,
    wait_until_guarded,
};
use common::{Daemon, Group, Options, PATIENCE, Server, ServerKind, wait_until};
use serde_json::json;

/// Longer than the delay of an uncertain repair, and than a full sync.
const LONG: Duration = Duration::from_secs(5);

#[test]
fn another_teams_replica_at_the_address_of_a_dead_one_keeps_its_data() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 2);
        let theirs = Server::start(kind, &Options::new());
        theirs.cmd(&["SET", "whose", "theirs"]);
        let name = group.master.addr();
        let daemon = guard(&group, &["-check_interval=100"]);
        group.replicas[0].kill9();
        group.replicas[0].restart_as_replica_of(&theirs);
        group.replicas[0].wait_for_link(&theirs);
        daemon.wait_for(&name, PATIENCE, |view| {
            let why = view["diagnosis"]["not_acting_because"].as_str();
            why.is_some_and(|why| why.contains("may be a different server"))
        });
        group.master.kill9();
        let failover = wait_for_failover(&daemon, &name);
        assert_eq!(failover["new_master"], group.replicas[1].addr());
        holds_for(LONG, "it has its master and its data", || {
            let link = group.replicas[0].master_link();
            let data = group.replicas[0].cmd(&["GET", "whose"]);
            link == Some((theirs.addr(), true)) && data.contains("theirs")
        });
    });
}

#[test]
fn another_teams_replica_at_an_old_masters_address_keeps_its_data_when_it_is_promoted() {
    on_each_kind(|kind| {
        let mut group = Group::start(kind, 1);
        let theirs = Server::start(kind, &Options::new());
        theirs.cmd(&["SET", "whose", "theirs"]);
        let name = group.master.addr();
        let daemon = guard(&group, &["-check_interval=100"]);
        group.master.kill9();
        wait_for_failover(&daemon, &name);
        let stranger = &mut group.master;
        stranger.restart_as_replica_of(&theirs);
        stranger.wait_for_link(&theirs);
        let wait_until_told = |words: &str| {
            daemon.wait_for(&name, PATIENCE, |view| {
                let why = view["diagnosis"]["not_acting_because"].as_str();
                why.is_some_and(|why| why.contains(&format!("{words} {}", theirs.addr())))
            });
        };
        wait_until_told("follows");
        stranger.promote_by_hand();
        wait_until_told("has replicated with");
        assert_eq!(stranger.role(), "master");
        assert!(stranger.cmd(&["GET", "whose"]).contains("theirs"));
    });
}

const PORT: u16 = 6379;

/// Two groups take their addresses from one pool, as containers do.
#[test]
fn a_replica_at_the_address_of_another_groups_old_master_replaces_its_own_master() {
    let cases =
        [(ServerKind::Redis, false), (ServerKind::Redis, true), (ServerKind::Ledisdb, false)];
    for (kind, has_passwords) in cases {
        let Some(network) = Network::start(3) else { return };
        let names = ["a", "b"];
        let start = |group: usize, host: usize, master: Option<&Server>| {
            let options = Options::new().on(network.host(host)).at(PORT);
            let with_password = options.clone().requirepass(names[group]).masterauth(names[group]);
            let options = if has_passwords { with_password } else { options };
            let options = match (master, kind == ServerKind::Ledisdb) {
                (None, _) => options,
                (Some(master), true) => options.arg(&format!("-slaveof={}", master.addr())),
                (Some(master), false) => {
                    options.set("replicaof", &format!("{} {PORT}", master.ip()))
                }
            };
            Server::start(kind, &options)
        };
        let mut masters = [0, 1].map(|group| (start(group, group, None), group));
        let mut config = "check_interval = 100\n".to_owned();
        for (name, (master, _)) in names.iter().zip(&masters) {
            master.cmd(&["SET", "whose", name]);
            let login =
                master.password().map(|it| format!("redis_password = '{it}'")).unwrap_or_default();
            config = format!(
                "{config}[[group]]\nname = '{name}'\nmaster = '{}'\n{login}\n",
                master.addr()
            );
        }
        let daemon = guard_by_file(&config);

        let mut free = 2;
        for group in [0, 1, 0, 1] {
            let (name, replica) = (names[group], start(group, free, Some(&masters[group].0)));
            wait_until("it has the data", PATIENCE, || {
                (replica.cmd(&["GET", "whose"]) == name).then_some(())
            });
            daemon.wait_for(name, PATIENCE, |view| view["successor"] == replica.addr());
            masters[group].0.kill9();
            daemon.wait_for(name, PATIENCE, |view| view["master"] == replica.addr());
            assert_eq!([replica.role(), replica.cmd(&["GET", "whose"])], ["master", name]);
            (_, free) = std::mem::replace(&mut masters[group], (replica, free));
        }
    }
}

fn guard_on(host: &Host, master: &str) -> Daemon {
    guard_with(host, master, &[])
}

fn guard_with(host: &Host, master: &str, more: &[&str]) -> Daemon {
    let (masters, addr) = (format!("-masters={master}"), format!("-addr={}:0", host.ip()));
    let args = [&[&*masters, &addr, "-check_interval=100", "-crash_down_time=0"], more].concat();
    Daemon::try_start(&Launch { host: Some(host), ..Launch::of(&args) }).expect("it starts")
}

/// In many containers `localhost` is such a name.
#[test]
fn a_crash_is_noticed_although_the_name_also_has_an_address_that_cannot_be_used() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let no_ipv6 = "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6";
    here.command("sh").args(["-c", no_ipv6]).status().expect("there is a shell");
    here.give_name("db", &["::1", &first.ip()]);
    let on = |host| Options::new().on(host).at(PORT);
    let mut group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    let name = format!("db:{PORT}");
    let daemon = guard_on(here, &name);
    daemon.wait_for(&name, PATIENCE, |view| view["successor"].is_string());
    group.master.kill9();
    assert_eq!(wait_for_failover(&daemon, &name)["cause"], "MasterCrashed");

    // This node has never reached the server.
    guard_on(here, &name).wait_for(&name, PATIENCE, |view| view["instances"][0]["state"] == "down");
}

#[test]
fn the_doctor_reports_a_name_of_two_servers_but_not_a_server_with_two_addresses() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT).set("bind", "0.0.0.0");
    let _group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    let name = format!("db:{PORT}");
    for (also, expected) in [(second.ip(), 1), (network.float_to(first), 0)] {
        here.give_name("db", &[&first.ip(), &also]);
        let daemon = guard_on(here, &name);
        daemon.wait_for(&name, PATIENCE, |view| view["successor"].is_string());
        let report = daemon.get(&format!("/v1/groups/{name}/doctor")).json.to_string();
        assert_eq!(report.matches("shared_name").count(), expected, "{report}");
    }
}

/// Scripts that are notified of a new master often point a host name at it.
#[test]
fn an_old_master_whose_name_was_moved_to_the_new_one_is_brought_back() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT);
    let mut group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    here.let_name_mean("db", first);
    let name = format!("db:{PORT}");
    let daemon = guard_on(here, &name);
    let in_step = |master: String| {
        daemon.wait_for(&name, PATIENCE, |view| {
            view["master"] == *master
                && view["diagnosis"]["name"] == "Healthy"
                && view["instances"].as_array().is_some_and(|instances| instances.len() == 2)
        });
    };
    in_step(name.clone());
    group.master.kill9();
    daemon.wait_for_master(&group.replicas[0].addr(), PATIENCE);
    here.let_name_mean("db", second);
    daemon.wait_for(&name, PATIENCE, |view| {
        common::daemon::instance(view, &group.master.addr()).is_some()
    });
    group.master.restart();
    in_step(group.replicas[0].addr());
    group.master.wait_for_link(&group.replicas[0]);

    // The same once more, the other way round.
    group.replicas[0].kill9();
    daemon.wait_for_master(&group.master.addr(), PATIENCE);
    here.let_name_mean("db", first);
    group.replicas[0].restart();
    in_step(group.master.addr());
    group.replicas[0].wait_for_link(&group.master);
}

/// Otherwise the next change of master would tell a server to follow a name that leads to itself.
#[test]
fn a_name_that_is_moved_after_a_switchover_is_noticed_although_the_old_master_still_answers() {
    let Some(network) = Network::start(2) else { return };
    let [here, second] = [0, 1].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT).set("bind", "0.0.0.0");
    let group = Group::start_each(ServerKind::Redis, &on(here), &[on(second)]);
    // A name is no longer checked once it has led to one process at two addresses, as after five minutes at one.
    here.give_name("db", &["127.0.0.1"]);
    let name = format!("db:{PORT}");
    let daemon = guard_on(here, &name);
    daemon.wait_for(&name, PATIENCE, |view| view["successor"].is_string());
    here.let_name_mean("db", here);
    let connection = format!("laddr={} ", group.master.addr());
    wait_until("the node uses the second address", PATIENCE, || {
        let clients = group.master.cmd(&["CLIENT", "LIST"]);
        clients
            .lines()
            .any(|one| one.contains(&connection) && one.contains("name=redis-failover"))
            .then_some(())
    });

    let mut servers = [(&group.master, here), (&group.replicas[0], second)];
    for _ in 0..3 {
        let [(old, _), (new, host)] = servers;
        daemon.wait_for(&name, PATIENCE, |view| view["successor"] == new.addr());
        assert_eq!(daemon.post(&format!("/v1/groups/{name}/switchover"), "{}").error_code(), None);
        here.let_name_mean("db", host);
        old.wait_for_link(new);
        servers.reverse();
    }
}

/// The replica's own name does not resolve yet, so the node never reads it beside the master. Replacing it when it hangs would
/// leave two masters.
#[test]
fn a_master_whose_name_is_moved_to_a_new_replica_stays_the_only_master() {
    let Some(network) = Network::start(4) else { return };
    let [here, first, second, third] = [0, 1, 2, 3].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT);
    let group = Group::start_each(ServerKind::Redis, &on(first), &[on(second)]);
    let (name, own_name) = (format!("db:{PORT}"), format!("replica:{PORT}"));
    for _ in 0..3 {
        here.let_name_mean("db", first);
        let daemon = guard_on(here, &name);
        wait_until_guarded(&daemon, &name, &[group.replicas[0].addr()]);
        let mut replica =
            Server::start(ServerKind::Redis, &on(third).set("replica-announce-ip", "replica"));
        replica.replica_of(&group.master);
        replica.wait_for_link(&group.master);
        here.let_name_mean("db", third);
        daemon.wait_for_master(&group.master.addr(), PATIENCE);

        here.give_names(&[("db", &third.ip()), ("replica", &third.ip())]);
        let wait_until_replica_is = |state: &str| {
            daemon.wait_for(&name, PATIENCE, |view| {
                common::daemon::instance(view, &own_name).is_some_and(|one| one["state"] == state)
            })
        };
        wait_until_replica_is("up");
        replica.stop();
        let view = wait_until_replica_is("down");
        assert_eq!((&view["master"], &view["epoch"]), (&json!(group.master.addr()), &json!(0)));
    }
}

/// A script moves such an address after the failover; keepalived may be faster.
#[test]
fn an_old_master_that_was_registered_by_a_virtual_address_is_brought_back() {
    let kinds = [ServerKind::Redis, ServerKind::Ledisdb];
    for (kind, moves_first) in kinds.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let Some(network) = Network::start(3) else { return };
        let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
        let on = |host| Options::new().on(host).at(PORT).set("bind", "0.0.0.0");
        let mut group = Group::start_each(kind, &on(first), &[on(second)]);
        let name = format!("{}:{PORT}", network.float_to(first));
        let daemon = guard_on(here, &name);
        let mut servers = [(&mut group.master, first), (&mut group.replicas[0], second)];
        for _ in 0..3 {
            let [(old, _), (new, host)] = &mut servers;
            daemon.wait_for(&name, PATIENCE, |view| view["successor"] == new.addr());
            // The next answer of the master confirms the address by which the replica follows it.
            old.cmd(&["INCR", "rounds"]);
            let offset = old.offset();
            daemon.wait_for(&name, PATIENCE, |view| {
                view["instances"][0]["offset"].as_i64() >= Some(offset)
            });
            if moves_first {
                network.float_to(host);
            }
            old.kill9();
            daemon.wait_for_master(&new.addr(), PATIENCE);
            network.float_to(host);
            // LedisDB can be followed after a full copy only when it has been written to.
            new.cmd(&["INCR", "rounds"]);
            old.restart();
            old.wait_for_link(new);
            servers.reverse();
        }
    }
}

/// The group is registered by one address of its master, and the next master lists that server by the other.
#[test]
fn a_ledisdb_server_with_two_addresses_keeps_its_data_as_the_master() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let on = |host| Options::new().on(host).at(PORT).set("bind", "0.0.0.0");
    let group = Group::start_each(ServerKind::Ledisdb, &on(first), &[on(second)]);
    let name = format!("{}:{PORT}", network.float_to(first));
    let daemon = guard_on(here, &name);
    let mut servers = [&group.master, &group.replicas[0]];
    for round in 1..=6 {
        let [old, new] = servers;
        assert_eq!(old.cmd(&["INCR", "rounds"]), round.to_string());
        daemon.wait_for(&name, PATIENCE, |view| {
            view["successor"] == new.addr() && view["instances"].as_array().map(Vec::len) == Some(2)
        });
        switch_over(&daemon, &name, "{}");
        old.wait_for_link(new);
        servers.reverse();
    }
}

#[test]
fn a_named_replica_is_followed_from_host_to_host() {
    let Some(network) = Network::start(5) else { return };
    let (here, hosts) = network.hosts().split_first().expect("five hosts");
    let start = |host| Server::start(ServerKind::Redis, &Options::new().on(host).at(PORT));
    let (master, name) = (start(here), format!("replica:{PORT}"));
    here.give_names(&[]);
    let daemon = guard_on(here, "");
    let group = json!({ "master": master.addr(), "replicas": [name] });
    assert_eq!(daemon.put("/v1/groups/g", &group.to_string()).error_code(), None);
    for host in hosts {
        let replica = start(host);
        replica.replica_of(&master);
        // The master lists the address before the name leads there.
        wait_until_guarded(&daemon, "g", &[replica.addr()]);
        here.let_name_mean("replica", host);
        daemon.wait_for("g", PATIENCE, |view| {
            let is_up = common::daemon::instance(view, &name).is_some_and(|it| it["state"] == "up");
            is_up && view["instances"].as_array().is_some_and(|all| all.len() == 2)
        });
    }
}

#[test]
fn a_server_that_announces_another_known_name_is_not_taken_for_the_instance() {
    swap_addresses(&Options::new(), [None, None]);
}

/// A host that held a node and two servers is drained, and the replica gets the address of the master.
#[test]
fn a_restarted_node_does_not_take_a_replica_for_the_master_whose_address_it_has() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    let on = |host, name| Options::new().on(host).at(PORT).set("replica-announce-ip", name);
    let master = Server::start(ServerKind::Redis, &on(first, "a"));
    let following = |host| on(host, "b").set("replicaof", &format!("{} {PORT}", first.ip()));
    let replica = Server::start(ServerKind::Redis, &following(second));
    here.give_names(&[("a", &first.ip()), ("b", &second.ip())]);
    let (name, dir) = (format!("a:{PORT}"), tempfile::tempdir().expect("a directory"));
    let store = format!("-raft_data_dir={}", dir.path().display());
    let start = || guard_with(here, &name, &["-raft_addr=127.0.0.1:12000", &store]);
    let mut daemon = start();
    daemon.wait_for(&name, PATIENCE, |view| view["successor"].is_string());
    // After a crash in the moment of a commit, the node would probe before it knows the replica again.
    daemon.stop();
    drop((master, replica));
    let replica = Server::start(ServerKind::Redis, &following(first));
    for _ in 0..3 {
        let daemon = start();
        daemon.wait_for_log(&format!("where b:{PORT} runs now"), PATIENCE);
        daemon
            .wait_for(&name, PATIENCE, |view| view["diagnosis"]["name"] == "WholeGroupUnreachable");
        assert_ne!(replica.role(), "master");
    }
}

#[test]
fn a_node_leaves_a_server_that_it_found_at_the_outdated_address_of_a_name() {
    swap_addresses(
        &Options::new().user("default", "on nopass ~* &* +@all -config"),
        [Some(2), Some(1)],
    );
}

/// Two replicas in containers swap their addresses. Their names lag behind, and one is missing for a while. `meanwhile` has the
/// priorities that the node reads while both names are outdated.
fn swap_addresses(options: &Options, meanwhile: [Option<u64>; 2]) {
    let Some(network) = Network::start(4) else { return };
    let here = network.host(0);
    let on = |host| options.clone().on(host).at(PORT);
    let master = Server::start(ServerKind::Redis, &on(network.host(1)));
    let start = |hosts: [_; 2]| {
        [("b", "1", hosts[0]), ("c", "2", hosts[1])].map(|(name, priority, host)| {
            let options =
                on(host).set("replica-announce-ip", name).set("replica-priority", priority);
            let replica = Server::start(
                ServerKind::Redis,
                &options.set("replicaof", &format!("{} {PORT}", master.ip())),
            );
            replica.wait_for_link(&master);
            replica
        })
    };
    let mut hosts = [network.host(2), network.host(3)];
    let mut replicas = start(hosts);
    here.give_names(&[("b", &hosts[0].ip()), ("c", &hosts[1].ip())]);
    let daemon = guard_on(here, &master.addr());
    // The priority tells which server the node reads under each name.
    let reads = |priorities: [Option<u64>; 2]| {
        daemon.wait_for(&master.addr(), PATIENCE, |view| {
            let read = ["b", "c"].map(|name| {
                let instance = common::daemon::instance(view, &format!("{name}:{PORT}"))?;
                Some(instance["priority"].as_u64().filter(|_| instance["state"] == "up"))
            });
            read == priorities.map(Some) && view["instances"][3].is_null()
        });
    };
    reads([Some(1), Some(2)]);
    for round in 1..=3 {
        drop(replicas);
        hosts.reverse();
        replicas = start(hosts);
        if meanwhile == [None, None] {
            wait_until("both servers are recognised", PATIENCE, || {
                (daemon.log().matches("runs now").count() == 2 * round).then_some(())
            });
        }
        reads(meanwhile);
        here.let_name_mean("b", hosts[0]);
        reads([Some(1), None]);
        here.give_names(&[("b", &hosts[0].ip()), ("c", &hosts[1].ip())]);
        reads([Some(1), Some(2)]);
    }
}

#[test]
fn a_replica_that_found_another_master_under_an_outdated_name_is_brought_back() {
    let Some(network) = Network::start(3) else { return };
    let [here, first, second] = [0, 1, 2].map(|at| network.host(at));
    here.let_name_mean("db", first);
    let [replica, master, stranger] = [here, first, second]
        .map(|host| Server::start(ServerKind::Redis, &Options::new().on(host).at(PORT)));
    master.cmd(&["SET", "whose", "ours"]);
    stranger.cmd(&["SET", "whose", "theirs"]);
    replica.cmd(&["REPLICAOF", "db", &PORT.to_string()]);
    first.let_name_mean("db", first);
    let name = format!("db:{PORT}");
    let daemon = guard_on(first, &name);
    let holds = |whose: &str| {
        wait_until(whose, PATIENCE, || {
            replica.try_cmd(&["GET", "whose"]).ok().filter(|value| value.contains(whose))
        })
    };
    for _ in 0..3 {
        daemon.wait_for(&name, PATIENCE, |view| view["diagnosis"]["name"] == "Healthy");
        here.let_name_mean("db", second);
        replica.cmd(&["CLIENT", "KILL", "TYPE", "master"]);
        holds("theirs");
        here.let_name_mean("db", first);
        holds("ours");
    }
    assert!(daemon.log().contains("on its host that name has led to another server"));
}

/// Only one round, because the repair waits a minute for the link.
#[test]
fn replicas_whose_name_of_the_master_leads_nowhere_get_its_address() {
    let Some(network) = Network::start(4) else { return };
    let [here, first, second, third] = [0, 1, 2, 3].map(|at| network.host(at));
    let start = |host| Server::start(ServerKind::Redis, &Options::new().on(host).at(PORT));
    let master = start(first);
    let replicas = [second, third].map(|host| {
        host.let_name_mean("db", first);
        let replica = start(host);
        replica.cmd(&["REPLICAOF", "db", &PORT.to_string()]);
        // Without a first copy nothing shows that it belongs to the group, and it is left alone.
        wait_until("it has a link", PATIENCE, || replica.master_link().filter(|(_, up)| *up));
        replica
    });
    let (daemon, name) = (guard_on(here, &master.addr()), master.addr());
    daemon.wait_until_healthy(&name, &[name.clone(), replicas[0].addr(), replicas[1].addr()]);
    for host in [second, third] {
        host.let_name_mean("db", here);
    }
    master.cmd(&["CLIENT", "KILL", "TYPE", "replica"]);
    // Changes that have nothing to do with the link must not restart the wait.
    let mut priorities = ["50", "100"].into_iter().cycle();
    // On a busy machine a late answer may restart it, and rightly so.
    wait_until("both follow the address", Duration::from_secs(240), || {
        let priority = priorities.next()?;
        for server in replicas.iter().chain([&master]) {
            // The repair disconnects the clients.
            let _ = server.try_cmd(&["CONFIG", "SET", "replica-priority", priority]);
        }
        replicas.iter().all(|it| it.master_link() == Some((name.clone(), true))).then_some(())
    });
    daemon.wait_for_log(&format!("does not reach {name} as db:{PORT}"), PATIENCE);
}

#[test]
fn a_group_that_is_added_again_is_not_looked_for_at_its_old_address() {
    let Some(network) = Network::start(3) else { return };
    let here = network.host(0);
    let servers = [1, 2]
        .map(|at| Server::start(ServerKind::Redis, &Options::new().on(network.host(at)).at(PORT)));
    here.give_name("db", &[&servers[1].ip()]);
    let name = format!("db:{PORT}");
    let daemon = guard_on(here, &name);
    let first_run_id = || {
        let view =
            daemon.wait_for(&name, PATIENCE, |view| view["instances"][0]["run_id"].is_string());
        view["instances"][0]["run_id"].clone()
    };
    first_run_id();
    let path = format!("/master?masters={name}");
    for server in servers.iter().cycle().take(3) {
        assert_eq!(daemon.delete(&path).status, 200);
        here.give_name("db", &[&server.ip()]);
        assert_eq!(daemon.post(&path, "").status, 200);
        assert_eq!(first_run_id(), *server.info("server")["run_id"]);
    }
}
