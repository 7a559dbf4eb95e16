//! A server that is known by its host name stays in the group under that name. Nothing else finds it at its next address.
//! Only the role name may go, and then its server stays under another address.

use std::collections::BTreeSet;

use failover_core::record::GroupEntry;

use super::{Observation, Truth};
use crate::SERVERS;
use crate::names::instance_for;

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let (Observation::Committed { before: Some(before) }, Some(entry)) = (seen, truth.entry) else {
        return Ok(());
    };
    if truth.has_script {
        let count = |entry| {
            BTreeSet::from_iter((0..SERVERS).filter_map(|server| instance_for(entry, server))).len()
        };
        return match count(entry) < count(before) {
            true => {
                Err(format!("a server was lost: {} became {}", describe(before), describe(entry)))
            }
            false => Ok(()),
        };
    }
    let lost = truth.addrs.iter().find(|addr| {
        addr.is_name() && before.instances.contains_key(addr) && !entry.instances.contains_key(addr)
    });
    lost.map_or(Ok(()), |name| Err(format!("{name} is no longer an instance")))
}

fn describe(entry: &GroupEntry) -> String {
    let instances =
        entry.instances.iter().map(|(addr, known)| format!("{addr} {:?}", known.aliases));
    Vec::from_iter(instances).join(", ")
}
