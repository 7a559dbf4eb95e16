//! Passes the news of the store to the core, and adds the entries of this node when all values were read.

use std::sync::Arc;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Event;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{LastingState, RETRY_MAX, SINGLE_WRITE_TIMEOUT};
use crate::broker::external::ExternalBroker;
use crate::broker::external::groups::StoredGroups;
use crate::broker::external::layout::{self, ParsedPath};
use crate::broker::external::session::{StoreSession, StoreWatch};
use crate::broker::external::store::{Expect, Item, NotWritten, Op, StoreNews, Update};
use crate::plural::counted;

/// Maximum time to read everything.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Length in bytes of a secret that the nodes create.
const SECRET_BYTES: usize = 32;

impl ExternalBroker {
    pub(super) async fn load(&self, watch: &mut StoreWatch) -> StoreNews {
        match timeout(LOAD_TIMEOUT, watch.load()).await {
            Ok(Ok(news)) => news,
            Ok(Err(why)) => StoreNews::Lost(why),
            Err(_) => {
                StoreNews::Lost(format!("it was not read within {} s", LOAD_TIMEOUT.as_secs()))
            }
        }
    }

    /// Handles news, and sends the events for them.
    pub(super) async fn handle_news(
        &self,
        news: StoreNews,
        lasting: &mut LastingState,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), String> {
        let (updates, index, is_whole): (Vec<Update>, u64, bool) = match news {
            StoreNews::AllValues { items, index } => {
                lasting.groups.clear_stored(index);
                self.cluster_state().clear_stored();
                let updates = items.into_iter().map(|(path, item)| (path, Some(item)));
                (updates.collect(), index, true)
            }
            StoreNews::Changed { updates, index } => (updates, index, false),
            StoreNews::Reconnected => return Ok(()),
            StoreNews::Lost(why) => return Err(why),
        };
        let mut masters = None;
        for (path, item) in &updates {
            let value = item.as_ref().map(|item| (item.value.as_slice(), item.version));
            let as_of = item.as_ref().map_or(index, |item| item.changed);
            lasting.groups.apply_value(path, value, as_of)?;
            self.cluster_state().apply_value(path, item.as_ref());
            match ParsedPath::of(path) {
                ParsedPath::Secret => self.learn_secret(item.as_ref()),
                ParsedPath::Masters => masters = item.as_ref().map(|item| item.value.clone()),
                ParsedPath::Marker
                | ParsedPath::Group(_)
                | ParsedPath::History(..)
                | ParsedPath::Member(_)
                | ParsedPath::Node(_)
                | ParsedPath::Candidate
                | ParsedPath::Other => {}
            }
        }
        let knows_marker = is_whole || updates.iter().any(|(path, _)| path == layout::MARKER);
        if let Some(groups) = lasting.groups.lost_group_count().filter(|_| knows_marker) {
            // A group is removed only on request, never because of a failure.
            return Err(format!(
                "it had {} and is now empty: restore a backup, or restart the nodes to start again",
                counted(groups, "group")
            ));
        }
        if is_whole {
            self.log_reverted(&lasting.groups);
            if lasting.groups.is_unfinished_copy() {
                let (_, root) = self.0.settings.place.root();
                tracing::error!(
                    "groups may be missing, because a copy to {root} was interrupted: stop the nodes, remove {root}, and run \
                     migrate again"
                );
            }
        }
        lasting.groups.mark_read_up_to(index);
        let events = lasting.groups.take_events();
        self.send_events_up_to(index, events).await;
        let voters = self.cluster_state().voters();
        lasting.joined |= voters.contains(&self.0.settings.own_node.node);
        if is_whole {
            self.cluster_state().mark_read();
            self.publish_inherited_masters(&lasting.groups, masters);
            self.write_own_entries(lasting, tasks);
        }
        if voters != lasting.voters {
            lasting.voters.clone_from(&voters);
            self.send_events(vec![Event::Voters(voters)]).await;
            self.0.members_changed.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Logs what this node is about to forget, which may be needed to bring a group back.
    fn log_reverted(&self, groups: &StoredGroups) {
        for (group, master) in groups.reverted() {
            tracing::warn!(
                %group,
                "{} has lost changes of this group, probably because a backup was restored: the last known master is \
                 {master}; check the group, and register it again if it is missing",
                self.name()
            );
        }
    }

    /// Once everything is read: makes this node a member, and creates the secret if there is none.
    fn write_own_entries(&self, lasting: &LastingState, tasks: &mut JoinSet<()>) {
        let Some(session) = self.session() else { return };
        let mut ops = Vec::new();
        if !lasting.joined || self.not_member_problem().is_none() {
            let place = self.own_member_op();
            if place.is_some() && self.not_member_problem().is_some() {
                self.log_joined_cluster(&lasting.groups.record());
            }
            ops.extend(place);
        }
        if self.0.settings.needs_secret && self.0.secret.borrow().is_none() {
            match new_secret() {
                Ok(value) => ops.push(Op::Put {
                    path: layout::SECRET.to_owned(),
                    value,
                    expect: Expect::Absent,
                }),
                Err(why) => tracing::error!("{why}"),
            }
        }
        for op in ops {
            tasks.spawn(write_own_entry(Arc::clone(&session), op));
        }
    }

    /// Publishes the masters that the original stored; an empty list if this program has groups there.
    fn publish_inherited_masters(&self, groups: &StoredGroups, masters: Option<Vec<u8>>) {
        if self.0.inherited.borrow().is_some() {
            return;
        }
        let masters = masters.filter(|_| groups.is_empty()).unwrap_or_default();
        let masters: Vec<String> = serde_json::from_slice(&masters).unwrap_or_default();
        let masters: Vec<Addr> = masters.iter().filter_map(|master| master.parse().ok()).collect();
        self.0.inherited.send_replace(Some(masters));
    }

    fn learn_secret(&self, item: Option<&Item>) {
        let text = item.and_then(|item| String::from_utf8(item.value.clone()).ok());
        let Some(text) = text.filter(|text| !text.is_empty()) else { return };
        let before = self.0.secret.send_replace(Some(SecretString::from(text.as_str())));
        if self.0.settings.needs_secret && before.is_some_and(|old| old.expose_secret() != text) {
            tracing::error!(
                "the secret of the nodes was replaced in the store: restart this node, or it cannot talk to nodes that start \
                 from now on"
            );
        }
    }
}

/// Repeats a write until the entry is stored. The task ends with the session at the latest.
async fn write_own_entry(session: Arc<StoreSession>, op: Op) {
    let mut is_logged = false;
    loop {
        match timeout(SINGLE_WRITE_TIMEOUT, session.write(None, std::slice::from_ref(&op))).await {
            // After a conflict the entry exists: another node was faster, or an earlier attempt succeeded.
            Ok(Ok(_) | Err(NotWritten::Conflict | NotWritten::Fenced)) => return,
            Ok(Err(NotWritten::Refused(why))) if !is_logged => {
                is_logged = true;
                tracing::warn!("this node cannot write its own entries: {why}; trying again");
            }
            Ok(Err(NotWritten::Refused(_) | NotWritten::Unknown(_))) | Err(_) => {}
        }
        sleep(RETRY_MAX).await;
    }
}

fn new_secret() -> Result<Vec<u8>, String> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot generate random numbers: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into_bytes())
}
