//! The tables of groups, instances, hooks and fronts.

use super::*;

#[test]
fn group_names() {
    let longest = "n".repeat(GROUP_NAME_BYTES_MAX);
    for name in ["a", "cache-1", "größe", "127.0.0.1:6379", &longest] {
        assert_eq!(check_group_name(name), Ok(()), "{name}");
    }
    let too_long = "n".repeat(GROUP_NAME_BYTES_MAX + 1);
    for name in ["", "a,b", "a/b", "a b", "a\tb", "a\u{7f}", "a\u{a0}b", ".", "..", &too_long] {
        assert!(check_group_name(name).is_err(), "{name:?}");
    }
}

#[test]
fn group_settings_override_the_global_ones() {
    let text = "
        masters = 'bare:1, bare:2'
        max_down_time = 5
        quorum = 1
        redis_user = 'all'
        redis_password = 'common'
        [[group]]
        name = 'own'
        master = '[::1]:6379'
        replicas = ['r.example:1', 'r.example:2']
        check_interval = 50
        max_down_time = 0.5
        crash_down_time = 0.1
        quorum = 0
        parallel_syncs = 3
        max_lag_bytes = 4
        failover_timeout = 6
        on_failed_failover = 'retry'
        before_failover_timeout_ms = 7
        redis_password = 'special'
        [[group]]
        master = 'open:1'
        redis_user = ''
        redis_password = ''
    ";
    let file_text = TempFile::new("groups", text);
    let config = flags(&[&file_text.flag("config"), "-max_down_time=4"]);
    let names: Vec<_> = config.all_groups().map(|group| group.name).collect();
    assert_eq!(names, ["bare:1", "bare:2", "own", "open:1"]);
    assert_eq!(config.groups[0].replicas, addrs(&["r.example:1", "r.example:2"]));

    let own = config.policy_of("own");
    let expected = Policy {
        check_interval: Duration::from_millis(50),
        max_down_time: Duration::from_millis(500),
        max_loading_time: Duration::from_millis(500),
        crash_down_time: Duration::from_millis(100),
        quorum: 0,
        parallel_syncs: 3,
        max_lag_bytes: 4,
        failover_timeout: Duration::from_secs(6),
        on_failed_failover: OnFailedFailover::Retry,
        before_failover_timeout: Duration::from_millis(7),
        ..Policy::default()
    };
    assert_eq!(*own, expected);
    for name in ["bare:1", "open:1", "registered later"] {
        let policy = config.policy_of(name);
        assert_eq!(policy.max_down_time, Duration::from_secs(4), "the flag wins");
        assert_eq!(policy.max_loading_time, Duration::from_secs(4));
        assert_eq!(policy.quorum, 1);
    }

    let own = config.credentials_of("own");
    assert_eq!(own.user.as_deref(), Some("all"), "what is not overridden holds");
    assert_eq!(password(own), Some("special"));
    let open = config.credentials_of("open:1");
    assert_eq!((open.user.as_deref(), password(open)), (None, None));
    assert_eq!(password(config.credentials_of("bare:1")), Some("common"));
}

#[test]
fn the_maximum_number_of_groups_is_read_and_one_more_is_refused() {
    let groups = |count: usize| {
        let group = |n| format!("[[group]]\nname = 'g{n}'\nmaster = 'host-{n}:6379'\nquorum = 1\n");
        (0..count).map(group).collect::<String>()
    };
    assert_eq!(file_ok(&groups(GROUPS_MAX)).groups.len(), GROUPS_MAX);
    let error = file_error(&("masters = 'a:1'\n".to_owned() + &groups(GROUPS_MAX)));
    assert_eq!(
        error,
        "f.toml:1:11: 20001 masters and groups are configured, but one node guards at most 20000"
    );
}

#[test]
fn instances_of_a_group_have_priorities_locations_and_rules() {
    let config = file_ok(
        "[[group]]\nmaster = 'a:1'\nfailover_across_locations = 'last'\n\
         [[group.instance]]\naddr = 'b:1'\npriority = 10\nlocation = 'east'\nrule = 'prefer_not'\n\
         [[group.instance]]\naddr = 'c:1'\nrule = 'never'",
    );
    let policy = config.groups[0].policy.clone().expect("it has its own");
    assert_eq!(policy.across_locations, AcrossLocations::Last);
    let set = |addr: &str| policy.instances[&addr.parse().expect("an address")].clone();
    let expected = InstancePolicy {
        priority: Some(10),
        location: Some("east".to_owned()),
        rule: Some(Rule::PreferNot),
    };
    assert_eq!(set("b:1"), expected);
    assert_eq!(set("c:1"), InstancePolicy { rule: Some(Rule::Never), ..Default::default() });
}

