//! How releases differ in their full copies, and which server can read a copy of which other one.
//!
//! A copy is a dump file (RDB). A server refuses a format that it does not know, and most have deleted their data by then.
//! Valkey refuses the formats that Redis has added since they diverged, and sends the common one to a replica that needs it.

use crate::flavor::Flavor;
use crate::instance::Facts;

/// The first two numbers of a version. A format is known by the release of Redis that introduced it.
type Release = (u16, u16);

/// The last format that Redis and Valkey have in common.
const COMMON: Release = (7, 2);

/// The formats that several releases may share.
const EARLY: [Release; 7] = [(2, 6), (3, 2), (4, 0), (5, 0), (7, 0), COMMON, (7, 4)];

/// Redis 8.6, 8.8 and 8.10 each have a format of their own. That is assumed of later releases too, because the opposite
/// mistake empties a server.
const OWN_FORMAT_SINCE: Release = (8, 6);

/// Whether `reader` would refuse a full copy of `of`. False if either version is unknown.
pub(crate) fn refuses_copy(reader: &Facts, of: &Facts) -> bool {
    format_of(reader).is_some_and(|known| format_of(of) > Some(known))
}

/// Whether a server blocks when it is told to give up a stalled copy. Since release 9, Valkey receives copies in a thread, and
/// waits until that has stopped reading.
pub(crate) fn blocks_to_end_copy(server: &Facts) -> bool {
    server.flavor == Flavor::Valkey && release(&server.version) >= Some((9, 0))
}

/// The format in which a server exchanges copies with any other, which is the newest that it reads.
fn format_of(server: &Facts) -> Option<Release> {
    match server.flavor {
        Flavor::Redis => match release(&server.version)? {
            own if own >= OWN_FORMAT_SINCE => Some(own),
            early => EARLY.into_iter().rfind(|format| early >= *format),
        },
        Flavor::Valkey => Some(COMMON),
        Flavor::Ledisdb => None,
    }
}

fn release(version: &str) -> Option<Release> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{at, master};

    #[test]
    fn older_servers_refuse_newer_copies_and_valkey_refuses_redis_7_4_copies() {
        use Flavor::{Ledisdb, Redis, Valkey};
        let server = |(flavor, version): (Flavor, &str)| Facts {
            flavor,
            version: version.into(),
            ..master(at(0))
        };
        for (reader, of, refuses) in [
            ((Redis, "7.0.15"), (Redis, "7.0.4"), false),
            ((Redis, "7.0.15"), (Redis, "6.2.1"), false),
            ((Redis, "6.2.1"), (Redis, "7.0.15"), true),
            ((Redis, "7.0.15"), (Valkey, "8.0.1"), true),
            ((Redis, "7.2.4"), (Valkey, "9.0.0"), false),
            ((Valkey, "8.0.1"), (Redis, "7.0.15"), false),
            ((Valkey, "8.0.1"), (Valkey, "9.0.0"), false),
            ((Valkey, "9.0.0"), (Redis, "7.4.0"), true),
            ((Redis, "8.0.0"), (Redis, "7.4.0"), false),
            ((Redis, "8.4.0"), (Redis, "8.6.0"), true),
            ((Redis, "8.6.2"), (Redis, "8.8.0"), true),
            ((Redis, "8.8.0"), (Redis, "8.8.1"), false),
            ((Redis, "8.8.0"), (Redis, "8.10.0"), true),
            ((Redis, "99.0"), (Redis, "99.2"), true),
            ((Redis, "99.2"), (Redis, "99.0"), false),
            ((Redis, "7.0.15"), (Redis, "unknown"), false),
            ((Ledisdb, "0.5"), (Ledisdb, "0.6"), false),
        ] {
            assert_eq!(refuses_copy(&server(reader), &server(of)), refuses, "{reader:?} of {of:?}");
        }
    }
}
