//! An address that routes clients to replicas.

use failover_front::{Role, Route, Settings};

use crate::rig::{Client, Rig, Server};

async fn port_of(client: &mut Client) -> String {
    client.send("CONFIG GET port").await;
    client.expect("*2 $4 port $5").await;
    client.line().await
}

fn lead(rig: &Rig, replicas: &[&Server]) {
    let replicas = replicas.iter().map(|server| server.addr.as_str().into()).collect();
    rig.route.send_modify(|route: &mut Route| route.replicas = replicas);
}

#[tokio::test]
async fn clients_are_spread_over_the_replicas_and_leave_one_that_falls_behind() {
    let rig = Rig::start(Settings { role: Role::Replica, ..Settings::default() }).await;
    let second = Server::start().await;
    second.follow(&rig.master).await;
    lead(&rig, &[&rig.replica, &second]);
    let mut clients = [rig.client().await, rig.client().await];
    let mut ports = Vec::new();
    for client in &mut clients {
        ports.push(port_of(client).await);
    }
    assert_ne!(ports[0], ports[1]);
    assert_eq!(clients[0].ask("SET a 1").await.split(' ').next(), Some("-READONLY"));
    lead(&rig, &[&second]);
    for client in &mut clients {
        assert!(second.addr.ends_with(&port_of(client).await));
    }
}

#[tokio::test]
async fn without_a_replica_the_master_serves_reads_and_writes_are_refused() {
    let rig = Rig::start(Settings { role: Role::PreferReplica, ..Settings::default() }).await;
    let mut client = rig.client().await;
    assert!(rig.master.addr.ends_with(&port_of(&mut client).await));
    assert_eq!(client.ask("SET a 1").await.split(' ').next(), Some("-READONLY"));
    assert_eq!(client.ask("EXISTS a").await, ":0");
    client.send_bytes(b"CONFIG SET hz 7\r\nSCRIPT EXISTS none\r\n").await;
    client.expect("-READONLY *1 :0").await;
    let mut typing = rig.client().await;
    typing.send_bytes(b"CONFIG 'GET' hz\r\n").await;
    typing.expect("*2 $2 hz").await;
    lead(&rig, &[&rig.replica]);
    assert!(rig.replica.addr.ends_with(&port_of(&mut client).await));
}

#[tokio::test]
async fn the_front_knows_every_read_of_the_server() {
    let rig = Rig::start(Settings { role: Role::PreferReplica, ..Settings::default() }).await;
    let mut direct = rig.master.client().await;
    direct.send("ACL CAT read").await;
    let count: usize = direct.line().await[1..].parse().unwrap();
    assert!(count > 50);
    for _ in 0..count {
        let (_length, name) = (direct.line().await, direct.line().await);
        let reply = rig.client().await.ask(&name.replace('|', " ")).await;
        assert!(!reply.starts_with("-READONLY"), "{name}");
    }
}

#[tokio::test]
async fn a_refused_write_aborts_its_transaction() {
    let rig = Rig::start(Settings { role: Role::PreferReplica, ..Settings::default() }).await;
    let mut client = rig.client().await;
    for (request, reply) in [
        ("MULTI", "+OK"),
        ("SET a 1", "-READONLY"),
        ("GET a", "+QUEUED"),
        ("EXEC", "-EXECABORT"),
        ("EXISTS a", ":0"),
    ] {
        assert_eq!(client.ask(request).await.split(' ').next(), Some(reply));
    }
}

#[tokio::test]
async fn an_untraceable_connection_ends_instead_of_a_refusal() {
    let rig = Rig::start(Settings { role: Role::PreferReplica, ..Settings::default() }).await;
    for refused in ["SET a 1\r\n", "REPLICAOF 127.0.0.1 1\r\n"] {
        let mut client = rig.client().await;
        client.send_bytes(b"SELECT 0\r\nEXISTS a\r\n").await;
        client.expect("+OK :0").await;
        client.send_bytes(refused.as_bytes()).await;
        assert_eq!(client.line().await, "", "{refused}");

        // The reply to `EXISTS` would be taken for that to the refused request.
        let mut client = rig.client().await;
        client.send_bytes(format!("SELECT 0\r\n{refused}EXISTS a\r\n").as_bytes()).await;
        assert_eq!(client.line().await, "", "{refused}");
    }
    assert_eq!(rig.master.ask("INCR a").await, ":1");
}
