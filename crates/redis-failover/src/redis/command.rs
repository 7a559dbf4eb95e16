//! Changes a server, and reads the result.
//!
//! A command is sent only on a connection that answered a moment ago, and only while this node may act. An error before
//! the write means that nothing was done. After it, the outcome is unknown.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use failover_core::action::{Command, Keep};
use failover_core::addr::Addr;
use failover_core::event::CommandResult;
use failover_core::instance::{Facts, MinReplicas};
use failover_core::time::Time;

use super::connection::ServerConnection;
use super::dialogue::{Broken, ReplyMeaning};
use super::flavor::{self, CommandSet};
use super::info::{self, Replication, ServerInfo};
use super::mark_state::MarkState;
use super::resp::Frame;
use crate::clock::Clock;
use crate::fault;

/// If the last valid reply is older than this, the connection is checked before a command is sent.
pub(super) const REPLY_AGE_MAX: Duration = Duration::from_millis(200);

/// Replies to probes that arrived meanwhile.
pub(super) type ProbeReplies = Vec<ReplyMeaning>;

/// The fault point before a command. Commands without one return a name that is never armed.
pub(super) fn fault_before(command: &Command) -> &'static str {
    match command {
        Command::Promote { .. } => "before-promote-send",
        Command::Follow { .. } => "before-repoint",
        Command::Pause { .. }
        | Command::Unpause
        | Command::Demote { .. }
        | Command::Part
        | Command::Relink
        | Command::Snapshot
        | Command::Fence { .. } => "",
    }
}

/// Sends a command and reads the result, if the server is the process that the command is for. The caller limits the
/// time, and has checked that this node may act; that is checked again before a second write. A promoted server saves
/// its new role before it accepts a write, if its flavor supports that. Otherwise it is told to save later.
pub(super) async fn run_command(
    connection: &mut ServerConnection,
    (run_id, command, saves_role): (Option<&Arc<str>>, &Command, bool),
    clock: &Clock,
    allowed: &(dyn Fn() -> bool + Sync),
    probe_replies: &mut ProbeReplies,
) -> CommandResult {
    let Some(server) = connection.dialogue.server().cloned() else {
        return CommandResult::Refused(
            "the server does not report its type and version (INFO server), so no command was sent"
                .to_owned(),
        );
    };
    let command_set = server.commands;
    if let Some(why) = wrong_process(&server, &mut connection.dialogue.mark, run_id, command) {
        return CommandResult::Refused(why.to_owned());
    }
    let mut exchange = CommandExchange { connection, clock, allowed, probe_replies };
    let before = match command {
        Command::Promote { .. } | Command::Follow { .. } | Command::Part
            if command_set.has_restart_option =>
        {
            match exchange.read_before(&command_set).await {
                Ok(facts) => Some(facts),
                Err(why) => return CommandResult::Refused(why),
            }
        }
        Command::Promote { .. }
        | Command::Follow { .. }
        | Command::Part
        | Command::Snapshot
        | Command::Relink
        | Command::Pause { .. }
        | Command::Unpause
        | Command::Demote { .. }
        | Command::Fence { .. } => None,
    };
    let mut done = exchange.run((&server, before), &command_set, command, saves_role).await;
    if let Ok(Err(refused)) = &done
        && let Some(older) = command_set.fallback_for(refused)
        && allowed()
    {
        let again = exchange.run((&server, None), &older, command, saves_role).await;
        // If both names are refused, the newer one is reported, because it needs the ACL permission.
        if !matches!(&again, Ok(Err(why)) if older.is_refused(why)) {
            done = again;
        }
    }
    match done {
        Ok(Ok((facts, warnings))) => CommandResult::Done { facts: Box::new(facts), warnings },
        Ok(Err(refused)) => CommandResult::Refused(refused),
        Err(Broken::Ended | Broken::Rejected(_)) => {
            CommandResult::Unknown("the connection ended after the command was sent".to_owned())
        }
        Err(Broken::Garbage(what)) => {
            CommandResult::Unknown(format!("the reply to the command cannot be read: {what}"))
        }
    }
}

