//! A group that is halted, or paused on request, is not touched.

use failover_core::action::Command;
use failover_core::record::Status;

use super::{Observation, Truth};

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let Observation::Commanded { addr, command, .. } = seen else { return Ok(()) };
    let Some(entry) = truth.entry else { return Ok(()) };
    // Removing a group restores the settings of its servers, regardless of its status.
    if entry.leaving.is_some() && matches!(command, Command::Fence { .. }) {
        return Ok(());
    }
    let how = match entry.status {
        Status::Active => return Ok(()),
        Status::Halted { .. } => "halted",
        Status::Paused { .. } => "paused",
        Status::Resuming => "resuming after a pause",
    };
    Err(format!("{addr} was commanded ({command:?}) while the group is {how}"))
}
