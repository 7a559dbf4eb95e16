use super::*;
use crate::event::{Health, Probed};
use crate::instance::{Flavor, Link, Memory, Role};
use crate::knowledge::watches::Watches;
use crate::policy::{AcrossLocations, InstancePolicy, Policy};
use crate::record::{Attempt, FullCopy, GivenRule, GroupEntry, Kind, Known, Rule};
use crate::sample::{addr, at, id, master, replica, reply, with_see};
use crate::time::Time;
use crate::watch::Watch;

const DOWN: Link = Link::Down { since_secs: Some(1) };

struct Case {
    entry: GroupEntry,
    watches: Watches,
    policy: Policy,
    tried: Vec<Attempt>,
    emptied: bool,
}

impl Case {
    /// A dead master on port 1, last seen at offset 100.
    fn new() -> Self {
        let mut entry = GroupEntry::new(addr(1));
        entry.lineage = vec![id("h")];
        let mut case = Self {
            entry,
            watches: Watches::default(),
            policy: Policy::default(),
            tried: Vec::new(),
            emptied: false,
        };
        case.hear(1, master(at(0)));
        case
    }

    fn hear(&mut self, port: u16, facts: Facts) {
        let addr = addr(port);
        let now = facts.asked_at;
        let mut watch = Watch::new(at(0), &addr, &self.policy);
        let (seq, _) = watch.due(at(0), &self.policy).expect("asked");
        watch.probed(now, seq, reply(facts), &self.policy);
        watch.update(now, &self.policy);
        self.entry.instances.insert(addr.clone(), Known { attached: true, ..Known::default() });
        self.watches.insert(addr, watch);
    }

    fn replica(&mut self, port: u16, change: impl FnOnce(&mut Facts)) -> &mut Self {
        let mut facts = replica(at(10), &addr(1), DOWN);
        facts.run_id = Some(format!("run-{port}").into());
        change(&mut facts);
        self.hear(port, facts);
        self
    }

    fn elect(&self) -> Election {
        with_see(at(11), &self.entry, &self.watches, &self.policy, |see| {
            let (tried, emptied, read_after) = (&self.tried, self.emptied, Some(at(6)));
            elect(&Contest { tried, emptied, read_after, ..see.contest(Some(at(5))) })
        })
    }

    fn chosen(&self) -> Option<u16> {
        self.elect().chosen.map(|addr| addr.port())
    }

    fn refusal(&self, port: u16) -> String {
        let places = self.elect().ranking;
        let place = places.into_iter().find(|place| place.addr == addr(port)).expect("is ranked");
        place.refused.unwrap_or_default()
    }
}

#[test]
fn among_equals_the_lower_priority_wins_then_the_run_id() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.priority = 20).replica(3, |facts| facts.priority = 10);
    assert_eq!(case.chosen(), Some(3));
    let mut case = Case::new();
    case.replica(2, |_| ()).replica(3, |facts| facts.run_id = Some("run-0".into()));
    assert_eq!(case.chosen(), Some(3));
}

#[test]
fn the_most_advanced_replica_wins_over_a_better_priority_with_a_note() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.priority = 1).replica(3, |facts| facts.offset = 150);
    let election = case.elect();
    assert_eq!(election.chosen, Some(addr(3)));
    assert_eq!(election.ranking[0].addr, addr(2), "the ranking is by priority");
    assert!(election.note.expect("a note").contains("50 bytes behind"));
}

#[test]
fn a_redis_without_an_append_only_file_ranks_no_lower() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.log_is_empty = true).replica(3, |_| ());
    assert_eq!(case.chosen(), Some(2));
}

#[test]
fn priority_0_is_never_promoted() {
    let mut case = Case::new();
    case.replica(2, |facts| {
        facts.priority = 0;
        facts.offset = 999;
    });
    assert_eq!(case.chosen(), None);
    assert!(case.refusal(2).contains("priority 0"));
    case.replica(3, |_| ());
    assert_eq!(case.chosen(), Some(3));
}

