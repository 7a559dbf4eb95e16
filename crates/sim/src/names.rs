//! A host name for each server, beside its address, and one for the master.

use failover_core::addr::Addr;
use failover_core::record::GroupEntry;

use crate::SERVERS;

const PREFIX: &str = "db-";
const PORT: u16 = 6379;

/// How the nodes know the host names of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    /// Each server announces its name (`replica-announce-ip`).
    Announced,
    /// The names are listed at the registration. A master reports the addresses of its replicas.
    Listed,
}

impl Naming {
    /// The word for it in flags and scenarios.
    pub fn word(self) -> &'static str {
        match self {
            Self::Announced => "announced",
            Self::Listed => "listed",
        }
    }

    /// The opposite of [`Self::word`].
    pub fn from_word(word: &str) -> Option<Self> {
        [Self::Announced, Self::Listed].into_iter().find(|known| known.word() == word)
    }
}

/// The address with this number. Each server begins at the address with its own number.
pub(crate) fn ip_address(number: usize) -> Addr {
    Addr::new(&format!("10.0.0.{}", number + 1), PORT).unwrap_or_else(|why| panic!("{why}"))
}

/// The host name of a server.
pub(crate) fn name_of(server: usize) -> Addr {
    Addr::new(&format!("{PREFIX}{server}"), PORT).unwrap_or_else(|why| panic!("{why}"))
}

/// The host name of the current master, provided that operators update it in time.
pub(crate) fn role_name() -> Addr {
    Addr::new(&format!("{PREFIX}master"), PORT).unwrap_or_else(|why| panic!("{why}"))
}

/// The names of the servers, and then the role name.
pub(crate) fn host_names() -> impl Iterator<Item = Addr> {
    (0..SERVERS).map(name_of).chain([role_name()])
}

/// The server that has this host name, if any.
pub(crate) fn server_by_name(addr: &Addr) -> Option<usize> {
    addr.host().strip_prefix(PREFIX)?.parse().ok()
}

/// The server with this host name or address, if servers keep their addresses.
pub(crate) fn fixed_server(addr: &Addr) -> Option<usize> {
    server_by_name(addr).or_else(|| (0..SERVERS).find(|server| ip_address(*server) == *addr))
}

/// What an entry calls a server that keeps its address. The role name stands for the server whose address it has there.
pub(crate) fn instance_for(entry: &GroupEntry, server: usize) -> Option<&Addr> {
    let names = [name_of(server), ip_address(server)];
    let found = names.iter().filter_map(|addr| entry.instance_of(addr));
    let unresolved = entry.instances.get_key_value(&role_name());
    let unresolved = unresolved.filter(|(_, known)| {
        server == 0 && known.aliases.iter().all(|alias| fixed_server(alias).is_none())
    });
    found.chain(unresolved.map(|(name, _)| name)).min_by_key(|addr| **addr != entry.master)
}
