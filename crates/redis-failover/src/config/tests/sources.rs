//! Flags and the environment, and which source wins.

use super::*;

#[test]
fn the_command_of_the_readme_is_understood() {
    let config = flags(&["-addr=127.0.0.1:11000", "-masters=127.0.0.1:6379"]);
    assert_eq!(config.addr.expect("an address").to_string(), "127.0.0.1:11000");
    assert_eq!(config.masters, addrs(&["127.0.0.1:6379"]));
    assert_eq!(config.broker, BrokerKind::None);
}

#[test]
fn http_and_sentinel_clients_have_a_port_each() {
    assert_eq!(flags(&["-sentinel_addr=:26379"]).sentinel_addr, Some(ListenAddr::any(26379)));
    assert_eq!(flags(&["-sentinel_addr="]).sentinel_addr, None);
    // Port 0 gives each listener a different port.
    flags(&["-addr=127.0.0.1:0", "-sentinel_addr=127.0.0.1:0"]);
    let config = Config { sentinel_addr: Some(ListenAddr::any(11000)), ..Config::default() };
    let error = config.validate().expect_err("one port for both").to_string();
    assert!(error.contains("addr is :11000 and sentinel_addr is :11000"), "{error}");
}

#[test]
fn every_flag_is_read_in_every_form() {
    let password = TempFile::new("forms", "secret");
    let password = password.0.to_str().expect("a path in UTF-8").to_owned();
    let own = rcgen::generate_simple_self_signed(["node".to_owned()]).expect("a certificate");
    let cert = TempFile::new("forms-cert", &own.cert.pem());
    let cert = cert.0.to_str().expect("a path in UTF-8");
    let key = TempFile::new("forms-key", &own.signing_key.serialize_pem());
    let key = key.0.to_str().expect("a path in UTF-8");
    let values = [
        ("addr", "127.0.0.1:1"),
        ("http_names", "redis.example,db.example"),
        ("sentinel_addr", "127.0.0.1:2"),
        ("sentinel_password_file", &password),
        ("sentinel_announce_addr", "10.0.0.9:0"),
        ("tls_cert_file", cert),
        ("tls_key_file", key),
        ("tls_client_ca_file", cert),
        ("operate_tokens_file", "./operate"),
        ("read_tokens_file", "./read"),
        ("log_level", "debug"),
        ("log_format", "json"),
        ("log_file", "./log"),
        ("reload_on_hup", "true"),
        ("journal_file", "./journal"),
        ("journal_max_mb", "3"),
        ("masters", "a:1,b:2"),
        ("masters_state", "new"),
        ("redis_user", "monitor"),
        ("redis_password_file", &password),
        ("redis_tls", "prefer"),
        ("redis_ca_file", cert),
        ("redis_cert_file", cert),
        ("redis_key_file", key),
        ("redis_server_name", "*"),
        ("check_interval", "12.5"),
        ("max_down_time", "0.5"),
        ("crash_down_time", "0.25"),
        ("quorum", "1"),
        ("parallel_syncs", "2"),
        ("max_lag_bytes", "77"),
        ("failover_timeout", "9"),
        ("on_failed_failover", "retry"),
        ("failover_across_locations", "deny"),
        ("fencing", "min-replicas"),
        ("cooldown", "12.5"),
        ("before_failover_timeout_ms", "50"),
        ("command_timeout_ms", "251"),
        ("before_failover_script", "/bin/true"),
        ("client_reconfig_script", "/bin/true"),
        ("notification_script", "/bin/true"),
        ("script_timeout", "2.5"),
        ("script_retry_delay", "0.5"),
        ("script_env", "AWS_PROFILE,SSH_AUTH_SOCK"),
        ("xcodis_addr", "127.0.0.1:2181,zk2"),
        ("xcodis_product", "shop"),
        ("xcodis_groups", "sessions,carts"),
        ("xcodis_zk_path", "/elsewhere"),
        ("xcodis_session_timeout_ms", "5000"),
        ("xcodis_lock_timeout_ms", "500"),
        ("xcodis_ack_timeout_ms", "700.5"),
        ("codis_dashboard", "127.0.0.1:18080"),
        ("codis_product", "shop"),
        ("codis_groups", "sessions"),
        ("codis_timeout_ms", "250"),
        ("broker", "none"),
        ("node_addr", "127.0.0.1:12000"),
        ("cluster_secret_file", &password),
        ("cluster_open", "true"),
        ("raft_addr", "127.0.0.1:12000"),
        ("raft_data_dir", "./var0"),
        ("raft_log_dir", "./log0"),
        ("raft_cluster", "127.0.0.1:12000,127.0.0.1:12001"),
        ("raft_cluster_state", "new"),
        ("raft_heartbeat_ms", "20"),
        ("raft_election_min_ms", "200.5"),
        ("raft_election_max_ms", "400"),
        ("zk_addr", "127.0.0.1:2181,zk2"),
        ("zk_tls", "true"),
        ("zk_ca_file", cert),
        ("zk_cert_file", cert),
        ("zk_key_file", key),
        ("zk_path", "/zk/redis/failover"),
        ("zk_session_timeout_ms", "5000"),
        ("zk_user", "failover"),
        ("zk_password_file", &password),
        ("etcd_addr", "127.0.0.1:2379"),
        ("etcd_ca_file", cert),
        ("etcd_cert_file", cert),
        ("etcd_key_file", key),
        ("etcd_prefix", "/redis/failover"),
        ("etcd_lease_ttl_ms", "5000"),
        ("etcd_user", "failover"),
        ("etcd_password_file", &password),
    ];
    let named: Vec<_> = values.iter().map(|(name, _)| *name).collect();
    let all: Vec<_> =
        Setting::all().filter(|setting| setting.is_flag).map(|setting| setting.key).collect();
    assert_eq!(named, all, "every flag is in this test");

    // Incomplete settings are refused, so these flags supply the rest.
    let xcodis = ["-xcodis_addr=zk", "-xcodis_product=test", "-xcodis_groups=all"];
    let codis = ["-codis_dashboard=d:1", "-codis_product=test", "-codis_groups=all"];
    let (same_cert, same_key) = (
        TempFile::new("forms-cert-2", &own.cert.pem()),
        TempFile::new("forms-key-2", &own.signing_key.serialize_pem()),
    );
    let own = [same_cert.flag("redis_cert_file"), same_key.flag("redis_key_file")];
    let own = own.each_ref().map(String::as_str);
    let listening = [same_cert.flag("tls_cert_file"), same_key.flag("tls_key_file")];
    let listening = listening.each_ref().map(String::as_str);
    for (name, value) in values {
        let others: &[&str] = match name.split_once('_') {
            Some(("xcodis", _)) => &xcodis,
            Some(("codis", _)) => &codis,
            Some(_) if matches!(name, "redis_cert_file" | "redis_key_file") => &own,
            Some(("tls", _)) => &listening,
            Some(_) if name == "crash_down_time" => &["-max_down_time=1"],
            Some(_) | None => &[],
        };
        let default = format!("{:?}", flags(others));
        // With broker `none`, the address of another broker does not select that broker.
        let forms: [Vec<String>; 4] = [
            vec![format!("-{name}={value}")],
            vec![format!("-{name}"), value.to_owned()],
            vec![format!("--{name}={value}")],
            vec![format!("--{name}"), value.to_owned()],
        ];
        let read = forms.map(|form| {
            let mut args = vec!["-broker", "none"];
            args.extend(others);
            args.extend(form.iter().map(String::as_str));
            format!("{:?}", flags(&args))
        });
        assert!(read.iter().all(|one| *one == read[0]), "{name}: {read:?}");
        let changes = !matches!(name, "broker");
        assert_eq!(read[0] != default, changes, "{name} is stored");
    }
}

