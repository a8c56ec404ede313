//! The deploys in progress, and those that have just ended.

use chrono::TimeDelta;
use maud::{Markup, html};
use wardkeep_proto::{
    date,
    v1::{Deploy, DeployOutcome, DeployStage, Fleet},
};
use wardkeep_report::{
    changes, deploys,
    format::{now, one_line, some},
    words::{Tone, word},
};

use super::page::{listed, state, text, time};
use crate::operator::deploy_table;

/// How long a deploy is shown after its end.
const SHOWN_FOR: TimeDelta = TimeDelta::minutes(10);

pub(super) fn list(fleet: &Fleet) -> Markup {
    let is_recent = |it: &Deploy| date(it.stage_since).is_some_and(|at| now(fleet) - at < SHOWN_FOR);
    let mut shown: Vec<&Deploy> = Vec::new();
    for deploy in fleet.deploys.iter().rev().filter(|it| it.stage() != DeployStage::End || is_recent(it)) {
        if shown.iter().all(|newer| deploys::subject(newer) != deploys::subject(deploy)) {
            shown.push(deploy);
        }
    }
    html! {
        @if !shown.is_empty() { h2 { "Deploys " small { "the new release, and the old one in brackets" } } }
        @for deploy in shown {
            h3 { (deploys::subject(deploy)) " " (state((one_line(&deploys::state(deploy)), tone(deploy)))) }
            @if let Some(request) = &deploy.request {
                p { small {
                    "Begun at " (time(deploy.started_at, now(fleet))) " UTC"
                    @if let Some(actor) = some(&request.actor) { " by " (text(actor)) }
                    @if let Some(reason) = some(&request.reason) { ": " (text(reason)) }
                } }
            }
            @for change in changes::of(deploy) { p { (word(change.verdict)) ": " (text(change.text(deploy))) } }
            @for table in deploy_table::tables(deploy, deploy_table::FEW_ROWS) { (listed(&table)) }
        }
    }
}

fn tone(deploy: &Deploy) -> Tone {
    match deploy.outcome() {
        DeployOutcome::Unspecified => Tone::Plain,
        DeployOutcome::Passed => Tone::Good,
        DeployOutcome::Worse => Tone::Bad,
        DeployOutcome::NotProven | DeployOutcome::Aborted => Tone::Warn,
    }
}
