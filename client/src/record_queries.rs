//! Brings the supervisor's queries to the records of a proxy.

use std::{sync::Arc, time::Duration};

use futures_util::stream;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tonic::Status;
use wardkeep_proto::v1::{RequestList, RequestQuery, requests_client::RequestsClient};
use wardkeep_transport::connection::StatusChannel;

use crate::{
    Member,
    error_reports::{REFUSED_PAUSE, is_refusal},
};

/// Pause after the supervisor could not be reached. A proxy reports as often.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Finds records. The members say which ward has which service.
pub(crate) type FindRecords = Arc<dyn Fn(&RequestQuery, &[Member]) -> RequestList + Send + Sync>;

/// Answers the queries of whichever supervisor leads.
pub(crate) async fn answer_queries(
    channel: StatusChannel,
    find: FindRecords,
    members: watch::Receiver<Arc<[Member]>>,
) {
    let mut supervisor = RequestsClient::new(channel);
    loop {
        let answering = async {
            let (answers, mut unsent) = mpsc::channel(1);
            let lists = stream::poll_fn(move |cx| unsent.poll_recv(cx));
            let mut queries = supervisor.answer_queries(lists).await?.into_inner();
            while let Some(query) = queries.message().await? {
                let members = members.borrow().clone();
                _ = answers.send(find(&query, &members)).await;
            }
            Ok::<_, Status>(())
        };
        let is_refused = answering.await.is_err_and(|status| is_refusal(&status));
        sleep(if is_refused { REFUSED_PAUSE } else { RETRY_PAUSE }).await;
    }
}
