//! Small examples for unit tests of this crate.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::addr::Addr;
use crate::event::{Health, Probed};
use crate::instance::{Facts, Flavor, Link, ReplicationId, Role};
use crate::knowledge::context::Context;
use crate::knowledge::watches::Watches;
use crate::knowledge::{Knowledge, See};
use crate::node::{GroupName, Leadership, NodeId};
use crate::owners::Owners;
use crate::policy::Policy;
use crate::record::GroupEntry;
use crate::time::Time;
use crate::watch::Watch;

pub(crate) fn addr(port: u16) -> Addr {
    Addr::new("127.0.0.1", port).expect("a valid address")
}

pub(crate) fn at(ms: u64) -> Time {
    Time::from_millis(1_000_000 + ms)
}

pub(crate) fn id(name: &str) -> ReplicationId {
    ReplicationId(name.into())
}

/// A master of the history "h" at offset 100.
pub(crate) fn master(asked_at: Time) -> Facts {
    Facts {
        asked_at,
        flavor: Flavor::Redis,
        version: "7.0.15".into(),
        run_id: Some("run-m".into()),
        role: Role::Master { replicas: Vec::new() },
        replication_id: Some(id("h")),
        second_replication_id: None,
        second_offset: None,
        offset: 100,
        priority: 100,
        ping_period_secs: None,
        can_pause_writes: true,
        keys: None,
        fence: None,
        read_only: false,
        log_is_empty: false,
        memory: None,
        is_clustered: false,
        backlog_from: None,
    }
}

/// A replica of `of`, of the same history and at the same offset.
pub(crate) fn replica(asked_at: Time, of: &Addr, link: Link) -> Facts {
    Facts {
        role: Role::Replica { master: of.clone(), link },
        run_id: Some("run-r".into()),
        ..master(asked_at)
    }
}

pub(crate) fn reply(facts: Facts) -> Probed {
    Probed::Replied { health: Health::Fine, facts: Some(Box::new(facts)), socket: None }
}

/// The watch of an instance that has answered its first probe, from the address with this port.
pub(crate) fn answered(port: u16, facts: Facts) -> Watch {
    let (policy, socket) = (Policy::default(), Arc::new(addr(port)));
    let mut watch = Watch::new(at(0), &socket, &policy);
    let (seq, _) = watch.due(at(0), &policy).expect("asked");
    let facts = Some(Box::new(facts));
    let reply = Probed::Replied { health: Health::Fine, facts, socket: Some(socket) };
    watch.probed(at(1), seq, reply, &policy);
    watch.update(at(1), &policy);
    watch
}

pub(crate) fn watches(all: impl IntoIterator<Item = (Addr, Watch)>) -> Watches {
    let mut watches = Watches::default();
    all.into_iter().for_each(|(addr, watch)| watches.insert(addr, watch));
    watches
}

/// Looks at a group as a single node that knows only this.
pub(crate) fn with_see<T>(
    now: Time,
    entry: &GroupEntry,
    watches: &Watches,
    policy: &Policy,
    look: impl FnOnce(&See<'_>) -> T,
) -> T {
    let name = GroupName::from(&entry.master);
    let mut knowledge = Knowledge::new(at(0), name, policy.clone().into(), entry.clone().into(), 1);
    knowledge.watches = watches.clone();
    let ctx = Context {
        now,
        me: &NodeId::new("a"),
        leadership: &Leadership::None,
        led: true,
        voters: &[],
        absent: &[],
        owners: &Owners::default(),
        crowd: 0,
        rushes: false,
        merging: &BTreeSet::new(),
    };
    look(&knowledge.see(&ctx))
}
