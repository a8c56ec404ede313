//! Many jobs at once: lists them, and changes all that match a filter.

use std::{collections::BTreeSet, ops::Range};

use chrono::{DateTime, Utc};
use wardkeep_proto::v1::{self, JobAction, JobState};

use super::{JobBook, has_ended, has_unknown_outcome};
use crate::{
    error::StoreError,
    jobs::store::{Among, First, Number},
};

/// Most jobs in one page of a list, and in one step of a [`Sweep`].
const PAGE: usize = 1_000;

/// A change of all jobs that match a filter, oldest first. It goes in steps, so that other work is not held up.
#[derive(Clone, Debug)]
pub(crate) struct Sweep {
    pub(crate) wanted: v1::ChangeJobsRequest,
    /// The jobs that it has yet to look at. Those that are added after its first step are not among them.
    left: Option<Range<Number>>,
    pub(crate) so_far: v1::JobsChanged,
}

impl Sweep {
    pub(crate) fn new(wanted: v1::ChangeJobsRequest) -> Self {
        Self { wanted, left: None, so_far: v1::JobsChanged::default() }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.left.as_ref().is_some_and(Range::is_empty)
    }
}

impl JobBook {
    /// The queues and states that have jobs, and match. What is empty matches all.
    pub(super) fn among(&mut self, queue: &str, states: &[i32]) -> Result<Vec<Among>, StoreError> {
        let all = self.summary()?.counts().map(|(name, count)| (name.clone(), count.state));
        let matches = |(name, state): &Among| {
            (queue.is_empty() || name == queue) && (states.is_empty() || states.contains(state))
        };
        Ok(Vec::from_iter(all.filter(matches).collect::<BTreeSet<_>>()))
    }

    /// Lists jobs, the newest first. `before` is the number in the token of the page.
    pub(crate) fn list(
        &mut self,
        wanted: &v1::ListJobsRequest,
        before: Option<Number>,
    ) -> Result<v1::JobList, StoreError> {
        let limit = if wanted.limit == 0 { 100 } else { PAGE.min(wanted.limit as usize) };
        let among = self.among(&wanted.queue, &wanted.states)?;
        let mut page = self.store.page(&among, 0..before.unwrap_or(Number::MAX), First::Newest, limit + 1)?;
        let next = page.get(limit).map(|(number, _)| (number + 1).to_string());
        page.truncate(limit);
        Ok(v1::JobList {
            jobs: page.into_iter().map(|(_, job)| job).collect(),
            queues: self.queues()?,
            next_page_token: next.unwrap_or_default(),
            ..Default::default()
        })
    }

    /// Takes the next step of a sweep. Returns the jobs that it has cancelled.
    pub(crate) fn sweep(
        &mut self,
        sweep: &mut Sweep,
        now: DateTime<Utc>,
    ) -> Result<Vec<v1::Job>, StoreError> {
        let Sweep { wanted, left, so_far } = sweep;
        let among = self.among(&wanted.queue, &wanted.states)?;
        let left = match left {
            Some(left) => left,
            None => {
                let newest = self.store.page(&among, 0..Number::MAX, First::Newest, 1)?;
                left.insert(0..newest.first().map_or(0, |(number, _)| number + 1))
            }
        };
        let page = self.store.page(&among, left.clone(), First::Oldest, PAGE)?;
        left.start = page.get(PAGE - 1).map_or(left.end, |(number, _)| number + 1);
        let (mut cancelled, mut removed) = (Vec::new(), Vec::new());
        for (number, job) in page {
            let has_effect = match wanted.action() {
                JobAction::Retry => job.state() != JobState::Running,
                JobAction::Cancel => !matches!(job.state(), JobState::Done | JobState::Cancelled),
                JobAction::Purge => has_ended(&job),
                JobAction::Unspecified => false,
            };
            match wanted.action() {
                _ if !has_effect => continue,
                _ if has_unknown_outcome(&job) && !wanted.include_unknown => {
                    so_far.skipped += 1;
                    continue;
                }
                JobAction::Retry => drop(self.retry(job, now)?),
                JobAction::Cancel => cancelled.push(self.cancel(job, now)?),
                JobAction::Purge | JobAction::Unspecified => removed.push(number),
            }
            so_far.changed += 1;
        }
        if !removed.is_empty() {
            self.changes += 1;
            self.store.remove(removed)?;
            let (summary, store) = self.summary_and_store()?;
            summary.recount(store)?;
        }
        Ok(cancelled)
    }
}
