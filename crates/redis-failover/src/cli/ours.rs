//! Groups as nodes show them, for commands that change who acts on them.

use failover_core::addr::Addr;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::answers::OneGroup;
use super::node_answer::NodeAnswer;
use super::nodes::{CHANGE_TIMEOUT, Nodes, segment};
use super::{Exit, Failure};

/// A group as a node reports it. Other fields are ignored.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct OurGroup {
    pub(super) name: String,
    pub(super) master: Addr,
    pub(super) status: String,
    pub(super) instances: Vec<OurInstance>,
}

/// One server of a group.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct OurInstance {
    pub(super) addr: Addr,
    role: String,
    state: String,
    how: String,
}

impl OurGroup {
    /// One group as a node shows it.
    pub(super) async fn answer(nodes: &Nodes, name: &str) -> Result<NodeAnswer, Failure> {
        nodes.get(&format!("/v1/groups/{}", segment(name))).await
    }

    pub(super) async fn get(nodes: &Nodes, name: &str) -> Result<Self, Failure> {
        Self::answer(nodes, name).await?.read().map(|OneGroup { group }| group)
    }

    /// Pauses the group on the nodes while another program manages it.
    pub(super) async fn pause_for_others(&self, nodes: &Nodes, why: &str) -> Result<(), Failure> {
        self.change(nodes, "pause", &json!({ "reason": why, "others_act": true })).await
    }

    /// Resumes the group on the nodes.
    pub(super) async fn resume(&self, nodes: &Nodes) -> Result<(), Failure> {
        self.change(nodes, "resume", &json!({})).await
    }

    async fn change(
        &self,
        nodes: &Nodes,
        what: &str,
        body: &serde_json::Value,
    ) -> Result<(), Failure> {
        let path = format!("/v1/groups/{}/{what}", segment(&self.name));
        nodes.ask(&Method::POST, &path, Some(body), CHANGE_TIMEOUT).await.map(|_| ())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.status == "paused"
    }

    /// Whether an address is one of its servers.
    pub(super) fn has_instance(&self, addr: &Addr) -> bool {
        self.instances.iter().any(|instance| instance.addr == *addr)
    }

    /// A sentence for each server that refuses the login.
    pub(super) fn refused_logins(&self) -> impl Iterator<Item = String> {
        self.instances.iter().filter(|instance| instance.how == "auth").map(|OurInstance { addr, .. }| {
            format!("{addr} refuses the login of the node: set redis_password_file (and redis_user) on all nodes")
        })
    }

    /// Why the nodes could not act on the group now, a sentence each.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::from_iter(self.refused_logins());
        let is_up = |instance: &&OurInstance| instance.state == "up";
        let master = self.instances.iter().find(|instance| instance.addr == self.master);
        if problems.is_empty() && master.filter(is_up).is_none_or(|one| one.role != "master") {
            problems.push(format!("the node does not see {} as a master that is up", self.master));
        }
        let mut replicas = self.instances.iter().filter(|instance| instance.addr != self.master);
        if problems.is_empty() && !replicas.any(|instance| is_up(&instance)) {
            problems.push("the node sees no replica that is up".to_owned());
        }
        problems
    }
}

/// A refusal: nothing was changed, or everything is as it was.
pub(super) fn refused(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Refused, message)
}
