//! Decides from deaths and successes whether a request kills. No I/O, no clock.
//!
//! Whatever runs while a dependency is away dies, so deaths alone prove little:
//!
//! * A request that has never succeeded on this release is guilty after enough deaths.
//! * One that has succeeded also needs a control: it died, then another request succeeded, and then it died again.
//! * Deaths of a service without a success between them are a streak. If other requests die in it, too, the streak is an
//!   outage, and counts against nobody.
//!
//! Everything is ordered by stamps. Each death and each control gets a new one, and nodes mark a request with the latest
//! stamp that they knew when it began.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::v1;

/// How far apart deaths may be that count together, and how long a request is blocked. Not longer than a new supervisor
/// looks back.
pub(super) const MEMORY: TimeDelta = TimeDelta::minutes(10);

/// If more requests than this were in progress at the same deaths, most of them are innocent, for example because
/// clients sent them all to the next node. The same holds if more than this hang together, and a hedge has carried one
/// of them to the next node. Then it takes twice as many deaths.
const FEW: usize = 3;

/// A streak is an outage if it has this many deaths without the suspect. One is too few: a call that was cancelled may
/// still kill its process.
const OUTAGE_DEATHS: usize = 2;

/// So many different requests have to die in an outage, if none has ever succeeded. Two may both be fatal.
const OUTAGE_REQUESTS: usize = 3;

/// If a service that runs has answered nothing for this long, its blocks protect nobody.
const IDLE_FOR: TimeDelta = TimeDelta::seconds(10);

/// Most deaths, controls, and requests at all deaths together that are remembered. They limit the time of a verdict.
const MOST_DEATHS: usize = 256;
const MOST_CONTROLS: usize = 1_024;
const MOST_REQUESTS: usize = 16_384;

/// See the [module](self).
#[derive(Default)]
pub(super) struct Evidence {
    /// The latest stamp.
    stamp: u64,
    /// By stamp. A process that worked for several services has a death for each.
    deaths: BTreeMap<u64, Death>,
    /// By the hash of the request.
    suspects: HashMap<u64, Suspect>,
    controls: Vec<Control>,
}

/// Where and when something has died.
#[derive(Clone)]
pub(super) struct Scene {
    pub(super) at: DateTime<Utc>,
    /// Identifies the process, or the run of the ward. A node may tell about a death several times.
    pub(super) process: String,
    pub(super) node: String,
    /// For people.
    pub(super) place: String,
    /// An earlier supervisor saw it, so what has succeeded since is not known.
    pub(super) is_recalled: bool,
    /// It was stopped because it hung. Requests that could still end have had their time.
    pub(super) has_stalled: bool,
}

/// What runs at the place of a death.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Running {
    /// The node has not said it.
    Unknown,
    Release(String),
    /// Another node has taken its place.
    Replaced,
}

struct Death {
    scene: Scene,
    service: String,
    requests: BTreeSet<u64>,
    /// False if successes around it may have gone unreported.
    joins_streak: bool,
    /// More than [`FEW`] of its requests hung, or looked guilty.
    is_crowded: bool,
    /// Nothing has succeeded after it for [`IDLE_FOR`].
    left_service_idle: bool,
    release: Option<String>,
    /// Its release does not run there any more.
    is_outdated: bool,
}

struct Suspect {
    request: v1::RequestId,
    has_succeeded: bool,
    /// The oldest first.
    losses: Vec<Loss>,
}

/// One death of a suspect.
struct Loss {
    death: u64,
    /// The stamp with which the request began.
    began: u64,
    was_harmless: bool,
}

/// A request that has succeeded after a death.
struct Control {
    request: v1::RequestId,
    began: u64,
    ended: u64,
}

/// What the evidence says about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Guilty,
    /// No reason to block it, and none to end a block.
    Open,
    Cleared(Cleared),
}

/// Why a block ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cleared {
    Outage,
    NoControl,
    NewRelease,
}

impl Cleared {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Outage => "the process crashed on all requests, so the cause is something else",
            Self::NoControl => {
                "they have succeeded on this release, and no others succeeded during the crashes"
            }
            Self::NewRelease => "the release that crashed does not run any more",
        }
    }
}

/// The service in `/package.Service/Method`.
pub(super) fn service_of(method: &str) -> &str {
    method.trim_start_matches('/').split('/').next().unwrap_or_default()
}

impl Evidence {
    /// Stamps begin with the time, so that they are above those of earlier supervisors.
    pub(super) fn new(now: DateTime<Utc>) -> Self {
        Self { stamp: now.timestamp_micros().unsigned_abs().max(1), ..Self::default() }
    }

