//! Whether every instance could follow every other one: it logs in there with its `masterauth`.
//!
//! Passwords are compared, and only the result is reported.

use std::collections::BTreeSet;

use failover_core::addr::Addr;
use secrecy::ExposeSecret;

use super::super::answers::Answers;
use super::super::finding::{Code, Finding};
use super::super::parameter::Parameter;
use super::{Case, listed};

/// Whether `from` could log in at `to`; `None` when too little is known.
fn can_log_in(from: &Answers, to: &Answers) -> Option<bool> {
    let password = from.passwords.get(&Parameter::MasterAuth)?;
    if password.expose_secret().is_empty() {
        return to.is_open();
    }
    // Servers before Redis 6 do not have the setting.
    let user = from.text(Parameter::MasterUser).filter(|user| !user.is_empty());
    match to.accounts.get(user.unwrap_or("default")) {
        Some(Some(account)) => Some(account.accepts_password(password, user.is_some())),
        Some(None) => Some(false),
        None if user.is_some() => None,
        None => {
            let wanted = to.passwords.get(&Parameter::RequirePass)?.expose_secret();
            (!wanted.is_empty()).then(|| wanted == password.expose_secret())
        }
    }
}

fn pairs<'a>(case: &Case<'a>) -> Vec<(&'a Addr, &'a Answers, &'a Addr, &'a Answers)> {
    let told: Vec<_> = case.answered().collect();
    let of = |(from, one): (&'a Addr, &'a Answers)| {
        told.iter()
            .filter(move |(to, _)| *to != from)
            .map(move |(to, other)| (from, one, *to, *other))
            .collect::<Vec<_>>()
    };
    told.iter().flat_map(|pair| of(*pair)).collect()
}

pub(super) fn mismatch(case: &Case<'_>) -> Vec<Finding> {
    let pairs = pairs(case);
    case.each(|addr, answers| {
        let closed: Vec<String> = pairs
            .iter()
            .filter(|(from, ..)| *from == addr)
            .filter(|(_, one, _, other)| can_log_in(one, other) == Some(false))
            .map(|(.., to, _)| to.to_string())
            .collect();
        if closed.is_empty() {
            return None;
        }
        let is_empty = answers
            .passwords
            .get(&Parameter::MasterAuth)
            .is_none_or(|password| password.expose_secret().is_empty());
        let has = if is_empty { "has no masterauth" } else { "has a different masterauth" };
        let with = if is_empty { "which requires a password" } else { "which refuses it" };
        Some(Finding::error(
            Code::PasswordMismatch,
            addr,
            format!(
                "{addr} {has} and cannot log in at {}, {with}: it cannot follow it, and the group loses a replica after a \
                 failover",
                listed(&closed)
            ),
            "set requirepass (or the user of masteruser) and masterauth to the same password on every server of the group, \
             with CONFIG SET and CONFIG REWRITE: each may become a replica of another",
        ))
    })
}

/// A master often lacks `masteruser`, and would follow as a default user that may not replicate.
pub(super) fn no_right_to_copy(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, from| {
        let has_password = !from.passwords.get(&Parameter::MasterAuth)?.expose_secret().is_empty();
        let user = from.text(Parameter::MasterUser).filter(|user| has_password && !user.is_empty());
        let user = user.unwrap_or("default");
        let closed = case.answered().filter(|(other, to)| {
            *other != addr && to.cannot_copy.contains(user) && can_log_in(from, to) == Some(true)
        });
        let closed: Vec<String> = closed.map(|(other, _)| other.to_string()).collect();
        (!closed.is_empty()).then(|| {
            Finding::error(
                Code::PasswordMismatch,
                addr,
                format!(
                    "{addr} logs in at {} as the user {user}, who may not replicate: the group loses a replica after a failover",
                    listed(&closed)
                ),
                "set masteruser and masterauth on every server of the group, also on the master, to a user with +psync \
                 +replconf +ping",
            )
        })
    })
}

/// The instances for which it is unknown whether the others could log in to them.
pub(super) fn undecided<'a>(case: &Case<'a>) -> BTreeSet<&'a Addr> {
    pairs(case)
        .into_iter()
        .filter(|(_, from, _, to)| can_log_in(from, to).is_none())
        .filter(|(_, from, ..)| from.passwords.contains_key(&Parameter::MasterAuth))
        .map(|(.., to, _)| to)
        .collect()
}