#[test]
fn a_foreign_history_is_refused_and_an_older_one_of_the_group_is_accepted() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.replication_id = Some(id("other")));
    assert!(case.refusal(2).contains("another replication history"));
    case.replica(2, |facts| {
        facts.replication_id = Some(id("other"));
        facts.second_replication_id = Some(id("h"));
    });
    assert_eq!(case.chosen(), Some(2));
    case.entry.lineage.insert(0, id("newer"));
    assert_eq!(case.chosen(), Some(2));
}

/// A master that restarted begins a history when its first replica comes, and is gone before it is read again.
#[test]
fn a_replica_that_finished_a_copy_of_a_master_that_is_gone_has_its_history() {
    // The master is gone since 5.
    for (was_demoted, seen_to_go, link, asked_at, chosen) in [
        (false, true, Link::Syncing, 11, 3),
        (false, true, Link::Syncing, 91, 3),
        (false, false, Link::Syncing, 11, 2),
        (false, true, DOWN, 11, 3),
        // The copy may come from any process.
        (false, true, DOWN, 91, 2),
        // As a replica, the recorded master passed on the data of another master.
        (true, true, Link::Syncing, 11, 2),
    ] {
        let mut case = Case::new();
        if was_demoted {
            case.hear(1, replica(at(0), &addr(4), DOWN));
        }
        case.replica(2, |facts| facts.offset = 90);
        case.replica(3, |facts| {
            facts.role = Role::Replica { master: addr(1), link: link.clone() };
        });
        let watch = case.watches.get_mut(&addr(3)).expect("it was heard");
        let mut has = watch.facts().expect("it was read").clone();
        has.asked_at = at(asked_at);
        has.role = Role::Replica { master: addr(1), link: DOWN };
        has.replication_id = Some(id("begun"));
        has.offset = 5;
        watch.read(at(asked_at), has);
        if seen_to_go {
            let master = case.watches.get_mut(&addr(1)).expect("it was heard");
            master.ended(at(5));
            let (seq, _) = master.due(at(5), &case.policy).expect("asked at once");
            master.probed(at(6), seq, Probed::Refused, &case.policy);
            master.update(at(6), &case.policy);
        }
        assert_eq!(case.chosen(), Some(chosen), "{was_demoted} {seen_to_go} {link:?} {asked_at}");
        case.hear(4, Facts { run_id: None, replication_id: Some(id("begun")), ..master(at(10)) });
        assert_eq!(case.chosen(), Some(2), "another master calls that history its own");
    }
}

/// The facts as LedisDB reports them.
fn of_ledisdb(facts: Facts) -> Facts {
    Facts { flavor: Flavor::Ledisdb, run_id: None, replication_id: None, ..facts }
}

#[test]
fn a_second_ledisdb_master_is_a_candidate_only_if_the_open_failover_promoted_it() {
    let (second, stray) = (master(at(10)), replica(at(10), &addr(4), DOWN));
    for (kind, facts, chosen) in [
        (Kind::Failover, &second, Some(2)),
        (Kind::Demotion, &second, None),
        (Kind::Failover, &stray, None),
    ] {
        let mut case = Case::new();
        case.entry.lineage.clear();
        case.hear(1, of_ledisdb(master(at(0))));
        case.entry = with_see(at(11), &case.entry, &case.watches, &case.policy, |see| {
            see.open_saga(&addr(2), see.new_history(kind, String::new()))
        });
        case.hear(2, of_ledisdb(facts.clone()));
        assert_eq!(case.chosen(), chosen, "{kind:?} {:?}", facts.role);
    }
}

#[test]
fn a_ledisdb_master_by_hand_must_have_as_much_as_the_recorded_master_and_its_sound_replicas() {
    // (its offset, whom a replica at 150 follows, whether that needs a full copy); the recorded master is at 100.
    for (offset, follows, copy, is_adoptable) in [
        (150, 1, None, true),
        (120, 1, None, false),
        (120, 4, None, true),
        (120, 1, Some(FullCopy::Owed), true),
        (90, 4, None, false),
    ] {
        let mut case = Case::new();
        case.hear(1, of_ledisdb(master(at(0))));
        case.hear(2, of_ledisdb(Facts { offset: 150, ..replica(at(10), &addr(follows), DOWN) }));
        case.entry.edit(&addr(2), |known| known.copy = copy);
        let facts = of_ledisdb(Facts { offset, ..master(at(10)) });
        let judged = with_see(at(11), &case.entry, &case.watches, &case.policy, |see| {
            see.is_adoptable(&facts)
        });
        assert_eq!(judged, is_adoptable, "{offset} {follows} {copy:?}");
    }
}

