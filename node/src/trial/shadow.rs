//! Sends calls that the old release has answered to the candidate, and compares the replies.
//!
//! If they differ, the old release is asked again. A field in which it then disagrees with itself is noise. If it does
//! not, both are asked a few more times, so that one rare request can show a difference.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, request::Parts};
use http_body_util::{BodyExt as _, Full};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};
use tonic::body::Body;
use wardkeep_proto::{context::format_timeout, error::Code, framing::Framing, headers};

use super::{
    Mode, Tap, left,
    observe::{Ending, Status, observed},
    tally::Side,
};
use crate::{
    request, serving,
    ward::{CallProgress, Live, WardContext},
};

/// Most calls that wait to be shadowed. Further ones are left out.
pub(super) const QUEUE: usize = 16;

/// Calls with a longer request or reply are left out.
const MAX_BYTES: usize = 4 << 20;

/// Nothing is shadowed while the ward is so busy, in percent.
const BUSY: usize = 80;

/// A call may take this long, and ten times as long as it took the old release.
const PATIENCE: Duration = Duration::from_secs(1);

/// How often both releases have to repeat their answers to confirm a difference.
const CONFIRMATIONS: usize = 4;

/// An extension of a request that asks the old release again.
#[derive(Clone)]
pub(super) struct Again;

/// A call that the old release has answered.
pub(super) struct Sample {
    head: Parts,
    body: Bytes,
    old: Ending,
    /// How many calls each old copy had at that time. The candidate gets no more at once, so that the times compare.
    at_a_time: usize,
}

impl Tap {
    /// Serves a call with the old release, and keeps it for the candidate if it may be shadowed.
    pub(super) fn sample(&self, live: &Live, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (path, sides) = (request.uri().path(), &self.sides);
        let method = sides.methods.get(path);
        let is_safe = method.is_some_and(|it| it.no_side_effects) || sides.named.iter().any(|it| it == path);
        if !is_safe || method.is_some_and(|it| it.streams()) {
            self.state().other_calls += 1;
            return live.service.serve(request);
        }
        self.state().shadowable_calls += 1;
        let is_busy =
            live.call_queue.as_ref().and_then(|queue| queue.load()).is_some_and(|load| load >= BUSY);
        let (left, (head, body)) = (left(&request), request.into_parts());
        let place = self.samples.clone().try_reserve_owned().ok().filter(|_| !is_busy);
        let Some((place, copy)) = place.and_then(|place| Some((place, self.copy_of(&head)?))) else {
            return live.service.serve(Request::from_parts(head, body));
        };
        let at_a_time = (live.incarnation.work().len() / sides.copies).clamp(1, QUEUE);
        let read = Arc::new(Mutex::new((Vec::new(), Framing::default())));
        let reading = read.clone();
        let body = body.map_frame(move |frame| {
            let (kept, framing) = &mut *reading.lock().unwrap_or_else(PoisonError::into_inner);
            let chunk = frame.data_ref().map_or(&[][..], |chunk| chunk);
            framing.feed(chunk);
            if kept.len() + chunk.len() <= MAX_BYTES {
                kept.extend_from_slice(chunk);
            }
            frame
        });
        observed(
            left,
            MAX_BYTES,
            live.service.serve(Request::from_parts(head, Body::new(body))),
            move |old| {
                let (body, framing) =
                    std::mem::take(&mut *read.lock().unwrap_or_else(PoisonError::into_inner));
                let is_whole = framing.begun == 1 && body.len() == framing.longest + 5 && old.body.is_some();
                if is_whole && old.status.is_some_and(|it| it.code != Code::ResourceExhausted) {
                    place.send(Sample { head: copy, body: body.into(), old, at_a_time });
                }
            },
        )
    }

