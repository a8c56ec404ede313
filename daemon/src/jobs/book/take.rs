//! Which jobs run next, and where.

use std::{collections::HashMap, time::Duration};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    patterns::ANY_SERVICE,
    timestamp,
    v1::{self, JobReason, JobState},
};

use super::{BATCH, JobBook, Offers, Place, end, key_of, place_of};
use crate::{
    error::StoreError,
    jobs::{
        reason,
        retry::too_often,
        store::{Delivery, Line, owned_key, service_of},
    },
};

/// A job is dead if so many nodes were lost while it ran: it may be what kills them. Otherwise it would go through the
/// whole fleet.
pub(super) const MOST_LOSSES: u32 = 3;

/// Pause of a [suspect](is_suspect) while each node runs another one, and of a job while one with its key is stopping.
pub(super) const SHORT_PAUSE: chrono::TimeDelta = chrono::TimeDelta::milliseconds(250);

/// Pause before the next look for the node on which a job may still run.
pub(super) const ABSENT: chrono::TimeDelta = chrono::TimeDelta::seconds(1);

/// How long a job that must not be repeated waits for that node.
pub(super) const MOST_ABSENT: chrono::TimeDelta = chrono::TimeDelta::seconds(30);

/// Shortest and longest pause of a job while only nodes without its method are ready. It grows with the job's age.
const METHOD_PAUSE: (chrono::TimeDelta, chrono::TimeDelta) =
    (chrono::TimeDelta::seconds(3), chrono::TimeDelta::seconds(60));

/// Whether a job is dead if one more node is lost while it runs. A node gets only one such job at a time. Otherwise the
/// job that kills would take those that ran beside it with it.
fn is_suspect(job: &v1::Job) -> bool {
    job.losses + 1 >= MOST_LOSSES
}

impl Offers {
    /// The names and boot IDs of the nodes that are ready for the jobs of a service.
    fn ready_for(&self, service: &str) -> &[(String, String)] {
        self.ready.get(service).or_else(|| self.ready.get(ANY_SERVICE)).map_or(&[], Vec::as_slice)
    }

    /// Whether the node that got this job last can be asked for its reply.
    fn can_ask_for(&self, job: &v1::Job) -> bool {
        let ready = self.ready_for(service_of(&job.method)).iter();
        ready.chain(&self.draining).any(|(node, boot)| (node, boot) == (&job.node, &job.boot_id))
    }

    /// Whether another process has taken the place of the one that got this job last.
    fn has_replaced(&self, job: &v1::Job) -> bool {
        self.boots.get(&job.node).is_some_and(|boot| *boot != job.boot_id)
    }
}

impl JobBook {
    /// The lines whose jobs could be sent, in the order in which they get their turns.
    fn lines_to_serve(&mut self, offers: &Offers) -> Result<Vec<Line>, StoreError> {
        let (summary, store) = self.summary_and_store()?;
        let can_run =
            |line: &&Line| !offers.ready_for(&line.service).is_empty() && summary.room_in(&line.queue) > 0;
        let lines: Vec<_> = summary.lines.keys().filter(can_run).collect();
        // Services in the same queue share its room. The line whose next job is the most important, and then the oldest,
        // comes first.
        let mut ranked = Vec::new();
        for of_queue in lines.chunk_by(|one, other| one.queue == other.queue) {
            let is_shared = of_queue.iter().any(|line| line.service != of_queue[0].service);
            for &line in of_queue {
                let first = if is_shared { store.first_runnable(line)? } else { None };
                ranked.push((line.priority, first, line.clone()));
            }
        }
        ranked.sort();
        Ok(ranked.into_iter().map(|(.., line)| line).collect())
    }

