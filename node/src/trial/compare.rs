//! Sends a call that the old release has answered to the candidate, and finds out what the two replies mean.
//!
//! If they differ, the old release is asked again, and not only the process that has answered. A field in which it then
//! disagrees with itself is noise for this request. If it does not, the candidate has to repeat its answer a few times, so
//! that one rare request can show a difference. A failure is repeated at both releases for the same reason.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use http::{StatusCode, header::AUTHORIZATION};
use tokio::time::Instant;
use wardkeep_proto::{
    fields::SHAPE,
    protocol::http::{assets::is_hashed, is_unnamed},
    v1::{DifferenceKind as Kind, FieldTrial},
};
use wardkeep_server::deploys::differences::{STATUS, is_change};

use super::{
    Tap,
    ask::{Asked, Shadowed},
    http_messages::{self, Differences},
    observe::{Ending, Status},
    replies,
    tally::{Finding, Side},
};

/// A call may take this long, and ten times as long as it took the old release.
const PATIENCE: Duration = Duration::from_secs(1);

/// How often the old release has to repeat its answer. It is asked once more after a reversal, and once if the real
/// reply was compressed. So it carries out a request up to six times.
const REPEATS: usize = 3;

/// How often the candidate has to repeat its answer to confirm a difference or a failure.
const CONFIRMATIONS: usize = 4;

/// Who has made a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Caller,
    /// The node, for the first time. The candidate may have yet to load what it needs.
    NodeFirst,
    /// The node once more, which a rate limit may refuse.
    NodeAgain,
}

/// A call that the old release has answered.
pub(super) struct Sample {
    pub(super) request: Shadowed,
    pub(super) old: Ending,
    pub(super) begun: Instant,
    /// The name under which it is counted.
    pub(super) method: String,
    /// How many calls each old copy had at that time. The candidate gets no more at once, so that the times compare.
    pub(super) at_a_time: usize,
    pub(super) origin: Origin,
    /// Its session may be in the memory of the copy that has answered, or its token may be used up.
    pub(super) may_need_its_copy: bool,
}

impl Sample {
    pub(super) fn new(mut request: Shadowed, old: Ending) -> Self {
        request.patience = PATIENCE + 10 * old.took;
        let method = request.head.uri.path().to_owned();
        let begun = Instant::now() - old.took;
        Self { request, old, begun, method, at_a_time: 1, origin: Origin::Caller, may_need_its_copy: false }
    }

    /// Says on which route a difference is, if the name of the method does not. Changes of content are on too many for that.
    fn with_route(&self, mut field: FieldTrial) -> FieldTrial {
        let is_rare = !is_change(&field) || field.kind() == Kind::Statuses;
        // Anybody can make up a path that both releases refuse.
        let exists = field.old_status.min(field.new_status) < 400;
        if is_rare
            && exists
            && is_unnamed(&self.method)
            && let Some(visit) = &self.request.visit
        {
            field.route = format!("{}{}", self.method, visit.route());
        }
        field
    }

    /// Whether the old release has to answer the shadowed request, too, because its real reply cannot be compared.
    fn needs_plain_reply(&self) -> bool {
        match &self.request.visit {
            Some(visit) => http_messages::is_conditional(visit) || !self.is_readable(&self.old),
            None => self.old.body.as_ref().is_some_and(|body| body.first() == Some(&1)),
        }
    }

    fn has_token(&self) -> bool {
        self.request.visit.as_ref().is_some_and(|it| it.has_token())
    }

    fn is_readable(&self, reply: &Ending) -> bool {
        self.request.visit.is_none() || !reply.is_answer() || http_messages::is_readable(reply)
    }

    /// Whether it asks for an asset that only one of the releases has. The pages of each say which they need.
    fn is_asset_of_one_release(&self, new: &Ending) -> bool {
        let lacks_it = |reply: &Ending| {
            reply.http_status() == Some(StatusCode::NOT_FOUND)
                || reply.is_http_success() && http_messages::lacks_asset(reply)
        };
        self.request.visit.as_ref().is_some_and(|it| is_hashed(it.path()))
            && (lacks_it(new) || lacks_it(&self.old))
    }
}

