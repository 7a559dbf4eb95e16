//! A group gets a master again while another fault lasts. Random runs require that only after all faults have ended.

use crate::incident::*;

/// The servers by their part in an incident.
#[derive(Clone, Copy, Debug)]
struct Cast {
    master: usize,
    heir: usize,
    other: usize,
}

/// In the second one, servers that do not save their role get a wrong one by a restart.
const CASTS: [Cast; 2] =
    [Cast { master: 0, heir: 1, other: 2 }, Cast { master: 1, heir: 2, other: 0 }];

/// A fault that lasts through the incident.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Handicap {
    AllDistant,
    OtherDead,
    OtherHung,
    OtherSlow,
    OtherBusy,
    OtherRejectsLogin,
    OtherLoading,
    OtherKeepsCrashing,
    OtherCrashesWhileLoading,
    OtherKeepsHanging,
    OtherUnlinked,
    OtherUnreached,
    HeirUnreached,
    MasterUnreached,
    /// The same, and the leader may give way.
    MasterUnreachedAtFirst,
    LeaderStopped,
}

impl Handicap {
    const OF_SERVERS: [Self; 12] = [
        Self::AllDistant,
        Self::OtherSlow,
        Self::OtherDead,
        Self::OtherHung,
        Self::OtherBusy,
        Self::OtherRejectsLogin,
        Self::OtherLoading,
        Self::OtherKeepsCrashing,
        Self::OtherCrashesWhileLoading,
        Self::OtherKeepsHanging,
        Self::OtherUnlinked,
        Self::OtherUnreached,
    ];
    const OF_CLUSTERS: [Self; 4] = [
        Self::HeirUnreached,
        Self::MasterUnreached,
        Self::MasterUnreachedAtFirst,
        Self::LeaderStopped,
    ];

    fn begin(self, run: &mut Incident, Cast { master, heir, other }: Cast) {
        let leader = run.leader().expect("a node leads");
        match self {
            Self::AllDistant => {
                run.inject_all(&[0, 1, 2].map(|at| Fault::Ail(at, Ailment::Slow { ms: 110 })));
            }
            Self::OtherSlow => run.inject(Fault::Ail(other, Ailment::Slow { ms: 700 })),
            Self::OtherDead => run.inject(Fault::Kill(other)),
            Self::OtherHung => run.inject(Fault::Hang(other)),
            Self::OtherBusy => run.inject(Fault::Ail(other, Ailment::Script)),
            Self::OtherRejectsLogin => run.inject(Fault::Ail(other, Ailment::ShutOut)),
            Self::OtherLoading => run
                .inject_all(&[Fault::Kill(other), Fault::Ail(other, Ailment::Load { ms: 60_000 })]),
            Self::OtherKeepsCrashing => run.repeat(&[Fault::Kill(other), Fault::Return(other)]),
            Self::OtherCrashesWhileLoading => {
                run.repeat(&[Fault::Kill(other), Fault::Ail(other, Ailment::Load { ms: 60_000 })]);
            }
            Self::OtherKeepsHanging => run.repeat(&[Fault::Hang(other), Fault::Wake(other)]),
            Self::OtherUnlinked => {
                for peer in [master, heir] {
                    run.cut(Place::Server(other), Place::Server(peer));
                }
            }
            Self::OtherUnreached => run.cut_leader_from(other),
            Self::HeirUnreached => run.cut_leader_from(heir),
            Self::MasterUnreached => run.cut_leader_from(master),
            Self::MasterUnreachedAtFirst => {
                run.allow_giving_way();
                run.cut_leader_from(master);
            }
            Self::LeaderStopped => run.inject(Fault::StopNode(leader)),
        }
        run.run_for(SECOND * 5);
    }
}

/// The cases that docs/cluster.md, docs/ledisdb.md and docs/operations.md name as limits.
type Limits = fn(Handicap, Servers) -> bool;

const NO_LIMITS: Limits = |_, _| false;

/// A second master is demoted through another node only if it has a replication history.
const UNREACHED_LEDISDB: Limits =
    |handicap, servers| (handicap, servers) == (Handicap::MasterUnreached, Servers::Ledisdb);

fn has_one_master_after(is_limit: Limits, incident: fn(&mut Incident, Cast)) {
    for handicap in Handicap::OF_SERVERS.into_iter().chain(Handicap::OF_CLUSTERS) {
        let script = |run: &mut Incident| {
            let cast = CASTS[usize::from(run.seed() & INSTALLATIONS != 0)];
            if cast.master != 0 {
                run.operate(Operation::Switchover { to: Some(cast.master) });
                run.run_for(SECOND * 15);
            }
            handicap.begin(run, cast);
            incident(run, cast);
            run.run_for(SECOND * 25 - SECOND / 2);
            // A server that keeps crashing may just have restarted as a master.
            run.repeat(&[]);
            run.run_for(SECOND / 2);
            assert_eq!(
                run.masters(),
                [run.recorded()],
                "{handicap:?}: {:?}",
                run.view().map(|view| view.diagnosis)
            );
        };
        let kinds: Vec<Servers> =
            Servers::ALL.into_iter().filter(|servers| !is_limit(handicap, *servers)).collect();
        match Handicap::OF_CLUSTERS.contains(&handicap) {
            true => play_in_cluster(&kinds, script),
            false => play(&kinds, script),
        }
    }
}

