//! Whether every instance could replicate from every other instance at its registered port, and for how long.

use failover_core::addr::Addr;

use super::super::answers::Answers;
use super::super::finding::{Code, Finding, FindingSeverity};
use super::super::parameter::Parameter;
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

/// Open connections outlast a certificate, so its end may go unnoticed until a failover needs new ones.
pub(super) fn certificates(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = case.each(|addr, answers| {
        let end = answers.near_ends.of_server?;
        Some(Finding::warning(
            Code::CertificateExpires,
            addr,
            format!(
                "the certificate of {addr} is valid only until {end}: after that, no node, replica or client can open a \
                 connection to it"
            ),
            "renew the certificate, and let the server read it again with CONFIG SET tls-cert-file FILE tls-key-file FILE",
        ))
    });
    let own = case.answered().find_map(|(_, answers)| answers.near_ends.of_node);
    findings.extend(own.map(|end| {
        Finding::new(
            FindingSeverity::Warning,
            Code::CertificateExpires,
            None,
            format!(
                "the certificate in redis_cert_file is valid only until {end}: after that, the servers refuse new \
                 connections of this node"
            ),
            "renew the files on every node; they are read again without a restart",
        )
    }));
    findings
}
