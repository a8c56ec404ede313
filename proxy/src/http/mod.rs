//! The proxy for HTTP. A [`Front`] puts each request into an envelope, gives that to the replicated channel, and takes the reply
//! out of its own.
//!
//! [`head`] checks a request and rewrites its headers. [`targets`] finds its service and its name, with [`slugs`]. [`problem`] has our own
//! replies, [`sessions`] keeps users with their copies, by [`cookies`] and [`homes`], [`assets`] finds the release of a page, and [`members`] talks to servers that are no wards.
//! [`buffering`] keeps slow visitors from their workers.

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

use std::{future::pending, io::Cursor, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Method, Request, Response, StatusCode, request::Parts};
use http_body::Body as _;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use ipnet::IpNet;
use tokio::{io::AsyncReadExt as _, sync::oneshot, time::sleep};
use tonic::{Status, body::Body};
use wardkeep_client::Replicated;
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::outgoing::{CopyCalls, way_out::Owner};
use wardkeep_proto::{
    error::ERROR_ID_KEY,
    headers::{self, find_header},
    protocol::http::{
        assets::is_hashed,
        check_paths,
        envelope::{Content, Part, Reader, malformed, read_fields, write_fields},
        is_excepted, is_safe, status_in,
    },
    tls::{Caller, Io},
};
use wardkeep_server::{
    http1::Upgrade,
    tunnel::{self, Received},
};

pub(super) use self::targets::Assignment;
use self::{
    head::Checked,
    problem::{Format, Refusal},
    sessions::{Sessions, home_of},
    targets::Targets,
};
use super::{quick_stop::MayWrite, requests::Recording, route::Router};

/// A body of up to this size travels with its head, if it arrives within this time. Such a request can move on to another copy
/// until a byte of it has been sent.
const SHORT_BODY: (u64, Duration) = (32 << 10, Duration::from_millis(100));

/// After an upgrade: how long the program may go on sending when the caller has closed its side.
const HALF_CLOSED_FOR: Duration = Duration::from_secs(30);

const ERROR_ID: http::HeaderName = http::HeaderName::from_static(ERROR_ID_KEY);

/// What the user has said about HTTP.
#[derive(Clone, Default)]
pub(super) struct Settings {
    once: Vec<String>,
    pub(super) trusted_proxies: Vec<IpNet>,
    sessions: Sessions,
    buffers: bool,
}

