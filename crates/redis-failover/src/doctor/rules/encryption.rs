//! Whether every instance could replicate from every other instance at its registered port.

use failover_core::addr::Addr;

use super::super::answers::{Answers, Parameter};
use super::super::finding::{Code, Finding};
use super::{Case, listed};

/// Whether the port of this address is the one for TLS; `None` when it is neither of the two, as behind a forwarder.
fn is_for_tls(addr: &Addr, answers: &Answers) -> Option<bool> {
    let port = Some(u64::from(addr.port()));
    if answers.number(Parameter::TlsPort)? == u64::from(addr.port()) {
        return Some(true);
    }
    (answers.number(Parameter::Port) == port).then_some(false)
}

pub(super) fn tls_mismatch(case: &Case<'_>) -> Vec<Finding> {
    case.each(|addr, answers| {
        let wants_tls = answers.text(Parameter::TlsReplication)? == "yes";
        let closed: Vec<String> = case
            .answered()
            .filter(|(to, _)| *to != addr)
            .filter(|(to, other)| is_for_tls(to, other) == Some(!wants_tls))
            .map(|(to, _)| to.to_string())
            .collect();
        if closed.is_empty() {
            return None;
        }
        let (has, port) = match wants_tls {
            true => ("replicates only with TLS (tls-replication yes)", "without TLS"),
            false => ("replicates only without TLS (tls-replication no)", "for TLS"),
        };
        Some(Finding::error(
            Code::TlsMismatch,
            addr,
            format!(
                "{addr} {has}, but {} is registered with the port {port}: {addr} cannot follow it there, and the group \
                 loses a replica after a failover",
                listed(&closed)
            ),
            "set tls-replication to the same value on every server of the group, with CONFIG SET and CONFIG REWRITE. \
             With redis_tls = \"prefer\", replicas are then registered with the matching port, and so is the master \
             after a switchover",
        ))
    })
}
