//! ZooKeeper: sessions, ephemeral nodes, and writes that check the candidate's node.
//!
//! A server answers pings by itself, even if it has lost the other servers and does not know it yet. So only a
//! committed *write* proves to a leader that its session still exists. The lease is half of the session's time, because
//! the server that expires sessions may have heard of this client up to half a tick later than the server that it is
//! connected to.

mod base;
mod relay;
mod resume;
mod watch;

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use secrecy::ExposeSecret as _;
use zookeeper_client::{
    Acl, Acls, AuthId, Client, CreateMode, Error, MultiWriteError, MultiWriteResult, Permission,
};

use self::relay::TlsRelay;
pub(super) use self::resume::LastSession;
pub(super) use self::watch::ZkWatch;
use super::layout::{self, CandidateInfo, NodeInfo};
use super::store::{Candidacy, Expect, NotWritten, Op};
use super::{OwnNode, ZkPlace};
use crate::mutex::lock;

/// How often this node tries to replace an entry with its own name.
const REGISTER_ATTEMPTS_MAX: usize = 5;
/// The description that the original gives its candidates.
const DESC: &str = "RunTask";
/// The beginning of the names of candidates, as in the original.
const LOCK: &str = "candidates/lock-";

/// A session.
#[derive(Debug)]
pub(super) struct ZkSession {
    client: Client,
    base: String,
    /// The access rights of new nodes.
    acls: Vec<Acl>,
    has_login: bool,
    timeout: Duration,
    /// The nodes that end with the session.
    own: Mutex<Vec<String>>,
    candidacy: Mutex<Option<Candidacy>>,
    last_session: LastSession,
    /// The relay for its encrypted connections.
    _relay: Option<TlsRelay>,
}

impl ZkSession {
    pub(super) async fn open(place: &ZkPlace) -> Result<(Self, ZkWatch), String> {
        let mut connector = Client::connector().with_session_timeout(place.session_timeout);
        let mut acls = vec![Acl::new(Permission::ALL, AuthId::anyone())];
        if let Some((user, password)) = &place.login {
            let auth = format!("{user}:{}", password.expose_secret());
            connector = connector.with_auth("digest", auth.as_bytes());
            // Programs that read the list of masters can still do so.
            acls = vec![
                Acl::new(Permission::ALL, AuthId::authed()),
                Acl::new(Permission::READ, AuthId::anyone()),
            ];
        }
        let servers = place.servers.join(",");
        let no_session = |error| format!("ZooKeeper at {servers} did not open a session: {error}");
        let last_session = place.last_session.clone();
        let ((client, candidacy), relay) = match &place.tls {
            None => {
                let usable = place.servers.iter().map(|server| place.names.usable(server));
                let usable = join_all(usable).await.concat().join(",");
                let connected = last_session.connect(connector, &usable).await;
                // The library reports this as a timeout.
                if connected.is_err() && !place.servers.iter().any(|it| place.names.knows(it)) {
                    return Err(format!(
                        "cannot find ZooKeeper at {servers}: no name resolves; check zk_addr and the name server"
                    ));
                }
                (connected.map_err(no_session)?, None)
            }
            Some(tls) => {
                let relay = TlsRelay::open(&place.servers, &place.names, tls).await?;
                // A certificate that was refused will be refused again. Further attempts would only hide the
                // reason.
                let connected =
                    last_session.connect(connector.with_fail_eagerly(), relay.addrs()).await;
                let connected = connected
                    .map_err(|error| relay.problem().unwrap_or_else(|| no_session(error)))?;
                (connected, Some(relay))
            }
        };
        let session = Self {
            timeout: client.session_timeout(),
            client: client.clone(),
            base: place.base.clone(),
            acls,
            has_login: place.login.is_some(),
            own: Mutex::default(),
            candidacy: Mutex::new(candidacy),
            last_session,
            _relay: relay,
        };
        let watch = ZkWatch::new(client, place.base.clone());
        Ok((session, watch))
    }

    pub(super) async fn announce(&self, who: &OwnNode) -> Result<Candidacy, String> {
        self.prepare().await?;
        self.warn_if_open().await;
        let node = to_json(&NodeInfo::of(who));
        self.register_node(&layout::node(&who.node), &node).await?;
        // If the candidate was deleted meanwhile, the node notices that when it has read all values.
        let resumed = lock(&self.candidacy).clone();
        let candidacy = match resumed {
            Some(candidacy) => candidacy,
            None => self.create_candidate(who).await?,
        };
        self.own().push(candidacy.path.clone());
        *lock(&self.candidacy) = Some(candidacy.clone());
        Ok(candidacy)
    }

