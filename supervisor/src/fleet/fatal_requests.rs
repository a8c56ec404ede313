//! Requests that kill. Nodes tell which requests were in progress when a process died, or when a ward stalled until it
//! was cut off. A request that was in progress at several deaths is blocked on all nodes for a while.
//!
//! Innocent requests that ran beside it are rarely in progress at the next death, too. Requests that come all the time
//! are, but nodes leave those out that have also ended well.

use std::{collections::HashMap, fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path};

use chrono::{DateTime, TimeDelta, Utc};
use tokio::sync::watch;
use uuid::Uuid;
use wardkeep_proto::{date, timestamp, v1};

/// If more requests than this were in progress at the same deaths, most of them are innocent, for example because
/// clients sent them all to the next node. Then it takes twice as many deaths.
const FEW: usize = 3;

/// Most requests that are blocked at a time. Nodes get all of them at each change.
const MOST_BLOCKED: usize = 256;

/// How long a death is remembered, and how long a request is blocked. Not longer than a new supervisor looks back.
const MEMORY: TimeDelta = TimeDelta::minutes(10);

/// Most requests that are remembered.
const MOST: usize = 16_384;

/// See the [module](self).
pub(crate) struct FatalRequests {
    /// A request is blocked if it was in progress at this many deaths. 0: never.
    pub(crate) deaths: usize,
    /// By the hash of the request.
    suspects: HashMap<u64, Vec<Death>>,
    /// What nodes have to know.
    rules: watch::Sender<v1::RequestRules>,
}

struct Death {
    at: DateTime<Utc>,
    /// Identifies the process, or the run of the ward. A node may tell about a death several times.
    process: String,
    /// For people.
    place: String,
}

impl FatalRequests {
    /// `rules` has the key with which nodes hash requests.
    pub(crate) fn new(rules: watch::Sender<v1::RequestRules>, deaths: usize) -> Self {
        Self { deaths, suspects: HashMap::new(), rules }
    }

    /// Restores what an earlier supervisor knew, from its latest events.
    pub(crate) fn recall(&mut self, events: &[v1::Event]) {
        for event in events.iter().filter(|event| !event.requests.is_empty()) {
            let at = date(event.at).unwrap_or_default();
            match event.kind() {
                v1::EventKind::DiedAtWork => {
                    _ = self.died(at, &event.boot_id, &place(event), &event.requests)
                }
                v1::EventKind::RequestBlocked => {
                    let error_id = event.error.as_ref().map(|error| error.id.clone()).unwrap_or_default();
                    event.requests.iter().for_each(|request| self.block(at, request, &error_id));
                }
                v1::EventKind::RequestUnblocked => self.unblock(&event.requests),
                _ => {}
            }
        }
    }

    /// A process or ward has died while it worked on these requests. Returns those that have to be blocked now. `None`
    /// if this death is known already.
    pub(crate) fn died(
        &mut self,
        at: DateTime<Utc>,
        process: &str,
        place: &str,
        requests: &[v1::RequestId],
    ) -> Option<Vec<v1::RequestId>> {
        if self.suspects.values().flatten().any(|death| death.process == process) {
            return None;
        }
        self.suspects.retain(|_, deaths| {
            deaths.retain(|death| at - death.at < MEMORY);
            !deaths.is_empty()
        });
        let mut fatal = Vec::new();
        for request in requests {
            if self.suspects.len() >= MOST && !self.suspects.contains_key(&request.hash) {
                continue;
            }
            let deaths = self.suspects.entry(request.hash).or_default();
            // Equal requests may have been in progress at the same time.
            if deaths.last().is_none_or(|death| death.process != process) {
                deaths.push(Death { at, process: process.to_owned(), place: place.to_owned() });
                let deaths = deaths.len();
                if (1..=deaths).contains(&self.deaths) && !self.is_blocked(request.hash) {
                    fatal.push((deaths, request.clone()));
                }
            }
        }
        let needed = if fatal.len() > FEW { 2 * self.deaths } else { self.deaths };
        fatal.retain(|(deaths, _)| *deaths >= needed);
        Some(fatal.into_iter().map(|(_, request)| request).collect())
    }

