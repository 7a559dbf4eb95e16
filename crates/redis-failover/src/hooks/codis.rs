//! codis: tells its dashboard about a new master, and the dashboard tells its proxies.
//!
//! The dashboard promotes the server itself: it sends `SLAVEOF NO ONE`, which changes nothing on a master, sets the
//! product's password for masters, saves the configuration of the server, and disconnects its clients. It refuses to
//! promote a server that it already has as the master, so its state is read first.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use failover_core::addr::Addr;
use failover_core::instance::Flavor;
use failover_core::node::GroupName;
use failover_core::view::GroupView;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, timeout_at};

use super::proxy::{Proxy, ProxyError, ProxyFuture, ProxyUpdate};
use super::webhook::{Connector, connector, error_chain};
use super::{MasterChange, printable};
use crate::config::{CodisConfig, GroupSet};

/// Enough for a thousand slots, a thousand groups and a hundred proxies with their statistics.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The status of a refusal with a reason.
const REFUSED: u16 = 800;

const LEDISDB_UNSUPPORTED: &str = "codis promotes with commands that LedisDB does not have: leave this group out of groups in \
                              [codis]; xcodis is for LedisDB";

/// The dashboard of a product.
pub(super) struct Codis {
    dashboard: Addr,
    /// A part of the path that the dashboard requires. It is made from the product's name, and never shown.
    xauth: String,
    groups: GroupSet,
    timeout: Duration,
    client: Client<Connector, Full<Bytes>>,
}

/// The used part of the dashboard's state.
#[derive(Deserialize)]
struct Stats {
    group: CodisGroups,
}

#[derive(Deserialize)]
struct CodisGroups {
    models: Option<Vec<CodisGroup>>,
}

#[derive(Deserialize)]
struct CodisGroup {
    id: i64,
    /// The master first.
    #[serde(default)]
    servers: Vec<CodisServer>,
    #[serde(default)]
    promoting: Promoting,
}

#[derive(Deserialize)]
struct CodisServer {
    #[serde(rename = "server")]
    addr: String,
}

#[derive(Default, Deserialize)]
struct Promoting {
    #[serde(default)]
    index: usize,
    #[serde(default)]
    state: String,
}

/// The reason of a refusal.
#[derive(Deserialize)]
struct CodisRefusal {
    #[serde(rename = "Cause")]
    cause: String,
}

/// The action that the dashboard must take.
#[derive(Debug, PartialEq, Eq)]
enum CodisPlan {
    Done,
    /// Promote this server of this group.
    Promote(i64, String),
}

impl Proxy for Codis {
    fn update<'a>(
        &'a self,
        update: &'a ProxyUpdate<'a>,
    ) -> ProxyFuture<'a, Result<(), ProxyError>> {
        Box::pin(async move {
            let Some(change) = update.call().master_change() else { return Ok(()) };
            if update.group().is_some_and(|group| group.flavor == Some(Flavor::Ledisdb)) {
                return Err(ProxyError::GiveUp(LEDISDB_UNSUPPORTED.to_owned()));
            }
            self.promote(&change, update).await.map_err(ProxyError::Retry)
        })
    }

    fn serves(&self, group: &GroupName) -> bool {
        self.groups.contains(group)
    }

    fn problems<'a>(
        &'a self,
        groups: &'a [Arc<GroupView>],
    ) -> ProxyFuture<'a, Option<Vec<String>>> {
        Box::pin(async move { Some(self.find_problems(groups).await) })
    }
}

impl Codis {
    /// `None` if it is not configured.
    ///
    /// # Errors
    /// A sentence, if no connections are possible.
    pub(super) fn new(config: &CodisConfig) -> Result<Option<Self>, String> {
        let Some(dashboard) = config.dashboard.clone().filter(|_| !config.groups.is_none()) else {
            return Ok(None);
        };
        let connector = connector(false)
            .map_err(|why| format!("the dashboard of codis cannot be reached: {why}"))?;
        let client =
            Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        Ok(Some(Self {
            dashboard,
            xauth: xauth(&config.product),
            groups: config.groups.clone(),
            timeout: config.timeout,
            client,
        }))
    }

