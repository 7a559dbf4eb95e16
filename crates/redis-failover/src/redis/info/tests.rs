use bytes::Bytes;
use failover_core::addr::Addr;
use failover_core::instance::{Facts, Link, Memory, ReplicationId, Role};
use failover_core::time::Time;
use proptest::prelude::*;

use super::replication::REPLICAS_MAX;
use super::*;
use crate::redis::resp::Frame;

const ASKED_AT: Time = Time::from_millis(1);

macro_rules! fixture {
    ($name:expr) => {
        &include_bytes!(concat!("../../../tests/fixtures/info/", $name, ".txt"))[..]
    };
}

fn fence_status(text: &[u8]) -> FenceStatus {
    let text = [b"role:master\r\nmaster_repl_offset:0\r\n", text].concat();
    replication(&text, &server(Flavor::Redis, "7.0.15"), None, ASKED_AT).expect("a reply").fence
}

fn server(flavor: Flavor, version: &str) -> ServerInfo {
    let commands = CommandSet::of(flavor, Version::parse(version));
    ServerInfo {
        flavor,
        version: version.into(),
        run_id: None,
        read_only: false,
        is_clustered: false,
        uptime: Duration::ZERO,
        commands,
    }
}

fn redis(text: impl AsRef<[u8]>) -> Result<Facts, InfoError> {
    replication(text.as_ref(), &server(Flavor::Redis, "7.0.15"), None, ASKED_AT)
        .map(|reply| reply.facts)
}

fn ledisdb(text: impl AsRef<[u8]>) -> Result<Facts, InfoError> {
    replication(text.as_ref(), &server(Flavor::Ledisdb, "0.5"), None, ASKED_AT)
        .map(|reply| reply.facts)
}

fn address(text: &str) -> Addr {
    text.parse().expect("address")
}

fn id(text: &str) -> Option<ReplicationId> {
    Some(ReplicationId(text.into()))
}

fn link(facts: &Facts) -> &Link {
    match &facts.role {
        Role::Replica { link, .. } => link,
        Role::Master { .. } => panic!("a replica"),
    }
}

fn replicas(facts: &Facts) -> Vec<String> {
    match &facts.role {
        Role::Master { replicas } => replicas.iter().map(ToString::to_string).collect(),
        Role::Replica { .. } => panic!("a master"),
    }
}

#[test]
fn flavor_and_version_are_read_from_info() {
    let redis = ServerInfo::parse(fixture!("redis-7.0-server")).expect("redis");
    assert_eq!(
        redis,
        ServerInfo {
            run_id: Some("a5ccf3fbbcfcb1a2bd37c7d72e60621f51c53186".into()),
            uptime: Duration::from_secs(41),
            ..server(Flavor::Redis, "7.0.15")
        }
    );
    assert_eq!(redis.parsed_version(), Version::new(7, 0, 15));
    let valkey = ServerInfo::parse(fixture!("valkey-8.0-server")).expect("valkey");
    assert_eq!(
        valkey,
        ServerInfo {
            run_id: Some("0263aaed879f205a90fe35d3026d9bd177db1c83".into()),
            uptime: Duration::from_secs(42),
            ..server(Flavor::Valkey, "8.0.1")
        }
    );
    // With `extended-redis-compatibility yes` Valkey calls itself redis everywhere except in this field.
    let disguised =
        b"# Server\r\nredis_version:7.2.4\r\nserver_name:redis\r\nvalkey_version:8.0.1\r\n";
    assert_eq!(ServerInfo::parse(disguised).map(|server| server.flavor), Ok(Flavor::Valkey));
    let ledisdb = ServerInfo::parse(
        b"# Server\r\nos:linux\r\nprocess_id:7\r\naddr:127.0.0.1:6381\r\nhttp_addr:\r\nreadonly:false\r\n\
          goroutine_num:18\r\ncgo_call_num:1\r\nresp_client_num:3\r\nledisdb_version:0.5\r\n",
    );
    assert_eq!(ledisdb, Ok(server(Flavor::Ledisdb, "0.5")));
}

