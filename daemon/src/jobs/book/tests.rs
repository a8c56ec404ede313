//! The rules for jobs, on every storage engine.

use chrono::TimeDelta;
use wardkeep_proto::{error::Bug, v1::JobPriority};
use wardkeep_report::words::runs;

use super::{
    take::{ABSENT, MOST_ABSENT, SHORT_PAUSE},
    *,
};
use crate::jobs::{sql::SqlJobs, store::service_of};

const METHOD: &str = "acme.Thumbs/Render";

fn new(id: &str, key: &str) -> v1::NewJob {
    let (id, method, key) = (id.into(), METHOD.into(), key.into());
    let (queue, request) = ("thumbs".into(), b"request".into());
    let priority = JobPriority::Normal.into();
    v1::NewJob { id, method, key, queue, priority, repeatable: true, request, ..Default::default() }
}

fn now() -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + TimeDelta::days(20_000)
}

fn add(book: &mut JobBook, job: v1::NewJob) -> v1::Job {
    book.add(vec![job], now()).unwrap().jobs.remove(0)
}

fn taken(book: &mut JobBook, at: DateTime<Utc>) -> Vec<v1::Job> {
    on("n", book, at)
}

fn limit(book: &mut JobBook, change: v1::ChangeQueueRequest) {
    book.change_queue(v1::ChangeQueueRequest { name: "thumbs".into(), ..change }, now()).unwrap();
}

/// The jobs that are sent to this node.
fn on(node: &str, book: &mut JobBook, at: DateTime<Utc>) -> Vec<v1::Job> {
    let places = vec![(node.to_owned(), "boot".to_owned())];
    let offers = Offers::of(service_of(METHOD), places);
    let taken = book.take(&offers, at).unwrap().0;
    taken.into_iter().map(|delivery| delivery.job).collect()
}

fn ids(jobs: &[v1::Job]) -> Vec<&str> {
    jobs.iter().map(|job| job.id.as_str()).collect()
}

fn state(book: &mut JobBook, id: &str) -> JobState {
    book.store.jobs(&[id]).unwrap()[0].state()
}

fn jobs_run_in_order_when_their_time_has_come_and_there_is_room(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    for id in ["a", "b", "c", "a"] {
        add(&mut book, new(id, ""));
    }
    let later = now() + TimeDelta::seconds(5);
    let late = v1::NewJob { not_before: Some(timestamp(later)), ..new("d", "") };
    add(&mut book, late);
    let urgent = v1::NewJob { priority: JobPriority::Critical.into(), ..new("e", "") };
    add(&mut book, urgent);
    limit(&mut book, v1::ChangeQueueRequest { concurrency: Some(3), ..Default::default() });
    let running = taken(&mut book, now());
    assert_eq!(ids(&running), ["e", "a", "b"]);
    let done = Outcome::Done { reply: Vec::new(), served_by: String::new() };
    book.ended(&running[0], &done, now()).unwrap();
    assert_eq!(ids(&taken(&mut book, now())), ["c"]);
    assert_eq!(book.take(&Offers::default(), now()).unwrap().1, Some(later));
    running.iter().for_each(|job| drop(book.ended(job, &done, now()).unwrap()));
    assert_eq!(ids(&taken(&mut book, later)), ["d"]);
}