    /// The problems of these groups, a sentence each.
    async fn find_problems(&self, groups: &[Arc<GroupView>]) -> Vec<String> {
        let stats = self.stats().await;
        let objection = |group: &Arc<GroupView>| {
            let (name, master) = (&group.name, &group.master);
            let not_followed =
                |why: &str| Some(format!("a failover of {name} would not be followed: {why}"));
            if group.flavor == Some(Flavor::Ledisdb) {
                return not_followed(LEDISDB_UNSUPPORTED);
            }
            let stats = match &stats {
                Ok(stats) => stats,
                Err(why) => return not_followed(why),
            };
            let Some(known) = stats.group_with(master) else {
                return not_followed(&self.unknown_servers_message(master, master));
            };
            // The master changed while this hook did not run, or without this program.
            if known.position(master) != Some(0) {
                return Some(format!(
                    "{master} is the master of {name}, but not of group {id} of codis: its proxies write to another server \
                     until you run codis-admin --dashboard={} --promote-server --gid={id} --addr={master}",
                    self.dashboard,
                    id = known.id
                ));
            }
            let mut candidates = group.instances.iter().filter(|instance| instance.eligible);
            let addr = &candidates.find(|instance| known.position(&instance.addr).is_none())?.addr;
            not_followed(&format!(
                "codis lacks the replica {addr}: run codis-admin --dashboard={} --group-add --gid={} --addr={addr}",
                self.dashboard, known.id
            ))
        };
        groups.iter().filter_map(objection).collect()
    }

    async fn stats(&self) -> Result<Stats, String> {
        let stats = self.request(Method::GET, "stats", "").await?;
        serde_json::from_slice(&stats).map_err(|error| {
            format!(
                "the dashboard of codis at {} sent an answer that cannot be read: {error}",
                self.dashboard
            )
        })
    }

    async fn promote(&self, change: &MasterChange, update: &ProxyUpdate<'_>) -> Result<(), String> {
        let stats = self.stats().await?;
        let (id, addr) = match self.plan(&stats, change)? {
            CodisPlan::Done => return Ok(()),
            CodisPlan::Promote(id, addr) => (id, addr),
        };
        update.check()?;
        self.request(Method::PUT, "group/promote", &format!("/{id}/{addr}")).await?;
        tracing::info!(
            group = %change.group,
            "the dashboard of codis at {} has {addr} as the master of its group {id}",
            self.dashboard
        );
        Ok(())
    }

    fn plan(&self, stats: &Stats, change: &MasterChange) -> Result<CodisPlan, String> {
        let (old, new) = (&change.old_master, &change.new_master);
        let dashboard = &self.dashboard;
        let Some(group) = stats.group_with(new) else {
            return Err(match stats.group_with(old) {
                Some(group) => format!(
                    "codis has {old} in its group {id}, and {new} in none: run codis-admin --dashboard={dashboard} \
                     --group-add --gid={id} --addr={new}",
                    id = group.id
                ),
                None => self.unknown_servers_message(old, new),
            });
        };
        if let Some(other) = stats.group_with(old).filter(|other| other.id != group.id) {
            return Err(format!(
                "codis has {old} in its group {} and {new} in its group {}, so one cannot replace the other",
                other.id, group.id
            ));
        }
        let index = group.position(new).unwrap_or_default();
        let promoting = &group.promoting;
        if promoting.state.is_empty() && index == 0 {
            return Ok(CodisPlan::Done);
        }
        if !promoting.state.is_empty() && promoting.index != index {
            // Completing it makes a replica a second master for a moment, so a person has to decide that.
            let other = group.servers.get(promoting.index).map_or("ADDR", |server| &server.addr);
            return Err(format!(
                "codis is promoting another server of its group {id}, and promotes only one at a time: remove dead proxies, \
                 and complete that with codis-admin --dashboard={dashboard} --promote-server --gid={id} --addr={}",
                printable(other),
                id = group.id
            ));
        }
        Ok(CodisPlan::Promote(group.id, group.servers[index].addr.clone()))
    }

    fn unknown_servers_message(&self, old: &Addr, new: &Addr) -> String {
        let whom =
            if old == new { format!("not {old}") } else { format!("neither {old} nor {new}") };
        format!(
            "codis (the dashboard at {}) knows {whom}: add what is missing there, with exactly this address, or leave this group out \
             of groups in [codis]",
            self.dashboard
        )
    }