/// The master restarted, and was lost again before it reported its data. Its replicas may have a copy of that data.
#[test]
fn a_complete_copy_from_a_restarted_master_counts_as_its_newest_history() {
    let up = || Link::Up { last_io_secs: 0 };
    for (link, keys, chosen) in [
        (up(), 10, 3),
        (up(), 2, 2),
        (Link::Down { since_secs: Some(0) }, 10, 3),
        // When it was read, it had followed this master for nine seconds. The lost link was to its previous master.
        (Link::Down { since_secs: Some(9) }, 10, 2),
        // The same, if its clock is a little slower than this node's.
        (Link::Down { since_secs: Some(8) }, 10, 2),
    ] {
        let mut case = Case::new();
        case.entry.master_run_id = Some("before".into());
        case.hear(1, Facts { run_id: Some("before".into()), keys: Some(10), ..master(at(0)) });
        let watch = case.watches.get_mut(&addr(1)).expect("it was heard");
        watch.read(at(1), Facts { replication_id: Some(id("new")), ..master(at(1)) });
        case.replica(2, |facts| facts.offset = 90);
        case.replica(3, |facts| facts.role = Role::Replica { master: addr(1), link: up() });
        let watch = case.watches.get_mut(&addr(3)).expect("it was heard");
        let mut facts = watch.facts().expect("it was read").clone();
        facts.role = Role::Replica { master: addr(4), link: up() };
        facts.replication_id = Some(id("of 4"));
        watch.read(at(11), facts.clone());
        facts.asked_at = at(1_000);
        facts.role = Role::Replica { master: addr(1), link: DOWN };
        watch.read(at(1_000), facts.clone());
        facts.asked_at = at(10_000);
        facts.role = Role::Replica { master: addr(1), link: link.clone() };
        facts.keys = Some(keys);
        watch.read(at(10_000), facts);
        assert_eq!(case.chosen(), Some(chosen), "{link:?} {keys}");
    }
}

#[test]
fn of_two_unrecorded_copies_the_later_one_wins_whichever_replica_answered_last() {
    for last in [2, 3] {
        let mut case = Case::new();
        for port in [2, 3] {
            let copy = Facts {
                run_id: Some(format!("run-{port}").into()),
                replication_id: Some(id(&format!("copy-{port}"))),
                keys: Some(10),
                ..replica(at(port.into()), &addr(1), Link::Up { last_io_secs: 0 })
            };
            case.hear(port, copy.clone());
            let asked_at = at(if port == last { 10 } else { 9 });
            let watch = case.watches.get_mut(&addr(port)).expect("it was heard");
            watch.read(asked_at, Facts { asked_at, ..copy });
        }
        assert_eq!(case.chosen(), Some(3), "{last} answered last");
    }
}

/// The third server hung with the data of a process of the master that was never recorded, and answers only after the restart.
#[test]
fn a_copy_is_older_than_the_history_that_the_master_reported_after_it() {
    for (master_read_at, chosen) in [(2, 3), (4, 2)] {
        let mut case = Case::new();
        case.hear(1, Facts { keys: Some(10), ..master(at(0)) });
        case.replica(2, |facts| facts.keys = Some(10));
        let up = Link::Up { last_io_secs: 0 };
        let copy = Facts {
            run_id: Some("run-3".into()),
            replication_id: Some(id("unrecorded")),
            keys: Some(10),
            ..replica(at(3), &addr(1), up)
        };
        case.hear(3, copy.clone());
        let mut read = |port, facts: Facts| {
            case.watches.get_mut(&addr(port)).expect("it was heard").read(facts.asked_at, facts)
        };
        read(1, master(at(master_read_at)));
        read(3, Facts { asked_at: at(10), ..copy });
        assert_eq!(case.chosen(), Some(chosen), "the master was read at {master_read_at} ms");
        assert_eq!(case.refusal(3), "", "it has data of the group in either case");
    }
}

