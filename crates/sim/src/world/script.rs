//! A group that is registered by its role name, which a script moves to each new master.

use failover_core::action::Command;
use failover_core::addr::Addr;

use super::{World, WorldEvent};
use crate::SERVERS;
use crate::deed::Deed;
use crate::faults::Fault;
use crate::name_service::ROLE;
use crate::names::{instance_for, ip_address, role_name};
use crate::network::Place;

impl World {
    /// Runs the script if a commit has changed the master from `before`.
    pub(super) fn run_script(&mut self, before: Option<usize>) {
        let is_due = self.has_script && self.in_fault_phase && !self.has_fixed_deeds;
        let master = self.recorded.filter(|_| is_due && self.recorded != before);
        let Some((master, names)) = master.zip(self.name_service_mut()) else { return };
        for (wait, fault) in names.draw_script(master) {
            let deed = Deed::Fault(fault);
            self.schedule_after(wait, WorldEvent::Due { deed, round: self.round, drawn: false });
        }
    }

    /// After the faults, all hosts learn of a new master at once.
    pub(super) fn correct_role_name(&mut self) {
        if self.has_script {
            self.inject(Fault::MoveName(self.recorded()));
            for host in Vec::from_iter(self.outdated_hosts()) {
                self.inject(Fault::RefreshNames(host));
            }
        }
    }

    /// Operators and invariants call each server what the record calls it.
    pub(super) fn rename_servers(&mut self) {
        for server in 0..SERVERS {
            let Some(entry) = self.committed_entry().filter(|_| self.has_script) else { return };
            if let Some(addr) = instance_for(entry, server).cloned() {
                self.servers[server].set_addr(addr.clone());
                self.addrs[server] = addr;
            }
        }
    }

    /// What an operator types to make a server follow this one.
    pub(super) fn address_to_follow(&self, server: usize) -> Addr {
        if self.has_script { ip_address(server) } else { self.addrs[server].clone() }
    }

    /// A server that is told to follow the role name gets the address that its own host has for it.
    pub(super) fn resolve_role_name(&self, server: usize, command: &mut Command) {
        if let Command::Follow { master, .. } | Command::Demote { master, .. } = command
            && let Some(names) = self.name_service().filter(|_| *master == role_name())
        {
            *master = Addr::clone(names.address(names.look_up(Place::Server(server), ROLE)));
        }
    }
}