    pub(super) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// Adds a death. Returns false if it is known already.
    pub(super) fn died(
        &mut self,
        scene: &Scene,
        requests: &[v1::RequestId],
        needed: usize,
        is_blocked: impl Fn(u64) -> bool,
    ) -> bool {
        if self.deaths.values().any(|death| death.scene.process == scene.process) {
            return false;
        }
        let mut by_service = BTreeMap::<&str, Vec<&v1::RequestId>>::new();
        for request in requests {
            by_service.entry(service_of(&request.method)).or_default().push(request);
        }
        for (service, requests) in by_service {
            self.stamp += 1;
            requests.iter().for_each(|request| self.add_loss(request));
            let hashes: BTreeSet<_> = requests.iter().map(|request| request.hash).collect();
            let death = Death {
                scene: scene.clone(),
                service: service.to_owned(),
                requests: hashes.clone(),
                // Nodes of earlier releases have no history, and report no successes.
                joins_streak: !scene.is_recalled && requests.iter().all(|request| request.history.is_some()),
                is_crowded: false,
                left_service_idle: false,
                release: None,
                is_outdated: false,
            };
            self.deaths.insert(self.stamp, death);
            let is_new_culprit =
                |hash: &u64| !is_blocked(*hash) && self.verdict(*hash, needed) == Verdict::Guilty;
            let have_many_hung = scene.has_stalled && hashes.len() > FEW;
            let is_crowded = have_many_hung || hashes.into_iter().filter(is_new_culprit).nth(FEW).is_some();
            self.deaths.entry(self.stamp).and_modify(|death| death.is_crowded = is_crowded);
        }
        self.forget_old(scene.at, is_blocked);
        true
    }

    /// Adds a request to the death with the latest stamp.
    fn add_loss(&mut self, request: &v1::RequestId) {
        let history = request.history.unwrap_or_default();
        let suspect = self.suspects.entry(request.hash).or_insert_with(|| Suspect {
            request: v1::RequestId { history: None, ..request.clone() },
            has_succeeded: false,
            losses: Vec::new(),
        });
        suspect.has_succeeded |= history.has_succeeded;
        // Equal requests may have been in progress at the same time.
        if suspect.losses.last().is_none_or(|loss| loss.death != self.stamp) {
            let (began, was_harmless) = (history.stamp, history.was_harmless);
            suspect.losses.push(Loss { death: self.stamp, began, was_harmless });
        }
    }

    /// A request has succeeded on some node, at some time. Returns whether that is news.
    pub(super) fn has_ever_succeeded(&mut self, hash: u64) -> bool {
        let Some(suspect) = self.suspects.get_mut(&hash) else { return false };
        !std::mem::replace(&mut suspect.has_succeeded, true)
    }

    /// A request that began with this stamp has succeeded on a node. Returns whether that is news.
    pub(super) fn succeeded(&mut self, node: &str, request: v1::RequestId, began: u64) -> bool {
        let mut is_news = self.has_ever_succeeded(request.hash);
        if let Some(suspect) = self.suspects.get_mut(&request.hash) {
            // Other nodes may have other code or data, so their deaths still count.
            let is_refuted = |loss: &Loss| {
                loss.death <= began && self.deaths.get(&loss.death).is_some_and(|it| it.scene.node == node)
            };
            is_news |= suspect.losses.iter().any(is_refuted);
            suspect.losses.retain(|loss| !is_refuted(loss));
        }
        self.add_control(request, began) || is_news
    }

    /// Keeps two different requests to each method between one death and the next.
    fn add_control(&mut self, request: v1::RequestId, began: u64) -> bool {
        let service = service_of(&request.method);
        let of_service = |(_, death): &(&u64, &Death)| death.service == service;
        let Some((after, _)) = self.deaths.range(..=began).rfind(of_service) else { return false };
        let before = self.deaths.range(began.saturating_add(1)..).find(of_service);
        let gap = *after..before.map_or(u64::MAX, |(stamp, _)| *stamp);
        let is_alike = |it: &&Control| it.request.method == request.method && gap.contains(&it.began);
        let alike: Vec<_> = self.controls.iter().filter(is_alike).map(|it| it.request.hash).collect();
        if alike.len() >= 2 || alike.contains(&request.hash) {
            return false;
        }
        if self.controls.len() >= MOST_CONTROLS {
            // Without that control, two streaks would look like one.
            let forgotten = self.controls.remove(0).began;
            self.deaths.range_mut(..=forgotten).for_each(|(_, death)| death.joins_streak = false);
        }
        self.stamp += 1;
        self.controls.push(Control { request, began, ended: self.stamp });
        true
    }

