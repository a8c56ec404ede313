//! Asks the nodes that are [in doubt](super::listing) what they offer.

use std::{
    collections::{HashMap, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::OptionFuture, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use wardkeep_proto::v1::{self, offers_client::OffersClient};
use wardkeep_transport::members::{Endpoint, Members};

use super::listing::{Answer, Listing};

/// The pause between two questions to one node.
const INTERVAL: Duration = Duration::from_secs(1);
/// As long as a connection may take to open. A node that is slower loses its sessions.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Most questions at a time.
const AT_A_TIME: usize = 64;

/// The nodes in doubt, by name. Their links are apart from those of the calls, because such a node need not be a member.
type InDoubt = HashMap<String, (v1::NodeInfo, Arc<Endpoint>)>;

/// Runs until it is dropped.
pub(super) async fn ask_those_in_doubt(listing: &watch::Sender<Listing>, members: &Members) -> Infallible {
    let mut changes = listing.subscribe();
    changes.mark_changed();
    let mut in_doubt = InDoubt::new();
    // Each link is here or among the open questions. The first is due first.
    let mut waiting = VecDeque::<(Instant, Arc<Endpoint>)>::new();
    let mut open = FuturesUnordered::new();
    loop {
        let next = waiting.front().map(|(at, _)| *at).filter(|_| open.len() < AT_A_TIME);
        tokio::select! {
            biased;
            Some((link, answer)) = open.next() => {
                if let Some(node) = node_of(&link, &in_doubt) {
                    listing.send_if_modified(|listing| listing.take_answer(node, answer));
                    waiting.push_back((Instant::now() + INTERVAL, link));
                }
            }
            _ = changes.changed() => {
                let new_links = follow(&changes.borrow(), &mut in_doubt, members);
                new_links.into_iter().for_each(|link| waiting.push_front((Instant::now(), link)));
            }
            Some(()) = OptionFuture::from(next.map(sleep_until)) => {
                if let Some((_, link)) = waiting.pop_front()
                    && let Some(node) = node_of(&link, &in_doubt)
                {
                    open.push(ask(link.clone(), node.serves_offers).map(|answer| (link, answer)));
                }
            }
        }
    }
}

/// `None` if the doubt for which this link was made is over.
fn node_of<'a>(link: &Arc<Endpoint>, in_doubt: &'a InDoubt) -> Option<&'a v1::NodeInfo> {
    in_doubt.get(&*link.name).filter(|(_, current)| current == link).map(|(node, _)| node)
}

/// Returns the links to the nodes that have come into doubt.
fn follow(listing: &Listing, in_doubt: &mut InDoubt, members: &Members) -> Vec<Arc<Endpoint>> {
    let mut before = std::mem::take(in_doubt);
    let mut new_links = Vec::new();
    for node in listing.in_doubt() {
        let link = match before.remove(&node.name) {
            Some((known, link)) if known.uri == node.uri => link,
            _ => {
                let link = members.new_link(&node.clone().into());
                new_links.push(link.clone());
                link
            }
        };
        in_doubt.insert(node.name.clone(), (node.clone(), link));
    }
    new_links
}

async fn ask(link: Arc<Endpoint>, serves_offers: bool) -> Answer {
    let asking = async {
        if !serves_offers {
            return link.is_alive().await.then_some(Answer::Alive);
        }
        let mut client = OffersClient::new(link.checked_channel());
        let own = client.get_offers(v1::GetOffersRequest {}).await.ok()?;
        Some(Answer::Offers(Box::new(own.into_inner())))
    };
    timeout(TIMEOUT, asking).await.ok().flatten().unwrap_or(Answer::Silence)
}
