//! A site with all nodes and the master loses its power. The nodes return long before the master.

use super::*;
use crate::absent_nodes::wait_until_long_without_link;

#[test]
fn a_master_that_fell_silent_while_all_nodes_were_down_is_replaced() {
    // Without pings the replicas would need a minute to notice.
    let options = Options::new().set("repl-ping-replica-period", "1").set("repl-timeout", "5");
    // A restarted node treats the failovers of other nodes as recent.
    let Some(mut stage) = Stage::set_with(Agree::Raft, 3, 2, &options, &["-cooldown=0"]) else {
        return;
    };
    let servers: Vec<&Server> = stage.group.servers().collect();
    let mut old = 0;
    for round in 1..=3 {
        servers[old].cmd(&["SET", "round", &round.to_string()]);
        wait_until("the replicas have the write", PATIENCE, || {
            let has_it = |server: &&Server| server.cmd(&["GET", "round"]) == round.to_string();
            servers.iter().all(has_it).then_some(())
        });
        stage.cluster.kill9_all();
        let master = stage.network.host(stage.nodes + old);
        let others =
            Vec::from_iter(stage.network.hosts().iter().filter(|host| host.ip() != master.ip()));
        stage.network.split(&[master], &others);
        let replicas = (0..3).filter(|at| *at != old).map(|at| servers[at]);
        wait_until_long_without_link(&Vec::from_iter(replicas));

        stage.cluster.start_all();
        let entry = stage.cluster.wait_for_failovers(&stage.name, round);
        assert_eq!(entry["old_master"], servers[old].addr(), "{entry:#}");
        old = (0..3).find(|at| entry["new_master"] == servers[*at].addr()).expect("one of them");
        stage.network.join(&[master], &others);
        wait_until_settled(&stage.cluster, &stage.name, &servers, &servers[old].addr());
        assert_eq!(servers[old].cmd(&["GET", "round"]), round.to_string());
    }
}