    /// Finds the deaths whose release does not run any more. Returns whether there are new ones.
    pub(super) fn compare_releases(
        &mut self,
        running: impl Fn(&str, &str, DateTime<Utc>) -> Running,
    ) -> bool {
        let mut is_news = false;
        for death in self.deaths.values_mut().filter(|death| !death.is_outdated) {
            death.is_outdated = match running(&death.scene.node, &death.service, death.scene.at) {
                Running::Unknown => false,
                Running::Release(now) => *death.release.get_or_insert_with(|| now.clone()) != now,
                Running::Replaced => true,
            };
            is_news |= death.is_outdated;
        }
        is_news
    }

    /// Finds services that run again, but answer nothing, because all that their callers ask is blocked. Requests that
    /// hang together never die without each other, so only this shows their outage. Returns whether there are new ones.
    pub(super) fn find_idle_services(
        &mut self,
        now: DateTime<Utc>,
        blocked: &[v1::RequestId],
        runs: impl Fn(&str) -> bool,
    ) -> bool {
        let mut is_news = false;
        let services: BTreeSet<_> = blocked.iter().map(|request| service_of(&request.method)).collect();
        for service in services.into_iter().filter(|service| runs(service)) {
            let latest = self.deaths.iter().rfind(|(_, death)| death.service == service);
            let Some((stamp, latest)) = latest else { continue };
            let is_of_service = |method: &str| service_of(method) == service;
            let has_answered =
                self.controls.iter().any(|it| it.began >= *stamp && is_of_service(&it.request.method));
            if has_answered || now - latest.scene.at < IDLE_FOR {
                continue;
            }
            let streak: Vec<_> = self.streak(*stamp, &is_of_service).collect();
            let has_died =
                |request: &&v1::RequestId| streak.iter().any(|(_, it)| it.requests.contains(&request.hash));
            if blocked.iter().filter(has_died).count() < OUTAGE_REQUESTS {
                continue;
            }
            let stamps: Vec<_> = streak.into_iter().map(|(stamp, _)| stamp).collect();
            for stamp in stamps {
                self.deaths.entry(stamp).and_modify(|death| death.left_service_idle = true);
            }
            is_news = true;
        }
        is_news
    }

    /// Forgets what is too old, or too much.
    pub(super) fn forget_old(&mut self, now: DateTime<Utc>, is_blocked: impl Fn(u64) -> bool) {
        self.deaths.retain(|_, death| {
            now - death.scene.at < MEMORY || death.requests.iter().any(|hash| is_blocked(*hash))
        });
        let mut requests: usize = self.deaths.values().map(|death| death.requests.len()).sum();
        while (self.deaths.len() > MOST_DEATHS || requests > MOST_REQUESTS)
            && let Some((_, oldest)) = self.deaths.pop_first()
        {
            requests -= oldest.requests.len();
        }
        let remembered: BTreeSet<_> = self.deaths.values().flat_map(|death| &death.requests).collect();
        self.suspects.retain(|hash, suspect| {
            suspect.losses.retain(|loss| self.deaths.contains_key(&loss.death));
            remembered.contains(hash)
        });
        let oldest = self.deaths.keys().next().copied().unwrap_or(u64::MAX);
        self.controls.retain(|control| control.began >= oldest);
    }

    /// The deaths so far do not count against this request any more.
    pub(super) fn pardon(&mut self, hash: u64) {
        self.suspects.remove(&hash);
    }

