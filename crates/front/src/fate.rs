//! The decision table for unanswered requests when the front leaves a server.
//!
//! A missing reply proves nothing. Servers explicitly refuse every write that a switchover held back, so a write without a
//! reply may have been executed, regardless of which side closed the connection.

use crate::command::Kind;

/// The state of a request when the front leaves its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// The request was not sent completely.
    Unsent,
    /// The server refused the request without executing it.
    Refused,
    /// The request was sent, and the server did not reply.
    Silent,
}

/// Whether a request is part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Outside a transaction.
    Alone,
    /// Between a `MULTI` and its `EXEC`, or one of these two.
    Transaction {
        /// The `EXEC` was sent, and the server did not reply to it.
        exec_is_silent: bool,
        /// The server certainly began the transaction, so it only queued the following requests.
        is_begun: bool,
    },
}

/// The action for an unanswered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Send the request to the next server.
    Again,
    /// The front replies to the client itself.
    Say(Said),
    /// Close the client's connection, because no reply would be correct.
    Cut,
}

/// A reply that the front generates itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Said {
    /// The request may have been executed.
    Unknown,
    /// The request was not executed: no server accepted it in time.
    NotInTime,
    /// The request was not executed: the memory for waiting requests is full.
    NoRoom,
    /// The request was not executed: TLS to the server fails until a setting or a certificate is changed.
    NoTls,
    /// `WAIT` would count the replicas of a master that did not execute the write.
    WaitElsewhere,
    /// Only the previous server knows which stream entries are new.
    NewWhere,
    /// Clients may not send replication commands.
    Replication,
    /// Replicas take no writes.
    ReadOnly,
    /// The reply to `MULTI`.
    Begun,
    /// The reply to a request inside a transaction.
    Queued,
    /// The reply to `EXEC` when a watched key has changed.
    Changed,
}

/// Chooses the action for an unanswered request.
pub(crate) fn fate(kind: Kind, known: Known, scope: Scope) -> Fate {
    match (known, scope) {
        (Known::Unsent, _) => Fate::Again,
        // The queued requests were executed together with the `EXEC`, or not at all.
        (Known::Refused | Known::Silent, Scope::Transaction { exec_is_silent: true, .. }) => {
            Fate::Say(if kind == Kind::Exec {
                Said::Unknown
            } else if kind == Kind::Multi {
                Said::Begun
            } else {
                Said::Queued
            })
        }
        (Known::Refused, _) if kind == Kind::FollowNew => Fate::Say(Said::NewWhere),
        (Known::Refused, _) => Fate::Again,
        (Known::Silent, Scope::Transaction { is_begun: true, .. }) => Fate::Again,
        (Known::Silent, Scope::Transaction { .. }) if kind.is_repeatable() => Fate::Again,
        // If the server refused the `MULTI`, it executed this request immediately.
        (Known::Silent, Scope::Transaction { .. }) => Fate::Cut,
        (Known::Silent, Scope::Alone) => match kind {
            Kind::FollowNew => Fate::Say(Said::NewWhere),
            Kind::Write | Kind::Script | Kind::Pop | Kind::Exec => Fate::Say(Said::Unknown),
            Kind::Read
            | Kind::Follow
            | Kind::Wait
            | Kind::Setting
            | Kind::Multi
            | Kind::Discard
            | Kind::Watch
            | Kind::Unwatch
            | Kind::Subscribe
            | Kind::Unsubscribe
            | Kind::Reset
            | Kind::Quit => Fate::Again,
            Kind::Replication | Kind::Untraceable => Fate::Cut,
        },
    }
}

/// The connection state that decides whether a request may be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// A previous server executed the last write of this client.
    pub(crate) wrote_elsewhere: bool,
    /// Keys were watched on a previous server.
    pub(crate) watched_elsewhere: bool,
    /// The front routes to replicas. It may fall back to the master, which would accept writes.
    pub(crate) is_read_only: bool,
}

/// The reply that the front gives instead of the server. With [`Said::Changed`] the server discards the transaction.
pub(crate) fn said_instead(kind: Kind, in_transaction: bool, standing: Standing) -> Option<Said> {
    let Standing { wrote_elsewhere, watched_elsewhere, is_read_only } = standing;
    if kind == Kind::Replication {
        Some(Said::Replication)
    } else if kind == Kind::Wait && wrote_elsewhere && !in_transaction {
        Some(Said::WaitElsewhere)
    } else if kind == Kind::Exec && watched_elsewhere && in_transaction {
        Some(Said::Changed)
    } else if kind.may_write() && is_read_only {
        Some(Said::ReadOnly)
    } else {
        None
    }
}