impl Settings {
    /// The error says in one line what is wrong.
    pub(super) fn read(file: &ProxyFile) -> Result<Self, String> {
        check_paths(&file.once).map_err(|why| format!("once: {why}"))?;
        let network = |text: &String| {
            let network = text.parse().or_else(|_| text.parse::<std::net::IpAddr>().map(IpNet::from));
            network.map_err(|_| format!("the trusted proxy {text:?} is not like 127.0.0.1 or 10.0.0.0/8"))
        };
        let trusted_proxies = file.trusted_proxies.iter().map(network).collect::<Result<_, _>>()?;
        // A server of HTTP/2 has no worker for each request.
        let buffers = file.buffering.unwrap_or(!file.http2) && !file.observe;
        Ok(Self { once: file.once.clone(), trusted_proxies, sessions: Sessions::read(file)?, buffers })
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

/// The body of a request, while it waits for the reply that asks for it.
struct Withheld {
    /// `None` for an upgrade, whose body is the connection.
    body: Option<Body>,
    release: oneshot::Sender<Body>,
}

impl Front {
    pub(super) fn new(
        router: Arc<Router>,
        channel: &Replicated,
        assignment: Assignment,
        settings: Settings,
    ) -> Arc<Self> {
        Arc::new(Self { router, targets: Targets::new(channel.members(), assignment), settings })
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

    async fn exchange(
        &self,
        request: Request<Body>,
        owner: Option<&Owner>,
        calls: Option<&Arc<CopyCalls>>,
        recording: &Recording,
    ) -> Result<Response<Body>, Refusal> {
        let (mut head, body) = request.into_parts();
        let mut envelope = Request::new(Body::empty());
        if let Some(owner) = owner {
            self.router.admit_owner(owner, head.extensions.get(), envelope.headers_mut())?;
            envelope
                .headers_mut()
                .extend(head.headers.remove(headers::SHADOW).map(|it| (headers::SHADOW, it)));
        }
        let has_body = !body.is_end_stream();
        let is_trusted =
            |peer| owner.is_some() || self.settings.trusted_proxies.iter().any(|it| it.contains(&peer));
        let checked = head::check(&mut head, has_body, is_trusted)?;
        let target = match self.targets.find(&checked.host, &head.method, head.uri.path(), recording).await {
            Err(Refusal::Error(error)) => return Err(self.router.record(error).into()),
            found => found?,
        };

        *envelope.method_mut() = Method::POST;
        *envelope.uri_mut() = target.path.clone();
        let is_safe = is_safe(&head.method, has_body, checked.is_upgrade)
            && !target.is_excepted
            && !is_excepted(&self.settings.once, head.uri.path());
        let may_write = head.extensions.remove::<MayWrite>();
        if is_safe {
            drop(may_write);
        }
        let is_asset = is_safe && is_hashed(head.uri.path());
        label(&mut envelope, &mut head, is_safe);
        let sessions = &self.settings.sessions;
        let mut visit =
            sessions.begin(target.ward(), target.is_sticky, &head.headers, envelope.headers_mut());
        let may_buffer = self.settings.buffers && owner.is_none();
        let buffers = || may_buffer && self.router.most_workers(target.path.path()) <= buffering::FEW_WORKERS;
        let withheld;
        (*envelope.body_mut(), withheld) =
            wrap(head, body, &checked, buffers).await.map_err(Refusal::unreadable)?;

        let waiting = self.targets.waiting(&target);
        let reply = if is_asset {
            // Another release may answer, and that must not move a session.
            visit = None;
            Box::pin(assets::send(&self.router, envelope, calls, recording)).await
        } else {
            self.router.send_envelope(envelope, calls, recording).await
        };
        waiting.got_reply();
        if status_in(reply.headers()).is_none() {
            return Err(self.router.error_of(reply).into());
        }
        let visit = visit.and_then(|visit| Some((visit, home_of(&reply)?)));
        let mut reply = unwrap(reply, withheld, recording)
            .await
            .map_err(|status| self.router.error_of(status.into_http()))?;
        // A short reply has arrived as a whole.
        if reply.body().size_hint().exact().is_none()
            && let Some(length) = buffering::length(reply.headers())
            && buffers()
        {
            reply = reply.map(|body| buffering::relieve(body, length));
        }
        if let Some((visit, home)) = visit {
            sessions.end(visit, home, reply.headers_mut());
        }
        if let Some(path) = self.targets.answered(target, reply.status()) {
            recording.routed(&path);
        }
        Ok(reply)
    }
}

/// Tells the channel and the node what they need to know without opening the envelope.
fn label(envelope: &mut Request<Body>, head: &mut Parts, is_safe: bool) {
    if let Some(caller) = head.extensions.remove::<Caller>() {
        envelope.extensions_mut().insert(caller);
    }
    let labels = envelope.headers_mut();
    if is_safe {
        labels.insert(headers::SAFE, HeaderValue::from_static("1"));
    }
    // One of version 00, which has 55 bytes.
    if let Some(trace) = find_header(&head.headers, &headers::TRACEPARENT).filter(|it| it.len() == 55) {
        labels.insert(headers::TRACEPARENT, trace.clone());
    }
}

/// The reply of a port that has no HTTP service.
pub(super) fn only_grpc(request: &Request<Body>) -> Response<Body> {
    Refusal::Request(StatusCode::MISDIRECTED_REQUEST, "This port serves only gRPC.")
        .reply(Format::of(request))
}

/// Makes the body of a request's envelope. `buffers` says whether a slow one is received first.
async fn wrap(
    head: Parts,
    mut body: Body,
    checked: &Checked,
    buffers: impl Fn() -> bool,
) -> Result<(Body, Option<Withheld>), Status> {
    let mut first = Part {
        method: if head.method == Method::GET {
            "GET".into()
        } else {
            Bytes::copy_from_slice(head.method.as_str().as_bytes())
        },
        target: head.uri.path_and_query().map_or_else(|| "/".into(), |target| target.to_string().into()),
        headers: write_fields(&head.headers),
        ..Part::default()
    };
    // A body of HTTP/2 does not know its length.
    let length = body.size_hint().exact().or_else(|| buffering::length(&head.headers));
    drop(head);
    if checked.is_upgrade || checked.expects_continue {
        let (release, released) = oneshot::channel();
        let frames = async {
            match released.await {
                Ok(body) => BodyStream::new(body),
                // The program has replied without it. The end of that reply ends this, too.
                Err(_) => pending().await,
            }
        };
        let later = StreamBody::new(Box::pin(frames).flatten_stream());
        let withheld = Withheld { body: checked.expects_continue.then_some(body), release };
        return Ok((first.followed_by(later, |status| status), Some(withheld)));
    }
    let (most, patience) = SHORT_BODY;
    match length {
        Some(length) if length <= most => {
            first.fill(&mut body, usize::MAX, patience).await?;
            if !first.is_last && buffers() {
                first.fill(&mut body, usize::MAX, buffering::IDLE_TIMEOUT).await?;
            }
        }
        Some(length) if length <= buffering::MAX_BODY_BYTES && buffers() => {
            body = Box::pin(buffering::receive(body, length)).await?;
        }
        Some(_) => {}
        // If it ends in time, the program gets it with a length. Some cannot read chunks.
        None => first.fill(&mut body, most as usize, patience).await?,
    }
    Ok((first.followed_by(body, |status| status), None))
}

/// Takes a reply out of its envelope.
async fn unwrap(
    envelope: Response<Body>,
    mut withheld: Option<Withheld>,
    recording: &Recording,
) -> Result<Response<Body>, Status> {
    let (mut outer, body) = envelope.into_parts();
    let mut reader = Reader::new(body);
    let mut first = reader.next().await?;
    if first.status == 100 {
        // hyper says `100 Continue` when the body is first read.
        if let Some(Withheld { body: Some(body), release }) = withheld.take() {
            _ = release.send(body);
        }
        first = reader.next().await?;
        outer.headers = reader.trailers.take().unwrap_or_default();
    }
    let mut reply = Response::new(Body::empty());
    let status = u16::try_from(first.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    *reply.status_mut() = status.ok_or_else(|| malformed("it has no status"))?;
    *reply.headers_mut() = read_fields(&first.headers)?;
    if let Some(id) = find_header(&outer.headers, &ERROR_ID) {
        reply.headers_mut().insert(ERROR_ID, id.clone());
    }
    let content = Content::new(&first, Some(reader));
    match withheld {
        Some(Withheld { release, .. }) if reply.status() == StatusCode::SWITCHING_PROTOCOLS => {
            let recording = recording.clone();
            reply
                .extensions_mut()
                .insert(Upgrade::new(|io, read| connect(io, read, release, content, recording).boxed()));
        }
        _ => *reply.body_mut() = Body::new(content),
    }
    Ok(reply)
}

/// Connects a caller to the program after an upgrade. `read` is what the caller has sent already.
async fn connect(
    io: Box<dyn Io>,
    read: Bytes,
    release: oneshot::Sender<Body>,
    content: Content,
    recording: Recording,
) {
    let (reading, writing) = tokio::io::split(io);
    let (is_open, closed) = oneshot::channel::<()>();
    let received = Received(Cursor::new(read).chain(reading)).map_frame(move |frame| {
        let _until_the_end = &is_open;
        frame
    });
    let received = Body::new(received.map_err(|error| Status::cancelled(error.to_string())));
    _ = release.send(recording.request_body(received));
    tokio::select! {
        () = tunnel::send(recording.reply_body(Body::new(content)), writing) => {}
        () = closed.then(|_| sleep(HALF_CLOSED_FOR)) => {}
    }
}
