//! No command is decided or written after its leader's term has ended.

use super::{Observation, Truth};

pub(crate) fn observe(seen: &Observation<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let (Observation::Commanded { addr, token, .. } | Observation::Sent { addr, token, .. }) = seen
    else {
        return Ok(());
    };
    if *token == truth.token {
        return Ok(());
    }
    Err(format!("{addr} was commanded under an old token"))
}
