use super::*;
use crate::event::Probed;
use crate::instance::{Facts, Link};
use crate::knowledge::watches::Watches;
use crate::policy::Policy;
use crate::record::GroupEntry;
use crate::sample::{addr, at, master, replica, reply, with_see};

const SIGN: u64 = 100;

struct Replicas {
    entry: GroupEntry,
    watches: Watches,
    policy: Policy,
}

impl Replicas {
    fn new() -> Self {
        let entry = GroupEntry { master_run_id: Some("it".into()), ..GroupEntry::new(addr(1)) };
        Self {
            entry,
            watches: Watches::default(),
            policy: Policy { max_down_time: Duration::from_secs(1), ..Policy::default() },
        }
    }

    fn hear(&mut self, port: u16, readings: &[Facts]) -> &mut Self {
        let addr = addr(port);
        let mut watch = Watch::new(at(0), &addr, &self.policy);
        for facts in readings {
            let (seq, _) = watch.due(facts.asked_at, &self.policy).unwrap_or((u64::MAX, false));
            watch.probed(facts.asked_at, seq, reply(facts.clone()), &self.policy);
            watch.update(facts.asked_at, &self.policy);
        }
        self.watches.insert(addr.clone(), watch);
        self.entry.instances.insert(addr, crate::record::Known::default());
        self
    }

    fn verdict(&self, death: Death, down: u64, now: u64) -> Corroboration {
        let (first_sign, down) = (at(SIGN), at(down));
        let patient_until = down + self.policy.corroboration_timeout;
        with_see(at(now), &self.entry, &self.watches, &self.policy, |see| {
            let relinks = &Relinks::default();
            corroborate(&Evidence {
                see,
                relinks,
                death,
                first_sign,
                asked_at: down,
                patient_until,
            })
        })
    }
}

fn up(ms: u64, last_io_secs: u64, offset: u64) -> Facts {
    Facts { offset, ..replica(at(ms), &addr(1), Link::Up { last_io_secs }) }
}

fn down(ms: u64) -> Facts {
    replica(at(ms), &addr(1), Link::Down { since_secs: Some(0) })
}

#[test]
fn a_refusing_master_is_dead_when_every_reachable_replica_lost_its_link() {
    let mut case = Replicas::new();
    case.hear(2, &[down(101)]).hear(3, &[down(102)]);
    assert_eq!(case.verdict(Death::Refusing, SIGN, 103), Corroboration::Dead);
    case.hear(3, &[up(102, 0, 100)]);
    let Corroboration::Ask(questions) = case.verdict(Death::Refusing, SIGN, 103) else {
        panic!("a link that is up is asked again");
    };
    assert_eq!((questions[0].addr.port(), questions[0].at), (3, at(103)));
}

#[test]
fn a_replica_that_had_no_time_to_answer_yet_may_have_its_link_up() {
    let mut case = Replicas::new();
    case.hear(2, &[down(101)]).hear(3, &[]);
    let Corroboration::Ask(questions) = case.verdict(Death::Refusing, SIGN, 103) else {
        panic!("a replica that never answered is waited for");
    };
    assert_eq!((questions[0].addr.port(), questions[0].at), (3, at(103)));
    assert_eq!(case.verdict(Death::Refusing, SIGN, 300), Corroboration::Dead, "but not for ever");
}

#[test]
fn a_replica_that_keeps_contradicting_is_asked_less_often_even_in_a_new_round() {
    let mut case = Replicas::new();
    case.hear(2, &[down(600)]).hear(3, &[up(600, 0, 100)]);
    let Corroboration::Ask(questions) = case.verdict(Death::Refusing, 599, 601) else {
        panic!("a link that is up is asked again");
    };
    assert_eq!((questions[0].addr.port(), questions[0].at), (3, at(625)));
}

#[test]
fn an_old_answer_is_ignored_and_the_wait_for_a_new_one_is_limited() {
    let mut case = Replicas::new();
    case.hear(2, &[down(99)]);
    assert!(matches!(case.verdict(Death::Refusing, SIGN, 103), Corroboration::Ask(_)));
    assert_eq!(case.verdict(Death::Refusing, SIGN, SIGN + 200), Corroboration::Dead);
}

#[test]
fn a_hung_master_is_dead_once_its_replicas_are_read_even_with_links_up() {
    let mut case = Replicas::new();
    case.hear(2, &[up(1100, 0, 100)]);
    assert_eq!(case.verdict(Death::Hung, 1100, 1101), Corroboration::Dead);
    assert!(matches!(case.verdict(Death::Hung, 1101, 1102), Corroboration::Ask(_)));
}

