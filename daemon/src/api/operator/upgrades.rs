//! The service that begins upgrades in place.

use tonic::Request;
use wardkeep_proto::v1;

use super::Api;
use crate::{
    api::{Answer, truncate},
    fleet::messages::OperatorRequest,
};

#[tonic::async_trait]
impl v1::upgrades_server::Upgrades for Api {
    async fn upgrade_node(&self, request: Request<v1::NodeRequest>) -> Answer<v1::NodeOutcome> {
        let mut request = v1::NodeRequest { detach: true, ..request.into_inner() };
        truncate::sentence(&mut request.node);
        let upgrade = OperatorRequest::Upgrade(request.node.clone());
        self.change_node(request, upgrade, "upgrade", |_, _| true).await
    }
}