/// The record forgot that history by now; it is no newer one for that.
#[test]
fn a_replica_that_missed_several_masters_has_no_newer_history() {
    let mut case = Case::new();
    case.entry.lineage = vec![id("new")];
    case.hear(1, Facts { replication_id: Some(id("new")), keys: Some(10), ..master(at(5_000)) });
    case.replica(2, |facts| {
        (facts.replication_id, facts.asked_at) = (Some(id("new")), at(6_000));
    });
    case.replica(3, |facts| facts.offset = 9_000);
    let watch = case.watches.get_mut(&addr(3)).expect("it was heard");
    let mut facts = watch.facts().expect("it was read").clone();
    (facts.asked_at, facts.keys) = (at(10_000), Some(10));
    watch.read(at(10_000), facts);
    assert_eq!(case.chosen(), Some(2));
    assert!(case.refusal(3).contains("another replication history"), "{}", case.refusal(3));
}

/// The restarted master got that history from another master, where it may have diverged from the group's history.
#[test]
fn a_history_that_a_restarted_master_forwards_as_a_replica_is_not_its_own() {
    let up = |port| Role::Replica { master: addr(port), link: Link::Up { last_io_secs: 0 } };
    for (role, chosen) in [(master(at(0)).role, 3), (up(4), 2)] {
        let mut case = Case::new();
        case.entry.master_run_id = Some("before".into());
        let replication_id = Some(id("new"));
        case.hear(1, Facts { role, replication_id: replication_id.clone(), ..master(at(0)) });
        case.replica(2, |facts| facts.offset = 90);
        case.replica(3, |facts| {
            *facts = Facts { role: up(1), replication_id, keys: Some(10), ..facts.clone() };
        });
        assert_eq!(case.chosen(), Some(chosen));
    }
}

#[test]
fn a_replica_that_copied_the_emptied_master_is_refused() {
    let mut case = Case { emptied: true, ..Case::new() };
    case.hear(1, Facts { replication_id: Some(id("new")), ..master(at(9)) });
    case.entry.lineage.insert(0, id("new"));
    case.replica(2, |facts| {
        facts.replication_id = Some(id("new"));
        facts.role = Role::Replica { master: addr(1), link: Link::Up { last_io_secs: 0 } };
    });
    case.replica(3, |facts| facts.offset = 50);
    assert_eq!(case.chosen(), Some(3));
    assert!(case.refusal(2).contains("has already copied"), "{}", case.refusal(2));
}

#[test]
fn without_ids_the_address_decides() {
    let none: Option<ReplicationId> = None;
    let mut case = Case::new();
    case.entry.lineage.clear();
    case.replica(2, |facts| facts.replication_id.clone_from(&none));
    assert_eq!(case.chosen(), Some(2));
    case.replica(2, |facts| {
        facts.replication_id.clone_from(&none);
        facts.role = Role::Replica { master: addr(9), link: DOWN };
    });
    assert!(case.refusal(2).contains("does not follow the recorded master"));
}

#[test]
fn a_former_master_that_came_back_is_no_candidate_but_one_promoted_by_hand_is() {
    let mut case = Case::new();
    case.entry.lineage = vec![id("new"), id("h")];
    case.hear(1, Facts { replication_id: Some(id("new")), ..master(at(0)) });
    case.replica(2, |facts| facts.role = Role::Master { replicas: Vec::new() });
    assert!(case.refusal(2).contains("a master with another replication history"));
    case.replica(2, |facts| {
        facts.role = Role::Master { replicas: Vec::new() };
        facts.replication_id = Some(id("newest"));
        facts.second_replication_id = Some(id("new"));
    });
    assert_eq!(case.chosen(), Some(2));
}

