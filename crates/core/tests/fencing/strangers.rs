//! Another server has an address of the group. A fence could stop its writes, now or after its promotion.

use super::*;

#[test]
fn another_server_at_the_address_of_a_replica_or_of_the_old_master_is_not_fenced() {
    for (port, follows) in [(3, Some(99)), (3, None), (1, Some(99)), (1, None)] {
        let mut desk = Desk::fenced(2);
        desk.kill(port);
        desk.pass(5_000);
        desk.commands.clear();
        let other = desk.server(port);
        (other.history, other.keys) = ("of others".to_owned(), 5_000);
        (other.follows, other.file) = (follows, Some(FORMER));
        desk.start(port);
        desk.pass(60_000);
        assert_eq!(desk.commands, [], "{port}, which follows {follows:?}");
    }
}
