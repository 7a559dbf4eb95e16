//! The configuration file as people write and save it.

use super::*;

#[test]
fn damaged_files_are_read_or_refused() {
    let shipped = include_str!("../../../../../etc/failover.toml");
    let groups = "[[group]]\nname = \"a\"\nmaster = \"a:1\"\nreplicas = [\"b:2\"]\n[[group.instance]]\naddr = \"b:2\"\npriority = 1\n\
                  [[webhook]]\nurl = \"http://a/\"\nevents = [\"halted\"]\n[[front]]\nlisten = \":1\"\ngroup = \"a\"\n";
    let settings: String =
        shipped.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
    for input in crate::damage::damaged(&[settings.as_bytes(), groups.as_bytes()]) {
        let Ok(text) = crate::text_file::decode(&input) else { continue };
        let mut draft = Draft::default();
        if let Ok(file) = file::parse(Path::new("damaged.toml"), &text) {
            let _ = draft.add_file(file).and_then(|()| draft.finish());
        }
    }
}

#[test]
fn mistakes_in_the_file_have_a_position() {
    for (text, expected) in [
        ("addr = ':1'\n  qourum = 1", "f.toml:2:3: unknown key \"qourum\""),
        ("addr = ", "f.toml:1:"),
        ("addr = ':1'\naddr = ':2'", "f.toml:2:1: duplicate key"),
        ("# é\n[raft]\nadr = ''", "f.toml:3:1: unknown key \"adr\" in [raft]"),
        ("raft_addr = 'a:1'", "f.toml:1:1: unknown key \"raft_addr\"; write it as addr in [raft]"),
        (
            "[zk]\nquorum = 1",
            "f.toml:2:1: unknown key \"quorum\" in [zk]; write it above all tables",
        ),
        ("[consul]\naddr = ''", "f.toml:1:2: unknown key \"consul\""),
        ("fence = 'none'", "f.toml:1:1: unknown key \"fence\""),
        (
            "fencing = 'yes'",
            "f.toml:1:11: fencing: \"yes\" is unknown: it must be none or min-replicas",
        ),
        ("raft = 1", "f.toml:1:1: \"raft\" is a table: write [raft]"),
        (
            "check_interval = '1000'",
            "f.toml:1:18: check_interval: this is a text, but must be a number without quotes",
        ),
        ("quorum = 1.0", "f.toml:1:10: quorum: \"1\" is not a whole number"),
        (
            "quorum = true",
            "f.toml:1:10: quorum: this is true or false, but must be a whole number without quotes",
        ),
        (
            "cluster_open = 'true'",
            "f.toml:1:16: cluster_open: this is a text, but must be true or false, without quotes",
        ),
        (
            "quorum = 99999999999999999999",
            "f.toml:1:10: quorum: this is a number that is too large",
        ),
        ("addr = 11000", "f.toml:1:8: addr: this is a number, but must be a text in quotes"),
        ("masters = [\n  'a:1', 'b'\n]", "f.toml:2:10: masters: \"b\" is not an address"),
        (
            "masters = ['a:1', 2]",
            "f.toml:1:19: masters: this is a number, but must be a text in quotes",
        ),
        ("masters = 'é:1'", "f.toml:1:11: masters: \"é:1\" is not an address"),
        ("masters = ['a:1', 'A:1']", "f.toml:1:11: masters has a:1 twice"),
        (
            "broker = 'consul'",
            "f.toml:1:10: broker: \"consul\" is unknown: it must be none, raft, zk or etcd",
        ),
        ("x = 'é' # \nquorum = 2", "f.toml:1:1: unknown key"),
        ("# é\nquorum = 2", "f.toml:2:10: quorum is 2, but the cluster has 1 voter"),
        (
            "crash_down_time = 4",
            "f.toml:1:19: crash_down_time (4 s) must not be longer than max_down_time (3 s)",
        ),
        ("check_interval = 1", "f.toml:1:18: check_interval is 1 ms, but must be at least 10 ms"),
        ("group = 1", "f.toml:1:1: a group is written [[group]]"),
        ("[group]\nmaster = 'a:1'", "f.toml:1:2: a group is written [[group]]"),
        ("group = ['a:1']", "f.toml:1:10: a group is written [[group]]"),
        ("[[group]]\nname = 'a'", "f.toml:1:1: this group has no master"),
        ("[[group]]\nmaster = 'a'", "f.toml:2:10: master: \"a\" is not an address"),
        (
            "[[group]]\nmaster = 'a:1'\nreplicas = ['b']",
            "f.toml:3:13: replicas: \"b\" is not an address",
        ),
        (
            "[[group]]\nmaster = 'a:1'\ncooldowns = 1",
            "f.toml:3:1: unknown key \"cooldowns\" in [[group]]",
        ),
        (
            "[[group]]\nmaster = 'a:1'\naddr = ':1'",
            "f.toml:3:1: unknown key \"addr\" in [[group]]; it is set for the whole node",
        ),
        (
            "[[group]]\nmaster = 'a:1'\nname = 'b,c'",
            "f.toml:3:8: group \"b,c\": the name has a comma",
        ),
        ("[[group]]\nmaster = 'a:1'\nname = ''", "f.toml:3:8: group \"\": the name is empty"),
        ("[[group]]\nmaster = 'a:1'\nquorum = 2", "f.toml:3:10: group \"a:1\": quorum is 2, but"),
        (
            "[[group]]\nmaster = 'a:1'\nmax_down_time = 1\n[[group]]\nmaster = 'b:1'\ncrash_down_time = 5",
            "f.toml:6:19: group \"b:1\": crash_down_time (5 s)",
        ),
        (
            "crash_down_time = 2\n[[group]]\nmaster = 'a:1'\nmax_down_time = 1",
            "f.toml:4:17: group \"a:1\": crash_down_time (2 s)",
        ),
        (
            "[[group]]\nmaster = 'a:1'\nname = 'x'\n[[group]]\nmaster = 'b:1'\nname = 'x'",
            "f.toml:6:8: group \"x\": there is another group of this name",
        ),
        (
            "[[group]]\nmaster = 'a:1'\n[[group]]\nmaster = 'a:1'",
            "f.toml:4:10: group \"a:1\": there is another group of this name",
        ),
        (
            "[[group]]\nmaster = 'a:1'\nname = 'x'\n[[group]]\nmaster = 'b:1'\nreplicas = ['a:1']",
            "f.toml:6:12: group \"b:1\": a:1 is already an instance of the group \"x\"",
        ),
        (
            "[[group]]\nmaster = 'a:1'\nreplicas = ['a:1']",
            "f.toml:3:12: group \"a:1\": a:1 is written twice",
        ),
        (
            "masters = ['a:1']\n[[group]]\nname = 'x'\nmaster = 'a:1'",
            "f.toml:4:10: group \"x\": a:1 is already an instance of the group \"a:1\"",
        ),
        (
            "masters = ['a:1']\n[[group]]\nname = 'A:1'\nmaster = 'b:1'",
            "f.toml:3:8: group \"A:1\": the name is the address of an instance of the group \"a:1\"",
        ),
    ] {
        let error = file_error(text);
        assert!(error.starts_with(expected), "{text}\n{error}");
        assert!(!error.contains('\n'), "{text}\n{error}");
    }
}