fn after_a_crash_jobs_go_on_where_they_run(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", ""));
    add(&mut book, v1::NewJob { repeatable: false, ..new("b", "") });
    let before = taken(&mut book, now());
    let mut book = JobBook::open(book.store, now()).unwrap();
    assert!(taken(&mut book, now()).is_empty(), "nodes have to connect first");
    let later = now() + CONNECTING;
    let again = taken(&mut book, later);
    assert_eq!((ids(&again), again[0].deliveries), (vec!["a", "b"], 2));
    assert_eq!(again[0].call_id, before[0].call_id);

    // Their node has gone.
    let mut book = JobBook::open(book.store, later).unwrap();
    let elsewhere = on("other", &mut book, later + CONNECTING);
    assert_eq!(ids(&elsewhere), ["a"]);
    assert_eq!(state(&mut book, "b"), JobState::Running, "its node may come back");
    for look in 1..=MOST_ABSENT.num_seconds() as i32 {
        on("other", &mut book, later + CONNECTING + ABSENT * look);
    }
    assert_eq!(state(&mut book, "b"), JobState::Dead);
    let dead = book.store.jobs(&["b"]).unwrap().remove(0);
    assert!(
        !book.retry(dead.clone(), now()).unwrap().may_run,
        "otherwise its node would be asked for the old run"
    );
    book.cancel(dead, now()).unwrap();
    let done = Outcome::Done { reply: b"reply".into(), served_by: String::new() };
    assert!(book.ended(&again[0], &done, now()).unwrap().is_none(), "an earlier try does not count any more");
    book.ended(&elsewhere[0], &done, now()).unwrap().unwrap();
    let Found::One(record) = book.find("a").unwrap() else { panic!("it is there") };
    assert_eq!((record.request, record.reply), (b"request".into(), b"reply".into()));
}

fn a_job_that_kills_its_nodes_ends_after_three_and_takes_no_other_job_with_it(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", ""));
    add(&mut book, new("innocent", ""));
    let error =
        v1::Error { kind: OUTCOME_UNKNOWN.into(), domain: "wardkeep.client".into(), ..Default::default() };
    let lost = Outcome::Failed { error: wardkeep_proto::Error::from_proto(error), begun: true };
    let mut later = now();
    for node in ["x", "y", "z"] {
        for job in on(node, &mut book, later) {
            book.ended(&job, &lost, later).unwrap();
        }
        later += TimeDelta::seconds(1);
    }
    assert_eq!(ids(&on("w", &mut book, later)), ["innocent"]);
    assert_eq!(state(&mut book, "a"), JobState::Dead);
}

fn a_job_stays_with_a_node_that_drains_or_is_busy_but_not_with_a_ward_that_has_stopped(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", ""));
    let (mut job, mut later) = (taken(&mut book, now()).remove(0), now());
    let place = |node: &str| vec![(node.to_owned(), "boot".to_owned())];
    let offers = Offers { draining: place("n"), ..Offers::of(service_of(METHOD), place("other")) };
    for (kind, next) in [(OUTCOME_UNKNOWN, "n"), ("DRAINING", "n"), ("WARD_NOT_RUNNING", "other")] {
        let error = v1::Error { kind: kind.into(), domain: "wardkeep.node".into(), ..Default::default() };
        let (error, begun) = (wardkeep_proto::Error::from_proto(error), kind == OUTCOME_UNKNOWN);
        book.ended(&job, &Outcome::Failed { error, begun }, later).unwrap();
        later += TimeDelta::seconds(2);
        job = book.take(&offers, later).unwrap().0.remove(0).job;
        assert_eq!((job.node.as_str(), job.may_run, job.losses), (next, next == "n", 0), "after {kind}");
    }
}

fn a_job_whose_reply_is_lost_is_done_and_says_so(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", ""));
    let job = taken(&mut book, now()).remove(0);
    let done = book.ended(&job, &Outcome::ReplyLost, now()).unwrap().unwrap();
    assert_eq!((done.state(), done.why.as_str()), (JobState::Done, REPLY_LOST));
}

fn the_latest_job_with_a_key_wins(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", "k"));
    add(&mut book, new("b", "k"));
    assert_eq!(state(&mut book, "a"), JobState::Cancelled);
    let running = taken(&mut book, now()).remove(0);
    assert_eq!(running.id, "b");
    assert_eq!(add(&mut book, new("c", "k")).id, "c", "it is too late for the running one");
    assert!(taken(&mut book, now()).is_empty(), "both would run at the same time");
    book.ended(&running, &Outcome::Failed { error: Bug::because("broken"), begun: true }, now()).unwrap();
    assert_eq!([state(&mut book, "b"), state(&mut book, "c")], [JobState::Cancelled, JobState::Waiting]);
}

