//! What a node that does not lead says about the master during and after a switchover.

use super::desk::*;

type Stop = fn(&mut Server);

/// The ways in which a switchover stops the writes of the master, with the diagnosis for the same change by hand.
const STOPS: [(Stop, &str); 2] = [
    (|master| master.of = Some(REPLICA), "MasterBecameReplica"),
    (|master| master.is_read_only = true, "MasterMisconfigured"),
];

fn follower() -> Desk {
    let mut desk = Desk::new();
    desk.handle(Event::Leadership(Leadership::Follower { leader: NodeId::new("b") }));
    desk.notices.clear();
    desk
}

/// A follower that has read the stopped master during a switchover, and the commit that ends this switchover as undone.
fn follower_before_undo(stop: Stop) -> (Desk, Event) {
    let mut leader = Desk::new();
    leader.manners.insert(("promote", REPLICA), Manner::Refuse);
    leader.switch_over(Some(REPLICA), false);
    leader.pass(100);
    leader.assert_undone();
    let end = leader.commits.pop().expect("it has ended");
    let mut desk = follower();
    for change in leader.commits {
        desk.handle(Event::Committed { id: None, changes: vec![change] });
    }
    stop(desk.server(MASTER));
    desk.pass(2_500);
    assert_eq!(desk.view().status, StatusView::SwitchingOver);
    (desk, Event::Committed { id: None, changes: vec![end] })
}

fn has_diagnosed(desk: &Desk) -> bool {
    desk.notices.iter().any(|what| matches!(what, What::Diagnosed { .. }))
}

#[test]
fn a_follower_reads_the_master_again_after_an_undo_and_raises_no_alarm() {
    for (stop, _) in STOPS {
        let (mut desk, end) = follower_before_undo(stop);
        (desk.server(MASTER).of, desk.server(MASTER).is_read_only) = (None, false);
        desk.handle(end);
        desk.pass(10);
        let master = &desk.view().instances[0];
        assert_eq!((master.role, master.how), ("master", How::Replied));
        desk.pass(5_000);
        assert!(!has_diagnosed(&desk), "{:?}", desk.notices);
    }
}

#[test]
fn a_follower_reports_a_master_that_stays_stopped_after_an_undo() {
    for (stop, diagnosis) in STOPS {
        let (mut desk, end) = follower_before_undo(stop);
        desk.handle(end);
        desk.pass(1_100);
        assert_eq!(desk.view().diagnosis.name, diagnosis);
    }
}

#[test]
fn a_follower_gives_the_record_time_to_explain_a_stopped_master() {
    for (stop, diagnosis) in STOPS {
        let mut desk = follower();
        stop(desk.server(MASTER));
        for _ in 0..100 {
            desk.pass(10);
            let master = &desk.view().instances[0];
            if (master.role, master.how) != ("master", How::Replied) {
                break;
            }
        }
        assert_eq!(desk.view().diagnosis.name, "Healthy", "the leader may have begun a switchover");
        desk.pass(1_100);
        assert_eq!(desk.view().diagnosis.name, diagnosis);
    }
}

/// A follower that is behind gets all commits of a switchover at once, before it has read the new master again.
fn follower_after_missed_switchover() -> Desk {
    let mut leader = Desk::new();
    leader.switch_over(Some(REPLICA), false);
    leader.pass(100);
    let mut desk = follower();
    desk.servers = leader.servers;
    for change in leader.commits {
        desk.fleet.handle(desk.now, Event::Committed { id: None, changes: vec![change] });
    }
    desk
}

#[test]
fn a_follower_that_is_behind_reads_the_new_master_and_raises_no_alarm() {
    let mut desk = follower_after_missed_switchover();
    desk.pass(5_000);
    assert_eq!(desk.view().master, addr(REPLICA));
    assert!(!has_diagnosed(&desk), "{:?}", desk.notices);
}

#[test]
fn a_follower_that_is_behind_reports_a_new_master_that_does_not_answer() {
    let mut desk = follower_after_missed_switchover();
    desk.server(REPLICA).silent = true;
    desk.pass(1_100);
    assert_eq!(desk.view().diagnosis.name, "NotYetSeen", "{:?}", desk.view().diagnosis);
}

#[test]
fn a_follower_does_not_wait_for_ever_for_the_role_of_an_instance_that_answers() {
    let mut desk = follower_after_missed_switchover();
    desk.server(OTHER).hides_facts = true;
    desk.pass(3_100);
    assert_eq!(desk.view().diagnosis.name, "ReplicaOfWrongMaster");
}

#[test]
fn a_follower_does_not_report_a_link_that_was_down_only_during_the_switchover() {
    let mut leader = Desk::new();
    leader.switch_over(Some(REPLICA), false);
    leader.pass(100);
    let end = leader.commits.pop().expect("it has ended");
    let mut desk = follower();
    desk.servers = leader.servers.clone();
    desk.server(OTHER).link = Link::Down { since_secs: Some(5) };
    for change in leader.commits {
        desk.handle(Event::Committed { id: None, changes: vec![change] });
    }
    desk.pass(5_000);
    desk.servers = leader.servers;
    desk.handle(Event::Committed { id: None, changes: vec![end] });
    desk.pass(5_000);
    assert!(!has_diagnosed(&desk), "{:?}", desk.notices);
}

/// The server keeps its connections when it is demoted, as LedisDB does.
#[test]
fn a_follower_reports_a_second_master_only_if_it_is_one_after_its_demotion() {
    let mut leader = Desk::new();
    leader.server(OTHER).of = None;
    leader.pass(20_000);
    assert_eq!(leader.servers[&OTHER].of, Some(MASTER));
    for stays in [false, true] {
        let mut desk = follower();
        desk.server(OTHER).of = None;
        desk.handle(Event::Ended { addr: addr(OTHER) });
        desk.pass(10);
        desk.server(OTHER).of = (!stays).then_some(MASTER);
        for change in &leader.commits {
            desk.handle(Event::Committed { id: None, changes: vec![change.clone()] });
        }
        desk.pass(10);
        assert_eq!(desk.view().instances[2].role == "master", stays);
        desk.pass(1_100);
        assert_eq!(has_diagnosed(&desk), stays, "{:?}", desk.notices);
        assert_eq!(desk.view().diagnosis.name, if stays { "TwoMasters" } else { "Healthy" });
    }
}