    /// All suspects, those of the latest death first.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &v1::RequestId> {
        let mut seen = BTreeSet::new();
        let hashes = self.deaths.values().rev().flat_map(|death| &death.requests);
        hashes
            .filter(move |hash| seen.insert(**hash))
            .filter_map(|hash| Some(&self.suspects.get(hash)?.request))
    }

    /// Where a request was in progress at a death.
    pub(super) fn places(&self, hash: u64) -> Vec<&str> {
        let Some(suspect) = self.suspects.get(&hash) else { return Vec::new() };
        let counted = self.losses(suspect).filter(|(loss, death)| self.counts(suspect, loss, death));
        counted.map(|(_, death)| death.scene.place.as_str()).collect()
    }

    fn losses<'a>(&'a self, suspect: &'a Suspect) -> impl DoubleEndedIterator<Item = (&'a Loss, &'a Death)> {
        suspect.losses.iter().filter_map(|loss| Some((loss, self.deaths.get(&loss.death)?)))
    }

    /// Judges a request. It is guilty after `needed` deaths that count, and never if that is 0.
    pub(super) fn verdict(&self, hash: u64, needed: usize) -> Verdict {
        let Some(suspect) = self.suspects.get(&hash) else { return Verdict::Open };
        let Some((latest_loss, latest)) = self.losses(suspect).next_back() else { return Verdict::Open };
        if self.losses(suspect).all(|(_, death)| death.is_outdated) {
            return Verdict::Cleared(Cleared::NewRelease);
        }
        if needed == 0 || suspect.losses.len() < needed || latest.scene.is_recalled {
            return Verdict::Open;
        }
        if self.is_outage(suspect, latest_loss.death, latest) {
            return Verdict::Cleared(Cleared::Outage);
        }
        if suspect.has_succeeded && !self.has_control(suspect) {
            return Verdict::Cleared(Cleared::NoControl);
        }
        let needed = if latest.is_crowded { needed.saturating_mul(2) } else { needed };
        let recent = self.losses(suspect).filter(|(_, death)| latest.scene.at - death.scene.at < MEMORY);
        let counted = recent.filter(|(loss, death)| self.counts(suspect, loss, death)).take(needed).count();
        if counted == needed { Verdict::Guilty } else { Verdict::Open }
    }

    fn counts(&self, suspect: &Suspect, loss: &Loss, death: &Death) -> bool {
        !loss.was_harmless && !death.is_outdated && !self.is_outage(suspect, loss.death, death)
    }

    /// Whether another request began after one death of the suspect, and had succeeded before the suspect began and died
    /// again. A success that overlaps with a death may be the last before an outage, or the first after it.
    fn has_control(&self, suspect: &Suspect) -> bool {
        let is_own = |(loss, death): &(&Loss, &Death)| !self.is_outage(suspect, loss.death, death);
        let Some((first, death)) = self.losses(suspect).find(is_own) else { return false };
        let last_begin = suspect.losses.iter().map(|loss| loss.began).max().unwrap_or_default();
        self.controls.iter().any(|control| {
            control.began >= first.death
                && control.ended <= last_begin
                && control.request.hash != suspect.request.hash
                && service_of(&control.request.method) == death.service
        })
    }

    /// Whether all requests died at the time of this death.
    fn is_outage(&self, suspect: &Suspect, stamp: u64, death: &Death) -> bool {
        if !death.joins_streak {
            return false;
        }
        let is_of_service = |method: &str| service_of(method) == death.service;
        // Other methods may not need the dependency. A request that is known to be good gets the benefit of that doubt.
        let is_of_method = |method: &str| method == suspect.request.method;
        death.left_service_idle
            || self.have_others_died(suspect, stamp, &is_of_service)
            || suspect.has_succeeded && self.have_others_died(suspect, stamp, &is_of_method)
    }

    /// Whether other requests to these methods have died without the suspect, in the streak of this death.
    fn have_others_died(&self, suspect: &Suspect, stamp: u64, is_in_scope: &impl Fn(&str) -> bool) -> bool {
        let mut deaths = 0;
        let mut requests = BTreeSet::from([suspect.request.hash]);
        let mut has_good_one_died = false;
        for (_, death) in self.streak(stamp, is_in_scope) {
            if death.requests.contains(&suspect.request.hash) {
                continue;
            }
            let others = death.requests.iter().filter_map(|hash| self.suspects.get(hash));
            let others = others.filter(|other| is_in_scope(&other.request.method));
            let others: Vec<_> = others.take(OUTAGE_REQUESTS).collect();
            deaths += usize::from(!others.is_empty());
            requests.extend(others.iter().map(|other| other.request.hash));
            has_good_one_died |= others.iter().any(|other| other.has_succeeded);
            if deaths >= OUTAGE_DEATHS && (has_good_one_died || requests.len() >= OUTAGE_REQUESTS) {
                return true;
            }
        }
        false
    }

    /// The deaths of the same service that no success of these methods separates from this death.
    fn streak(&self, stamp: u64, is_in_scope: &impl Fn(&str) -> bool) -> impl Iterator<Item = (u64, &Death)> {
        let begins = || self.controls.iter().filter(|it| is_in_scope(&it.request.method)).map(|it| it.began);
        let first = begins().filter(|began| *began < stamp).max().map_or(0, |began| began + 1);
        let last = begins().filter(|began| *began >= stamp).min().unwrap_or(u64::MAX);
        let service = self.deaths.get(&stamp).map(|death| &death.service);
        let deaths = self.deaths.range(first..=last).map(|(stamp, death)| (*stamp, death));
        deaths.filter(move |(_, death)| death.joins_streak && Some(&death.service) == service)
    }
}
