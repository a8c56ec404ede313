//! The queues of jobs: how many jobs they have, and what limits them.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use wardkeep_config::queues::{MOST_QUEUES, TRIES, differences};
use wardkeep_proto::{
    date, timestamp,
    v1::{self, JobReason, JobState},
};
use wardkeep_server::wire::to_duration;

use super::{BATCH, ENDED, JobBook, summary::default_queue};
use crate::{
    error::StoreError,
    jobs::{
        rate::Used,
        reason,
        store::{First, Number, kept_by_default},
    },
};

impl JobBook {
    /// Says why these queues cannot all be used, if there would be too many.
    pub(crate) fn refuse_queues<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Option<String>, StoreError> {
        let summary = self.summary()?;
        let with_settings = summary.settings.iter().map(|queue| &queue.name);
        let mut all: BTreeSet<_> = summary.counts().map(|(name, _)| name).chain(with_settings).collect();
        let surplus = names.into_iter().find(|name| all.insert(name) && all.len() > MOST_QUEUES);
        Ok(surplus.map(|name| {
            format!("there are {MOST_QUEUES} queues already; use one of them instead of {name:?}")
        }))
    }

    /// What a queue, or a key in it, has used of its rate.
    pub(super) fn used(
        &mut self,
        queue: &str,
        key: &str,
        rate: Option<&v1::JobRate>,
        now: DateTime<Utc>,
    ) -> Result<Option<Used>, StoreError> {
        let Some(rate) = rate else { return Ok(None) };
        let (summary, store) = self.summary_and_store()?;
        let until = match summary.used_until.get(queue).filter(|_| key.is_empty()) {
            Some(until) => *until,
            None => store.used_until(queue, key)?.unwrap_or_default(),
        };
        if key.is_empty() {
            summary.used_until.insert(queue.to_owned(), until);
        }
        let used = Used::new(rate, until, now);
        // The period is shorter now, or the clock was set back. The limit fills up from here on.
        if used.until < until {
            self.store_used(queue, key, &used)?;
        }
        Ok(Some(used))
    }

    /// Stores what [`used`](Self::used) returns from now on.
    pub(super) fn store_used(&mut self, queue: &str, key: &str, used: &Used) -> Result<(), StoreError> {
        self.store.use_until(queue, key, used.until)?;
        if key.is_empty() {
            self.summary()?.used_until.insert(queue.to_owned(), used.until);
        }
        Ok(())
    }

    /// When a job with this key may begin, if not now. Otherwise it counts as begun.
    pub(super) fn key_is_over_its_rate(
        &mut self,
        queue: &v1::JobQueue,
        key: &str,
        now: DateTime<Utc>,
    ) -> Result<Option<DateTime<Utc>>, StoreError> {
        let rate = queue.key_rate.as_ref().filter(|_| !key.is_empty());
        let Some(mut used) = self.used(&queue.name, key, rate, now)? else { return Ok(None) };
        let later = used.next();
        if later.is_none() {
            used.add(1);
            self.store_used(&queue.name, key, &used)?;
        }
        Ok(later)
    }

    /// How often a job may fail.
    pub(super) fn tries(&mut self, job: &v1::Job) -> Result<u32, StoreError> {
        let of_queue = self.summary()?.own(&job.queue).map_or(0, |queue| queue.tries);
        Ok([job.tries, of_queue].into_iter().find(|tries| *tries > 0).unwrap_or(TRIES))
    }

    /// When a job is removed. A dead one waits for a decision, so no setting shortens its time.
    pub(super) fn kept_until(&mut self, job: &v1::Job) -> Result<Option<prost_types::Timestamp>, StoreError> {
        let Some(ended) = date(job.ended_at) else { return Ok(None) };
        let keep = job.keep.or(self.summary()?.own(&job.queue).and_then(|queue| queue.keep));
        let usual = ended + kept_by_default(job.state());
        let until = to_duration(keep).map_or(usual, |keep| ended + keep);
        Ok(Some(timestamp(if job.state() == JobState::Dead { until.max(usual) } else { until })))
    }