    async fn create_candidate(&self, who: &OwnNode) -> Result<Candidacy, String> {
        let info = CandidateInfo {
            addr: who.public_addr(),
            desc: DESC.to_owned(),
            pid: std::process::id(),
            node: Some(who.node.clone()),
            run: Some(who.run),
        };
        let options = CreateMode::EphemeralSequential.with_acls(Acls::new(&self.acls));
        let (stat, sequence) =
            self.client.create(&self.full_path(LOCK), &to_json(&info), &options).await.map_err(
                |error| self.error_message("did not register this node as a candidate", &error),
            )?;
        Ok(Candidacy { path: format!("{LOCK}{sequence}"), created: number(stat.czxid) })
    }

    /// Creates the nodes that must exist before any write.
    pub(super) async fn prepare(&self) -> Result<(), String> {
        self.create_layout()
            .await
            .map_err(|error| self.error_message("cannot be initialized", &error))
    }

    /// What was created without a login stays open. It is not closed here, which would lock out nodes that have no login yet.
    async fn warn_if_open(&self) {
        let is_open =
            |acl: &Acl| acl.scheme() == "world" && acl.permission().has(Permission::WRITE);
        if self.has_login
            && let Ok((acls, _)) = self.client.get_acl(&self.full_path(layout::MASTERS)).await
            && acls.iter().any(is_open)
        {
            tracing::warn!(
                "{} in ZooKeeper was created without zk_user, so everyone can still change it: see \"Adding a login to \
                 ZooKeeper\" in docs/security.md",
                self.base
            );
        }
    }

