//! Which server can read a full copy of which other one.
//!
//! A copy is a dump file (RDB) with a format version. A server refuses a version that it does not know, but has already
//! deleted its data by then. Valkey and Redis diverged after version 11: Valkey refuses the later Redis versions, and writes
//! 11 for a replica that knows no newer Valkey version.

use crate::flavor::Flavor;
use crate::instance::Facts;

/// The last format that Redis and Valkey have in common.
const COMMON: u16 = 11;

/// The formats of Redis, with the first release that writes each. A newer release than all of these writes the last one, or a
/// newer one.
const OF_REDIS: [((u16, u16), u16); 8] = [
    ((2, 6), 6),
    ((3, 2), 7),
    ((4, 0), 8),
    ((5, 0), 9),
    ((7, 0), 10),
    ((7, 2), COMMON),
    ((7, 4), 12),
    ((8, 6), 13),
];

/// Whether `reader` would certainly refuse a full copy of `of`. False if either format is unknown.
pub(crate) fn refuses_copy(reader: &Facts, of: &Facts) -> bool {
    format_of(reader).is_some_and(|known| format_of(of) > Some(known))
}

/// The format in which a server exchanges copies with any other, if that is known.
fn format_of(server: &Facts) -> Option<u16> {
    match server.flavor {
        Flavor::Redis => of_redis(&server.version),
        Flavor::Valkey => Some(COMMON),
        Flavor::Ledisdb => None,
    }
}

/// The format that a release of Redis writes, which is the newest that it reads.
fn of_redis(version: &str) -> Option<u16> {
    let release = release(version)?;
    OF_REDIS.iter().rev().find(|(first, _)| release >= *first).map(|(_, format)| *format)
}

/// The first two numbers of a version.
fn release(version: &str) -> Option<(u16, u16)> {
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
            // The only assumption about future versions is that they still read all older formats.
            ((Redis, "7.4.0"), (Redis, "99.0"), true),
            ((Redis, "8.6.0"), (Redis, "99.0"), false),
            ((Redis, "99.0"), (Redis, "99.2"), false),
            ((Redis, "7.0.15"), (Redis, "unknown"), false),
            ((Ledisdb, "0.5"), (Ledisdb, "0.6"), false),
        ] {
            assert_eq!(refuses_copy(&server(reader), &server(of)), refuses, "{reader:?} of {of:?}");
        }
    }
}
