//! The doctor: finds problems that would make a failover fail or lose data, and says how to solve them.
//!
//! `ask` opens a connection of its own to every instance, and `answers` has the replies. `rules` are pure functions
//! that make findings from them, from the published state and the settings. `finding` is the format of a finding.
//! Nothing here changes a server or informs the loop. `rounds` examines all groups from time to time.

mod answers;
mod ask;
mod finding;
mod parameter;
mod rounds;
mod rules;
mod users;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use failover_core::addr::Addr;
use failover_core::flavor::Flavor;
use failover_core::fleet::Policies;
use failover_core::policy::Policy;
use failover_core::view::GroupView;
use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::clock::Clock;
use crate::cluster::ClusterView;
use crate::redis::{Interview, Logins};
use crate::resolve::Resolver;
pub(crate) use finding::Finding;
pub(crate) use rounds::Rounds;

/// Maximum number of groups that are examined at the same time. Each needs one connection for each instance.
const GROUPS_AT_ONCE_MAX: usize = 4;
/// Maximum number of addresses that are checked before they are registered, and the time limit for that.
const PORT_CHECK_ADDRS_MAX: usize = 32;
const PORT_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time that a group waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Examines groups.
#[derive(Clone, Debug)]
pub(crate) struct Examiner {
    clock: Clock,
    resolver: Resolver,
    logins: Logins,
    policies: Arc<ArcSwap<Policies>>,
    turns: Arc<Semaphore>,
}

impl Examiner {
    pub(crate) fn new(
        clock: Clock,
        resolver: Resolver,
        logins: Logins,
        policies: Arc<ArcSwap<Policies>>,
    ) -> Self {
        let turns = Arc::new(Semaphore::new(GROUPS_AT_ONCE_MAX));
        Self { clock, resolver, logins, policies, turns }
    }

    /// Why one of these addresses cannot be the master of a group, because its kind of server is not supported at its
    /// port. An address that does not answer in time is accepted.
    pub(crate) async fn why_unsupported(
        &self,
        addrs: impl Iterator<Item = &Addr>,
    ) -> Option<String> {
        let is_doubtful = |addr: &&Addr| {
            Flavor::ALL.into_iter().any(|flavor| flavor.unfit_port(addr.port()).is_some())
        };
        let login = &self.logins.default_login();
        let asked = addrs.filter(is_doubtful).take(PORT_CHECK_ADDRS_MAX).map(|addr| async move {
            let interview = Interview::begin(addr, login, &self.resolver, self.clock);
            let interview = timeout(PORT_CHECK_TIMEOUT, interview).await.ok()?.ok()?;
            let why = interview.server()?.flavor.unfit_port(addr.port())?;
            Some(format!("{addr} {why}"))
        });
        join_all(asked).await.into_iter().flatten().next()
    }

    /// The findings for a group, the most severe first; `None` if too many other groups are being examined.
    pub(crate) async fn examine(
        &self,
        group: &GroupView,
        cluster: &ClusterView,
    ) -> Option<Vec<Finding>> {
        self.run_rules(group, cluster, true).await
    }

    /// The present rules of a group.
    pub(crate) fn policy_of(&self, group: &GroupView) -> Policy {
        self.policies.load().in_force(group).into_owned()
    }

    async fn run_rules(
        &self,
        group: &GroupView,
        cluster: &ClusterView,
        on_request: bool,
    ) -> Option<Vec<Finding>> {
        let _turn = timeout(TURN_TIMEOUT, self.turns.acquire()).await.ok()?.ok()?;
        let addrs = group.instances.iter().map(|instance| instance.addr.clone()).collect();
        let asker = ask::Asker {
            login: &self.logins.of(&group.name),
            resolver: &self.resolver,
            clock: self.clock,
            on_request,
        };
        let examined = asker.ask(addrs, &group.master).await;
        let policy = &self.policy_of(group);
        let mut findings = rules::all(&rules::Case { group, policy, cluster, examined: &examined });
        finding::sort(&mut findings);
        Some(findings)
    }
}