/// Why this server may not be the process that the command is for; `None` if it is.
fn wrong_process(
    server: &ServerInfo,
    mark: &mut MarkState,
    run_id: Option<&Arc<str>>,
    command: &Command,
) -> Option<&'static str> {
    if let Command::Promote { run_id: Some(run_id), .. } = command
        && server.run_id.as_ref() != Some(run_id)
    {
        return Some(
            "it restarted after it was elected and may have lost its data, or its address leads to another server now; the \
             process that answers there was not promoted",
        );
    }
    if run_id.is_some() && server.run_id.as_ref() != run_id {
        return Some(
            "the server at this address was restarted or replaced since this was decided; it was not changed",
        );
    }
    if let Command::Follow { master_run_id: Some(run_id), .. }
    | Command::Demote { master_run_id: Some(run_id), .. } = command
        && server.run_id.as_ref().or(mark.get()) == Some(run_id)
    {
        return Some(
            "it is the master itself under another address; it was not told to follow itself",
        );
    }
    if let Command::Follow { keep: Keep::Nothing, .. } = command
        && mark.is_blocked()
    {
        return Some(
            "it has not answered the script that identifies it, so it cannot be distinguished from the master, and its data were not \
             replaced; if another script blocks it and does not end, restart it",
        );
    }
    None
}

type CommandOutcome = Result<Result<(Facts, Vec<String>), String>, Broken>;

struct CommandExchange<'a> {
    connection: &'a mut ServerConnection,
    clock: &'a Clock,
    allowed: &'a (dyn Fn() -> bool + Sync),
    probe_replies: &'a mut ProbeReplies,
}

