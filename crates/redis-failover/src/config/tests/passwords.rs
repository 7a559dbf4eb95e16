//! Where passwords come from, and that they are never shown.

use super::*;

#[test]
fn passwords_come_from_file_environment_or_their_own_file() {
    let of = |config: &Config| password(&config.credentials).map(str::to_owned);
    for (content, expected) in [
        ("s3cret\n", "s3cret"),
        ("s3cret\r\n", "s3cret"),
        ("s3cret\n\n", "s3cret\n"),
        (" s3cret ", " s3cret "),
    ] {
        let file = TempFile::new("password", content);
        let config = flags(&[&file.flag("redis_password_file")]);
        assert_eq!(of(&config).as_deref(), Some(expected));
        let config = parse(
            &[&file.flag("redis_password_file")],
            &[("REDIS_FAILOVER_REDIS_PASSWORD", "other")],
        );
        assert_eq!(of(&config.expect("a later source wins")).as_deref(), Some(expected));
    }
    assert_eq!(of(&file_ok("redis_password = 's3cret'")).as_deref(), Some("s3cret"));
    // The name that a later version of the original gives it.
    assert_eq!(of(&file_ok("password = 's3cret'")).as_deref(), Some("s3cret"));
    assert_eq!(of(&file_ok("password = ''")), None);

    for (text, expected) in [
        (
            "redis_password = 'x'\nredis_password_file = 'y'",
            "f.toml:2:23: redis_password and redis_password_file are both given",
        ),
        (
            "[[group]]\nmaster='a:1'\nredis_password = 'x'\nredis_password_file = 'y'",
            "f.toml:4:23: redis_password and redis_password_file are both given",
        ),
        (
            "redis_password_file = '/nonexistent'",
            "f.toml:1:23: the password file /nonexistent cannot be read: No such file",
        ),
        (
            "[[group]]\nmaster='a:1'\nredis_password_file = '/nonexistent'",
            "f.toml:3:23: the password file /nonexistent cannot be read: No such file",
        ),
        ("redis_password_file = '/dev/null'", "f.toml:1:23: the password file /dev/null is empty"),
        (
            "redis_password_file = '/dev/zero'",
            "f.toml:1:23: the password file /dev/zero is longer than 64 KiB",
        ),
    ] {
        let error = file_error(text);
        assert!(error.starts_with(expected), "{text}\n{error}");
    }
}

#[test]
fn passwords_are_never_shown() {
    let config = file_ok(
        "redis_password = 'hunter2'\n[[group]]\nmaster = 'a:1'\nredis_password = 'hunter2'",
    );
    assert_eq!(password(config.credentials_of("a:1")), Some("hunter2"));
    assert!(!format!("{config:?} {config:#?}").contains("hunter2"));
    assert!(!format!("{:?}", Parsed::Run(Box::new(config))).contains("hunter2"));

    let mut errors = Vec::new();
    for text in [
        "redis_password = \"hunter2",
        "redis_password = 'hunter2' 'hunter2'",
        "redis_password = hunter2",
        "redis_password = 'hunter2'\nredis_password = 'hunter2'",
        "redis_password = ['hunter2']",
        "redis_password = { hunter2 = 1 }",
        "redis_pasword = 'hunter2'",
        "redis_password = 'hunter2'\nredis_password_file = 'y'",
        "redis_password = 'hunter2'\nquorum = 7",
        "masters = 'redis://:hunter2@a:1'",
        "addr = 'redis://:hunter2@a:1'",
    ] {
        let error = file(text).expect_err(text);
        errors.push(format!("{text}\n{error} {error:?}"));
    }
    let error = file("redis_password = 40440\nquorum = 7").expect_err("a number");
    assert!(!format!("{error} {error:?}").contains("40440"), "{error}");
    for args in [
        &["-redis_password=hunter2"][..],
        &["--redis_password", "hunter2"],
        &["-redis_pasword=hunter2"],
        &["-redis_pasword", "hunter2"],
        &["-masters=redis://u:hunter2@a:1"],
    ] {
        let error = parse(args, &[]).expect_err("refused");
        errors.push(format!("{args:?}\n{error} {error:?}"));
    }
    for error in errors {
        let said = error.rsplit('\n').next().expect("a line");
        assert!(!said.contains("hunter2"), "{error}");
    }
    let error = flags_error(&["-redis_password=hunter2"]);
    assert!(error.starts_with("redis_password is not a flag"), "{error}");
}