fn a_queue_can_be_paused_and_its_rates_hold(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    for (id, key) in [("a", ""), ("b", ""), ("c", ""), ("d", "k")] {
        add(&mut book, new(id, key));
    }
    limit(&mut book, v1::ChangeQueueRequest { paused: Some(true), ..Default::default() });
    assert!(taken(&mut book, now()).is_empty());
    let rate =
        |jobs, seconds| Some(v1::JobRate { jobs, per: Some(prost_types::Duration { seconds, nanos: 0 }) });
    let change = v1::ChangeQueueRequest {
        paused: Some(false),
        rate: rate(2, 10),
        key_rate: rate(1, 60),
        ..Default::default()
    };
    limit(&mut book, change);
    assert_eq!(ids(&taken(&mut book, now())), ["a", "b"]);
    let mut book = JobBook::open(book.store, now()).unwrap();
    let next = |book: &mut JobBook, seconds| taken(book, now() + TimeDelta::seconds(seconds));
    assert!(next(&mut book, 4).is_empty(), "the rate holds after a restart");
    assert_eq!(ids(&next(&mut book, 5)), ["a", "b", "c"], "two of them run already, and are asked for");
    let d = next(&mut book, 10);
    assert_eq!(ids(&d), ["d"]);
    book.ended(&d[0], &Outcome::Done { reply: Vec::new(), served_by: String::new() }, now()).unwrap();
    add(&mut book, new("e", "k"));
    assert!(next(&mut book, 69).is_empty(), "its key has a rate of its own");
    assert_eq!(ids(&next(&mut book, 70)), ["e"]);
}

fn a_new_rate_applies_to_the_jobs_that_wait(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let rate =
        |jobs, seconds| Some(v1::JobRate { jobs, per: Some(prost_types::Duration { seconds, nanos: 0 }) });
    let within_3_s = |book: &mut JobBook| -> Vec<_> {
        (0..30).flat_map(|tenths| taken(book, now() + TimeDelta::milliseconds(100 * tenths))).collect()
    };
    let slow =
        v1::ChangeQueueRequest { rate: rate(2, 3_600), key_rate: rate(1, 3_600), ..Default::default() };
    limit(&mut book, slow);
    for (id, key) in [("a", "k"), ("b", ""), ("c", "")] {
        add(&mut book, new(id, key));
    }
    let first = within_3_s(&mut book);
    assert_eq!(ids(&first), ["a", "b"]);
    book.ended(&first[0], &Outcome::Done { reply: Vec::new(), served_by: String::new() }, now()).unwrap();
    add(&mut book, new("d", "k"));
    add(
        &mut book,
        v1::NewJob { not_before: Some(timestamp(now() + TimeDelta::hours(1))), ..new("later", "l") },
    );
    limit(&mut book, v1::ChangeQueueRequest { rate: rate(50, 1), ..Default::default() });
    assert_eq!(ids(&within_3_s(&mut book)), ["c"]);
    limit(&mut book, v1::ChangeQueueRequest { key_rate: rate(1, 1), ..Default::default() });
    let last = within_3_s(&mut book);
    assert_eq!((ids(&last), last[0].why.as_str()), (vec!["d"], ""));
}

fn old_jobs_are_removed_and_the_counts_are_right(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let (a, b) = (add(&mut book, new("a", "")), add(&mut book, new("b", "")));
    book.cancel(a, now()).unwrap();
    let counts = |book: &mut JobBook| -> Vec<_> {
        let counts = book.queues().unwrap().into_iter().flat_map(|queue| queue.counts);
        counts.map(|count| (count.state(), count.jobs)).collect()
    };
    assert_eq!(counts(&mut book), [(JobState::Waiting, 1), (JobState::Cancelled, 1)]);
    book.trim(now() + TimeDelta::days(2)).unwrap();
    assert_eq!(counts(&mut book), [(JobState::Waiting, 1)]);
    assert_eq!(book.retry(b, now()).unwrap().state(), JobState::Waiting);
}