#[test]
fn an_unknown_server_gets_the_commands_of_the_oldest_redis() {
    let other =
        ServerInfo::parse(b"# Server\r\nhydra_version:1.2\r\nrun_id:abc\r\n").expect("facts");
    assert_eq!(
        (other.flavor, &*other.version, other.run_id.as_deref()),
        (Flavor::Redis, "unknown", Some("abc"))
    );
    let words = other.commands;
    assert_eq!((words.replicaof, words.client_kill_types.len()), ("SLAVEOF", 0));
    assert_eq!(words.pause_writes(1), None);
}

/// Valkey writes the old words, and may write new ones some day.
#[test]
fn primary_and_replica_are_read_like_master_and_slave() {
    let renamed = |text: &[u8]| {
        let text = str::from_utf8(text).expect("a text");
        let words = [
            ("role:master", "role:primary"),
            ("role:slave", "role:replica"),
            ("master_", "primary_"),
        ];
        words
            .into_iter()
            .chain([("slave", "replica")])
            .fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
    };
    for text in [
        fixture!("valkey-8.0-master"),
        fixture!("valkey-8.0-master-feeding"),
        fixture!("valkey-8.0-replica"),
    ] {
        let new = renamed(text);
        assert!(!new.contains("slave") && !new.contains("master_"), "{new}");
        assert_eq!(redis(&new), redis(text));
        assert_eq!(fence_status(new.as_bytes()), fence_status(text));
    }
}

#[test]
fn a_sentinel_or_a_reply_without_a_valid_version_is_an_error() {
    for (text, error) in [
        (&b""[..], InfoError::NoVersion),
        (b"# Server\r\nredis_version:\r\n", InfoError::NoVersion),
        (b"redis_version:7 0\r\n", InfoError::NoVersion),
        (b"redis_version:7.0.15\r\nredis_mode:sentinel\r\n", InfoError::Sentinel),
    ] {
        assert_eq!(ServerInfo::parse(text), Err(error));
    }
    let endless = format!("redis_version:{}\r\n", "7".repeat(65));
    assert_eq!(ServerInfo::parse(endless.as_bytes()), Err(InfoError::NoVersion));
}

#[test]
fn a_master_names_its_replicas() {
    let server = ServerInfo::parse(fixture!("redis-7.0-server")).expect("redis");
    let facts =
        replication(fixture!("redis-7.0-master"), &server, None, ASKED_AT).map(|reply| reply.facts);
    assert_eq!(
        facts,
        Ok(Facts {
            ping_period_secs: None,
            can_pause_writes: true,
            keys: None,
            fence: None,
            read_only: false,
            log_is_empty: false,
            memory: None,
            is_clustered: false,
            backlog_from: Some(0),
            asked_at: ASKED_AT,
            flavor: Flavor::Redis,
            version: "7.0.15".into(),
            run_id: Some("a5ccf3fbbcfcb1a2bd37c7d72e60621f51c53186".into()),
            role: Role::Master {
                replicas: vec![address("127.0.0.1:23102"), address("127.0.0.1:23103")],
            },
            replication_id: id("80a45a0dd24f3eaffc6191576893bb39e6262bfa"),
            second_replication_id: None,
            second_offset: None,
            offset: 106,
            priority: 100,
        })
    );
    let valkey = redis(fixture!("valkey-8.0-master")).expect("facts");
    assert_eq!(replicas(&valkey), ["127.0.0.1:23112", "127.0.0.1:23113"]);
    assert_eq!(valkey.offset, 106);
}

