//! Takes calls to the leader: to this supervisor's own services, or on to another supervisor.
//!
//! A call is checked where it arrives. The leader trusts other supervisors to say who has made it, and checks it again.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, maybe_done},
    stream,
};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{BodyStream, StreamBody};
use tokio::{sync::watch, time::timeout};
use tonic::{
    Status,
    body::Body,
    transport::{Channel, Endpoint, server::TcpConnectInfo},
};
use tower::ServiceExt as _;
use wardkeep_proto::{
    headers::{CALLER_IS_UP, FORWARDED_FOR, ON_BEHALF_OF},
    identity::{Identity, Role as CertifiedRole},
    sync::Mutex,
    tls::{Caller, Connector},
    v1,
};
use wardkeep_server::{
    GoAway, boxed_service::BoxedService, error_buffer::ErrorBuffer, peer::Peer, well_formed::service_of,
};

use crate::{error::SupervisorError, fleet::errors::report, part_of_up::PartOfUp};

/// How long a call waits for a leader. Nodes give up after 3 s.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The services that only the leader has.
const OF_LEADER: [&str; 8] = [
    v1::stewardship_server::SERVICE_NAME,
    v1::operator_server::SERVICE_NAME,
    v1::jobs_server::SERVICE_NAME,
    v1::bulk_jobs_server::SERVICE_NAME,
    v1::deploys_server::SERVICE_NAME,
    v1::deploy_reviews_server::SERVICE_NAME,
    v1::requests_server::SERVICE_NAME,
    v1::upgrades_server::SERVICE_NAME,
];

/// What a supervisor does.
#[derive(Clone, Default)]
pub(crate) enum Role {
    /// It leads, and these are the services of its term.
    Leads(BoxedService),
    /// It stands by, and is connected to the leader.
    Follows(Arc<Leader>),
    /// It cannot reach a leader.
    #[default]
    Waits,
}

/// Calls on one connection to the leader: a quarter of what it allows.
const CALLS_PER_CONNECTION: usize = 1_024;

/// A standby's connections to the leader. Each service has its own, and gets another when they are full. So clients that
/// wait for jobs cannot use up the streams that others need.
pub(crate) struct Leader {
    endpoint: Endpoint,
    connector: Connector,
    /// Each call has a reference to its connection.
    connections: Mutex<[Vec<Arc<Channel>>; OF_LEADER.len()]>,
}

impl Leader {
    pub(crate) fn new(endpoint: Endpoint, connector: Connector) -> Self {
        Self { endpoint, connector, connections: Mutex::default() }
    }

    fn connection(&self, service: usize) -> Arc<Channel> {
        let all = &mut self.connections.lock()[service];
        let free = all.iter().find(|it| Arc::strong_count(it) <= CALLS_PER_CONNECTION).cloned();
        let chosen = free.unwrap_or_else(|| {
            let new = Arc::new(wardkeep_proto::tls::lazy_channel(&self.endpoint, self.connector.clone()));
            all.push(new.clone());
            new
        });
        all.retain(|it| Arc::strong_count(it) > 1);
        chosen
    }
}

/// Marks a call that another supervisor has passed on. It is not passed on again.
#[derive(Clone, Copy)]
struct Forwarded;

/// All services of a supervisor. See the [module](self).
#[derive(Clone)]
pub(crate) struct Relay {
    /// The services that every supervisor has.
    pub(crate) own: BoxedService,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) leadership: watch::Receiver<v1::Leadership>,
    pub(crate) error_buffer: ErrorBuffer,
    pub(crate) up: Option<PartOfUp>,
}

impl Relay {
    pub(crate) fn serve(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let service = service_of(&request);
        let up = if service == v1::stewardship_server::SERVICE_NAME { None } else { self.up.clone() };
        let answer = if let Some(service) = OF_LEADER.iter().position(|name| *name == service) {
            self.clone().at_leader(service, request).boxed()
        } else if service == v1::directory_server::SERVICE_NAME {
            self.clone().directory(request).boxed()
        } else {
            return self.own.serve(request);
        };
        let role = self.role.clone();
        Box::pin(async move {
            if let Some(up) = up {
                up.until_own_node_is_known().await;
            }
            let mut answer = answer.await;
            // Clients choose a supervisor when they connect. Another one may reach the leader.
            if matches!(*role.borrow(), Role::Waits) {
                answer.extensions_mut().insert(GoAway);
            }
            answer
        })
    }

