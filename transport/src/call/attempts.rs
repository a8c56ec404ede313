//! Runs the attempts of one call.
//!
//! Most calls are answered by their first attempt, in time. Only the others get a [`Race`]: see [`racing`].

mod racing;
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
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tonic::body::Body;
use wardkeep_balance::{
    AttemptPhase,
    policy::rules,
    race::{Race, account_for_first_answer},
    specificity,
};
use wardkeep_proto::{
    Error,
    attempt::AttemptOptions,
    error::Code,
    headers::LOST,
    protocol::http::message::HttpReply,
    requests,
    v1::{AttemptReason, NotHedged},
};

use self::racing::News;
use crate::{
    Attempt, AttemptList, Ending, Report, Winner,
    call::{AttemptOutcome, Call, Verdict, attempt::RunningAttempt},
    connection::BoxFuture,
    is_deliberate,
    members::{CallTargets, Endpoint},
    records::RecordCall,
};

/// An attempt that was started, and what became of it.
struct Started {
    attempt: RunningAttempt,
    /// `None` once it has ended, or was cancelled.
    running: Option<BoxFuture<AttemptOutcome>>,
    end: Option<End>,
    /// It is a hedge that its node has not taken.
    found_no_room: bool,
    reason: AttemptReason,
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

    fn outcome(&self) -> Option<&AttemptOutcome> {
        self.end.as_ref()?.outcome.as_ref()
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

type CallRace = Race<Arc<Endpoint>>;

pub(crate) struct RunningAttempts {
    pub(crate) call: Arc<Call>,
    targets: CallTargets,
    /// `None` while the first attempt is the only one, and is neither late nor has failed.
    race: Option<Box<CallRace>>,
    /// The race also has the members that were not compared.
    has_all_members: bool,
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
    pub(crate) fn new(call: Arc<Call>, targets: CallTargets, record: Option<Arc<dyn RecordCall>>) -> Self {
        Self {
            call,
            targets,
            race: None,
            has_all_members: false,
            begun: Vec::with_capacity(1),
            answers: Vec::new(),
            declined: None,
            delivered: Code::Ok,
            verdict: Verdict::default(),
            noted: Vec::with_capacity(record.is_some().into()),
            record,
        }
    }

    /// Returns the reply for the caller, or `None` if all attempts have failed.
    pub(crate) async fn run(&mut self, now: Instant) -> Option<Response<Body>> {
        let mut suspicions = self.call.rules.delay.map(|_| self.call.shared.members.suspicions());
        if !self.call.rules.begins_alone() {
            return Box::pin(self.race(None, suspicions)).await;
        }

        let has_equals = self.has_equals();
        let keeps_allowance = self.call.rules.keeps_allowance(has_equals, self.call.rules.most == 1);
        self.start(self.targets.first().clone(), false, None, keeps_allowance, now);
        let may_hedge = has_equals || self.call.rules.shares_members;
        let delay = if may_hedge && self.call.rules.most > 1 { self.call.rules.first_delay() } else { None };
        let late_at = delay.map(|delay| self.call.started + delay);

        let news = tokio::select! {
            biased;
            Some((_, outcome)) = next_ended(&mut self.begun) => match outcome {
                AttemptOutcome::Good(..) => return self.deliver_first(outcome),
                _ => News::Ended(1, Box::new(outcome)),
            },
            Some(()) = at(late_at) => News::Due,
            Some(()) = suspected(&mut suspicions), if late_at.is_some() => News::Suspicion,
            else => return None,
        };
        Box::pin(self.race(Some(news), suspicions)).await
    }

    /// Whether copies may go to another member than the first.
    fn has_equals(&self) -> bool {
        self.call.rules.repeatable && self.call.rules.targets > 1 && self.targets.has_equals()
    }

    /// `None` if the call has been at several members at once.
    pub(crate) fn why_not_hedged(&self) -> Option<NotHedged> {
        let is_hedge = |it: &Started| {
            !it.found_no_room && matches!(it.reason, AttemptReason::Hedge | AttemptReason::Parallel)
        };
        let reason = match &self.race {
            Some(_) if self.begun.iter().any(is_hedge) => return None,
            Some(race) => race.why_not_hedged(),
            None => self.call.rules.why_never_hedged(1, self.has_equals()).unwrap_or(NotHedged::NotLate),
        };
        (reason != NotHedged::Unspecified).then_some(reason)
    }

    /// The first attempt has been answered, and the call needs no race.
    fn deliver_first(&mut self, mut outcome: AttemptOutcome) -> Option<Response<Body>> {
        let now = Instant::now();
        self.note_end(1, &mut outcome, now);
        self.begun[0].end(now, Ending::Answered, Some(outcome), 0);
        account_for_first_answer(
            &self.call.rules,
            now - self.call.started,
            &mut self.call.shared.budget.lock(),
        );
        self.deliver(1, now)
    }

    /// Starts the next attempt.
    fn start(
        &mut self,
        link: Arc<Endpoint>,
        is_after_failure: bool,
        room_needed: Option<usize>,
        keeps_allowance: bool,
        now: Instant,
    ) {
        self.call.shared.stats.attempts.fetch_add(1, Relaxed);
        let number = self.begun.len() as u32 + 1;
        let is_alone = self.begun.iter().all(|begun| begun.running.is_none());
        link.asked(now, number as usize <= self.call.rules.first);

        let attempt = RunningAttempt {
            call: self.call.clone(),
            link,
            number,
            is_alone,
            options: AttemptOptions {
                is_retry: number > 1 && is_alone,
                room_needed,
                keeps_allowance,
                is_recorded: self.record.is_some(),
                is_tied: self.call.rules.tied.is_some(),
            },
            started: now,
            progress: Arc::default(),
        };
        let running: BoxFuture<_> = Box::pin(attempt.clone().run());
        let reason = if number == 1 {
            AttemptReason::First
        } else if is_alone || is_after_failure {
            AttemptReason::Retry
        } else if self.call.rules.delay.is_some() && number as usize > self.call.rules.first {
            AttemptReason::Hedge
        } else {
            AttemptReason::Parallel
        };
        self.begun.push(Started { attempt, running: Some(running), end: None, found_no_room: false, reason });

        if self.record.is_some() {
            self.noted.push(requests::Attempt { number, reason, ..Default::default() });
        }
    }

    /// Tells the member's health and the record how an attempt has ended.
    fn note_end(&mut self, number: u32, outcome: &mut AttemptOutcome, now: Instant) {
        let attempt = &self.begun[number as usize - 1].attempt;
        attempt.record_end(outcome, now);
        if let Some(noted) = self.noted.get_mut(number as usize - 1) {
            record::note_end(noted, outcome, attempt.link.is_node());
        }
    }

    fn deliver(&mut self, number: u32, now: Instant) -> Option<Response<Body>> {
        let (call, attempts) = (&self.call, self.begun.len() as u32);
        // An HTTP reply has no `Winner`.
        let not_hedged = if call.template.http.is_none() { self.why_not_hedged() } else { None };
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
        // An HTTP reply names its member itself.
        if call.template.http.is_none() {
            reply.extensions_mut().insert(Winner {
                node: begun.attempt.link.peer.name.clone(),
                attempts,
                elapsed: now - call.started,
                sent_once: rules::sent_once(&call.method.plan, &call.rules).filter(|_| attempts == 1),
                not_hedged,
            });
        }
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
            return self.deliver(number, Instant::now());
        }
        let mut heard = Vec::new();
        for (number, begun) in (1..).zip(&self.begun) {
            let end = begun.end.as_ref()?;
            if end.ending != Ending::Withdrawn {
                heard.push((number, &begun.attempt.link, end.outcome.as_ref()?));
            }
        }
        if !self.call.method.plan.may_overlap() && heard.iter().any(|(.., outcome)| outcome.is_unknown()) {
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
        (one || is_kept || heard.iter().all(|(.., outcome)| same(outcome)))
            .then(|| self.deliver(number, Instant::now()))?
    }

    /// The attempt with the best HTTP reply, if all have failed. Callers get a program's own page rather than our error.
    fn reply_of_program(&self) -> Option<u32> {
        let has_page = |begun: &Started| match begun.outcome() {
            Some(AttemptOutcome::Refused(_, reply, _)) => HttpReply::of(reply).is_some(),
            _ => false,
        };
        let failed = || self.begun.iter().rfind(|begun| has_page(begun)).map(|begun| begun.attempt.number);
        self.declined.map(|(number, _)| number).or_else(failed)
    }

    /// Tells the caller in the `head` of a failed reply how many servers have lost the call.
    pub(crate) fn add_losses(&self, head: &mut HeaderMap) {
        let losses = self.race.as_ref().map_or(0, |race| race.losses());
        if losses > 0 && self.call.shared.settings.shares_allowance {
            head.insert(LOST, losses.into());
        }
    }

    /// Whether the call is not sent again because it may have killed nodes.
    pub(crate) fn is_fatal(&self) -> bool {
        self.race.as_ref().is_some_and(|race| race.is_fatal())
    }

    /// What became of each attempt, for the caller and the observer.
    pub(crate) fn summaries(&self) -> Vec<Attempt> {
        self.begun.iter().map(Started::summary).collect()
    }

    /// What became of each attempt, for the error of a failed call.
    pub(crate) fn reports(&self) -> Vec<Report> {
        let report = |begun: &Started| {
            let outcome = begun.outcome();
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

/// Waits until some member has become suspected. Returns `None` at once if the call does not ask.
async fn suspected(suspicions: &mut Option<watch::Receiver<u64>>) -> Option<()> {
    suspicions.as_mut()?.changed().await.ok()
}

impl Drop for RunningAttempts {
    /// Tells the budget if the call has had no result, and cancels the attempts that still run.
    fn drop(&mut self) {
        let is_running = self.begun.iter().any(|begun| begun.running.is_some());
        if is_running && self.race.is_none() {
            self.race = Some(self.begin_race().0);
        }
        if let Some(record) = self.record.take() {
            record.sent(self.take_record());
        }
        if let Some(race) = self.race.as_mut().filter(|race| race.has_open_account()) {
            race.close_account(self.call.started.elapsed(), None, &mut self.call.shared.budget.lock());
        }
        if !is_running {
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