    /// The head of the shadowed call. `None` if the candidate could not tell which rights it has.
    fn copy_of(&self, head: &Parts) -> Option<Parts> {
        let mut copy = head.clone();
        // With these, the real call would not end.
        let context = copy.extensions.remove::<WardContext>()?;
        copy.extensions.remove::<Arc<CallProgress>>();
        copy.extensions.insert(Again);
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
            sent.insert(headers::ON_BEHALF_OF, context.caller()?.uri().parse().ok()?);
        }
        Some(copy)
    }

    /// `None` if the call was refused before it began.
    async fn ask(&self, side: Side, sample: &Sample) -> Option<Ending> {
        let patience = PATIENCE + 10 * sample.old.took;
        let mut request = Request::from_parts(sample.head.clone(), Body::new(Full::new(sample.body.clone())));
        request.headers_mut().insert(headers::GRPC_TIMEOUT, format_timeout(patience));
        let reply = match side {
            Side::New => self.sides.new.serve(request),
            Side::Old => {
                request.headers_mut().remove(headers::ON_BEHALF_OF);
                request::serve(self.sides.old.current.load_full()?, &self.sides.attempts, None, request)
            }
        };
        let (report, ending) = oneshot::channel();
        let reply = observed(Some(patience), MAX_BYTES, reply, |ending| _ = report.send(ending));
        let read = async {
            let mut body = reply.await.into_body();
            while let Some(Ok(_)) = body.frame().await {}
        };
        let _ = timeout(patience, read).await;
        ending.await.ok().filter(|ending| ending.status.is_some())
    }

    /// Asks once more. `None` if that gives no answer to compare.
    async fn answer(&self, side: Side, sample: &Sample) -> Option<Ending> {
        self.ask(side, sample).await.filter(is_answer)
    }

    /// The fields in which two answers differ.
    fn differences(&self, path: &str, one: &Ending, other: &Ending) -> BTreeSet<String> {
        if one.status != other.status {
            return ["@status".to_owned()].into();
        }
        let found = match (one.message(), other.message()) {
            (Some(one), Some(other)) => self.sides.types.differences(path, one, other),
            _ if one.body == other.body => BTreeSet::new(),
            _ => [String::new()].into(),
        };
        // A field that the old release does not know is named by its number.
        let is_new = |name: &String| name.rsplit('.').next().is_some_and(|it| it.parse::<u32>().is_ok());
        let named = |name: String| if name.is_empty() { "@reply".to_owned() } else { name };
        found.into_iter().filter(|name| !is_new(name)).map(named).collect()
    }

    /// Shadows one call. `None` if it cannot be compared.
    async fn compare(&self, sample: Sample) -> Option<()> {
        let (path, is_warm) = (sample.head.uri.path(), Instant::now() >= self.sides.warm_at);
        let is_compressed = sample.old.body.as_ref()?.first() == Some(&1);
        let plain = if is_compressed { Some(self.answer(Side::Old, &sample).await?) } else { None };
        let old = plain.as_ref().unwrap_or(&sample.old);
        let new =
            self.ask(Side::New, &sample).await.filter(|it| is_warm || it.status != Some(Status::LATE))?;
        let differing = if is_answer(old) && is_answer(&new) {
            self.differences(path, old, &new)
        } else {
            BTreeSet::new()
        };
        let known = self.state().shadow.of(path).known_noise(&differing);
        let noise = match known {
            Some(noise) => noise,
            None => self.differences(path, old, &self.answer(Side::Old, &sample).await?),
        };
        let mut to_confirm = BTreeSet::new();
        {
            let mut state = self.state();
            let counts = state.shadow.of(path);
            counts.count(Side::Old, &sample.old, is_warm);
            counts.count(Side::New, &new, is_warm);
            for name in differing {
                let (is_noise, field) = (noise.iter().any(|it| overlap(it, &name)), counts.field(&name));
                field.noise += u64::from(is_noise);
                field.differences += u64::from(!is_noise);
                to_confirm.extend(Some(name).filter(|_| field.noise == 0 && !field.confirmed));
            }
        }
        for (side, first) in [(Side::New, &new), (Side::Old, old)].repeat(CONFIRMATIONS) {
            to_confirm.first()?;
            let changed = self.differences(path, first, &self.answer(side, &sample).await?);
            to_confirm.retain(|name| !changed.iter().any(|it| overlap(it, name)));
        }
        to_confirm.iter().for_each(|name| self.state().shadow.of(path).field(name).confirmed = true);
        Some(())
    }
}

fn is_answer(ending: &Ending) -> bool {
    ending.status.is_some_and(|status| !status.is_failure)
}

/// Whether one field is the other, or has it inside. A list whose length varies is named without its fields.
fn overlap(one: &str, other: &str) -> bool {
    one.starts_with('@') || one.split('.').zip(other.split('.')).all(|(one, other)| one == other)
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
        if tap.state().mode == Mode::Shadow {
            running.push(tap.compare(sample));
        }
    }
}
