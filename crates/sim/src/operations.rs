//! Operator actions, drawn from the seed: through the program, or directly on the servers.

use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::faults::FaultTargets;

/// An operator action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Requests a new master for a healthy group.
    Switchover {
        /// The target server; `None` selects the best one.
        to: Option<usize>,
    },
    /// Requests a new master, regardless of the state of the group.
    Failover {
        /// The target server; `None` selects the best one.
        to: Option<usize>,
        /// Fail over even if the master is not down.
        force: bool,
    },
    /// Pauses the group.
    Pause {
        /// The duration; `None` means until the group is resumed.
        ms: Option<u64>,
    },
    /// Resumes the group.
    Resume,
    /// Makes a replica a master, by hand.
    PromoteByHand(usize),
    /// Makes one server follow another, by hand.
    FollowByHand {
        /// The server to change.
        server: usize,
        /// Its new master.
        of: usize,
    },
    /// Forbids the promotion of a server, or restores its configured rule.
    Rule {
        /// Which server.
        server: usize,
        /// Whether the promotion is forbidden. If false, the configuration applies.
        never: bool,
    },
    /// Removes the group, and adds it again a moment later.
    Replace,
    /// Like `Replace`, but removes the group by setting an empty list of groups.
    ReplaceByNone,
    /// Like `Replace`, but names the group by its recorded master.
    ReplaceByAddress,
    /// Pauses all groups.
    PauseAll,
    /// Resumes all groups.
    ResumeAll,
    /// Removes a replica from the group.
    Forget(usize),
    /// Like `Replace`, but adds the master twice: by its address and by its host name.
    ReplaceByNames,
    /// Registers a server by its host name, as the master of another group.
    AddByName(usize),
    /// Registers the master by the host name for the master role.
    AddByRole,
    /// Makes a replica follow its master by its host name, by hand.
    FollowByName(usize),
    /// Sends a request to a node that is not the leader.
    AskFollower,
    /// Sends a request that changes nothing, such as a dry run or a request for something that does not exist.
    Idle(IdleRequest),
}

/// A request that changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdleRequest {
    /// A dry run of a switchover.
    WouldSwitch,
    /// A dry run of a failover.
    WouldFailOver,
    /// To switch over to a server outside the group.
    SwitchToStranger,
    /// To fail over to a server outside the group.
    FailOverToStranger,
    /// To replace the master of a group that does not exist.
    OfNoGroup,
    /// To pause a group that does not exist.
    PauseNothing,
    /// To resume a group that does not exist.
    ResumeNothing,
    /// To set a rule for a server outside the group.
    RuleForStranger,
    /// To forget a server outside the group.
    ForgetStranger,
    /// To forget the recorded master.
    ForgetMaster,
    /// To add the existing group again.
    AddAgain,
    /// To guard its servers as another group.
    AddUnderAnotherName,
    /// To remove a group that does not exist.
    RemoveNothing,
    /// To replace all groups with the existing group.
    ReplaceByItself,
    /// To replace all groups with the existing group under another name.
    ReplaceUnderAnotherName,
    /// To guard one server in two groups.
    AddTwice,
    /// To switch over with a timeout of zero.
    SwitchAtOnce,
    /// To guard other servers under the name of the group.
    AddUnderItsName,
    /// To guard more servers than there is room for.
    AddTooMany,
}

impl IdleRequest {
    const USUAL: [Self; 13] = [
        Self::WouldSwitch,
        Self::WouldFailOver,
        Self::SwitchToStranger,
        Self::FailOverToStranger,
        Self::OfNoGroup,
        Self::PauseNothing,
        Self::ResumeNothing,
        Self::RuleForStranger,
        Self::ForgetStranger,
        Self::ForgetMaster,
        Self::AddAgain,
        Self::AddUnderAnotherName,
        Self::RemoveNothing,
    ];

    const RARE: [Self; 4] =
        [Self::ReplaceByItself, Self::ReplaceUnderAnotherName, Self::AddTwice, Self::SwitchAtOnce];
}

/// The most manual role changes in a run. After three in an hour, the program stops undoing them.
pub(crate) const BY_HAND_MAX: u32 = 2;

/// Draws one operator action and its follow-up actions.
pub(crate) fn draw(rng: &mut Rng, scene: &FaultTargets) -> Vec<(Duration, Operation)> {
    let now = |operation| vec![(Duration::ZERO, operation)];
    let some = |rng: &mut Rng| rng.bool().then(|| rng.usize(..scene.servers));
    match rng.u8(..100) {
        0..=44 => now(Operation::Switchover { to: some(rng) }),
        45..=54 => now(Operation::Failover { to: some(rng), force: rng.bool() }),
        55..=69 => {
            let long = rng.u64(500..40_000);
            if rng.bool() {
                return now(Operation::Pause { ms: Some(long) });
            }
            vec![
                (Duration::ZERO, Operation::Pause { ms: None }),
                (Duration::from_millis(long), Operation::Resume),
            ]
        }
        70..=71 => now(Operation::Resume),
        72..=74 => now(Operation::Idle(draw_request(rng, &IdleRequest::USUAL))),
        75..=79 => now(Operation::PromoteByHand(rng.usize(..scene.servers))),
        80..=86 => {
            let (server, of) = (rng.usize(..scene.servers), rng.usize(..scene.servers));
            if server == of { Vec::new() } else { now(Operation::FollowByHand { server, of }) }
        }
        87..=94 => {
            let server = rng.usize(..scene.servers);
            let long = Duration::from_millis(rng.u64(500..60_000));
            vec![
                (Duration::ZERO, Operation::Rule { server, never: true }),
                (long, Operation::Rule { server, never: false }),
            ]
        }
        95.. => now(Operation::Replace),
    }
}

/// Rare operator actions, which are drawn separately.
pub(crate) fn draw_rare(rng: &mut Rng, scene: &FaultTargets) -> Vec<(Duration, Operation)> {
    let now = |operation| vec![(Duration::ZERO, operation)];
    match rng.u8(..8) {
        0 => {
            let long = Duration::from_millis(rng.u64(500..40_000));
            vec![(Duration::ZERO, Operation::PauseAll), (long, Operation::ResumeAll)]
        }
        1 => now(Operation::ReplaceByNone),
        2 => now(Operation::ReplaceByAddress),
        3 | 4 => now(Operation::Forget(rng.usize(..scene.servers))),
        5 => now(Operation::AskFollower),
        6.. => now(Operation::Idle(draw_request(rng, &IdleRequest::RARE))),
    }
}

/// The rarest actions, also drawn separately: duplicate groups, requests during the removal of a group, and requests that
/// exceed the capacity.
pub(crate) fn draw_rarest(rng: &mut Rng, scene: &FaultTargets) -> Vec<(Duration, Operation)> {
    let now = |operation| vec![(Duration::ZERO, operation)];
    let whom = rng.usize(..scene.servers);
    match rng.u8(..7) {
        0 => now(Operation::ReplaceByNames),
        1 => now(Operation::AddByName(whom)),
        2 => now(Operation::FollowByName(whom)),
        // The operator adds the group again right after removing it.
        3 | 4 => {
            let soon = Duration::from_micros(rng.u64(..5_000));
            vec![
                (Duration::ZERO, Operation::Replace),
                (soon, Operation::Idle(IdleRequest::AddAgain)),
            ]
        }
        5 => now(Operation::Idle(IdleRequest::AddUnderItsName)),
        6.. => now(Operation::Idle(IdleRequest::AddTooMany)),
    }
}

fn draw_request(rng: &mut Rng, requests: &[IdleRequest]) -> IdleRequest {
    requests[rng.usize(..requests.len())]
}