    async fn at_leader(mut self, service: usize, mut request: Request<Body>) -> Response<Body> {
        match self.wait_for_leader(is_forwarded(&request)).await {
            Role::Leads(services) => services.serve(request).await,
            Role::Follows(leader) => {
                name_caller(&mut request);
                let this = self.clone();
                let connection = leader.connection(service);
                let answer = Channel::clone(&connection)
                    .oneshot(request)
                    .map(move |answer| answer.unwrap_or_else(|_| this.refusal().into_http()));
                // The leader may be frozen, and would never end the call.
                let (this, end) = (self.clone(), async move {
                    self.role_changes().await;
                    drop(connection);
                });
                this.until(end, answer).await
            }
            Role::Waits => self.refusal().into_http(),
        }
    }

    /// Every supervisor serves the directory as it last saw it. But it ends the watch if that may be out of date, so that
    /// the client looks for a better supervisor.
    async fn directory(mut self, request: Request<Body>) -> Response<Body> {
        if is_forwarded(&request) {
            let Role::Leads(_) = self.wait_for_leader(true).await else { return self.refusal().into_http() };
            let answer = self.own.serve(request);
            return self.clone().until(async move { self.role_changes().await }, answer).await;
        }
        let (this, answer) = (self.clone(), self.own.serve(request));
        let is_out_of_date = async move {
            while !matches!(self.wait_for_leader(false).await, Role::Waits) {
                self.role_changes().await;
            }
        };
        this.until(is_out_of_date, answer).await
    }

