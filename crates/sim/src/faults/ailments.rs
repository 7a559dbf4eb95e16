//! Faults of a running server, and unusual ways to restart.

use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{Fault, FaultTargets, Planned};
use crate::network::Place;

/// The start or the end of a fault of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ailment {
    /// The server restarts, and takes this long to load the data on its disk.
    Load {
        /// In milliseconds.
        ms: u64,
    },
    /// It writes its data to its disk.
    Save,
    /// It is started again with what it saved last.
    ReturnSaved,
    /// It accepts no new connections.
    Refuse,
    /// It accepts new connections again.
    Listen,
    /// It cannot save any more.
    BreakDisk,
    /// It can save again.
    MendDisk,
    /// Its answers are delayed.
    Slow {
        /// In milliseconds; 0 means no delay.
        ms: u64,
    },
    /// It executes a script that ends when it is woken up.
    Script,
    /// The program's user is deleted.
    ShutOut,
    /// A service with another protocol answers the program at the server's address.
    Foreign,
    /// The program can no longer resolve the server's host name.
    Nameless,
    /// The program has too many open files to connect to the server.
    Unasked,
    /// The program can reach the server normally again.
    LetIn,
    /// An operator changes its priority.
    Prioritise {
        /// Lower is preferred, 0 is never promoted.
        priority: u32,
    },
    /// An operator changes its `maxmemory`.
    Remember {
        /// How many writes fit into it; 0 is no limit.
        writes: usize,
    },
    /// Its messages to another server are delayed.
    Lag {
        /// The receiving server.
        to: usize,
        /// In milliseconds; 0 means no delay.
        ms: u64,
    },
}

/// For a while, a server answers the program only with errors. Drawn separately, so that it does not affect the other draws
/// of a seed.
pub(crate) fn draw_error_replies(rng: &mut Rng, servers: usize) -> Vec<Planned> {
    let whom = rng.usize(..servers);
    let long = draw_duration(rng);
    let (begins, ends) = match rng.bool() {
        true => (Fault::Ail(whom, Ailment::Script), Fault::Wake(whom)),
        false => (Fault::Ail(whom, Ailment::ShutOut), Fault::Ail(whom, Ailment::LetIn)),
    };
    vec![(Duration::ZERO, begins), (long, ends)]
}

/// For a while, the program reaches another service instead of a server, or nothing at all. Also drawn separately.
pub(crate) fn draw_unreachable(rng: &mut Rng, servers: usize) -> Vec<Planned> {
    let whom = rng.usize(..servers);
    let long = draw_duration(rng);
    let begins = [Ailment::Foreign, Ailment::Nameless, Ailment::Unasked][rng.usize(..3)];
    vec![(Duration::ZERO, Fault::Ail(whom, begins)), (long, Fault::Ail(whom, Ailment::LetIn))]
}

/// Draws a temporary ailment of a server.
pub(super) fn draw(rng: &mut Rng, scene: &FaultTargets, whom: usize) -> Vec<Planned> {
    let ail = |at, what| (at, Fault::Ail(whom, what));
    let at_once = Duration::ZERO;
    let long = draw_duration(rng);
    match rng.u8(..100) {
        0..=24 => {
            let ms = match rng.u8(..3) {
                0 => rng.u64(10..2_000),
                1 => rng.u64(2_000..5_000),
                2.. => rng.u64(5_000..30_000),
            };
            let down = Duration::from_millis(rng.u64(1..5_000));
            vec![(at_once, Fault::Kill(whom)), ail(down, Ailment::Load { ms })]
        }
        // The writes between the save and the crash are lost.
        25..=34 => {
            let down = Duration::from_millis(rng.u64(1..2_000));
            vec![
                ail(at_once, Ailment::Save),
                (long, Fault::Kill(whom)),
                ail(long + down, Ailment::ReturnSaved),
            ]
        }
        35..=46 => vec![ail(at_once, Ailment::Refuse), ail(long, Ailment::Listen)],
        // A replica exits when it cannot save the writes that it receives.
        47..=60 => vec![ail(at_once, Ailment::BreakDisk), ail(long, Ailment::MendDisk)],
        61..=74 => {
            let ms = match rng.u8(..4) {
                0 | 1 => rng.u64(5..250),
                2 => rng.u64(250..900),
                3.. => rng.u64(900..4_000),
            };
            vec![ail(at_once, Ailment::Slow { ms }), ail(long, Ailment::Slow { ms: 0 })]
        }
        75..=82 => {
            let priority = [0, 1, 50, 100, 200][rng.usize(..5)];
            vec![
                ail(at_once, Ailment::Prioritise { priority }),
                ail(long, Ailment::Prioritise { priority: 100 }),
            ]
        }
        83..=91 => {
            let to = draw_other_server(rng, scene, whom);
            let ms = if rng.bool() { rng.u64(1..100) } else { rng.u64(100..3_000) };
            vec![ail(at_once, Ailment::Lag { to, ms }), ail(long, Ailment::Lag { to, ms: 0 })]
        }
        // A congested link: all messages arrive, but much later.
        92.. => {
            let (from, to) =
                (Place::Server(whom), Place::Server(draw_other_server(rng, scene, whom)));
            vec![(at_once, Fault::Cut(from, to)), (long, Fault::Heal(from, to))]
        }
    }
}

fn draw_duration(rng: &mut Rng) -> Duration {
    Duration::from_millis(match rng.u8(..4) {
        0 => rng.u64(5..500),
        1 | 2 => rng.u64(500..8_000),
        3.. => rng.u64(8_000..60_000),
    })
}

fn draw_other_server(rng: &mut Rng, scene: &FaultTargets, whom: usize) -> usize {
    (whom + rng.usize(1..scene.servers)) % scene.servers
}