#[test]
fn scripts_are_set_for_all_groups_and_for_one() {
    let config = file_ok(
        "notification_script = '/bin/true'\nclient_reconfig_script = '/bin/true'\n\
         [[group]]\nname = 'quiet'\nmaster = 'a:1'\nnotification_script = ''\n\
         [[group]]\nname = 'usual'\nmaster = 'b:1'",
    );
    let script = Some(Path::new("/bin/true"));
    assert_eq!(config.scripts_of("usual").notification.as_deref(), script);
    assert_eq!(config.scripts_of("quiet").notification, None);
    assert_eq!(config.scripts_of("quiet").client_reconfig.as_deref(), script);
    let error = file_error("notification_script = '/nonexistent/notify'");
    assert!(
        error.starts_with("f.toml:1:23: notification_script /nonexistent/notify cannot be run")
    );
    let error = file_error("[[group]]\nmaster = 'a:1'\nbefore_failover_script = 'Cargo.toml'");
    assert!(error.starts_with("f.toml:3:26: group \"a:1\": "), "{error}");
    assert!(error.ends_with("is not executable; run chmod +x on it"), "{error}");
    let error = file_error("script_env = ['REDIS_FAILOVER_REDIS_PASSWORD']");
    assert!(error.contains("may be a password"), "{error}");
    assert!(file_error("script_timeout = 0").contains("more than 0"));
    assert!(file_error("script_retry_delay = 9999").contains("at most an hour"));
}

#[test]
fn webhooks_have_their_own_tables_and_hide_their_secrets() {
    let config = file_ok(
        "[[webhook]]\nurl = 'http://pager.example:8080/v2/T0KEN'\nsecret = 's3cret'\n\
         events = ['after_failover', 'halted']\ngroups = ['cache']\ntimeout_ms = 250\n\
         [[webhook]]\nname = 'chat'\nurl = 'http://chat.example'",
    );
    let [pager, chat] = &config.webhooks[..] else { panic!("two: {config:?}") };
    assert_eq!((pager.name.as_str(), chat.name.as_str()), ("pager.example", "chat"));
    assert_eq!(pager.events, [HookEvent::AfterFailover, HookEvent::Halted].into());
    assert_eq!(pager.timeout, ms(250));
    assert!(chat.events.contains(&HookEvent::QuorumLost), "everything is told");
    assert!(!chat.events.contains(&HookEvent::BeforeFailover), "and nothing is asked");
    let shown = format!("{config:?}");
    assert!(!shown.contains("T0KEN") && !shown.contains("s3cret"), "{shown}");

    let wrong = |lines: &str| file_error(&format!("[[webhook]]\n{lines}"));
    assert!(wrong("url = 'ftp://x'").contains("must begin with http://"));
    assert!(wrong("url = 'http://u:p4ss@x'").contains("contains a login"));
    assert!(wrong("name = 'x'").contains("is missing"));
    assert!(wrong("url = 'http://x'\nevents = []").contains("has no events"));
    assert!(wrong("url = 'http://x'\nevents = ['odown']").contains("there is no event \"odown\""));
    assert!(wrong("url = 'http://x'\ncolour = 'red'").contains("unknown key \"colour\""));
    assert!(wrong("url = 'http://x'\nname = 'handler-1'").contains("needs another name"));
    assert!(
        wrong("url = 'http://x'\n[[webhook]]\nurl = 'http://x'").contains("needs another name")
    );
    for line in ["url = 'http://u:p4ss@x'", "url = 'http://x'\nsecret = 5"] {
        assert!(!wrong(line).contains("p4ss"), "{line}");
    }
}

#[test]
fn xcodis_and_codis_settings_apply_to_the_named_groups() {
    let config = file_ok(
        "[xcodis]\naddr = ['zk-1', 'zk-2:2182']\nproduct = 'shop'\ngroups = 'all'\nack_timeout_ms = 500\n\
         [codis]\ndashboard = '10.0.0.9:18080'\nproduct = 'shop'\ngroups = ['carts', 'sessions']",
    );
    let group = |name: &str| failover_core::node::GroupName::new(name).expect("a name");
    assert_eq!(config.xcodis.servers(), ["zk-1:2181", "zk-2:2182"]);
    assert_eq!(config.xcodis.base(), "/zk/codis/db_shop");
    assert_eq!(config.xcodis.ack_timeout, ms(500));
    assert!(config.xcodis.groups.contains(&group("whichever")));
    assert!(config.codis.groups.contains(&group("carts")));
    assert!(!config.codis.groups.contains(&group("others")));

    let wrong = [
        ("[xcodis]\nproduct = 'shop'", "f.toml:2:11: xcodis_product is given, but xcodis_groups"),
        ("[xcodis]\ngroups = 'all'", "f.toml:2:10: xcodis_groups is given, but xcodis_addr is"),
        (
            "[xcodis]\ngroups = ['all', 'x']",
            "f.toml:2:10: groups: \"all\" cannot be combined with names",
        ),
        ("[xcodis]\ngroups = ['a/b']", "f.toml:2:10: groups: \"a/b\": the name has a comma"),
        ("[codis]\ndashboard = 'http://d:1'", "f.toml:2:13: dashboard: "),
        ("[codis]\ntimeout = 5", "f.toml:2:1: unknown key \"timeout\" in [codis]"),
        (
            "[codis]\ndashboard = 'd:1'\nproduct = 'p'\ngroups = 'all'\ntimeout_ms = 0",
            "f.toml:5:14: codis_timeout_ms is 0, but must be more than 0",
        ),
    ];
    for (lines, words) in wrong {
        let error = file_error(lines);
        assert!(error.starts_with(words), "{error}");
    }
}