    /// Stores those jobs of a queue again that are in these states, and that `change` returns.
    fn rewrite(
        &mut self,
        queue: &str,
        states: &[JobState],
        now: DateTime<Utc>,
        change: impl Fn(v1::Job) -> Option<v1::Job>,
    ) -> Result<(), StoreError> {
        let among = self.among(queue, &Vec::from_iter(states.iter().map(|state| *state as i32)))?;
        let mut from = 0;
        loop {
            let page = self.store.page(&among, from..Number::MAX, First::Oldest, BATCH)?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = last + 1;
            for mut job in page.into_iter().filter_map(|(_, job)| change(job)) {
                self.update(job.state(), &mut job, now, None)?;
            }
        }
    }

    /// Changes the settings of a queue. Returns it as it is now.
    pub(crate) fn change_queue(
        &mut self,
        change: v1::ChangeQueueRequest,
        now: DateTime<Utc>,
    ) -> Result<v1::JobQueue, StoreError> {
        let old = self.summary()?.queue(&change.name);
        let queue = changed(old, &change);
        self.set_queue(&queue, now)?;
        Ok(self.queues()?.into_iter().find(|known| known.name == queue.name).unwrap_or(queue))
    }

    /// Applies what has changed in the supervisor's file since the last time. So what an operator has set stays
    /// until somebody edits the same key.
    pub(crate) fn configure(
        &mut self,
        file: &[v1::ChangeQueueRequest],
        now: DateTime<Utc>,
    ) -> Result<(), StoreError> {
        let known = self.summary()?.settings.iter().map(|queue| queue.name.clone());
        for name in known.chain(file.iter().map(|entry| entry.name.clone())).collect::<BTreeSet<_>>() {
            let (old, entry) = (self.summary()?.queue(&name), file.iter().find(|entry| entry.name == name));
            if old.from_file.as_ref() != entry {
                let change = differences(old.from_file.as_ref(), entry);
                self.set_queue(&v1::JobQueue { from_file: entry.cloned(), ..changed(old, &change) }, now)?;
            }
        }
        Ok(())
    }

    /// Stores the settings of a queue, and applies them to the jobs that it has.
    pub(super) fn set_queue(&mut self, queue: &v1::JobQueue, now: DateTime<Utc>) -> Result<(), StoreError> {
        let (name, old) = (&queue.name, self.summary()?.queue(&queue.name));
        self.changes += 1;
        self.store.set_queue(name, (*queue != default_queue(name)).then_some(queue))?;
        self.summary()?.settings = self.store.queues()?;
        if old.key_rate.is_some() && queue.key_rate != old.key_rate {
            self.rewrite(name, &[JobState::Waiting], now, |mut job| {
                if reason::of(&job) != JobReason::OverKeyRate {
                    return None;
                }
                reason::clear(&mut job);
                job.due_at = None;
                Some(job)
            })?;
        }
        if queue.keep != old.keep {
            self.rewrite(name, &ENDED, now, |job| job.keep.is_none().then_some(job))?;
        }
        Ok(())
    }

    /// All queues, and how many jobs they have.
    pub(crate) fn queues(&mut self) -> Result<Vec<v1::JobQueue>, StoreError> {
        let (summary, store) = self.summary_and_store()?;
        summary.find_oldest(store)?;
        let mut queues: BTreeMap<_, _> =
            summary.settings.iter().map(|queue| (&queue.name, queue.clone())).collect();
        for (name, count) in summary.counts() {
            queues.entry(name).or_insert_with(|| default_queue(name)).counts.push(count);
        }
        for (name, queue) in &mut queues {
            let own = summary.lines.iter().filter(|(line, _)| line.queue == **name);
            let oldest = own.filter_map(|(_, oldest)| *oldest).min();
            queue.waiting_since = oldest.and_then(DateTime::from_timestamp_millis).map(timestamp);
        }
        Ok(queues.into_values().collect())
    }
}

/// The settings after a change. A rate or a time of 0 is none.
fn changed(old: v1::JobQueue, change: &v1::ChangeQueueRequest) -> v1::JobQueue {
    let rate = |new: Option<v1::JobRate>, old| new.or(old).filter(|rate| rate.jobs > 0);
    let time =
        |new: Option<prost_types::Duration>, old| new.or(old).filter(|time| *time != Default::default());
    v1::JobQueue {
        paused: change.paused.unwrap_or(old.paused),
        concurrency: change.concurrency.unwrap_or(old.concurrency),
        rate: rate(change.rate, old.rate),
        key_rate: rate(change.key_rate, old.key_rate),
        tries: change.tries.unwrap_or(old.tries),
        timeout: time(change.timeout, old.timeout),
        keep: time(change.keep, old.keep),
        ..old
    }
}