    /// What happened while this request was in progress.
    pub(crate) fn why(&self, request: &v1::RequestId) -> String {
        let deaths = self.suspects.get(&request.hash).map(Vec::as_slice).unwrap_or_default();
        let places: Vec<_> = deaths.iter().map(|death| death.place.as_str()).collect();
        format!("{} died while they worked on it", places.join(" and "))
    }

    /// Has all nodes refuse a request.
    pub(crate) fn block(&mut self, at: DateTime<Utc>, request: &v1::RequestId, error_id: &str) {
        let blocked = v1::BlockedRequest {
            request: Some(request.clone()),
            until: Some(timestamp(at + MEMORY)),
            why: self.why(request),
            error_id: error_id.to_owned(),
        };
        self.rules.send_modify(|rules| {
            let over = (rules.blocked.len() + 1).saturating_sub(MOST_BLOCKED);
            rules.blocked.drain(..over);
            rules.blocked.push(blocked);
        });
    }

    /// Lets nodes accept these requests again, and forgets the deaths.
    pub(crate) fn unblock(&mut self, requests: &[v1::RequestId]) {
        requests.iter().for_each(|request| _ = self.suspects.remove(&request.hash));
        self.rules.send_modify(|rules| {
            rules.blocked.retain(|blocked| !blocked.request.as_ref().is_some_and(|id| requests.contains(id)));
        });
    }

    /// The blocked requests whose time is over.
    pub(crate) fn expired(&self, now: DateTime<Utc>) -> Vec<v1::RequestId> {
        let is_over = |blocked: &&v1::BlockedRequest| date(blocked.until).is_none_or(|until| until <= now);
        self.rules.borrow().blocked.iter().filter(is_over).filter_map(|it| it.request.clone()).collect()
    }

    /// The blocked requests to these services.
    pub(crate) fn to_services(&self, services: &[String]) -> Vec<v1::BlockedRequest> {
        let of = |blocked: &&v1::BlockedRequest| {
            let method = blocked.request.as_ref().map(|request| request.method.as_str()).unwrap_or_default();
            let service = method.trim_start_matches('/').split('/').next().unwrap_or_default();
            services.iter().any(|offered| offered == service)
        };
        self.rules.borrow().blocked.iter().filter(of).cloned().collect()
    }

    /// Sets the limits that nodes get together with the blocked requests. Returns whether they have changed.
    pub(crate) fn set_limits(&mut self, limits: v1::CallLimits) -> bool {
        let limits = Some(limits);
        self.rules.send_if_modified(|rules| std::mem::replace(&mut rules.limits, limits.clone()) != limits)
    }

    pub(crate) fn rules(&self) -> v1::RequestRules {
        self.rules.borrow().clone()
    }

    fn is_blocked(&self, hash: u64) -> bool {
        let rules = self.rules.borrow();
        let mut requests = rules.blocked.iter().filter_map(|blocked| blocked.request.as_ref());
        requests.any(|request| request.hash == hash)
    }
}

/// Where something happened: a node, or a ward of it.
pub(crate) fn place(event: &v1::Event) -> String {
    if event.ward.is_empty() { event.node.clone() } else { format!("{}/{}", event.node, event.ward) }
}

/// The methods of these requests in a sentence, each once.
pub(crate) fn methods(requests: &[v1::RequestId]) -> String {
    let mut methods: Vec<_> = requests.iter().map(|request| request.method.as_str()).collect();
    methods.sort_unstable();
    methods.dedup();
    methods.join(", ")
}

