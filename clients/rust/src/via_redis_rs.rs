use redis::aio::MultiplexedConnection;
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{AsyncCommands as _, Client, RedisResult};

use crate::{Outcome, attempt};

/// Makes connections to the master.
enum Master {
    Sentinel(SentinelClient),
    Front(Client),
}

impl Master {
    async fn connect(&mut self) -> RedisResult<MultiplexedConnection> {
        match self {
            Self::Sentinel(client) => client.get_async_connection().await,
            Self::Front(client) => client.get_multiplexed_async_connection().await,
        }
    }
}

/// When a connection breaks, the application opens a new one. Connections time out after 500 ms by default.
pub async fn run(addresses: &[&str], group: Option<&str>) -> Outcome {
    let urls: Vec<String> = addresses.iter().map(|address| format!("redis://{address}")).collect();
    let mut master = match group {
        None => {
            println!("replica -");
            Master::Front(Client::open(urls[0].as_str())?)
        }
        Some(group) => {
            let client = |kind| SentinelClient::build(urls.clone(), group.to_owned(), None, kind);
            let mut replica = client(SentinelServerType::Replica)?.get_async_connection().await?;
            println!("replica {}", replica.get::<_, String>("role").await?);
            Master::Sentinel(client(SentinelServerType::Master)?)
        }
    };
    let mut open: Option<MultiplexedConnection> = None;
    attempt(async |number| {
        let mut connection = match open.take() {
            Some(connection) => connection,
            None => master.connect().await?,
        };
        let _: u32 = connection.sadd("redis-rs", number).await?;
        open = Some(connection);
        Ok(())
    })
    .await;
    Ok(())
}