#[test]
fn values_and_units() {
    let config = flags(&[
        "-check_interval=12.5",
        "-max_down_time=1.5",
        "-crash_down_time=.25",
        "-failover_timeout=9",
        "-before_failover_timeout_ms=50",
        "-on_failed_failover=retry",
        "-quorum=1",
        "-parallel_syncs=2",
        "-max_lag_bytes=18446744073709551615",
        "-masters= a:1 ,[::1]:2,Redis-3.Example:3,",
    ]);
    let policy = config.policy;
    assert_eq!(policy.check_interval, Duration::from_micros(12_500));
    assert_eq!(policy.max_down_time, Duration::from_millis(1500));
    assert_eq!(policy.max_loading_time, Duration::from_millis(1500));
    assert_eq!(policy.crash_down_time, Duration::from_millis(250));
    assert_eq!(policy.failover_timeout, Duration::from_secs(9));
    assert_eq!(policy.before_failover_timeout, Duration::from_millis(50));
    assert_eq!(policy.on_failed_failover, OnFailedFailover::Retry);
    assert_eq!((policy.quorum, policy.parallel_syncs), (1, 2));
    assert_eq!(policy.max_lag_bytes, u64::MAX);
    assert_eq!(config.masters, addrs(&["a:1", "[::1]:2", "redis-3.example:3"]));
    let policy =
        file_ok("check_interval = 12.5\nmax_down_time = 2\nmax_lag_bytes = 1_000\n").policy;
    assert_eq!(policy.check_interval, Duration::from_micros(12_500));
    assert_eq!(policy.max_down_time, Duration::from_secs(2));
    assert_eq!(policy.max_lag_bytes, 1000);
}

