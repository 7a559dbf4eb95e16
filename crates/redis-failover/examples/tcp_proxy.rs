//! A proxy that always forwards to the current master. Clients use one fixed address, and keep
//! their connection when another server takes over.
//!
//! ```sh
//! cargo run -p redis-failover --example tcp_proxy -- 127.0.0.1:7000 127.0.0.1:6379
//! ```
//!
//! This proxy decides alone. Several proxies can agree by using `broker: BrokerKind::Raft`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::time::Duration;

use redis_failover::Guard;
use redis_failover::config::{Config, FrontConfig};
use redis_failover::policy::Policy;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

/// The maximum number of concurrent connections. Further ones wait in the system's queue.
const CONNECTIONS_MAX: usize = 1024;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(listen), Some(master)) = (args.next(), args.next()) else {
        return Err("what is needed: the address to listen on, and a master".into());
    };
    let mut interrupt = signal(SignalKind::interrupt())?;
    let listener = TcpListener::bind(&listen).await?;
    let config = Config {
        addr: None,
        masters: vec![master.parse()?],
        policy: Policy { check_interval: Duration::from_millis(100), ..Policy::default() },
        ..Config::default()
    };
    let guard = Guard::builder(config).start().await?;
    // The group is named by the address that it was registered with, and keeps that name after a
    // failover.
    let front = guard.front(&FrontConfig::new(listen.parse()?, &master));
    let mut connections = JoinSet::new();
    println!("listening on {}, leading to the master of {master}", listener.local_addr()?);

    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let (client, _) = accepted?;
                client.set_nodelay(true)?;
                connections.spawn(front.carry(client));
            }
            Some(_) = connections.join_next() => {}
            _ = interrupt.recv() => break,
        }
    }
    guard.stop().await;
    Ok(())
}