impl Tap {
    fn differences(&self, sample: &Sample, one: &Ending, other: &Ending) -> Differences {
        replies::differences(&self.sides.types, sample.request.head.uri.path(), one, other)
    }

    fn differing(&self, sample: &Sample, one: &Ending, other: &Ending) -> BTreeSet<String> {
        self.differences(sample, one, other).into_keys().collect()
    }

    /// Shadows one call, and returns the candidate's reply. `None` if the call says nothing.
    pub(super) async fn compare(&self, sample: &Sample) -> Option<Ending> {
        let is_warm = Instant::now() >= self.sides.warm_at;
        let needs_plain_reply = sample.needs_plain_reply();
        let mut plain = None;
        if needs_plain_reply {
            plain = self.answer(Asked::Old(1), &sample.request).await.filter(|it| sample.is_readable(it));
        }
        let new = self.first_reply_of_candidate(sample, is_warm).await?;
        if sample.is_asset_of_one_release(&new) {
            return None;
        }
        if self.lacks_session(sample, &new).await {
            let mut state = self.state.lock();
            state.are_sessions_in_memory |= !sample.has_token();
            state.coverage.unknown_sessions += 1;
            return None;
        }

        // An error in place of a success needs no content to compare.
        let real = (!needs_plain_reply || new.status != sample.old.status).then_some(&sample.old);
        let old = plain.as_ref().or(real).filter(|old| old.is_answer() && new.is_answer());
        let findings = match old {
            Some(old) => self.examine(sample, old, &new, is_warm).await?,
            None => Vec::new(),
        };
        let says_nothing = |(field, finding): &(FieldTrial, Finding)| {
            replies::is_whole(&field.name) && *finding != Finding::Difference
        };
        self.count(sample, &new, old.is_some() && !findings.iter().any(says_nothing), is_warm);

        if let Some(old) = old {
            let to_confirm = self.count_findings(sample, [old, &new], findings);
            self.confirm_differences(sample, &new, to_confirm).await;
            self.check_assets(sample, old, &new).await;
        } else if sample.old.is_answer() && !new.is_answer() {
            self.confirm_failure(sample).await;
        }
        Some(new)
    }

    async fn first_reply_of_candidate(&self, sample: &Sample, is_warm: bool) -> Option<Ending> {
        let new = self.ask(Asked::Candidate, &sample.request).await?;
        let is_late = new.status == Some(Status::LATE);
        match sample.origin {
            Origin::NodeFirst if is_late => None,
            origin if new.http_status() == Some(StatusCode::TOO_MANY_REQUESTS) => {
                let mut state = self.state.lock();
                state.is_rate_limited |= origin == Origin::NodeAgain;
                (!state.is_rate_limited).then_some(new)
            }
            _ => (is_warm || !is_late).then_some(new),
        }
    }

    /// Whether the candidate has turned a request away only because it is a new process.
    async fn lacks_session(&self, sample: &Sample, new: &Ending) -> bool {
        if !sample.may_need_its_copy || new.is_http_success() || new.http_status() == sample.old.http_status()
        {
            return false;
        }
        match self.ask(Asked::Old(0), &sample.request).await {
            Some(of_control) => of_control.http_status() == new.http_status(),
            None => {
                // A key for an API is rarely in the memory of one process.
                let has_key =
                    sample.request.visit.as_ref().is_some_and(|it| it.headers.contains_key(AUTHORIZATION));
                sample.has_token()
                    || !has_key && new.is_answer() && new.http_status() != Some(StatusCode::NOT_FOUND)
            }
        }
    }

    fn count(&self, sample: &Sample, new: &Ending, is_compared: bool, is_warm: bool) {
        let is_timed = is_warm && sample.origin != Origin::NodeFirst;
        let mut state = self.state.lock();
        let counts = state.shadow.of(&sample.method);
        counts.count(Side::Old, &sample.old, is_timed);
        counts.count(Side::New, new, is_timed);
        counts.not_compared += u64::from(!is_compared);
        counts.own_calls += u64::from(is_compared && sample.origin != Origin::Caller);

        let Some(visit) = &sample.request.visit else { return };
        let is_probe =
            visit.path() != "/" && self.sides.probe.as_ref().is_some_and(|it| it.path() == visit.path());
        // A release that mends a failure has nothing to be compared with.
        if new.is_http_success() && !is_probe && (is_compared || !sample.old.is_answer()) {
            state.coverage.answered(sample.request.key(), http_messages::is_html(new));
        }
    }

