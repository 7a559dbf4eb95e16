//! An operator swaps the roles of the master and a replica, and the new master crashes before it is adopted.

use crate::incident::*;

fn gets_a_master(fail: fn(&mut Incident)) {
    play(&[Servers::Redis, Servers::RedisInContainers], |run| {
        run.operate(Operation::Pause { ms: Some(15_000) });
        run.run_for(SECOND);
        run.switch_by_hand(0, 1);
        run.aim_clients(Aim::Everyone);
        run.run_for(SECOND * 8);
        let written = run.server(1).data().last().expect("it has data").value;
        run.aim_clients(Aim::Recorded);
        run.run_for(SECOND * 2);
        fail(run);
        run.wait_for("a master", |world| {
            world.recorded() != 1 && world.server(world.recorded()).takes_writes()
        });
        run.inject(Fault::Return(1));
        run.run_for(SECOND * 20);
        assert_eq!(run.masters(), [run.recorded()]);
        assert!(run.server(run.recorded()).data().iter().any(|write| write.value == written));
    });
}

#[test]
fn alone() {
    gets_a_master(|run| run.inject(Fault::Kill(1)));
}

#[test]
fn together_with_the_leading_node() {
    gets_a_master(|run| {
        let leader = run.leader().expect("a node leads");
        run.inject_all(&[Fault::Kill(1), Fault::KillNode(leader), Fault::StartNode(leader)]);
    });
}
