//! Runs the attempts of one call. It carries out what the race decides, and tells the race what happens.

mod record;

use std::{
    future::poll_fn,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderMap, Response};
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use wardkeep_proto::{
    Error, error::Code, headers::LOST, protocol::http::status_in, requests, v1::AttemptReason,
};

use crate::{
    Attempt, AttemptList, AttemptPhase, Ending, Report, Winner,
    balance::{CallTargets, Subchannel},
    call::{AttemptOutcome, Call, Decision, Event, Outcome, Race, Shared, Verdict, attempt::RunningAttempt},
    connection::BoxFuture,
    is_deliberate,
    policy::rules,
    records::RecordCall,
    specificity,
};

/// How long an HTTP reply that is declined waits for a better one from a later attempt. Such requests have no deadline, and that
/// attempt may be at a server that is frozen. For an earlier attempt it waits to the end, as the caller would without a hedge.
const DECLINED_WAITS: Duration = Duration::from_secs(1);

/// An attempt that was started, and what became of it.
struct Started {
    attempt: RunningAttempt,
    /// `None` once it has ended, or was cancelled.
    running: Option<BoxFuture<AttemptOutcome>>,
    end: Option<End>,
    /// It is a hedge that its node has not taken.
    found_no_room: bool,
}

/// The end of an attempt, as far as its call is concerned.
struct End {
    took: Duration,
    phase: AttemptPhase,
    ending: Ending,
    /// `None` if it was withdrawn, or once the caller has its reply.
    outcome: Option<AttemptOutcome>,
    /// For a quorum: equal answers have the same number.
    answer: u32,
}

impl Started {
    fn end(&mut self, now: Instant, ending: Ending, outcome: Option<AttemptOutcome>, answer: u32) {
        let (took, phase) = (now - self.attempt.started, self.attempt.progress.phase());
        self.end = Some(End { took, phase, ending, outcome, answer });
    }

    fn summary(&self) -> Attempt {
        match &self.end {
            Some(end) => Attempt {
                phase: end.phase,
                found_no_room: self.found_no_room,
                ..self.attempt.describe(end.ending, end.took)
            },
            None => self.attempt.describe(Ending::Cancelled, self.attempt.started.elapsed()),
        }
    }
}

/// Waits until one of the attempts has ended. Returns its number and outcome, or `None` if none is running.
fn next_ended(begun: &mut [Started]) -> impl Future<Output = Option<(u32, AttemptOutcome)>> {
    poll_fn(|cx| {
        let mut is_over = true;
        // There are few, so all of them are polled each time.
        for begun in &mut *begun {
            let Some(running) = &mut begun.running else { continue };
            if let Poll::Ready(outcome) = running.as_mut().poll(cx) {
                begun.running = None;
                return Poll::Ready(Some((begun.attempt.number, outcome)));
            }
            is_over = false;
        }
        if is_over { Poll::Ready(None) } else { Poll::Pending }
    })
}

pub(crate) struct RunningAttempts {
    pub(crate) call: Arc<Call>,
    race: Race<Arc<Subchannel>>,
    /// Attempt `n` is at index `n - 1`.
    begun: Vec<Started>,
    /// The different answers, for a quorum.
    answers: Vec<Bytes>,
    /// The earliest attempt that was [declined](AttemptOutcome::Declined), and until when it waits.
    declined: Option<(u32, Instant)>,
    /// The status code of the reply that the caller got.
    pub(crate) delivered: Code,
    /// What cancelled attempts are compared with.
    pub(crate) verdict: Verdict,
    /// Set in a proxy. `noted` then has an entry for each of `begun`.
    record: Option<Arc<dyn RecordCall>>,
    noted: Vec<requests::Attempt>,
}

impl RunningAttempts {
    pub(crate) fn new(call: Call, targets: CallTargets, record: Option<Arc<dyn RecordCall>>) -> Self {
        Self {
            race: Race::new(call.rules, targets.links, targets.equals),
            call: Arc::new(call),
            begun: Vec::with_capacity(1),
            answers: Vec::new(),
            declined: None,
            delivered: Code::Ok,
            verdict: Verdict::default(),
            noted: Vec::with_capacity(record.is_some().into()),
            record,
        }
    }

