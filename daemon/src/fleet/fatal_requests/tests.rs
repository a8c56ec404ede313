use std::slice::from_ref;

use chrono::TimeDelta;

use super::*;

const GET: &str = "/acme.Shop/Get";

/// Plays the nodes of a service, and carries out verdicts as the fleet does. Requests are known by their hashes.
struct Lab {
    requests: FatalRequests,
    now: DateTime<Utc>,
    processes: u32,
    /// The requests that have succeeded.
    good: BTreeSet<u64>,
    cleared: Vec<Cleared>,
}

fn request(hash: u64) -> v1::RequestId {
    v1::RequestId { method: GET.to_owned(), hash, history: None }
}

impl Lab {
    fn new(good: &[u64]) -> Self {
        let requests = FatalRequests::new(watch::Sender::default(), 2);
        let good = good.iter().copied().collect();
        Self { requests, now: Utc::now(), processes: 0, good, cleared: Vec::new() }
    }

    fn stamp(&self) -> u64 {
        self.requests.rules().stamp
    }

    /// A request that begins now, as it is reported after a death.
    fn begin(&self, hash: u64) -> v1::RequestId {
        let has_succeeded = self.good.contains(&hash);
        let history = v1::RequestHistory { stamp: self.stamp(), has_succeeded, was_harmless: false };
        v1::RequestId { history: Some(history), ..request(hash) }
    }

    fn death(&mut self, node: &str, requests: Vec<v1::RequestId>) -> v1::Event {
        self.processes += 1;
        v1::Event {
            at: Some(timestamp(self.now)),
            kind: v1::EventKind::DiedAtWork.into(),
            node: node.to_owned(),
            boot_id: self.processes.to_string(),
            requests,
            ..Default::default()
        }
    }

    fn dies_with(&mut self, node: &str, requests: Vec<v1::RequestId>) {
        let death = self.death(node, requests);
        assert!(self.requests.died(&death, false));
        self.judge();
    }

    fn dies(&mut self, node: &str, hashes: &[u64]) {
        self.dies_with(node, hashes.iter().map(|hash| self.begin(*hash)).collect());
    }

    fn stalls(&mut self, node: &str, hashes: &[u64]) {
        let death = self.death(node, hashes.iter().map(|hash| self.begin(*hash)).collect());
        assert!(self.requests.died(&death, true));
        self.judge();
    }

    /// A client sends a request to one node and then to the other, and both die.
    fn kills_both(&mut self, hash: u64) {
        self.dies("a", &[hash]);
        self.dies("b", &[hash]);
    }

    fn reports(&mut self, node: &str, request: v1::RequestId, stamp: u64) {
        self.good.insert(request.hash);
        let successes = vec![v1::Success { request: Some(request), stamp }];
        self.requests.succeeded(node, v1::RequestEvidence { successes, ..Default::default() });
        self.judge();
    }

    fn succeeds(&mut self, node: &str, hash: u64) {
        self.reports(node, request(hash), self.stamp());
    }

    fn runs(&mut self, release: impl Fn(&str) -> Running) {
        self.requests.has_news |= self.requests.evidence.compare_releases(|node, _, _| release(node));
        self.judge();
    }

    fn judge(&mut self) {
        let Verdicts { to_block, to_unblock } = self.requests.judge().unwrap_or_default();
        to_block.iter().for_each(|request| self.requests.block(self.now, request, "id"));
        for (why, requests) in to_unblock {
            self.requests.unblock(&requests);
            self.cleared.push(why);
        }
    }

    fn blocked(&self) -> Vec<u64> {
        self.requests.blocked_hashes().into_iter().collect()
    }
}

const NONE: [u64; 0] = [];

#[test]
fn what_several_deaths_have_in_common_is_blocked() {
    let mut lab = Lab::new(&[]);
    let first = lab.death("shop-1", [1, 2, 1].map(|hash| lab.begin(hash)).to_vec());
    assert!(lab.requests.died(&first, false));
    assert!(!lab.requests.died(&first, false), "told again");
    lab.judge();
    assert_eq!(lab.blocked(), NONE);
    lab.dies("shop-2", &[3, 1]);
    assert_eq!(lab.blocked(), [1]);
    assert_eq!(lab.requests.why(&request(1)), "shop-1 and shop-2 died while they worked on it");
    lab.dies("shop-3", &[1]);
    assert_eq!(lab.requests.to_services(&["acme.Shop".into()]).len(), 1);
    assert_eq!(lab.requests.to_services(&["acme.Sho".into()]).len(), 0);
    assert_eq!(lab.requests.expired(lab.now), []);
    assert_eq!(lab.requests.expired(lab.now + MEMORY), [request(1)]);
    lab.requests.pardon(from_ref(&request(1)));
    lab.dies("shop-1", &[1]);
    assert_eq!(lab.blocked(), NONE, "it begins from the start");
}

#[test]
fn deaths_in_one_place_name_it_once() {
    let mut lab = Lab::new(&[]);
    lab.dies("main/app", &[1]);
    lab.dies("main/app", &[1]);
    assert_eq!(lab.requests.why(&request(1)), "2 processes of main/app died while they worked on it");
}

