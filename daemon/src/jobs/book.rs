//! The rules for jobs: which run next and where, and what follows their end. A [`SqlJobs`] keeps them.
//!
//! All methods may block, and all are called from one thread.

mod lists;
mod queues;
pub(crate) mod schedules;
#[cfg(test)]
mod simulation;
mod summary;
mod take;
#[cfg(test)]
mod tests;
pub(crate) mod ward_runs;

use std::collections::{BTreeMap, HashMap, hash_map::Entry};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    error::OUTCOME_UNKNOWN,
    new_id, timestamp,
    v1::{self, JobReason, JobState},
};
use wardkeep_server::metrics::Histogram;

pub(crate) use self::lists::Sweep;
use self::summary::Summary;
use crate::{
    error::StoreError,
    failpoint,
    jobs::{
        reason,
        retry::{After, after},
        sql::SqlJobs,
        store::{Key, millis, owned_key},
    },
};

/// Most rows to change in one call of `take` or `trim`.
const BATCH: usize = 500;

/// Bounds of a histogram, in seconds.
const WAIT_BUCKETS: &[f64] = &[0.01, 0.1, 1.0, 10.0, 60.0, 600.0, 3_600.0, 36_000.0];

/// See the [module](self).
pub(crate) struct JobBook {
    store: SqlJobs,
    /// Set until the running jobs of the last supervisor have been taken over.
    opened_at: Option<DateTime<Utc>>,
    /// `None` after writes were undone. Then it is read again.
    summary: Option<Summary>,
    /// Grows with each write, and when something else may let jobs run.
    pub(crate) changes: u64,
    /// Cancelled jobs that may not have stopped yet. They still count for their queues and keys.
    pub(crate) stopping: Vec<v1::Job>,
    /// How long jobs waited that could have run.
    pub(crate) waits: Histogram,
}

/// Time for nodes to connect to a new supervisor.
const CONNECTING: chrono::TimeDelta = chrono::TimeDelta::seconds(5);

const REPLACED: &str = "a later job with its key replaces it";

const REPLY_LOST: &str = "it was carried out, but its node no longer had the reply";

/// The process of a node: its name and its boot ID.
pub(crate) type Place = (String, String);

/// Where jobs can be sent.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Offers {
    /// Where each service is ready.
    pub(crate) ready: BTreeMap<String, Vec<Place>>,
    /// By method: those of them that lack it, although another node has it.
    pub(crate) lacking: BTreeMap<String, Vec<Place>>,
    /// These take no new jobs, but finish those that they have.
    pub(crate) draining: Vec<Place>,
    /// The boot ID of each node that answers.
    pub(crate) boots: BTreeMap<String, String>,
}

#[cfg(test)]
impl Offers {
    /// One service that is ready in these places.
    fn of(service: &str, places: Vec<Place>) -> Self {
        Self { ready: [(service.to_owned(), places)].into(), ..Self::default() }
    }
}

/// How a delivery ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    Done {
        reply: Vec<u8>,
        served_by: String,
    },
    /// It was carried out, and its node had no room to keep the reply.
    ReplyLost,
    /// `begun`: a handler may have worked on it.
    Failed {
        error: wardkeep_proto::Error,
        begun: bool,
    },
}

/// Where a job was sent last.
fn place_of(job: &v1::Job) -> Place {
    (job.node.clone(), job.boot_id.clone())
}

fn key_of(job: &v1::Job) -> Key {
    (job.method.clone(), owned_key(&job.owner, &job.key))
}

/// The states of jobs that have ended.
pub const ENDED: [JobState; 3] = [JobState::Done, JobState::Dead, JobState::Cancelled];

fn has_ended(job: &v1::Job) -> bool {
    ENDED.contains(&job.state())
}

/// Whether a job must not be repeated, and nobody knows whether it was carried out.
fn has_unknown_outcome(job: &v1::Job) -> bool {
    !job.repeatable
        && match job.state() {
            JobState::Held => true,
            JobState::Running => job.missing_since.is_some(),
            JobState::Dead | JobState::Cancelled if job.may_run => true,
            _ => matches!(reason::of(job), JobReason::OutcomeUnknown | JobReason::CancelledWhileRunning),
        }
}