    /// Runs the race to its end. Returns the reply for the caller, or `None` if all attempts failed.
    pub(crate) async fn run(&mut self) -> Option<Response<Body>> {
        let mut suspicions = self.call.rules.delay.map(|_| self.call.shared.members.suspicions());
        let mut decision = self.race.begin();
        let mut is_after_failure = false;
        loop {
            let stats = &self.call.shared.stats;
            match decision {
                Decision::Start(n) => (0..n).for_each(|_| self.start(is_after_failure)),
                Decision::Again(_) => {
                    stats.transparent.fetch_add(1, Relaxed);
                    self.start(true);
                }
                Decision::Withdraw(attempts) => attempts.into_iter().for_each(|n| self.withdraw(n)),
                Decision::Wait => {}
                Decision::Deliver(number) => {
                    stats.cancelled.fetch_add(self.race.running() as u64, Relaxed);
                    return self.deliver(self.earliest_if_declined(number));
                }
                Decision::GiveUp => return None,
            }
            let call = &self.call;
            let mut wake = self.race.wake_at().map(|at| call.started + at);
            let declined = self.declined.filter(|(number, _)| !self.has_running_before(*number));
            if let Some((number, until)) = declined {
                if until <= Instant::now() {
                    self.race.close_account(
                        call.started.elapsed(),
                        Some(number),
                        &mut call.shared.budget.lock(),
                    );
                    return self.deliver(number);
                }
                wake = Some(wake.map_or(until, |wake| wake.min(until)));
            }
            let event = tokio::select! {
                biased;
                Some((number, outcome)) = next_ended(&mut self.begun) => {
                    Some(self.ended(number, outcome))
                }
                () = call.began.notified(), if call.rules.tied.is_some() => self.find_begun(),
                Some(()) = at(wake) => {
                    declined.is_none_or(|(_, until)| wake < Some(until)).then_some(Event::Due)
                }
                Some(()) = async { suspicions.as_mut()?.changed().await.ok() }, if wake.is_some() => {
                    Some(Event::Suspicion)
                }
                else => return None,
            };
            let now = Instant::now();
            let passed = now.saturating_duration_since(self.call.started);
            let shared = &self.call.shared;
            let condition = |link: &Arc<Subchannel>| link.condition(now);
            let room = |link: &Arc<Subchannel>| link.room(now);
            is_after_failure = matches!(event, Some(Event::Ended(..)));
            decision = match event {
                Some(event) => {
                    self.race.step(passed, event, &mut shared.budget.lock(), &shared.stats, condition, room)
                }
                None => Decision::Wait,
            };
        }
    }

    fn has_running_before(&self, number: u32) -> bool {
        self.begun[..number as usize - 1].iter().any(|begun| begun.running.is_some())
    }

    /// Of the replies that are declined, the caller gets that of the earliest attempt.
    fn earliest_if_declined(&self, number: u32) -> u32 {
        let outcome = self.begun[number as usize - 1].end.as_ref().and_then(|end| end.outcome.as_ref());
        match (outcome, self.declined) {
            (Some(AttemptOutcome::Declined(..)), Some((earliest, _))) => earliest,
            _ => number,
        }
    }

    /// Starts the next attempt, at the member that the race has chosen.
    fn start(&mut self, is_after_failure: bool) {
        self.call.shared.stats.attempts.fetch_add(1, Relaxed);
        let number = self.begun.len() as u32 + 1;
        let is_alone = self.begun.iter().all(|begun| begun.running.is_none());
        let link = self.race.member(number).clone();
        let attempt = RunningAttempt::new(
            self.call.clone(),
            link,
            number,
            is_alone,
            self.race.room_needed(number),
            self.race.keeps_allowance(),
        );
        let running: BoxFuture<_> = Box::pin(attempt.clone().run());
        self.begun.push(Started { attempt, running: Some(running), end: None, found_no_room: false });

        if self.record.is_some() {
            let reason = if number == 1 {
                AttemptReason::First
            } else if is_alone || is_after_failure {
                AttemptReason::Retry
            } else if self.call.rules.delay.is_some() {
                AttemptReason::Hedge
            } else {
                AttemptReason::Parallel
            };
            self.noted.push(requests::Attempt { number, reason, ..Default::default() });
        }
    }

    fn withdraw(&mut self, number: u32) {
        let Shared { tasks, stats, .. } = &*self.call.shared;
        stats.withdrawn.fetch_add(1, Relaxed);
        let begun = &mut self.begun[number as usize - 1];
        begun.end(Instant::now(), Ending::Withdrawn, None, 0);
        if let Some(running) = begun.running.take()
            && let Some(rest) =
                begun.attempt.cancel(running, Ending::Withdrawn, self.verdict, tasks.room() > 0)
        {
            tasks.keep(1, rest);
        }
    }