fn many_jobs_are_written_together_and_a_part_that_fails_leaves_nothing(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let jobs = |ids: &str| ids.chars().map(|id| new(&id.to_string(), "")).collect::<Vec<_>>();
    let fail = || Err::<(), _>(StoreError::of("no"));
    book.begin().unwrap();
    let added = book.atomically(|book| book.add(jobs("cbab"), now())).unwrap().jobs;
    assert_eq!((ids(&added), &added[1]), (vec!["c", "b", "a", "b"], &added[3]));
    // One part fails before anything of it is sent, the other one after that.
    book.atomically(|book| book.add(jobs("xy"), now()).and(fail())).unwrap_err();
    let large = v1::NewJob { request: vec![0; 1 << 20], ..new("z", "") };
    book.atomically(|book| book.add([vec![large], jobs("v")].concat(), now()).and(fail())).unwrap_err();
    assert_eq!(book.atomically(|book| book.add(jobs("ad"), now())).unwrap().jobs[0], added[2]);
    let cancelled = book.cancel(added[0].clone(), now()).unwrap();
    book.retry(cancelled, now()).unwrap();
    book.cancel(added[1].clone(), now()).unwrap();
    book.commit().unwrap();
    assert_eq!(ids(&book.list(&Default::default(), None).unwrap().jobs), ["d", "a", "b", "c"]);
    assert_eq!(ids(&taken(&mut book, now())), ["c", "a", "d"]);
    let (summary, store) = book.summary_and_store().unwrap();
    summary.assert_matches(store);
}

fn nothing_is_committed_if_the_write_of_an_earlier_part_fails(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let known = add(&mut book, new("a", ""));
    book.begin().unwrap();
    book.atomically(|book| book.add(vec![new("b", "")], now())).unwrap();
    book.atomically(|book| book.store.insert(&known, None, Vec::new())).unwrap();
    book.atomically(|book| book.find("b").map(drop)).unwrap_err();
    book.commit().unwrap_err();
    assert_eq!(book.queues().unwrap()[0].counts[0].jobs, 1);
    assert_eq!(ids(&taken(&mut book, now())), ["a"]);
}

fn a_job_is_added_once_however_old_or_odd_its_id_is(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let many =
        |from: usize| (from..from + summary::HIGHEST_IDS + 10).map(|n| new(&format!("{n:05}"), "")).collect();
    let write = |book: &mut JobBook, jobs| {
        book.begin().unwrap();
        book.add(jobs, now()).unwrap();
        book.commit().unwrap();
    };
    write(&mut book, vec![new("zzz", "")]);
    write(&mut book, many(5));
    write(&mut book, many(5));
    let mut book = JobBook::open(book.store, now()).unwrap();
    write(&mut book, many(0));
    write(&mut book, vec![new("zzz", ""), new("zz", "")]);
    let counted = book.store.counts().unwrap()[0].1.jobs as usize;
    assert_eq!(counted, summary::HIGHEST_IDS + 10 + 5 + 2);
}

fn keys_replace_each_other_within_a_batch(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    book.add(vec![new("a", "k"), new("b", "l"), new("c", "m")], now()).unwrap();
    book.begin().unwrap();
    book.add(vec![new("d", "k"), new("e", "l"), new("f", "k"), new("c", "m")], now()).unwrap();
    book.commit().unwrap();
    assert_eq!(ids(&taken(&mut book, now())), ["c", "e", "f"]);
}

fn a_cancelled_job_holds_its_key_and_its_place_until_it_has_stopped(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    limit(&mut book, v1::ChangeQueueRequest { concurrency: Some(2), ..Default::default() });
    add(&mut book, new("a", "k"));
    let running = taken(&mut book, now()).remove(0);
    book.add(vec![new("b", "k"), new("c", ""), new("d", "")], now()).unwrap();
    book.cancel(running, now()).unwrap();
    let meanwhile = [(); 3].map(|()| taken(&mut book, now())).concat();
    assert_eq!(ids(&meanwhile), ["c"]);
    book.stopping.clear();
    limit(&mut book, v1::ChangeQueueRequest { concurrency: Some(3), ..Default::default() });
    assert_eq!(ids(&taken(&mut book, now() + SHORT_PAUSE)), ["d", "b"]);
}

fn job(book: &mut JobBook, id: &str) -> v1::Job {
    book.store.jobs(&[id]).unwrap().remove(0)
}