/// The key with which the nodes of this supervisor hash requests. With a data directory it stays the same, so that
/// what nodes told an earlier supervisor still counts.
pub(crate) fn key(data_dir: Option<&Path>) -> Vec<u8> {
    let file = data_dir.map(|dir| dir.join("request_key"));
    if let Some(known) = file.as_ref().and_then(|file| fs::read(file).ok()).filter(|key| key.len() == 16) {
        return known;
    }
    let key = Uuid::new_v4().into_bytes().to_vec();
    if let Some(file) = file {
        let mut options = fs::OpenOptions::new();
        let opened = options.write(true).create(true).truncate(true).mode(0o600).open(&file);
        if let Err(error) = opened.and_then(|mut opened| opened.write_all(&key)) {
            tracing::warn!(
                "the next supervisor will not know which requests were fatal: {}: {error}",
                file.display()
            );
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use super::*;

    fn request(hash: u64) -> v1::RequestId {
        v1::RequestId { method: format!("/acme.Thumbs/M{hash}"), hash }
    }

    fn fatal_requests() -> FatalRequests {
        FatalRequests::new(watch::Sender::default(), 2)
    }

    #[test]
    fn if_two_deaths_have_much_in_common_more_of_them_have_to_narrow_it_down() {
        let (mut requests, now) = (fatal_requests(), Utc::now());
        let all: Vec<_> = (0..9).map(request).collect();
        assert_eq!(requests.died(now, "a", "n", &all), Some(vec![]));
        assert_eq!(requests.died(now, "b", "n", &all), Some(vec![]));
        // The innocent ones have ended in the meantime.
        assert_eq!(requests.died(now, "c", "n", &all[..2]), Some(all[..2].to_vec()));
        let mut requests = fatal_requests();
        let deaths =
            ["a", "b", "c", "d"].map(|process| requests.died(now, process, "n", &all).unwrap().len());
        assert_eq!(deaths, [0, 0, 0, 9]);
    }

    #[test]
    fn what_several_deaths_have_in_common_is_blocked() {
        let (mut requests, now) = (fatal_requests(), Utc::now());
        let [fatal, innocent, other] = [1, 2, 3].map(request);
        let first = [fatal.clone(), innocent, fatal.clone()];
        assert_eq!(requests.died(now, "a", "shop-1", &first), Some(vec![]));
        assert_eq!(requests.died(now, "a", "shop-1", &first), None, "told again");
        assert_eq!(requests.died(now, "b", "shop-2", &[other, fatal.clone()]), Some(vec![fatal.clone()]));
        assert_eq!(requests.why(&fatal), "shop-1 and shop-2 died while they worked on it");
        requests.block(now, &fatal, "id");
        assert_eq!(requests.died(now, "c", "shop-3", from_ref(&fatal)), Some(vec![]), "blocked already");
        assert_eq!(requests.to_services(&["acme.Thumbs".into()]).len(), 1);
        assert_eq!(requests.to_services(&["acme.Thumb".into()]).len(), 0);
        assert_eq!(requests.expired(now), []);
        assert_eq!(requests.expired(now + MEMORY), from_ref(&fatal));
        requests.unblock(from_ref(&fatal));
        assert_eq!(requests.died(now, "d", "shop-1", &[fatal]), Some(vec![]), "it begins from the start");
    }

    #[test]
    fn the_number_of_deaths_is_a_setting() {
        for (deaths, expected) in [(3, [0, 0, 1]), (0, [0, 0, 0])] {
            let mut requests = FatalRequests { deaths, ..fatal_requests() };
            let blocked = |process| requests.died(Utc::now(), process, "n", &[request(1)]).unwrap().len();
            assert_eq!(["a", "b", "c"].map(blocked), expected);
        }
    }

    #[test]
    fn deaths_that_lie_far_apart_have_nothing_in_common() {
        let (mut requests, now) = (fatal_requests(), Utc::now());
        assert_eq!(requests.died(now, "a", "n", &[request(1)]), Some(vec![]));
        assert_eq!(requests.died(now + MEMORY, "b", "n", &[request(1)]), Some(vec![]));
    }

    #[test]
    fn the_next_supervisor_knows_what_is_blocked_and_which_deaths_there_were() {
        let event = |kind: v1::EventKind, boot: &str, hash| v1::Event {
            at: Some(timestamp(Utc::now())),
            kind: kind.into(),
            node: "n".into(),
            boot_id: boot.into(),
            requests: vec![request(hash)],
            ..Default::default()
        };
        let mut requests = fatal_requests();
        requests.recall(&[
            event(v1::EventKind::DiedAtWork, "a", 1),
            event(v1::EventKind::RequestBlocked, "", 2),
            event(v1::EventKind::RequestBlocked, "", 3),
            event(v1::EventKind::RequestUnblocked, "", 3),
        ]);
        assert!(requests.is_blocked(2) && !requests.is_blocked(3));
        assert_eq!(requests.died(Utc::now(), "b", "n", &[request(1)]), Some(vec![request(1)]));
    }

    #[test]
    fn the_key_is_kept_in_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = key(Some(dir.path()));
        assert_eq!((first.len(), key(Some(dir.path()))), (16, first));
        assert_ne!(key(None), key(None));
    }
}