#[test]
fn fronts_have_tables_of_their_own() {
    let config = file_ok(
        "[[front]]\nlisten = ':6400'\ngroup = 'shop'\n\
         [[front]]\nlisten = '127.0.0.1:6401'\ngroup = 'shop'\nrole = 'prefer-replica'\n\
         hold_max_ms = 250\nhold_max_mb = 2\nmax_lag_bytes = 77",
    );
    let [writes, reads] = &config.fronts[..] else { panic!("two: {config:?}") };
    assert_eq!((writes.settings.role, writes.settings.hold_max), (Role::Master, ms(10_000)));
    assert_eq!(reads.settings.role, Role::PreferReplica);
    assert_eq!((reads.settings.hold_max, reads.settings.hold_bytes_max), (ms(250), 2 << 20));
    assert_eq!(reads.max_lag_bytes, 77);

    let wrong = |lines: &str| file_error(&format!("[[front]]\n{lines}"));
    assert!(wrong("group = 'shop'").contains("has no listen"));
    assert!(wrong("listen = ':6400'").contains("has no group"));
    assert!(
        wrong("listen = ':6400'\ngroup = 'shop'\ncolour = 1").contains("unknown key \"colour\"")
    );
    assert!(
        wrong("listen = ':6400'\ngroup = 'shop'\nmax_lag_bytes = 1").contains("is for replicas")
    );
    assert!(wrong("listen = ':6400'\ngroup = 'shop'\nrole = 'slave'").contains("prefer-replica"));
    assert!(wrong("listen = ':11000'\ngroup = 'shop'").contains("another listener"));
    let config = Config {
        sentinel_addr: "127.0.0.1:26379".parse().ok(),
        sentinel_more_addrs: vec!["127.0.0.2:26379".parse().expect("an address")],
        ..file_ok("[[front]]\nlisten = '127.0.0.2:26379'\ngroup = 'shop'")
    };
    assert!(config.validate().expect_err("in use").to_string().contains("another listener"));
}

#[test]
fn a_mistake_in_a_later_webhook_or_front_is_reported_at_its_table() {
    let webhook = "[[webhook]]\nurl = 'http://pager'\n[[webhook]]\n";
    let front = "[[front]]\nlisten = ':1'\ngroup = 'a'\n[[front]]\nlisten = ':1'\ngroup = 'b'";
    for (text, expected) in [
        (webhook.to_owned(), "f.toml:3:1: the url of this webhook is missing"),
        (format!("{webhook}url = 'pager.example/x'"), "f.toml:3:1: the url of this webhook is not"),
        (front.to_owned(), "f.toml:4:1: the front at"),
    ] {
        let error = file_error(&text);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_user_of_the_servers_without_a_password_is_warned_of() {
    let group = "[[group]]\nmaster = 'a:1'\n";
    for (text, is_warned) in [
        ("redis_user = 'guard'\n".to_owned(), true),
        (format!("{group}redis_user = 'guard'\n"), true),
        ("redis_user = 'default'\n".to_owned(), false),
        ("redis_user = 'guard'\nredis_password = 'x'\n".to_owned(), false),
        (format!("redis_user = 'guard'\n{group}redis_password = 'x'\n"), false),
        (
            format!("redis_user = 'guard'\nredis_password = 'x'\n{group}redis_password = ''\n"),
            false,
        ),
    ] {
        let warnings = file_ok(&text).warnings().concat();
        assert_eq!(warnings.contains("redis_user guard is not used"), is_warned, "{text}");
        assert_eq!(warnings.is_empty(), !is_warned, "{text}");
    }
}

#[test]
fn hooks_that_would_do_nothing_are_warned_of() {
    let webhook = "[[webhook]]\nurl = 'http://pager'\ngroups = 'all'\n";
    assert!(file_ok(webhook).warnings().concat().contains("leave out groups"));
    let named = format!("{webhook}[[group]]\nname = 'all'\nmaster = 'a:1'");
    assert_eq!(file_ok(&named).warnings(), [""; 0]);

    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("veto.sh");
    for (text, is_warned) in [("#!/bin/sh\r\nexit 1\r\n", true), ("#!/bin/sh\necho '\r\n'", false)]
    {
        std::fs::write(&path, text).expect("the directory is ours");
        let mut config = Config::default();
        config.scripts.before_failover = Some(path.clone());
        assert_eq!(config.warnings().concat().contains("Windows line ends"), is_warned, "{text:?}");
    }
}
