//! The state that survives a restart of a model server: its configuration file and its persisted data.

use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::time::Time;

use super::ledisdb::LedisdbState;
use super::{Effect, MasterLink, Message, ModelRole, ProcessState, Server, Settings, StoredWrite};
use crate::names::name_of;

/// What a new process finds on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// An append-only file with every write. The replication history does not survive a restart.
    Log,
    /// The last save with its replication history, or nothing if there was no save.
    Saved,
    /// Nothing.
    Nothing,
}

/// What the configuration file of a server says.
#[derive(Clone, Copy, Debug)]
pub(super) struct SavedConfig {
    pub(super) role: ModelRole,
    /// The file names the master by its host name.
    pub(super) by_name: bool,
    pub(super) settings: Settings,
}

/// What a server wrote to its disk at one moment.
#[derive(Debug)]
pub(super) struct Saved {
    data: Vec<StoredWrite>,
    /// `None` if the server had no history that a partial resync could continue.
    history: Option<(u64, u64)>,
}

impl Server {
    /// Writes all data to the disk.
    pub(crate) fn save(&mut self) {
        let followed = match self.role {
            ModelRole::Master => self.backlog.is_some(),
            ModelRole::Replica(_) => self.can_resume,
        };
        let history = followed.then_some((self.replid, self.offset));
        self.saved = Some(Saved { data: self.data.clone(), history });
    }

    /// Saves the role and the settings (`CONFIG REWRITE`).
    pub(super) fn rewrite(&mut self) {
        self.rewrite_at = None;
        if self.settings.rewrites && !self.is_ledisdb() {
            let (role, by_name) = (self.role, self.by_name);
            self.file = SavedConfig { role, by_name, settings: self.settings };
        }
    }

    /// Makes the startup settings read-only, as in a container, where a replica is given its master's host name.
    pub(crate) fn disable_rewrite(&mut self) {
        self.settings.rewrites = false;
        self.file.settings.rewrites = false;
        self.by_name = true;
        self.file.by_name = true;
    }

    /// The server is registered by its host name, and starts with that of its master.
    pub(crate) fn use_names(&mut self) {
        (self.addr, self.by_name, self.file.by_name) = (name_of(self.index), true, true);
    }

    /// Changes what the record calls this server.
    pub(crate) fn set_addr(&mut self, addr: Addr) {
        self.addr = addr;
    }

    /// Sets the addresses of all servers. A replica that was given its master's address goes along to the new one.
    pub(crate) fn set_peers(&mut self, addrs: &[Addr]) {
        self.addrs = addrs.to_vec();
    }

    /// When the present process started.
    pub(crate) fn started_at(&self) -> Time {
        self.began.1
    }

    /// Whether the server starts with its master's host name.
    pub(crate) fn is_started_by_name(&self) -> bool {
        self.file.by_name
    }

    /// Starts a new process with the role from the configuration file. Loading the data takes `loads_for`.
    pub(crate) fn start(
        &mut self,
        now: Time,
        disk: Disk,
        loads_for: Duration,
        id: u64,
        out: &mut Vec<Effect>,
    ) {
        self.running = ProcessState::Up;
        self.since = now;
        self.role = self.file.role;
        self.by_name = self.file.by_name;
        self.settings = self.file.settings;
        self.rewrite_at = None;
        self.refusing = false;
        self.misconfigured = false;
        self.slow_by = Duration::ZERO;
        self.next_reply_at = now;
        self.slow = false;
        self.life += 1;
        self.run_id = id;
        self.replid = id;
        self.replid2 = None;
        if disk != Disk::Log || !self.settings.log_keeps_offset {
            self.offset = 0;
        }
        self.backlog = None;
        self.backlog_from = 0;
        self.synced = false;
        self.can_resume = false;
        self.link = MasterLink::Down;
        self.down_since = None;
        self.good_replicas = 0;
        self.cron_ticks = 0;
        self.load_data(disk);
        let found = if self.data.is_empty() { Disk::Nothing } else { disk };
        self.began = (found, now);
        // LedisDB opens its data before it listens.
        self.loading = !loads_for.is_zero() && !self.is_ledisdb();
        if self.loading {
            let message = Message::Loaded { life: self.life, disk };
            out.push(Effect::Timer { after: loads_for, message });
        } else {
            self.finish_loading(now, disk, out);
        }
    }

    fn load_data(&mut self, disk: Disk) {
        match disk {
            Disk::Log => {}
            Disk::Nothing => {
                self.data.clear();
                self.saved = None;
                self.ledisdb = LedisdbState::new();
            }
            Disk::Saved => {
                let saved = self.saved.as_ref().map(|saved| saved.data.as_slice());
                self.data = saved.unwrap_or_default().to_vec();
            }
        }
    }

    /// Finishes loading. If the data has a replication history, the server continues from its end.
    pub(super) fn finish_loading(&mut self, now: Time, disk: Disk, out: &mut Vec<Effect>) {
        if std::mem::take(&mut self.loading) {
            out.push(Effect::Ready);
        }
        if self.is_ledisdb() {
            self.start_ledisdb(now, out);
            return;
        }
        let is_ignored = self.settings.undated_dumps && self.role == ModelRole::Master;
        let history = self.saved.as_ref().and_then(|saved| saved.history).filter(|_| !is_ignored);
        if let (Disk::Saved, Some((replid, offset))) = (disk, history) {
            self.offset = offset;
            self.begin_backlog();
            match self.role {
                ModelRole::Master => self.replid2 = Some((replid, offset)),
                ModelRole::Replica(_) => {
                    self.replid = replid;
                    self.can_resume = true;
                }
            }
        }
        self.connect(now, out);
    }
}
