//! How a model server replicates to its replicas and from its master.

use std::collections::VecDeque;
use std::time::Duration;

use failover_core::time::Time;

use super::{Disk, Effect, Message, ModelRole, Server, StoredWrite, StreamPiece};

/// Either end closes a link that has been silent for this long (`repl-timeout`).
const LINK_TIMEOUT: Duration = Duration::from_secs(60);

/// A process that takes an empty full copy within this time of its start counts as having started empty.
const JUST_STARTED: Duration = Duration::from_millis(500);

/// A replica's link to its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MasterLink {
    /// There is no link. The next run of the periodic tasks tries to connect.
    Down,
    /// It asked for the stream and has no answer yet.
    Connecting { since: Time },
    /// A full copy is on its way.
    Syncing { since: Time },
    /// It gets the stream.
    Up { last_io: Time },
    /// The replica keeps requesting an offset that its master does not have (LedisDB).
    AheadOfMaster,
}

/// What a server knows of one of its replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaFeed {
    pub(super) link: u64,
    /// It gets the stream; before that a copy is being made for it.
    pub(super) online: bool,
    pub(super) acked_at: Time,
    /// Whether the server includes this replica in its list of replicas.
    pub(super) listed: bool,
}

impl Server {
    /// A replica requests a full resync, or a partial resync from a position in a history.
    pub(super) fn psync(
        &mut self,
        now: Time,
        (from, link): (usize, u64),
        place: Option<(u64, u64)>,
        fresh_id: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.loading || (self.role != ModelRole::Master && !self.is_link_up()) {
            // -LOADING, -NOMASTERLINK
            out.push(Effect::Send { to: from, message: Message::Rejected { link } });
            return;
        }
        let pieces = place.and_then(|(replid, offset)| self.pieces_after(replid, offset));
        let online = pieces.is_some();
        self.attached.insert(from, ReplicaFeed { link, online, acked_at: now, listed: true });
        let Some(pieces) = pieces else {
            if self.backlog.is_none() {
                // Creating the backlog begins a new history.
                self.replid = fresh_id;
                self.replid2 = None;
                self.begin_backlog();
            }
            out.push(Effect::Send { to: from, message: Message::FullSync { link } });
            out.push(Effect::Copy { to: from, link });
            return;
        };
        self.count_good_replicas(now);
        let message = Message::Continue { link, replid: self.replid };
        out.push(Effect::Send { to: from, message });
        for piece in pieces {
            out.push(Effect::Send { to: from, message: Message::Stream { link, piece } });
        }
    }

    /// The pieces that a replica at this position lacks; `None` if it needs a full resync.
    fn pieces_after(&self, replid: u64, offset: u64) -> Option<Vec<StreamPiece>> {
        let backlog = self.backlog.as_ref()?;
        let known = replid == self.replid
            || self.replid2.is_some_and(|(id, valid)| replid == id && offset <= valid);
        if !known || !(self.backlog_from..=self.offset).contains(&offset) {
            return None;
        }
        let from = backlog.partition_point(|piece| piece.end <= offset);
        Some(backlog.range(from..).copied().collect())
    }

    /// A copy for a replica is complete. The server sends its current data, followed by the stream.
    pub(super) fn send_copy(&mut self, now: Time, to: usize, link: u64, out: &mut Vec<Effect>) {
        let waits = |feed: &&mut ReplicaFeed| feed.link == link && !feed.online;
        let Some(feed) = self.attached.get_mut(&to).filter(waits) else { return };
        feed.online = true;
        feed.acked_at = now;
        self.count_good_replicas(now);
        let message = Message::Snapshot {
            link,
            replid: self.replid,
            offset: self.offset,
            data: self.data.clone(),
        };
        out.push(Effect::Send { to, message });
    }