#[test]
fn the_keys_of_all_databases_are_counted() {
    let text =
        b"# Keyspace\r\ndb0:keys=3,expires=1,avg_ttl=5\r\ndb12:keys=40,expires=0,avg_ttl=0\r\n";
    assert_eq!(keys(text), Some(43));
    assert_eq!(keys(b"# Keyspace\r\n"), Some(0));
    for other in [&b"# Replication\r\nrole:master\r\n"[..], b"# Keyspace\r\ndb0:keys=many\r\n", b""]
    {
        assert_eq!(keys(other), None);
    }
}

#[test]
fn memory_is_read_as_maxmemory_counts_it_and_incomplete_info_is_ignored() {
    let text = b"# Memory\r\nused_memory:5000\r\nused_memory_human:4.88K\r\nmaxmemory:3000\r\n\
                 maxmemory_policy:allkeys-lru\r\nmem_not_counted_for_evict:400\r\n";
    assert_eq!(memory(text), Some(Memory { used: 4600, max: 3000, evicts: true }));
    assert_eq!(memory(b"# Memory\r\nused_memory:5000\r\n"), None);
}

#[test]
fn a_server_that_loads_does_not_show_whether_it_keeps_an_append_only_file() {
    assert_eq!(has_no_log(b"loading:1\r\naof_enabled:0\r\n"), None);
    assert_eq!(has_no_log(b"loading:0\r\naof_enabled:0\r\n"), Some(true));
    assert_eq!(has_no_log(b"loading:0\r\naof_enabled:1\r\n"), Some(false));
    assert_eq!(has_no_log(b"# persistence\r\n"), Some(false));
}

#[test]
fn a_server_says_that_it_runs_in_cluster_mode() {
    for (mode, is_clustered) in [("cluster", true), ("standalone", false)] {
        for name in ["redis_mode", "server_mode", "redict_mode"] {
            let text = format!("redis_version:7.0.15\r\n{name}:{mode}\r\n");
            let server = ServerInfo::parse(text.as_bytes()).expect("a server");
            assert_eq!(server.is_clustered, is_clustered, "{text}");
        }
    }
}

#[test]
fn replicas_are_named_as_they_announce_themselves() {
    for (text, first) in [
        (fixture!("redis-7.0-master-ipv6-and-names"), "[::1]:23122"),
        (fixture!("valkey-8.0-master-ipv6-and-names"), "[::1]:23132"),
    ] {
        let facts = redis(text).expect("facts");
        assert_eq!(replicas(&facts), [first, "replica-3.example.org:7003"]);
    }
}

#[test]
fn a_replica_that_is_being_fed_is_attached() {
    for (text, replica) in [
        (fixture!("redis-7.0-master-feeding"), "127.0.0.1:23106"),
        (fixture!("valkey-8.0-master-feeding"), "127.0.0.1:23116"),
    ] {
        assert_eq!(replicas(&redis(text).expect("facts")), [replica]);
    }
}

#[test]
fn a_promoted_master_remembers_its_former_history() {
    let facts = redis(fixture!("redis-7.0-master-promoted")).expect("facts");
    assert_eq!(facts.replication_id, id("9d53eea9a409263a52bc76cfada493abd481d440"));
    assert_eq!(facts.second_replication_id, id("80a45a0dd24f3eaffc6191576893bb39e6262bfa"));
    assert!(replicas(&facts).is_empty());
    assert_eq!(redis(fixture!("redis-7.0-master")).expect("facts").second_offset, None);
    for text in [
        fixture!("redis-7.0-replica-second-history"),
        fixture!("valkey-8.0-replica-second-history"),
        fixture!("valkey-8.0-master-promoted"),
    ] {
        let facts = redis(text).expect("facts");
        assert!(facts.second_replication_id.is_some());
        assert!(facts.second_offset.is_some_and(|left_at| left_at <= facts.offset));
    }
}

