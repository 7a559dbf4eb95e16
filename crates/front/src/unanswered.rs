//! The decision table for unanswered requests when the front leaves a server.
//!
//! A missing reply proves nothing. Servers explicitly refuse every write that a switchover held back, so a write without a
//! reply may have been executed, regardless of which side closed the connection.

use crate::command::CommandClass;

/// The state of a request when the front leaves its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestState {
    /// The request was not sent completely.
    Unsent,
    /// The server refused the request without executing it.
    Refused,
    /// The request was sent, and the server did not reply.
    NoReply,
}

/// Whether a request is part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Outside a transaction.
    Alone,
    /// Between a `MULTI` and its `EXEC`, or one of these two.
    Transaction {
        /// The `EXEC` was sent, and the server did not reply to it.
        exec_has_no_reply: bool,
        /// The server certainly began the transaction, so it only queued the following requests.
        is_begun: bool,
    },
}

/// The action for an unanswered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestAction {
    /// Send the request to the next server.
    Resend,
    /// The front replies to the client itself.
    Reply(FrontReply),
    /// Close the client's connection, because no reply would be correct.
    Disconnect,
}

/// A reply that the front generates itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrontReply {
    /// The request may have been executed.
    Unknown,
    /// The request was not executed: no server accepted it in time.
    NotInTime,
    /// The request was not executed: the memory for waiting requests is full.
    NoRoom,
    /// The request was not executed: TLS to the server fails until a setting or a certificate is changed.
    NoTls,
    /// `WAIT` would count the replicas of a master that did not execute the write.
    WaitAfterChange,
    /// Only the previous server knows which stream entries are new.
    StreamPositionLost,
    /// Clients may not send replication commands.
    Replication,
    /// Replicas take no writes.
    ReadOnly,
    /// The reply to `MULTI`.
    Begun,
    /// The reply to a request inside a transaction.
    Queued,
    /// The reply to `EXEC` when a watched key has changed.
    WatchAborted,
}

/// Chooses the action for an unanswered request.
pub(crate) fn choose_action(
    kind: CommandClass,
    state: RequestState,
    scope: Scope,
) -> RequestAction {
    match (state, scope) {
        (RequestState::Unsent, _) => RequestAction::Resend,
        // The queued requests were executed together with the `EXEC`, or not at all.
        (
            RequestState::Refused | RequestState::NoReply,
            Scope::Transaction { exec_has_no_reply: true, .. },
        ) => RequestAction::Reply(if kind == CommandClass::Exec {
            FrontReply::Unknown
        } else if kind == CommandClass::Multi {
            FrontReply::Begun
        } else {
            FrontReply::Queued
        }),
        (RequestState::Refused, _) if kind == CommandClass::StreamReadNew => {
            RequestAction::Reply(FrontReply::StreamPositionLost)
        }
        (RequestState::Refused, _) => RequestAction::Resend,
        (RequestState::NoReply, Scope::Transaction { is_begun: true, .. }) => RequestAction::Resend,
        (RequestState::NoReply, Scope::Transaction { .. }) if kind.is_repeatable() => {
            RequestAction::Resend
        }
        // If the server refused the `MULTI`, it executed this request immediately.
        (RequestState::NoReply, Scope::Transaction { .. }) => RequestAction::Disconnect,
        (RequestState::NoReply, Scope::Alone) => match kind {
            CommandClass::StreamReadNew => RequestAction::Reply(FrontReply::StreamPositionLost),
            CommandClass::Write
            | CommandClass::Script
            | CommandClass::ScriptCache
            | CommandClass::BlockingPop
            | CommandClass::Exec => RequestAction::Reply(FrontReply::Unknown),
            CommandClass::Read
            | CommandClass::StreamRead
            | CommandClass::Wait
            | CommandClass::Setting
            | CommandClass::Multi
            | CommandClass::Discard
            | CommandClass::Watch
            | CommandClass::Unwatch
            | CommandClass::Subscribe
            | CommandClass::Unsubscribe
            | CommandClass::Reset
            | CommandClass::Quit => RequestAction::Resend,
            CommandClass::Replication | CommandClass::Untraceable => RequestAction::Disconnect,
        },
    }
}

