//! Keeps `up` from starting without its jobs after `git clean` or `rsync --delete` has removed `.wardkeep`.
//!
//! A [mark](project::jobs_mark) outside of the project says that jobs may wait there. It is set at each start, so that it outlasts a crash.

use wardkeep_config::SupervisorFile;
use wardkeep_console::{operator::session::Session, project::jobs_mark};
use wardkeep_proto::v1::{JobState, ListJobsRequest, jobs_client::JobsClient};

use super::Up;

impl Up {
    pub(super) fn mark_jobs(&self, file: &SupervisorFile) {
        let is_in_project = file.data_dir.is_none() && file.store.is_none() && self.joined.is_none();
        jobs_mark::set(self.project.folder(), is_in_project && !self.args.docker);
    }

    /// Call it when the node has ended.
    pub(super) async fn unmark_if_no_jobs_wait(&self, session: &Session) {
        if self.joined.is_none() && has_unfinished_jobs(session).await == Some(false) {
            jobs_mark::set(self.project.folder(), false);
        }
    }
}

async fn has_unfinished_jobs(session: &Session) -> Option<bool> {
    let mut jobs = JobsClient::new(session.channel(&session.supervisor).await.ok()?);
    let listed = jobs.list_jobs(session.request(ListJobsRequest { limit: 1, ..Default::default() }));
    let listed = session.answer(&session.supervisor, listed).await.ok()?;
    let mut counts = listed.queues.iter().flat_map(|queue| &queue.counts);
    Some(counts.any(|it| it.jobs > 0 && !matches!(it.state(), JobState::Done | JobState::Cancelled)))
}