#[test]
fn links_of_real_replicas() {
    let cases = [
        (fixture!("redis-7.0-replica"), "127.0.0.1:23101", 106, 100),
        (fixture!("valkey-8.0-replica"), "127.0.0.1:23111", 106, 100),
        (fixture!("redis-7.0-replica-ipv6"), "[::1]:23121", 0, 100),
        (fixture!("valkey-8.0-replica-ipv6"), "[::1]:23131", 14, 100),
        (fixture!("redis-7.0-replica-announced"), "localhost:23121", 0, 0),
        (fixture!("valkey-8.0-replica-announced"), "localhost:23131", 14, 0),
    ];
    for (text, master, offset, priority) in cases {
        let facts = redis(text).expect("facts");
        assert_eq!(facts.follows(), Some(&address(master)));
        assert!(facts.link_up(), "{facts:?}");
        assert_eq!((facts.offset, facts.priority), (offset, priority));
    }
    for (text, expected, offset) in [
        (fixture!("redis-7.0-replica-syncing"), Link::Syncing, 0),
        (fixture!("valkey-8.0-replica-syncing"), Link::Syncing, 0),
        (fixture!("redis-7.0-replica-link-down"), Link::Down { since_secs: Some(3) }, 106),
        (fixture!("valkey-8.0-replica-link-down"), Link::Down { since_secs: Some(3) }, 120),
        (fixture!("redis-7.0-replica-never-synced"), Link::Down { since_secs: None }, 0),
        (fixture!("valkey-8.0-replica-never-synced"), Link::Down { since_secs: None }, 0),
    ] {
        let facts = redis(text).expect("facts");
        assert_eq!((link(&facts), facts.offset), (&expected, offset));
    }
}

const REPLICA: &str = "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\n";

#[test]
fn old_servers_are_read_in_their_own_way() {
    // Before Redis 4 a replica has no replication id, and its own position is slave_repl_offset.
    let old = redis(format!(
        "{REPLICA}master_link_status:up\r\nmaster_last_io_seconds_ago:2\r\nmaster_sync_in_progress:0\r\n\
         slave_repl_offset:900\r\nslave_priority:90\r\nslave_read_only:1\r\nconnected_slaves:0\r\n\
         master_repl_offset:0\r\nrepl_backlog_active:0\r\n"
    ))
    .expect("facts");
    assert_eq!((old.offset, old.priority), (900, 90));
    assert_eq!(link(&old), &Link::Up { last_io_secs: 2 });
    assert_eq!(old.replication_id, None);

    let down = |since: &str| {
        let facts =
            redis(format!("{REPLICA}master_link_status:down\r\nmaster_repl_offset:-1\r\n{since}"));
        link(&facts.expect("facts")).clone()
    };
    let never = Link::Down { since_secs: None };
    assert_eq!(down(""), never);
    assert_eq!(down("master_link_down_since_seconds:-1\r\n"), never);
    assert_eq!(
        down("master_link_down_since_seconds:1795385960\r\n"),
        never,
        "a link that was never up is down since the epoch"
    );
    assert_eq!(down("master_link_down_since_seconds:0\r\n"), Link::Down { since_secs: Some(0) });

    let master = redis(
        "role:master\r\nconnected_slaves:2\r\nslave0:10.0.0.2,6379,online\r\nslave1:::1,6380,online\r\n\
         master_repl_offset:7\r\n",
    );
    assert_eq!(replicas(&master.expect("facts")), ["10.0.0.2:6379", "[::1]:6380"]);
}

#[test]
fn a_last_io_of_minus_one_on_a_link_that_is_up_is_read_as_zero() {
    let facts = redis(format!(
        "{REPLICA}master_link_status:up\r\nmaster_last_io_seconds_ago:-1\r\nmaster_repl_offset:1\r\n"
    ));
    assert_eq!(link(&facts.expect("facts")), &Link::Up { last_io_secs: 0 });
}

