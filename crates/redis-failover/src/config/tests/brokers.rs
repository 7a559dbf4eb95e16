//! The settings of a cluster.

use super::*;

/// The minimum settings of the broker `raft`.
const RAFT: [&str; 2] = ["-raft_addr=127.0.0.1:12000", "-raft_data_dir=./var0"];

fn with_raft(more: &[&str]) -> Config {
    flags(&[&RAFT[..], more].concat())
}

fn with_raft_error(more: &[&str]) -> String {
    flags_error(&[&RAFT[..], more].concat())
}

#[test]
fn the_broker_is_inferred_and_never_falls_back_to_a_single_node() {
    for (args, kind) in [
        (&["-zk_addr=a:1", "-raft_addr="][..], BrokerKind::Zk),
        (&["-etcd_addr=http://a:1"], BrokerKind::Etcd),
        (&["-etcd_addr=a:1", "-node_addr=a:1"], BrokerKind::Etcd),
        (&["-zk_addr=a:1", "-raft_addr=b:1", "-broker=zk"], BrokerKind::Zk),
    ] {
        assert_eq!(flags(args).broker, kind, "{args:?}");
    }
    for (args, place, what) in [
        (&["-broker=zk"][..], "flag -broker: ", "the broker \"zk\" needs zk_addr"),
        (&["-broker=etcd"], "flag -broker: ", "the broker \"etcd\" needs etcd_addr"),
        (&["-etcd_addr=https://a:1,b:2"], "flag -etcd_addr: ", "before every address"),
        (&["-zk_addr=a", "-zk_path=b"], "flag -zk_path: ", "must begin with /"),
        (&["-zk_addr=a", "-addr="], "", "give it a node_addr"),
    ] {
        let error = flags_error(args);
        assert!(error.starts_with(place) && error.contains(what), "{args:?}: {error}");
    }
    let error = flags_error(&["-raft_addr=a:1", "-zk_addr=b:1"]);
    assert!(error.starts_with("flag -zk_addr: raft_addr and zk_addr are both given"), "{error}");
    let error = flags_error(&["-etcd_addr=a:1", "-zk_addr=b:1"]);
    assert!(error.starts_with("flag -etcd_addr: zk_addr and etcd_addr are both"), "{error}");
    let error =
        parse(&[], &[("REDIS_FAILOVER_ETCD_LEASE_TTL_MS", "5"), ("REDIS_FAILOVER_ETCD_ADDR", "a")]);
    let error = error.expect_err("too short").to_string();
    assert!(error.contains("REDIS_FAILOVER_ETCD_LEASE_TTL_MS: etcd_lease_ttl_ms is 5"), "{error}");
    let error = flags_error(&["-broker=consul"]);
    assert!(error.starts_with("flag -broker: \"consul\" is unknown"), "{error}");

    for more in [&[][..], &["-broker="], &["-broker=raft"], &["-broker=raft", "-zk_addr=b:1"]] {
        assert_eq!(with_raft(more).broker, BrokerKind::Raft, "{more:?}");
    }
    let config = flags(&["-node_addr=127.0.0.1:12000", RAFT[1]]);
    assert_eq!(config.broker, BrokerKind::Raft);

    let both = ["-raft_addr=a:1", "-zk_addr=b:1", "-broker=none"];
    assert_eq!(flags(&both).broker, BrokerKind::None);
    let empty = file_ok("broker = ''\n[raft]\naddr = ''\n[zk]\naddr = []\n");
    assert_eq!(empty.broker, BrokerKind::None);

    let config = Config { broker: BrokerKind::Zk, ..Config::default() };
    let error = config.validate().expect_err("incomplete").to_string();
    assert!(error.starts_with("the broker \"zk\" needs zk_addr"), "{error}");
    let config = Config { broker: BrokerKind::Raft, ..Config::default() };
    let error = config.validate().expect_err("incomplete").to_string();
    assert!(error.starts_with("the broker \"raft\" needs raft_addr"), "{error}");
}