impl Said {
    /// The reply in RESP.
    ///
    /// Client libraries retry after `TRYAGAIN`, `LOADING` and `READONLY`, so these prefixes are used only for requests that
    /// were certainly not executed.
    pub(crate) fn reply(self, is_resp3: bool) -> &'static [u8] {
        match self {
            Self::Unknown => {
                b"-UNKNOWN the connection to the master was lost before it replied: the command may have been executed\r\n"
            }
            Self::NotInTime => b"-TRYAGAIN no master accepted this in time: it was not executed\r\n",
            Self::NoRoom => {
                b"-TRYAGAIN too many requests are waiting for a new master: this one was not executed\r\n"
            }
            Self::NoTls => {
                b"-NOTLS the front and the server do not agree on TLS: this was not executed. The log of the front says what to change\r\n"
            }
            Self::WaitElsewhere => {
                b"-ERR the master changed: it is unknown how many replicas have the earlier writes\r\n"
            }
            Self::NewWhere => {
                b"-UNBLOCKED the master changed: read again after the last entry that you know\r\n"
            }
            Self::Replication => b"-ERR replication commands are not allowed here: connect to the server directly\r\n",
            Self::ReadOnly => b"-READONLY You can't write at an address that leads to replicas.\r\n",
            Self::Begun => b"+OK\r\n",
            Self::Queued => b"+QUEUED\r\n",
            Self::Changed if is_resp3 => b"_\r\n",
            Self::Changed => b"*-1\r\n",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: Scope = Scope::Transaction { exec_is_silent: false, is_begun: true };
    const IN_DOUBT: Scope = Scope::Transaction { exec_is_silent: false, is_begun: false };
    const SENT: Scope = Scope::Transaction { exec_is_silent: true, is_begun: true };

    #[test]
    fn what_no_server_has_goes_to_the_next_one() {
        for kind in [Kind::Read, Kind::Write, Kind::Pop, Kind::Exec, Kind::FollowNew] {
            assert_eq!(fate(kind, Known::Unsent, Scope::Alone), Fate::Again, "{kind:?}");
        }
    }

    #[test]
    fn what_was_refused_goes_to_the_next_one() {
        for kind in [Kind::Read, Kind::Write, Kind::Pop, Kind::Follow, Kind::Exec] {
            assert_eq!(fate(kind, Known::Refused, Scope::Alone), Fate::Again, "{kind:?}");
            assert_eq!(fate(kind, Known::Refused, OPEN), Fate::Again, "{kind:?}");
        }
    }

    #[test]
    fn entries_that_are_new_for_a_server_that_went_cannot_be_asked_for_again() {
        for known in [Known::Refused, Known::Silent] {
            assert_eq!(fate(Kind::FollowNew, known, Scope::Alone), Fate::Say(Said::NewWhere));
        }
    }

    #[test]
    fn reads_and_settings_without_an_answer_are_repeated() {
        for kind in [Kind::Read, Kind::Follow, Kind::Setting, Kind::Watch, Kind::Subscribe] {
            assert_eq!(fate(kind, Known::Silent, Scope::Alone), Fate::Again, "{kind:?}");
        }
    }

    #[test]
    fn a_write_without_an_answer_is_unknown() {
        for kind in [Kind::Write, Kind::Pop, Kind::Exec] {
            assert_eq!(
                fate(kind, Known::Silent, Scope::Alone),
                Fate::Say(Said::Unknown),
                "{kind:?}"
            );
        }
    }

    #[test]
    fn replicas_are_counted_for_writes_of_the_same_server_only() {
        let said = |wrote_elsewhere, in_transaction| {
            let standing = Standing { wrote_elsewhere, ..Standing::default() };
            said_instead(Kind::Wait, in_transaction, standing)
        };
        assert_eq!(said(false, false), None);
        assert_eq!(said(true, false), Some(Said::WaitElsewhere));
        // `WAIT` does not block inside a transaction.
        assert_eq!(said(true, true), None);
    }

    #[test]
    fn a_transaction_that_depends_on_keys_of_a_server_that_was_left_is_not_carried_out() {
        let standing = Standing { watched_elsewhere: true, ..Standing::default() };
        assert_eq!(said_instead(Kind::Exec, true, standing), Some(Said::Changed));
        assert_eq!(said_instead(Kind::Exec, true, Standing::default()), None);
    }

    #[test]
    fn an_address_for_reads_takes_no_writes() {
        let standing = Standing { is_read_only: true, ..Standing::default() };
        assert_eq!(said_instead(Kind::Write, false, standing), Some(Said::ReadOnly));
        assert_eq!(said_instead(Kind::Read, false, standing), None);
        assert_eq!(said_instead(Kind::Replication, false, standing), Some(Said::Replication));
    }

    #[test]
    fn a_transaction_that_was_not_carried_out_is_queued_again() {
        for kind in [Kind::Multi, Kind::Write, Kind::Read, Kind::Pop] {
            assert_eq!(fate(kind, Known::Silent, OPEN), Fate::Again, "{kind:?}");
        }
    }

    #[test]
    fn a_transaction_whose_exec_has_no_answer_is_unknown_as_a_whole() {
        assert_eq!(fate(Kind::Multi, Known::Silent, SENT), Fate::Say(Said::Begun));
        assert_eq!(fate(Kind::Write, Known::Silent, SENT), Fate::Say(Said::Queued));
        assert_eq!(fate(Kind::Exec, Known::Silent, SENT), Fate::Say(Said::Unknown));
    }

    #[test]
    fn a_write_after_a_multi_that_may_have_been_refused_has_no_true_answer() {
        assert_eq!(fate(Kind::Write, Known::Silent, IN_DOUBT), Fate::Cut);
        assert_eq!(fate(Kind::Read, Known::Silent, IN_DOUBT), Fate::Again);
        assert_eq!(fate(Kind::Multi, Known::Silent, IN_DOUBT), Fate::Again);
    }

    #[test]
    fn what_cannot_be_followed_ends_with_its_server() {
        assert_eq!(fate(Kind::Untraceable, Known::Silent, Scope::Alone), Fate::Cut);
    }

    #[test]
    fn no_library_repeats_what_may_have_been_executed() {
        for said in [Said::Unknown, Said::WaitElsewhere, Said::NewWhere] {
            let reply = said.reply(false);
            for repeated in ["TRYAGAIN", "LOADING", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "BUSY"]
            {
                assert!(!reply[1..].starts_with(repeated.as_bytes()), "{said:?}");
            }
        }
    }
}