/// Whether a job may still run on its node after its delivery has failed.
fn may_still_run(job: &v1::Job, error: &wardkeep_proto::Error, begun: bool) -> bool {
    // A job that may be repeated does not wait for a node that cannot be reached, or for a ward that has stopped.
    let is_there = error.domain() == "wardkeep.node" && error.reason() != "WARD_NOT_RUNNING";
    error.reason() == OUTCOME_UNKNOWN || (!begun && job.may_run && (is_there || !job.repeatable))
}

impl JobBook {
    /// Takes over the jobs of a store. Those that were running when the last supervisor ended may still run.
    pub(crate) fn open(store: SqlJobs, now: DateTime<Utc>) -> Result<Self, StoreError> {
        let mut book = Self::new(store, now);
        book.take_over()?;
        Ok(book)
    }

    /// Like [`Self::open`], but writes nothing yet. The running jobs are taken over before the first transaction.
    pub(crate) fn new(store: SqlJobs, now: DateTime<Utc>) -> Self {
        Self {
            store,
            opened_at: Some(now),
            summary: None,
            changes: 0,
            stopping: Vec::new(),
            waits: Histogram::new(WAIT_BUCKETS),
        }
    }

    /// Takes over the running jobs in a transaction of its own, unless that has been done.
    fn take_over(&mut self) -> Result<(), StoreError> {
        let Some(now) = self.opened_at else { return Ok(()) };
        self.store.begin();
        let taken = self.atomically(|book| book.mark_running_jobs(now));
        self.commit().and(taken)?;
        self.opened_at = None;
        Ok(())
    }

    fn mark_running_jobs(&mut self, now: DateTime<Utc>) -> Result<(), StoreError> {
        for mut job in self.summary()?.running.clone().into_values() {
            job.may_run = true;
            job.due_at = Some(timestamp(now + CONNECTING));
            // The time without a supervisor does not count against its node.
            job.missing_since = job.missing_since.and(Some(timestamp(now)));
            self.update(JobState::Running, &mut job, now, None)?;
        }
        Ok(())
    }

    fn summary(&mut self) -> Result<&mut Summary, StoreError> {
        Ok(self.summary_and_store()?.0)
    }

    fn summary_and_store(&mut self) -> Result<(&mut Summary, &mut SqlJobs), StoreError> {
        let summary = match &mut self.summary {
            Some(summary) => summary,
            unknown => unknown.insert(Summary::of(&mut self.store)?),
        };
        Ok((summary, &mut self.store))
    }

    pub(crate) fn begin(&mut self) -> Result<(), StoreError> {
        failpoint::check_disk()?;
        self.take_over()?;
        self.store.begin();
        Ok(())
    }

    pub(crate) fn commit(&mut self) -> Result<(), StoreError> {
        self.store.commit().inspect_err(|_| self.summary = None)
    }

