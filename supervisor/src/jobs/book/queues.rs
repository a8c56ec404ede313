//! The queues of jobs: how many jobs they have, and what limits them.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    timestamp,
    v1::{self, JobState},
};

use super::{BATCH, JobBook, OVER_KEY_RATE, summary::default_queue};
use crate::{error::StoreError, jobs::rate::Used};

/// Most queues. Their names are values of a label in metrics.
const MOST_QUEUES: usize = 200;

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

    /// Makes the jobs ready that wait for the rate of their key, so that a new rate decides about them.
    fn release_keys(&mut self, queue: &str, now: DateTime<Utc>) -> Result<(), StoreError> {
        let mut last = 0;
        loop {
            let delayed = self.store.delayed_with_key(queue, last, BATCH)?;
            let Some((number, _)) = delayed.last() else { return Ok(()) };
            last = *number;
            for (_, job) in delayed.into_iter().filter(|(_, job)| job.why == OVER_KEY_RATE) {
                self.update(
                    JobState::Waiting,
                    &v1::Job { due_at: None, why: String::new(), ..job },
                    now,
                    None,
                )?;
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
        if change.key_rate.is_some() && change.key_rate != old.key_rate {
            self.release_keys(&old.name, now)?;
        }
        let rate =
            |new: Option<v1::JobRate>, old| new.map_or(old, |new| Some(new).filter(|new| new.jobs > 0));
        let queue = v1::JobQueue {
            paused: change.paused.unwrap_or(old.paused),
            concurrency: change.concurrency.unwrap_or(old.concurrency),
            rate: rate(change.rate, old.rate),
            key_rate: rate(change.key_rate, old.key_rate),
            ..old
        };
        let is_default = queue == default_queue(&queue.name);
        self.changes += 1;
        self.store.set_queue(&queue.name, (!is_default).then_some(&queue))?;
        self.summary()?.settings = self.store.queues()?;
        Ok(self.queues()?.into_iter().find(|known| known.name == queue.name).unwrap_or(queue))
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
