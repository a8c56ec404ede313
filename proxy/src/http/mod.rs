//! The proxy for HTTP. A [`Front`] makes a call of each request, and gives that to the replicated channel.
//!
//! [`head`] checks a request and rewrites its headers. [`targets`] finds its service and its name, with [`slugs`]. [`problem`] has our own
//! replies, [`sessions`] keeps users with their copies, by [`cookies`] and [`homes`], [`assets`] finds the release of a page, and [`members`] talks to servers that are no wards.
//! [`buffering`] keeps slow visitors from their workers, and [`upgrade`] connects WebSockets.

mod assets;
mod buffering;
mod cookies;
mod head;
mod homes;
pub(super) mod members;
mod problem;
mod sessions;
mod slugs;
mod targets;
mod upgrade;

use std::{
    mem::DropGuard,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, request::Parts, uri::PathAndQuery};
use http_body::Body as _;
use ipnet::IpNet;
use tonic::{Status, body::Body};
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::outgoing::{CopyCalls, way_out::Owner};
use wardkeep_proto::{
    affinity::Home,
    error::ERROR_ID_KEY,
    headers::{self, find_header},
    protocol::http::{
        assets::is_hashed,
        check_paths, is_declared_safe, is_excepted, is_safe, leads_into_our_data,
        message::{Begun, HttpReply, HttpRequest},
        visit::holds_token,
    },
};

pub(super) use self::targets::Assignment;
use self::{
    problem::{Format, Refusal},
    sessions::{Sessions, home_of},
    targets::{Found, Targets},
    upgrade::Tunnel,
};
use super::{quick_stop::MayWrite, requests::Recording, route::Router};

/// A body of up to this size travels with its head, if it arrives within this time. Such a request can move on to another copy
/// until a byte of it has been sent.
const SHORT_BODY: (u64, Duration) = (32 << 10, Duration::from_millis(100));

const ERROR_ID: http::HeaderName = http::HeaderName::from_static(ERROR_ID_KEY);

/// What the user has said about HTTP.
#[derive(Clone, Default)]
pub(super) struct Settings {
    once: Vec<String>,
    safe: Vec<String>,
    pub(super) trusted_proxies: Vec<IpNet>,
    sessions: Sessions,
    buffers: bool,
}

impl Settings {
    /// The error says in one line what is wrong.
    pub(super) fn read(file: &ProxyFile) -> Result<Self, String> {
        check_paths(&file.once).map_err(|why| format!("once: {why}"))?;
        let network = |text: &String| {
            let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            network.map_err(|_| format!("the trusted proxy {text:?} is not like 127.0.0.1 or 10.0.0.0/8"))
        };
        let trusted_proxies = match &file.trusted_proxies {
            Some(named) => named.iter().map(network).collect::<Result<_, _>>()?,
            // As in gunicorn and uvicorn. Otherwise each visitor of a front proxy would look like localhost.
            None => vec![IpAddr::from(Ipv4Addr::LOCALHOST).into(), IpAddr::from(Ipv6Addr::LOCALHOST).into()],
        };
        // A server of HTTP/2 has no worker for each request.
        let buffers = file.buffering.unwrap_or(!file.http2) && !file.observe;
        Ok(Self {
            once: file.once.clone(),
            safe: file.safe_paths(),
            trusted_proxies,
            sessions: Sessions::read(file)?,
            buffers,
        })
    }

    /// Call it once, for the settings with which the process serves.
    pub(super) fn keep_sessions_through_upgrades(&self) {
        homes::share(self.sessions.homes.clone());
    }
}

/// Serves the HTTP requests of one port.
pub(super) struct Front {
    router: Arc<Router>,
    targets: Targets,
    settings: Settings,
}

impl Front {
    pub(super) fn new(router: Arc<Router>, assignment: Assignment, settings: Settings) -> Arc<Self> {
        Arc::new(Self { targets: Targets::new(router.channel.members(), assignment), router, settings })
    }

