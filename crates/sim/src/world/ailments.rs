//! Applies the faults of running servers.

use std::time::Duration;

use super::{World, WorldEvent};
use crate::SERVERS;
use crate::deed::Deed;
use crate::faults::{Ailment, Fault};
use crate::model_redis::{Disk, ProbeFault, ProcessState};

/// How long a supervisor takes to restart a server.
const RESTART_DELAY: Duration = Duration::from_secs(1);

impl World {
    /// Whether the ailment applies to the server in its current state.
    pub(super) fn can_apply_ailment(&self, whom: usize, ailment: Ailment) -> bool {
        let server = &self.servers[whom];
        let runs = server.running() != ProcessState::Dead;
        match ailment {
            Ailment::Load { .. } | Ailment::ReturnSaved => !runs,
            Ailment::Save => server.running() == ProcessState::Up && !server.is_loading(),
            Ailment::Refuse => runs && !server.is_refusing(),
            Ailment::Listen => runs && server.is_refusing(),
            // A server that is loading has not tried to save yet.
            Ailment::BreakDisk => {
                runs && !server.is_misconfigured() && !server.is_loading() && !server.is_ledisdb()
            }
            Ailment::MendDisk => runs && server.is_misconfigured(),
            Ailment::Slow { ms } => runs && server.slow_by() != Duration::from_millis(ms),
            Ailment::Script => {
                let serves = server.running() == ProcessState::Up && !server.is_loading();
                serves && server.probe_fault().is_none() && !server.is_ledisdb()
            }
            Ailment::ShutOut | Ailment::Foreign | Ailment::Nameless | Ailment::Unasked => {
                runs && server.probe_fault().is_none()
            }
            Ailment::LetIn => server.probe_fault().is_some_and(ProbeFault::affects_only_nodes),
            Ailment::Prioritise { priority } => {
                server.priority() != priority && !server.is_ledisdb()
            }
            Ailment::Remember { writes } => {
                server.settings().writes_max.is_some_and(|max| max != writes)
            }
            Ailment::Lag { to, ms } => {
                self.network.extra(whom, to) != Duration::from_millis(ms) && to != whom
            }
        }
    }

    pub(super) fn apply_ailment(&mut self, whom: usize, ailment: Ailment) {
        let server = &mut self.servers[whom];
        match ailment {
            Ailment::Load { ms } => {
                self.start_server(whom, Disk::Log, Duration::from_millis(ms));
            }
            Ailment::ReturnSaved => self.start_server(whom, Disk::Saved, Duration::ZERO),
            Ailment::Save => server.save(),
            Ailment::Refuse => server.set_refusing(self.now, true),
            Ailment::Listen => server.set_refusing(self.now, false),
            Ailment::BreakDisk => server.set_misconfigured(true),
            Ailment::MendDisk => server.set_misconfigured(false),
            Ailment::Slow { ms } => {
                let mut out = Vec::new();
                server.set_slow_by(Duration::from_millis(ms), &mut out);
                self.apply_effects(whom, out);
            }
            Ailment::Script => server.run_script(self.now),
            Ailment::ShutOut => self.shut_out(whom, ProbeFault::AuthFailed),
            Ailment::Foreign => self.shut_out(whom, ProbeFault::OtherProtocol),
            Ailment::Nameless => self.shut_out(whom, ProbeFault::Unresolved),
            Ailment::Unasked => self.shut_out(whom, ProbeFault::TooManyFiles),
            Ailment::LetIn => server.let_in(),
            Ailment::Prioritise { priority } => server.set_priority(self.now, priority),
            Ailment::Remember { writes } => server.set_writes_max(writes),
            Ailment::Lag { to, ms } => {
                self.network.set_extra(whom, to, Duration::from_millis(ms));
            }
        }
    }

    fn shut_out(&mut self, whom: usize, why: ProbeFault) {
        let mut out = Vec::new();
        self.servers[whom].shut_out(why, &mut out);
        self.apply_effects(whom, out);
    }

    /// A server exited by itself, and its supervisor restarts it.
    pub(super) fn schedule_restart(&mut self, whom: usize) {
        let deed = Deed::Fault(Fault::Return(whom));
        self.schedule_after(
            RESTART_DELAY,
            WorldEvent::Due { deed, round: self.round, drawn: false },
        );
    }

    /// The faults that end all ailments. Priority 0 is reset too, because several such servers could leave no candidate.
    pub(super) fn ailment_recoveries(&self) -> Vec<Fault> {
        let mut cures = Vec::new();
        for (whom, server) in self.servers.iter().enumerate() {
            let lags = (0..SERVERS).map(|to| Ailment::Lag { to, ms: 0 });
            let usual = (server.priority() == 0).then_some(Ailment::Prioritise { priority: 100 });
            let all = [
                Ailment::Listen,
                Ailment::MendDisk,
                Ailment::LetIn,
                Ailment::Slow { ms: 0 },
                Ailment::Remember { writes: 0 },
            ];
            let all = all.into_iter().chain(usual).chain(lags);
            let needed = all.filter(|ailment| self.can_apply_ailment(whom, *ailment));
            cures.extend(needed.map(|ailment| Fault::Ail(whom, ailment)));
        }
        cures
    }
}