    /// The role of this supervisor, as soon as it can reach a leader. That is only itself if `only_here`.
    async fn wait_for_leader(&mut self, only_here: bool) -> Role {
        let will_do =
            |role: &Role| matches!((role, only_here), (Role::Leads(_), _) | (Role::Follows(_), false));
        let found = async { self.role.wait_for(will_do).await.map(|role| role.clone()) };
        timeout(LEADER_WAIT, found).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn role_changes(&mut self) {
        if self.role.changed().await.is_err() {
            // The supervisor shuts down, which ends its streams.
            pending().await
        }
    }

    /// Answers a call, but ends it with a refusal when `end` completes.
    async fn until(
        self,
        end: impl Future<Output = ()> + Send + 'static,
        answer: impl Future<Output = Response<Body>>,
    ) -> Response<Body> {
        let mut end = Box::pin(maybe_done(end));
        let answer = tokio::select! {
            biased;
            answer = answer => answer,
            () = &mut end => return self.refusal().into_http(),
        };
        if answer.body().is_end_stream() {
            return answer;
        }
        answer.map(|body| {
            let frames = stream::unfold(Some((BodyStream::new(body), end, self)), |state| async {
                let (mut body, mut end, this) = state?;
                let frame = tokio::select! {
                    biased;
                    frame = body.next() => frame?.ok(),
                    () = &mut end => None,
                };
                Some(match frame {
                    Some(frame) => (Ok(frame), Some((body, end, this))),
                    None => (this.trailers(), None),
                })
            });
            Body::new(StreamBody::new(frames))
        })
    }

    fn trailers(&self) -> Result<Frame<bytes::Bytes>, Status> {
        let mut trailers = HeaderMap::new();
        self.refusal().add_header(&mut trailers).map(|()| Frame::trailers(trailers))
    }

    fn refusal(&self) -> Status {
        let why = why_no_leader(&self.leadership.borrow());
        report(SupervisorError::NoLeader(why).into(), &self.error_buffer).into()
    }
}

/// Why a supervisor cannot reach a leader.
pub(crate) fn why_no_leader(seen: &v1::Leadership) -> String {
    match (seen.problem.as_str(), seen.leader.as_str()) {
        ("", "") => "the supervisors are electing a leader".to_owned(),
        ("", leader) => format!("{leader} holds the lease, but does not answer as the leader"),
        (problem, _) => format!("{}: {problem}", seen.store),
    }
}

fn is_forwarded(request: &Request<Body>) -> bool {
    request.extensions().get::<Forwarded>().is_some()
}

/// Tells the leader who makes a call. A caller without a certificate has the rights of a local user, which were checked.
fn name_caller(request: &mut Request<Body>) {
    let from = request.extensions().get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
    let from = from.and_then(|from| from.ip().to_string().parse().ok());
    let identity =
        request.extensions().get::<Caller>().map(|caller| caller.identity().map_or_default(|it| it.uri()));
    let is_up = request.extensions().get().and_then(Caller::identity).is_some_and(|it| it.is_up());
    let empty = || HeaderValue::from_static("");
    let headers = request.headers_mut();
    headers.extend(is_up.then(|| (CALLER_IS_UP, HeaderValue::from_static("1"))));
    headers.insert(FORWARDED_FOR, from.unwrap_or_else(empty));
    // An empty identity is not valid, so such a call is denied.
    headers
        .insert(ON_BEHALF_OF, identity.as_deref().unwrap_or(LOCAL_USER).parse().unwrap_or_else(|_| empty()));
}

/// Stands for a caller without a certificate.
const LOCAL_USER: &str = "local";

/// If another supervisor has passed a call on, makes its first caller the caller. Others cannot claim that.
pub(crate) fn accept_forwarded(request: &mut Request<Body>, is_open: bool) {
    let (from, on_behalf_of) =
        (request.headers_mut().remove(FORWARDED_FOR), request.headers_mut().remove(ON_BEHALF_OF));
    let is_up = request.headers_mut().remove(CALLER_IS_UP).is_some();
    let is_from_node = service_of(request) == v1::stewardship_server::SERVICE_NAME;
    let extensions = request.extensions_mut();
    let is_trusted = match extensions.get::<Caller>() {
        Some(caller) => caller.identity().is_some_and(|it| it.role() == CertifiedRole::Supervisor),
        None => is_open || extensions.get::<Peer>().is_some_and(|peer| peer.is_own()),
    };
    let Some(from) = from.filter(|_| is_trusted) else { return };
    extensions.insert(Forwarded);
    if let (Some(info), Some(ip)) =
        (extensions.get_mut::<TcpConnectInfo>(), from.to_str().ok().and_then(|it| it.parse().ok()))
    {
        info.remote_addr = Some(SocketAddr::new(ip, 0));
    }
    match on_behalf_of.as_ref().map(|name| name.to_str().unwrap_or_default()) {
        // The other supervisor calls for itself.
        None => {}
        // It listens on the loopback of another machine. On that of this machine, anyone could take its jobs.
        Some(LOCAL_USER) if is_from_node && extensions.get::<Caller>().is_some() => {
            let why = "a node needs a certificate to connect through a standby; run `wardkeep join`";
            extensions.insert(Caller::Unknown(why.into()));
        }
        Some(LOCAL_USER) => {
            extensions.remove::<Caller>();
            extensions.insert(Peer::User(0));
        }
        Some(name) => {
            extensions.insert(match name.parse::<Identity>() {
                Ok(identity) => {
                    Caller::Known { identity: identity.with_up(is_up).into(), key: Default::default() }
                }
                Err(_) => Caller::Unknown("it calls on behalf of an identity that is not valid".into()),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(name: &str) -> Caller {
        let identity: Identity = format!("spiffe://fleet/role/{name}").parse().unwrap();
        Caller::Known { identity: identity.into(), key: Default::default() }
    }

    /// Who the leader takes for the caller, if `caller` says that it passes on a call of `first`. `None`: a local user.
    fn passed_on(path: &str, first: Option<Caller>, caller: &str) -> Option<Caller> {
        let mut request = Request::post(path).body(Body::empty()).unwrap();
        first.map(|first| request.extensions_mut().insert(first));
        name_caller(&mut request);
        request.extensions_mut().insert(known(caller));
        accept_forwarded(&mut request, false);
        assert!(request.headers().is_empty());
        request.extensions_mut().remove::<Caller>()
    }

    fn taken_for(caller: &str) -> String {
        passed_on("/", Some(known("operator/eve")), caller).unwrap().identity().unwrap().to_string()
    }

    #[test]
    fn a_local_user_of_a_standby_is_an_operator_but_no_node() {
        let (operates, attends) = ("/wardkeep.v1.Operator/GetFleet", "/wardkeep.v1.Stewardship/Attend");
        assert!(passed_on(operates, None, "supervisor/b").is_none());
        assert!(matches!(passed_on(attends, None, "supervisor/b"), Some(Caller::Unknown(_))));
        let stranger = Some(Caller::Unknown("it has no certificate".into()));
        assert!(matches!(passed_on(operates, stranger, "supervisor/b"), Some(Caller::Unknown(_))));
    }

    #[test]
    fn only_a_supervisor_can_say_for_whom_it_calls() {
        assert_eq!(taken_for("supervisor/b"), "operator/eve");
        for other in ["viewer/v", "node/n", "proxy/p", "client/c"] {
            assert_eq!(taken_for(other), other);
        }
    }
}
