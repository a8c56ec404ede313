//! Follows a deploy: shows its stages and the output of its `release_command`, and asks about its changes.

use std::time::Duration;

use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep},
};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::{CheckedChannel, Session},
};
use wardkeep_proto::{
    date,
    text::clean,
    v1::{
        Deploy, DeployOutcome, DeployStage, Fleet, GetFleetRequest, WatchOutputRequest,
        operator_client::OperatorClient,
    },
};
use wardkeep_report::{
    deploys,
    format::{now, one_line},
    names::replicas,
};
use wardkeep_server::deploys::{FAILURES_TO_SUSPECT, undo_check};

use super::changes;
use crate::cli::change::ask;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A site whose calls failed during the roll gets three more in this time.
const WAIT_FOR_WATCH: Duration = Duration::from_secs(30);

/// How often the supervisor hears that the question is still on the screen.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// How often a long stage says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

enum Question {
    NotAsked,
    Open(JoinHandle<std::io::Result<bool>>),
    Answered(bool),
}

struct Follower<'a> {
    session: &'a Session,
    operator: OperatorClient<CheckedChannel>,
    /// The state that was shown last, and when anything was.
    shown: String,
    shown_at: Instant,
    /// Asks for the output that has not been shown. `None` when all of it has.
    output: Option<WatchOutputRequest>,
    question: Question,
}

/// Follows a deploy to its end, also over a change of supervisor, and keeps `seen` up to date.
pub(super) async fn follow(session: &Session, seen: &watch::Sender<Deploy>) -> Result<Deploy, Failure> {
    let command = deploys::command(&seen.borrow());
    let follow = async {
        let operator = match session.operator().await {
            Ok(operator) => operator,
            Err(lost) => session.reconnect(&lost).await.0,
        };
        let output = Some(WatchOutputRequest::default());
        let follower = Follower {
            session,
            operator,
            shown: String::new(),
            shown_at: Instant::now(),
            output,
            question: Question::NotAsked,
        };
        follower.run(seen).await
    };
    tokio::select! {
        ended = follow => ended,
        () = session.until_project_is_down() => {
            let why = "`up` has ended during the deploy; start it, and see `wardkeep status`";
            Err(Failure::new(Exit::Unreachable, why))
        }
        _ = tokio::signal::ctrl_c() => {
            let what = match seen.borrow().asks_until {
                Some(_) => "interrupted; the changes are not accepted, so the deploy stops in a few seconds".to_owned(),
                None => format!("interrupted; the deploy goes on, as `wardkeep status` shows. To stop it: {command} --undo"),
            };
            Err(Failure::new(Exit::Interrupted, what))
        }
    }
}

