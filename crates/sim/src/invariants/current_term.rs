//! No command is decided or written after its leader's term has ended.

use super::{Seen, Truth};

pub(crate) fn observe(seen: &Seen<'_>, truth: &Truth<'_>) -> Result<(), String> {
    let (Seen::Commanded { addr, token, .. } | Seen::Sent { addr, token, .. }) = seen else {
        return Ok(());
    };
    if *token == truth.token {
        return Ok(());
    }
    Err(format!("{addr} was commanded under an old token"))
}