fn broken() -> Outcome {
    Outcome::Failed { error: Bug::because("the database is away"), begun: true }
}

fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

fn a_job_outlasts_an_outage_of_two_hours_unless_it_or_its_queue_has_fewer_tries(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("default", ""));
    add(&mut book, v1::NewJob { tries: 3, ..new("own", "") });
    let mut at = now();
    while at < now() + TimeDelta::hours(2) {
        taken(&mut book, at).iter().for_each(|job| drop(book.ended(job, &broken(), at).unwrap()));
        at = book.take(&Offers::default(), at).unwrap().1.unwrap();
    }
    let own = job(&mut book, "own");
    assert_eq!((own.state(), runs(&own), state(&mut book, "default")), (JobState::Dead, 3, JobState::Failed));
    limit(&mut book, v1::ChangeQueueRequest { tries: Some(5), ..Default::default() });
    assert!(taken(&mut book, at + TimeDelta::hours(1)).is_empty());
    assert_eq!(state(&mut book, "default"), JobState::Dead);
}

fn timeout_and_keep_are_those_of_the_job_or_else_of_its_queue(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, new("a", ""));
    add(&mut book, v1::NewJob { timeout: seconds(1), keep: seconds(60), ..new("own", "") });
    add(&mut book, v1::NewJob { repeatable: false, keep: seconds(60), ..new("dead", "") });
    limit(&mut book, v1::ChangeQueueRequest { timeout: seconds(5), ..Default::default() });
    let sent = taken(&mut book, now());
    assert_eq!(
        [sent[0].timeout, sent[1].timeout, job(&mut book, "a").timeout],
        [seconds(5), seconds(1), None]
    );
    let done = Outcome::Done { reply: b"reply".into(), served_by: String::new() };
    for (job, outcome) in sent.iter().zip([&done, &done, &broken()]) {
        book.ended(job, outcome, now()).unwrap();
    }
    limit(&mut book, v1::ChangeQueueRequest { keep: seconds(7 * 86_400), ..Default::default() });
    let Found::One(record) = book.find("a").unwrap() else { panic!("it is there") };
    assert_eq!(record.reply, b"reply");
    for (hours, left) in [(0, "dead own a"), (1, "dead a"), (167, "dead a"), (169, "dead"), (721, "")] {
        book.trim(now() + TimeDelta::hours(hours)).unwrap();
        assert_eq!(ids(&book.list(&Default::default(), None).unwrap().jobs).join(" "), left);
    }
}

fn a_queue_has_what_was_set_last_in_the_file_or_by_an_operator(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let file = |concurrency, tries| {
        [v1::ChangeQueueRequest { name: "thumbs".into(), concurrency, tries, ..Default::default() }]
    };
    let after = |book: &mut JobBook, file: &[_]| {
        book.configure(file, now()).unwrap();
        let queue = book.summary().unwrap().queue("thumbs");
        (queue.concurrency, queue.tries)
    };
    assert_eq!(after(&mut book, &file(Some(4), Some(3))), (4, 3));
    limit(&mut book, v1::ChangeQueueRequest { concurrency: Some(9), ..Default::default() });
    let mut book = JobBook::open(book.store, now()).unwrap();
    assert_eq!(after(&mut book, &file(Some(4), Some(3))), (9, 3));
    assert_eq!(after(&mut book, &file(Some(4), None)), (9, 0));
    assert_eq!(after(&mut book, &file(Some(5), None)), (5, 0));
    assert_eq!(after(&mut book, &[]), (64, 0));
    assert_eq!(book.queues().unwrap(), []);
}