impl Follower<'_> {
    async fn run(mut self, seen: &watch::Sender<Deploy>) -> Result<Deploy, Failure> {
        let id = seen.borrow().id.clone();
        loop {
            let fleet = self.poll().await;
            let Some(deploy) = fleet.deploys.iter().find(|deploy| deploy.id == id) else {
                let why = "the supervisor has restarted without a history, so the nodes go back; give it a --data-dir";
                return Err(Failure::failed(why));
            };
            self.show_output(deploy).await;
            if deploy.stage() == DeployStage::End {
                seen.send_replace(deploy.clone());
                if let Some(ended) = self.after_watch(deploy, &fleet) {
                    return Ok(ended);
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }

            let before = seen.send_replace(deploy.clone());
            if deploy.to_release > 0 {
                let shown = if before.to_release > 0 { deploys::warnings(&before) } else { Vec::new() };
                for warning in deploys::warnings(deploy).iter().filter(|it| !shown.contains(it)) {
                    self.session.out.progress(&one_line(warning));
                }
            }
            if deploy.asks_until.is_some() {
                self.review(deploy).await;
            } else {
                self.show_progress(deploy);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&mut self) -> Fleet {
        let session = self.session;
        let polled = self.operator.poll_fleet(session.request(GetFleetRequest {}));
        match session.ask(polled).await {
            Ok(fleet) => fleet,
            Err(lost) => {
                let (operator, fleet) = session.reconnect(&lost).await;
                self.operator = operator;
                fleet
            }
        }
    }

    /// The deploy as it has turned out. `None` while the watch goes on that the operator has asked for, or has a verdict to give.
    fn after_watch(&mut self, deploy: &Deploy, fleet: &Fleet) -> Option<Deploy> {
        for undo in &fleet.deploys {
            let Some(check) = undo_check(undo).filter(|it| it.deploy == deploy.id) else { continue };
            if undo.stage() != DeployStage::End {
                self.show_progress(undo);
                return None;
            }
            if undo.outcome() == DeployOutcome::Passed {
                let why = format!("after the rollout, {}", check.why);
                let not_back = undo.not_back.clone();
                return Some(Deploy {
                    outcome: DeployOutcome::Worse.into(),
                    why,
                    not_back,
                    ..deploy.clone()
                });
            }
        }

        let is_asked_for = deploy.request.as_ref().is_some_and(|it| it.watch.is_some());
        if !is_asked_for && !fails_right_after(deploy, fleet) {
            return Some(deploy.clone());
        }
        let Some(state) = deploys::watch(deploy, &fleet.deploys, now(fleet)) else {
            return Some(deploy.clone());
        };
        if state != self.shown {
            self.session.out.progress(&format!("{state} ..."));
            self.shown = state;
        }
        None
    }

    fn show_progress(&mut self, deploy: &Deploy) {
        let state = one_line(&deploys::state(deploy));
        if state != self.shown {
            self.session.out.progress(&format!("{state} ..."));
            self.shown = state;
            self.shown_at = Instant::now();
        } else if self.shown_at.elapsed() >= PROGRESS_INTERVAL {
            self.session.out.progress(&format!("  {}", one_line(&deploys::progress(deploy))));
            self.shown_at = Instant::now();
        }
    }

    /// Shows what the `release_command` has printed since the last time.
    async fn show_output(&mut self, deploy: &Deploy) {
        let command = deploy.release_command.as_ref().filter(|it| it.copy > 0);
        let Some((command, request)) = command.zip(self.output.as_mut()) else { return };
        request.node.clone_from(&command.node);
        deploys::subject(deploy).clone_into(&mut request.ward);

        // If its node is lost, the deploy says so.
        let pages = self.session.all(self.operator.watch_output(self.session.request(request.clone()))).await;
        for page in pages.unwrap_or_default() {
            for line in page
                .lines
                .iter()
                .filter(|it| it.copy == command.copy && date(it.at) >= date(command.started_at))
            {
                self.session.out.progress(&format!("  | {}", clean(&line.text)));
                self.shown_at = Instant::now();
            }
            request.after_sequence = page.lines.last().map_or(request.after_sequence, |it| it.sequence);
            request.boot_id = page.boot_id;
        }
        if !deploys::is_migrating(deploy) {
            self.output = None;
        }
    }

    /// Asks once. The deploy goes on meanwhile, and may yet be stopped as broken.
    async fn review(&mut self, deploy: &Deploy) {
        match &mut self.question {
            Question::NotAsked if deploy.stage() == DeployStage::Prepare => {
                let question = "The files of the old release are gone or overwritten. If the new one is broken, there is no way back.\nStop the only copy all the same?";
                self.question = Question::Open(spawn_blocking(|| ask(question)));
            }
            Question::NotAsked => {
                let examples = changes::examples(self.session, deploy).await;
                let changes = changes::text(deploy, &examples, &self.session.out);
                let question = format!("\n{changes}Roll it out with these changes?");
                self.question = Question::Open(spawn_blocking(move || ask(&question)));
            }
            Question::Open(asking) => {
                if let Ok(answer) = tokio::time::timeout(REVIEW_INTERVAL, asking).await {
                    self.question = Question::Answered(matches!(answer, Ok(Ok(true))));
                    self.shown_at = Instant::now();
                }
            }
            Question::Answered(_) => {}
        }
        let accept = if let Question::Answered(accept) = self.question { Some(accept) } else { None };
        // While the deploy waits, the next turn tries again.
        let _ = changes::review(self.session, deploy, accept).await;
    }
}

/// Whether a method has begun to fail with a release that has only just passed. The watch needs a few more calls to act on that.
fn fails_right_after(deploy: &Deploy, fleet: &Fleet) -> bool {
    let wards = replicas(fleet, deploys::subject(deploy));
    let mut methods = wards.flat_map(|it| &it.results).flat_map(|it| &it.methods);
    let is_recent = date(deploy.stage_since).is_some_and(|ended| now(fleet) < ended + WAIT_FOR_WATCH);
    is_recent
        && methods
            .any(|it| it.failed_in_a_row >= FAILURES_TO_SUSPECT && !deploy.failed_before.contains(&it.name))
}
