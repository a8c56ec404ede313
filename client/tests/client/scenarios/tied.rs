//! Tied requests: a node reports that it has begun the work, and copies that are queued elsewhere are
//! withdrawn.

use std::sync::{Arc, Mutex};

use tonic::Code;
use wardkeep_client::{Ending, HedgeDelay, Member, ReplicationPolicy, ResponseExt as _};
use wardkeep_proto::Error;

use super::stage::*;
use crate::common::{fleet, whole};

fn tied(max_attempts: u32) -> Stage {
    Stage::new().policy(ReplicationPolicy::Tied { delay: HedgeDelay::Fixed(MS), max_attempts })
}

fn begins(after: u64, then: Does) -> Does {
    Begins(after, Box::new(then))
}

#[tokio::test(start_paused = true)]
async fn a_queued_copy_is_withdrawn_before_it_starts() {
    let stage = tied(2).replica("a", |_| begins(5, Answers(50))).replica("b", |_| begins(30, Answers(0)));
    let channel = stage.channel();
    let reply = get(&channel).await.unwrap();
    let dropped = stage.log().into_iter().find(|(.., what)| *what == Dropped).unwrap();
    assert_eq!(dropped, (5, "b", Dropped));
    let endings: Vec<_> = reply.attempts().iter().map(|attempt| attempt.ending).collect();
    assert_eq!(endings, [Ending::Won, Ending::Withdrawn]);
    assert_eq!((reply.winner().unwrap().node.as_str(), channel.stats().withdrawn), ("a", 1));
}

#[tokio::test(start_paused = true)]
async fn the_caller_gets_the_late_metadata_but_not_its_frame() {
    let stage = tied(2).replica("a", |_| begins(0, Answers(5)));
    let reply = get(&stage.channel()).await.unwrap();
    assert_eq!(reply.metadata().get("x-late").unwrap(), "yes");
    assert!(reply.metadata().get("wardkeep-began").is_none());
    assert_eq!(reply.into_inner().supervisor.unwrap().machine, "a");
}

#[tokio::test(start_paused = true)]
async fn only_tied_copies_have_the_header() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let service = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        log.lock().unwrap().push(text(request.headers(), "wardkeep-tied"));
        async { Ok::<_, Never>(whole(&fleet("x"))) }
    });
    for stage in [tied(2), Stage::new().policy(hedged(1, 2))] {
        let stage = stage.with(|b| b.member_over(Member::new("x", "http://x:1"), service.clone()));
        get(&stage.channel()).await.unwrap();
    }
    assert_eq!(*seen.lock().unwrap(), [Some("1".to_owned()), None]);
}

#[tokio::test(start_paused = true)]
async fn only_an_attempt_that_is_alone_says_that_it_is_a_retry() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    // The first attempt is refused, and the second one hangs.
    let service = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        log.lock().unwrap().push(text(request.headers(), "wardkeep-retry"));
        let number = log.lock().unwrap().len();
        async move {
            match number {
                1 => Ok::<_, Never>(tonic::Status::unavailable("not now").into_http()),
                2 => std::future::pending().await,
                _ => Ok(whole(&fleet("x"))),
            }
        }
    });
    let stage = ["x", "y", "z"].into_iter().fold(Stage::new().policy(hedged(10, 3)), |stage, name| {
        stage.with(|b| b.member_over(Member::new(name, format!("http://{name}:1")), service.clone()))
    });
    get(&stage.channel()).await.unwrap();
    assert_eq!(*seen.lock().unwrap(), [None, Some("1".to_owned()), None]);
}

#[tokio::test(start_paused = true)]
async fn when_two_have_begun_the_first_answer_wins() {
    let stage = tied(2).replica("a", |_| begins(3, Answers(100))).replica("b", |_| begins(2, Answers(20)));
    // Both report it at the same moment: a after 3 ms, b after 1 + 2 ms.
    let reply = get(&stage.channel()).await.unwrap();
    assert!(["a", "b"].contains(&reply.winner().unwrap().node.as_str()));
    assert!(stage.now() <= 103);
}

#[tokio::test(start_paused = true)]
async fn when_the_member_that_began_fails_the_withdrawn_one_is_asked_again() {
    let stage = tied(2)
        .replica("a", |_| begins(5, Fails(20, Code::Internal)))
        .replica("b", |n| if n == 0 { Hangs } else { Answers(3) });
    let reply = get(&stage.channel()).await.unwrap();
    assert_eq!((reply.winner().unwrap().node.as_str(), stage.now()), ("b", 28));
    assert_eq!(stage.starts(), [(0, "a"), (1, "b"), (25, "b")]);
}

#[tokio::test(start_paused = true)]
async fn when_the_member_that_began_gets_stuck_another_is_asked_much_later() {
    let stage = tied(2)
        .with(|b| b.hedging_limits(unrestrained()))
        .replica("a", |_| begins(5, Hangs))
        .replica("b", |n| if n == 0 { Hangs } else { Answers(3) });
    assert_eq!(answer(&stage.channel()).await, "b");
    let starts = stage.starts();
    assert_eq!(starts.len(), 3);
    assert!(starts[2].0 >= 100, "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn servers_that_do_not_know_tied_requests_just_answer() {
    let stage = tied(2).replica("a", |_| Answers(30)).replica("b", |_| Answers(10));
    assert_eq!(answer(&stage.channel()).await, "b");
}

#[tokio::test(start_paused = true)]
async fn invalid_late_metadata_is_a_well_formed_error() {
    for garbage in ["\0\0\0\0\0", "no frame", "\u{0}", "x"] {
        let stage = tied(2).replica("a", move |_| begins(0, Says(1, garbage)));
        let status = get(&stage.channel()).await.unwrap_err();
        let error = Error::from_status(&status);
        assert_eq!(status.code(), Code::Internal, "{garbage:?}");
        assert!(error.what().contains("metadata"), "{}", error.what());
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_fails_at_once_needs_no_late_metadata() {
    let stage = tied(2).replica("a", |_| begins(0, Fails(1, Code::Internal)));
    assert_eq!(code(&stage.channel()).await, Code::Internal);
}
