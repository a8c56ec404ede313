//! `BulkJobs`: changes all jobs that match a filter, for as long as the caller reads its progress.

use std::sync::Arc;

use chrono::Utc;
use futures_util::{
    TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::sync::{mpsc, watch};
use tonic::{Request, Status};
use wardkeep_proto::{
    Error,
    v1::{self, JobAction, JobState},
};
use wardkeep_report::{
    format::{count, one_line},
    words::{job_action, job_state},
};

use super::{Api, event, operator};
use crate::{
    api::Answer,
    error::SupervisorError,
    fleet::{errors::report, messages::FleetMessage},
    jobs::book::{JobBook, Sweep},
};

/// How far a sweep is stored. However it ends, one event says what it has done.
struct Progress {
    sweep: watch::Sender<Sweep>,
    actor: Option<String>,
    fleet: mpsc::Sender<FleetMessage>,
}

impl Drop for Progress {
    fn drop(&mut self) {
        let sweep = self.sweep.borrow();
        let (wanted, so_far) = (&sweep.wanted, sweep.so_far);
        let Some(actor) = self.actor.take().filter(|_| so_far.changed > 0) else { return };
        let states = wanted.states().map(job_state).collect::<Vec<_>>().join(", ");
        let mut what =
            format!("{} {} ({states})", job_action(wanted.action()).1, count(so_far.changed, "job"));
        if !wanted.queue.is_empty() {
            what += &format!(" of queue {:.512}", one_line(&wanted.queue));
        }
        if so_far.skipped > 0 {
            what += &format!(", and skipped {} with an unknown outcome", so_far.skipped);
        }
        if !sweep.is_over() {
            what += "; interrupted";
        }
        // This fails only while the supervisor shuts down, or is far behind.
        let _ = self.fleet.try_send(event(&what, actor));
    }
}

#[tonic::async_trait]
impl v1::bulk_jobs_server::BulkJobs for Api {
    type ChangeJobsStream = BoxStream<'static, Result<v1::JobsChanged, Status>>;

    async fn change_jobs(&self, request: Request<v1::ChangeJobsRequest>) -> Answer<Self::ChangeJobsStream> {
        self.answer(self.sweep(request.into_inner()))
    }
}

impl Api {
    fn sweep(
        &self,
        mut wanted: v1::ChangeJobsRequest,
    ) -> Result<BoxStream<'static, Result<v1::JobsChanged, Status>>, Error> {
        wanted.states.sort_unstable();
        wanted.states.dedup();
        let is_known = |state: &i32| JobState::try_from(*state).is_ok();
        if wanted.action() == JobAction::Unspecified
            || wanted.states.is_empty()
            || !wanted.states.iter().all(is_known)
        {
            return Err(
                SupervisorError::BadRequest("it needs an action, and at least one state".to_owned()).into()
            );
        }
        let (jobs, errors, actor) =
            (self.jobs()?.clone(), self.error_buffer.clone(), operator(wanted.actor.clone()));
        let progress =
            Progress { sweep: watch::Sender::new(Sweep::new(wanted)), actor, fleet: self.fleet.clone() };
        let steps = stream::try_unfold((jobs, Arc::new(progress)), async |(jobs, progress)| {
            let mut sweep = progress.sweep.borrow().clone();
            if sweep.is_over() {
                return Ok(None);
            }
            let step = move |book: &mut JobBook| Ok((book.sweep(&mut sweep, Utc::now())?, sweep));
            let (stopper, stored) = (jobs.clone(), progress.clone());
            let then = move |(cancelled, sweep): &(Vec<v1::Job>, Sweep)| {
                cancelled.iter().for_each(|job| stopper.stop_run(job));
                stored.sweep.send_replace(sweep.clone());
            };
            let (_, sweep) = jobs.store_and(step, then).await?;
            Ok(Some((sweep.so_far, (jobs, progress))))
        });
        Ok(Box::pin(steps.map_err(move |error| report(error, &errors).into())))
    }
}
