//! Two names that the operator has listed lead to one replica. Either may be outdated, so they stay two instances for minutes.

use failover_core::record::{GivenRule, Rule};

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

    fn forbid_promotion(&mut self, name: &str) {
        let rule = Some(GivenRule { rule: Rule::Never, expires_at: None });
        let answer = self.ask(Request::Rule { group: group(), addr: on_host(name), rule });
        assert_eq!(answer, Answer::Done);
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

/// The name `b`, which came last, is the right one, and `c` is outdated. No node can know that.
fn b_at_the_address_of_c() -> Desk {
    let mut desk = group_with_listed_names(&["b", "c"]);
    desk.stop(&[2, 3]);
    desk.start("c", 3, replica_of_name("a"));
    desk.pass(3000);
    desk.point_name_at("b", 3)
}

#[test]
fn a_replica_that_restarted_at_the_address_of_a_dead_one_can_be_promoted_under_its_name() {
    assert_eq!(b_at_the_address_of_c().successor(failover(Some("b"))), Ok(on_host("b")));
}

#[test]
fn a_replica_with_the_rule_never_is_not_promoted_under_its_other_name() {
    for (forbidden, other) in [("b", "c"), ("c", "b")] {
        let mut desk = b_at_the_address_of_c();
        desk.forbid_promotion(forbidden);
        let why = desk.successor(failover(None)).expect_err("there is no other replica");
        let refusal = format!("{other}:1 is the same server as {forbidden}:1, which is not to be");
        assert!(why.contains(&refusal), "{why}");
    }
}

#[test]
fn the_rule_of_an_outdated_name_ends_when_that_name_leads_nowhere() {
    let mut desk = b_at_the_address_of_c();
    desk.forbid_promotion("c");
    desk.sockets.remove(&on_host("c"));
    desk.pass(3000);
    assert_eq!(desk.successor(failover(None)), Ok(on_host("b")));
}

#[test]
fn the_rule_of_a_moved_name_does_not_apply_to_the_replica_that_it_was_moved_to() {
    let mut desk = group_with_listed_names(&["b", "c"]).point_name_at("b", 3);
    desk.forbid_promotion("b");
    assert_eq!(desk.successor(failover(None)), Ok(on_host("c")));
}
