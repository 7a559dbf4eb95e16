//! Gives a LedisDB process a mark, because it has no run id.
//!
//! Without one, a server with two addresses looks like two servers. As the master it would be told to copy itself, which erases
//! its data. Its process id is no help: in containers all servers have the same.
//!
//! The mark is a global Lua variable. It ends with the process, is not replicated, and is the same for all nodes.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::event::Probed;
use failover_core::node::GroupName;
use failover_core::time::Time;
use tokio::sync::oneshot;

use super::connection::ServerConnection;
use super::dialogue::Broken;
use super::mark_state::MarkState;
use super::resp::Frame;

/// How long the mark may take. LedisDB runs one script at a time, and that of a client may never end.
pub(super) const MARK_TIMEOUT: Duration = Duration::from_millis(400);

/// The mark that a blocked connection waits for, until the next connection is open.
pub(super) struct LateMark {
    socket: SocketAddr,
    reply: oneshot::Receiver<Frame>,
}

impl ServerConnection {
    /// Sets or reads the mark, if the server needs one, and adds it to the `first` answer on this connection and to all later
    /// ones.
    pub(super) async fn mark(&mut self, first: &mut Probed, now: Time) -> Result<(), Broken> {
        let Probed::Replied { facts: Some(facts), .. } = first else { return Ok(()) };
        let MarkState::Missing = self.dialogue.mark else { return Ok(()) };
        let offered = RandomState::new().hash_one(());
        let command = self.dialogue.server().and_then(|server| server.commands.mark(offered));
        let Some(command) = command else { return Ok(()) };
        self.command(&[command]).await?;
        let reply = self.receive().await?;
        self.dialogue.mark = MarkState::of(&reply);
        facts.run_id = self.dialogue.mark.get().cloned();
        self.dialogue.handle_reply(reply, now).map(drop)
    }

    /// Goes on waiting after [`Self::mark`] has timed out, for as long as the mark is wanted. Asking again would not do: the
    /// server keeps each connection that waits for a script, even if it is closed here.
    pub(super) fn await_mark(mut self) -> LateMark {
        let (socket, (mut sender, reply)) = (self.dialogue.socket(), oneshot::channel());
        tokio::spawn(async move {
            tokio::select! {
                frame = self.receive() => drop(frame.map(|frame| sender.send(frame))),
                () = sender.closed() => {}
            }
        });
        LateMark { socket, reply }
    }

    /// Lets a new connection use the mark that the one before it waits for, unless a name has led it elsewhere.
    pub(super) fn expect_mark(&mut self, late: Option<LateMark>) {
        if let Some(late) = late.filter(|late| late.socket == self.dialogue.socket()) {
            self.dialogue.mark = MarkState::Awaited(late.reply);
        }
    }

    pub(super) fn warn_if_unmarked(&self, group: &GroupName, addr: &Addr) {
        let needs_mark = self.dialogue.server().is_some_and(|server| server.commands.needs_mark);
        match self.dialogue.mark {
            MarkState::Missing if needs_mark => tracing::warn!(
                %group,
                "{addr} did not run the script that identifies it; make sure that no other address of its group leads to it, \
                 or it could be told to copy itself"
            ),
            MarkState::Awaited(_) | MarkState::Lost => tracing::warn!(
                %group,
                "{addr} has not answered the script that identifies it: another script blocks it, or the server or the network \
                 is slow; it gets no full copy until it answers or restarts"
            ),
            MarkState::Missing | MarkState::Known(_) => {}
        }
    }
}
