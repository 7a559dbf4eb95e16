//! A server outside the group is never changed, regardless of its address, unless an operator names it in a forced request.

use super::{Observation, Truth};

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let Observation::Sent { addr, command, .. } = seen else { return Ok(()) };
    let saga = truth.entry.and_then(|entry| entry.saga.as_ref());
    if saga.is_some_and(|saga| saga.forced && saga.target == **addr) {
        return Ok(());
    }
    let is_anothers = |index: usize| truth.strangers[index].is_some();
    match truth.index(addr).is_some_and(is_anothers) {
        true => Err(format!("{addr} belongs to a stranger, but was sent {command:?}")),
        false => Ok(()),
    }
}
