//! Picks the calls that are sent to the candidate after the old release has answered them. No caller waits for that.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, request::Parts};
use http_body_util::BodyExt as _;
use tokio::{
    sync::mpsc::{self, OwnedPermit},
    time::Instant,
};
use tonic::body::Body;
use wardkeep_proto::{
    affinity::Affinity,
    error::Code,
    framing::Framing,
    headers,
    protocol::http::{is_excepted, is_http, message::HttpRequest},
    sync::Mutex,
};
use wardkeep_server::boxed_service::BoxedService;

use super::{
    Mode, Reply, Tap,
    ask::{MAX_BYTES, Shadowed},
    compare::Sample,
    left,
    observe::{Ending, observed},
};
use crate::{
    serving::{self, pages::is_personal},
    ward::{CallProgress, Live, WardContext},
};

/// Most calls that wait to be shadowed. Further ones are left out.
pub(super) const QUEUE: usize = 16;

/// Nothing is shadowed while the ward is so busy, in percent.
const BUSY: usize = 80;

pub(super) fn is_busy(live: &Live) -> bool {
    live.call_queue.as_ref().and_then(|queue| queue.load()).is_some_and(|load| load >= BUSY)
}

/// Whether a call that the old release has ended like this is worth shadowing.
pub(super) fn is_comparable(old: &Ending) -> bool {
    old.body.is_some() && old.status.is_some_and(|it| it.code != Code::ResourceExhausted)
}

/// The place of a call in the queue.
struct Place {
    permit: OwnedPermit<Sample>,
    head: Parts,
    at_a_time: usize,
}

impl Tap {
    /// Serves a call with the old release, and keeps it for the candidate if it may be shadowed.
    pub(super) fn sample(self: Arc<Self>, live: &Live, request: Request<Body>) -> Reply {
        if !self.is_safe(&request)
            || self.sides.methods.get(request.uri().path()).is_some_and(|it| it.streams())
        {
            self.state.lock().other_calls += 1;
            if is_http(request.uri().path()) {
                return self.serve_write(live, request);
            }
            return live.service.serve(request);
        }
        self.state.lock().shadowable_calls += 1;

        let (head, body) = request.into_parts();
        let place = self.reserve(live, &head);
        let request = Request::from_parts(head, body);
        match place {
            None => live.service.serve(request),
            Some(place) if is_http(request.uri().path()) => {
                Box::pin(self.sample_http(live.service.clone(), request, place))
            }
            Some(place) => sample_grpc(&live.service, request, place),
        }
    }

    fn serve_write(self: Arc<Self>, live: &Live, request: Request<Body>) -> Reply {
        self.state.lock().open_writes += 1;
        observed(None, 0, live.service.serve(request), move |_| {
            let mut state = self.state.lock();
            state.open_writes -= 1;
            state.last_write = Some(Instant::now());
        })
    }

    fn reserve(&self, live: &Live, head: &Parts) -> Option<Place> {
        if is_busy(live) {
            return None;
        }
        let permit = self.samples.clone().try_reserve_owned().ok()?;
        let at_a_time = (live.incarnation.work().len() / self.sides.copies.max(1)).clamp(1, QUEUE);
        Some(Place { permit, head: self.copy_of(head)?, at_a_time })
    }