#[test]
fn replicas_that_cannot_be_read_are_skipped() {
    let facts = redis(
        b"role:master\r\nmaster_repl_offset:1\r\n\
         slave0:ip=10.0.0.2,port=0,state=online\r\n\
         slave1:ip=,port=6379,state=online\r\n\
         slave2:ip=10.0.0.2,port=six,state=online\r\n\
         slave3:port=6379\r\n\
         slave4:\r\n\
         slave5:10.0.0.2\r\n\
         slavex:ip=10.0.0.9,port=6379\r\n\
         slave6:ip=10.9.9.3,port=6379,state=send_bulk,offset=0,lag=0,type=rdb-channel\r\n\
         slave7:ip=10.0.0.3,port=6379,state=bg_transfer,offset=0,lag=0,type=main-channel\r\n\
         slave8:\xff\r\n",
    );
    assert_eq!(replicas(&facts.expect("facts")), ["10.0.0.3:6379"]);
}

#[test]
fn a_fenced_master_lists_a_replica_that_waits_for_its_copy_on_a_second_channel() {
    let text = b"role:master\r\nconnected_slaves:1\r\nmin_slaves_good_slaves:0\r\n\
                 slave0:ip=10.0.0.3,port=6379,state=wait_bgsave,offset=0,lag=0,type=rdb-channel\r\nmaster_repl_offset:1\r\n";
    let server = ServerInfo::parse(b"valkey_version:9.1.0\r\n").expect("it names a server");
    let reply = replication(text, &server, None, Time::ZERO).expect("it is whole");
    assert_eq!(replicas(&reply.facts), ["10.0.0.3:6379"]);
}

#[test]
fn incomplete_or_invalid_replication_info_is_an_error() {
    for (text, sentence) in [
        ("".to_owned(), "INFO names no role"),
        ("role:\r\n".to_owned(), "which is neither master nor slave"),
        ("role:sentinel\r\n".to_owned(), "\"sentinel\""),
        ("role:master\r\n".to_owned(), "names no replication offset"),
        (
            "role:master\r\nmaster_repl_offset:many\r\n".to_owned(),
            "\"many\", which is not a number",
        ),
        ("role:slave\r\nmaster_host:a\r\n".to_owned(), "names no master"),
        (REPLICA.replace("6379", "0"), "\"10.0.0.1:0\""),
        (REPLICA.replace("10.0.0.1", "a b"), "\"a b:6379\""),
        (REPLICA.replace("6379", "x\u{7}"), "\"10.0.0.1:x \""),
        (REPLICA.to_owned(), "names no replication offset"),
    ] {
        let error = redis(&text).expect_err(&text).to_string();
        assert!(error.contains(sentence), "{error}");
    }
    let long = redis(format!("role:{}\r\n", "x".repeat(100_000))).expect_err("no role");
    assert!(long.to_string().len() < 200);
}

#[test]
fn attached_replicas_are_bounded() {
    let lines: String = (0..5000)
        .map(|n| format!("slave{n}:ip=10.0.{}.{},port=6379\r\n", n / 256, n % 256))
        .collect();
    let facts = redis(format!("role:master\r\nmaster_repl_offset:1\r\n{lines}"));
    assert_eq!(replicas(&facts.expect("facts")).len(), REPLICAS_MAX);
}

const LEDISDB_MASTER: &str = "# Replication\r\nrole:master\r\npub_log_num:0\r\npub_log_ack_per_time:0\r\nslaveof:\r\n\
    slaves:127.0.0.1:6382,127.0.0.1:6383\r\nlast_log_id:1\r\nfirst_log_id:1\r\ncommit_log_id:1\r\n\
    master_last_log_id:0\r\n\r\n";
const LEDISDB_SLAVE: &str = "# Replication\r\nrole:slave\r\npub_log_num:0\r\npub_log_ack_per_time:0\r\n\
    slaveof:127.0.0.1:6381\r\nlast_log_id:1\r\nfirst_log_id:1\r\ncommit_log_id:1\r\nmaster_last_log_id:1\r\n\
    master_link_status:up\r\nslave_priority:100\r\nslave_repl_offset:1\r\n\r\n";