#[test]
fn writes_to_a_manually_promoted_replica_do_not_count_in_the_election() {
    let mut case = Case::new();
    let by_hand = |facts: &mut Facts, offset| {
        facts.role = Role::Master { replicas: Vec::new() };
        facts.replication_id = Some(id("its own"));
        facts.second_replication_id = Some(id("h"));
        facts.second_offset = Some(700);
        facts.offset = offset;
    };
    case.replica(2, |facts| by_hand(facts, 5_000));
    case.replica(3, |facts| facts.offset = 800);
    assert_eq!(case.chosen(), Some(3));
    case.replica(3, |facts| facts.offset = 700);
    assert_eq!(case.chosen(), Some(2), "the other one has nothing that it has not");
    case.replica(2, |facts| by_hand(facts, 700));
    case.replica(3, |facts| facts.offset = 699);
    assert_eq!(case.chosen(), Some(2));
}

#[test]
fn never_synced_syncing_and_long_lost_links_are_refused() {
    let mut case = Case::new();
    let link = |link| move |facts: &mut Facts| facts.role = Role::Replica { master: addr(1), link };
    case.replica(2, link(Link::Down { since_secs: None }));
    assert!(case.refusal(2).contains("has not completed a synchronisation"));
    case.replica(2, link(Link::Syncing));
    assert!(case.refusal(2).contains("full sync"));
    case.replica(2, link(Link::Down { since_secs: Some(31) }));
    assert!(case.refusal(2).contains("long before the master died"));
    case.replica(2, link(Link::Down { since_secs: Some(29) }));
    assert_eq!(case.chosen(), Some(2));
}

#[test]
fn a_link_that_was_lost_too_long_ago_does_not_seem_newer_while_its_reading_ages() {
    let mut case = Case::new();
    let link = Link::Down { since_secs: Some(31) };
    case.replica(2, |facts| facts.role = Role::Replica { master: addr(1), link });
    for now in [at(11), at(1_500), at(60_000)] {
        let verdict = with_see(now, &case.entry, &case.watches, &case.policy, |see| {
            judge(&see.contest(Some(at(5))), &addr(2)).map(|_| ())
        });
        assert!(verdict.is_err_and(|why| why.contains("long before the master died")), "{now}");
    }
}

#[test]
fn a_replica_not_read_since_the_death_or_already_tried_is_refused() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.asked_at = at(3));
    assert!(case.refusal(2).contains("did not answer"));
    case.replica(2, |_| ());
    case.tried.push(Attempt { addr: addr(2), epoch: 1, changed: true, reason: "x".to_owned() });
    assert!(case.refusal(2).contains("already tried in this failover: x"));
}

#[test]
fn max_lag_bytes_is_measured_against_the_last_known_offset() {
    let mut case = Case::new();
    case.policy.max_lag_bytes = 10;
    case.replica(2, |facts| facts.offset = 89);
    assert!(case.refusal(2).contains("11 bytes behind"));
    case.replica(2, |facts| facts.offset = 90);
    let election = case.elect();
    assert_eq!((election.chosen, election.behind_bytes), (Some(addr(2)), Some(10)));
}

#[test]
fn a_candidate_that_lacks_one_ping_loses_no_write() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.offset = 86);
    assert_eq!(case.elect().behind_bytes, Some(0));
}

#[test]
fn the_newest_history_comes_before_a_larger_offset_in_an_older_one() {
    let mut case = Case::new();
    case.entry.lineage = vec![id("new"), id("h")];
    case.hear(1, Facts { replication_id: Some(id("new")), ..master(at(0)) });
    case.replica(2, |facts| facts.offset = 9_000);
    for (port, offset) in [(3, 50), (4, 70)] {
        case.replica(port, |facts| {
            facts.replication_id = Some(id("new"));
            facts.offset = offset;
        });
    }
    let order: Vec<u16> = case.elect().ranking.iter().map(|place| place.addr.port()).collect();
    assert_eq!((case.chosen(), order), (Some(4), vec![4, 3, 2]));
}