impl CommandExchange<'_> {
    async fn run(
        &mut self,
        (server, before): (&ServerInfo, Option<Facts>),
        command_set: &CommandSet,
        command: &Command,
        saves_role: bool,
    ) -> CommandOutcome {
        match command {
            Command::Promote { at_least, fence, .. } => {
                self.promote(before, command_set, saves_role, (*at_least, *fence)).await
            }
            // This is done on a connection of its own.
            Command::Snapshot => Ok(Err(unsupported(server, "make a copy here"))),
            Command::Fence { .. } if command_set.min_replicas.is_none() => {
                Ok(Err(unsupported(server, "make its writes depend on its replicas")))
            }
            Command::Fence { set } => self.fence(command_set, *set).await,
            Command::Pause { ms } => match command_set.pause_writes(*ms) {
                Some(pause) => self.pause(command_set, &pause).await,
                None => Ok(Err(unsupported(server, "pause writes alone"))),
            },
            Command::Unpause => match command_set.resume_writes() {
                Some(resume) => self.change(command_set, &resume).await,
                None => Ok(Err(unsupported(server, "pause writes alone"))),
            },
            Command::Part => match command_set.make_read_only() {
                Some(part) => self.change(command_set, &part).await,
                None => Ok(Err(unsupported(server, "be a master that refuses writes"))),
            },
            Command::Relink => match command_set.relink() {
                Some(relink) => self.change(command_set, &relink).await,
                None => Ok(Err(unsupported(server, "reconnect to its master"))),
            },
            Command::Demote { master, .. } => {
                self.change(command_set, &command_set.demote(master)).await
            }
            Command::Follow { master, keep, .. } => {
                self.follow(before, command_set, master, *keep).await
            }
        }
    }

    async fn promote(
        &mut self,
        before: Option<Facts>,
        command_set: &CommandSet,
        saves_role: bool,
        (at_least, fence): (Option<u64>, Option<MinReplicas>),
    ) -> CommandOutcome {
        let asked_at = self.clock.now();
        let mut commands = fence.map(|set| command_set.fence(set)).unwrap_or_default();
        let settings = commands.len();
        commands.push(command_set.promote());
        commands.extend(command_set.state_queries());
        // Without a run id, the process may have been replaced.
        if let Some(facts) = &before
            && let Some(least) = at_least.filter(|least| facts.offset < *least)
        {
            return Ok(Err(format!(
                "it is at {}, but was at {least} when it was elected: it restarted, or copied other data, and may have lost \
                 its own; it was not promoted",
                facts.offset
            )));
        }
        match saves_role {
            true => self.connection.command_and_rewrite(&commands).await?,
            false => self.connection.command(&commands).await?,
        }
        fault::point("after-promote-send").await.map_err(Broken::Garbage)?;
        let replies = self.collect(commands.len()).await?;
        if let Some(refusal) = refusal(&replies[settings]) {
            return Ok(Err(refusal));
        }
        // If these settings fail, the server still becomes the master, because the group needs one.
        let warnings = warnings_of(&commands[..settings], &replies[..settings]);
        if fence.is_some() {
            self.connection.dialogue.note_min_replicas(fence.filter(|_| warnings.is_empty()));
        }
        let mut facts = self.facts(command_set, &replies[settings + 1..], asked_at)?;
        if let Some(before) = before {
            facts.second_offset = (!before.is_master()).then_some(before.offset);
        }
        fault::point("after-promote-verify").await.map_err(Broken::Garbage)?;
        Ok(Ok((facts, warnings)))
    }

    /// Sets the minimum of replicas for writes, and saves the configuration. If only saving fails, that is a warning.
    async fn fence(&mut self, command_set: &CommandSet, set: MinReplicas) -> CommandOutcome {
        let asked_at = self.clock.now();
        let mut commands = command_set.fence(set);
        let settings = commands.len();
        commands.push(flavor::command(&["INFO", "replication"]));
        commands.push(flavor::command(&["CONFIG", "REWRITE"]));
        let replies = self.exchange(&commands).await?;
        if let Some(refusal) = replies[..settings].iter().find_map(refusal) {
            self.connection.dialogue.note_min_replicas(None);
            return Ok(Err(refusal));
        }
        self.connection.dialogue.note_min_replicas(Some(set));
        let facts = self.facts(command_set, &replies[settings..=settings], asked_at)?;
        Ok(Ok((facts, warnings_of(&commands[settings + 1..], &replies[settings + 1..]))))
    }

    /// Changes one thing, and reads the new state in the same write.
    async fn change(&mut self, command_set: &CommandSet, change: &[Bytes]) -> CommandOutcome {
        let asked_at = self.clock.now();
        let mut commands = vec![change.to_vec()];
        commands.extend(command_set.state_queries());
        let replies = self.exchange(&commands).await?;
        if let Some(refusal) = refusal(&replies[0]) {
            return Ok(Err(refusal));
        }
        Ok(Ok((self.facts(command_set, &replies[1..], asked_at)?, Vec::new())))
    }

    async fn pause(&mut self, command_set: &CommandSet, pause: &[Bytes]) -> CommandOutcome {
        let done = self.change(command_set, pause).await?;
        fault::point("switchover-paused").await.map_err(Broken::Garbage)?;
        Ok(done)
    }

    /// Reads the state of a server right before a command, if its flavor does not report the old state itself. During a
    /// full copy nothing may be sent, because the process would end.
    async fn read_before(&mut self, command_set: &CommandSet) -> Result<Facts, String> {
        let asked_at = self.clock.now();
        let facts = match self.exchange(&command_set.state_queries()).await {
            Ok(replies) => self.facts(command_set, &replies, asked_at),
            Err(broken) => Err(broken),
        };
        let facts = facts.map_err(|broken| match broken {
            Broken::Garbage(what) => format!("{what}; it was not changed"),
            Broken::Ended | Broken::Rejected(_) => {
                "the connection ended before the command was sent".to_owned()
            }
        })?;
        if facts.reads_copy() {
            return Err(
                "it is loading a full copy, and any command would end its process".to_owned()
            );
        }
        match (self.allowed)() {
            true => Ok(facts),
            false => {
                Err("this node lost the leadership before the command could be sent".to_owned())
            }
        }
    }

    async fn follow(
        &mut self,
        before: Option<Facts>,
        command_set: &CommandSet,
        master: &Addr,
        keep: Keep,
    ) -> CommandOutcome {
        let was = before.as_ref().map(|facts| facts.offset);
        if let Some(facts) = before {
            if let Keep::UpTo(at) = keep
                && facts.offset > at
            {
                let offset = facts.offset;
                return Ok(Err(format!(
                    "it is at {offset} and its new master began at {at}: its newer data must be discarded, so it needs a full \
                     copy and was not told to follow yet"
                )));
            }
            if matches!(keep, Keep::UpTo(_)) && facts.takes_writes() {
                let why = "it accepts writes that its new master does not have, so it needs a full copy and was not told to \
                           follow yet";
                return Ok(Err(why.to_owned()));
            }
            if keep != Keep::Nothing && facts.follows() == Some(master) {
                // Repeating the command could remove the replica from its master's list.
                return Ok(Ok((facts, Vec::new())));
            }
        }
        let follow = &command_set.follow(master, keep);
        if command_set.has_split_state {
            // Nothing else is changed, and another round trip would use up time.
            let done = self.change(command_set, follow).await?;
            return Ok(
                done.map(|(facts, warnings)| (Facts { second_offset: was, ..facts }, warnings))
            );
        }
        let mut warnings = Vec::new();
        let mut done = None;
        if command_set.multi {
            done = self.follow_in_transaction(follow, command_set, &mut warnings).await?;
        }
        let facts = if let Some(facts) = done {
            facts
        } else {
            // The transaction was refused, or is not supported. The role is changed first, and then the rest as far as
            // possible.
            if !(self.allowed)() {
                let why = "its transaction was refused, and this node lost the leadership before the commands could be sent \
                           without one";
                return Ok(Err(why.to_owned()));
            }
            let replies = self.exchange(&[follow.to_vec()]).await?;
            if let Some(refusal) = refusal(&replies[0]) {
                return Ok(Err(refusal));
            }
            let rest = role_change_extras(command_set);
            let replies = self.exchange(&rest).await?;
            warnings = warnings_of(&rest, &replies);
            let asked_at = self.clock.now();
            let replies = self.exchange(&command_set.state_queries()).await?;
            self.facts(command_set, &replies, asked_at)?
        };
        Ok(Ok((facts, warnings)))
    }

    /// Changes the master, saves the configuration and disconnects the clients in one transaction. The new state is
    /// read in the same write: it has the offset at which the server stopped accepting writes, before it receives
    /// anything from its new master.
    async fn follow_in_transaction(
        &mut self,
        follow: &[Bytes],
        command_set: &CommandSet,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Facts>, Broken> {
        let mut body = vec![follow.to_vec()];
        body.extend(role_change_extras(command_set));
        let mut commands = vec![flavor::command(&["MULTI"])];
        commands.extend(body.iter().cloned());
        commands.push(flavor::command(&["EXEC"]));
        commands.push(flavor::command(&["INFO", "replication"]));
        let asked_at = self.clock.now();
        let replies = self.exchange(&commands).await?;
        let [.., Frame::Array(results), _] = replies.as_slice() else { return Ok(None) };
        if results.first().is_none_or(|first| matches!(first, Frame::Error(_))) {
            return Ok(None);
        }
        *warnings = warnings_of(&body, results);
        Ok(Some(self.facts(command_set, &replies[replies.len() - 1..], asked_at)?))
    }

    async fn exchange(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<Frame>, Broken> {
        self.connection.command(commands).await?;
        self.collect(commands.len()).await
    }

    async fn collect(&mut self, count: usize) -> Result<Vec<Frame>, Broken> {
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            let frame = self.connection.receive().await?;
            match self.connection.dialogue.handle_reply(frame, self.clock.now())? {
                ReplyMeaning::Partial => {}
                ReplyMeaning::Command(frame) => replies.push(frame),
                probe @ ReplyMeaning::Probe(..) => self.probe_replies.push(probe),
            }
        }
        Ok(replies)
    }

    /// The state of a server, from its answers to [`CommandSet::state_queries`].
    fn facts(
        &mut self,
        command_set: &CommandSet,
        replies: &[Frame],
        asked_at: Time,
    ) -> Result<Facts, Broken> {
        let refused = || Broken::Garbage("INFO was refused after the command".to_owned());
        let (replication, role) = match replies {
            [server, replication, role] if command_set.has_split_state => {
                self.connection.dialogue.note_server(server.text().ok_or_else(refused)?)?;
                (replication, Some(role))
            }
            [replication, ..] => (replication, None),
            [] => return Err(refused()),
        };
        let (Some(server), Some(text)) = (self.connection.dialogue.server(), replication.text())
        else {
            return Err(refused());
        };
        let Replication { mut facts, fence, .. } = info::replication(text, server, None, asked_at)
            .map_err(|error| Broken::Garbage(error.to_string()))?;
        self.connection.dialogue.complete_facts(&mut facts, fence);
        if let Some(role) = role {
            info::apply_role_reply(&mut facts, role);
        }
        Ok(facts)
    }
}

