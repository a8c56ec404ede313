//! The page. The supervisor serves it for reading. `wardkeep web` serves it with actions, behind a [`login`].
//!
//! A page is a list of blocks of HTML. It is rendered once for all who have it open. Each of them has a stream of
//! server-sent events, which carries the blocks that have changed. `live.js` puts them in place.

mod chart;
mod deploys;
mod graph;
mod latency;
mod login;
mod overview;
mod page;
mod records;
mod requests;
mod service;
mod site;
mod subject;

use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use http::{Request, Response, StatusCode, header, uri::Authority};
use tokio::{net::TcpListener, process::Command};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use wardkeep_node::shutdown_signal;
use wardkeep_server::{
    boxed_service::BoxedService,
    error_buffer::ErrorBuffer,
    http2::Limits,
    peer::Peer,
    web_port::{self, Access, Origin, plain},
};

use self::{login::Login, site::Site};
use crate::{
    operator::{exit::Failure, session::Session},
    project,
    source::{Source, Supervisor},
};

/// The page at the supervisor's own HTTP port. `services` are its gRPC services. `may_look` says who needs no
/// certificate.
pub fn read_only(
    services: BoxedService,
    may_look: fn(Peer) -> bool,
    stop: CancellationToken,
) -> BoxedService {
    let site = Site::new(Source::new(Supervisor::Here(services)), None, stop);
    service(site, move |request| match refusal(request, may_look) {
        Some(why) => {
            Err(plain(StatusCode::FORBIDDEN, format!("{why}; to open the web UI, run `wardkeep web`\n"))
                .into())
        }
        None => Ok(request.uri().path().trim_start_matches('/').to_owned()),
    })
}

/// The page has logs and errors, so it is not for everyone who may read the metrics.
fn refusal(request: &Request<Body>, may_look: fn(Peer) -> bool) -> Option<&'static str> {
    let host = request.headers().get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    // Another site could point a name of its own at this address (DNS rebinding).
    let is_ours =
        |name: &str| !name.contains('.') || name.parse::<IpAddr>().is_ok() || web_port::is_loopback(name);
    match request.extensions().get() {
        // Its certificate has been checked.
        Some(Origin { is_encrypted: true, .. }) => None,
        _ if host.is_some_and(|host| !is_ours(host.host())) => {
            Some("without TLS, use an IP address or a name without dots")
        }
        Some(Origin { peer, .. }) if may_look(*peer) => None,
        _ => Some("you may only read /metrics here"),
    }
}

/// `admit` returns the path within the site, or else the answer.
fn service(
    site: Arc<Site>,
    admit: impl Fn(&Request<Body>) -> Result<String, Box<Response<Body>>> + Clone + Send + Sync + 'static,
) -> BoxedService {
    Arc::new(tower::service_fn(move |request| {
        let answer = match admit(&request) {
            Ok(path) => site.clone().answer(path, request).boxed(),
            Err(refusal) => std::future::ready(*refusal).boxed(),
        };
        answer.map(Ok::<_, Infallible>)
    }))
}

/// Runs `wardkeep web`.
pub async fn run(session: Session, port: Option<u16>, open: bool) -> Result<(), Failure> {
    let source = Source::new(Supervisor::At(session.clone()));
    source.fleet().await?;
    if let Some((address, links)) = project::published_web().filter(|_| port.is_none()) {
        if address.is_empty() {
            return Err(Failure::usage(
                "the web UI is not published; add \"127.0.0.1:7480:7480\" to the `ports` of this service",
            ));
        }
        session.out.progress("Open this link within 10 minutes. It works once.");
        return login::print_link_in(&links, &address, &session.out);
    }
    let port = port.unwrap_or(0);
    let cannot =
        |error| Failure::failed(format!("cannot listen on port {port}: {error}; choose another with --port"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(cannot)?;
    let login = Arc::new(Login::new(listener.local_addr().map_err(cannot)?, session.out, open));
    session.out.progress(&format!(
        "Open this link to see the fleet of {}. It works once. Ctrl-C ends.",
        session.supervisor
    ));
    let link = login.print_link()?;
    if open
        && let Some(link) = link
        && let Err(error) = Command::new("xdg-open").arg(link).stdin(Stdio::null()).process_group(0).spawn()
    {
        session.out.progress(&format!("(cannot open a browser with xdg-open: {error})"));
    }
    let stop = CancellationToken::new();
    tokio::join!(serve(listener, session, login, stop.clone()), shutdown_signal().map(|()| stop.cancel()));
    Ok(())
}

/// The page of `up --docker`, with actions. `links` is the folder in which `wardkeep web` makes links to it.
pub async fn published(listener: TcpListener, session: Session, links: PathBuf, stop: CancellationToken) {
    serve(listener, session, Arc::new(Login::in_folder(links)), stop).await;
}

async fn serve(listener: TcpListener, session: Session, login: Arc<Login>, stop: CancellationToken) {
    let site = Site::new(Source::new(Supervisor::At(session.clone())), Some(session), stop.clone());
    let access = Access { tls: None, public_metrics: false, error_buffer: ErrorBuffer::log_only() };
    let (service, max_age) = (service(site, move |request| login.admit(request)), Duration::from_hours(1));
    web_port::serve(listener, service, access, Limits::default(), max_age, stop).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_and_other_sites_do_not_get_the_page() {
        let gets = |peer, host| {
            let request =
                Request::builder().header("host", host).extension(Origin { peer, is_encrypted: false });
            refusal(&request.body(Body::empty()).unwrap(), Peer::is_own).is_none()
        };
        assert!(gets(Peer::User(0), "127.0.0.1:7480") && gets(Peer::User(0), "supervisor:7480"));
        assert!(!gets(Peer::Address(None), "10.0.0.1:7480") && !gets(Peer::User(54_321), "localhost"));
        assert!(!gets(Peer::User(0), "evil.example:7480"));
    }
}