    /// Returns the differences that the candidate has yet to confirm.
    fn count_findings(
        &self,
        sample: &Sample,
        replies: [&Ending; 2],
        findings: Vec<(FieldTrial, Finding)>,
    ) -> Vec<FieldTrial> {
        let differing =
            || findings.iter().filter(|(_, finding)| *finding == Finding::Difference).map(|(field, _)| field);
        let lines = replies::changed_lines(differing(), replies);
        for field in differing() {
            self.note_request(sample, field, lines, || replies::excerpts(field, replies));
        }
        self.state.lock().shadow.of(&sample.method).count_findings(findings)
    }

    /// Counts a difference that needs no second look. `excerpts` are for its example.
    pub(super) fn count_certain(&self, sample: &Sample, field: FieldTrial, excerpts: [String; 2]) {
        let field = sample.with_route(field);
        self.note_request(sample, &field, 0, || excerpts.map(Vec::from));
        let mut state = self.state.lock();
        let counts = state.shadow.of(&sample.method);
        counts.field(&field).confirmed = true;
        counts.count_findings(vec![(field, Finding::Difference)]);
    }

    /// Both releases fail a page that visitors have lately got. A migration or an overwritten template has broken it for both.
    pub(super) async fn confirm_lost_page(&self, sample: &Sample) {
        let mut new_status = 0;
        for _ in 0..CONFIRMATIONS {
            let status = self.ask(Asked::Candidate, &sample.request).await.and_then(|it| it.http_status());
            let Some(status) = status.filter(StatusCode::is_server_error) else { return };
            new_status = status.as_u16().into();
        }
        let field = FieldTrial {
            name: STATUS.to_owned(),
            kind: Kind::Refused.into(),
            old_status: 200,
            new_status,
            ..Default::default()
        };
        let excerpts = ["before this deploy", "now, also at the old release"].map(str::to_owned);
        self.count_certain(sample, field, excerpts);
    }

    async fn confirm_differences(&self, sample: &Sample, new: &Ending, mut fields: Vec<FieldTrial>) {
        for _ in 0..CONFIRMATIONS {
            if fields.is_empty() {
                return;
            }
            let Some(again) = self.answer(Asked::Candidate, &sample.request).await else { return };
            let changed = self.differing(sample, new, &again);
            fields.retain(|field| !replies::covers(&changed, &field.name));
        }
        fields
            .iter()
            .for_each(|field| self.state.lock().shadow.of(&sample.method).field(field).confirmed = true);
    }

    async fn confirm_failure(&self, sample: &Sample) {
        for turn in 0..CONFIRMATIONS {
            if self.ask(Asked::Candidate, &sample.request).await.is_none_or(|it| it.is_answer()) {
                return;
            }
            if !self.can_ask_old(&sample.request) {
                continue;
            }
            let again = self.ask(Asked::Old(2 * turn + 1), &sample.request).await;
            if again.is_none_or(|it| it.status != sample.old.status) {
                self.state.lock().shadow.of(&sample.method).refuted_failures += 1;
                return;
            }
        }
        self.state.lock().shadow.of(&sample.method).confirmed_failures += 1;
    }

