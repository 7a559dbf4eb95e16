//! Faults that happen right after a decision. A failover is half done only briefly, so other drawn
//! faults rarely happen at that time.

use std::time::Duration;

use failover_core::record::GroupEntry;

use super::{World, WorldEvent};
use crate::deed::Deed;
use crate::faults::Fault;
use crate::model_redis::ProcessState;
use crate::network::Place;

/// One decision in this many is followed by a fault.
const ONE_IN: u8 = 4;

impl World {
    /// Called when a decision, or its next step, is committed.
    pub(super) fn draw_fault_after_decision(&mut self, before: Option<&GroupEntry>) {
        // A run from a scenario already has its faults.
        if !self.in_fault_phase || self.has_fixed_deeds {
            return;
        }
        let step = |entry: &GroupEntry| {
            let saga = entry.saga.as_ref()?;
            Some((saga.phase, saga.target.clone(), entry.epoch))
        };
        let now = self.committed_entry().and_then(step);
        let Some((_, target, _)) = &now else { return };
        if before.and_then(step) == now || self.fault_rng.u8(..ONE_IN) != 0 {
            return;
        }
        let Some(target) = self.index(target) else { return };
        let (recorded, leader) = (self.recorded(), self.broker.leader().unwrap_or(0));
        let ms = Duration::from_millis;
        let micros = Duration::from_micros;
        let soon = micros(self.fault_rng.u64(..3_000));
        let long = ms(self.fault_rng.u64(1..4_000));
        let (node, at_target) = (Place::Node(leader), Place::Server(target));
        let deeds = match self.fault_rng.u8(..10) {
            0 | 1 => vec![(soon, Fault::Hang(target)), (soon + long, Fault::Wake(target))],
            2 => vec![(soon, Fault::Kill(target)), (soon + long, Fault::Return(target))],
            3 => {
                let back = soon + micros(self.fault_rng.u64(300..30_000));
                vec![(soon, Fault::Kill(target)), (back, Fault::ReturnEmpty(target))]
            }
            4 => vec![(soon, Fault::KillNode(leader)), (soon + long, Fault::StartNode(leader))],
            5 => vec![(soon, Fault::StopNode(leader)), (soon + long, Fault::ResumeNode(leader))],
            6 => {
                let (from, to) =
                    if self.fault_rng.bool() { (node, at_target) } else { (at_target, node) };
                vec![(soon, Fault::Cut(from, to)), (soon + long, Fault::Heal(from, to))]
            }
            7 => {
                let mut deeds = Vec::new();
                for other in (0..self.nodes.len()).filter(|other| *other != leader) {
                    for (from, to) in [(node, Place::Node(other)), (Place::Node(other), node)] {
                        deeds.push((soon, Fault::Cut(from, to)));
                        deeds.push((soon + long, Fault::Heal(from, to)));
                    }
                }
                deeds
            }
            // The old master returns while the change is in progress.
            8.. => match self.servers[recorded].running() {
                ProcessState::Dead => vec![(soon, Fault::Return(recorded))],
                ProcessState::Hung => vec![(soon, Fault::Wake(recorded))],
                ProcessState::Up => {
                    vec![(soon, Fault::Kill(recorded)), (long, Fault::Return(recorded))]
                }
            },
        };
        let round = self.round;
        for (wait, fault) in deeds {
            let deed = Deed::Fault(fault);
            self.schedule_after(wait, WorldEvent::Due { deed, round, drawn: false });
        }
    }
}
