//! The fields of node answers that commands show. Later versions may add fields.

use failover_core::time::Time;
use serde::{Deserialize, Deserializer};

use super::Failure;
use super::nodes::Nodes;
use super::output::Tone;
use super::table::Text;
use crate::http_addr::HttpAddr;

/// The metadata in every answer to a read request.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct ReadMetadata<T> {
    /// The node that answers.
    pub(super) node: String,
    /// The leader.
    pub(super) leader: Option<String>,
    /// The current time on the answering node.
    #[serde(deserialize_with = "moment")]
    pub(super) as_of: Time,
    /// How old the answer may be.
    pub(super) stale_ms: Option<u64>,
    #[serde(flatten)]
    pub(super) content: T,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct ShownGroups {
    pub(super) groups: Vec<ShownGroup>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct OneGroup<G = ShownGroup> {
    pub(super) group: G,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct ShownGroup {
    pub(super) name: String,
    pub(super) flavor: Option<String>,
    pub(super) master: String,
    pub(super) status: String,
    pub(super) status_reason: Option<String>,
    pub(super) diagnosis: ShownDiagnosis,
    pub(super) quorum: usize,
    pub(super) successor: Option<String>,
    pub(super) instances: Vec<ShownInstance>,
}

impl ShownGroup {
    /// What the node shows of the recorded master.
    pub(super) fn master_instance(&self) -> Option<&ShownInstance> {
        self.instances.iter().find(|instance| instance.addr == self.master)
    }
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct ShownDiagnosis {
    pub(super) name: String,
    pub(super) reason: String,
    #[serde(deserialize_with = "moment")]
    pub(super) since_at: Time,
    pub(super) not_acting_because: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct ShownInstance {
    pub(super) addr: String,
    pub(super) role: String,
    pub(super) state: String,
    pub(super) how: String,
    #[serde(deserialize_with = "moment")]
    pub(super) since_at: Time,
    pub(super) lag_bytes: Option<u64>,
    pub(super) rule: Option<String>,
    pub(super) location: Option<String>,
    pub(super) eligible: bool,
    pub(super) not_eligible_because: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct ShownCluster {
    pub(super) members: Vec<ShownMember>,
    pub(super) problem: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct ShownMember {
    pub(super) id: String,
    pub(super) http: Option<HttpAddr>,
    pub(super) role: String,
    pub(super) last_contact_ms: Option<u64>,
    pub(super) reachable: bool,
    pub(super) problem: Option<String>,
}

impl ShownCluster {
    /// The members that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = &ShownMember> {
        self.members.iter().filter(|member| member.role != "learner")
    }

    /// Reads the list of nodes and switches to the leader, because only the leader knows why no action is taken.
    pub(super) async fn find_leader(nodes: &Nodes) -> Result<ReadMetadata<Self>, Failure> {
        let cluster: ReadMetadata<Self> = nodes.get("/v1/cluster").await?.read()?;
        if cluster.leader.as_ref() != Some(&cluster.node)
            && let Some(http) = cluster.content.leader_http()
            && nodes.switch_to(http).await
        {
            // Each node has its own view of the others.
            return nodes.get("/v1/cluster").await?.read();
        }
        Ok(cluster)
    }

    /// A line about the problem of the node that answers, if it has one.
    pub(super) fn describe_problem(&self) -> Option<Text> {
        self.problem.as_ref().map(|problem| Text::new(format!("Problem: {problem}"), Tone::Bad))
    }

    /// The HTTP address of the leader, if known.
    fn leader_http(&self) -> Option<&HttpAddr> {
        self.members.iter().find(|member| member.role == "leader")?.http.as_ref()
    }
}

/// Parses a timestamp in the format of the API.
pub(super) fn moment<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Time, D::Error> {
    let text = String::deserialize(deserializer)?;
    Time::parse(&text).ok_or_else(|| serde::de::Error::custom("it is not a valid time"))
}
