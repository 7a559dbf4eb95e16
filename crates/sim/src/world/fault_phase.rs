//! The deeds of the fault phase, drawn from the seed or read from a scenario.

use std::time::Duration;

use fastrand::Rng;

use super::{World, WorldEvent};
use crate::SERVERS;
use crate::deed::{Deed, Timed};
use crate::faults::{self, FaultTargets};
use crate::operations::{self, Operation};

/// Each kind of rare deed accompanies one incident in this many.
const RARE_ONE_IN: u8 = 12;
/// The same for the rarest deeds.
const RAREST_ONE_IN: u8 = 24;

impl World {
    /// What was done so far.
    pub fn deeds(&self) -> &[Timed] {
        &self.deeds
    }

    /// Remembers what is done while faults happen.
    pub(super) fn note_deed(&mut self, deed: Deed) {
        if self.in_fault_phase {
            self.deeds.push((self.now.since(self.started), deed));
        }
    }

    fn carry_out(&mut self, deed: Deed) {
        match deed {
            Deed::Fault(fault) => self.inject(fault),
            Deed::Operation(operation) => self.operate(operation),
            Deed::Writes(0) => {}
            Deed::Writes(count) => {
                for _ in 0..count {
                    self.write();
                }
                self.note_deed(deed);
            }
        }
    }

    /// Starts the fault phase: faults are drawn, and the broker sometimes fails.
    pub fn begin_faults(&mut self) {
        self.in_fault_phase = true;
        self.broker.set_reliable(false);
        let Some(plan) = self.plan.take() else {
            self.schedule_after(Duration::from_millis(1), WorldEvent::Incident);
            return;
        };
        let round = self.round;
        for (at, deed) in plan {
            self.schedule_at(self.started + at, WorldEvent::Due { deed, round, drawn: false });
        }
    }

    /// Ends all faults: hung processes resume and dead processes restart within two seconds.
    pub fn end_faults(&mut self) {
        self.in_fault_phase = false;
        self.broker.set_reliable(true);
        self.round += 1;
        self.journal.note(self.now, || "!! all faults end".to_owned());
        for fault in self.recoveries() {
            let wait = Duration::from_millis(self.recovery_rng.u64(..2_000));
            let deed = Deed::Fault(fault);
            self.schedule_after(wait, WorldEvent::Due { deed, round: self.round, drawn: false });
        }
        self.schedule_after(Duration::from_secs(3), WorldEvent::Operator);
    }

    /// Draws and schedules the deeds of one incident, and schedules the next incident.
    pub(super) fn draw_incident(&mut self) {
        if !self.in_fault_phase {
            return;
        }
        let recorded = self.recorded();
        let leader = self.broker.leader().unwrap_or(0);
        let nodes = self.nodes.len();
        let scene = FaultTargets { recorded, servers: SERVERS, leader, nodes };
        let round = self.round;
        let mut deeds: Vec<Timed> = faults::draw(&mut self.fault_rng, &scene)
            .into_iter()
            .map(|(wait, fault)| (wait, Deed::Fault(fault)))
            .collect();
        if self.fault_rng.u8(..100) < 20 {
            let done = operations::draw(&mut self.fault_rng, &scene);
            let later = Duration::from_micros(self.fault_rng.u64(..3_000_000));
            let done = done.into_iter().map(|(wait, what)| (wait + later, what));
            deeds.extend(done.map(|(wait, what)| (wait, Deed::Operation(what))));
        }
        let moves = self.draw_moves(&deeds);
        for (wait, deed) in deeds {
            self.schedule_after(wait, WorldEvent::Due { deed, round, drawn: true });
        }
        let besides = self.draw_rare(&scene);
        let rare = besides.into_iter().chain(moves).chain(self.draw_rarest(&scene));
        let rare = rare.chain(self.draw_stranger(&scene)).chain(self.draw_role_name(recorded));
        let cuts = self.cut_rng.iter_mut().flat_map(|rng| faults::draw_leader_cut(rng, &scene));
        let rare = rare.chain(cuts.map(|(wait, fault)| (wait, Deed::Fault(fault))));
        for (wait, deed) in rare.collect::<Vec<Timed>>() {
            self.schedule_after(wait, WorldEvent::Due { deed, round, drawn: false });
        }
        let pause = faults::pause(&mut self.fault_rng);
        self.schedule_after(pause, WorldEvent::Incident);
    }

    /// Draws the rare deeds separately, so that they do not affect the other draws of a seed.
    fn draw_rare(&mut self, scene: &FaultTargets) -> Vec<Timed> {
        let rng = &mut self.rare_rng;
        let mut deeds: Vec<Timed> = Vec::new();
        if rng.u8(..RARE_ONE_IN) == 0 {
            let later = Duration::from_micros(rng.u64(..3_000_000));
            let drawn = faults::draw_error_replies(rng, scene.servers);
            deeds.extend(drawn.into_iter().map(|(wait, what)| (wait + later, Deed::Fault(what))));
        }
        if rng.u8(..RARE_ONE_IN) == 0 {
            deeds.extend(draw_later(rng, scene, operations::draw_rare));
        }
        deeds
    }

    /// Draws the rarest deeds.
    fn draw_rarest(&mut self, scene: &FaultTargets) -> Vec<Timed> {
        let rng = &mut self.rarest_rng;
        let mut deeds: Vec<Timed> = Vec::new();
        if rng.u8(..RAREST_ONE_IN) == 0 {
            let drawn = faults::draw_unreachable(rng, scene.servers);
            deeds.extend(drawn.into_iter().map(|(wait, what)| (wait, Deed::Fault(what))));
        }
        if rng.u8(..RAREST_ONE_IN) == 0 {
            deeds.extend(draw_later(rng, scene, operations::draw_rarest));
        }
        deeds
    }

    /// Carries out a deed that is due.
    pub(super) fn handle_due_deed(&mut self, deed: Deed, round: u32, drawn: bool) {
        if round != self.round {
            return;
        }
        if drawn {
            // A replica is most likely to miss the writes right before a fault.
            let writes = self.fault_rng.u8(..6);
            self.carry_out(Deed::Writes(writes));
            if self.fault_rng.bool() {
                let wait = Duration::from_micros(self.fault_rng.u64(..2_000));
                self.schedule_after(wait, WorldEvent::Due { deed, round, drawn: false });
                return;
            }
        }
        self.carry_out(deed);
    }
}

/// Draws operator actions for the next few seconds.
fn draw_later(
    rng: &mut Rng,
    scene: &FaultTargets,
    draw: fn(&mut Rng, &FaultTargets) -> Vec<(Duration, Operation)>,
) -> impl Iterator<Item = Timed> {
    let later = Duration::from_micros(rng.u64(..3_000_000));
    draw(rng, scene).into_iter().map(move |(wait, what)| (wait + later, Deed::Operation(what)))
}