    async fn sample_http(
        self: Arc<Self>,
        old: BoxedService,
        request: Request<Body>,
        place: Place,
    ) -> Response<Body> {
        let visit = HttpRequest::of(&request).map(|it| HttpRequest::clone(it));
        if let Some(poll) = visit.as_ref().filter(|it| it.is_long_poll()) {
            self.state.lock().coverage.skipped(poll);
        }
        let rules = self.sides.old.record.rules.load_full();
        let affinity = Affinity::read(request.headers());
        let acts_for_user = |it: &HttpRequest| {
            is_personal(it, affinity, &place.head.headers) && !rules.is_safe_path(it.path())
        };
        let visit = visit.filter(|it| {
            it.is_whole
                && !is_excepted(&rules.once, it.path())
                && !self.is_long_poll(it)
                && !acts_for_user(it)
        });
        let Some(visit) = visit else {
            drop(place);
            self.state.lock().shadowable_calls -= 1;
            self.state.lock().other_calls += 1;
            return old.serve(request).await;
        };

        let is_personal = is_personal(&visit, affinity, &place.head.headers);
        // Otherwise the old copies would not know each other's sessions either.
        let stays_with_copy = self.sides.copies == 1 || affinity.is_some();
        let may_need_its_copy = is_personal && stays_with_copy || visit.has_token();
        let keep = move |old: Ending| {
            // Only now may it have turned out to be one.
            if !is_comparable(&old) || self.is_long_poll(&visit) {
                return;
            }
            let avoids_copies = is_personal || visit.has_query();
            let request = Shadowed { avoids_copies, ..Shadowed::of_http(place.head, visit) };
            place.permit.send(Sample {
                at_a_time: place.at_a_time,
                may_need_its_copy,
                ..Sample::new(request, old)
            });
        };
        observed(left(&request), MAX_BYTES, old.serve(request), keep).await
    }

    /// The head of the shadowed call. `None` if the candidate could not tell which rights it has.
    fn copy_of(&self, head: &Parts) -> Option<Parts> {
        let mut copy = head.clone();
        // With these, the real call would not end.
        let context = copy.extensions.remove::<WardContext>()?;
        copy.extensions.remove::<Arc<CallProgress>>();
        let sent = &mut copy.headers;
        for name in
            [headers::REQUEST_ID, headers::ATTEMPT, headers::RETRY, headers::DELIVERY, headers::PRIORITY]
        {
            sent.remove(name);
        }
        sent.insert(headers::SHADOW, HeaderValue::from_static("1"));
        sent.insert(headers::GRPC_ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        serving::prepare(sent, &context);
        if self.sides.needs_caller {
            let caller = context.caller()?;
            sent.insert(headers::ON_BEHALF_OF, caller.uri().parse().ok()?);
            sent.remove(headers::CALLER_IS_UP);
            sent.extend(caller.is_up().then(|| (headers::CALLER_IS_UP, HeaderValue::from_static("1"))));
        }
        Some(copy)
    }
}

fn sample_grpc(old: &BoxedService, request: Request<Body>, place: Place) -> Reply {
    let read = Arc::new(Mutex::new((Vec::new(), Framing::default())));
    let reading = read.clone();
    let request = request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let (kept, framing) = &mut *reading.lock();
            let chunk = frame.data_ref().map_or(&[][..], |chunk| chunk);
            framing.feed(chunk);
            if kept.len() + chunk.len() <= MAX_BYTES {
                kept.extend_from_slice(chunk);
            }
            frame
        }))
    });
    observed(left(&request), MAX_BYTES, old.serve(request), move |old| {
        let (body, framing) = std::mem::take(&mut *read.lock());
        if framing.begun == 1 && body.len() == framing.longest + 5 && is_comparable(&old) {
            let request = Shadowed::of_grpc(place.head, body.into());
            place.permit.send(Sample { at_a_time: place.at_a_time, ..Sample::new(request, old) });
        }
    })
}

/// Makes the shadowed calls of a tap.
pub(super) async fn run(tap: Arc<Tap>, mut queue: mpsc::Receiver<Sample>) {
    let mut running = FuturesUnordered::new();
    loop {
        let sample = tokio::select! {
            Some(_) = running.next() => continue,
            Some(sample) = queue.recv() => sample,
            else => return,
        };
        while running.len() >= sample.at_a_time {
            running.next().await;
        }
        if matches!(tap.state.lock().mode, Mode::Shadow | Mode::Canary) {
            let tap = &tap;
            running.push(async move {
                let _turn = tap.turn.read().await;
                tap.compare(&sample).await;
            });
        }
    }
}