#[test]
fn listen_addresses() {
    let of = |text: &str| flags(&["-addr", text]).addr;
    assert_eq!(of(""), None, "no HTTP");
    let any = of(":11000").expect("an address");
    assert_eq!((any.host(), any.port()), (None, 11000));
    assert_eq!(any.to_bind(), ["[::]:11000", "0.0.0.0:11000"]);
    for text in ["127.0.0.1:0", "[::1]:11000", "localhost:11000", ":0"] {
        assert_eq!(of(text).expect("an address").to_string(), text);
    }
    let v6 = of("[::1]:80").expect("an address");
    assert_eq!((v6.host(), v6.port()), (Some("::1"), 80));
    assert_eq!(v6.to_bind(), ["[::1]:80"]);
    for (text, shown) in [("tls://:443", "tls://:443"), ("TLS://[::1]:443/", "tls://[::1]:443")] {
        let addr: ListenAddr = text.parse().expect("an address");
        assert!(addr.is_tls());
        assert_eq!(addr.to_string(), shown);
        assert!(!addr.to_bind().concat().contains("tls"));
    }
    let error = flags_error(&["-addr=tls://:0"]);
    assert!(error.contains("set tls_cert_file and tls_key_file"), "{error}");
    for text in ["11000", "::1:80", "host:", "host:65536", "a/b:1", ":x", "https://a:1"] {
        let error = flags_error(&["-addr", text]);
        assert!(error.starts_with(&format!("flag -addr: \"{text}\"")), "{error}");
    }
}

#[test]
fn help_and_version() {
    for form in ["-help", "--help", "-h"] {
        let help = printed(&[form]);
        for setting in Setting::all().filter(|setting| setting.is_flag) {
            assert!(help.contains(&format!("--{} <", setting.key)), "{help}");
        }
        assert!(help.contains("--config <FILE>"), "{help}");
        assert!(!help.contains("--redis_password <"), "{help}");
        assert!(!help.contains("--cluster_secret <"), "{help}");
        assert!(help.lines().all(|line| line.len() <= 130), "{help}");
    }
    for form in ["-version", "--version", "-V"] {
        let expected = format!("redis-failover {}\n", env!("CARGO_PKG_VERSION"));
        assert_eq!(printed(&[form]), expected);
    }
}

