//! One list of members, and which of them get the calls of each method.

use std::{collections::BTreeMap, sync::Arc};

use wardkeep_balance::endpoint::{Labels, affinity};
use wardkeep_proto::{patterns::ANY_SERVICE, sync::Mutex};

use crate::{Member, line::Line, members::Endpoint};

/// A call compares at most so many members, so that its cost does not grow with their number. Already the better of two is nearly
/// as good as the best of all (Mitzenmacher, 2001). With this many, small fleets get the exact choice.
pub(super) const COMPARED: usize = 16;

/// Callers can make up the names of methods.
const MAX_METHODS: usize = 1_024;

pub(super) struct Peer {
    pub(super) member: Member,
    /// The hash of its name.
    pub(super) hash: u64,
    pub(super) labels: Labels,
    pub(super) link: Arc<Endpoint>,
}

#[derive(Default)]
pub(super) struct View {
    pub(super) peers: Vec<Peer>,
    /// By the hash of the path.
    eligible: Mutex<BTreeMap<u64, Arc<Eligible>>>,
}

/// The members that may get the calls of a method.
pub(super) struct Eligible {
    path: Box<str>,
    /// Their places in the view.
    pub(super) peers: Vec<u32>,
    /// How many copies of the service they have together, beyond one each.
    pub(super) further_copies: usize,
    /// The calls that have found all of them full.
    pub(super) line: Line,
}

impl Eligible {
    pub(super) fn service(&self) -> &str {
        service_and_name(&self.path).0
    }
}

pub(crate) fn service_and_name(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.split_once('/').unwrap_or((path, ""))
}

impl View {
    pub(super) fn new(peers: Vec<Peer>) -> Self {
        Self { peers, eligible: Mutex::default() }
    }

    /// `key` is the hash of the path.
    pub(super) fn eligible(&self, path: &str, key: u64) -> Arc<Eligible> {
        let mut known = self.eligible.lock();
        if let Some(eligible) = known.get(&key).filter(|it| *it.path == *path) {
            return eligible.clone();
        }

        let (service, name) = service_and_name(path);
        let mut peers = self.find_eligible(service, name);
        if peers.len() > COMPARED {
            // A call compares each n-th. If zones take turns in the list, those would all be in one.
            peers.sort_unstable_by_key(|peer| affinity::rank(0, self.peers[*peer as usize].hash));
        }
        let copies = peers.iter().map(|it| self.peers[*it as usize].member.copies_for(service));
        let further_copies = copies.map(|copies| copies.saturating_sub(1) as usize).sum();
        let eligible = Arc::new(Eligible { path: path.into(), peers, further_copies, line: Line::default() });

        if known.len() >= MAX_METHODS {
            known.clear();
        }
        known.insert(key, eligible.clone());
        eligible
    }

    /// Members that are not ready are asked only if none is ready. Then the directory is probably out of date, or has lost contact
    /// with all of them. A member that really takes no calls refuses at once.
    fn find_eligible(&self, service: &str, name: &str) -> Vec<u32> {
        let all = || self.peers.iter().map(|peer| &peer.member);
        if let [Peer { member: only, .. }] = &self.peers[..]
            && (only.is_listed || only.offers.is_empty())
        {
            return vec![0];
        }

        let offered =
            [service, ANY_SERVICE].into_iter().find(|service| all().any(|it| it.answers(service).is_some()));
        let service = offered.unwrap_or(service);
        let someone_takes_any = all().any(Member::takes_any_service);
        let offers = |member: &Member| match offered {
            Some(_) => member.answers(service).is_some(),
            None if someone_takes_any => member.takes_any_service(),
            // Services that no node lists, such as health and reflection, may be offered by all.
            None => member.is_listed,
        };
        let has_method = |member: &Member| !member.lacks(service, name);
        let is_ready =
            |it: &Member| has_method(it) && it.ready && it.answers(service).unwrap_or_else(|| offers(it));

        let best_first: [&dyn Fn(&Member) -> bool; 4] = [
            &|member| is_ready(member) && member.is_ready_for(service),
            // The service is unwell everywhere, and these are otherwise well.
            &is_ready,
            &|member| has_method(member) && offers(member),
            // The member that has the method is not in this view.
            &offers,
        ];
        let matching = |is_one: &dyn Fn(&Member) -> bool| {
            Vec::from_iter((0..).zip(all()).filter(|(_, member)| is_one(member)).map(|(place, _)| place))
        };
        best_first.into_iter().map(matching).find(|places| !places.is_empty()).unwrap_or_default()
    }
}
