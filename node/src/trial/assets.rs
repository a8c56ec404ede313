//! Whether a page of the new release gets its scripts and styles. Each release is asked only for those that its own page names.

use std::collections::HashMap;

use http::{HeaderValue, StatusCode, header::ACCEPT};
use wardkeep_proto::{
    protocol::http::{
        assets::{Links, is_hashed, top_folder},
        is_excepted,
    },
    v1::{DifferenceKind, FieldTrial},
};

use super::{
    Tap,
    ask::{Asked, Shadowed},
    compare::Sample,
    http_messages,
    observe::Ending,
    tally::Side,
};

const ASSETS: &str = "@assets";

/// Most assets that a trial fetches.
const MAX_FETCHED: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fetched {
    Served,
    /// With this status, or 0 without a reply.
    Missing(u16),
}

/// By release, and by the key of the request.
pub(super) type Assets = HashMap<(Side, u64), Fetched>;

impl Tap {
    /// Counts a difference if a page has lost assets.
    pub(super) async fn check_assets(&self, sample: &Sample, old: &Ending, new: &Ending) {
        let Some(visit) = &sample.request.visit else { return };
        let links = |reply: &Ending| reply.is_http_success().then(|| http_messages::links(reply, visit))?;
        let (Some(before), Some(now)) = (links(old), links(new)) else { return };
        let Some((status, what)) = self.lost_asset(sample, &before, &now).await else { return };

        let field = FieldTrial {
            name: ASSETS.to_owned(),
            kind: DifferenceKind::LostAssets.into(),
            new_status: status.into(),
            ..Default::default()
        };
        self.count_certain(sample, field, [before.assets.join("\n"), what]);
    }

    /// The status of an asset that is lost, and a line about it. The status is 0 if the page no longer names it.
    async fn lost_asset(&self, sample: &Sample, before: &Links, now: &Links) -> Option<(u16, String)> {
        let mut served = Vec::new();
        let mut unserved = Vec::new();
        for target in &before.assets {
            // A copy that serves gets no query from us.
            let path = target.split('?').next().unwrap_or_default();
            match self.fetch(Side::Old, sample, path).await {
                Some(Fetched::Served) => served.push(target),
                _ => unserved.push(target),
            }
        }

        for target in &now.assets {
            let Some(Fetched::Missing(status)) = self.fetch(Side::New, sample, target).await else {
                continue;
            };
            // A web server in front of us may serve some folders, or all. And the old page may have a dead link.
            let is_beside = |other: &&String| top_folder(other) == top_folder(target);
            let is_our_folder =
                served.iter().any(is_beside) || !served.is_empty() && !unserved.iter().any(is_beside);
            // A build in place may have removed the assets of the old release, too.
            let was_our_folder =
                is_hashed(target) && self.sides.pool.pages.lock().has_served_assets_beside(target);
            if was_our_folder || is_our_folder && !unserved.contains(&target) {
                return Some((status, format!("{target} is missing")));
            }
        }

        // Without its session, a user may get another page altogether.
        let had_files = !before.assets.is_empty() && !sample.may_need_its_copy;
        let has_lost_all = before.has_scripts && !now.has_scripts || before.has_styles && !now.has_styles;
        (had_files && has_lost_all && now.assets.len() < before.assets.len())
            .then(|| (0, now.assets.join("\n")))
    }

    /// Asks a release for an asset, unless that has been done. `None` if it may not be asked, or is too busy.
    async fn fetch(&self, side: Side, page: &Sample, target: &str) -> Option<Fetched> {
        let mut visit = page.request.visit.as_ref()?.beside(target.parse().ok()?);
        visit.headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
        let is_excepted = is_excepted(&self.sides.old.record.rules.load().once, visit.path());
        let request = Shadowed::of_http(page.request.head.clone(), visit);
        let key = (side, request.key());
        let known = self.state.lock().assets.get(&key).copied();
        if known.is_some() || is_excepted || self.state.lock().assets.len() >= MAX_FETCHED {
            return known;
        }

        let asked = if side == Side::New { Asked::Candidate } else { Asked::Old(1) };
        let mut reply = self.ask(asked, &request).await?;
        if !reply.is_answer() {
            reply = self.ask(asked, &request).await?;
        }
        let fetched = match reply.http_status() {
            Some(StatusCode::TOO_MANY_REQUESTS) => return None,
            status if http_messages::lacks_asset(&reply) => {
                Fetched::Missing(status.map_or(0, |it| it.as_u16()))
            }
            _ => Fetched::Served,
        };
        let mut state = self.state.lock();
        state.assets.insert(key, fetched);
        if side == Side::New && fetched == Fetched::Served {
            state.coverage.answered(request.key(), false);
        }
        Some(fetched)
    }
}
