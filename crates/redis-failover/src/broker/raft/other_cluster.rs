//! Notices that the configured nodes are two clusters, which may both act on the same groups.
//!
//! New nodes that are a majority of their list found a cluster if they reach no node that has a record.

use std::time::Duration;

use futures_util::future::join_all;

use super::bootstrap::{HELLO_TIMEOUT, HelloAnswer};
use super::types::format_addrs;
use super::{RaftBroker, RunningRaft, lock};
use crate::broker::repeated_message::RepeatedMessage;

/// How long a finding holds. The leader looks more often.
const FINDING_AGE_MAX: Duration = Duration::from_secs(5);

impl RaftBroker {
    /// Asks the configured nodes that are not members for their cluster, and all of them while one refuses messages.
    pub(super) async fn look_for_other_cluster(
        &self,
        running: &RunningRaft,
        said: &mut RepeatedMessage,
    ) {
        let now = self.0.clock.now();
        let refusal = self.0.contacts.last_refusal();
        let is_refused = refusal.is_some_and(|(_, at)| now.since(at) < FINDING_AGE_MAX);
        let configured = self.0.settings.cluster.iter().filter(|addr| *addr != self.addr());
        let asked = configured.filter(|addr| is_refused || running.members_at(addr).is_empty());
        let answers = join_all(asked.map(|addr| self.hello(addr, HELLO_TIMEOUT))).await;
        let others = answers.into_iter().flatten().filter_map(|(addr, answer)| match answer {
            HelloAnswer::Member(about) if about.cluster.id != running.network.cluster => {
                Some((addr, !about.members.is_empty()))
            }
            HelloAnswer::Member(_) | HelloAnswer::Fresh(_) => None,
        });
        let (others, have_record): (Vec<_>, Vec<_>) = others.unzip();
        let names = format_addrs(&others);
        let why = (!others.is_empty()).then(|| match have_record.contains(&true) {
            true => format!(
                "raft_cluster names nodes of another cluster ({names}), and both clusters may act on the same groups: stop \
                 the nodes of one, empty their raft_data_dir, and start them again while the other one runs"
            ),
            false => format!(
                "raft_cluster names nodes that wait for another cluster and have no record ({names}): stop them, empty \
                 their raft_data_dir, and start them again"
            ),
        });
        if let Some(why) = &why {
            said.log(why.clone(), now);
        }
        *lock(&self.0.other_cluster) = why.map(|why| (why, now));
    }

    /// What this node found when it last looked, if it still leads: a sentence.
    pub(super) fn other_cluster_problem(&self) -> Option<String> {
        let (why, at) = lock(&self.0.other_cluster).clone()?;
        (self.0.clock.now().since(at) < FINDING_AGE_MAX).then_some(why)
    }
}
