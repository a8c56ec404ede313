//! Follows the directory of a supervisor. Its views are the channel's members, except for nodes that are
//! [in doubt](super::listing).

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tonic::Status;
use tower::retry::backoff::Backoff as _;
use wardkeep_proto::{
    Error,
    endpoint::reconnect_backoff,
    patterns::ANY_SERVICE,
    v1::{self, DirectoryView, WatchDirectoryRequest, directory_client::DirectoryClient},
};
use wardkeep_transport::connection::StatusChannel;

use super::{Roster, listing::Listing, nodes::ask_those_in_doubt};
use crate::Member;

/// A directory sends its first view as soon as it accepts a watch. After this time, the watch is started
/// again.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// A directory that has just restarted knows no members until its nodes have reconnected. So an empty view is
/// only used if no other view follows within this time.
const EMPTY_VIEW_DELAY: Duration = Duration::from_secs(3);
/// After this time without a directory, all nodes are asked. So its restart does not make all clients ask all nodes.
const LOST_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct Follower {
    pub(crate) channel: StatusChannel,
    /// The directory's address, for messages.
    pub(crate) uri: String,
    /// Full name of the gRPC service that members must offer. If empty, all members match.
    pub(crate) service: String,
    pub(crate) roster: Arc<Roster>,
    /// What an earlier process has stored.
    pub(crate) stored: DirectoryView,
    /// Other nodes would take the callers of this entrance for its own machine.
    pub(crate) is_joined_entrance: bool,
}

impl Follower {
    /// Runs until the channel leaves the directory.
    pub(crate) async fn follow(mut self) {
        let listing = watch::Sender::new(Listing::from_stored(std::mem::take(&mut self.stored.members)));
        let changes = listing.subscribe();
        tokio::select! {
            biased;
            () = self.roster.has_left_directory.cancelled() => {}
            never = self.keep_watching(&listing) => match never {},
            never = ask_those_in_doubt(&listing, &self.roster.members) => match never {},
            () = self.pass_on(changes) => {}
        }
    }

    /// Gives the roster the members whenever they change.
    async fn pass_on(&self, mut changes: watch::Receiver<Listing>) {
        while changes.changed().await.is_ok() {
            let listing = changes.borrow_and_update();
            let Some(members) = listing.members() else { continue };
            let members = Vec::from_iter(members.into_iter().filter_map(|it| self.usable(it)));
            self.roster.change(|list| {
                list.listed = Some(members);
                true
            });
            let now = listing.to_store();
            self.roster
                .to_store
                .send_if_modified(|view| std::mem::replace(&mut view.members, now) != view.members);
        }
    }

    /// A node that is asked itself names all its services.
    fn usable(&self, mut member: v1::Member) -> Option<Member> {
        if self.is_joined_entrance && !member.node.as_ref()?.takes_joined_entrances {
            return None;
        }
        if !self.service.is_empty() && !member.offers.is_empty() {
            member.offers.retain(|offer| offer.service == self.service || offer.service == ANY_SERVICE);
            member.offers.first()?;
        }
        Member::from_proto(member)
    }

    /// If the watch ends, it is started again after growing pauses with jitter.
    async fn keep_watching(&self, listing: &watch::Sender<Listing>) -> Infallible {
        let pauses = || reconnect_backoff(Duration::from_millis(50), Duration::from_secs(3));
        let mut backoff = pauses();
        let mut away = false;
        let mut viewed_at = Instant::now();
        loop {
            let mut viewed = false;
            let Err(ended) = self.watch(listing, &mut viewed).await;
            if viewed {
                (backoff, away) = (pauses(), false);
                viewed_at = Instant::now();
            } else if viewed_at.elapsed() >= LOST_AFTER {
                listing.send_if_modified(Listing::lose_directory);
            }
            let why = Error::from_status(&ended).to_string();
            self.set_why_none(format!("cannot watch the directory {}: {why}", self.uri));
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
    async fn watch(&self, listing: &watch::Sender<Listing>, viewed: &mut bool) -> Result<Infallible, Status> {
        let late = |_| Status::deadline_exceeded("the directory did not answer in time");
        let mut client = DirectoryClient::new(self.channel.clone());
        let request = WatchDirectoryRequest { service: self.service.clone() };
        let opened = timeout(FIRST_VIEW_TIMEOUT, client.watch(request)).await.map_err(late)??;
        let mut views = opened.into_inner();
        let mut next = timeout(FIRST_VIEW_TIMEOUT, views.message()).await.map_err(late)??;
        let mut is_first = true;
        while let Some(view) = next {
            if !std::mem::replace(viewed, true) {
                tracing::debug!(directory = self.uri, "following the directory");
            }
            let sudden = view.members.is_empty() && !self.roster.members.is_empty();
            if sudden && let Ok(later) = timeout(EMPTY_VIEW_DELAY, views.message()).await {
                next = later?;
                continue;
            }
            self.take(view, listing, std::mem::take(&mut is_first));
            next = views.message().await?;
        }
        Err(Status::unavailable("the directory ended the watch"))
    }

    fn take(&self, view: DirectoryView, listing: &watch::Sender<Listing>, is_first_of_watch: bool) {
        let whom = match self.service.as_str() {
            "" => "no member".to_owned(),
            service => format!("no member that offers {service}"),
        };
        self.set_why_none(format!("the directory {} knows {whom}", self.uri));
        listing.send_modify(|listing| listing.take_view(view.members, is_first_of_watch));
    }

    /// Sets what calls are told if there is no member for them.
    fn set_why_none(&self, why_none: String) {
        let mut list = self.roster.list.lock();
        list.directory = Some(why_none);
        self.roster.source.send_replace(list.source());
    }
}