    /// Something arrives on the link to the master.
    pub(super) fn handle_link_message(
        &mut self,
        now: Time,
        message: Message,
        out: &mut Vec<Effect>,
    ) {
        match message {
            Message::Continue { replid, .. } => {
                if replid != self.replid {
                    self.replid2 = Some((self.replid, self.offset));
                    self.replid = replid;
                    self.drop_replicas(now, out);
                }
                if self.backlog.is_none() {
                    self.begin_backlog();
                }
                self.set_link_up(now);
            }
            Message::FullSync { .. } => {
                self.link = MasterLink::Syncing { since: now };
                if self.settings.flushes_before_copy {
                    // It keeps reporting the history and the offset of these data.
                    self.data.clear();
                    (self.backlog, self.can_resume) = (None, false);
                    self.drop_replicas(now, out);
                }
            }
            Message::Snapshot { replid, offset, data, .. } => {
                self.replid = replid;
                self.replid2 = None;
                self.offset = offset;
                self.data = data.into_iter().map(|kept| StoredWrite { at: now, ..kept }).collect();
                if self.data.is_empty() && now.since(self.began.1) < JUST_STARTED {
                    self.began.0 = Disk::Nothing;
                }
                self.begin_backlog();
                self.drop_replicas(now, out);
                self.set_link_up(now);
                // The copy arrives as a file, which replaces the last save.
                self.save();
            }
            Message::Rejected { .. } => self.link = MasterLink::Down,
            // A replica exits if it can neither save nor refuse a write.
            Message::Stream { piece: StreamPiece { value: Some(_), .. }, .. }
                if self.misconfigured =>
            {
                self.kill(now, out);
                out.push(Effect::Died);
            }
            Message::Stream { piece, .. } => {
                if let MasterLink::Up { last_io } = &mut self.link {
                    *last_io = now;
                    self.append(now, piece, out);
                }
            }
            Message::LinkLost { .. } => {
                self.lose_link(now);
                self.connect(now, out);
            }
            Message::Ahead { .. }
            | Message::Retry { .. }
            | Message::CopyLoaded { .. }
            | Message::Probe { .. }
            | Message::Command { .. }
            | Message::Write { .. }
            | Message::Psync { .. }
            | Message::Ack { .. }
            | Message::Detach { .. }
            | Message::Copied { .. }
            | Message::Loaded { .. }
            | Message::Quick { .. }
            | Message::DelayedReply { .. }
            | Message::PauseOver => {}
        }
    }

    /// Becomes a master, with a new history that begins at the current offset.
    pub(super) fn promote(&mut self, now: Time, fresh_id: u64, out: &mut Vec<Effect>) {
        self.leave_master(out);
        self.drop_replicas(now, out);
        self.role = ModelRole::Master;
        self.link = MasterLink::Down;
        self.down_since = None;
        self.synced = false;
        self.replid2 = Some((self.replid, self.offset));
        self.replid = fresh_id;
    }

    /// Becomes a replica. The server keeps its own replicas until it knows whether their history
    /// continues.
    pub(super) fn follow_server(
        &mut self,
        now: Time,
        of: usize,
        renamed: bool,
        out: &mut Vec<Effect>,
    ) {
        if self.role == ModelRole::Replica(of) && !renamed {
            return;
        }
        if self.role == ModelRole::Master {
            self.can_resume = true;
            if self.backlog.is_none() {
                self.begin_backlog();
            }
        } else {
            self.leave_master(out);
            self.lose_link(now);
        }
        self.role = ModelRole::Replica(of);
        self.connect(now, out);
    }

    /// Appends a piece of the stream, and forwards it to the replicas.
    pub(super) fn append(&mut self, now: Time, piece: StreamPiece, out: &mut Vec<Effect>) {
        if let Some(value) = piece.value {
            self.data.push(StoredWrite { value, at: now });
        }
        let Some(backlog) = &mut self.backlog else { return };
        assert_eq!(piece.begin(), self.offset, "the stream of server {} has a gap", self.index);
        self.offset = piece.end;
        backlog.push_back(piece);
        while self.offset - self.backlog_from > self.settings.backlog_bytes_max
            && let Some(oldest) = backlog.pop_front()
        {
            self.backlog_from = oldest.end;
        }
        for (to, feed) in self.attached.iter().filter(|(_, feed)| feed.online) {
            let message = Message::Stream { link: feed.link, piece };
            out.push(Effect::Send { to: *to, message });
        }
    }

    pub(super) fn begin_backlog(&mut self) {
        self.backlog = Some(VecDeque::new());
        self.backlog_from = self.offset;
    }

