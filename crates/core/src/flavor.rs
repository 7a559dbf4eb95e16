//! The kinds of servers, and the differences that affect decisions. Core defines these differences only here.

use serde::{Deserialize, Serialize};

use crate::named::named_enum;
use crate::sentence::counted;

named_enum! {
    /// Which kind of server an instance is. Decided by what it answers, never by a name it was given.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "lowercase")]
    pub enum Flavor {
        /// Redis, and servers that cannot be told apart from it.
        Redis = "redis",
        /// Valkey.
        Valkey = "valkey",
        /// LedisDB.
        Ledisdb = "ledisdb",
    }
    /// The name as it is written in answers and logs.
    pub const fn name;
    pub const ALL;
}

/// The behaviour of a kind of server, as far as decisions depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Manners {
    /// A replica and its new master find out what they have in common (replication ids), and the rest is copied. Without
    /// that a replica continues from its own offset, whatever it holds, and this program must decide when a full copy is
    /// needed.
    pub finds_common: bool,
    /// After a restart it has the role that it had last, where its configuration file can be written.
    pub keeps_role: bool,
    /// The process exits if it is told to change or stop replication while it loads a full copy.
    pub dies_copying: bool,
    /// A replica says when it last heard from its master. Without that an established link proves nothing.
    pub tells_last_io: bool,
    /// A pause of writes ends by itself. Without that it is a fence, which stays until it is lifted explicitly.
    pub pause_ends: bool,
    /// A master's offset advances with writes even when it has no replicas.
    pub counts_alone: bool,
    /// Clients can be disconnected when their server becomes a replica.
    pub cuts_clients: bool,
    /// The largest port under which it can be followed, and announces itself.
    pub port_max: u16,
    /// What its offset counts.
    pub unit: &'static str,
    /// The unit for its amount of data: keys, or what its offset counts without replicas.
    pub holds: &'static str,
}

impl Manners {
    /// An amount of data with its unit, for sentences.
    pub(crate) fn amount(&self, count: u64) -> String {
        counted(count, self.holds)
    }

    /// A difference of offsets with its unit, for sentences.
    pub(crate) fn distance(&self, count: u64) -> String {
        counted(count, self.unit)
    }

    /// How many pings of a master to its replicas make its offset grow by exactly this much; `None` if pings alone cannot.
    pub(crate) fn pings_in(&self, grown: u64) -> Option<u64> {
        (self.unit == "bytes" && grown.is_multiple_of(PING_BYTES)).then_some(grown / PING_BYTES)
    }

    /// How much of this growth of an offset may be writes. No write is as short as one ping; a small one is as long as two.
    pub(crate) fn possibly_written(&self, grown: u64) -> u64 {
        if self.pings_in(grown) == Some(1) { 0 } else { grown }
    }
}

/// The size of a `PING` in the replication stream.
const PING_BYTES: u64 = 14;

const REDIS: Manners = Manners {
    finds_common: true,
    keeps_role: true,
    dies_copying: false,
    tells_last_io: true,
    pause_ends: true,
    counts_alone: false,
    cuts_clients: true,
    port_max: u16::MAX,
    unit: "bytes",
    holds: "keys",
};

const LEDISDB: Manners = Manners {
    finds_common: false,
    keeps_role: false,
    dies_copying: true,
    tells_last_io: false,
    pause_ends: false,
    counts_alone: true,
    cuts_clients: false,
    // It reads the port of its master as a signed number of 16 bits.
    port_max: 32_767,
    unit: "log entries",
    holds: "log entries",
};

impl Flavor {
    /// The name as its makers write it, for sentences.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Redis => "Redis",
            Self::Valkey => "Valkey",
            Self::Ledisdb => "LedisDB",
        }
    }

    /// Why a server must not listen on a port, as the rest of a sentence about it; `None` when it may.
    pub fn unfit_port(self, port: u16) -> Option<String> {
        let max = self.manners().port_max;
        (port > max).then(|| {
            let title = self.title();
            format!(
                "listens on port {port}, and {title} cannot be told to follow a port above {max}: start it on a lower one"
            )
        })
    }

    /// Whether a master lists every replica that has a link to it. LedisDB often omits one that has connected again.
    pub(crate) fn lists_all_replicas(self) -> bool {
        self != Self::Ledisdb
    }

    /// Whether the driver reports a mark in place of a run id.
    pub(crate) fn is_marked(self) -> bool {
        self == Self::Ledisdb
    }

    /// The behaviour of this kind of server.
    pub const fn manners(self) -> Manners {
        match self {
            Self::Redis | Self::Valkey => REDIS,
            Self::Ledisdb => LEDISDB,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledisdb_has_other_traits_and_limits_than_redis_and_valkey() {
        for flavor in [Flavor::Redis, Flavor::Valkey] {
            assert_eq!(flavor.manners(), REDIS);
        }
        let ledisdb = Flavor::Ledisdb.manners();
        assert!(!ledisdb.finds_common && !ledisdb.keeps_role && !ledisdb.tells_last_io);
        assert_eq!((ledisdb.port_max, ledisdb.unit), (32_767, "log entries"));
    }

    #[test]
    fn only_a_single_ping_is_certainly_no_write() {
        assert_eq!([0, 14, 17, 28].map(|grown| REDIS.possibly_written(grown)), [0, 0, 17, 28]);
        assert_eq!(LEDISDB.possibly_written(14), 14);
    }

    #[test]
    fn one_of_a_unit_is_in_the_singular() {
        assert_eq!([1, 2].map(|count| LEDISDB.distance(count)), ["1 log entry", "2 log entries"]);
        assert_eq!([0, 1].map(|count| REDIS.amount(count)), ["0 keys", "1 key"]);
    }
}
