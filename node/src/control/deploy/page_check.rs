//! Runs a [`page_check`] around the start of a release that has no shadow.

use std::sync::Arc;

use tokio::task::JoinSet;
use wardkeep_proto::protocol::http::message::HttpRequest;

use super::Part;
use crate::{control::ControlLoop, serving::Copies, trial::page_check};

#[derive(Default)]
pub(super) struct PageCheck {
    /// They worked before the release started.
    pages: Vec<HttpRequest>,
    before: JoinSet<Vec<HttpRequest>>,
    after: JoinSet<Option<String>>,
}

impl PageCheck {
    pub(super) fn is_running(&self) -> bool {
        !self.before.is_empty() || !self.after.is_empty()
    }

    /// Takes in what has been found. Returns how the release has failed.
    pub(super) fn failure(&mut self) -> Option<String> {
        if let Some(Ok(pages)) = self.before.try_join_next() {
            self.pages = pages;
        }
        self.after.try_join_next()?.ok()?
    }
}

impl ControlLoop {
    /// Finds the pages that work with the release that runs.
    pub(super) fn check_pages_before(&mut self, part: &mut Part) -> Result<(), String> {
        let runtime = self.setup.host.home.runtime.clone();
        let hosted = self.hosted(&part.order.ward)?;
        let Some((program, pool)) = hosted.ward.program().filter(|it| it.is_http()).zip(hosted.pool()) else {
            return Ok(());
        };
        let probe = program.probe.as_ref().and_then(|it| it.http_target());
        let pages = page_check::pages(&pool.copies, &hosted.ward.rules, probe, part.order.requests.clone());
        part.page_check.before.spawn_on(page_check::working(pool.copies.clone(), pages), &runtime);
        Ok(())
    }

    /// Asks the copies of the other release for them, once.
    pub(super) fn check_pages_after(&self, part: &mut Part, copies: Arc<Copies>) {
        let pages = std::mem::take(&mut part.page_check.pages);
        if !pages.is_empty() {
            let check = page_check::first_failure(copies, pages);
            part.page_check.after.spawn_on(check, &self.setup.host.home.runtime);
        }
    }
}
