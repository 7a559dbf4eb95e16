//! The `SENTINEL` commands that read groups. They use only what this node shows, and never wait for another node.

use bytes::{Bytes, BytesMut};
use failover_core::group::Diagnosis;
use failover_core::view::{GroupView, InstanceView, State};

use super::SentinelState;
use super::maps::{self, SharedFields};
use super::reply::{ClientReply, Proto, put_array_head};
use super::request::text;
use crate::routed_group::RoutedGroup;

pub(super) fn role(context: &SentinelState) -> ClientReply {
    let names = context.groups().into_iter().map(|group| group.name.to_string());
    ClientReply::Array(vec![ClientReply::text("sentinel"), ClientReply::texts(names)])
}

pub(super) fn master(context: &SentinelState, proto: Proto, name: &str) -> ClientReply {
    let Some(group) = context.group(name) else { return no_such_master() };
    if maps::may_be_replaced(&group) {
        return ClientReply::error(
            "ERR This node has no quorum and has missed a change of master: ask another node",
        );
    }
    let mut out = BytesMut::new();
    let policies = context.policies.load();
    maps::master(shared_fields(context, proto), &group, &policies.in_force(&group), &mut out);
    ClientReply::Encoded(out.freeze())
}

pub(super) fn replicas(context: &SentinelState, proto: Proto, name: &str) -> ClientReply {
    let Some(group) = context.group(name) else { return no_such_master() };
    let policies = context.policies.load();
    let policy = policies.in_force(&group);
    let hidden = context.published.unannounced();
    let routed = RoutedGroup::from(&*group);
    let is_listed = |replica: &&InstanceView| {
        !hidden.contains(&replica.addr) && !has_other_data(&group, &routed, replica)
    };
    let replicas: Vec<&InstanceView> = replicas_of(&group).filter(is_listed).collect();
    let mut out = BytesMut::new();
    put_array_head(&mut out, replicas.len());
    for replica in replicas {
        maps::replica(shared_fields(context, proto), replica, &policy, &mut out);
    }
    ClientReply::Encoded(out.freeze())
}

/// Whether an instance is a second master, or the replica of a server outside the group. Clients read from every listed one
/// that is up, and such a server may be left alone for days.
fn has_other_data(group: &GroupView, routed: &RoutedGroup, instance: &InstanceView) -> bool {
    instance.state == State::Up
        && match instance.role {
            "master" => group.diagnosis.name == Diagnosis::TwoMasters.name(),
            "replica" => routed.follows_stranger(&instance.addr.to_string()),
            _ => false,
        }
}

pub(super) fn sentinels(context: &SentinelState, proto: Proto, name: &str) -> ClientReply {
    let Some(group) = context.group(name) else { return no_such_master() };
    let policies = context.policies.load();
    let policy = policies.in_force(&group);
    let nodes = context.cluster.neighbours();
    let mut out = BytesMut::new();
    put_array_head(&mut out, nodes.len());
    for node in &nodes {
        maps::sentinel(shared_fields(context, proto), node, &policy, &mut out);
    }
    ClientReply::Encoded(out.freeze())
}

/// An unknown name is not an error, but a null array. Clients then ask the next Sentinel.
pub(super) fn address(context: &SentinelState, name: &str) -> ClientReply {
    let group = context.group(name).filter(|group| !maps::may_be_replaced(group));
    group.map_or(ClientReply::NullArray, |group| {
        ClientReply::texts([group.master.host().to_owned(), group.master.port().to_string()])
    })
}

/// `IS-MASTER-DOWN-BY-ADDR ip port epoch runid`, with which Sentinels also ask for a vote. They never get one: a Sentinel
/// beside this program must not start a second failover.
pub(super) fn is_down(context: &SentinelState, args: &[Bytes]) -> ClientReply {
    let number = |arg: &Bytes| text(arg).parse::<i64>().ok();
    let (Some(port), Some(_)) = (number(&args[1]), number(&args[2])) else {
        return ClientReply::error("ERR value is not an integer or out of range");
    };
    let host = text(&args[0]);
    let is_down = context.groups().iter().any(|group| {
        let is_meant = group.master.host() == host && i64::from(group.master.port()) == port;
        is_meant && group.instances.first().is_some_and(|master| master.state == State::Down)
    });
    ClientReply::Array(vec![
        ClientReply::Integer(i64::from(is_down)),
        ClientReply::text("*"),
        ClientReply::Integer(0),
    ])
}