#[test]
fn the_dead_masters_last_history_is_the_newest_even_if_not_committed() {
    let mut case = Case::new();
    case.entry.lineage = vec![id("old")];
    case.replica(2, |facts| {
        facts.replication_id = Some(id("old"));
        facts.offset = 9_000;
    });
    case.replica(3, |facts| facts.offset = 50);
    assert_eq!(case.chosen(), Some(3), "it followed the master after its restart");
}

impl Case {
    fn rule(&mut self, port: u16, rule: Rule, expires_at: Option<Time>) {
        let known = self.entry.instances.get_mut(&addr(port)).expect("it is known");
        known.rule = Some(GivenRule { rule, expires_at });
    }

    fn set(&mut self, port: u16, set: InstancePolicy) {
        self.policy.instances.insert(addr(port), set);
    }
}

#[test]
fn a_rule_refuses_or_orders_equal_replicas_and_outranks_the_priority() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.priority = 1).replica(3, |_| ());
    case.rule(3, Rule::Prefer, None);
    assert_eq!(case.chosen(), Some(3));
    case.rule(3, Rule::PreferNot, None);
    assert_eq!(case.chosen(), Some(2));
    case.rule(2, Rule::Never, None);
    assert_eq!(case.chosen(), Some(3), "the last one is better than none");
    assert!(case.refusal(2).contains("rule set on request"), "{}", case.refusal(2));
    case.rule(3, Rule::Never, None);
    assert_eq!(case.chosen(), None);
}

#[test]
fn a_preferred_one_that_is_behind_is_not_promoted() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.offset = 90).replica(3, |_| ());
    case.rule(2, Rule::Prefer, None);
    assert_eq!(case.chosen(), Some(3));
    assert!(case.elect().note.expect("a sentence").contains("preferred"));
}

#[test]
fn a_rule_set_on_request_overrides_the_configured_one_until_it_expires() {
    let mut case = Case::new();
    case.replica(2, |_| ()).replica(3, |facts| facts.priority = 200);
    case.set(2, InstancePolicy { rule: Some(Rule::Never), ..InstancePolicy::default() });
    assert_eq!(case.chosen(), Some(3));
    assert!(case.refusal(2).contains("rule of the configuration"), "{}", case.refusal(2));
    case.rule(2, Rule::Prefer, Some(at(12)));
    assert_eq!(case.chosen(), Some(2));
    case.rule(2, Rule::Prefer, Some(at(11)));
    assert_eq!(case.chosen(), Some(3));
}

#[test]
fn a_configured_priority_overrides_the_priority_of_the_server() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.priority = 0).replica(3, |_| ());
    assert_eq!(case.chosen(), Some(3));
    case.set(2, InstancePolicy { priority: Some(10), ..InstancePolicy::default() });
    assert_eq!(case.chosen(), Some(2));
    assert_eq!(case.elect().ranking[0].priority, Some(10));
    case.set(2, InstancePolicy { priority: Some(0), ..InstancePolicy::default() });
    assert!(case.refusal(2).contains("priority 0"));
}

#[test]
fn another_location_is_refused_or_comes_last_when_both_are_known() {
    let at_place =
        |place: &str| InstancePolicy { location: Some(place.to_owned()), ..Default::default() };
    let mut case = Case::new();
    case.replica(2, |facts| facts.priority = 1).replica(3, |_| ());
    case.set(1, at_place("east"));
    case.set(2, at_place("west"));
    assert_eq!(case.chosen(), Some(2));
    case.policy.across_locations = AcrossLocations::Last;
    assert_eq!(case.chosen(), Some(3), "nobody knows that it stands elsewhere");
    case.policy.across_locations = AcrossLocations::Deny;
    assert_eq!(case.chosen(), Some(3));
    assert!(case.refusal(2).contains("is at the location west"), "{}", case.refusal(2));
    case.set(1, at_place("west"));
    assert_eq!(case.chosen(), Some(2), "it is at the master's location");
    case.policy.instances.remove(&addr(1));
    assert_eq!(case.chosen(), Some(2));
}

