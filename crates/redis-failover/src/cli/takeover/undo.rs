//! Undoes a takeover that could not be completed, and says who acts on the group afterwards.

use failover_core::addr::Addr;

use super::{ChangedQuorum, SentinelGroup, Takeover, WITHOUT_BACK};
use crate::cli::Failure;
use crate::cli::ours::{OurGroup, refused};
use crate::command_line::quoted;

impl Takeover {
    /// Restores the quorums of the Sentinels, unless the nodes were told to act in the meantime. `before` is what the Sentinels
    /// reported at the start.
    pub(super) async fn rearm(
        &self,
        changed: &[ChangedQuorum],
        before: &[SentinelGroup],
        why: &str,
    ) -> Failure {
        let group = OurGroup::get(&self.nodes, &self.group).await;
        if group.is_ok_and(|group| !group.is_paused()) {
            return refused(format!("{why}. The nodes act, so the Sentinels stay disabled"));
        }
        let mut left = Vec::new();
        for (addr, name, quorum) in changed {
            if let Err(why) = self.restore_quorum(addr, name, *quorum).await {
                let (port, quorum) = (addr.port().to_string(), quorum.to_string());
                let words =
                    ["-h", addr.host(), "-p", &port, "SENTINEL", "SET", name, "quorum", &quorum];
                left.push(format!("{why}: run redis-cli {}", quoted(&words)));
            }
        }
        if !left.is_empty() {
            return refused(format!(
                "{why}. The nodes do not act, and some Sentinels could not be enabled again: {}",
                left.join("; ")
            ));
        }
        refused(match before.iter().find(|entry| !entry.monitored.is_armed()) {
            None => {
                format!("{why}. Everything was undone: the Sentinels act, and the nodes do not")
            }
            Some(stopped) => format!(
                "{why}. The nodes do not act, and the Sentinel {} was already disabled and stays so, so a dead master may \
                 not be replaced. Run the command again, in either direction",
                stopped.sentinel.addr
            ),
        })
    }

    /// A Sentinel that refuses the change may have refused the earlier one too, and then has this quorum already.
    async fn restore_quorum(&self, addr: &Addr, name: &str, quorum: u64) -> Result<(), String> {
        let mut sentinel = self.access.open(addr).await?;
        let Err(why) = sentinel.set_quorum(name, quorum).await else { return Ok(()) };
        let monitored = sentinel.monitored().await.unwrap_or_default();
        let is_armed = monitored.iter().any(|one| one.name == name && one.is_armed());
        if is_armed { Ok(()) } else { Err(why) }
    }

    /// Lets the nodes act again, if they did before. If a Sentinel `may_act`, all are stopped first, and their operations end.
    pub(super) async fn roll_back_to_nodes(
        &self,
        group: &OurGroup,
        may_act: bool,
        why: &str,
    ) -> Failure {
        if may_act && let Err(doubt) = self.disarm(&mut Vec::new()).await {
            return refused(format!(
                "{why}. Some Sentinels may act, so the nodes do not ({doubt}). Run the command again, in either direction"
            ));
        }
        if group.is_paused() {
            return refused(format!(
                "{why}. The Sentinels do not act, and the group was paused before and stays paused, so a dead master is not \
                 replaced. Run the command again, in either direction"
            ));
        }
        match group.resume(&self.nodes).await {
            Ok(()) => refused(format!(
                "{why}. Everything was undone: the nodes act, and the Sentinels do not"
            )),
            Err(failure) => refused(format!(
                "{why}. The Sentinels do not act, and the nodes could not be told to: {}; {WITHOUT_BACK}",
                failure.message
            )),
        }
    }
}