#[test]
fn the_shipped_file_does_not_keep_a_node_out_of_its_cluster() {
    assert_eq!(with_raft(&["-config", SHIPPED]).broker, BrokerKind::Raft);
}

#[test]
fn a_single_node_warns_of_settings_for_a_cluster() {
    for (args, key) in [
        (&["-raft_cluster=a:1,b:1,c:1"][..], Some("raft_cluster")),
        (&["-broker=none", "-zk_addr=a"], Some("zk_addr")),
        (&["-broker=none", "-etcd_addr=a"], Some("etcd_addr")),
        (&["-etcd_addr=a"], None),
        (&["-config", SHIPPED], None),
    ] {
        let warning = flags(args).warnings().pop();
        assert_eq!(warning.as_deref().and_then(|text| text.split(' ').next()), key, "{args:?}");
    }
}

#[test]
fn a_name_that_changes_at_each_start_is_warned_of() {
    let changing = ["-etcd_addr=http://a", "-addr=127.0.0.1:0"];
    assert!(flags(&changing).warnings().concat().contains("set node_addr"));
    assert_eq!(flags(&[&changing[..], &["-node_addr=127.0.0.1:1"]].concat()).warnings(), [""; 0]);
}

#[test]
fn a_node_that_is_named_after_the_ip_address_of_a_host_name_is_warned_of() {
    for (addr, is_warned) in [("node-a:1", true), ("10.0.0.1:1", false), (":1", false)] {
        let warnings = flags(&[&format!("-addr={addr}"), "-etcd_addr=etcd"]).warnings().concat();
        assert_eq!(warnings.contains("gets another IP address"), is_warned, "{addr}");
    }
}

#[test]
fn an_invalid_port_is_warned_of() {
    let invalid =
        |what: &str| [format!("{what} has an invalid port: write a number from 1 to 65535")];
    for port in ["218100", "0", "2l81", ""] {
        let zk = flags(&[&format!("-zk_addr=a,b:{port},c:1,fd00::1,[::1],[::1]:1")]);
        assert_eq!(zk.warnings(), invalid("address 2 of zk_addr"), "{port}");
        let etcd = flags(&[&format!("-etcd_addr=http://a:{port}/,http://b")]);
        assert_eq!(etcd.warnings(), invalid("address 1 of etcd_addr"), "{port}");
        let webhook = file_ok(&format!("[[webhook]]\nurl = 'http://pager:{port}/T0KEN'"));
        assert_eq!(webhook.warnings(), invalid("the url of the webhook \"pager\""), "{port}");
    }
}

#[test]
fn the_originals_three_node_commands_are_understood() {
    for n in 0..3 {
        let config = flags(&[
            &format!("-addr=127.0.0.1:1100{n}"),
            &format!("-raft_addr=127.0.0.1:1200{n}"),
            &format!("-raft_data_dir=./var{n}"),
            "-raft_cluster=127.0.0.1:12000,127.0.0.1:12001,127.0.0.1:12002",
        ]);
        assert_eq!(config.broker, BrokerKind::Raft);
        assert_eq!(config.node, format!("127.0.0.1:1200{n}"));
        let all = addrs(&["127.0.0.1:12000", "127.0.0.1:12001", "127.0.0.1:12002"]);
        assert_eq!(config.raft.cluster, all);
        let times = (config.raft.heartbeat, config.raft.election_min, config.raft.election_max);
        assert_eq!(times, (ms(50), ms(150), ms(300)));
    }
    // The short form that the documentation uses.
    let short = "-raft_cluster=127.0.0.1:0001,127.0.0.1:2";
    let config = flags(&["-raft_addr=127.0.0.1:0001", "-raft_data_dir=./var0", short]);
    assert_eq!(config.node, "127.0.0.1:1");
}

