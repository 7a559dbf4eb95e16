//! A host name for each server, beside its address, and one for the master.

use failover_core::addr::Addr;

const PREFIX: &str = "db-";
const PORT: u16 = 6379;

/// The host name of a server.
pub(crate) fn name_of(server: usize) -> Addr {
    Addr::new(&format!("{PREFIX}{server}"), PORT).unwrap_or_else(|why| panic!("{why}"))
}

/// The host name of the current master, provided that operators update it in time.
pub(crate) fn role_name() -> Addr {
    Addr::new(&format!("{PREFIX}master"), PORT).unwrap_or_else(|why| panic!("{why}"))
}

/// The server that has this host name, if any.
pub(crate) fn server_by_name(addr: &Addr) -> Option<usize> {
    addr.host().strip_prefix(PREFIX)?.parse().ok()
}