fn a_job_is_not_said_to_run_on_a_node_that_has_a_new_boot_and_only_runs_count(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, v1::NewJob { repeatable: false, ..new("a", "") });
    let (mut sent, mut at) = (taken(&mut book, now()).remove(0), now());
    let failed = |kind: &str, begun| {
        let error = v1::Error { kind: kind.into(), domain: "wardkeep.node".into(), ..Default::default() };
        Outcome::Failed { error: wardkeep_proto::Error::from_proto(error), begun }
    };
    for outcome in [failed("DRAINING", false), failed(OUTCOME_UNKNOWN, true), failed(OUTCOME_UNKNOWN, true)] {
        book.ended(&sent, &outcome, at).unwrap();
        at += TimeDelta::seconds(2);
        sent = taken(&mut book, at).remove(0);
    }
    assert_eq!((sent.deliveries, runs(&sent), sent.missing_since), (4, 1, None));
    book.ended(&sent, &failed(OUTCOME_UNKNOWN, true), at).unwrap();
    book.take(&Offers::default(), at + ABSENT).unwrap();
    assert_eq!(job(&mut book, "a").missing_since, Some(timestamp(at)));
    let back = Offers { boots: [("n".into(), "new".into())].into(), ..Offers::default() };
    book.take(&back, at + ABSENT * 2).unwrap();
    let dead = job(&mut book, "a");
    assert_eq!(
        (dead.state(), runs(&dead), dead.failures, dead.reason()),
        (JobState::Dead, 1, 0, JobReason::OutcomeUnknown)
    );
}

fn a_job_goes_to_a_node_that_has_its_method_or_waits_for_one(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    book.add(vec![new("a", ""), new("b", "")], now()).unwrap();
    let place = |node: &str| (node.to_owned(), "boot".to_owned());
    let offers = |nodes: &[&str]| Offers {
        lacking: [(METHOD.to_owned(), vec![place("old")])].into(),
        ..Offers::of(service_of(METHOD), nodes.iter().map(|node| place(node)).collect())
    };
    assert!(book.take(&offers(&["old"]), now()).unwrap().0.is_empty());
    assert_eq!(job(&mut book, "a").reason(), JobReason::NoMethod);
    let sent = book.take(&offers(&["old", "new"]), now() + TimeDelta::seconds(5)).unwrap().0;
    assert_eq!(Vec::from_iter(sent.iter().map(|it| (&*it.job.node, &*it.job.why))), [("new", ""); 2]);
}

fn a_filter_skips_the_unknown_outcomes_of_every_release(store: SqlJobs) {
    let mut book = JobBook::open(store, now()).unwrap();
    let kept = Some(timestamp(now() + TimeDelta::days(1)));
    let cancelled = [
        ("nobody knows whether it was carried out, and it must not be repeated", 0, kept, true),
        ("its outcome is unknown, and it must not be repeated", 0, kept, true),
        ("it was cancelled while it ran, so it may have been carried out", 1, kept, true),
        ("it has failed, and must not be repeated", 1, kept, false),
        // A node had refused it.
        ("", 1, kept, false),
        // By da87370: while it ran, and while it waited.
        ("", 1, None, true),
        ("", 0, None, false),
    ];
    for (id, (why, deliveries, kept_until, _)) in cancelled.into_iter().enumerate() {
        let mut job = add(&mut book, v1::NewJob { repeatable: false, ..new(&id.to_string(), "") });
        end(&mut job, JobState::Cancelled, now());
        book.store.update(&v1::Job { why: why.into(), deliveries, kept_until, ..job }, None, None).unwrap();
    }

    let mut book = JobBook::open(book.store, now()).unwrap();
    // A new `keep` stores all of them again.
    for keep in [None, Some(prost_types::Duration { seconds: 60, nanos: 0 })] {
        limit(&mut book, v1::ChangeQueueRequest { keep, ..Default::default() });
        let retry = v1::ChangeJobsRequest { action: v1::JobAction::Retry.into(), ..Default::default() };
        book.sweep(&mut Sweep::new(retry), now()).unwrap();
        for (id, (why, _, _, is_skipped)) in cancelled.into_iter().enumerate() {
            assert_eq!(state(&mut book, &id.to_string()) == JobState::Cancelled, is_skipped, "{id}: {why}");
        }
    }
}

