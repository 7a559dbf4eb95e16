//! Gives a LedisDB process a mark, because it has no run id.
//!
//! Without one, a server with two addresses looks like two servers. As the master it would be told to copy itself, which erases
//! its data. Its process id is no help: in containers all servers have the same.
//!
//! The mark is a global Lua variable. It ends with the process, is not replicated, and is the same for all nodes.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Probed;
use failover_core::time::Time;

use super::connection::ServerConnection;
use super::dialogue::{Broken, ReplyMeaning};
use super::info;

/// How long the mark may take. LedisDB runs one script at a time, and that of a client may never end.
pub(super) const MARK_TIMEOUT: Duration = Duration::from_millis(400);

impl ServerConnection {
    /// Sets or reads the mark, if the server needs one, and adds it to the `first` answer on this connection and to all later
    /// ones. A server that refuses scripts gets none.
    pub(super) async fn mark(&mut self, first: &mut Probed, now: Time) -> Result<(), Broken> {
        let Probed::Replied { facts: Some(facts), .. } = first else { return Ok(()) };
        let offered = RandomState::new().hash_one(());
        let command = self.dialogue.server().and_then(|server| server.commands.mark(offered));
        let Some(command) = command else { return Ok(()) };
        self.command(&[command]).await?;
        let reply = self.receive().await?;
        if let ReplyMeaning::Command(reply) = self.dialogue.handle_reply(reply, now)? {
            let text = reply.text().and_then(|text| str::from_utf8(text).ok());
            self.dialogue.mark = text.and_then(info::word).map(Into::into);
            facts.run_id.clone_from(&self.dialogue.mark);
        }
        Ok(())
    }

    pub(super) fn warn_if_unmarked(&self, addr: &Addr) {
        let needs_mark = self.dialogue.server().is_some_and(|server| server.commands.needs_mark);
        if needs_mark && self.dialogue.mark.is_none() {
            tracing::warn!(
                "{addr} did not run the script that identifies it; make sure that no other address of its group leads to it, \
                 or it could be told to copy itself"
            );
        }
    }
}
