//! Settings that change while the program runs.

use super::desk::*;

/// Hangs the master until it is replaced, and returns how many milliseconds that took.
fn hangs_for(desk: &mut Desk) -> u128 {
    let old = desk.master();
    desk.pass(120_000);
    desk.hang(old);
    let hung_at = desk.now;
    while desk.master() == old {
        desk.pass(50);
        assert!(desk.now.since(hung_at) < Duration::from_secs(30), "{:?}", desk.view());
    }
    let took = desk.now.since(hung_at).as_millis();
    desk.start(old);
    took
}

#[test]
fn a_setting_changed_at_run_time_applies_until_it_is_reset() {
    let mut desk = Desk::new();
    let tune = |desk: &mut Desk, setting, value| {
        desk.ask(Request::Tune { group: group(), changes: vec![(setting, value)] })
    };
    assert_eq!(tune(&mut desk, Tunable::MaxDownTimeMs, Some(5_000)), Answer::Done);
    desk.restart();
    assert!(hangs_for(&mut desk) >= 5_000, "a restart keeps it");
    assert_eq!(tune(&mut desk, Tunable::MaxDownTimeMs, None), Answer::Done);
    assert!(hangs_for(&mut desk) < 3_000, "the configuration says 1 s");
    for (setting, value) in [(Tunable::Quorum, 2), (Tunable::ParallelSyncs, 0)] {
        let answer = tune(&mut desk, setting, Some(value));
        assert!(matches!(answer, Answer::Refused { .. }), "{setting:?}: {answer:?}");
    }
    assert_eq!(desk.entry().settings, GivenSettings::default());
}

#[test]
fn a_new_configuration_applies_at_once_but_run_time_settings_override_it() {
    let mut desk = Desk::new();
    let configure = |desk: &mut Desk, max_down_time: u64| {
        let mut policies = Policies::default();
        policies.default.max_down_time = Duration::from_secs(max_down_time);
        policies.default.max_loading_time = policies.default.max_down_time;
        desk.handle(Event::Configured(Box::new(policies)));
    };
    configure(&mut desk, 5);
    assert!((5_000..7_500).contains(&hangs_for(&mut desk)));
    let changes = vec![(Tunable::MaxDownTimeMs, Some(9_000))];
    assert_eq!(desk.ask(Request::Tune { group: group(), changes }), Answer::Done);
    configure(&mut desk, 2);
    assert!(hangs_for(&mut desk) >= 9_000);
}

#[test]
fn a_shorter_check_interval_does_not_wait_for_the_end_of_the_old_one() {
    let mut desk = Desk::new();
    let configure = |desk: &mut Desk, check_interval| {
        let default = Policy { check_interval, ..desk.policy.clone() };
        desk.handle(Event::Configured(Box::new(Policies { default, ..Policies::default() })));
    };
    configure(&mut desk, Duration::from_mins(10));
    desk.pass(5_000);
    configure(&mut desk, Duration::from_millis(100));
    desk.hang(1);
    desk.pass(2_000);
    assert_ne!(desk.master(), 1);
}