#[test]
fn invalid_flags_and_values_are_refused() {
    for (args, expected) in [
        (&["-adr=:1"][..], "there is no flag --adr, but there is --addr; "),
        (&["-x"], "there is no flag -x; "),
        (&["--quorums=1"], "there is no flag --quorums, but there is --quorum; "),
        (&["start"], "there is no command \"start\", but there is status; "),
        (&["--", "-addr=:1"], "there is no command \"-addr=:1\"; "),
        (&["-masters"], "the flag --masters needs a value; "),
        (&["-masters", "-addr=:1"], "the flag --masters needs a value; "),
        (&["-quorum=two"], "flag -quorum: \"two\" is not a whole number of at least 0"),
        (&["-quorum="], "flag -quorum: \"\" is not a whole number of at least 0"),
        (&["-quorum=-1"], "flag -quorum: \"-1\" is not a whole number of at least 0"),
        (
            &["-crash_down_time", "-1"],
            "flag -crash_down_time: -1 is not a valid time: it must be at least 0",
        ),
        (
            &["-max_down_time=nan"],
            "flag -max_down_time: NaN is not a valid time: it must be at least 0",
        ),
        (&["-max_down_time=inf"], "flag -max_down_time: inf is not a valid time"),
        (&["-max_down_time=3s"], "flag -max_down_time: \"3s\" is not a number"),
        (&["-masters=a"], "flag -masters: \"a\" is not an address: expected host:port"),
        (&["-masters=a:1,a:1"], "flag -masters: masters has a:1 twice"),
        (
            &["-masters_state=old"],
            "flag -masters_state: \"old\" is unknown: it must be existing or new",
        ),
        (
            &["-log_level=loud"],
            "flag -log_level: \"loud\" is unknown: it must be error, warn, info, debug or trace",
        ),
        (&["-quorum=2"], "flag -quorum: quorum is 2, but the cluster has 1 voter"),
        (&["-parallel_syncs=0"], "flag -parallel_syncs: parallel_syncs must be at least 1"),
        (
            &["-failover_timeout=86401"],
            "flag -failover_timeout: failover_timeout must be at most one day",
        ),
        (
            &["-config=/nonexistent/f.toml"],
            "/nonexistent/f.toml: the config file cannot be read: No such file",
        ),
        (&["-config=/"], "/: the config file cannot be read: "),
    ] {
        let error = flags_error(args);
        assert!(error.starts_with(expected), "{args:?}: {error}");
        assert!(!error.contains('\n'), "{args:?}: {error}");
    }
}

#[test]
fn the_last_of_several_flags_wins() {
    assert_eq!(flags(&["-quorum=0", "--quorum", "1"]).policy.quorum, 1);
}

#[test]
fn later_sources_win() {
    let text = "addr = ':1'\ncheck_interval = 101\nmax_down_time = 11\nparallel_syncs = 2\n\
                masters = ['file:1']\n";
    let file = TempFile::new("precedence", text);
    let file = file.0.to_str().expect("a path in UTF-8");
    let environment = [
        ("REDIS_FAILOVER_CONFIG", file),
        ("REDIS_FAILOVER_CHECK_INTERVAL", "102"),
        ("REDIS_FAILOVER_MAX_DOWN_TIME", "12"),
        ("REDIS_FAILOVER_ADDR", ""),
        ("REDIS_FAILOVER_MASTERS", ""),
        ("REDIS_FAILOVER_PARALLEL_SYNCS", ""),
    ];
    let config = parse(&["-check_interval=103", "-raft_addr="], &environment).expect("valid");
    assert_eq!(config.policy.failover_timeout, Duration::from_secs(60), "default");
    assert_eq!(config.policy.check_interval, Duration::from_millis(103), "flag");
    assert_eq!(config.policy.max_down_time, Duration::from_secs(12), "environment");
    assert_eq!(config.policy.parallel_syncs, 2, "an empty variable is none");
    assert_eq!(config.masters, addrs(&["file:1"]), "an empty variable is none");
    assert_eq!(config.addr, None, "an empty addr is no HTTP");

    let error = parse(&["-config=/nonexistent"], &environment).expect_err("the flag wins");
    assert!(error.to_string().starts_with("/nonexistent: "), "{error}");
    let error = parse(&[], &[("REDIS_FAILOVER_QUORUM", "2")]).expect_err("too large");
    assert_eq!(
        error.to_string(),
        "environment variable REDIS_FAILOVER_QUORUM: quorum is 2, but the cluster has 1 voter"
    );
}

#[test]
fn every_setting_is_read_from_the_environment() {
    let config = parse(
        &[],
        &[
            ("REDIS_FAILOVER_BROKER", "none"),
            ("REDIS_FAILOVER_RAFT_CLUSTER", "a:1,b:2"),
            ("REDIS_FAILOVER_ZK_PATH", "/zk"),
            ("REDIS_FAILOVER_LOG_FORMAT", "json"),
            ("REDIS_FAILOVER_REDIS_USER", "monitor"),
            ("REDIS_FAILOVER_REDIS_PASSWORD", "s3cret"),
        ],
    )
    .expect("valid");
    assert_eq!(config.raft.cluster, addrs(&["a:1", "b:2"]));
    assert_eq!(config.zk.base_dir.as_deref(), Some("/zk"));
    assert_eq!(config.log.format, LogFormat::Json);
    assert_eq!(config.credentials.user.as_deref(), Some("monitor"));
    assert_eq!(password(&config.credentials), Some("s3cret"));
}