/// Whether a failover would be possible now: enough nodes for the quorum, and a leader.
pub(super) fn check_quorum(context: &SentinelState, name: &str) -> ClientReply {
    let Some(group) = context.group(name) else { return no_such_master() };
    let cluster = context.cluster.view();
    let all = cluster.voters().count().max(1);
    let usable = cluster.voters().filter(|member| member.reachable).count().max(1);
    let needed = match cluster.broker {
        // The leader is elected in the store, so that one node is enough.
        "zk" | "etcd" => 1,
        _ => all / 2 + 1,
    };
    let mut missing = Vec::new();
    if usable < group.quorum {
        missing
            .push("Not enough available Sentinels to reach the specified quorum for this master");
    }
    if usable < needed || context.published.leader().is_none() {
        missing
            .push("Not enough available Sentinels to reach the majority and authorize a failover");
    }
    match missing.is_empty() {
        true => ClientReply::Simple(format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        )),
        false => ClientReply::error(format!(
            "NOQUORUM {usable} usable Sentinels. {}",
            missing.join(". ")
        )),
    }
}

/// `INFO-CACHE name …`: the fields of the last `INFO` that this program keeps. Unknown names are left out.
pub(super) fn info_cache(context: &SentinelState, args: &[Bytes]) -> ClientReply {
    let mut reply = Vec::new();
    for group in args.iter().filter_map(|name| context.group(&text(name))) {
        reply.push(ClientReply::text(group.name.as_str()));
        reply.push(ClientReply::Array(group.instances.iter().map(cached_info).collect()));
    }
    ClientReply::Array(reply)
}

fn cached_info(instance: &InstanceView) -> ClientReply {
    let age_ms = instance.views.first().map_or(0, |view| view.age_ms);
    let age = ClientReply::Integer(i64::try_from(age_ms).unwrap_or(i64::MAX));
    let (Some(version), false) = (&instance.version, instance.role == "unknown") else {
        return ClientReply::Array(vec![age, ClientReply::Null]);
    };
    let mut info = format!("# Server\r\nredis_version:{version}\r\n");
    if let Some(run_id) = &instance.run_id {
        info.push_str(&format!("run_id:{run_id}\r\n"));
    }
    let role = if instance.role == "master" { "master" } else { "slave" };
    info.push_str(&format!("\r\n# Replication\r\nrole:{role}\r\n"));
    let offset = instance.offset.unwrap_or_default();
    if let Some(master) = &instance.follows {
        info.push_str(&format!(
            "master_host:{}\r\nmaster_port:{}\r\nmaster_link_status:{}\r\nslave_repl_offset:{offset}\r\n\
             slave_priority:{}\r\n",
            master.host(),
            master.port(),
            instance.link.unwrap_or("down"),
            instance.priority.unwrap_or(100)
        ));
    }
    if let Some(id) = &instance.replication_id {
        info.push_str(&format!("master_replid:{id}\r\n"));
    }
    info.push_str(&format!("master_repl_offset:{offset}\r\n"));
    ClientReply::Array(vec![age, ClientReply::text(info)])
}

pub(super) fn replicas_of(group: &GroupView) -> impl Iterator<Item = &InstanceView> {
    group.instances.iter().filter(|instance| instance.addr != group.master)
}

pub(super) fn no_such_master() -> ClientReply {
    ClientReply::error("ERR No such master with that name")
}

fn shared_fields(context: &SentinelState, proto: Proto) -> SharedFields {
    SharedFields { proto, now: context.now(), others: context.cluster.neighbours().len() }
}
