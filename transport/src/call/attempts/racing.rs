//! A call with more than its first attempt. This carries out what its race decides, and tells the race what happens.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::Response;
use tokio::{sync::watch, time::Instant};
use tonic::body::Body;
use wardkeep_balance::race::{Decision, Event, Outcome, Race};
use wardkeep_proto::error::Code;

use super::{CallRace, RunningAttempts, at, next_ended, suspected};
use crate::{
    Ending,
    call::{AttemptOutcome, Shared},
    members::{Endpoint, Order},
};

/// How long an HTTP reply that is declined waits for a better one from a later attempt. Such requests have no deadline, and that
/// attempt may be at a server that is frozen. For an earlier attempt it waits to the end, as the caller would without a hedge.
const DECLINED_WAITS: Duration = Duration::from_secs(1);

/// What a call has waited for.
pub(super) enum News {
    Ended(u32, Box<AttemptOutcome>),
    /// A member has begun the work of a tied attempt.
    Began,
    Due,
    Suspicion,
    /// A reply that is declined has waited long enough for a better one.
    DeclinedStands(u32),
}

impl RunningAttempts {
    /// The race as it is at the start of the call, and its first decision.
    pub(super) fn begin_race(&self) -> (Box<CallRace>, Decision) {
        let Order { links, equals } = self.targets.order();
        let mut race = Box::new(Race::new(self.call.rules, links, equals));
        let decision = race.begin();
        (race, decision)
    }

    /// Runs the race to its end. `news` is set if the first attempt has been started already.
    pub(super) async fn race(
        &mut self,
        news: Option<News>,
        mut suspicions: Option<watch::Receiver<u64>>,
    ) -> Option<Response<Body>> {
        let (race, first_decision) = self.begin_race();
        self.race = Some(race);
        let mut is_after_failure = matches!(news, Some(News::Ended(..)));
        let mut decision = match news {
            Some(news) => self.decide(news)?,
            None => first_decision,
        };

        loop {
            let stats = &self.call.shared.stats;
            match decision {
                Decision::Start(n) => (0..n).try_for_each(|_| self.start_next(is_after_failure))?,
                Decision::Again(_) => {
                    stats.transparent.fetch_add(1, Relaxed);
                    self.start_next(true)?;
                }
                Decision::Withdraw(attempts) => attempts.into_iter().for_each(|n| self.withdraw(n)),
                Decision::Wait => {}
                Decision::Deliver(number) => {
                    stats.cancelled.fetch_add(self.race.as_ref()?.running() as u64, Relaxed);
                    return self.deliver(self.earliest_if_declined(number), Instant::now());
                }
                Decision::GiveUp => return None,
            }

            let news = self.wait(&mut suspicions).await?;
            is_after_failure = matches!(news, News::Ended(..));
            decision = self.decide(news)?;
        }
    }

    /// `None` if nothing can happen any more.
    async fn wait(&mut self, suspicions: &mut Option<watch::Receiver<u64>>) -> Option<News> {
        let due = self.race.as_ref()?.wake_at().map(|at| self.call.started + at);
        let declined = self.declined.filter(|(number, _)| !self.has_running_before(*number));
        let stands = async {
            let (number, until) = declined?;
            if Instant::now() < until {
                at(Some(until)).await;
            }
            Some(number)
        };
        tokio::select! {
            biased;
            Some(number) = stands => Some(News::DeclinedStands(number)),
            Some((number, outcome)) = next_ended(&mut self.begun) => Some(News::Ended(number, Box::new(outcome))),
            () = self.call.began.notified(), if self.call.rules.tied.is_some() => Some(News::Began),
            Some(()) = at(due) => Some(News::Due),
            Some(()) = suspected(suspicions), if due.is_some() => Some(News::Suspicion),
            else => None,
        }
    }

    /// Tells the race.
    fn decide(&mut self, news: News) -> Option<Decision> {
        let now = Instant::now();
        let passed = now.saturating_duration_since(self.call.started);
        let event = match news {
            News::Ended(number, outcome) => self.ended(number, *outcome, now)?,
            News::Began => match self.find_begun() {
                Some(event) => event,
                None => return Some(Decision::Wait),
            },
            News::Due => Event::Due,
            News::Suspicion => Event::Suspicion,
            News::DeclinedStands(number) => {
                self.race.as_mut()?.close_account(passed, Some(number), &mut self.call.shared.budget.lock());
                return Some(Decision::Deliver(number));
            }
        };

        let shared = &self.call.shared;
        let condition = |link: &Arc<Endpoint>| link.condition(now);
        let room = |link: &Arc<Endpoint>| link.room(now);
        Some(self.race.as_mut()?.step(
            passed,
            event,
            &mut shared.budget.lock(),
            &shared.stats,
            condition,
            room,
        ))
    }

    /// Starts the next attempt, at the member that the race has chosen.
    fn start_next(&mut self, is_after_failure: bool) -> Option<()> {
        let race = self.race.as_ref()?;
        let number = self.begun.len() as u32 + 1;
        let link = race.member(number).clone();
        self.start(link, is_after_failure, race.room_needed(number), race.keeps_allowance(), Instant::now());
        Some(())
    }

    fn has_running_before(&self, number: u32) -> bool {
        self.begun[..number as usize - 1].iter().any(|begun| begun.running.is_some())
    }

    /// Of the replies that are declined, the caller gets that of the earliest attempt.
    fn earliest_if_declined(&self, number: u32) -> u32 {
        match (self.begun[number as usize - 1].outcome(), self.declined) {
            (Some(AttemptOutcome::Declined(..)), Some((earliest, _))) => earliest,
            _ => number,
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
    fn ended(&mut self, number: u32, mut outcome: AttemptOutcome, now: Instant) -> Option<Event> {
        let begun = &mut self.begun[number as usize - 1];
        if begun.attempt.has_found_no_room(&outcome) {
            self.call.shared.stats.withdrawn.fetch_add(1, Relaxed);
            begun.end(now, Ending::Withdrawn, None, 0);
            begun.found_no_room = true;
            return Some(Event::NoRoom(number));
        }
        self.note_end(number, &mut outcome, now);

        let begun = &mut self.begun[number as usize - 1];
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
        let race = self.race.as_mut()?;
        race.count_losses(seen, outcome.losses());
        // A `retryPolicy` goes by the code, which is not UNAVAILABLE for a reply that is not gRPC, for example.
        if self.call.rules.retry.is_some()
            && seen == (Outcome::Lost { never_sent: false })
            && outcome.code() != Code::Unavailable
        {
            seen = Outcome::Refused { code: outcome.code(), pushback: None, unbegun: false };
        }
        if !self.call.template.payload.can_be_resent() {
            seen = seen.without_resend();
            race.commit();
        }
        begun.end(now, ending, Some(outcome), answer);
        if race.free() <= 1 && !std::mem::replace(&mut self.has_all_members, true) {
            race.add_members(self.targets.others());
        }
        Some(Event::Ended(number, seen))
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
}