    /// Notes how an attempt has ended.
    fn ended(&mut self, number: u32, mut outcome: AttemptOutcome) -> Event {
        let begun = &mut self.begun[number as usize - 1];
        let now = Instant::now();
        if begun.attempt.has_found_no_room(&outcome) {
            self.call.shared.stats.withdrawn.fetch_add(1, Relaxed);
            begun.end(now, Ending::Withdrawn, None, 0);
            begun.found_no_room = true;
            return Event::NoRoom(number);
        }
        begun.attempt.record_end(&outcome, now);
        if let Some(noted) = self.noted.get_mut(number as usize - 1) {
            record::note_end(noted, &mut outcome, begun.attempt.link.is_node());
        }
        let (ending, answer) = match &outcome {
            AttemptOutcome::Good(_, bytes) if self.call.rules.equal > 1 => {
                let known = self.answers.iter().position(|known| self.call.is_same_answer(known, bytes));
                if known.is_none() {
                    self.answers.push(bytes.clone());
                }
                (Ending::Answered, known.unwrap_or(self.answers.len() - 1) as u32)
            }
            AttemptOutcome::Good(..) => (Ending::Answered, 0),
            AttemptOutcome::Declined(..) => {
                let (earliest, _) = self.declined.get_or_insert((number, now + DECLINED_WAITS));
                *earliest = number.min(*earliest);
                (Ending::Answered, 0)
            }
            _ => (Ending::Failed(outcome.code()), 0),
        };
        let mut seen = begun.attempt.for_race(&outcome, answer);
        self.race.count_losses(seen, outcome.losses());
        // A `retryPolicy` goes by the code, which is not UNAVAILABLE for a reply that is not gRPC, for example.
        if self.call.rules.retry.is_some()
            && seen == (Outcome::Lost { never_sent: false })
            && outcome.code() != Code::Unavailable
        {
            seen = Outcome::Refused { code: outcome.code(), pushback: None, unbegun: false };
        }
        if !self.call.template.payload.can_be_resent() {
            seen = seen.without_resend();
            self.race.commit();
        }
        begun.end(now, ending, Some(outcome), answer);
        Event::Ended(number, seen)
    }

    /// Finds an attempt whose member has begun the work.
    fn find_begun(&self) -> Option<Event> {
        let mut begun = (1..).zip(&self.begun);
        let (number, _) =
            begun.find(|(_, b)| b.end.is_none() && b.attempt.progress.begun.swap(false, Relaxed))?;
        // Several attempts may have begun, but `Notify` only stores one notification.
        self.call.began.notify_one();
        Some(Event::Began(number))
    }

    fn deliver(&mut self, number: u32) -> Option<Response<Body>> {
        let (call, attempts) = (&self.call, self.begun.len() as u32);
        let begun = &mut self.begun[number as usize - 1];
        let end = begun.end.as_mut()?;
        let mut reply = match end.outcome.take()? {
            AttemptOutcome::Good(reply, _) => {
                end.ending = Ending::Won;
                reply
            }
            AttemptOutcome::Declined(code, reply) => {
                end.ending = Ending::Won;
                self.delivered = code;
                reply
            }
            AttemptOutcome::Refused(error, reply, _) => {
                call.record(&error);
                self.delivered = error.code();
                reply
            }
            AttemptOutcome::Failed(..) => return None,
        };
        // The attempts that are cancelled now can be compared with the winner's time.
        self.verdict.won_in = Some(end.took);
        begun.attempt.link.wins.fetch_add(1, Relaxed);
        reply.extensions_mut().insert(Winner {
            node: begun.attempt.link.peer.name.clone(),
            attempts,
            elapsed: call.started.elapsed(),
            sent_once: rules::sent_once(&call.method.plan, &call.rules).filter(|_| attempts == 1),
        });
        match self.noted.get_mut(number as usize - 1) {
            Some(noted) => noted.is_delivered = true,
            None => _ = reply.extensions_mut().insert(AttemptList(self.summaries())),
        }
        if self.delivered != Code::Ok {
            self.add_losses(reply.headers_mut());
        }
        Some(reply)
    }