    /// `owner` is set at the way out of a program. `calls` are those of the caller, if that is a copy of a ward.
    pub(super) fn call(
        self: &Arc<Self>,
        mut request: Request<Body>,
        owner: Option<Owner>,
        calls: Option<Arc<CopyCalls>>,
    ) -> BoxFuture<'static, Response<Body>> {
        let front = self.clone();
        let format = Format::of(&request);
        let recording = self.router.record_http(&mut request);
        Box::pin(async move {
            let exchanged = front.exchange(request, owner.as_ref(), calls.as_ref(), &recording).await;
            match &exchanged {
                Err(Refusal::Error(error)) => recording.failed(error),
                Err(Refusal::Request(_, why)) => recording.rejected(why),
                _ => {}
            }
            recording.http_reply(exchanged.unwrap_or_else(|refusal| refusal.reply(format)))
        })
    }

    /// The way of a request, from its caller to the reply.
    async fn exchange(
        &self,
        request: Request<Body>,
        owner: Option<&Owner>,
        calls: Option<&Arc<CopyCalls>>,
        recording: &Recording,
    ) -> Result<Response<Body>, Refusal> {
        let (mut head, body) = request.into_parts();
        let mut call = Request::new(Body::empty());

        // 1. Check the request, and rewrite its headers for the program.
        if let Some(owner) = owner {
            self.router.admit_owner(owner, head.extensions.get(), call.headers_mut())?;
            call.headers_mut().extend(head.headers.remove(headers::SHADOW).map(|it| (headers::SHADOW, it)));
        }
        let has_body = !body.is_end_stream();
        let is_trusted =
            |peer| owner.is_some() || self.settings.trusted_proxies.iter().any(|it| it.contains(&peer));
        let checked = head::check(&mut head, has_body, is_trusted)?;
        if leads_into_our_data(head.uri.path()) {
            return Err(Refusal::Request(StatusCode::NOT_FOUND, "There is nothing at this address."));
        }

        // 2. Find its service and its route, whether it is safe, and its session.
        let target = match self.targets.find(checked.host(), &head.method, head.uri.path(), recording).await {
            Err(Refusal::Error(error)) => return Err(self.router.record(error).into()),
            found => found?,
        };
        let is_safe = is_safe(&head.method, has_body, checked.is_upgrade)
            && !target.is_excepted
            && !is_excepted(&self.settings.once, head.uri.path())
            && (target.is_declared_safe
                || is_declared_safe(&self.settings.safe, head.uri.path())
                || !holds_token(head.uri.path(), head.uri.query()));
        let may_write = head.extensions.remove::<MayWrite>();
        if is_safe {
            drop(may_write);
        }
        let sessions = &self.settings.sessions;
        let mut visit = sessions.begin(target.ward(), target.is_sticky, &head.headers, call.headers_mut());

        // 3. Receive as much of its body as need not keep a worker waiting.
        let may_buffer = self.settings.buffers && owner.is_none();
        let buffers = || may_buffer && self.router.most_workers(target.path.path()) <= buffering::FEW_WORKERS;
        let (tunnel, body) = if checked.is_upgrade {
            let (tunnel, body) = Tunnel::new();
            (Some(tunnel), Begun::new(body))
        } else if has_body && !checked.expects_continue {
            (None, Box::pin(receive(&head, body, &buffers)).await.map_err(Refusal::unreadable)?)
        } else {
            (None, Begun::new(body))
        };
        let request = into_call(head, body, is_safe, &target, &mut call);

        // 4. The channel sends it to one member or to several.
        let waiting = self.targets.waiting(&target);
        let reply = if is_safe && is_hashed(request.path()) {
            // Another release may answer, and that must not move a session.
            visit = None;
            Box::pin(assets::send(&self.router, call, request, calls, recording)).await
        } else {
            self.router.send_http(call, request, calls, recording).await
        };
        DropGuard::dismiss(waiting);

        // 5. Its caller gets the program's reply.
        let (mut reply, home) = self.for_caller(reply, visit.is_some())?;
        if let Some(tunnel) = tunnel
            && reply.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            tunnel.open_after(&mut reply, recording.clone());
        }
        // A short reply has arrived as a whole.
        if reply.body().size_hint().exact().is_none()
            && let Some(length) = buffering::length(reply.headers())
            && buffers()
        {
            reply = reply.map(|body| buffering::relieve(body, length));
        }
        if let Some((visit, home)) = visit.zip(home) {
            sessions.end(visit, home, reply.headers_mut());
        }
        if let Some(path) = self.targets.answered(target, reply.status()) {
            recording.routed(&path);
        }
        Ok(reply)
    }

    /// The program's reply out of the reply to a call. For a session, also where it has come from.
    fn for_caller(
        &self,
        mut reply: Response<Body>,
        is_session: bool,
    ) -> Result<(Response<Body>, Option<Home>), Refusal> {
        let Some(mut head) = reply.extensions_mut().remove::<HttpReply>() else {
            return Err(self.router.error_of(reply).into());
        };
        let home = if is_session { home_of(&head) } else { None };
        if let Some(id) = find_header(reply.headers(), &ERROR_ID) {
            head.headers.insert(ERROR_ID, id.clone());
        }

        let mut reply = Response::new(reply.into_body());
        *reply.status_mut() = head.status;
        *reply.headers_mut() = head.headers;
        Ok((reply, home))
    }
}

