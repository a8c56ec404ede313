//! `Directory.Watch`: tells clients which nodes offer which services.

use std::{future::ready, sync::Arc};

use futures_util::{Stream, StreamExt as _};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};
use wardkeep_proto::v1::{self, directory_server::Directory};
use wardkeep_server::peer::Peer;

use crate::api::{Answer, access};

pub(crate) struct Watch {
    pub(crate) view: watch::Receiver<Arc<v1::DirectoryView>>,
    /// Each watch holds a receiver, so that they can be counted.
    pub(crate) watchers: watch::Sender<()>,
}

#[tonic::async_trait]
impl Directory for Watch {
    type WatchStream = std::pin::Pin<Box<dyn Stream<Item = Result<v1::DirectoryView, Status>> + Send>>;

    async fn watch(&self, request: Request<v1::WatchDirectoryRequest>) -> Answer<Self::WatchStream> {
        // Nodes without a certificate are on loopback. On another machine, any program could listen at that address.
        let needs_tls =
            access::caller().is_some() && !matches!(request.extensions().get(), Some(Peer::User(_)));
        let service = request.into_inner().service;
        // Version 0: this supervisor has not seen any yet.
        let views = WatchStream::new(self.view.clone()).filter(|view| ready(view.version > 0));
        let counted = self.watchers.subscribe();
        let views = views.map(move |view| {
            let _until_the_end = &counted;
            let mut view = only(&view, &service);
            view.members.retain(|member| {
                !needs_tls || member.node.as_ref().is_some_and(|it| it.uri.starts_with("https://"))
            });
            Ok(view)
        });
        Ok(Response::new(Box::pin(views)))
    }
}

/// The part of a view that is about one service. All of it if `service` is empty.
fn only(view: &v1::DirectoryView, service: &str) -> v1::DirectoryView {
    if service.is_empty() {
        return view.clone();
    }
    let service = wardkeep_proto::patterns::offered_in(view, service);
    let members = view.members.iter().filter_map(|member| {
        let offers: Vec<_> = member.offers.iter().filter(|offer| offer.service == service).cloned().collect();
        (!offers.is_empty()).then(|| v1::Member { offers, ..member.clone() })
    });
    v1::DirectoryView { version: view.version, members: members.collect() }
}
