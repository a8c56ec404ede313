//! Sends calls that the old release has answered to the candidate, and compares the replies.
//!
//! If they differ, the old release is asked again, and not only the process that has answered. A field in which it then
//! disagrees with itself is noise for this request. If it does not, the candidate has to repeat its answer a few times, so
//! that one rare request can show a difference.

use std::{
    collections::{BTreeMap, BTreeSet},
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
use wardkeep_proto::{
    context::format_timeout,
    error::Code,
    fields::SHAPE,
    framing::Framing,
    headers,
    protocol::http::{is_http, is_marked_safe},
};

use super::{
    Mode, Tap, envelopes, left,
    observe::{Ending, Status, observed},
    replies,
    tally::{Finding, Side},
};
use crate::{
    request,
    serving::{self, OneCopy},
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

/// How often the old release has to repeat its answer. It is asked once more after a reversal, and once if the real
/// reply was compressed. So it carries out a request up to six times.
const REPEATS: usize = 3;

/// How often the candidate has to repeat its answer to confirm a difference.
const CONFIRMATIONS: usize = 4;

/// An extension of a request that asks the old release again.
#[derive(Clone)]
pub(super) struct Again;

/// Who gets a shadowed call.
#[derive(Clone, Copy)]
enum Asked {
    Candidate,
    /// The old release. Consecutive numbers choose different processes.
    Old(usize),
}

/// A call that the old release has answered.
pub(super) struct Sample {
    head: Parts,
    body: Bytes,
    old: Ending,
    /// How many calls each old copy had at that time. The candidate gets no more at once, so that the times compare.
    at_a_time: usize,
    /// The shadowed request differs from the real one so much that the old release has to answer it, too.
    is_changed: bool,
}

impl Tap {
    /// Serves a call with the old release, and keeps it for the candidate if it may be shadowed.
    pub(super) fn sample(&self, live: &Live, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (path, sides) = (request.uri().path(), &self.sides);
        let method = sides.methods.get(path);
        let is_safe = method.is_some_and(|it| it.no_side_effects)
            || sides.old.record.is_declared_safe(path)
            || sides.named.iter().any(|it| it == path);
        let http_rules = is_http(path).then(|| sides.old.record.rules.load_full());
        let is_safe = if http_rules.is_some() { is_marked_safe(request.headers()) } else { is_safe };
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
                if !is_whole || old.status.is_none_or(|it| it.code == Code::ResourceExhausted) {
                    return;
                }
                let (body, is_changed) = match http_rules.map(|rules| envelopes::shadowed(&body, &rules.once))
                {
                    None => (body.into(), false),
                    Some(Some(request)) => (request.envelope, request.was_conditional),
                    Some(None) => return,
                };
                place.send(Sample { head: copy, body, old, at_a_time, is_changed });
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
    async fn ask(&self, asked: Asked, sample: &Sample) -> Option<Ending> {
        let patience = PATIENCE + 10 * sample.old.took;
        let mut request = Request::from_parts(sample.head.clone(), Body::new(Full::new(sample.body.clone())));
        request.headers_mut().insert(headers::GRPC_TIMEOUT, format_timeout(patience));
        let reply = match (asked, &self.sides.control) {
            (Asked::Candidate, _) => {
                self.state().sent_to_candidate += 1;
                self.sides.new.serve(request)
            }
            (Asked::Old(turn), Some(control)) if turn % 2 == 0 => control.serve(request),
            (Asked::Old(turn), _) => {
                request.extensions_mut().insert(OneCopy(turn));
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
    async fn answer(&self, asked: Asked, sample: &Sample) -> Option<Ending> {
        self.ask(asked, sample).await.filter(is_answer)
    }

    fn differences(&self, sample: &Sample, one: &Ending, other: &Ending) -> BTreeSet<String> {
        replies::differences(&self.sides.types, sample.head.uri.path(), one, other)
    }

    /// Shadows one call. `None` if it says nothing.
    async fn compare(&self, sample: Sample) -> Option<()> {
        let (path, is_warm) = (sample.head.uri.path(), Instant::now() >= self.sides.warm_at);
        let is_readable =
            |reply: &Ending| !is_http(path) || !is_answer(reply) || envelopes::is_readable(reply);
        let is_compressed = sample.old.body.as_ref()?.first() == Some(&1) || !is_readable(&sample.old);
        let plain = if is_compressed || sample.is_changed {
            Some(self.answer(Asked::Old(1), &sample).await.filter(is_readable)?)
        } else {
            None
        };
        let old = plain.as_ref().unwrap_or(&sample.old);
        let new = self
            .ask(Asked::Candidate, &sample)
            .await
            .filter(|it| is_warm || it.status != Some(Status::LATE))?;
        let has_answers = is_answer(old) && is_answer(&new);
        let findings =
            if has_answers { self.examine(&sample, old, &new, is_warm).await? } else { BTreeMap::new() };
        let says_nothing =
            |(name, finding): (&String, &Finding)| replies::is_whole(name) && *finding != Finding::Difference;
        let mut to_confirm = {
            let mut state = self.state();
            let counts = state.shadow.of(path);
            counts.count(Side::Old, &sample.old, is_warm);
            counts.count(Side::New, &new, is_warm);
            counts.not_compared += u64::from(!has_answers || findings.iter().any(says_nothing));
            counts.count_findings(findings)
        };
        for _ in 0..CONFIRMATIONS {
            to_confirm.first()?;
            let changed = self.differences(&sample, &new, &self.answer(Asked::Candidate, &sample).await?);
            to_confirm.retain(|name| !replies::covers(&changed, name));
        }
        to_confirm.iter().for_each(|name| self.state().shadow.of(path).field(name).confirmed = true);
        Some(())
    }

    /// Finds the fields in which two answers differ, and which of those are noise. `None` if the old release does not
    /// answer again.
    async fn examine(
        &self,
        sample: &Sample,
        old: &Ending,
        new: &Ending,
        is_warm: bool,
    ) -> Option<BTreeMap<String, Finding>> {
        let mut differing = self.differences(sample, old, new);
        let extras = replies::extras(&self.sides.types, old);
        let (mut findings, mut open) = (BTreeMap::new(), Vec::new());
        let first_turn = {
            let mut state = self.state();
            let counts = state.shadow.of(sample.head.uri.path());
            let known_extras = counts.know(extras);
            // A process that has just started may not have set all fields yet, such as its uptime.
            differing.retain(|name| {
                !replies::is_addition(name, known_extras) && (is_warm || !name.ends_with(SHAPE))
            });
            for name in differing {
                match counts.settled(&name) {
                    Some(finding) => _ = findings.insert(name, finding),
                    None => open.push(name),
                }
            }
            // The control is first, because no caller waits for it.
            if self.sides.control.is_some() { 0 } else { counts.calls() as usize }
        };
        let (mut repeats, mut reversed) = (0, Vec::new());
        for turn in first_turn..first_turn + REPEATS {
            if open.is_empty() {
                break;
            }
            let Some(again) = self.answer(Asked::Old(turn), sample).await else { continue };
            repeats += 1;
            let from_old = self.differences(sample, old, &again);
            let noisy = Vec::from_iter(open.extract_if(.., |name| replies::covers(&from_old, name)));
            let from_new = self.differences(sample, &again, new);
            findings.extend(noisy.iter().map(|name| (name.clone(), Finding::Noise)));
            reversed.extend(
                noisy.into_iter().filter(|name| !replies::covers(&from_new, name)).map(|name| (name, turn)),
            );
        }
        // A field with few values often meets the candidate's by chance. That would hide its differences for other requests.
        if let Some((_, turn)) = reversed.first()
            && let Some(again) = self.answer(Asked::Old(*turn), sample).await
        {
            let (from_new, turn) = (self.differences(sample, &again, new), *turn);
            reversed.retain(|(name, seen_at)| *seen_at != turn || !replies::covers(&from_new, name));
        }
        findings.extend(reversed.into_iter().map(|(name, _)| (name, Finding::Reversal)));
        if !open.is_empty() && repeats == 0 {
            return None;
        }
        findings.extend(open.into_iter().map(|name| (name, Finding::Difference)));
        // The shape matters only where the value is noise.
        let all = findings.clone();
        findings.retain(|name, _| {
            name.strip_suffix(SHAPE).is_none_or(|of| all.get(of) != Some(&Finding::Difference))
        });
        Some(findings)
    }
}

fn is_answer(ending: &Ending) -> bool {
    ending.status.is_some_and(|status| !status.is_failure)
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