#[test]
fn a_crash() {
    has_one_master_after(NO_LIMITS, |run, cast| run.inject(Fault::Kill(cast.master)));
}

#[test]
fn a_hang_that_ends_after_the_failover() {
    has_one_master_after(UNREACHED_LEDISDB, |run, cast| {
        run.inject(Fault::Hang(cast.master));
        run.run_for(SECOND * 20);
        run.inject(Fault::Wake(cast.master));
    });
}

#[test]
fn a_quick_restart() {
    let limits: Limits =
        |handicap, servers| handicap == Handicap::MasterUnreached && servers != Servers::Redis;
    has_one_master_after(limits, |run, Cast { master, .. }| {
        run.inject_all(&[Fault::Kill(master), Fault::Return(master)]);
    });
}

#[test]
fn a_restart_without_data() {
    has_one_master_after(UNREACHED_LEDISDB, |run, Cast { master, heir, .. }| {
        // This stands for `repl-diskless-sync-delay`. Without it distant replicas are wiped before a command reaches them.
        let (from, to) = (Place::Server(heir), Place::Server(master));
        if !run.server(heir).is_ledisdb() {
            run.inject(Fault::Cut(from, to));
        }
        run.inject_all(&[Fault::Kill(master), Fault::ReturnEmpty(master)]);
        run.run_for(SECOND * 5);
        run.inject(Fault::Heal(from, to));
    });
}

#[test]
fn a_restart_of_master_and_replica() {
    let limits: Limits = |handicap, servers| {
        matches!(handicap, Handicap::MasterUnreached | Handicap::OtherHung)
            && servers == Servers::Ledisdb
    };
    has_one_master_after(limits, |run, Cast { master, heir, .. }| {
        run.inject_all(&[master, heir].map(Fault::Kill));
        run.run_for(SECOND * 2);
        run.inject_all(&[master, heir].map(Fault::Return));
    });
}

#[test]
fn a_switchover() {
    has_one_master_after(NO_LIMITS, |run, cast| {
        run.operate(Operation::Switchover { to: Some(cast.heir) });
    });
}

#[test]
fn a_forced_failover() {
    has_one_master_after(UNREACHED_LEDISDB, |run, cast| {
        run.operate(Operation::Failover { to: Some(cast.heir), force: true });
    });
}

#[test]
fn a_switch_by_hand() {
    has_one_master_after(NO_LIMITS, |run, cast| run.switch_by_hand(cast.master, cast.heir));
}

#[test]
fn a_ring_of_replicas() {
    let limits: Limits = |handicap, _| handicap == Handicap::MasterUnreached;
    has_one_master_after(limits, |run, cast| {
        run.operate(Operation::FollowByHand { server: cast.master, of: cast.heir });
    });
}

#[test]
fn a_failover_by_hand_during_a_pause() {
    // It may have restarted as a master when the pause ends, and without histories neither of the two is adopted.
    let limits: Limits = |handicap, servers| {
        matches!(handicap, Handicap::OtherKeepsCrashing | Handicap::OtherCrashesWhileLoading)
            && servers == Servers::Ledisdb
    };
    has_one_master_after(limits, |run, cast| {
        run.operate(Operation::Pause { ms: Some(5_000) });
        run.run_for(SECOND);
        run.wait_for_replica(cast.heir, cast.master);
        run.inject(Fault::Kill(cast.master));
        run.run_for(SECOND);
        run.operate(Operation::PromoteByHand(cast.heir));
    });
}

#[test]
fn a_fenced_master_does_not_wait_for_a_replica_that_cannot_acknowledge() {
    use Handicap::{OtherBusy, OtherCrashesWhileLoading, OtherDead, OtherHung, OtherLoading};
    for handicap in [OtherDead, OtherHung, OtherBusy, OtherLoading, OtherCrashesWhileLoading] {
        play(&[Servers::Redis, Servers::RedisInContainers], |run| {
            let cast = CASTS[0];
            run.inject(Fault::Kill(cast.heir));
            handicap.begin(run, cast);
            run.run_for(SECOND * 10);
            assert!(!run.server(cast.master).waits_for_replicas(), "{handicap:?}");
        });
    }
}
