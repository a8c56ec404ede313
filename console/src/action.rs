//! The changes that consoles can make.

use serde::{Deserialize, Serialize};
use wardkeep_proto::v1::{self, jobs_client::JobsClient};

use crate::operator::{
    exit::Failure,
    session::{Session, actor},
};

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    StartWard,
    StopWard,
    RestartWard,
    RestartNode,
    DrainNode,
    UndrainNode,
    StartGroup,
    RetryJob,
}

impl Action {
    /// Its verb, its noun, and what it leads to.
    pub fn words(self) -> [&'static str; 3] {
        match self {
            Self::StartWard => ["Start", "ward", "It is restarted again if it fails."],
            Self::StopWard => ["Stop", "ward", "It stays down until someone starts it."],
            Self::RestartWard => ["Restart", "ward", "Its work in progress may finish within its grace."],
            Self::RestartNode => {
                ["Restart", "node", "All its wards are restarted. Calls in progress get 10 s to finish."]
            }
            Self::DrainNode => ["Drain", "node", "It takes no new calls until someone undrains it."],
            Self::UndrainNode => ["Undrain", "node", "It takes calls again."],
            Self::StartGroup => ["Start", "group", "All its wards are started."],
            Self::RetryJob => {
                ["Retry", "job", "Its method is called again, even if an earlier call had an effect."]
            }
        }
    }

    /// "Restart ward app-1/api".
    pub fn title(self, name: &str) -> String {
        let [verb, noun, _] = self.words();
        format!("{verb} {noun} {name}")
    }

    /// Makes the change with the identity of the user, and waits for its effect.
    pub async fn run(self, session: &Session, name: &str, reason: &str) -> Result<(), Failure> {
        let mut operator = session.operator().await?;
        let (host, ward) = name.split_once('/').unwrap_or((name, ""));
        let ward = session.request(ward_request(host, ward, reason));
        let node = session.request(node_request(name, reason));
        match self {
            Self::StartWard => session.ask(operator.start_ward(ward)).await.map(drop),
            Self::StopWard => session.ask(operator.stop_ward(ward)).await.map(drop),
            Self::RestartWard => session.ask(operator.restart_ward(ward)).await.map(drop),
            Self::RestartNode => session.ask(operator.restart_node(node)).await.map(drop),
            Self::DrainNode => session.ask(operator.drain_node(node)).await.map(drop),
            Self::UndrainNode => session.ask(operator.undrain_node(node)).await.map(drop),
            Self::StartGroup => {
                let request = session.request(group_request(name, reason));
                session.ask(operator.start_group(request)).await.map(drop)
            }
            Self::RetryJob => {
                let mut jobs = JobsClient::new(session.channel(&session.supervisor).await?);
                let request = session.request(v1::JobRequest { id: name.into(), actor: actor() });
                session.ask(jobs.retry_job(request)).await.map(drop)
            }
        }
    }
}

/// A change of a ward by this user, without options.
pub fn ward_request(node: &str, ward: &str, reason: &str) -> v1::WardRequest {
    let [node, ward, reason] = [node, ward, reason].map(str::to_owned);
    v1::WardRequest { node, ward, reason, actor: actor(), ..Default::default() }
}

/// The same for a node.
pub fn node_request(node: &str, reason: &str) -> v1::NodeRequest {
    v1::NodeRequest { node: node.into(), reason: reason.into(), actor: actor(), ..Default::default() }
}

/// The same for a group.
pub fn group_request(group: &str, reason: &str) -> v1::GroupRequest {
    v1::GroupRequest { group: group.into(), reason: reason.into(), actor: actor(), detach: false }
}