#[test]
fn incomplete_or_invalid_raft_settings_are_refused() {
    for (args, expected) in [
        (&["-broker=raft"][..], "flag -broker: the broker \"raft\" needs raft_addr"),
        (
            &["-raft_addr=127.0.0.1:1"],
            "flag -raft_addr: the broker \"raft\" needs raft_data_dir, the directory",
        ),
        (
            &["-raft_addr=0.0.0.0:1", RAFT[1], "-cluster_open=true"],
            "flag -raft_addr: raft_addr is 0.0.0.0:1, but the other nodes cannot connect",
        ),
        (
            &["-node_addr=[::]:1", RAFT[1]],
            "flag -node_addr: raft_addr is [::]:1, but the other nodes",
        ),
        (
            &["-raft_addr=:12000", RAFT[1]],
            "flag -raft_addr: \":12000\" is not an address: the host is missing",
        ),
        (
            &["-raft_addr=127.0.0.1:1", "-node_addr=127.0.0.1:2", RAFT[1]],
            "flag -node_addr: node_addr is 127.0.0.1:2 and raft_addr is 127.0.0.1:1, but they",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_cluster=a:1,b:1,A:1"],
            "flag -raft_cluster: raft_cluster has a:1 twice",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_cluster=0.0.0.0:1"],
            "flag -raft_cluster: raft_cluster has 0.0.0.0:1, which no node can connect to",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_heartbeat_ms=9"],
            "flag -raft_heartbeat_ms: raft_heartbeat_ms is 9, but must be between 10 and 10000",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_heartbeat_ms=76"],
            "flag -raft_heartbeat_ms: raft_election_min_ms (150) must be at least twice",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_election_min_ms=300"],
            "flag -raft_election_min_ms: raft_election_max_ms (300) must be more than",
        ),
        (
            &[RAFT[0], RAFT[1], "-raft_election_max_ms=60001"],
            "flag -raft_election_max_ms: raft_election_max_ms must be at most 60000",
        ),
        (
            &[RAFT[0], RAFT[1], "-cluster_open=yes"],
            "flag -cluster_open: \"yes\" is neither true nor false",
        ),
    ] {
        let error = flags_error(args);
        assert!(error.starts_with(expected), "{args:?}: {error}");
        assert!(!error.contains('\n'), "{args:?}: {error}");
    }
    let many: Vec<_> = (1..=31).map(|port| format!("a:{port}")).collect();
    let error = with_raft_error(&[&format!("-raft_cluster={}", many.join(","))]);
    assert!(error.contains("and raft_addr name 32 nodes, but a cluster has at most 31"), "{error}");
    // Raft settings are not validated if Raft is not started.
    flags(&["-broker=none", "-raft_addr=0.0.0.0:1", "-raft_heartbeat_ms=1"]);
    let fast = ["-raft_heartbeat_ms=10", "-raft_election_min_ms=20", "-raft_election_max_ms=20.5"];
    with_raft(&fast);
}

#[test]
fn a_node_that_others_can_reach_has_a_secret_or_says_that_it_needs_none() {
    let secret = ("REDIS_FAILOVER_CLUSTER_SECRET", "s3cret");
    for (addr, reachable) in [
        ("127.0.0.1:1", false),
        ("127.8.9.10:1", false),
        ("[::1]:1", false),
        ("[::ffff:127.0.0.1]:1", false),
        ("localhost:1", false),
        ("LocalHost:1", false),
        ("10.0.0.1:1", true),
        ("[fe80::1]:1", true),
        ("node-a:1", true),
        ("localhost.example:1", true),
    ] {
        let args = [&format!("-raft_addr={addr}"), RAFT[1]];
        let plain = parse(&args, &[]);
        if reachable {
            let error = plain.expect_err("it needs a secret").to_string();
            let expected = format!("flag -raft_addr: raft_addr is {}, which", addr.to_lowercase());
            assert!(error.starts_with(&expected), "{error}");
            for way_out in ["cluster_secret", "cluster_open = true"] {
                assert!(error.contains(way_out), "{error}");
            }
            let args = [args[0], args[1], "-cluster_open=false"];
            parse(&args, &[]).expect_err("that says nothing");
        } else {
            assert!(plain.is_ok(), "{addr}: {plain:?}");
        }
        parse(&args, &[secret]).expect("it has a secret");
        parse(&[args[0], args[1], "-cluster_open=true"], &[]).expect("it needs none");
    }
    assert!(file_ok("cluster_open = true").cluster_open);
}

