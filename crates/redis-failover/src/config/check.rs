//! Checks settings against each other.

use std::collections::{BTreeMap, BTreeSet};

use failover_core::addr::Addr;
use failover_core::policy::{GROUPS_MAX, INSTANCES_PER_GROUP_MAX, Policy};

use super::{
    BrokerKind, Config, FAILOVER_TIMEOUT_MAX, InvalidSetting, RepeatedTable, SavedState,
    check_group_name, raft,
};

impl Config {
    /// Refuses what needs ZooKeeper, unless this build has its client.
    pub(super) fn check_build(&self, has_zookeeper: bool) -> Result<(), InvalidSetting> {
        let key = match self.broker {
            _ if has_zookeeper => return Ok(()),
            BrokerKind::Zk => "broker",
            _ if !self.xcodis.groups.is_none() => "xcodis_groups",
            BrokerKind::None | BrokerKind::Raft | BrokerKind::Etcd => return Ok(()),
        };
        let message = format!(
            "{key} needs ZooKeeper, but this build has no client for it: build without --cfg redis_failover_no_zookeeper"
        );
        Err(InvalidSetting::new(&[key], message))
    }

    pub(super) fn check_broker(&self) -> Result<(), InvalidSetting> {
        match self.broker {
            BrokerKind::None => Ok(()),
            BrokerKind::Raft => self.raft.check(self.cluster_secret.is_some() || self.cluster_open),
            BrokerKind::Zk => self.zk.check().and_then(|()| self.check_name()),
            BrokerKind::Etcd => self.etcd.check().and_then(|()| self.check_name()),
        }
    }

    /// With a store, a node is named by its address for other nodes, or else by the address of its HTTP API.
    pub(super) fn check_name(&self) -> Result<(), InvalidSetting> {
        let problem =
            |message| Err(InvalidSetting::new(&["node_addr", "raft_addr", "addr"], message));
        match &self.raft.addr {
            Some(addr) if raft::is_unspecified(addr) => problem(format!(
                "node_addr is {addr}, but the other nodes cannot connect to that address: write the \
                 address or name under which they reach this one"
            )),
            None if self.addr.is_none() => problem(
                "a node without HTTP (addr is empty) has no stable name: give it a node_addr"
                    .to_owned(),
            ),
            Some(_) | None => Ok(()),
        }
    }

    /// Applies a check to the rules for all groups, and to those of each group that has its own.
    pub(super) fn check_each_policy(
        &self,
        check: impl Fn(&Policy) -> Result<(), String>,
    ) -> Result<(), InvalidSetting> {
        check(&self.policy).map_err(|message| InvalidSetting::of_policy(None, message))?;
        for (index, group) in self.groups.iter().enumerate() {
            group.policy.as_ref().map_or(Ok(()), &check).map_err(|message| {
                InvalidSetting::of_policy(
                    Some(index),
                    format!("group \"{}\": {message}", group.name),
                )
            })?;
        }
        Ok(())
    }

    pub(super) fn check_policy(&self, policy: &Policy) -> Result<(), String> {
        policy.validate()?;
        if policy.failover_timeout > FAILOVER_TIMEOUT_MAX {
            return Err("failover_timeout must be at most one day".to_owned());
        }
        match self.voters() {
            Some(voters) => policy.quorum_of(voters).map(|_| ()),
            None => Ok(()),
        }
    }

    /// The number of nodes that vote, if the settings show it.
    pub(super) fn voters(&self) -> Option<usize> {
        match self.broker {
            BrokerKind::None => Some(1),
            BrokerKind::Raft => self.raft.voters(),
            BrokerKind::Zk | BrokerKind::Etcd => None,
        }
    }

    /// Each name belongs to one group, and each address is in one group.
    pub(super) fn check_instances(&self) -> Result<(), InvalidSetting> {
        let count = self.masters.len() + self.groups.len();
        if count > GROUPS_MAX {
            return Err(InvalidSetting::of_masters(format!(
                "{count} masters and groups are configured, but one node guards at most {GROUPS_MAX}"
            )));
        }
        let mut names = BTreeSet::new();
        let mut owners = BTreeMap::new();
        for master in &self.masters {
            let name = master.to_string();
            if !names.insert(name.clone()) {
                return Err(InvalidSetting::of_masters(format!("masters has {master} twice")));
            }
            owners.insert(master, name);
        }
        for (index, group) in self.groups.iter().enumerate() {
            let name = &group.name;
            // A group without a name has that of its master.
            let problem = |key, why: String| {
                InvalidSetting::new(&[key, "master"], format!("group \"{name}\": {why}"))
                    .within(RepeatedTable::Group(index))
            };
            check_group_name(name).map_err(|why| problem("name", why))?;
            if !names.insert(name.clone()) {
                return Err(problem("name", "there is another group of this name".to_owned()));
            }
            if group.paused && self.masters_state == SavedState::New {
                let why = "paused applies to the first registration, but masters_state = \"new\" registers the group at every start";
                return Err(problem("paused", why.to_owned()));
            }
            if group.replicas.len() >= INSTANCES_PER_GROUP_MAX {
                let why = format!("a group has at most {INSTANCES_PER_GROUP_MAX} instances");
                return Err(problem("replicas", why));
            }
            let master = [("master", &group.master)].into_iter();
            for (key, addr) in master.chain(group.replicas.iter().map(|addr| ("replicas", addr))) {
                if let Some(owner) = owners.insert(addr, name.clone()) {
                    let why = if owner == *name {
                        format!("{addr} is written twice")
                    } else {
                        format!("{addr} is already an instance of the group \"{owner}\"")
                    };
                    return Err(problem(key, why));
                }
            }
        }
        for (index, group) in self.groups.iter().enumerate() {
            let name = &group.name;
            let owner = name.parse().ok().and_then(|addr: Addr| owners.get(&addr));
            if let Some(owner) = owner.filter(|owner| *owner != name) {
                return Err(InvalidSetting::new(
                    &["name"],
                    format!(
                        "group \"{name}\": the name is the address of an instance of the group \
                         \"{owner}\""
                    ),
                )
                .within(RepeatedTable::Group(index)));
            }
        }
        Ok(())
    }
}
