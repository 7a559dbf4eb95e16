//! The commands that the program sends to a model server, and when the server refuses them.

use std::time::Duration;

use failover_core::action::Command;
use failover_core::addr::Addr;
use failover_core::time::Time;

use super::{Conn, Effect, ModelRole, Server, ServerMessage};

const LOADING: &str = "the server answered \"LOADING Redis is loading the dataset in memory\"";
const UNSUPPORTED: &str = "redis has no such state";
pub(super) const FOLLOWS_ITSELF: &str =
    "it is the master itself under another address; it was not told to follow itself";

/// A new master rewrites its configuration file after the other steps, because a disk may be slow.
const REWRITTEN_AFTER: Duration = Duration::from_millis(500);

/// Whether a command changes the role of a server.
pub(crate) fn changes_role(command: &Command) -> bool {
    match command {
        Command::Promote { .. }
        | Command::Follow { .. }
        | Command::Demote { .. }
        | Command::Part => true,
        Command::Fence { .. }
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Relink
        | Command::Snapshot => false,
    }
}

impl Server {
    /// Executes a command that arrived on `conn` under `epoch`. `fresh_id` is used if the server needs a new id.
    pub(super) fn run_command(
        &mut self,
        now: Time,
        command: &Command,
        (conn, epoch, fresh_id): (Conn, u64, u64),
        out: &mut Vec<Effect>,
    ) -> Result<(), &'static str> {
        match command {
            Command::Promote { fence, .. } => {
                if let Some(set) = fence {
                    self.settings.min_replicas = *set;
                    self.count_good_replicas(now);
                }
                if self.is_loading() {
                    return Err(LOADING);
                }
                if self.role != ModelRole::Master {
                    let synced = self.synced;
                    self.promote(now, fresh_id, out);
                    out.push(Effect::Promoted { epoch, synced });
                }
                self.rewrite_at = Some(now + REWRITTEN_AFTER);
            }
            Command::Pause { ms } => self.pause(now, *ms, out),
            Command::Unpause => self.unpause(now, out),
            Command::Fence { set } => {
                self.settings.min_replicas = *set;
                self.count_good_replicas(now);
                self.rewrite();
            }
            Command::Demote { master, master_run_id } => {
                self.follow(now, master, master_run_id.as_deref(), out)?;
            }
            Command::Part | Command::Snapshot => return Err(UNSUPPORTED),
            Command::Relink => {
                if self.role != ModelRole::Master {
                    self.leave_master(out);
                    self.lose_link(now);
                    self.connect(now, out);
                }
            }
            Command::Follow { master, master_run_id, keep: _ } => {
                self.follow(now, master, master_run_id.as_deref(), out)?;
                self.rewrite();
                self.disconnect_clients(conn, out);
            }
        }
        Ok(())
    }

    /// Whether the effect of the command cannot be saved in the configuration file.
    pub(super) fn cannot_persist(&self, command: &Command) -> bool {
        let writes = matches!(
            command,
            Command::Promote { .. } | Command::Fence { .. } | Command::Follow { .. }
        );
        writes && !self.settings.rewrites
    }

    /// An operator changes the role manually, without rewriting the configuration file.
    pub(crate) fn run_manual_command(
        &mut self,
        now: Time,
        command: &Command,
        fresh_id: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.is_ledisdb() {
            self.slaveof_by_hand(now, command, out);
            return;
        }
        match command {
            Command::Promote { .. } if self.role != ModelRole::Master && !self.is_loading() => {
                self.promote(now, fresh_id, out);
            }
            Command::Follow { master, .. } => {
                // Only the operator would see an error.
                let _ = self.follow(now, master, None, out);
            }
            Command::Promote { .. }
            | Command::Demote { .. }
            | Command::Part
            | Command::Relink
            | Command::Snapshot
            | Command::Pause { .. }
            | Command::Unpause
            | Command::Fence { .. } => {}
        }
    }

    fn follow(
        &mut self,
        now: Time,
        master: &Addr,
        run_id: Option<&str>,
        out: &mut Vec<Effect>,
    ) -> Result<(), &'static str> {
        if self.is_loading() {
            return Err(LOADING);
        }
        let by_name = master.is_name();
        let Some(of) = self.find_peer(master) else { return Ok(()) };
        if of == self.index || run_id == Some(&*self.run_id_text()) {
            return Err(FOLLOWS_ITSELF);
        }
        let renamed = self.by_name != by_name;
        self.by_name = by_name;
        self.follow_server(now, of, renamed, out);
        Ok(())
    }

    /// Disconnects all clients except the sender of the command, so that they discover the new role.
    fn disconnect_clients(&mut self, by: Conn, out: &mut Vec<Effect>) {
        self.paused_writes.clear();
        self.conns.retain(|conn, _| {
            if *conn != by {
                out.push(Effect::Reply(ServerMessage::Lost { conn: *conn }));
            }
            *conn == by
        });
    }
}