    /// Takes jobs that can run and gives each a place, the one with the fewest running jobs. Also returns when to look
    /// again.
    pub(crate) fn take(
        &mut self,
        offers: &Offers,
        now: DateTime<Utc>,
    ) -> Result<(Vec<Delivery>, Option<DateTime<Utc>>), StoreError> {
        let mut taken = self.wake(offers, now)?;
        let (lines, mut load, mut next) =
            (self.lines_to_serve(offers)?, HashMap::<Place, usize>::new(), None);
        if !lines.is_empty() {
            self.summary()?.running.values().for_each(|job| *load.entry(place_of(job)).or_default() += 1);
        }
        for line in lines {
            let summary = self.summary()?;
            let (queue, most) = (summary.queue(&line.queue), summary.room_in(&line.queue));
            let most =
                most.saturating_sub(self.stopping.iter().filter(|job| job.queue == line.queue).count());
            let mut used = self.used(&queue.name, "", queue.rate.as_ref(), now)?;
            let room = used.as_ref().map_or(most, |used| most.min(used.left()));
            let (places, before) = (offers.ready_for(&line.service).iter(), taken.len());
            let runnable = if room > 0 { self.store.runnable(&line, room)? } else { Vec::new() };
            for (since, mut delivery) in runnable {
                let job = &mut delivery.job;
                let avoided = self.places_to_avoid(job)?;
                let lacking = offers.lacking.get(&job.method).map_or_default(Vec::as_slice);
                let able = places.clone().filter(|place| !lacking.contains(place));
                let free = able.clone().filter(|place| !avoided.contains(place));
                let least = free.min_by_key(|place| load.get(place).copied().unwrap_or_default());
                let is_same = |other: &v1::Job| {
                    other.id == job.id || !job.key.is_empty() && key_of(other) == key_of(job)
                };
                let later = match least {
                    Some(_) if !self.stopping.iter().any(is_same) => {
                        let later =
                            self.key_is_over_its_rate(&queue, &owned_key(&job.owner, &job.key), now)?;
                        later.inspect(|_| reason::set(job, JobReason::OverKeyRate))
                    }
                    None if able.count() == 0 => {
                        reason::set(job, JobReason::NoMethod);
                        let age = now - date(job.added_at).unwrap_or(now);
                        Some(now + (age / 4).clamp(METHOD_PAUSE.0, METHOD_PAUSE.1))
                    }
                    _ => Some(now + SHORT_PAUSE),
                };
                let (Some(place), None) = (least, later) else {
                    job.due_at = later.map(timestamp);
                    self.update(JobState::Waiting, job, now, None)?;
                    // There may be room for another one instead.
                    next = Some(now);
                    continue;
                };
                *load.entry(place.clone()).or_default() += 1;
                (job.node, job.boot_id) = place.clone();
                if job.deliveries == 0 {
                    self.waits.observe(Duration::from_millis(now.timestamp_millis().abs_diff(since)));
                }
                self.send(job, now)?;
                taken.push(delivery);
            }
            if let Some(used) = &mut used {
                if taken.len() > before {
                    used.add(taken.len() - before);
                    self.store_used(&queue.name, "", used)?;
                }
                next = [next, used.next()].into_iter().flatten().min();
            }
        }
        let due = self.summary()?.next_due;
        Ok((taken, [next, due.and_then(DateTime::from_timestamp_millis)].into_iter().flatten().min()))
    }

    /// Stores that a job is sent. Then gives it the timeout of its queue, which is not stored with it.
    fn send(&mut self, job: &mut v1::Job, now: DateTime<Utc>) -> Result<(), StoreError> {
        let before = job.state();
        job.set_state(JobState::Running);
        job.deliveries += 1;
        (job.due_at, job.missing_since) = (None, None);
        if job.may_run {
            job.not_run += 1;
        } else {
            job.began_at = Some(timestamp(now));
        }
        self.update(before, job, now, None)?;
        job.timeout = job.timeout.or(self.summary()?.own(&job.queue).and_then(|queue| queue.timeout));
        Ok(())
    }

    /// Makes the jobs ready whose time has come. If the connection to a running one was lost, returns it, so that its node
    /// is asked for the reply.
    fn wake(&mut self, offers: &Offers, now: DateTime<Utc>) -> Result<Vec<Delivery>, StoreError> {
        let mut lost = Vec::new();
        if self.summary()?.next_due.is_none_or(|due| due > now.timestamp_millis()) {
            return Ok(lost);
        }
        for mut job in self.store.due(now.timestamp_millis(), BATCH)? {
            let before = job.state();
            job.due_at = None;
            if before == JobState::Failed && job.failures >= self.tries(&job)? {
                // Its queue allows fewer tries than before.
                let why = too_often(job.failures);
                reason::set_text(&mut job, why);
                end(&mut job, JobState::Dead, now);
            } else if !job.may_run {
                reason::clear(&mut job);
                job.set_state(JobState::Waiting);
            } else if offers.can_ask_for(&job) {
                self.send(&mut job, now)?;
                let request = self.store.records(&job.id)?.pop().unwrap_or_default().request;
                lost.push(Delivery { job, request });
                continue;
            } else if job.repeatable {
                job.losses += 1;
                (job.may_run, job.missing_since) = (false, None);
                job.set_state(JobState::Waiting);
                if job.losses >= MOST_LOSSES {
                    let why = format!("its node has died or vanished {MOST_LOSSES} times while it ran");
                    reason::set_text(&mut job, why);
                    end(&mut job, JobState::Dead, now);
                }
            } else {
                // Its node may come back.
                let since = date(job.missing_since).unwrap_or(now);
                (job.missing_since, job.due_at) = (Some(timestamp(since)), Some(timestamp(now + ABSENT)));
                if offers.has_replaced(&job) || now - since >= MOST_ABSENT {
                    reason::set(&mut job, JobReason::OutcomeUnknown);
                    end(&mut job, JobState::Dead, now);
                }
            }
            self.update(before, &mut job, now, None)?;
        }
        self.summary()?.next_due = self.store.next_due()?;
        Ok(lost)
    }

    /// The places that must not get this job now.
    fn places_to_avoid(&mut self, job: &v1::Job) -> Result<Vec<Place>, StoreError> {
        if !is_suspect(job) {
            return Ok(Vec::new());
        }
        Ok(self.summary()?.running.values().filter(|other| is_suspect(other)).map(place_of).collect())
    }
}
