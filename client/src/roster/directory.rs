//! Follows the directory of a supervisor. Each view replaces the channel's members. If the directory cannot
//! be reached, the last view stays in use.

use std::{convert::Infallible, sync::Arc, time::Duration};

use http::{Request, Response};
use tokio::time::timeout;
use tonic::{Status, Streaming, body::Body};
use tower::{Service, retry::backoff::Backoff as _};
use wardkeep_proto::{
    Error,
    endpoint::reconnect_backoff,
    v1::{DirectoryView, WatchDirectoryRequest, directory_client::DirectoryClient},
};

use super::Roster;
use crate::{Member, WellFormedChannel, connection::BoxError};

/// A directory sends its first view as soon as it accepts a watch. After this time, the watch is started
/// again.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// A directory that has just restarted knows no members until its nodes have reconnected. So an empty view is
/// only used if no other view follows within this time.
const EMPTY_VIEW_DELAY: Duration = Duration::from_secs(3);

pub(crate) struct Follower<S> {
    pub(crate) channel: WellFormedChannel<S>,
    /// The directory's address, for messages.
    pub(crate) uri: String,
    /// Full name of the gRPC service that members must offer. If empty, all members match.
    pub(crate) service: String,
    pub(crate) roster: Arc<Roster>,
}

impl<S> Follower<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + Sync + 'static,
{
    /// Follows the directory. If the watch ends, it is started again after growing pauses with jitter.
    pub(crate) async fn follow(self) {
        let pauses = || reconnect_backoff(Duration::from_millis(50), Duration::from_secs(3));
        let mut backoff = pauses();
        let mut away = false;
        loop {
            let mut viewed = false;
            let Err(ended) = tokio::select! {
                biased;
                () = self.roster.has_left_directory.cancelled() => return,
                ended = self.watch(&mut viewed) => ended,
            };
            if viewed {
                (backoff, away) = (pauses(), false);
            }
            let why = Error::from_status(&ended).to_string();
            let why_none = format!("cannot watch the directory {}: {why}", self.uri);
            self.roster.change(|list| {
                list.directory = Some(why_none);
                self.roster.source.send_replace(list.source());
                false
            });
            if !std::mem::replace(&mut away, true) {
                tracing::warn!(
                    directory = self.uri,
                    why,
                    "cannot watch the directory; the last known members stay in use"
                );
            }
            backoff.next_backoff().await;
        }
    }

    /// Runs one watch until it ends. The error says why it ended.
    async fn watch(&self, viewed: &mut bool) -> Result<Infallible, Status> {
        let late = |_| Status::deadline_exceeded("the directory did not answer in time");
        let mut client = DirectoryClient::new(self.channel.clone());
        let request = WatchDirectoryRequest { service: self.service.clone() };
        let opened = timeout(FIRST_VIEW_TIMEOUT, client.watch(request)).await.map_err(late)??;
        let mut views = opened.into_inner();
        let mut next = timeout(FIRST_VIEW_TIMEOUT, views.message()).await.map_err(late)??;
        while let Some(view) = next {
            if !std::mem::replace(viewed, true) {
                tracing::debug!(directory = self.uri, "following the directory");
            }
            next = self.take(view, &mut views).await?;
        }
        Err(Status::unavailable("the directory ended the watch"))
    }

    /// Uses a view, and waits for the next one.
    async fn take(
        &self,
        view: DirectoryView,
        views: &mut Streaming<DirectoryView>,
    ) -> Result<Option<DirectoryView>, Status> {
        let members: Vec<Member> = view.members.into_iter().filter_map(Member::from_proto).collect();
        let sudden = members.is_empty() && !self.roster.members.is_empty();
        if sudden && let Ok(next) = timeout(EMPTY_VIEW_DELAY, views.message()).await {
            return next;
        }
        let whom = match self.service.as_str() {
            "" => "no member".to_owned(),
            service => format!("no member that offers {service}"),
        };
        let why_none = format!("the directory {} knows {whom}", self.uri);
        self.roster.change(|list| {
            (list.listed, list.directory) = (Some(members), Some(why_none));
            true
        });
        views.message().await
    }
}