    /// Sends a request to the dashboard, and returns the answer.
    async fn request(&self, method: Method, what: &str, rest: &str) -> Result<Bytes, String> {
        let dashboard = &self.dashboard;
        let uri = format!("http://{dashboard}/api/topom/{what}/{}{rest}", self.xauth);
        let request = Request::builder()
            .method(method)
            .uri(uri)
            .header(
                USER_AGENT,
                HeaderValue::from_static(concat!("redis-failover/", env!("CARGO_PKG_VERSION"))),
            )
            .body(Full::default())
            .map_err(|_| "the request to the dashboard of codis cannot be made".to_owned())?;
        let deadline = Instant::now() + self.timeout;
        let late = |_| {
            format!(
                "the dashboard of codis at {dashboard} did not answer within {} ms",
                self.timeout.as_millis()
            )
        };
        let answer = timeout_at(deadline, self.client.request(request)).await.map_err(late)?;
        let answer = answer.map_err(|error| {
            format!(
                "the dashboard of codis at {dashboard} does not answer: {}",
                error_chain(&error)
            )
        })?;
        let (head, body) = answer.into_parts();
        let body = timeout_at(deadline, Limited::new(body, ANSWER_BYTES_MAX).collect()).await;
        let body = body.map_err(late)?.map_err(|error| {
            format!("the answer of the dashboard of codis at {dashboard} ended early: {error}")
        })?;
        let body = body.to_bytes();
        if head.status == StatusCode::OK {
            return Ok(body);
        }
        let cause = match serde_json::from_slice::<CodisRefusal>(&body) {
            Ok(refusal) if head.status.as_u16() == REFUSED => {
                // The reason may repeat the request.
                printable(&refusal.cause.replace(&self.xauth, "…"))
            }
            Ok(_) | Err(_) => format!("HTTP status {}", head.status.as_u16()),
        };
        Err(format!("the dashboard of codis at {dashboard} refuses: {cause}"))
    }
}

impl Stats {
    /// The group that has a server.
    fn group_with(&self, addr: &Addr) -> Option<&CodisGroup> {
        let mut groups = self.group.models.iter().flatten();
        groups.find(|group| group.position(addr).is_some())
    }
}

impl CodisGroup {
    fn position(&self, addr: &Addr) -> Option<usize> {
        let is =
            |server: &CodisServer| server.addr.parse::<Addr>().is_ok_and(|known| known == *addr);
        self.servers.iter().position(is)
    }
}

/// The first 32 hexadecimal digits of a digest of the product's name.
fn xauth(product: &str) -> String {
    let digest = Sha256::digest(format!("Codis-XAuth-[{product}]"));
    digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use failover_core::node::GroupName;

    #[test]
    fn xauth_matches_the_token_that_the_dashboard_expects() {
        assert_eq!(xauth("codis-demo"), "95b62887719520f17e312eaa76d28f2b");
    }

    fn planned(groups: &str) -> Result<CodisPlan, String> {
        let config = CodisConfig {
            dashboard: Some("127.0.0.1:18080".parse().expect("an address")),
            product: "codis-demo".to_owned(),
            groups: GroupSet::All,
            ..CodisConfig::default()
        };
        let codis = Codis::new(&config).expect("plain HTTP").expect("it is on");
        let addr = |port: u16| format!("127.0.0.1:{port}").parse().expect("an address");
        let change = MasterChange {
            group: GroupName::new("g").expect("a name"),
            old_master: addr(7101),
            new_master: addr(7102),
            epoch: 1,
        };
        let text = format!(r#"{{"closed":false,"group":{{"models":{groups}}}}}"#);
        codis.plan(&serde_json::from_str(&text).expect("what a dashboard says"), &change)
    }

    #[test]
    fn a_finished_promotion_is_not_repeated() {
        let group = |servers: &str, promoting: &str| {
            let servers: Vec<String> = servers
                .split(' ')
                .map(|port| {
                    format!(r#"{{"server":"127.0.0.1:{port}","datacenter":"","action":{{}},"replica_group":false}}"#)
                })
                .collect();
            let servers = servers.join(",");
            planned(&format!(
                r#"[{{"id":3,"servers":[{servers}],"promoting":{promoting},"out_of_sync":false}}]"#
            ))
        };
        let promote = Ok(CodisPlan::Promote(3, "127.0.0.1:7102".to_owned()));
        assert_eq!(group("7101 7102", "{}"), promote);
        assert_eq!(group("7102 7101", "{}"), Ok(CodisPlan::Done));
        // A promotion in progress is completed, even if the servers are already in their new order.
        assert_eq!(group("7101 7102", r#"{"index":1,"state":"preparing"}"#), promote);
        assert_eq!(group("7102 7101", r#"{"state":"finished"}"#), promote);
        let why = group("7101 7102 7103", r#"{"index":2,"state":"prepared"}"#);
        assert!(
            why.is_err_and(|why| why.contains("--promote-server --gid=3 --addr=127.0.0.1:7103"))
        );
        let why = group("7101 7103", "{}").expect_err("it is not there");
        assert!(why.contains("--group-add --gid=3 --addr=127.0.0.1:7102"), "{why}");
        assert!(planned("null").is_err_and(|why| why.contains("knows neither 127.0.0.1:7101 nor")));
    }
}
