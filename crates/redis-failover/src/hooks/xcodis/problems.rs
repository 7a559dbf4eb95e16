//! Finds out whether xcodis could follow a failover: before each one, and regularly, so that problems are solved in time.

use std::collections::BTreeMap;
use std::sync::Arc;

use failover_core::addr::Addr;
use failover_core::view::GroupView;

use super::{Xcodis, tree, with_timeout};

/// For each server of a product: its group, and whether xcodis lists it as the master.
type KnownServers = BTreeMap<Addr, (i64, bool)>;

impl Xcodis {
    /// The reason for a veto, if xcodis does not know the old master.
    ///
    /// # Errors
    /// A sentence that says why the check failed.
    pub(super) async fn veto_reason(&self, master: &Addr) -> Result<Option<String>, String> {
        let client = self.link.client().await?;
        if self.group_of(&client, master).await?.is_some() {
            return Ok(None);
        }
        // This ZooKeeper server may lag behind the ensemble; `sync` makes it catch up.
        with_timeout(client.sync(&self.paths.base)).await?;
        if self.group_of(&client, master).await?.is_some() {
            return Ok(None);
        }
        let is_there = with_timeout(client.check_stat(&self.paths.servers())).await?.is_some();
        Ok(Some(self.unknown_master_message(master, is_there)))
    }

    /// What is wrong with these groups, a sentence each; `None` while ZooKeeper does not answer.
    pub(super) async fn find_problems(&self, groups: &[Arc<GroupView>]) -> Option<Vec<String>> {
        let (known, is_there) = self.read_servers().await.ok()?;
        let objection = |group: &Arc<GroupView>| {
            let (name, master) = (&group.name, &group.master);
            let Some((id, is_master)) = known.get(master) else {
                let why = self.unknown_master_message(master, is_there);
                return Some(format!("a failover of {name} would be vetoed: {why}"));
            };
            // The master changed while this hook did not run, or without this program.
            (!is_master).then(|| {
                format!(
                    "{master} is the master of {name}, but not of group {id} of xcodis: its proxies write to another server \
                     until you run xcodis-config server promote {id} {master}"
                )
            })
        };
        Some(groups.iter().filter_map(objection).collect())
    }

    /// All servers of the product, and whether the product exists.
    async fn read_servers(&self) -> Result<(KnownServers, bool), String> {
        let client = self.link.client().await?;
        with_timeout(client.sync(&self.paths.base)).await?;
        let is_there = with_timeout(client.check_stat(&self.paths.servers())).await?.is_some();
        let mut known = BTreeMap::new();
        for id in self.group_ids(&client).await? {
            for (node, (server, _)) in self.read(&client, id).await?.servers {
                if let Ok(addr) = node.parse() {
                    known.insert(addr, (id, server.kind == tree::MASTER));
                }
            }
        }
        Ok((known, is_there))
    }

    fn unknown_master_message(&self, master: &Addr, is_there: bool) -> String {
        let servers = self.paths.servers();
        if is_there {
            format!(
                "{master} is in no group of xcodis ({servers}), so its proxies could not follow a new master: \
                 add it there, with exactly this address, or leave this group out of groups in [xcodis]"
            )
        } else {
            format!(
                "xcodis has no product \"{}\" ({servers} does not exist in its ZooKeeper), so its proxies could not follow \
                 a new master: check product and zk_path in [xcodis], or leave this group out of its groups",
                self.product
            )
        }
    }
}
