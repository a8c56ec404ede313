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
        let (at, mut operator) = (&session.supervisor, session.operator().await?);
        let ward = || {
            let (node, ward) = name.split_once('/').unwrap_or((name, ""));
            session.request(v1::WardRequest {
                node: node.into(),
                ward: ward.into(),
                reason: reason.into(),
                actor: actor(),
                detach: false,
                force: false,
                stop_first: false,
            })
        };
        let node = || {
            session.request(v1::NodeRequest {
                node: name.into(),
                reason: reason.into(),
                actor: actor(),
                ..Default::default()
            })
        };
        match self {
            Self::StartWard => session.answer(at, operator.start_ward(ward())).await.map(drop),
            Self::StopWard => session.answer(at, operator.stop_ward(ward())).await.map(drop),
            Self::RestartWard => session.answer(at, operator.restart_ward(ward())).await.map(drop),
            Self::RestartNode => session.answer(at, operator.restart_node(node())).await.map(drop),
            Self::DrainNode => session.answer(at, operator.drain_node(node())).await.map(drop),
            Self::UndrainNode => session.answer(at, operator.undrain_node(node())).await.map(drop),
            Self::StartGroup => {
                let request = v1::GroupRequest {
                    group: name.into(),
                    reason: reason.into(),
                    actor: actor(),
                    detach: false,
                };
                session.answer(at, operator.start_group(session.request(request))).await.map(drop)
            }
            Self::RetryJob => {
                let request = session.request(v1::JobRequest { id: name.into(), actor: actor() });
                session
                    .answer(at, JobsClient::new(session.channel(at).await?).retry_job(request))
                    .await
                    .map(drop)
            }
        }
    }
}