/// Reads a short body, or the beginning of one without a length. `buffers` says whether a slow one is received as a whole.
async fn receive(head: &Parts, body: Body, buffers: impl Fn() -> bool) -> Result<Begun<Body>, Status> {
    // A body of HTTP/2 does not know its length.
    let length = body.size_hint().exact().or_else(|| buffering::length(&head.headers));
    let (most, patience) = SHORT_BODY;
    if let Some(length) = length.filter(|length| *length > most) {
        let is_buffered =
            length <= buffering::MAX_BODY_BYTES && !buffering::may_be_resumed(head) && buffers();
        return Ok(Begun::new(if is_buffered { buffering::receive(body, length).await? } else { body }));
    }

    // If one without a length ends in time, the program gets it with a length. Some cannot read chunks.
    let limit = if length.is_some() { usize::MAX } else { most as usize };
    let mut body = Begun::new(body);
    body.fill(limit, patience).await?;
    if length.is_some() && !body.is_whole() && buffers() {
        body.fill(limit, buffering::IDLE_TIMEOUT).await?;
    }
    Ok(body)
}

/// Returns the request for the program, and gives its `call` all else.
fn into_call(
    head: Parts,
    mut body: Begun<Body>,
    is_safe: bool,
    target: &Found,
    call: &mut Request<Body>,
) -> Arc<HttpRequest> {
    let request = HttpRequest {
        method: head.method,
        target: head.uri.into_parts().path_and_query.unwrap_or(PathAndQuery::from_static("/")),
        headers: head.headers,
        is_whole: body.is_whole(),
        data: std::mem::take(&mut body.data),
        is_safe,
    };

    *call.method_mut() = Method::POST;
    *call.uri_mut() = target.path.clone();
    *call.extensions_mut() = head.extensions;
    *call.body_mut() = Body::new(body);
    // One of version 00, which has 55 bytes.
    if let Some(trace) = request.headers.get(headers::TRACEPARENT).filter(|it| it.len() == 55) {
        call.headers_mut().insert(headers::TRACEPARENT, trace.clone());
    }
    Arc::new(request)
}

/// The reply of a port that has no HTTP service.
pub(super) fn only_grpc(request: &Request<Body>) -> Response<Body> {
    Refusal::Request(StatusCode::MISDIRECTED_REQUEST, "This port serves only gRPC.")
        .reply(Format::of(request))
}