fn a_filter_changes_every_page_but_skips_unknown_outcomes(store: SqlJobs) {
    use v1::JobAction::{Cancel, Purge, Retry};
    let mut book = JobBook::open(store, now()).unwrap();
    add(&mut book, v1::NewJob { repeatable: false, ..new("cut short", "") });
    taken(&mut book, now());
    add(&mut book, v1::NewJob { queue: "other".into(), ..new("other", "") });
    book.begin().unwrap();
    book.add((0..1_100).map(|n| new(&n.to_string(), "")).collect(), now()).unwrap();
    book.commit().unwrap();
    let all = v1::ListJobsRequest { limit: u32::MAX, ..Default::default() };
    let first = book.list(&all, None).unwrap();
    let second = book.list(&all, first.next_page_token.parse().ok()).unwrap();
    assert_eq!(
        (first.jobs.len(), second.jobs.len(), &*second.jobs[0].id, &*second.next_page_token),
        (1_000, 102, "99", "")
    );
    let mut sweep = |action: v1::JobAction, include_unknown| {
        let (action, states, queue) = (action.into(), (1..=7).collect(), "thumbs".into());
        let mut sweep = Sweep::new(v1::ChangeJobsRequest {
            action,
            states,
            queue,
            include_unknown,
            ..Default::default()
        });
        while !sweep.is_over() {
            book.begin().unwrap();
            book.sweep(&mut sweep, now()).unwrap();
            book.commit().unwrap();
        }
        let (summary, store) = book.summary_and_store().unwrap();
        summary.assert_matches(store);
        (sweep.so_far.changed, sweep.so_far.skipped)
    };
    assert_eq!(
        [sweep(Purge, true), sweep(Cancel, false), sweep(Retry, false)],
        [(0, 0), (1_101, 0), (1_100, 1)]
    );
    assert_eq!(
        [sweep(Cancel, false), sweep(Purge, false), sweep(Purge, true)],
        [(1_100, 0), (1_100, 1), (1, 0)]
    );
    assert_eq!(ids(&book.list(&all, None).unwrap().jobs), ["other"]);
}

/// Makes a test of each function, for each engine.
macro_rules! on_every_engine {
    ($($check:ident),* $(,)?) => {$(
        mod $check {
            use super::*;

            #[test]
            fn in_memory() {
                $check(SqlJobs::in_memory());
            }

            #[test]
            fn sqlite() {
                let dir = tempfile::tempdir().unwrap();
                $check(SqlJobs::open(&dir.path().join("jobs.db")).unwrap());
            }
        })*

        #[cfg(feature = "postgres")]
        #[test]
        fn postgresql_conforms() {
            let Some(server) = wardkeep_kit::Postgres::start() else { return };
            $($check(SqlJobs::on(crate::database::postgres::tests::empty(&server)));)*
        }
    };
}

on_every_engine!(
    jobs_run_in_order_when_their_time_has_come_and_there_is_room,
    after_a_crash_jobs_go_on_where_they_run,
    a_job_that_kills_its_nodes_ends_after_three_and_takes_no_other_job_with_it,
    a_job_stays_with_a_node_that_drains_or_is_busy_but_not_with_a_ward_that_has_stopped,
    a_job_whose_reply_is_lost_is_done_and_says_so,
    the_latest_job_with_a_key_wins,
    a_queue_can_be_paused_and_its_rates_hold,
    a_new_rate_applies_to_the_jobs_that_wait,
    old_jobs_are_removed_and_the_counts_are_right,
    many_jobs_are_written_together_and_a_part_that_fails_leaves_nothing,
    nothing_is_committed_if_the_write_of_an_earlier_part_fails,
    a_job_is_added_once_however_old_or_odd_its_id_is,
    keys_replace_each_other_within_a_batch,
    a_cancelled_job_holds_its_key_and_its_place_until_it_has_stopped,
    a_job_outlasts_an_outage_of_two_hours_unless_it_or_its_queue_has_fewer_tries,
    timeout_and_keep_are_those_of_the_job_or_else_of_its_queue,
    a_queue_has_what_was_set_last_in_the_file_or_by_an_operator,
    a_job_is_not_said_to_run_on_a_node_that_has_a_new_boot_and_only_runs_count,
    a_job_goes_to_a_node_that_has_its_method_or_waits_for_one,
    a_filter_changes_every_page_but_skips_unknown_outcomes,
    a_filter_skips_the_unknown_outcomes_of_every_release,
);