#[test]
fn the_originals_file_is_understood() {
    let config = flags(&["-config", ORIGINAL]);
    assert_eq!(config.broker, BrokerKind::Raft);
    assert_eq!(config.node, "127.0.0.1:12000");
    assert_eq!(config.addr.expect("an address").to_string(), "127.0.0.1:11000");
    assert_eq!(config.masters, addrs(&["127.0.0.1:6379"]));
    assert_eq!(config.masters_state, SavedState::Existing);
    let expected = Policy { command_timeout: ms(225), ..Policy::default() };
    assert_eq!(config.policy, expected);
    assert_eq!(config.raft.addr, Some("127.0.0.1:12000".parse().expect("an address")));
    assert_eq!(config.raft.data_dir.as_deref(), Some(Path::new("./var")));
    assert_eq!(config.raft.log_dir, None);
    assert_eq!(config.raft.cluster, addrs(&["127.0.0.1:12000"]));
    assert_eq!(config.raft.cluster_state, SavedState::Existing);
    assert_eq!(config.zk.addr, ["127.0.0.1:2181"]);
    assert_eq!(config.zk.base_dir.as_deref(), Some("/zk/redis-failover"));
    assert_eq!(flags(&["-config", ORIGINAL, "-broker=none"]).policy, Policy::default());
}

