//! What the rules need to know about the jobs in each transaction. Only one supervisor writes to a store, so it can keep this
//! in memory. Its size does not depend on the number of jobs that wait.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use wardkeep_config::queues::CONCURRENCY;
use wardkeep_proto::v1::{self, JobPriority, JobState};

use crate::{
    error::StoreError,
    jobs::{
        sql::SqlJobs,
        store::{First, Line, Millis, Number, millis, service_of},
    },
};

/// How many of the highest IDs are kept.
pub(super) const HIGHEST_IDS: usize = 2_000;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// How many jobs there are, by queue, service and state. No count is 0.
    counts: BTreeMap<(String, String, i32), u64>,
    /// The queues that have settings of their own.
    pub(super) settings: Vec<v1::JobQueue>,
    /// By their IDs.
    pub(super) running: HashMap<String, v1::Job>,
    /// The lines that may have ready jobs, and since when their oldest is ready, if that is known.
    pub(super) lines: BTreeMap<Line, Option<Millis>>,
    /// No job is due before this.
    pub(super) next_due: Option<Millis>,
    /// What [`SqlJobs::used_until`] has said about queues.
    pub(super) used_until: HashMap<String, f64>,
    /// All IDs from the first one of these on, or all if there are fewer than [`HIGHEST_IDS`]. IDs usually begin with the
    /// time, so this shows that a job is new without a query.
    highest_ids: BTreeSet<String>,
}

impl Summary {
    pub(super) fn of(store: &mut SqlJobs) -> Result<Self, StoreError> {
        let mut summary = Self { settings: store.queues()?, next_due: store.next_due()?, ..Self::default() };
        summary.highest_ids = store.highest_ids(HIGHEST_IDS)?.into_iter().collect();
        summary.recount(store)?;
        let mut busy = Vec::new();
        for (queue, service, state) in summary.counts.keys() {
            if *state == JobState::Waiting as i32 {
                summary.lines.extend(lines_of(queue, service).map(|line| (line, None)));
            } else if *state == JobState::Running as i32 {
                busy.push((queue.clone(), *state));
            }
        }
        busy.sort();
        busy.dedup();
        let running = store.page(&busy, 0..Number::MAX, First::Newest, usize::MAX)?;
        summary.running = running.into_iter().map(|(_, job)| (job.id.clone(), job)).collect();
        summary.find_oldest(store)?;
        Ok(summary)
    }

    pub(super) fn recount(&mut self, store: &mut SqlJobs) -> Result<(), StoreError> {
        let counts = store.counts()?.into_iter();
        self.counts =
            counts.map(|(queue, count)| ((queue, count.service, count.state), count.jobs)).collect();
        Ok(())
    }

    /// Finds out since when the oldest job of each line is ready, and drops the lines that have none.
    pub(super) fn find_oldest(&mut self, store: &mut SqlJobs) -> Result<(), StoreError> {
        for (line, oldest) in self.lines.iter_mut().filter(|(_, oldest)| oldest.is_none()) {
            *oldest = store.first_ready(line)?;
        }
        self.lines.retain(|_, oldest| oldest.is_some());
        Ok(())
    }

    /// How many jobs there are, with the name of their queue.
    pub(super) fn counts(&self) -> impl Iterator<Item = (&String, v1::JobCount)> {
        self.counts.iter().map(|((queue, service, state), &jobs)| {
            (queue, v1::JobCount { service: service.clone(), state: *state, jobs })
        })
    }

    /// Whether a job with this ID might be stored.
    pub(super) fn may_have(&self, id: &str) -> bool {
        let is_lower = || self.highest_ids.first().is_some_and(|first| id < first.as_str());
        self.highest_ids.contains(id) || self.highest_ids.len() == HIGHEST_IDS && is_lower()
    }

    /// The settings of a queue, unless they are the defaults.
    pub(super) fn own(&self, name: &str) -> Option<&v1::JobQueue> {
        self.settings.iter().find(|queue| queue.name == name)
    }

    /// The settings of a queue.
    pub(super) fn queue(&self, name: &str) -> v1::JobQueue {
        self.own(name).cloned().unwrap_or_else(|| default_queue(name))
    }

    /// How many more jobs of a queue may run now.
    pub(super) fn room_in(&self, name: &str) -> usize {
        let counts = self.counts.range((name.to_owned(), String::new(), 0)..);
        let own = counts.take_while(|((queue, ..), _)| queue == name);
        let running = own.filter(|((.., state), _)| *state == JobState::Running as i32);
        let (running, queue) = (running.map(|(_, &jobs)| jobs as usize).sum(), self.queue(name));
        if queue.paused { 0 } else { (queue.concurrency as usize).saturating_sub(running) }
    }

    /// A job was stored. `before` is its earlier state, unless it is new.
    pub(super) fn stored(&mut self, before: Option<JobState>, job: &v1::Job, ready: Option<Millis>) {
        let (queue, service) = (&job.queue, service_of(&job.method));
        let count = |state: JobState| (queue.clone(), service.to_owned(), state as i32);
        let line = || Line { queue: queue.clone(), service: service.to_owned(), priority: job.priority };
        *self.counts.entry(count(job.state())).or_default() += 1;
        if before.is_none() && self.highest_ids.insert(job.id.clone()) && self.highest_ids.len() > HIGHEST_IDS
        {
            self.highest_ids.pop_first();
        }
        if before == Some(JobState::Waiting) {
            // It may have been the oldest.
            self.lines.entry(line()).and_modify(|oldest| *oldest = None);
        }
        if let Some(before) = before
            && let Some(jobs) = self.counts.get_mut(&count(before))
        {
            *jobs -= 1;
            if *jobs == 0 {
                self.counts.remove(&count(before));
                if before == JobState::Waiting {
                    lines_of(queue, service).for_each(|line| _ = self.lines.remove(&line));
                }
            }
        }
        if let Some(ready) = ready {
            let oldest = self.lines.entry(line()).or_insert(Some(ready));
            *oldest = oldest.map(|oldest| oldest.min(ready));
        }
        if job.state() == JobState::Running {
            self.running.insert(job.id.clone(), job.clone());
        } else {
            self.running.remove(&job.id);
        }
        self.next_due = self.next_due.into_iter().chain(millis(job.due_at)).min();
    }

    /// Panics unless this says the same as the store.
    #[cfg(test)]
    pub(super) fn assert_matches(&self, store: &mut SqlJobs) {
        let real = Self::of(store).unwrap();
        assert_eq!(
            (&self.counts, &self.settings, &self.running),
            (&real.counts, &real.settings, &real.running)
        );
        assert!(real.lines.keys().all(|line| self.lines.contains_key(line)), "{self:?}, {real:?}");
        for (line, oldest) in self.lines.iter().filter(|(_, oldest)| oldest.is_some()) {
            assert_eq!(Some(oldest), real.lines.get(line));
        }
        assert!(real.highest_ids.iter().all(|id| self.may_have(id)));
        assert!(real.next_due.is_none_or(|real| self.next_due.is_some_and(|due| due <= real)));
    }
}

pub(super) fn default_queue(name: &str) -> v1::JobQueue {
    v1::JobQueue { name: name.to_owned(), concurrency: CONCURRENCY, ..Default::default() }
}

/// One line for each priority.
fn lines_of(queue: &str, service: &str) -> impl Iterator<Item = Line> {
    let priorities = JobPriority::Critical as i32..=JobPriority::Batch as i32;
    priorities.map(|priority| Line { queue: queue.to_owned(), service: service.to_owned(), priority })
}
