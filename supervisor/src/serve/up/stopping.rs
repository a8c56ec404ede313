//! Says what a shutdown waits for, in the output of `up` and in `status`. The site is closed meanwhile.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use wardkeep_node::{NodeHandle, NodeSnapshot};
use wardkeep_proto::v1::{Ward, WardState};
use wardkeep_report::{
    format::{millis, one_line, short_duration},
    names::short_name,
};

use super::print::say;

const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Most steps of a shutdown are over sooner, and need no line.
const SAID_AFTER: Duration = Duration::from_secs(2);

/// Call it when the shutdown begins.
pub(super) async fn follow(node: &NodeHandle, status: &watch::Sender<String>) -> Infallible {
    let snapshots = node.snapshots();
    let mut say_at = None;
    loop {
        let what = waits_for(&snapshots.borrow());
        if status.send_replace(what.clone()) != what {
            say_at = Some(Instant::now() + SAID_AFTER);
        }
        if say_at.take_if(|at| *at <= Instant::now()).is_some() {
            say(&format!("waiting for {what}"));
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// What has gone wrong between the beginning of the shutdown and its end.
pub(super) fn failures(before: &NodeSnapshot, after: &NodeSnapshot) -> Vec<String> {
    let is_new = |ward: &&Ward| before.wards.iter().all(|it| it.last_error_id != ward.last_error_id);
    let failed = after.wards.iter().filter(|it| !it.last_error_id.is_empty()).filter(is_new);
    failed.map(|ward| one_line(&format!("{}: {}", short_name(ward), ward.status))).collect()
}

fn waits_for(node: &NodeSnapshot) -> String {
    match node.wards.iter().find(|ward| ward.state() == WardState::Stopping) {
        Some(ward) => {
            let grace = short_duration(millis(ward.spec.as_ref().and_then(|spec| spec.grace)));
            format!("{} to finish its work, within its grace of {grace}", short_name(ward))
        }
        None if node.draining => "a job, a scheduled command or a release_command to end".to_owned(),
        None => "the requests in progress".to_owned(),
    }
}