#[test]
fn the_shipped_file_starts_as_it_is_and_has_every_default() {
    let config = flags(&["-config", SHIPPED]);
    assert_eq!(format!("{config:?}"), format!("{:?}", Config::default()));
    let config = Config::from_file(Path::new(SHIPPED)).expect("valid");
    assert_eq!(format!("{config:?}"), format!("{:?}", Config::default()));

    let shipped = read_file(Path::new(SHIPPED)).expect("readable");
    for setting in Setting::all() {
        let written = shipped.given.iter().any(|given| given.setting.key == setting.key);
        assert!(written, "{} is in etc/failover.toml", setting.key);
    }
}

#[test]
fn invisible_and_pasted_characters_in_the_file_are_explained() {
    for (text, expected) in [
        ("check_interval\u{A0}= 5", ":1:15: a special space character"),
        ("# x\nmasters = “a:1”", ":2:11: a typographic quotation mark (U+201C) is here; write \""),
        ("```toml\ncheck_interval = 5\n```", ":1:1: this line marks the beginning"),
        ("check_interval = 5\n```", ":2:1: this line marks the beginning"),
        ("\u{200B}check_interval = 5", ":1:1: an invisible character (U+200B)"),
    ] {
        let file = TempFile::new("mistaken.toml", text);
        let error = flags_error(&[&file.flag("config")]);
        assert!(error.contains(expected), "{text:?}: {error}");
    }
    // Inside a string, these characters are kept unchanged.
    let file = TempFile::new("itself.toml", "redis_user = '“\u{A0}”' # ‘\u{A0}’");
    assert_eq!(flags(&[&file.flag("config")]).credentials.user.as_deref(), Some("“\u{A0}”"));
}

#[test]
fn a_file_is_read_however_it_was_saved() {
    let text = "\u{FEFF}check_interval = 50\r\n";
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = TempFile::new("utf-16.toml", "");
    std::fs::write(&file.0, bytes).expect("it is ours");
    assert_eq!(flags(&[&file.flag("config")]).policy.check_interval, Duration::from_millis(50));
    std::fs::write(&file.0, b"check_interval = 5\n# f\xFCr alle").expect("it is ours");
    let error = flags_error(&[&file.flag("config")]);
    assert!(error.contains(":2:4: this character is not UTF-8"), "{error}");
}

#[test]
fn lists_and_words_are_understood_as_people_write_them() {
    let expected = ["a:1", "b:2"];
    for list in
        ["a:1,b:2", "a:1;b:2", "a:1 b:2", "a:1, b:2;", "redis://a:1 redis://b:2/0", "a:1\nb:2"]
    {
        let masters = flags(&[&format!("-masters={list}")]).masters;
        assert_eq!(masters.iter().map(ToString::to_string).collect::<Vec<_>>(), expected, "{list}");
    }
    assert_eq!(flags(&["-zk_addr=a:1; b"]).zk.addr, ["a:1", "b"]);
    for (address, expected) in [
        ("rediss://a:1", "asks for TLS"),
        ("http://a:1", "http:// is not an address of a server"),
        ("redis://:pw@a:1", "an address must not contain a login"),
        ("redis://:p,w;@a:1", "an address must not contain a login"),
        ("redis://a:1/0?password=pw", "an address must not contain a login"),
        ("a:1,password=pw", "an address must not contain a login"),
        ("a:1/x", "is not an address"),
    ] {
        let error = flags_error(&[&format!("-masters={address}")]);
        assert!(error.contains(expected) && !error.contains("pw"), "{address}: {error}");
    }
    assert_eq!(flags(&["-log_level=INFO"]).log.level, LogLevel::Info);
    assert_eq!(flags(&["-broker=None", "-cluster_open=TRUE"]).broker, BrokerKind::None);
}