#[test]
fn the_secret_of_the_cluster_is_given_like_a_password() {
    let of = |config: &Config| {
        let secret = config.cluster_secret.as_ref();
        secret.map(|secret| secret.expose_secret().to_owned())
    };
    let file = TempFile::new("cluster-secret", "from a file\n");
    let flag = file.flag("cluster_secret_file");
    let environment = [("REDIS_FAILOVER_CLUSTER_SECRET", "from the environment")];
    assert_eq!(of(&flags(&[&flag])).as_deref(), Some("from a file"));
    let by_environment = parse(&[], &environment).expect("valid");
    assert_eq!(of(&by_environment).as_deref(), Some("from the environment"));
    let by_flag = parse(&[&flag], &environment).expect("a later source wins");
    assert_eq!(of(&by_flag).as_deref(), Some("from a file"));
    assert_eq!(of(&file_ok("cluster_secret = 's3cret'")).as_deref(), Some("s3cret"));
    assert_eq!(of(&file_ok("cluster_secret = ''")), None);

    for (text, expected) in [
        (
            "cluster_secret = 'x'\ncluster_secret_file = 'y'",
            "f.toml:2:23: cluster_secret and cluster_secret_file are both given",
        ),
        (
            "cluster_secret_file = '/nonexistent'",
            "f.toml:1:23: the secret file /nonexistent cannot be read: No such file",
        ),
        ("cluster_secret_file = '/dev/null'", "f.toml:1:23: the secret file /dev/null is empty"),
        ("cluster_secret = 40440", "f.toml:1:18: cluster_secret: this is a number, but must be"),
        (
            "[[group]]\nmaster = 'a:1'\ncluster_secret = 'hunter2'",
            "f.toml:3:1: unknown key \"cluster_secret\" in [[group]]; it is set for the whole",
        ),
    ] {
        let error = file_error(text);
        assert!(error.starts_with(expected), "{text}\n{error}");
        assert!(!error.contains("hunter2") && !error.contains("40440"), "{error}");
    }
    let error = flags_error(&["-cluster_secret=hunter2"]);
    assert!(
        error.starts_with("cluster_secret is not a flag") && !error.contains("hunter2"),
        "{error}"
    );
    assert!(error.contains("use cluster_secret_file"), "{error}");
    let config = file_ok("cluster_secret = 'hunter2'");
    assert!(!format!("{config:?} {config:#?}").contains("hunter2"));
}

