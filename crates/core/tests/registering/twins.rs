//! Two names that the operator has listed lead to one replica. Either may be outdated, so they stay two instances for minutes.

use super::desk::*;
use super::hosts::*;

impl Desk {
    /// Lets a name lead to the only replica that is left.
    fn point_name_at(mut self, name: &str, number: u8) -> Self {
        self.servers.retain(|addr, _| [ip(1), ip(number)].contains(addr));
        self.servers.insert(ip(1), listing(&[ip(number).host()]));
        self.sockets.insert(on_host(name), ip(number));
        self.pass(3000);
        assert_eq!(self.hosts(), ["a 10.0.0.1", "b 10.0.0.2", "c 10.0.0.3"]);
        self
    }

    /// The new master in the plan for a request, or why that is refused.
    fn successor(&mut self, request: Request) -> Result<Addr, String> {
        self.handle(Event::Request { id: 1, request });
        self.pass(1000);
        match self.answers.pop() {
            Some(Answer::Replaced(plan)) => Ok(plan.new_master),
            Some(Answer::Refused { message, .. }) => Err(message),
            other => panic!("{other:?}"),
        }
    }
}

fn failover(to: Option<&str>) -> Request {
    Request::Failover { group: group(), to: to.map(on_host), force: true, dry_run: true, by: None }
}

/// Clients would get a name that may move again, and the rules for the replica would not apply.
#[test]
fn a_replica_is_elected_under_its_own_name_and_not_under_one_that_was_moved_to_it() {
    // Both orders, because the address decides among equals.
    for (moved, own, number) in [("b", "c", 3), ("c", "b", 2)] {
        let mut desk = group_with_listed_names(&["b", "c"]).point_name_at(moved, number);
        assert_eq!(desk.successor(failover(None)), Ok(on_host(own)));
    }
}

#[test]
fn a_request_for_a_name_that_was_moved_to_another_replica_is_refused() {
    let (to, timeout) = (Some(on_host("b")), Duration::from_secs(2));
    let switchover = Request::Switchover { group: group(), to, timeout, dry_run: true, by: None };
    let mut desk = group_with_listed_names(&["b", "c"]).point_name_at("b", 3);
    for request in [switchover, failover(Some("b"))] {
        let why = "b:1 leads to c:1 now: choose c:1, or point b:1 at its own server again";
        assert_eq!(desk.successor(request), Err(why.to_owned()));
    }
}

/// Here the name that came last is the right one, and the other is outdated.
#[test]
fn a_replica_that_restarted_at_the_address_of_a_dead_one_can_be_promoted_under_its_name() {
    let mut desk = group_with_listed_names(&["b", "c"]);
    desk.stop(&[2, 3]);
    desk.start("c", 3, replica_of_name("a"));
    desk.pass(3000);
    let mut desk = desk.point_name_at("b", 3);
    assert_eq!(desk.successor(failover(Some("b"))), Ok(on_host("b")));
}