/// A slave of LedisDB with this state of its link, last log id and commit log id.
fn ledisdb_slave(status: &str, last: u64, commit: u64) -> Facts {
    let position = if last > 0 { last } else { commit };
    let text = LEDISDB_SLAVE
        .replace("\r\nlast_log_id:1", &format!("\r\nlast_log_id:{last}"))
        .replace("commit_log_id:1", &format!("commit_log_id:{commit}"))
        .replace("repl_offset:1", &format!("repl_offset:{position}"))
        .replace("status:up", &format!("status:{status}"));
    ledisdb(text).expect("facts")
}

#[test]
fn ledisdb_names_addresses_in_one_piece() {
    let master = ledisdb(LEDISDB_MASTER).expect("facts");
    assert_eq!(replicas(&master), ["127.0.0.1:6382", "127.0.0.1:6383"]);
    assert_eq!(master.offset, 1);
    assert_eq!((master.run_id, master.replication_id), (None, None));

    let alone = LEDISDB_MASTER.replace("slaves:127.0.0.1:6382,127.0.0.1:6383\r\n", "");
    assert!(replicas(&ledisdb(alone).expect("facts")).is_empty());
    let odd = LEDISDB_MASTER.replace("127.0.0.1:6382", "[::1]:1,::1:2,x,:3");
    assert_eq!(replicas(&ledisdb(odd).expect("facts")), ["[::1]:1", "[::1]:2", "127.0.0.1:6383"]);

    let slave = ledisdb(LEDISDB_SLAVE).expect("facts");
    assert_eq!(slave.follows(), Some(&address("127.0.0.1:6381")));
    assert_eq!(link(&slave), &Link::Up { last_io_secs: 0 });
    assert_eq!((slave.offset, slave.priority), (1, 100));
    assert_eq!(ledisdb("role:slave\r\nslaveof:\r\nlast_log_id:1\r\n"), Err(InfoError::NoMaster));
    assert_eq!(
        ledisdb("role:slave\r\nslaveof:x\r\nlast_log_id:1\r\n"),
        Err(InfoError::BadMaster("x".into()))
    );
    assert_eq!(ledisdb("role:master\r\n"), Err(InfoError::NoOffset));
}

#[test]
fn ledisdb_is_as_far_as_its_largest_id() {
    let copied = ledisdb_slave("up", 0, 7);
    assert_eq!(copied.offset, 7, "after a full copy only the commit id tells");
    assert_eq!(link(&copied), &Link::Up { last_io_secs: 0 });
    assert_eq!(ledisdb_slave("up", 9, 7).offset, 9);
    assert_eq!(link(&ledisdb_slave("up", 0, 0)), &Link::Syncing);
    assert_eq!(link(&ledisdb_slave("down", 3, 3)), &Link::Down { since_secs: Some(0) });
    assert_eq!(link(&ledisdb_slave("down", 0, 0)), &Link::Down { since_secs: None });
}

#[test]
fn role_settles_what_info_leaves_open() {
    let role = |state: &'static str| {
        Frame::Array(vec![
            Frame::Bulk(Bytes::from_static(b"slave")),
            Frame::Bulk(Bytes::from_static(b"127.0.0.1")),
            Frame::Integer(6381),
            Frame::Bulk(Bytes::from_static(state.as_bytes())),
            Frame::Integer(0),
        ])
    };
    let settled = |mut facts: Facts, state| {
        apply_role_reply(&mut facts, &role(state));
        link(&facts).clone()
    };
    let empty = ledisdb_slave("up", 0, 0);
    assert_eq!(settled(empty.clone(), "sync"), Link::Syncing);
    assert_eq!(settled(empty.clone(), "connected"), Link::Up { last_io_secs: 0 });
    assert_eq!(
        settled(ledisdb_slave("up", 5, 5), "sync"),
        Link::Syncing,
        "also a slave that had data is partial while it is copied again"
    );
    let down = ledisdb_slave("down", 1, 1);
    assert_eq!(settled(down, "connect"), Link::Down { since_secs: Some(0) });
    let mut unchanged = empty.clone();
    apply_role_reply(&mut unchanged, &Frame::Null);
    assert_eq!(unchanged, empty);
    let mut other = redis(fixture!("redis-7.0-replica-syncing")).expect("facts");
    apply_role_reply(&mut other, &role("connected"));
    assert_eq!(link(&other), &Link::Syncing, "Redis says it itself");
}

