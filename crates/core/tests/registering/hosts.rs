//! Groups whose servers run on several hosts, and have names.

use super::desk::*;

pub(crate) fn ip(number: u8) -> Addr {
    on_host(&format!("10.0.0.{number}"))
}

/// The group that the tests look at.
pub(crate) fn group() -> GroupName {
    GroupName::from(&on_host("a"))
}

pub(crate) fn listing(names: &[&str]) -> Role {
    Role::Master { replicas: names.iter().map(|name| on_host(name)).collect() }
}

impl Desk {
    /// Starts a new process at an address, and lets a name lead there.
    pub(crate) fn start(&mut self, name: &str, number: u8, role: Role) {
        self.servers.insert(ip(number), role);
        self.run_ids.insert(ip(number), format!("{name} {}", self.now));
        self.sockets.insert(on_host(name), ip(number));
    }

    pub(crate) fn stop(&mut self, numbers: &[u8]) {
        self.servers.retain(|addr, _| numbers.iter().all(|number| *addr != ip(*number)));
        self.pass(3000);
    }

    /// Starts a master with a history of its own, and registers it.
    pub(crate) fn add_group(&mut self, name: &'static str, number: u8, replicas: &[(&str, u8)]) {
        let names: Vec<&str> = replicas.iter().map(|(name, _)| *name).collect();
        self.start(name, number, listing(&names));
        self.histories.insert(ip(number), name);
        for (replica, number) in replicas {
            self.start(replica, *number, replica_of_name(name));
            self.histories.insert(ip(*number), name);
        }
        let spec = GroupSpec { name: None, master: on_host(name), replicas: Vec::new() };
        self.ask(Request::Add(vec![spec]));
        self.pass(3000);
    }

    pub(crate) fn entry(&self) -> &GroupEntry {
        self.fleet.record().entry(&group()).expect("it is there")
    }

    pub(crate) fn why(&self) -> String {
        let view = self.fleet.view(self.now, &group()).expect("it is there");
        view.diagnosis.not_acting_because.unwrap_or_default()
    }

    /// Each instance of each group, with its aliases.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let instances = self.fleet.record().entries().flat_map(|(_, entry)| &entry.instances);
        let hosts = |(addr, known): (&Addr, &Known)| {
            Vec::from_iter([addr].into_iter().chain(&known.aliases).map(Addr::host)).join(" ")
        };
        instances.map(hosts).collect()
    }
}

pub(crate) fn group_of_three() -> Desk {
    let mut desk = Desk::new(&[]);
    desk.add_group("a", 1, &[("b", 2), ("c", 3)]);
    desk
}

/// The operator lists the replicas of `a` by these names, which they do not announce. They run at the addresses from 2 on.
pub(crate) fn group_with_listed_names(names: &[&str]) -> Desk {
    let mut desk = Desk::new(&[]);
    let numbered = || names.iter().zip(2..);
    desk.start("a", 1, Role::Master { replicas: numbered().map(|(_, at)| ip(at)).collect() });
    for (name, number) in numbered() {
        desk.start(name, number, replica_of_name("a"));
    }
    let replicas = names.iter().map(|name| on_host(name)).collect();
    desk.ask(Request::Add(vec![GroupSpec { name: None, master: on_host("a"), replicas }]));
    desk.pass(3000);
    desk
}