    /// The member's own error, if all attempts have failed and it says everything: only one member was asked,
    /// or all gave the same error. The caller gets it unchanged, so its ID can be looked up at the member.
    pub(crate) fn common_error(&mut self) -> Option<Response<Body>> {
        if let Some(number) = self.reply_of_program() {
            return self.deliver(number);
        }
        let mut heard = Vec::new();
        for (number, begun) in (1..).zip(&self.begun) {
            let end = begun.end.as_ref()?;
            if end.ending != Ending::Withdrawn {
                heard.push((number, &begun.attempt.link, end.outcome.as_ref()?));
            }
        }
        if !self.call.method.plan.repeatable() && heard.iter().any(|(.., outcome)| outcome.is_unknown()) {
            // A refusal of another attempt must not hide that.
            return None;
        }
        let refused = |outcome: &AttemptOutcome| matches!(outcome, AttemptOutcome::Refused(..));
        // `max_by_key` returns the last of equal items. That is the member's latest answer.
        let telling =
            heard.iter().max_by_key(|(.., outcome)| (specificity(outcome.code()), refused(outcome)));
        let &(number, link, AttemptOutcome::Refused(error, ..)) = telling? else { return None };
        // Members may pass on the same error of a server behind them, or make equal errors of their own.
        let like =
            |other: &Error| other.id() == error.id() || (is_deliberate(error) && other.says_the_same(error));
        let same = |outcome: &AttemptOutcome| refused(outcome) && outcome.error().is_some_and(like);
        let one = heard.iter().all(|(_, other, _)| Arc::ptr_eq(other, link));
        let is_kept = self.call.keeps_status(error) && heard.iter().all(|(.., it)| it.error().is_some());
        (one || is_kept || heard.iter().all(|(.., outcome)| same(outcome))).then(|| self.deliver(number))?
    }

    /// The attempt with the best HTTP reply, if all have failed. Callers get a program's own page rather than our error.
    fn reply_of_program(&self) -> Option<u32> {
        let has_page = |begun: &Started| match begun.end.as_ref().and_then(|end| end.outcome.as_ref()) {
            Some(AttemptOutcome::Refused(_, reply, _)) => status_in(reply.headers()).is_some(),
            _ => false,
        };
        let failed = || self.begun.iter().rfind(|begun| has_page(begun)).map(|begun| begun.attempt.number);
        self.declined.map(|(number, _)| number).or_else(failed)
    }

    /// Tells the caller in the `head` of a failed reply how many servers have lost the call.
    pub(crate) fn add_losses(&self, head: &mut HeaderMap) {
        if self.race.losses() > 0 && self.call.shared.settings.shares_allowance {
            head.insert(LOST, self.race.losses().into());
        }
    }

    /// Whether the call is not sent again because it may have killed nodes.
    pub(crate) fn is_fatal(&self) -> bool {
        self.race.is_fatal()
    }

    /// What became of each attempt, for the caller and the observer.
    pub(crate) fn summaries(&self) -> Vec<Attempt> {
        self.begun.iter().map(Started::summary).collect()
    }

    /// What became of each attempt, for the error of a failed call.
    pub(crate) fn reports(&self) -> Vec<Report> {
        let report = |begun: &Started| {
            let outcome = begun.end.as_ref().and_then(|end| end.outcome.as_ref());
            let is_running = begun.end.is_none();
            Report {
                attempt: begun.summary(),
                uri: begun.attempt.link.peer.uri.clone(),
                error: outcome.and_then(AttemptOutcome::error).cloned(),
                answer: begun.end.as_ref().map_or(0, |end| end.answer),
                outcome_unknown: outcome.is_some_and(AttemptOutcome::is_unknown)
                    || (is_running && begun.attempt.progress.phase() > AttemptPhase::Connect),
            }
        };
        self.begun.iter().map(report).collect()
    }
}

/// Waits until this time. Returns `None` at once if there is none.
async fn at(time: Option<Instant>) -> Option<()> {
    sleep_until(time?).await;
    Some(())
}

impl Drop for RunningAttempts {
    /// Tells the budget if the call has had no result, and cancels the attempts that still run.
    fn drop(&mut self) {
        if let Some(record) = self.record.take() {
            record.sent(self.take_record());
        }
        if self.race.has_open_account() {
            self.race.close_account(self.call.started.elapsed(), None, &mut self.call.shared.budget.lock());
        }
        if self.begun.iter().all(|begun| begun.running.is_none()) {
            return;
        }
        let tasks = &self.call.shared.tasks;
        let (mut rest, room) = (FuturesUnordered::new(), tasks.room());
        for begun in &mut self.begun {
            if let Some(running) = begun.running.take() {
                let fits = rest.len() < room;
                rest.extend(begun.attempt.cancel(running, Ending::Cancelled, self.verdict, fits));
            }
        }
        if !rest.is_empty() {
            tasks.keep(rest.len() as u32, rest.collect());
        }
    }
}