#[test]
fn if_two_deaths_have_much_in_common_more_of_them_have_to_narrow_it_down() {
    let all = [1, 2, 3, 4, 5];
    let mut lab = Lab::new(&[]);
    lab.dies("a", &all);
    lab.dies("b", &all);
    assert_eq!(lab.blocked(), NONE);
    // The innocent ones have ended in the meantime.
    lab.dies("c", &all[..2]);
    assert_eq!(lab.blocked(), all[..2]);
    let mut lab = Lab::new(&[]);
    let blocked = ["a", "b", "c", "d"].map(|node| {
        lab.dies(node, &all);
        lab.blocked().len()
    });
    assert_eq!(blocked, [0, 0, 0, 5]);
}

#[test]
fn a_request_that_hangs_among_many_others_is_blocked_only_after_twice_as_many_deaths() {
    let mut lab = Lab::new(&[]);
    lab.stalls("a", &[1, 10, 11, 12]);
    lab.stalls("b", &[1, 20, 21, 22]);
    lab.succeeds("a", 9);
    assert_eq!(lab.blocked(), NONE);
    lab.stalls("a", &[1, 30, 31, 32]);
    lab.stalls("b", &[1, 40, 41, 42]);
    assert_eq!(lab.blocked(), [1]);
}

#[test]
fn two_deaths_are_enough_if_few_requests_hang_or_if_the_processes_crash() {
    let mut lab = Lab::new(&[]);
    lab.stalls("a", &[1, 10, 11]);
    lab.stalls("b", &[1, 20, 21]);
    assert_eq!(lab.blocked(), [1]);

    let mut lab = Lab::new(&[]);
    lab.dies("a", &[1, 10, 11, 12]);
    lab.dies("b", &[1, 20, 21, 22]);
    assert_eq!(lab.blocked(), [1]);
}

#[test]
fn the_number_of_deaths_is_a_setting() {
    for (deaths, expected) in [(3, [0, 0, 1]), (1, [1, 1, 1]), (0, [0, 0, 0])] {
        let mut lab = Lab::new(&[]);
        lab.requests.deaths = deaths;
        let blocked = ["a", "b", "c"].map(|node| {
            lab.dies(node, &[1]);
            lab.blocked().len()
        });
        assert_eq!(blocked, expected);
    }
}

#[test]
fn deaths_that_lie_far_apart_have_nothing_in_common() {
    let mut lab = Lab::new(&[]);
    lab.dies("a", &[1]);
    lab.now += MEMORY;
    lab.dies("b", &[1]);
    assert_eq!(lab.blocked(), NONE);
}

#[test]
fn good_requests_that_die_while_nothing_succeeds_are_never_blocked() {
    for popular in [&[1][..], &[1, 2, 3]] {
        let mut lab = Lab::new(popular);
        for hash in popular.iter().cycle().take(12) {
            lab.kills_both(*hash);
            assert_eq!(lab.blocked(), NONE);
        }
        lab.succeeds("a", 9);
        assert_eq!(lab.blocked(), NONE);
    }
}

#[test]
fn a_good_request_is_blocked_if_it_kills_again_after_others_have_succeeded() {
    let mut lab = Lab::new(&[1]);
    lab.kills_both(1);
    lab.succeeds("a", 2);
    assert_eq!(lab.blocked(), NONE);
    lab.dies("a", &[1]);
    assert_eq!(lab.blocked(), [1]);
}

#[test]
fn successes_at_the_edges_of_an_outage_are_no_control() {
    let mut lab = Lab::new(&[1]);
    let before_the_outage = lab.stamp();
    lab.dies("a", &[1]);
    lab.reports("b", request(2), before_the_outage);
    lab.dies("b", &[1]);
    let hangs_until_after_the_outage = lab.begin(1);
    lab.succeeds("b", 2);
    lab.dies_with("a", vec![hangs_until_after_the_outage]);
    assert_eq!(lab.blocked(), NONE);
}

#[test]
fn two_outages_do_not_add_up() {
    // The request itself has succeeded between them, on one node, with or without others.
    for (node, between) in [("c", &[1][..]), ("a", &[1, 2])] {
        let mut lab = Lab::new(&[1]);
        lab.dies("a", &[1]);
        lab.dies("a", &[1]);
        between.iter().for_each(|hash| lab.succeeds(node, *hash));
        lab.kills_both(1);
        assert_eq!(lab.blocked(), NONE);
    }
    // Only others have, but they died in the first one, too.
    let mut lab = Lab::new(&[1, 2]);
    lab.kills_both(1);
    lab.kills_both(2);
    lab.succeeds("a", 2);
    lab.kills_both(1);
    assert_eq!(lab.blocked(), NONE);
}

#[test]
fn a_method_that_does_not_need_the_dependency_is_no_control_for_one_whose_requests_all_die() {
    let mut lab = Lab::new(&[1, 2]);
    for hash in [1, 2, 1, 2, 1, 2] {
        lab.kills_both(hash);
        lab.reports("a", v1::RequestId { method: "/acme.Shop/Ping".into(), ..request(7) }, lab.stamp());
    }
    assert_eq!(lab.blocked(), NONE);
}

