//! Follows one request to its end, however that comes.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, Uri};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use tonic::{Status, body::Body, transport::server::TcpConnectInfo};
use wardkeep_proto::{
    Error,
    error::{Code, ERROR_ID_KEY, read_headers},
    headers::{GRPC_STATUS, TRACEPARENT, find_header},
    new_id, prefix,
    protocol::http::visit::is_navigation,
    requests::Attempt,
    sync::Mutex,
    tls::Caller,
    v1::{AttemptEnding, AttemptReason},
};
use wardkeep_server::{access, http2::RequestObserver, upgrade};
use wardkeep_transport::records::{RecordCall, SentCall};

use super::{
    Records,
    log_line::Head,
    record::{Record, Target},
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// What is longer is cut. The access log has the whole path.
const MAX_PATH_BYTES: usize = 256;
const MAX_ID_BYTES: usize = 128;

/// The request has ended when the last clone is dropped. The default records nothing.
#[derive(Clone, Default)]
pub(crate) struct Recording(Option<Arc<Open>>);

struct Open {
    records: Arc<Records>,
    /// Taken when this is dropped.
    record: Mutex<Option<Record>>,
    /// Set if there is an access log.
    head: Option<Box<Head>>,
}

impl Records {
    pub(crate) fn begin_http(self: &Arc<Self>, request: &mut Request<Body>) -> Recording {
        let shown = match request.uri().path_and_query() {
            Some(both) if self.keeps_queries => both.as_str(),
            _ => request.uri().path(),
        };
        let path = [prefix(request.method().as_str(), 16), " ", prefix(shown, MAX_PATH_BYTES)].concat();
        self.begin(Target::Http { path, call_path: None }, request)
    }

    pub(crate) fn begin_grpc(self: &Arc<Self>, request: &mut Request<Body>) -> Recording {
        self.begin(Target::Grpc(prefix(request.uri().path(), MAX_PATH_BYTES).to_owned()), request)
    }

    fn begin(self: &Arc<Self>, target: Target, request: &mut Request<Body>) -> Recording {
        let peer =
            || Some(request.extensions().get().and_then(TcpConnectInfo::remote_addr)?.ip().to_canonical());
        let is_trusted = |peer| self.trusted_proxies.iter().any(|it| it.contains(&peer));
        let text = |name| find_header(request.headers(), &name)?.to_str().ok();

        let is_page = matches!(target, Target::Http { .. }) && is_navigation(request.headers());
        let mut record = Record::new(target);
        record.has_rights_of_proxy =
            self.own_node.is_none() && request.extensions().get::<Caller>().is_none();
        record.is_page = is_page;
        if let Some(id) = text(TRACEPARENT).and_then(|text| text.get(3..35)) {
            id.clone_into(&mut record.trace_id);
        }
        if !self.trusted_proxies.is_empty() && peer().is_some_and(is_trusted) {
            prefix(text(REQUEST_ID).unwrap_or_default(), MAX_ID_BYTES).clone_into(&mut record.forwarded_id);
        }
        let head =
            self.log.is_some().then(|| Box::new(Head::of(request, peer(), is_trusted, self.keeps_queries)));

        let open = Open { records: self.clone(), record: Mutex::new(Some(record)), head };
        let recording = Recording(Some(Arc::new(open)));
        if !request.body().is_end_stream() {
            *request.body_mut() = recording.request_body(std::mem::take(request.body_mut()));
        }
        recording
    }
}

impl RequestObserver for Records {
    fn grace_is_over(&self) {
        // Otherwise only the port of a compose service closes, and the others go on.
        if upgrade::phase() != upgrade::Phase::Serving {
            self.cuts_requests.store(true, Relaxed);
        }
    }

    fn refused_head(self: Arc<Self>, from: Option<TcpConnectInfo>, status: StatusCode) {
        // nginx, too, logs a dash for what it could not read.
        let Ok(mut request) = Request::builder().method("-").uri("*").body(Body::empty()) else { return };
        if let Some(from) = from {
            request.extensions_mut().insert(from);
        }
        self.begin_http(&mut request).note(|record| {
            record.took = Some(record.arrived.elapsed());
            record.reply.http = Some(status.as_u16());
            record.reply.explain("", "The head of the request is too large, or is not valid.");
        });
    }
}

impl Recording {
    fn note(&self, change: impl FnOnce(&mut Record)) {
        if let Some(open) = &self.0 {
            open.note(change);
        }
    }

    /// Receives the attempts of the request.
    pub(crate) fn for_channel(&self) -> Option<Arc<dyn RecordCall>> {
        Some(self.0.clone()?)
    }

    /// An HTTP request has the ward and the route of a call with this path.
    pub(crate) fn routed(&self, path: &Uri) {
        self.note(|record| {
            if let Target::Http { call_path, .. } = &mut record.target {
                *call_path = path.path_and_query().cloned();
            }
        });
    }

    /// The proxy answers an HTTP request itself, with this error.
    pub(crate) fn failed(&self, error: &Error) {
        self.note(|record| {
            record.reply.set_error(error);
            record.is_denied = error.domain() == access::DOMAIN;
        });
    }

    /// The same for a mistake of the caller.
    pub(crate) fn rejected(&self, why: &str) {
        self.note(|record| record.reply.explain("", why));
    }

    /// Our own queue would have refused it without `--observe`.
    pub(crate) fn would_be_limited(&self) {
        self.note(|record| record.would_have.limited = true);
    }

    pub(crate) fn http_reply(self, reply: Response<Body>) -> Response<Body> {
        let in_memory = reply.body().size_hint().exact();
        self.note(|record| {
            record.took = Some(record.arrived.elapsed());
            record.reply.http = Some(reply.status().as_u16());
            record.reply_bytes = in_memory.unwrap_or_default();
            if record.reply.error.is_none()
                && let Some(delivered) = record.attempts.iter().find(|it| it.is_delivered)
            {
                record.reply.error.clone_from(&delivered.reply.error);
            }
        });
        if in_memory.is_some() { reply } else { reply.map(|body| self.reply_body(body)) }
    }

    pub(crate) fn grpc_reply(self, reply: Response<Body>) -> Response<Body> {
        self.note(|record| {
            record.took = Some(record.arrived.elapsed());
            read_grpc_status(record, reply.headers());
        });
        if reply.body().is_end_stream() { reply } else { reply.map(|body| self.reply_body(body)) }
    }

    /// Counts what the caller sends.
    pub(crate) fn request_body(&self, body: Body) -> Body {
        let Some(open) = &self.0 else { return body };
        // A body that nobody reads any more does not make the request last.
        let open = Arc::downgrade(open);
        Body::new(body.inspect_frame(move |frame| {
            Recording(open.upgrade()).note(|record| record.request_bytes += data_bytes(frame));
        }))
    }

    /// Counts what the caller gets. The request lasts as long as this body.
    pub(crate) fn reply_body(self, body: Body) -> Body {
        let Some(open) = self.0 else { return body };
        let failing = open.clone();
        let counted = body.inspect_frame(move |frame| {
            open.note(|record| match frame.trailers_ref() {
                Some(trailers) => read_grpc_status(record, trailers),
                None => record.reply_bytes += data_bytes(frame),
            })
        });
        Body::new(counted.inspect_err(move |status| failing.note(|record| note_cut_short(record, status))))
    }
}

fn data_bytes(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

fn note_cut_short(record: &mut Record, status: &Status) {
    // After an upgrade, either side may just close the connection.
    if record.reply.http != Some(101) {
        record.reply.code = Some(status.code().into());
        let id = status.metadata().get(ERROR_ID_KEY).and_then(|id| id.to_str().ok());
        record.reply.explain(id.unwrap_or_default(), "the reply was cut short");
    }
}

fn read_grpc_status(record: &mut Record, end: &HeaderMap) {
    let (Target::Grpc(_), Some(status)) = (&record.target, find_header(end, &GRPC_STATUS)) else { return };
    if status == "0" {
        record.reply.code = Some(Code::Ok);
    } else if let Some((error, _)) = read_headers(&mut end.clone()) {
        // The status of a plain server has our ID only beside it.
        let id = end.get(ERROR_ID_KEY).and_then(|id| id.to_str().ok());
        record.reply.code = Some(error.code());
        record.is_denied = error.domain() == access::DOMAIN;
        record.reply.explain(id.unwrap_or_default(), error.what());
    }
}

impl Open {
    fn note(&self, change: impl FnOnce(&mut Record)) {
        if let Some(record) = &mut *self.record.lock() {
            change(record);
        }
    }
}

impl RecordCall for Open {
    fn sent(&self, mut call: SentCall) {
        if let Some(node) = &self.records.own_node {
            for cancelled in call.attempts.iter_mut().filter(|it| it.ending == AttemptEnding::Cancelled) {
                node.complete(call.id, call.started, cancelled);
            }
        }

        self.note(|record| {
            call.attempts.iter_mut().for_each(|it| it.started_after += call.started - record.arrived);
            if record.id.is_nil() {
                record.id = call.id;
                record.request_id = call.request_id;
                record.not_hedged = call.not_hedged;
                record.would_have.hedged = call.would_have.hedged;
                record.would_have.retried = call.would_have.retried;
                record.attempts = call.attempts;
                return;
            }
            // Another node was asked for an asset. Its reply is used only if it has that.
            for attempt in call.attempts {
                let is_delivered = attempt.reply.http.is_some_and(|status| status < 400);
                record.attempts.iter_mut().for_each(|earlier| earlier.is_delivered &= !is_delivered);
                record.attempts.push(Attempt {
                    number: 0,
                    reason: AttemptReason::Retry,
                    is_delivered,
                    ..attempt
                });
            }
        });
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let Some(mut record) = self.record.lock().take() else { return };
        record.lasted = record.arrived.elapsed();
        record.attempts.shrink_to_fit();
        if self.records.cuts_requests.load(Relaxed) {
            record.is_cut_off = true;
            record.reply.code = Some(Code::Unavailable);
            record.reply.explain("", "wardkeep has cut it off when it stopped; see `grace` under [proxy]");
        }
        if record.id.is_nil() {
            record.id = new_id();
            record.request_id = record.id;
        }
        self.records.add(record, self.head.as_deref());
    }
}
