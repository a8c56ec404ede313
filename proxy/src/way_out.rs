//! The proxy behind the `WARDKEEP_PROXY` of a node's programs. All of them share it. It starts when the first one connects.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::OnceCell,
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tower::BoxError;
use wardkeep_client::Member;
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::outgoing::way_out::{Owner, Proxy};
use wardkeep_process::PROXY_VARIABLE;
use wardkeep_proto::{endpoint::reachable, protocol::grpc::is_grpc, v1};
use wardkeep_server::{
    http2::{self, Limits, Protocols, Strangers},
    upgrade,
};
use wardkeep_tls::Credentials;

use super::{
    Parts,
    http::{Assignment, Front},
    route::{Router, Standalone},
    stored_directory,
    threads::Threads,
};

/// If the directory has not answered within this time, calls go to the node's own wards until it does.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(1);

pub struct WayOut {
    /// The node itself.
    own: Member,
    directory: Option<String>,
    /// Where it keeps that.
    directory_file: Option<PathBuf>,
    tls: Option<Credentials>,
    observes: bool,
    started: OnceCell<Started>,
}

/// All ends when this is dropped.
struct Started {
    router: Arc<Router>,
    front: Arc<Front>,
    threads: Threads,
    _learning: AbortOnDropHandle<()>,
}

impl WayOut {
    /// `address` is where the node listens. With a `directory_file`, it also finds other nodes after a start without the supervisor.
    pub fn keeping_directory(
        name: String,
        address: SocketAddr,
        directory: Option<String>,
        directory_file: Option<PathBuf>,
        tls: Option<Credentials>,
        observes: bool,
    ) -> Arc<Self> {
        let address = reachable(address);
        // Without TLS, the call would have the rights of the node's user, and not those of its certificate.
        let uri = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let own = v1::NodeInfo { name, uri, ..Default::default() }.into();
        Arc::new(Self { own, directory, directory_file, tls, observes, started: OnceCell::new() })
    }

    fn start(&self) -> Result<Started, BoxError> {
        let mut file = ProxyFile::default();
        file.observe = self.observes;
        let (mut channel, mut given) = super::check(&file, self.tls.is_some())?;
        match &self.directory {
            Some(directory) => {
                let stored = stored_directory::read(self.directory_file.as_deref(), Some(&self.own));
                channel = channel.directory(directory, "").stored_directory(stored);
            }
            None => given.members.push(self.own.clone()),
        }
        let Parts { router, learner } = Parts::new(
            &file,
            (channel, given),
            self.tls.clone(),
            Standalone::default(),
            None,
            CancellationToken::new(),
        )?;
        let channel = learner.channel.clone();
        upgrade::before_handover(move |_| channel.leave_directory());
        let front = Front::new(router.clone(), Assignment::WayOut, Default::default());
        let (own, has_directory) = (self.own.clone(), self.directory.is_some());
        let directory_file = self.directory_file.clone();
        let learn = async move {
            let fall_back = async {
                sleep(DIRECTORY_TIMEOUT).await;
                if has_directory && let Err(error) = learner.channel.set_members([own]) {
                    tracing::warn!(%error, "programs cannot call the wards of their own node without a supervisor");
                }
            };
            tokio::select! {
                _ = join(learner.run(), fall_back) => {}
                never = stored_directory::keep(directory_file, &learner.channel) => match never {},
            }
        };
        let _learning = AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(learn));
        Ok(Started { router, front, threads: Threads::start()?, _learning })
    }

    async fn serve_port(
        &self,
        listener: TcpListener,
        first: TcpStream,
        owner: Owner,
    ) -> Result<(), BoxError> {
        let started = self.started.get_or_try_init(async || self.start()).await?;
        let listener = started.threads.serve(listener, Some(first), None);
        let (router, front) = (started.router.clone(), started.front.clone());
        let service = tower::service_fn(move |request| {
            let reply = if is_grpc(&request) {
                router.call_for(&owner, request)
            } else {
                front.call(request, Some(owner.clone()), Some(owner.calls.clone()))
            };
            reply.map(Ok::<_, !>)
        });
        let (limits, never) = (Limits::default(), CancellationToken::new());
        http2::serve_protocols(
            Protocols::GrpcAndHttp,
            Strangers::Limited,
            listener,
            service,
            limits,
            never,
            None,
        )
        .await;
        Ok(())
    }
}

impl Proxy for WayOut {
    fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        first: TcpStream,
        owner: Owner,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let ward = owner.ward.clone();
            if let Err(error) = self.serve_port(listener, first, owner).await {
                tracing::error!(%ward, %error, "its {PROXY_VARIABLE} is closed; restart the ward");
            }
        })
    }
}