#[test]
fn raft_settings_determine_the_members_the_quorum_limit_and_the_command_timeout() {
    // The node's own address is added to the list if it is missing. An empty list stays empty: the others are unknown.
    let others = with_raft(&["-raft_cluster=127.0.0.1:12001,127.0.0.1:12002"]);
    let all = addrs(&["127.0.0.1:12001", "127.0.0.1:12002", "127.0.0.1:12000"]);
    assert_eq!(others.raft.cluster, all);
    assert_eq!(others.node, "127.0.0.1:12000");
    assert_eq!(with_raft(&[]).raft.cluster, []);
    assert_eq!(flags(&["-broker=none", "-raft_addr=a:1"]).node, "local");

    // The quorum is checked against the list of nodes, if one is given.
    let of = |quorum: usize, cluster: &str| {
        let quorum = format!("-quorum={quorum}");
        let cluster = format!("-raft_cluster={cluster}");
        parse(&[RAFT[0], RAFT[1], &quorum, &cluster], &[]).map(|config| config.policy.quorum)
    };
    assert_eq!(of(3, "127.0.0.1:12000,127.0.0.1:12001,127.0.0.1:12002").expect("of three"), 3);
    assert_eq!(of(3, "127.0.0.1:12001,127.0.0.1:12002").expect("of three"), 3);
    assert_eq!(of(9, "").expect("nobody knows yet"), 9);
    let error = of(3, "127.0.0.1:12001").expect_err("of two").to_string();
    assert_eq!(error, "flag -quorum: quorum is 3, but the cluster has 2 voters");
    let group = "raft = { addr = '127.0.0.1:1', data_dir = 'x', cluster = ['127.0.0.1:2'] }\n\
                 [[group]]\nmaster = 'a:1'\nquorum = 3";
    let error = file_error(group);
    assert!(error.starts_with("f.toml:4:10: group \"a:1\": quorum is 3, but"), "{error}");

    // A command must end before the lease of its leader can expire.
    let command = |config: &Config| config.policy.command_timeout;
    assert_eq!(command(&Config::default()), ms(250));
    assert_eq!(command(&with_raft(&[])), ms(225));
    assert_eq!(command(&with_raft(&["-raft_election_max_ms=1000"])), ms(250));
    let file = TempFile::new("settle", "[[group]]\nmaster = 'a:1'\nmax_down_time = 1\n");
    let times = ["-raft_heartbeat_ms=50", "-raft_election_min_ms=100", "-raft_election_max_ms=200"];
    let mut config = with_raft(&[&[&*file.flag("config")][..], &times].concat());
    assert_eq!((command(&config), config.policy_of("a:1").command_timeout), (ms(150), ms(150)));
    let once = format!("{config:?}");
    config.derive_values();
    assert_eq!(format!("{config:?}"), once);
}

#[test]
fn a_command_timeout_is_refused_unless_it_takes_effect() {
    let error = flags_error(&["-command_timeout_ms=1001"]);
    assert!(error.ends_with("command_timeout_ms is 1001, but must be 250 to 1000"), "{error}");
    assert_eq!(flags(&["-command_timeout_ms=1000"]).policy.command_timeout, ms(1000));
    let brokers = [
        (&["-raft_addr=127.0.0.1:1", "-raft_data_dir=x"][..], "raft_election_max_ms", 667),
        (&["-etcd_addr=a:1"], "etcd_lease_ttl_ms", 4000),
    ];
    for (broker, key, enough) in brokers {
        let given = [broker, &["-command_timeout_ms=500"]].concat();
        let error = flags_error(&given);
        assert!(error.ends_with(&format!("raise {key} to at least {enough}")), "{error}");
        let config = flags(&[&given[..], &[&format!("-{key}={enough}")]].concat());
        assert_eq!(config.policy.command_timeout, ms(500));
    }
    let error = file_error("zk.addr = 'a:1'\n[[group]]\nmaster = 'a:1'\ncommand_timeout_ms = 900");
    assert!(error.starts_with("f.toml:4:22: group \"a:1\": command_timeout_ms is 900"), "{error}");
    assert!(error.ends_with("raise zk_session_timeout_ms to at least 7200"), "{error}");
}

#[test]
fn a_build_without_zookeeper_refuses_the_settings_that_need_it() {
    let xcodis = ["-xcodis_addr=a:1", "-xcodis_product=p", "-xcodis_groups=*"];
    for (flags, key) in
        [(&["-broker=zk", "-zk_addr=a:1"][..], "broker"), (&xcodis, "xcodis_groups")]
    {
        let config = parse(flags, &[]).expect("this build has it");
        let refusal = config.check_build(false).expect_err("that build does not");
        assert!(
            refusal.message.starts_with(&format!("{key} needs ZooKeeper")),
            "{}",
            refusal.message
        );
    }
    let etcd = parse(&["-broker=etcd", "-etcd_addr=a:1"], &[]).expect("it is valid");
    assert!(etcd.check_build(false).is_ok());
}