/// Lines that are often nearly right.
fn soup() -> impl Strategy<Value = Vec<u8>> {
    let key = prop::sample::select(vec![
        "role",
        "master_host",
        "master_port",
        "master_link_status",
        "master_sync_in_progress",
        "master_link_down_since_seconds",
        "master_repl_offset",
        "slave_repl_offset",
        "master_replid",
        "slave0",
        "slave1",
        "slaveof",
        "slaves",
        "last_log_id",
        "redis_version",
        "valkey_version",
        "ledisdb_version",
    ]);
    let value = prop_oneof![
        prop::sample::select(vec![
            "master",
            "slave",
            "up",
            "10.0.0.1",
            "6379",
            "10.0.0.1:6379",
            "ip=::1,port=1,state=online",
            "1,2,,=,:",
        ])
        .prop_map(str::to_owned),
        any::<i64>().prop_map(|number| number.to_string()),
        "\\PC{0,12}",
    ];
    let line = prop_oneof![
        6 => (key, value).prop_map(|(key, value)| format!("{key}:{value}\r\n").into_bytes()),
        1 => proptest::collection::vec(any::<u8>(), 0..20),
    ];
    proptest::collection::vec(line, 0..16).prop_map(|lines| lines.concat())
}

proptest! {
    #[test]
    fn arbitrary_text_causes_no_panic_and_only_short_printable_errors(text in soup()) {
        let _ = ServerInfo::parse(&text);
        for flavor in [Flavor::Redis, Flavor::Valkey, Flavor::Ledisdb] {
            if let Err(error) = replication(&text, &server(flavor, "1"), None, ASKED_AT) {
                prop_assert!(error.to_string().len() < 200);
                prop_assert!(!error.to_string().contains(char::is_control));
            }
        }
    }
}

#[test]
fn a_replica_counts_while_it_is_online_and_acknowledges() {
    let of = |text: &str| fence_status(text.as_bytes());
    let slave = |state: &str, lag: &str| {
        format!("role:master\r\nslave0:ip=10.0.0.1,port=6379,state={state},offset=1,lag={lag}\r\n")
    };
    for (state, lag, online) in [
        ("online", "0", 1),
        ("online", "1", 1),
        ("online", "2", 0),
        ("online", "-1", 0),
        ("wait_bgsave", "0", 0),
        ("send_bulk", "0", 0),
    ] {
        assert_eq!(of(&slave(state, lag)), FenceStatus { is_on: false, online }, "{state} {lag}");
    }
    let on = "role:master\r\nmin_slaves_good_slaves:0\r\nconnected_slaves:0\r\n";
    assert_eq!(of(on), FenceStatus { is_on: true, online: 0 });
    assert_eq!(
        of("slave0:10.0.0.1,6379,online\r\nslave1:10.0.0.2,6379,send_bulk"),
        FenceStatus { is_on: false, online: 1 }
    );
    assert_eq!(fence_status(b"\xff\xfe:1\r\nslave0:,=\r\nslavex:1"), FenceStatus::default());
    assert_eq!(fence_status(fixture!("redis-7.0-master")).online, 2);
    assert_eq!(fence_status(fixture!("redis-7.0-replica")), FenceStatus::default());
}