/// The other parts of a change of role: save the configuration, and disconnect the clients so that they look for the
/// master again.
fn role_change_extras(command_set: &CommandSet) -> Vec<Vec<Bytes>> {
    let mut commands = Vec::new();
    if command_set.config_rewrite {
        commands.push(flavor::command(&["CONFIG", "REWRITE"]));
    }
    for kind in command_set.client_kill_types {
        commands.push(flavor::command(&["CLIENT", "KILL", "TYPE", kind]));
    }
    commands
}

fn unsupported(server: &ServerInfo, what: &str) -> String {
    format!("{} {} cannot {what}", server.flavor.name(), server.version)
}

fn refusal(reply: &Frame) -> Option<String> {
    let refusal = reply.refusal()?;
    Some(match refusal.sentence().contains("not allowed while failing over") {
        true => {
            format!("{refusal}: its own FAILOVER command has not ended; send it FAILOVER ABORT")
        }
        false => refusal.to_string(),
    })
}

fn warnings_of(commands: &[Vec<Bytes>], replies: &[Frame]) -> Vec<String> {
    let named = |command: &Vec<Bytes>| {
        let words: Vec<_> = command.iter().map(|word| String::from_utf8_lossy(word)).collect();
        words.join(" ")
    };
    commands
        .iter()
        .zip(replies)
        .filter_map(|(command, reply)| {
            refusal(reply).map(|why| format!("{} was refused: {why}", named(command)))
        })
        .collect()
}
