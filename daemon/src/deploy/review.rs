//! A deploy puts one question to its operator: about the changes of a release, or about going on without a way back.

use std::time::Duration;

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date, timestamp,
    v1::{Deploy, DeployStage},
};

use super::{LONGEST_ORDER, since};

/// The operator's command calls every second while it shows the question. After this time without a call, nobody is there.
const UNATTENDED: Duration = Duration::from_secs(15);

/// Puts the question, unless that has been done. Returns whether an answer may still come.
pub(super) fn ask(deploy: &mut Deploy, now: DateTime<Utc>) -> bool {
    if !deploy.request.as_ref().is_some_and(|it| it.ask) || since(deploy.stage_since, now) > LONGEST_ORDER {
        return false;
    }
    deploy.asks_until.get_or_insert(timestamp(now + UNATTENDED));
    Some(now) < date(deploy.asks_until)
}

/// The operator is there, and may have decided. Returns whether that is the answer to an open question.
pub(super) fn attend(deploy: &mut Deploy, accept: Option<bool>, now: DateTime<Utc>) -> bool {
    let is_about_way_back = deploy.stage() == DeployStage::Prepare;
    let (Some(request), Some(until)) = (&mut deploy.request, &mut deploy.asks_until) else { return false };
    *until = timestamp(now + UNATTENDED);
    let Some(accept) = accept else { return false };
    if is_about_way_back {
        request.accept_no_undo = accept;
    } else {
        request.accept_changes = accept;
    }
    std::mem::take(&mut request.ask)
}
