//! Deduplicated calls: sent several times, but run only once.

use std::time::Duration;

use prost::Message as _;
use tonic::Code;
use uuid::Uuid;
use wardkeep_node::{OnPanic, ServiceWard};
use wardkeep_proto::v1::{self, Fate};

use super::{Caller, Raw, START, WATCH, failure, named, with_caller};
use crate::support::{Insides, make, trouble};

const WINDOW: Duration = Duration::from_secs(60);

fn deduped(insides: &Insides) -> ServiceWard {
    trouble(insides).dedupe(WINDOW, 100, 1 << 20)
}

fn call(
    caller: &Caller,
    what: &'static str,
    id: Uuid,
    attempt: u32,
) -> tokio::task::JoinHandle<(Option<String>, http::HeaderMap)> {
    let sent = caller.start(what, &named(id, attempt));
    tokio::spawn(async move {
        let reply = sent.await;
        let twin = reply.header("wardkeep-twin").map(str::to_owned);
        (twin, reply.end().await)
    })
}

#[tokio::test]
async fn a_second_attempt_joins_the_running_one_and_a_later_one_gets_the_same_reply() {
    let insides = Insides::default();
    with_caller(deduped(&insides), async |_, caller| {
        let id = Uuid::now_v7();
        let first = call(&caller, "gate", id, 1);
        insides.started.reaches(1).await;
        let second = call(&caller, "gate", id, 2);
        // A third attempt joins and leaves again, which does not affect the others.
        let third = call(&caller, "gate", id, 3);
        while caller.withdraw(&[(id, 3)]).await[0].fate() == Fate::Unknown {}
        assert_eq!(failure(&third.await.unwrap().1).1, "WITHDRAWN");
        insides.gate.open();
        let (first, second) = (first.await.unwrap(), second.await.unwrap());
        assert_eq!((failure(&first.1).0, first.0), (Code::Ok, None));
        assert_eq!((failure(&second.1).0, second.0.as_deref()), (Code::Ok, Some("joined")));
        let mut replayed = caller.start("gate", &named(id, 4)).await;
        assert_eq!(replayed.header("wardkeep-twin"), Some("replayed"));
        assert_eq!(replayed.header("wardkeep-served-by"), Some("n/trouble/1"));
        v1::WardOutcome::decode(&replayed.data().await.unwrap()[5..]).unwrap();
        assert_eq!(failure(&replayed.end().await).0, Code::Ok);
        assert_eq!(insides.started.get(), 1);
        // Calls without an ID are not deduplicated.
        for n in 2..4 {
            caller.start("ok", &[]).await.end().await;
            assert_eq!(insides.started.get(), n);
        }
    })
    .await;
}

