//! Full copies in LedisDB. A master sends the snapshot that it made for an earlier copy, however old that is. A replica must
//! not receive a command while it loads a copy.

use std::time::Duration;

use failover_core::time::Time;

use crate::model_redis::{Effect, Message, ModelRole, Server, StoredWrite};

/// How long a replica takes to load a copy.
const COPY_LOAD_TIME: Duration = Duration::from_millis(100);

/// A copy that a replica has received and is loading.
#[derive(Debug)]
pub(super) struct LoadingCopy {
    data: Vec<StoredWrite>,
    /// The connection that delivered the copy has since been closed.
    is_cut: bool,
    /// The replica had finished a sync before this one.
    was_synced: bool,
}

impl Server {
    /// Makes a snapshot, which is used for every copy until the next snapshot.
    pub(super) fn make_snapshot(&mut self) {
        self.ledisdb.snapshot = Some(self.data.clone());
    }

    /// A copy for a replica is ready to be sent.
    pub(in crate::model_redis) fn send_snapshot(
        &mut self,
        to: usize,
        link: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.attached.get(&to).is_none_or(|feed| feed.link != link || feed.online) {
            return;
        }
        if self.is_loading_copy() {
            // The data is locked while the server loads a copy.
            out.push(Effect::Timer {
                after: COPY_LOAD_TIME,
                message: Message::Copied { to, link },
            });
            return;
        }
        let data = self.ledisdb.snapshot.get_or_insert_with(|| self.data.clone()).clone();
        let offset = u64::try_from(data.len()).unwrap_or(u64::MAX);
        let message = Message::Snapshot { link, replid: self.replid, offset, data };
        out.push(Effect::Send { to, message });
    }

    /// Drops the old data, and starts loading a received copy.
    pub(super) fn begin_loading_copy(
        &mut self,
        link: u64,
        data: Vec<StoredWrite>,
        out: &mut Vec<Effect>,
    ) {
        self.replace_data(Vec::new(), out);
        let was_synced = std::mem::take(&mut self.synced);
        self.ledisdb.loading_copy = Some(LoadingCopy { data, is_cut: false, was_synced });
        out.push(Effect::Timer { after: COPY_LOAD_TIME, message: Message::CopyLoaded { link } });
    }

    /// Whether it has dropped synced data for a copy, less than [`COPY_LOAD_TIME`] ago.
    pub(crate) fn has_just_dropped_its_data(&self) -> bool {
        self.ledisdb.loading_copy.as_ref().is_some_and(|copy| copy.was_synced)
    }

    /// Finishes loading the copy, and requests the writes since.
    pub(super) fn finish_loading_copy(&mut self, now: Time, link: u64, out: &mut Vec<Effect>) {
        let Some(LoadingCopy { data, is_cut, .. }) = self.ledisdb.loading_copy.take() else {
            return;
        };
        self.store_copy(now, data, out);
        if is_cut {
            self.down_since.get_or_insert(now);
            self.request_sync(!self.ledisdb.restart, now, out);
            return;
        }
        self.set_ledisdb_link_up(now);
        self.request_stream(link, out);
    }

    /// Returns whether a copy is being loaded. If so, the server notices the closed connection afterwards.
    pub(super) fn defer_link_loss(&mut self) -> bool {
        self.ledisdb.loading_copy.as_mut().map(|reading| reading.is_cut = true).is_some()
    }

    /// A command during the loading of a copy ends the process, with the whole copy stored. Returns whether that happened.
    pub(super) fn crash_if_loading_copy(&mut self, now: Time, out: &mut Vec<Effect>) -> bool {
        let Some(LoadingCopy { data, .. }) = self.ledisdb.loading_copy.take() else { return false };
        self.store_copy(now, data, out);
        self.kill(now, out);
        out.push(Effect::Died);
        true
    }

    /// Requests the writes after the copy, on the connection that delivered the copy.
    fn request_stream(&self, link: u64, out: &mut Vec<Effect>) {
        let ModelRole::Replica(of) = self.role else { return };
        let (from, replid, offset) = (self.index, self.replid, self.offset);
        let message = Message::Psync { from, link, replid, offset, cached: true };
        out.push(Effect::Send { to: of, message });
    }

    fn store_copy(&mut self, now: Time, data: Vec<StoredWrite>, out: &mut Vec<Effect>) {
        let data = data.into_iter().map(|kept| StoredWrite { at: now, ..kept }).collect();
        self.replace_data(data, out);
        self.ledisdb.log_from = self.offset;
        self.save();
    }

    /// A client sends `FLUSHALL`, which is not replicated.
    pub(crate) fn flush(&mut self, out: &mut Vec<Effect>) {
        self.replace_data(Vec::new(), out);
    }

    /// Whether the server is loading a copy.
    pub(crate) fn is_loading_copy(&self) -> bool {
        self.ledisdb.loading_copy.is_some()
    }
}