#[test]
fn writes_after_a_replica_was_read_do_not_count_as_its_lag() {
    let mut case = Case::new();
    case.policy.max_lag_bytes = 10;
    for (offset, lag) in [(100, None), (80, Some("20 bytes behind"))] {
        case.hear(1, master(at(0)));
        case.replica(2, |facts| (facts.asked_at, facts.offset) = (at(7), offset));
        case.watches.note_lag(&addr(1), &addr(2));
        // Its master has taken writes since.
        case.hear(1, Facts { offset: 5_000, ..master(at(9)) });
        assert_eq!(case.chosen(), lag.is_none().then_some(2));
        assert!(case.refusal(2).contains(lag.unwrap_or_default()), "{}", case.refusal(2));
    }
}

/// What a server says of its memory that uses so much of it.
fn uses(used: u64, max: u64) -> Option<Memory> {
    Some(Memory { used, max, evicts: false })
}

#[test]
fn a_replica_with_too_little_memory_ranks_last_among_equals_but_is_eligible() {
    let small = |facts: &mut Facts| {
        facts.priority = 1;
        facts.memory = uses(60, 50);
    };
    let case = |master: Option<Memory>| {
        let mut case = Case::new();
        case.hear(1, Facts { memory: master, ..crate::sample::master(at(0)) });
        case.replica(2, small);
        case
    };
    assert_eq!(case(uses(60, 0)).replica(3, |_| ()).chosen(), Some(3));
    let election = case(uses(60, 0)).elect();
    assert_eq!(election.chosen, Some(addr(2)), "nobody else is there");
    assert!(election.note.is_some_and(|note| note.contains("maxmemory")));
    // Promoting a replica that is behind would lose writes, so the small one wins.
    assert_eq!(case(uses(60, 0)).replica(3, |facts| facts.offset = 90).chosen(), Some(2));
    assert_eq!(
        case(None).replica(3, |_| ()).chosen(),
        Some(3),
        "without the master's size, its own shows that it is full"
    );
    assert_eq!(case(uses(60, 50)).replica(3, |_| ()).chosen(), Some(3), "the master was full too");
    // A cache that evicts keys already goes on doing so.
    let cache = Some(Memory { used: 60, max: 50, evicts: true });
    let evicts = |facts: &mut Facts| (facts.priority, facts.memory) = (1, cache);
    assert_eq!(case(cache).replica(2, evicts).replica(3, |_| ()).chosen(), Some(2));
}

#[test]
fn among_equals_the_replica_that_all_others_can_copy_from_is_promoted() {
    let newer = |facts: &mut Facts| {
        facts.priority = 1;
        (facts.flavor, facts.version) = (Flavor::Valkey, "8.0.1".into());
    };
    let mut case = Case::new();
    assert_eq!(case.replica(2, newer).replica(3, |_| ()).chosen(), Some(3));
    let mut case = Case::new();
    assert_eq!(case.replica(2, newer).chosen(), Some(2), "nobody else is there");
}

#[test]
fn a_server_in_cluster_mode_is_refused_since_it_refuses_to_be_promoted() {
    let mut case = Case::new();
    case.replica(2, |facts| facts.is_clustered = true);
    assert_eq!(case.chosen(), None);
    assert!(case.refusal(2).contains("cluster mode"));
}

#[test]
fn a_restarted_master_that_is_read_first_by_its_host_name_does_not_replace_itself() {
    let mut case = Case::new();
    let restarted = Facts {
        run_id: Some("again".into()),
        replication_id: Some(id("new")),
        second_replication_id: Some(id("h")),
        ..master(at(10))
    };
    case.hear(2, restarted.clone());
    assert_eq!(case.chosen(), Some(2), "another server with these facts is a candidate");
    let watch = case.watches.get_mut(&addr(2)).expect("it is watched");
    watch.ask(at(10), at(10));
    let (seq, _) = watch.due(at(10), &case.policy).expect("asked");
    let (facts, socket) = (Some(Box::new(restarted)), Some(addr(1).into()));
    watch.probed(
        at(10),
        seq,
        Probed::Replied { health: Health::Fine, facts, socket },
        &case.policy,
    );
    assert_eq!(case.refusal(2), "is the recorded master under another address");
}