#[test]
fn a_master_that_never_answered_is_not_dead_while_it_feeds_a_replica() {
    let mut case = Replicas::new();
    case.entry.master_run_id = None;
    case.hear(2, &[up(1100, 0, 100)]);
    assert!(matches!(case.verdict(Death::Hung, 1100, 1101), Corroboration::Contradicted { .. }));
    case.hear(2, &[up(60_000, 2, 100)]);
    assert!(matches!(
        case.verdict(Death::Hung, 60_000, 60_001),
        Corroboration::Contradicted { .. }
    ));
    case.hear(2, &[up(60_000, 60, 100)]);
    assert_eq!(
        case.verdict(Death::Hung, 60_000, 60_001),
        Corroboration::Dead,
        "it is silent to all"
    );
}

#[test]
fn a_replica_that_still_hears_from_an_unreachable_master_vetoes() {
    let mut case = Replicas::new();
    case.hear(2, &[up(1000, 0, 100), up(1200, 1, 150)]);
    let Corroboration::Contradicted { why, .. } = case.verdict(Death::Unreachable, 1100, 1201)
    else {
        panic!("its offset grew after the silence began");
    };
    assert!(why.contains("127.0.0.1:2"), "{why}");
    // The replica is read five seconds into the silence, and heard from the master a second before.
    case.hear(2, &[up(5100, 1, 100)]);
    assert!(matches!(
        case.verdict(Death::Unreachable, 1100, 5101),
        Corroboration::Contradicted { .. }
    ));
}

#[test]
fn an_idle_unreachable_master_is_dead_only_after_its_ping_period() {
    let mut case = Replicas::new();
    case.hear(2, &[up(6000, 9, 100)]);
    assert!(matches!(
        case.verdict(Death::Unreachable, 1100, 6001),
        Corroboration::Contradicted { .. }
    ));
    case.hear(2, &[up(12_200, 13, 100)]);
    assert_eq!(case.verdict(Death::Unreachable, 1100, 12_201), Corroboration::Dead);
    // If the master reported its ping period, that period is used.
    case.hear(1, &[Facts { ping_period_secs: Some(1), ..master(at(0)) }]);
    case.hear(2, &[up(3200, 4, 100)]);
    assert_eq!(case.verdict(Death::Unreachable, 1100, 3201), Corroboration::Dead);
}

#[test]
fn a_down_link_confirms_at_once_and_servers_that_do_not_follow_are_ignored() {
    let mut case = Replicas::new();
    case.hear(2, &[down(1100)]);
    case.hear(3, &[replica(at(1100), &addr(9), Link::Up { last_io_secs: 0 })]);
    case.hear(4, &[master(at(1100))]);
    assert_eq!(case.verdict(Death::Unreachable, 1100, 1101), Corroboration::Dead);
}

#[test]
fn a_refusal_that_a_replica_contradicts_for_long_is_judged_like_unreachable() {
    let mut case = Replicas::new();
    case.hear(2, &[up(1200, 0, 100)]);
    assert!(matches!(
        case.verdict(Death::Refusing, SIGN, 1201),
        Corroboration::Contradicted { .. }
    ));
}

#[test]
fn a_hung_master_that_turns_unreachable_is_alive_while_a_replica_hears_from_it() {
    let mut case = Replicas::new();
    let mut watch = Watch::new(at(0), &addr(1), &case.policy);
    watch.ended(at(SIGN));
    let (seq, _) = watch.due(at(SIGN), &case.policy).expect("it is asked at once");
    watch.accepted(at(SIGN + 1), &case.policy);
    case.entry.instances.insert(addr(1), crate::record::Known::default());
    case.watches.insert(addr(1), watch.clone());
    case.hear(2, &[up(9_000, 0, 900)]);
    assert_eq!(
        case.verdict(Death::Hung, 9_000, 9_001),
        Corroboration::Dead,
        "it accepts and is silent"
    );
    watch.probed(at(8_000), seq, Probed::Unreachable("no answer".to_owned()), &case.policy);
    case.watches.insert(addr(1), watch);
    assert!(matches!(case.verdict(Death::Hung, 9_000, 9_001), Corroboration::Contradicted { .. }));
    case.hear(2, &[up(9_000, 9, 900)]);
    assert_eq!(case.verdict(Death::Hung, 9_000, 9_001), Corroboration::Dead, "the news is older");
}

#[test]
fn a_replica_that_has_heard_the_master_still_objects_while_its_next_answer_is_late() {
    let mut case = Replicas::new();
    case.hear(2, &[down(1_101)]).hear(3, &[up(200, 0, 100), up(900, 0, 150)]);
    let verdict = case.verdict(Death::Unreachable, 1_100, 1_300);
    assert!(matches!(verdict, Corroboration::Contradicted { .. }), "{verdict:?}");
    assert_eq!(case.verdict(Death::Unreachable, 1_100, 12_200), Corroboration::Dead, "it expires");
    case.hear(3, &[up(200, 0, 100), up(900, 0, 100)]);
    assert_eq!(case.verdict(Death::Unreachable, 1_100, 1_300), Corroboration::Dead, "no news");
}