    /// Sends a keepalive to the replicas when one is due.
    pub(super) fn ping_replicas(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.cron_ticks.is_multiple_of(self.settings.ping_period_secs)
            && !self.attached.is_empty()
        {
            self.append(now, StreamPiece::after(self.offset, None), out);
        }
    }

    /// The periodic tasks of a replica: it acknowledges the stream, closes a silent link, and
    /// reconnects.
    pub(super) fn maintain_link(&mut self, now: Time, of: usize, out: &mut Vec<Effect>) {
        match self.link {
            MasterLink::Down => self.connect(now, out),
            MasterLink::Connecting { since } if now.since(since) > LINK_TIMEOUT => {
                self.link = MasterLink::Down;
            }
            MasterLink::Syncing { since: last_io } | MasterLink::Up { last_io }
                if now.since(last_io) > LINK_TIMEOUT =>
            {
                self.leave_master(out);
                self.lose_link(now);
                self.connect(now, out);
            }
            MasterLink::Up { .. } => {
                let message = Message::Ack { from: self.index, link: self.link_id };
                out.push(Effect::Send { to: of, message });
            }
            MasterLink::Connecting { .. }
            | MasterLink::Syncing { .. }
            | MasterLink::AheadOfMaster => {}
        }
    }

    /// Asks its master for the stream.
    pub(super) fn connect(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.request_sync(self.can_resume, now, out);
    }

    /// Requests a partial resync from the master if `rest` is true, otherwise a full resync.
    pub(super) fn request_sync(&mut self, rest: bool, now: Time, out: &mut Vec<Effect>) {
        let ModelRole::Replica(of) = self.role else { return };
        self.link_id += 1;
        self.link = MasterLink::Connecting { since: now };
        let message = Message::Psync {
            from: self.index,
            link: self.link_id,
            replid: self.replid,
            offset: self.offset,
            cached: rest,
        };
        out.push(Effect::Send { to: of, message });
    }

    fn set_link_up(&mut self, now: Time) {
        self.link = MasterLink::Up { last_io: now };
        self.linked_at = now;
        self.down_since = None;
        self.synced = true;
        self.can_resume = true;
    }

    pub(super) fn lose_link(&mut self, now: Time) {
        if let MasterLink::Up { .. } = self.link {
            self.down_since = Some(now);
        }
        self.link = MasterLink::Down;
    }

    /// Ends its own connection to its master.
    pub(super) fn leave_master(&mut self, out: &mut Vec<Effect>) {
        if let ModelRole::Replica(of) = self.role {
            let message = Message::Detach { from: self.index, link: self.link_id };
            out.push(Effect::Send { to: of, message });
        }
        // Later messages on the old connection must be ignored, whether the server reconnects or becomes a master.
        self.link_id += 1;
    }

    /// Ends the connections of its replicas.
    pub(super) fn drop_replicas(&mut self, now: Time, out: &mut Vec<Effect>) {
        for (to, feed) in std::mem::take(&mut self.attached) {
            out.push(Effect::Send { to, message: Message::LinkLost { link: feed.link } });
        }
        self.count_good_replicas(now);
    }

    /// Ends the connections of replicas that have been silent for too long.
    pub(super) fn drop_silent_replicas(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.attached.retain(|to, feed| {
            let silent = feed.online && now.since(feed.acked_at) > LINK_TIMEOUT;
            if silent {
                out.push(Effect::Send { to: *to, message: Message::LinkLost { link: feed.link } });
            }
            !silent
        });
    }

    /// The number of online replicas that acknowledged the stream within `secs` seconds.
    pub(super) fn replicas_within(&self, now: Time, secs: u32) -> u32 {
        let good = |feed: &&ReplicaFeed| {
            feed.online && now.since(feed.acked_at).as_secs() <= u64::from(secs)
        };
        u32::try_from(self.attached.values().filter(good).count()).unwrap_or(u32::MAX)
    }

    /// Counts the replicas that satisfy `min_replicas`.
    pub(super) fn count_good_replicas(&mut self, now: Time) {
        self.good_replicas = self.replicas_within(now, self.settings.min_replicas.max_lag_secs);
    }
}