    async fn create_layout(&self) -> Result<(), Error> {
        base::create(&self.client, &self.base, &self.acls).await?;
        let options = CreateMode::Persistent.with_acls(Acls::new(&self.acls));
        let values = [
            (layout::LEADER, &b"{}"[..]),
            (layout::MASTERS, b"[]"),
            (layout::LEASE, b""),
            (layout::GROUPS, b""),
            (layout::MEMBERS, b""),
            (layout::NODES, b""),
            (layout::CANDIDATES, b""),
        ];
        for (path, value) in values {
            match self.client.create(&self.full_path(path), value, &options).await {
                Ok(_) | Err(Error::NodeExists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes the entry of this node. Replaces one that is left from an earlier run whose session has not expired yet.
    async fn register_node(&self, path: &str, value: &[u8]) -> Result<(), String> {
        let options = CreateMode::Ephemeral.with_acls(Acls::new(&self.acls));
        let at = self.full_path(path);
        for _ in 0..REGISTER_ATTEMPTS_MAX {
            match self.client.create(&at, value, &options).await {
                Ok(_) => {
                    self.own().push(path.to_owned());
                    return Ok(());
                }
                Err(Error::NodeExists) => match self.client.delete(&at, None).await {
                    Ok(()) | Err(Error::NoNode) => {}
                    Err(error) => {
                        return Err(self
                            .error_message("did not delete an older entry of this node", &error));
                    }
                },
                Err(error) => {
                    return Err(self.error_message("did not store the entry of this node", &error));
                }
            }
        }
        Err(format!("another node keeps taking the name in {at}: give each node its own node_addr"))
    }

    pub(super) fn lease(&self) -> Duration {
        self.timeout / 2
    }

    pub(super) fn renewal_interval(&self) -> Duration {
        self.timeout / 8
    }

    pub(super) async fn renew(&self, leads: Option<&Candidacy>) -> Result<(), NotWritten> {
        match leads {
            Some(fence) => {
                let value = fence.created.to_string().into_bytes();
                let path = layout::LEASE.to_owned();
                let op = Op::Put { path, value, expect: Expect::Anything };
                self.write(Some(fence), &[op]).await.map(|_| ())
            }
            None => self.client.sync(&self.base).await.map_err(|error| not_written(&error)),
        }
    }

    pub(super) async fn write(
        &self,
        fence: Option<&Candidacy>,
        ops: &[Op],
    ) -> Result<u64, NotWritten> {
        let mut writer = self.client.new_multi_writer();
        let built = (|| {
            if let Some(fence) = fence {
                // The value is never changed, so this only checks that the node exists.
                writer.add_check_version(&self.full_path(&fence.path), 0)?;
            }
            for op in ops {
                match op {
                    Op::Put { path, value, expect } => {
                        let at = self.full_path(path);
                        match expect {
                            Expect::Absent => {
                                let acls = self.acls_of(path);
                                let options = CreateMode::Persistent.with_acls(acls);
                                writer.add_create(&at, value, &options)?;
                            }
                            Expect::Version(version) => {
                                let version = i32::try_from(*version).unwrap_or(i32::MAX);
                                writer.add_set_data(&at, value, Some(version))?;
                            }
                            Expect::Anything => writer.add_set_data(&at, value, None)?,
                        }
                    }
                    Op::Delete { path } => writer.add_delete(&self.full_path(path), None)?,
                    Op::DeleteTree { path, below } => {
                        for path in below.iter().chain([path]) {
                            writer.add_delete(&self.full_path(path), None)?;
                        }
                    }
                }
            }
            Ok::<(), Error>(())
        })();
        built.map_err(|error| NotWritten::Refused(error.to_string()))?;
        match writer.commit().await {
            Ok(results) => Ok(results.iter().filter_map(zxid).max().unwrap_or_default()),
            Err(MultiWriteError::RequestFailed { source }) => Err(not_written(&source)),
            Err(MultiWriteError::OperationFailed { index, source }) => {
                let is_gone = matches!(source, Error::NoNode | Error::BadVersion);
                let is_other = matches!(source, Error::NodeExists | Error::NotEmpty);
                Err(if is_gone && fence.is_some() && index == 0 {
                    NotWritten::Fenced
                } else if is_gone || is_other {
                    NotWritten::Conflict
                } else {
                    not_written(&source)
                })
            }
        }
    }

    pub(super) async fn leader_now(&self) -> Result<Option<u64>, String> {
        let broken = |error: Error| self.error_message("cannot be read to find the leader", &error);
        // The server may be behind the others until it has synchronised.
        self.client.sync(&self.base).await.map_err(broken)?;
        let candidates = self.full_path(layout::CANDIDATES);
        let mut names = self.client.list_children(&candidates).await.map_err(broken)?;
        names.sort_by_key(|name| sequence(name));
        let Some(first) = names.first() else { return Ok(None) };
        let stat =
            self.client.check_stat(&format!("{candidates}/{first}")).await.map_err(broken)?;
        Ok(stat.map(|stat| number(stat.czxid)))
    }

    pub(super) async fn close(&self) {
        let own: Vec<String> = self.own().drain(..).rev().collect();
        for path in own {
            if self.delete_if_own(&self.full_path(&path)).await == Err(Error::SessionExpired) {
                if let Some(candidacy) = lock(&self.candidacy).take() {
                    self.last_session.keep(&self.client, candidacy);
                }
                return;
            }
        }
    }

    /// Another process with the name of this node may have replaced its entry.
    async fn delete_if_own(&self, path: &str) -> Result<(), Error> {
        match self.client.check_stat(path).await? {
            Some(stat) if stat.ephemeral_owner == self.client.session_id().0 => {
                self.client.delete(path, None).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Only nodes may read the secret. With it, everyone could join the cluster.
    fn acls_of(&self, path: &str) -> Acls<'_> {
        if path == layout::SECRET && self.has_login {
            return Acls::creator_all();
        }
        Acls::new(&self.acls)
    }

    fn full_path(&self, path: &str) -> String {
        format!("{}/{path}", self.base)
    }

    fn own(&self) -> std::sync::MutexGuard<'_, Vec<String>> {
        lock(&self.own)
    }

    fn error_message(&self, what: &str, error: &Error) -> String {
        let advice = match (error, self.has_login) {
            (Error::NoAuth, false) => "; set zk_user and its password, or choose another zk_path",
            (Error::NoAuth, true) => {
                "; check the password of zk_user, and that this user has all rights on zk_path"
            }
            _ => "",
        };
        format!("{} in ZooKeeper {what}: {error}{advice}", self.base)
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "another crate's open enum")]
fn not_written(error: &Error) -> NotWritten {
    match error {
        Error::NoAuth
        | Error::InvalidAcl
        | Error::NotReadOnly
        | Error::QuotaExceeded
        | Error::Throttled
        | Error::BadArguments(_) => NotWritten::Refused(format!("ZooKeeper refuses it: {error}")),
        Error::SessionExpired | Error::ClientClosed => NotWritten::Fenced,
        other => NotWritten::Unknown(other.to_string()),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "another crate's open enum")]
fn zxid(result: &MultiWriteResult) -> Option<u64> {
    match result {
        MultiWriteResult::SetData { stat } => Some(number(stat.mzxid)),
        MultiWriteResult::Create { stat, .. } if !stat.is_invalid() => Some(number(stat.czxid)),
        // A deletion, a check, or a result without a number.
        _ => None,
    }
}

/// The number at the end of a candidate's name. It defines the order.
fn sequence(name: &str) -> u64 {
    let digits = name.rfind(|c: char| !c.is_ascii_digit()).map_or(0, |at| at + 1);
    name.get(digits..).and_then(|digits| digits.parse().ok()).unwrap_or(u64::MAX)
}

/// The numbers of ZooKeeper are signed, but never negative.
fn number(zxid: i64) -> u64 {
    u64::try_from(zxid).unwrap_or_default()
}

fn to_json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_ordered_by_their_number() {
        assert_eq!(sequence("lock-0000000012"), 12);
        assert_eq!(sequence("_c_0123-lock-0000000003"), 3);
        assert_eq!(sequence("x"), u64::MAX);
    }
}