#[test]
fn a_block_ends_when_it_turns_out_that_all_requests_die() {
    for (good, others) in [(&[2][..], &[2][..]), (&[], &[2, 3])] {
        let mut lab = Lab::new(good);
        lab.kills_both(1);
        assert_eq!(lab.blocked(), [1]);
        others.iter().for_each(|hash| lab.kills_both(*hash));
        assert_eq!((lab.blocked(), &lab.cleared[..]), (vec![], &[Cleared::Outage][..]));
        // A real one is found again, once the service works.
        lab.succeeds("a", 2);
        lab.kills_both(1);
        assert_eq!(lab.blocked(), [1]);
    }
}

#[test]
fn many_fatal_requests_stay_blocked_while_others_succeed_even_if_that_is_reported_late() {
    let mut lab = Lab::new(&[]);
    let mut unreported = Vec::new();
    for hash in 1..=5 {
        lab.kills_both(hash);
        unreported.push(lab.stamp());
    }
    unreported.into_iter().for_each(|stamp| lab.reports("c", request(9), stamp));
    assert_eq!(lab.blocked(), [1, 2, 3, 4, 5]);
}

#[test]
fn deaths_on_nodes_of_an_earlier_release_are_no_outage_because_those_report_no_successes() {
    let mut lab = Lab::new(&[]);
    for hash in [1, 1, 2, 2, 3, 3] {
        lab.dies_with("a", vec![request(hash)]);
    }
    assert_eq!(lab.blocked(), [1, 2, 3]);
}

#[test]
fn requests_that_hung_together_are_accepted_again_if_the_service_answers_nothing_else() {
    for (runs, answers, blocked) in [(true, false, 0), (true, true, 3), (false, false, 3)] {
        let mut lab = Lab::new(&[]);
        lab.dies("a", &[1, 2, 3]);
        lab.dies("b", &[1, 2, 3]);
        if answers {
            lab.succeeds("a", 9);
        }
        for (seconds, blocked) in [(5, 3), (15, blocked)] {
            lab.requests.review(lab.now + TimeDelta::seconds(seconds), |_| runs);
            lab.judge();
            assert_eq!(lab.blocked().len(), blocked);
        }
    }
}

#[test]
fn a_block_ends_if_another_node_knows_that_the_request_has_succeeded() {
    let mut lab = Lab::new(&[]);
    lab.kills_both(1);
    assert_eq!(lab.requests.rules().suspects, [1]);
    lab.requests.succeeded("c", v1::RequestEvidence { succeeded_suspects: vec![1], ..Default::default() });
    lab.judge();
    assert_eq!((lab.blocked(), lab.cleared), (vec![], vec![Cleared::NoControl]));
}

#[test]
fn a_block_ends_when_no_release_that_died_runs_any_more() {
    let release = |name: &str| Running::Release(name.to_owned());
    let mut lab = Lab::new(&[]);
    lab.kills_both(1);
    lab.runs(|_| release("1"));
    lab.runs(|_| Running::Unknown);
    lab.runs(|node| release(if node == "a" { "2" } else { "1" }));
    assert_eq!(lab.blocked(), [1]);
    lab.runs(|node| if node == "a" { release("2") } else { Running::Replaced });
    assert_eq!((lab.blocked(), &lab.cleared[..]), (vec![], &[Cleared::NewRelease][..]));
    lab.dies("a", &[1]);
    assert_eq!(lab.blocked(), NONE, "it begins from the start");
    lab.dies("c", &[1]);
    assert_eq!(lab.blocked(), [1]);
}

#[test]
fn nodes_report_no_more_successes_once_the_deaths_are_forgotten() {
    let mut lab = Lab::new(&[]);
    lab.dies("a", &[1]);
    lab.requests.review(lab.now + MEMORY, |_| true);
    lab.judge();
    assert_eq!(lab.requests.rules().suspects, NONE);
}

#[test]
fn the_next_supervisor_knows_what_is_blocked_and_which_deaths_there_were() {
    let mut lab = Lab::new(&[]);
    // Those of 4 were part of an outage.
    let mut events = [1, 2, 2, 4, 4].map(|hash| lab.death("a", vec![lab.begin(hash)])).to_vec();
    let (blocked, unblocked) = (v1::EventKind::RequestBlocked, v1::EventKind::RequestUnblocked);
    for (kind, hash) in [(blocked, 2), (blocked, 3), (unblocked, 3)] {
        events.push(v1::Event { kind: kind.into(), ..lab.death("", vec![request(hash)]) });
    }
    lab.requests.recall(&events);
    lab.judge();
    assert_eq!(lab.blocked(), [2]);
    lab.dies("b", &[1]);
    assert_eq!(lab.blocked(), [1, 2]);
}

#[test]
fn the_key_is_kept_in_the_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let first = key(Some(dir.path()));
    assert_eq!((first.len(), key(Some(dir.path()))), (16, first));
    assert_ne!(key(None), key(None));
}