    /// Does a part of a transaction. If it fails, nothing of it remains.
    pub(crate) fn atomically<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.store.savepoint();
        let before = self.changes;
        let done = work(self);
        if done.is_err() && self.changes != before {
            self.summary = None;
        }
        let released = self.store.release(done.is_ok());
        done.and_then(|done| released.map(|()| done))
    }

    /// Adds jobs, and returns them. Each replaces the waiting one with the same key. One whose ID is known is returned as it
    /// is now, counted, and not added again.
    pub(crate) fn add(
        &mut self,
        new: Vec<v1::NewJob>,
        now: DateTime<Utc>,
    ) -> Result<v1::JobList, StoreError> {
        let (summary, store) = self.summary_and_store()?;
        let ids: Vec<_> = new.iter().map(|job| job.id.as_str()).filter(|id| summary.may_have(id)).collect();
        let mut known: HashMap<_, _> =
            store.jobs(&ids)?.into_iter().map(|job| (job.id.clone(), job)).collect();
        let were_known = u32::try_from(known.len()).unwrap_or(u32::MAX);
        let keys = new.iter().filter(|job| !job.key.is_empty());
        let keys = keys.map(|job| (job.method.clone(), owned_key(&job.owner, &job.key))).collect();
        let mut waiting: HashMap<_, _> =
            store.waiting(keys)?.into_iter().map(|job| (key_of(&job), job)).collect();
        let add = |new: v1::NewJob| {
            let job = match known.entry(new.id.clone()) {
                Entry::Occupied(known) => return Ok(known.get().clone()),
                Entry::Vacant(unknown) => unknown.insert(self.insert(new, v1::Job::default(), now)?),
            };
            if !job.key.is_empty()
                && let Some(mut replaced) = waiting.insert(key_of(job), job.clone())
            {
                reason::set_text(&mut replaced, REPLACED);
                self.cancel(replaced, now)?;
            }
            Ok(job.clone())
        };
        let jobs = new.into_iter().map(add).collect::<Result<_, StoreError>>()?;
        Ok(v1::JobList { jobs, known: were_known, ..Default::default() })
    }

    /// `origin` has the fields that no caller may set.
    fn insert(
        &mut self,
        new: v1::NewJob,
        origin: v1::Job,
        now: DateTime<Utc>,
    ) -> Result<v1::Job, StoreError> {
        let later = date(new.not_before).is_some_and(|at| at > now);
        let job = v1::Job {
            id: new.id,
            method: new.method,
            key: new.key,
            owner: new.owner,
            owner_is_up: new.owner_is_up,
            repeatable: new.repeatable,
            timeout: new.timeout,
            state: JobState::Waiting.into(),
            added_at: Some(timestamp(now)),
            due_at: new.not_before.filter(|_| later),
            call_id: new_id().to_string(),
            queue: new.queue,
            priority: new.priority,
            tries: new.tries,
            keep: new.keep,
            ..origin
        };
        let ready = self.update_summary(None, &job, now);
        self.store.insert(&job, ready, new.request)?;
        Ok(job)
    }

    /// Whether a job with the key of this running one waits.
    fn is_replaced(&mut self, job: &v1::Job) -> Result<bool, StoreError> {
        Ok(!job.key.is_empty() && !self.store.waiting(vec![key_of(job)])?.is_empty())
    }

    /// Stores a changed job. `before` is the state in which it is stored now.
    fn update(
        &mut self,
        before: JobState,
        job: &mut v1::Job,
        now: DateTime<Utc>,
        reply: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        if before == job.state() {
            // The reason of an old job can depend on its lack of `kept_until`.
            job.set_reason(reason::of(job));
        }
        job.kept_until = self.kept_until(job)?;
        let ready = self.update_summary(Some(before), job, now);
        self.store.update(job, ready, reply)?;
        if job.schedule.is_empty() { Ok(()) } else { self.note_run(job, now) }
    }

    /// Notes that a job is about to be stored. Returns since when it is ready, if it is.
    fn update_summary(&mut self, before: Option<JobState>, job: &v1::Job, now: DateTime<Utc>) -> Option<i64> {
        let ready = ready(job, now);
        self.changes += 1;
        if let Some(summary) = &mut self.summary {
            summary.stored(before, job, ready);
        }
        ready
    }

    /// Records how a delivery ended, unless the job was cancelled meanwhile. Returns the job if it has ended.
    pub(crate) fn ended(
        &mut self,
        job: &v1::Job,
        outcome: &Outcome,
        now: DateTime<Utc>,
    ) -> Result<Option<v1::Job>, StoreError> {
        // It may have been stopping.
        self.changes += 1;
        let known = self.summary()?.running.get(&job.id).filter(|known| known.deliveries == job.deliveries);
        let Some(mut known) = known.cloned() else { return Ok(None) };
        let (mut kept, tries) = (None, self.tries(&known)?);
        match outcome {
            Outcome::Done { reply, served_by } => {
                known.served_by.clone_from(served_by);
                known.error = None;
                reason::clear(&mut known);
                end(&mut known, JobState::Done, now);
                kept = Some(reply.as_slice());
            }
            Outcome::ReplyLost => {
                known.served_by.clone_from(&known.node);
                known.error = None;
                reason::set_text(&mut known, REPLY_LOST);
                end(&mut known, JobState::Done, now);
            }
            Outcome::Failed { error, begun } => {
                let may_run = may_still_run(&known, error, *begun);
                // One that only asked for the reply is counted already.
                known.not_run += u32::from(!begun && !known.may_run);
                match after(&known, tries, error, *begun, fastrand::f64()) {
                    After::Again { .. } if !may_run && self.is_replaced(&known)? => {
                        reason::set_text(&mut known, REPLACED);
                        end(&mut known, JobState::Cancelled, now);
                    }
                    After::Again { pause, counts } => {
                        known.failures += u32::from(counts);
                        known.set_state(if may_run { JobState::Running } else { JobState::Failed });
                        known.due_at = Some(timestamp(now + pause));
                        known.missing_since = may_run.then(|| timestamp(now));
                    }
                    After::Never(why) => {
                        known.failures += 1;
                        reason::set_text(&mut known, why);
                        end(&mut known, JobState::Dead, now);
                    }
                    After::OutcomeUnknown => {
                        known.failures += 1;
                        reason::set(&mut known, JobReason::OutcomeUnknown);
                        end(&mut known, JobState::Dead, now);
                    }
                }
                known.may_run = may_run;
                known.error = Some(error.as_proto().clone());
            }
        }
        self.update(JobState::Running, &mut known, now, kept)?;
        Ok(has_ended(&known).then_some(known))
    }

    /// Finds a job by its ID, or the beginning of it.
    pub(crate) fn find(&mut self, id: &str) -> Result<Found, StoreError> {
        if id.is_empty() {
            return Ok(Found::Nothing);
        }
        let mut found = self.store.records(id)?;
        Ok(match (found.pop(), found.is_empty()) {
            (None, _) => Found::Nothing,
            (Some(record), true) => Found::One(Box::new(record)),
            (Some(_), false) => Found::Several,
        })
    }

    /// Makes a job ready, unless it runs. One that was held still waits for its time. Returns it as it is now.
    pub(crate) fn retry(&mut self, mut job: v1::Job, now: DateTime<Utc>) -> Result<v1::Job, StoreError> {
        let before = job.state();
        if before != JobState::Running {
            // With the old ID, its node would answer with the old reply.
            (job.may_run, job.call_id) = (false, new_id().to_string());
            (job.failures, job.losses, job.ended_at) = (0, 0, None);
            job.due_at.take_if(|due| before != JobState::Held || date(Some(*due)) <= Some(now));
            reason::clear(&mut job);
            job.set_state(JobState::Waiting);
            self.update(before, &mut job, now, None)?;
        }
        Ok(job)
    }

    /// Ends a job that is not done. Returns it as it is now. A dead one does not count as dead any more.
    pub(crate) fn cancel(&mut self, mut job: v1::Job, now: DateTime<Utc>) -> Result<v1::Job, StoreError> {
        let before = job.state();
        if before == JobState::Running {
            self.stopping.push(job.clone());
            if !job.repeatable {
                reason::set(&mut job, JobReason::CancelledWhileRunning);
            }
        } else if before == JobState::Held {
            reason::set(&mut job, JobReason::OutcomeUnknown);
        }
        if before != JobState::Done {
            end(&mut job, JobState::Cancelled, now);
            self.update(before, &mut job, now, None)?;
        }
        Ok(job)
    }

    /// Removes some of the jobs that ended long ago. Returns whether there may be more.
    pub(crate) fn trim(&mut self, now: DateTime<Utc>) -> Result<bool, StoreError> {
        self.changes += 1;
        self.store.tidy(now.timestamp_millis())?;
        let mut more = false;
        for state in ENDED {
            more |= self.store.remove_old(state, now.timestamp_millis(), BATCH)? == BATCH;
        }
        match &mut self.summary {
            Some(summary) if more => summary.recount(&mut self.store)?,
            // This also heals it if the database has lost writes in a failover.
            summary => *summary = None,
        }
        Ok(more)
    }
}

/// The result of a search.
pub(crate) enum Found {
    Nothing,
    One(Box<v1::JobRecord>),
    Several,
}

/// Since when a job can be sent to a node, if it can. One that has failed does not have to wait for those that were added
/// after it.
fn ready(job: &v1::Job, now: DateTime<Utc>) -> Option<i64> {
    let since = if job.deliveries > 0 { millis(job.added_at) } else { None };
    let is_ready = job.state() == JobState::Waiting && job.due_at.is_none();
    is_ready.then(|| since.unwrap_or(now.timestamp_millis()))
}

fn end(job: &mut v1::Job, state: JobState, now: DateTime<Utc>) {
    job.set_state(state);
    if matches!(reason::of(job), JobReason::OverKeyRate | JobReason::NoMethod) {
        reason::clear(job);
    }
    (job.due_at, job.missing_since, job.ended_at) = (None, None, Some(timestamp(now)));
}
