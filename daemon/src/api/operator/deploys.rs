//! The services that begin deploys and review them.

use std::time::Duration;

use prost::Message as _;
use tokio::{sync::oneshot, time::sleep};
use tonic::{Request, Response};
use wardkeep_proto::{Error, v1};
use wardkeep_report::{releases, shortages};
use wardkeep_server::deploys::{MAX_SUPPLIED, MAX_SUPPLIED_BYTES};

use super::{Api, cause_and_actor, find_ward};
use crate::{
    api::{Answer, truncate},
    error::SupervisorError,
    fleet::messages::{FleetMessage, OperatorRequest},
};

/// Most methods or changes that a request may name.
const MAX_NAMED: usize = 256;

/// A node looks at the files of a lost release four times a second. The operator may have mended them just now.
const TIME_TO_NOTICE: Duration = Duration::from_millis(750);

impl Api {
    /// Fails if a restart would replace good copies with those of a rejected release.
    pub(super) async fn check_release(&self, request: &v1::WardRequest) -> Result<(), Error> {
        let refusal = async || {
            let ward = find_ward(&*self.fleet_now().await?, &request.node, &request.ward);
            Ok::<_, Error>(ward.as_ref().and_then(releases::restart_refusal))
        };
        if request.force || refusal().await?.is_none() {
            return Ok(());
        }
        sleep(TIME_TO_NOTICE).await;
        match refusal().await? {
            Some(why) => Err(SupervisorError::NotDeployed(why).into()),
            None => Ok(()),
        }
    }

    /// Fails if a restart would have to stop the only copy of a service first.
    pub(super) async fn check_room(&self, request: &v1::WardRequest) -> Result<(), Error> {
        let fleet = self.fleet_now().await?;
        let ward = find_ward(&fleet, &request.node, &request.ward);
        match ward.and_then(|ward| shortages::restart_refusal(&ward, &fleet)) {
            Some(why) if !request.stop_first => Err(SupervisorError::NotDeployed(why).into()),
            _ => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl v1::deploys_server::Deploys for Api {
    async fn start_deploy(&self, request: Request<v1::DeployRequest>) -> Answer<v1::Deploy> {
        let mut wanted = request.into_inner();
        let bad = |why: String| Err(Error::from(SupervisorError::BadRequest(why)).into());
        if wanted.ward.is_empty() == wanted.candidate.is_empty() {
            return bad("it has to name either a ward or a node on trial".to_owned());
        }
        if wanted.shadowed_methods.len().max(wanted.expected_changes.len()) > MAX_NAMED {
            return bad(format!("it names more than {MAX_NAMED} methods or changes"));
        }
        if !wanted.candidate.is_empty() && (wanted.watch.is_some() || !wanted.release_name.is_empty()) {
            return bad(
                "a node on trial has no watch and no named release, because it cannot go back".to_owned()
            );
        }
        let bytes: usize = wanted.requests.iter().map(|it| it.encoded_len()).sum();
        if wanted.requests.len() > MAX_SUPPLIED || bytes > MAX_SUPPLIED_BYTES {
            return bad(format!(
                "it may supply {MAX_SUPPLIED} requests with {} MiB at most",
                MAX_SUPPLIED_BYTES >> 20
            ));
        }
        if wanted
            .requests
            .iter()
            .any(|it| !matches!(&*it.method, "GET" | "HEAD") || !it.target.starts_with('/'))
        {
            return bad("each request that it supplies has to be a GET or HEAD of a path".to_owned());
        }
        wanted.check = None;
        truncate::id(&mut wanted.release_name);
        let lists =
            wanted.nodes.iter_mut().chain(&mut wanted.shadowed_methods).chain(&mut wanted.expected_changes);
        lists
            .chain([&mut wanted.ward, &mut wanted.candidate, &mut wanted.reason])
            .for_each(truncate::sentence);
        if let Some(why) = shortages::deploy_refusal(&wanted, &*self.fleet_now().await?) {
            return Err(Error::from(SupervisorError::NotDeployed(why)).into());
        }
        let ((cause, actor), (begun, id)) =
            (cause_and_actor(&wanted.reason, &wanted.actor), oneshot::channel());
        let request = OperatorRequest::Deploy(Box::new(wanted), begun);
        self.ask(|answer| FleetMessage::Operator { request, cause, actor, answer }).await??;
        let (id, fleet) = (id.await.unwrap_or_default(), self.fleet_now().await?);
        let deploy = fleet.deploys.iter().find(|deploy| deploy.id == id).cloned();
        Ok(Response::new(deploy.ok_or_else(|| Error::from(SupervisorError::ShuttingDown))?))
    }
}

#[tonic::async_trait]
impl v1::deploy_reviews_server::DeployReviews for Api {
    async fn review_deploy(&self, request: Request<v1::ReviewRequest>) -> Answer<v1::Review> {
        let wanted = request.into_inner();
        let (cause, actor) = cause_and_actor("", &wanted.actor);
        let (reviewed, review) = oneshot::channel();
        let request = OperatorRequest::ReviewDeploy(wanted, reviewed);
        self.ask(|answer| FleetMessage::Operator { request, cause, actor, answer }).await??;
        Ok(Response::new(review.await.unwrap_or_default()))
    }
}
