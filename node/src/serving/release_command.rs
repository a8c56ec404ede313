//! Runs the `release_command` of a deploy. Only its timeout stops it, because it may be half way through a migration.

use std::{ffi::OsString, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use futures_util::FutureExt as _;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use wardkeep_process::{
    Release, Source, StartError,
    child::Child,
    containers::{Change, Container, Engine, Service},
    output,
};

use super::{
    container::{LAST_NEWS, read_output},
    run::Run,
};
use crate::ward::process::{FailureReport, Running};

/// How far a command is.
#[derive(Clone, Default)]
pub(crate) struct State {
    /// Its output has this number of a copy.
    pub(crate) copy: u64,
    pub(crate) started_at: DateTime<Utc>,
    /// The error says in one line how it has failed.
    pub(crate) outcome: Option<Result<(), String>>,
}

pub(crate) fn is_running(state: &watch::Receiver<State>) -> bool {
    state.borrow().outcome.is_none() && state.has_changed().is_ok()
}

pub(crate) struct ReleaseCommand {
    /// That of the new release.
    pub(crate) run: Arc<Run>,
    pub(crate) words: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) state: watch::Sender<State>,
}

impl ReleaseCommand {
    pub(super) async fn run(self, copy: u64) {
        self.state.send_replace(State { copy, started_at: Utc::now(), outcome: None });
        let Run { incarnation, program, release, tail, .. } = &*self.run;
        tail.expect_release_command(copy);
        let source = incarnation.source(copy);
        let outcome = match (release.get(), &program.engine) {
            (Some(release), Some(engine)) => self.in_container(&**engine, release, source).await,
            (Some(release), None) => self.in_process(release, source).await,
            (None, _) => Err("the new release is not known".to_owned()),
        };
        self.state.send_modify(|state| state.outcome = Some(outcome));
    }

    fn too_late(&self) -> String {
        format!("it was stopped after {:?}; if it needs longer, raise release_timeout", self.timeout)
    }

    async fn in_process(&self, release: &Release, source: Source<'_>) -> Result<(), String> {
        let Run { incarnation, program, tail, spec, .. } = &*self.run;
        let words = Vec::from_iter(self.words.iter().map(OsString::from));
        let (path, args) = words.split_first().ok_or("it is empty")?;
        let program = &release.program(program).beside(path, args);
        let started = Child::start(&incarnation.home.guard, incarnation.slot, program.command(None));
        let (mut child, group) = started.map_err(|error| StartError::new(program, error).to_string())?;

        let mut output = output::read_both(&mut child, source, tail);
        let mut running = Running { program, incarnation, child, group, socket: None };
        let mut deadline = sleep(self.timeout).boxed();
        let status = loop {
            tokio::select! {
                status = running.child.wait() => break status,
                () = &mut output => {}
                () = &mut deadline => {
                    running.stop(spec.grace, &mut watch::channel(None).1, output, || tail.last_words(source)).await;
                    return Err(self.too_late());
                }
            }
        };
        running.finish(output).await;
        let ended = FailureReport { program, incarnation }.classify_exit(status, || tail.last_words(source));
        ended.error.map_or(Ok(()), |error| Err(error.what().to_owned()))
    }

    async fn in_container(
        &self,
        engine: &dyn Engine,
        release: &Release,
        source: Source<'_>,
    ) -> Result<(), String> {
        let id = engine.start_candidate(release.image().unwrap_or_default(), &self.words).await?;
        let find = |service: &Service| service.containers.iter().find(|it| it.id == id).cloned();
        let mut service = engine.service();
        let container = find(&service.borrow()).ok_or("somebody has removed its container")?;

        let output = read_output(engine, &container, source, &self.run.tail);
        let ended = async {
            let has_ended = service.wait_for(|it| find(it).is_none_or(|it| !it.state.is_alive())).map(drop);
            timeout(self.timeout, has_ended).await.map_err(|_| self.too_late())?;
            sleep(LAST_NEWS).await;
            match find(&service.borrow()) {
                Some(Container { is_exit_clean: true, .. }) => Ok(()),
                Some(Container { crash: Some((_, how)), .. }) => {
                    Err(format!("its container has ended with {how}"))
                }
                _ => Err("its container was stopped".to_owned()),
            }
        };
        let outcome = tokio::select! {
            outcome = ended => outcome,
            never = output => never,
        };
        if let Err(why) = engine.change(&id, Change::Remove).await {
            tracing::warn!(ward = %source.ward, "container {} is left behind: {why}", container.name);
        }
        outcome
    }
}
