//! A server that is known by its host name stays in the group under that name. Nothing else finds it at its next address.

use super::{Observation, Truth};

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let (Observation::Committed { before: Some(before) }, Some(entry)) = (seen, truth.entry) else {
        return Ok(());
    };
    let lost = truth.addrs.iter().find(|addr| {
        addr.socket().is_none()
            && before.instances.contains_key(addr)
            && !entry.instances.contains_key(addr)
    });
    lost.map_or(Ok(()), |name| Err(format!("{name} is no longer an instance")))
}
