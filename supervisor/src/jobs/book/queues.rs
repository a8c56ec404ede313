//! The queues of jobs: how many jobs they have, and what limits them.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    timestamp,
    v1::{self, JobState},
};

use super::{JobBook, lines_of};
use crate::{
    database::StoreError,
    jobs::{rate::Used, store::millis},
};

/// Most queues. Their names are values of a label in metrics.
const MOST_QUEUES: usize = 200;

/// How many jobs of a queue run at the same time, unless it has a limit of its own.
const MOST_RUNNING: u32 = 64;

impl JobBook {
    /// Says why these queues cannot all be used, if there would be too many.
    pub(crate) fn refuse_queues<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Option<String>, StoreError> {
        let (counts, stored) = (self.store.counts()?, self.store.queues()?);
        let mut all: BTreeSet<_> =
            counts.iter().map(|(name, _)| name).chain(stored.iter().map(|queue| &queue.name)).collect();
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
        Ok(Some(Used::new(rate, self.store.used_until(queue, key)?.unwrap_or_default(), now)))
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
            self.store.use_until(&queue.name, key, used.until)?;
        }
        Ok(later)
    }

    /// Changes the settings of a queue. Returns it as it is now.
    pub(crate) fn change_queue(
        &mut self,
        change: v1::ChangeQueueRequest,
    ) -> Result<v1::JobQueue, StoreError> {
        let old = named(&change.name, &self.store.queues()?);
        let rate =
            |new: Option<v1::JobRate>, old| new.map_or(old, |new| Some(new).filter(|new| new.jobs > 0));
        let queue = v1::JobQueue {
            paused: change.paused.unwrap_or(old.paused),
            concurrency: change.concurrency.unwrap_or(old.concurrency),
            rate: rate(change.rate, old.rate),
            key_rate: rate(change.key_rate, old.key_rate),
            ..old
        };
        let is_default = queue == default_queue(queue.name.clone());
        self.store.set_queue(&queue.name, (!is_default).then_some(&queue))?;
        Ok(self.queues()?.into_iter().find(|known| known.name == queue.name).unwrap_or(queue))
    }

    /// All queues, and how many jobs they have.
    pub(crate) fn queues(&mut self) -> Result<Vec<v1::JobQueue>, StoreError> {
        let stored = self.store.queues()?;
        let mut queues: BTreeMap<_, _> =
            stored.into_iter().map(|queue| (queue.name.clone(), queue)).collect();
        for (name, count) in self.store.counts()? {
            let queue = queues.entry(name).or_insert_with_key(|name| default_queue(name.clone()));
            if count.state() == JobState::Waiting {
                for line in lines_of(&queue.name, &count.service) {
                    let oldest = self.store.first_ready(&line)?;
                    let known = millis(queue.waiting_since);
                    let oldest = [oldest, known].into_iter().flatten().min();
                    queue.waiting_since = oldest.and_then(DateTime::from_timestamp_millis).map(timestamp);
                }
            }
            queue.counts.push(count);
        }
        Ok(queues.into_values().collect())
    }
}

/// The settings of a queue, given all that are stored.
pub(super) fn named(name: &str, stored: &[v1::JobQueue]) -> v1::JobQueue {
    stored.iter().find(|queue| queue.name == name).cloned().unwrap_or_else(|| default_queue(name.to_owned()))
}

fn default_queue(name: String) -> v1::JobQueue {
    v1::JobQueue { name, concurrency: MOST_RUNNING, ..Default::default() }
}
