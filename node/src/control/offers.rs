//! `Offers`: tells a client what the directory would say of this node. Clients ask while the directory is away, or does not
//! hear the node.

use std::{collections::BTreeSet, time::Duration};

use tokio::{
    sync::{Mutex, mpsc},
    time::Instant,
};
use tonic::{Request, Response, Status};
use wardkeep_proto::{Error, v1};
use wardkeep_server::offers;

use crate::{
    control::{OwnerRequest, ask},
    error::NodeError,
};

/// An answer is used for so long. However many clients ask, they cannot keep the control loop busy.
const FRESH_FOR: Duration = Duration::from_millis(200);

pub(crate) struct Offers {
    control: mpsc::Sender<OwnerRequest>,
    latest: Mutex<Option<(Instant, v1::Member)>>,
}

impl Offers {
    pub(crate) fn new(control: mpsc::Sender<OwnerRequest>) -> Self {
        Self { control, latest: Mutex::default() }
    }
}

#[tonic::async_trait]
impl v1::offers_server::Offers for Offers {
    async fn get_offers(&self, _: Request<v1::GetOffersRequest>) -> Result<Response<v1::Member>, Status> {
        let mut latest = self.latest.lock().await;
        if let Some((at, member)) = &*latest
            && at.elapsed() < FRESH_FOR
        {
            return Ok(Response::new(member.clone()));
        }
        let member =
            ask(&self.control, OwnerRequest::Offers).await.ok_or_else(|| Error::from(NodeError::Ended))?;
        *latest = Some((Instant::now(), member.clone()));
        Ok(Response::new(member))
    }
}

/// The node as a member.
pub(crate) fn member(info: &v1::NodeInfo, wards: Vec<v1::Ward>, is_draining: bool) -> v1::Member {
    let of_ward = |mut ward: v1::Ward| {
        // A ward that has another verdict is stopped at once.
        ward.set_verdict(v1::Verdict::Healthy);
        Vec::from_iter(offers::of_ward(&ward, !is_draining, &BTreeSet::new()))
    };
    let node = v1::NodeInfo { name: info.name.clone(), boot_id: info.boot_id.clone(), ..Default::default() };
    v1::Member {
        node: Some(node),
        ready: !is_draining,
        draining: is_draining,
        offers: wards.into_iter().flat_map(of_ward).collect(),
        ..Default::default()
    }
}