#[tokio::test]
async fn the_same_id_with_another_request_is_refused() {
    let insides = Insides::default();
    with_caller(deduped(&insides), async |_, caller| {
        let id = Uuid::now_v7();
        let running = call(&caller, "gate", id, 1);
        insides.started.reaches(1).await;
        let other = caller.start("ok", &named(id, 2)).await.end().await;
        assert_eq!(failure(&other), (Code::InvalidArgument, "REQUEST_ID_REUSED".to_owned()));
        insides.gate.open();
        running.await.unwrap();
        let other = caller.start("ok", &named(id, 2)).await.end().await;
        assert_eq!(failure(&other).1, "REQUEST_ID_REUSED");
        assert_eq!(insides.started.get(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_failed_call_runs_again_at_the_next_attempt() {
    let insides = Insides::default();
    with_caller(deduped(&insides), async |_, caller| {
        let id = Uuid::now_v7();
        for n in 1..3 {
            let (twin, end) = call(&caller, "panic", id, n).await.unwrap();
            assert_eq!((twin, failure(&end).1.as_str()), (None, "PANIC"));
            assert_eq!(insides.started.get(), u64::from(n));
        }
    })
    .await;
}

#[tokio::test]
async fn a_run_outlives_the_caller_that_started_it_and_ends_with_the_last_one_that_waits() {
    let insides = Insides::default();
    with_caller(deduped(&insides), async |_, caller| {
        let id = Uuid::now_v7();
        let first = call(&caller, "forever", id, 1);
        insides.started.reaches(1).await;
        let second = call(&caller, "forever", id, 2);
        while caller.withdraw(&[(id, 2)]).await[0].fate() == Fate::Unknown {}
        second.await.unwrap();
        // The third attempt is tied, so the head of its reply says that the work has begun.
        let mut headers = named(id, 3).to_vec();
        headers.push(("wardkeep-tied", "1".to_owned()));
        let third = caller.start("forever", &headers).await;
        assert_eq!(third.header("wardkeep-began"), Some("1"));
        first.abort();
        // The first caller has left. Its run goes on for the third.
        while caller.withdraw(&[(id, 1)]).await[0].fate() == Fate::Unknown {}
        assert_eq!((insides.started.get(), insides.dropped.get()), (1, 0));
        drop(third);
        insides.dropped.reaches(1).await;
        // The call was forgotten, so the next attempt runs again.
        let again = call(&caller, "forever", id, 4);
        insides.started.reaches(2).await;
        again.abort();
        insides.dropped.reaches(2).await;
    })
    .await;
}

#[tokio::test]
async fn a_call_that_one_incarnation_has_finished_does_not_run_in_the_next() {
    let insides = Insides::default();
    let ward = trouble(&insides).on_panic(OnPanic::Restart).dedupe(WINDOW, 100, 1 << 20);
    with_caller(ward, async |node, caller| {
        let id = Uuid::now_v7();
        assert_eq!(failure(&caller.start("ok", &named(id, 1)).await.end().await).0, Code::Ok);
        caller.start("panic", &[]).await.end().await;
        node.running("trouble", 2).await;
        let begun = insides.started.get();
        let replayed = caller.start("ok", &named(id, 2)).await;
        assert_eq!(replayed.header("wardkeep-twin"), Some("replayed"));
        assert_eq!(failure(&replayed.end().await).0, Code::Ok);
        assert_eq!(insides.started.get(), begun);
    })
    .await;
}

#[tokio::test]
async fn the_limits_for_calls_and_bytes_hold() {
    let insides = Insides::default();
    with_caller(trouble(&insides).dedupe(WINDOW, 2, 300), async |_, caller| {
        let long = |reason: usize| v1::WardRequest { reason: "x".repeat(reason), ..make("ok") };
        let say =
            async |id: Uuid, reason: usize| -> Raw { caller.call(START, &long(reason), &named(id, 1)).await };
        let [a, b, c] = [(); 3].map(|()| Uuid::now_v7());
        // There is no room for both replies. The older one is dropped, but the node still knows that its call
        // succeeded.
        for id in [a, b] {
            assert_eq!(failure(&say(id, 80).await.end().await).0, Code::Ok);
        }
        let gone = say(a, 80).await.end().await;
        assert_eq!(failure(&gone), (Code::AlreadyExists, "ALREADY_DONE".to_owned()));
        assert_eq!(say(b, 80).await.header("wardkeep-twin"), Some("replayed"));
        // A third call replaces the oldest one.
        assert_eq!(failure(&say(c, 1).await.end().await).0, Code::Ok);
        assert_eq!(insides.started.get(), 3);
        let too_long = say(Uuid::now_v7(), 400).await.end().await;
        assert_eq!(failure(&too_long), (Code::ResourceExhausted, "REQUEST_TOO_LONG".to_owned()));
        // Calls in progress are never forgotten.
        let running =
            [call(&caller, "forever", Uuid::now_v7(), 1), call(&caller, "forever", Uuid::now_v7(), 1)];
        insides.started.reaches(5).await;
        let full = say(Uuid::now_v7(), 1).await.end().await;
        assert_eq!(failure(&full), (Code::ResourceExhausted, "TOO_MANY_TO_REMEMBER".to_owned()));
        assert!(full.contains_key("wardkeep-refused"), "{full:?}");
        running.iter().for_each(tokio::task::JoinHandle::abort);
        insides.dropped.reaches(5).await;
    })
    .await;
}

#[tokio::test]
async fn a_call_that_finds_the_queue_full_says_that_it_has_not_begun() {
    let insides = Insides::default();
    let ward = trouble(&insides).concurrency(1).queue(0).dedupe(WINDOW, 100, 1 << 20);
    with_caller(ward, async |_, caller| {
        let first = call(&caller, "gate", Uuid::now_v7(), 1);
        insides.started.reaches(1).await;
        let refused = caller.start("ok", &named(Uuid::now_v7(), 1)).await.end().await;
        assert_eq!(failure(&refused).1, "QUEUE_FULL");
        assert!(refused.contains_key("wardkeep-refused"), "{refused:?}");
        insides.gate.open();
        first.await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn streams_and_methods_without_side_effects_are_carried_out_each_time() {
    let insides = Insides::default();
    with_caller(deduped(&insides), async |_, caller| {
        let id = Uuid::now_v7();
        for n in 1..3 {
            let reply = caller.call(WATCH, &v1::WatchEventsRequest::default(), &named(id, n)).await;
            assert_eq!(reply.header("wardkeep-twin"), None);
            assert_eq!(failure(&reply.end().await).0, Code::Ok);
            assert_eq!(insides.started.get(), u64::from(n));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn however_many_attempts_come_at_once_and_leave_again_no_call_that_ends_well_runs_twice() {
    let insides = Insides::default();
    let ward = trouble(&insides).concurrency(4).queue(10_000).dedupe(WINDOW, 10_000, 1 << 20);
    with_caller(ward, async |_, caller| {
        let mut ids = Vec::new();
        for _ in 0..30 {
            let id = Uuid::now_v7();
            let attempts: Vec<_> = (1..=5).map(|attempt| call(&caller, "ok", id, attempt)).collect();
            // Some attempts of each call are withdrawn at once, but never all of them.
            caller.withdraw(&[(id, 1), (id, 3)]).await;
            ids.push((id, attempts));
        }
        let mut own = 0;
        for (id, attempts) in ids {
            let mut good = 0;
            for attempt in attempts {
                let (twin, end) = attempt.await.unwrap();
                let is_good = failure(&end).0 == Code::Ok;
                assert!(is_good || failure(&end).1 == "WITHDRAWN", "{end:?}");
                good += u64::from(is_good);
                own += u64::from(is_good && twin.is_none());
            }
            assert!(good >= 3);
            let again = caller.start("ok", &named(id, 6)).await;
            assert_eq!(again.header("wardkeep-twin"), Some("replayed"));
        }
        assert!(own <= 30, "{own} attempts of 30 calls were told that they started the run");
        // A run may have started for an attempt that was withdrawn before another one joined. It was
        // cancelled, and the call ran again. So there may be more than 30 runs, but all have ended.
        let ended = insides.dropped.get();
        assert_eq!(insides.started.get(), ended);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn callers_of_a_hanging_call_get_an_error_and_it_does_not_run_a_second_time() {
    let insides = Insides::default();
    let ward = trouble(&insides).dedupe(WINDOW, 100, 1 << 20);
    let ward = ward.stall_timeout(Duration::from_millis(300)).grace(Duration::from_millis(50));
    with_caller(ward, async |node, caller| {
        let id = Uuid::now_v7();
        let first = call(&caller, "park", id, 1).await.unwrap();
        assert_eq!(failure(&first.1), (Code::Unavailable, "OUTCOME_UNKNOWN".to_owned()));
        node.running("trouble", 2).await;
        let again = call(&caller, "park", id, 2).await.unwrap();
        assert_eq!(failure(&again.1), (Code::Aborted, "STILL_RUNS".to_owned()));
        assert_eq!(insides.started.get(), 1);
        insides.gate.open();
    })
    .await;
}

#[tokio::test]
async fn a_detached_run_goes_on_without_its_caller_unless_it_is_withdrawn() {
    let insides = Insides::default();
    with_caller(trouble(&insides), async |_, caller| {
        let (id, forever) = (Uuid::now_v7(), Uuid::now_v7());
        let detached = |id, attempt, how: &str| {
            let [id, attempt] = named(id, attempt);
            [id, attempt, ("wardkeep-detached", how.to_owned())]
        };
        let nothing = caller.start("gate", &detached(id, 1, "join")).await.end().await;
        assert_eq!(failure(&nothing).1, "NOTHING_TO_JOIN");
        let first = tokio::spawn(caller.start("gate", &detached(id, 2, "run")));
        insides.started.reaches(1).await;
        first.abort();
        assert!(first.await.is_err());
        let again = caller.start("gate", &detached(id, 3, "join"));
        insides.gate.open();
        assert_eq!(failure(&again.await.end().await).0, Code::Ok);
        assert_eq!(insides.started.get(), 1);

        let withdrawn = tokio::spawn(caller.start("forever", &detached(forever, 1, "run")));
        insides.started.reaches(2).await;
        caller.withdraw(&[(forever, 1)]).await;
        withdrawn.await.unwrap();
        insides.dropped.reaches(1).await;
    })
    .await;
}