    /// Finds the fields in which two answers differ, and which of those are noise. `None` if there is no second answer to tell.
    async fn examine(
        &self,
        sample: &Sample,
        old: &Ending,
        new: &Ending,
        is_warm: bool,
    ) -> Option<Vec<(FieldTrial, Finding)>> {
        let can_ask_old = self.can_ask_old(&sample.request);
        let mut differences = self.differences(sample, old, new);
        if sample.may_need_its_copy && !can_ask_old {
            // A cart may be empty only because the candidate does not know its user.
            let of_content =
                differences.values_mut().filter(|kind| matches!(kind, Kind::Empty | Kind::LostField));
            of_content.for_each(|kind| *kind = Kind::Values);
        }
        let field = |name: &str| sample.with_route(replies::field(name, differences[name], old, new));

        let mut findings = BTreeMap::new();
        let mut open = Vec::new();
        let extras = replies::extras(&self.sides.types, old);
        let first_turn = {
            let mut state = self.state.lock();
            let counts = state.shadow.of(&sample.method);
            let known_extras = counts.know(extras);
            // A process that has just started may not have set all fields yet, such as its uptime.
            let counts_now = |name: &&String| {
                !replies::is_addition(name, known_extras) && (is_warm || !name.ends_with(SHAPE))
            };
            for name in Vec::from_iter(differences.keys().filter(counts_now).cloned()) {
                match counts.settled(&field(&name)) {
                    Some(finding) => _ = findings.insert(name, finding),
                    None => open.push(name),
                }
            }
            // The control is first, because no caller waits for it.
            if self.sides.copies == 1 { 0 } else { counts.calls() as usize }
        };
        if !open.is_empty() && can_ask_old {
            findings.extend(self.ask_old_about(open, sample, [old, new], first_turn).await?);
        } else if !open.is_empty() {
            if self.has_writes_since(sample.begun) {
                // The candidate may have read newer data, and no old process can show that.
                let is_content =
                    |name: &mut String| matches!(differences[name], Kind::Text | Kind::Values | Kind::Files);
                findings.extend(open.extract_if(.., is_content).map(|name| (name, Finding::Noise)));
            }
            findings.extend(self.ask_candidate_about(open, sample, new).await?);
        }

        // The shape matters only where the value is noise.
        let matters = |name: &str| {
            name.strip_suffix(SHAPE).is_none_or(|of| findings.get(of) != Some(&Finding::Difference))
        };
        let relevant = findings.iter().filter(|(name, _)| matters(name));
        Some(relevant.map(|(name, finding)| (field(name), *finding)).collect())
    }

    fn has_writes_since(&self, time: Instant) -> bool {
        let state = self.state.lock();
        state.open_writes > 0 || state.last_write.is_some_and(|at| at >= time)
    }

    /// Tells noise from differences by whether the old release keeps to its answer.
    async fn ask_old_about(
        &self,
        mut open: Vec<String>,
        sample: &Sample,
        [old, new]: [&Ending; 2],
        first_turn: usize,
    ) -> Option<BTreeMap<String, Finding>> {
        let mut findings = BTreeMap::new();
        let mut reversed = Vec::new();
        let mut has_answered = false;
        for turn in first_turn..first_turn + REPEATS {
            if open.is_empty() {
                break;
            }
            let Some(again) = self.answer(Asked::Old(turn), &sample.request).await else { continue };
            has_answered = true;
            let from_old = self.differing(sample, old, &again);
            let noisy = Vec::from_iter(open.extract_if(.., |name| replies::covers(&from_old, name)));
            let from_new = self.differing(sample, &again, new);
            findings.extend(noisy.iter().map(|name| (name.clone(), Finding::Noise)));
            reversed.extend(
                noisy.into_iter().filter(|name| !replies::covers(&from_new, name)).map(|name| (name, turn)),
            );
        }

        // A field with few values often meets the candidate's by chance. That would hide its differences for other requests.
        if let Some(&(_, turn)) = reversed.first()
            && let Some(again) = self.answer(Asked::Old(turn), &sample.request).await
        {
            let from_new = self.differing(sample, &again, new);
            reversed.retain(|(name, seen_at)| *seen_at != turn || !replies::covers(&from_new, name));
        }
        findings.extend(reversed.into_iter().map(|(name, _)| (name, Finding::Reversal)));
        findings.extend(open.into_iter().map(|name| (name, Finding::Difference)));
        has_answered.then_some(findings)
    }

    /// The same by whether the candidate does, if no process of the old release may get the request.
    async fn ask_candidate_about(
        &self,
        open: Vec<String>,
        sample: &Sample,
        new: &Ending,
    ) -> Option<BTreeMap<String, Finding>> {
        let mut varying = BTreeSet::new();
        for _ in 0..REPEATS {
            if !open.iter().all(|name| replies::covers(&varying, name)) {
                let again = self.answer(Asked::Candidate, &sample.request).await?;
                varying.extend(self.differing(sample, new, &again));
            }
        }
        let finding =
            |name: &str| if replies::covers(&varying, name) { Finding::Noise } else { Finding::Difference };
        Some(open.iter().map(|name| (name.clone(), finding(name))).collect())
    }
}