/// The connection state that decides whether a request may be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConnectionState {
    /// A previous server executed the last write of this client.
    pub(crate) wrote_elsewhere: bool,
    /// Keys were watched on a previous server.
    pub(crate) watched_elsewhere: bool,
    /// The front refuses writes itself, because it may fall back from the replicas to the master, which would accept them.
    pub(crate) refuses_writes: bool,
}

/// The reply that the front gives instead of the server. With [`FrontReply::WatchAborted`] the server discards the transaction.
pub(crate) fn reply_instead(
    kind: CommandClass,
    in_transaction: bool,
    state: ConnectionState,
) -> Option<FrontReply> {
    let ConnectionState { wrote_elsewhere, watched_elsewhere, refuses_writes } = state;
    if kind == CommandClass::Replication {
        Some(FrontReply::Replication)
    } else if kind == CommandClass::Wait && wrote_elsewhere && !in_transaction {
        Some(FrontReply::WaitAfterChange)
    } else if kind == CommandClass::Exec && watched_elsewhere && in_transaction {
        Some(FrontReply::WatchAborted)
    } else if kind.may_write() && refuses_writes {
        Some(FrontReply::ReadOnly)
    } else {
        None
    }
}

impl FrontReply {
    /// The reply in RESP.
    ///
    /// Client libraries retry after `TRYAGAIN`, `LOADING` and `READONLY`, so these prefixes are used only for requests that
    /// were certainly not executed.
    pub(crate) fn to_resp(self, is_resp3: bool) -> &'static [u8] {
        match self {
            Self::Unknown => {
                b"-UNKNOWN the connection to the master was lost before it replied: the command may have been executed\r\n"
            }
            Self::NotInTime => b"-TRYAGAIN no server accepted the command within hold_max_ms: it was not executed\r\n",
            Self::NoRoom => {
                b"-TRYAGAIN too many requests are waiting for a server: this one was not executed\r\n"
            }
            Self::NoTls => {
                b"-NOTLS the front and the server do not agree on TLS: this was not executed. The log of the front says what to change\r\n"
            }
            Self::WaitAfterChange => {
                b"-ERR the master changed: it is unknown how many replicas have the earlier writes\r\n"
            }
            Self::StreamPositionLost => {
                b"-UNBLOCKED the master changed: read again after the last entry that you know\r\n"
            }
            Self::Replication => b"-ERR replication commands are not allowed here: connect to the server directly\r\n",
            Self::ReadOnly => b"-READONLY You can't write at an address that leads to replicas.\r\n",
            Self::Begun => b"+OK\r\n",
            Self::Queued => b"+QUEUED\r\n",
            Self::WatchAborted if is_resp3 => b"_\r\n",
            Self::WatchAborted => b"*-1\r\n",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: Scope = Scope::Transaction { exec_has_no_reply: false, is_begun: true };
    const IN_DOUBT: Scope = Scope::Transaction { exec_has_no_reply: false, is_begun: false };
    const SENT: Scope = Scope::Transaction { exec_has_no_reply: true, is_begun: true };

    #[test]
    fn an_unsent_request_goes_to_the_next_server() {
        for kind in [
            CommandClass::Read,
            CommandClass::Write,
            CommandClass::BlockingPop,
            CommandClass::Exec,
            CommandClass::StreamReadNew,
        ] {
            assert_eq!(
                choose_action(kind, RequestState::Unsent, Scope::Alone),
                RequestAction::Resend,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_refused_request_goes_to_the_next_server() {
        for kind in [
            CommandClass::Read,
            CommandClass::Write,
            CommandClass::BlockingPop,
            CommandClass::StreamRead,
            CommandClass::Exec,
        ] {
            assert_eq!(
                choose_action(kind, RequestState::Refused, Scope::Alone),
                RequestAction::Resend,
                "{kind:?}"
            );
            assert_eq!(
                choose_action(kind, RequestState::Refused, OPEN),
                RequestAction::Resend,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_blocking_read_of_new_stream_entries_is_not_repeated_on_another_server() {
        for state in [RequestState::Refused, RequestState::NoReply] {
            assert_eq!(
                choose_action(CommandClass::StreamReadNew, state, Scope::Alone),
                RequestAction::Reply(FrontReply::StreamPositionLost)
            );
        }
    }

    #[test]
    fn reads_and_settings_without_an_answer_are_repeated() {
        for kind in [
            CommandClass::Read,
            CommandClass::StreamRead,
            CommandClass::Setting,
            CommandClass::Watch,
            CommandClass::Subscribe,
        ] {
            assert_eq!(
                choose_action(kind, RequestState::NoReply, Scope::Alone),
                RequestAction::Resend,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_write_without_an_answer_is_unknown() {
        for kind in [CommandClass::Write, CommandClass::BlockingPop, CommandClass::Exec] {
            assert_eq!(
                choose_action(kind, RequestState::NoReply, Scope::Alone),
                RequestAction::Reply(FrontReply::Unknown),
                "{kind:?}"
            );
        }
    }

    #[test]
    fn wait_is_refused_after_writes_to_another_server() {
        let said = |wrote_elsewhere, in_transaction| {
            let state = ConnectionState { wrote_elsewhere, ..ConnectionState::default() };
            reply_instead(CommandClass::Wait, in_transaction, state)
        };
        assert_eq!(said(false, false), None);
        assert_eq!(said(true, false), Some(FrontReply::WaitAfterChange));
        // `WAIT` does not block inside a transaction.
        assert_eq!(said(true, true), None);
    }

    #[test]
    fn a_transaction_that_watched_keys_on_a_previous_server_is_not_executed() {
        let state = ConnectionState { watched_elsewhere: true, ..ConnectionState::default() };
        assert_eq!(reply_instead(CommandClass::Exec, true, state), Some(FrontReply::WatchAborted));
        assert_eq!(reply_instead(CommandClass::Exec, true, ConnectionState::default()), None);
    }

    #[test]
    fn an_address_for_reads_takes_no_writes() {
        let state = ConnectionState { refuses_writes: true, ..ConnectionState::default() };
        assert_eq!(reply_instead(CommandClass::Write, false, state), Some(FrontReply::ReadOnly));
        assert_eq!(reply_instead(CommandClass::Read, false, state), None);
        assert_eq!(
            reply_instead(CommandClass::Replication, false, state),
            Some(FrontReply::Replication)
        );
    }

    #[test]
    fn a_transaction_that_was_not_carried_out_is_queued_again() {
        for kind in [
            CommandClass::Multi,
            CommandClass::Write,
            CommandClass::Read,
            CommandClass::BlockingPop,
        ] {
            assert_eq!(
                choose_action(kind, RequestState::NoReply, OPEN),
                RequestAction::Resend,
                "{kind:?}"
            );
        }
    }

    #[test]
    fn a_transaction_whose_exec_has_no_answer_is_unknown_as_a_whole() {
        assert_eq!(
            choose_action(CommandClass::Multi, RequestState::NoReply, SENT),
            RequestAction::Reply(FrontReply::Begun)
        );
        assert_eq!(
            choose_action(CommandClass::Write, RequestState::NoReply, SENT),
            RequestAction::Reply(FrontReply::Queued)
        );
        assert_eq!(
            choose_action(CommandClass::Exec, RequestState::NoReply, SENT),
            RequestAction::Reply(FrontReply::Unknown)
        );
    }

    #[test]
    fn an_unanswered_write_after_an_unconfirmed_multi_closes_the_connection() {
        assert_eq!(
            choose_action(CommandClass::Write, RequestState::NoReply, IN_DOUBT),
            RequestAction::Disconnect
        );
        assert_eq!(
            choose_action(CommandClass::Read, RequestState::NoReply, IN_DOUBT),
            RequestAction::Resend
        );
        assert_eq!(
            choose_action(CommandClass::Multi, RequestState::NoReply, IN_DOUBT),
            RequestAction::Resend
        );
    }

    #[test]
    fn an_untraceable_request_closes_the_connection_when_its_server_is_lost() {
        assert_eq!(
            choose_action(CommandClass::Untraceable, RequestState::NoReply, Scope::Alone),
            RequestAction::Disconnect
        );
    }

    #[test]
    fn errors_for_unknown_outcomes_have_no_prefix_that_libraries_retry() {
        for said in
            [FrontReply::Unknown, FrontReply::WaitAfterChange, FrontReply::StreamPositionLost]
        {
            let reply = said.to_resp(false);
            for repeated in ["TRYAGAIN", "LOADING", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "BUSY"]
            {
                assert!(!reply[1..].starts_with(repeated.as_bytes()), "{said:?}");
            }
        }
    }
}
