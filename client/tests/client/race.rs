//! Which attempt of a replicated call wins, and what becomes of the others.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, body::Body};
use tonic_types::{ErrorDetails, StatusExt as _};
use wardkeep_client::{Member, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_proto::{
    Error, Kind,
    context::{self, RequestContext},
    error::{Bug, OUTCOME_UNKNOWN},
    v1::{Event, GetFleetRequest, WardRequest, WatchEventsRequest},
};

use crate::common::*;

/// The error of a node that is unavailable for a moment.
#[derive(Debug, thiserror::Error)]
#[error("the node restarts")]
struct Restarting;

impl Kind for Restarting {
    fn domain(&self) -> &'static str {
        "test"
    }

    fn reason(&self) -> &'static str {
        "RESTARTING"
    }

    fn code(&self) -> wardkeep_proto::error::Code {
        Code::Unavailable.into()
    }

    fn user_message(&self) -> String {
        "Please come back soon.".to_owned()
    }
}

#[tokio::test]
async fn a_generated_client_works_unchanged_and_learns_who_won() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let act = |name: &'static str| {
        let seen = seen.clone();
        move |request: http::Request<tonic::body::Body>| {
            seen.lock().unwrap().push(name_of(&request));
            assert!(!request.headers().contains_key("grpc-timeout"), "no deadline is no limit");
            std::future::ready(whole(&fleet(name)))
        }
    };
    let (a, b) = (Puppet::start(act("a")).await, Puppet::start(act("b")).await);
    let channel = all(vec![a.member("a"), b.member("b")]);
    let reply = get_fleet(&channel).await.unwrap();
    let winner = reply.winner().unwrap().clone();
    assert_eq!(reply.into_inner().supervisor.unwrap().machine, winner.node);
    assert_eq!(winner.attempts, 2);
    let stats = channel.stats();
    assert_eq!((stats.calls, stats.attempts, stats.cancelled), (1, 2, 1));
    assert_eq!(stats.wins[&winner.node], 1);
    let mut seen = seen.lock().unwrap().clone();
    seen.sort();
    assert_eq!(seen, [(seen[0].0, 1), (seen[0].0, 2)], "one request ID");
}

#[tokio::test]
async fn a_fast_error_does_not_beat_a_slow_success() {
    // The first member that is asked fails. The second answers when the third is asked. By then the client
    // has seen the failure.
    let (asked, third) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let act = || {
        let (asked, third) = (asked.clone(), third.clone());
        move |_| {
            let (turn, third) = (asked.fetch_add(1, SeqCst), third.clone());
            async move {
                match turn {
                    0 => Status::unavailable("broken").into_http(),
                    1 => {
                        third.notified().await;
                        whole(&fleet("good"))
                    }
                    _ => {
                        third.notify_one();
                        std::future::pending().await
                    }
                }
            }
        }
    };
    let members = [Puppet::start(act()).await, Puppet::start(act()).await, Puppet::start(act()).await];
    let named = members.iter().zip(["a", "b", "c"]).map(|(puppet, name)| puppet.member(name));
    let channel = builder(named).policy(ReplicationPolicy::All(2)).build().unwrap();
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!(reply.into_inner().supervisor.unwrap().machine, "good");
}

#[tokio::test]
async fn a_fatal_code_ends_the_race_and_keeps_its_details() {
    let details = ErrorDetails::with_bad_request_violation("title", "is no field");
    let refusal = Status::with_error_details(Code::InvalidArgument, "no such field", details);
    let (bad, mute) = (Puppet::refusing(refusal).await, Puppet::mute().await);
    let channel = all(vec![mute.member("mute"), bad.member("bad")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::InvalidArgument, "no such field"));
    assert_eq!(status.get_details_bad_request().unwrap().field_violations[0].field, "title");
}

#[tokio::test]
async fn the_losers_handler_is_dropped() {
    let (slow, begun, dropped) = Puppet::hanging().await;
    let fast = Puppet::start(move |_| {
        let begun = begun.clone();
        async move {
            begun.acquire().await.unwrap().forget();
            whole(&fleet("fast"))
        }
    })
    .await;
    let channel = all(vec![slow.member("slow"), fast.member("fast")]);
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!(reply.winner().unwrap().node, "fast");
    within(dropped.acquire()).await.unwrap().forget();
}

#[tokio::test]
async fn dropping_a_call_drops_the_handlers_of_all_its_attempts() {
    let [(a, a_begun, a_dropped), (b, b_begun, b_dropped)] =
        [Puppet::hanging().await, Puppet::hanging().await];
    let channel = all(vec![a.member("a"), b.member("b")]);
    let mut client = operator(&channel);
    tokio::select! {
        _ = client.get_fleet(GetFleetRequest {}) => panic!("nobody answers"),
        _ = within(async { tokio::join!(a_begun.acquire(), b_begun.acquire()) }) => {}
    }
    let _both = within(async { tokio::join!(a_dropped.acquire(), b_dropped.acquire()) }).await;
}

#[tokio::test]
async fn a_bidirectional_stream_passes_through_unread() {
    let echo = Puppet::start(|request| async {
        let end = http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
        let body = request.into_body().with_trailers(async { Some(Ok(end)) });
        frames(vec![], None).map(|_| Body::new(body))
    })
    .await;
    let channel = all(vec![echo.member("echo")]);
    let (say, said) = mpsc::channel(1);
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    let path = http::uri::PathAndQuery::from_static("/wardkeep.v1.Operator/Echo");
    let codec = tonic_prost::ProstCodec::<Event, Event>::default();
    let request = tonic::Request::new(ReceiverStream::new(said));
    let mut heard = within(grpc.streaming(request, path, codec)).await.unwrap().into_inner();
    for sequence in 1..=3 {
        say.send(Event { sequence, ..Default::default() }).await.unwrap();
        assert_eq!(within(heard.message()).await.unwrap().unwrap().sequence, sequence);
    }
    drop(say);
    assert!(within(heard.message()).await.unwrap().is_none());
}

#[tokio::test]
async fn when_all_fail_one_error_tells_of_every_attempt() {
    let theirs = Bug::because("index is corrupt");
    let broken = Puppet::refusing(theirs.clone().into()).await;
    let busy = Puppet::refusing(Status::resource_exhausted("try later")).await;
    let gone = nobody("gone").await;
    let address = gone.uri.clone();
    let channel = all(vec![gone, busy.member("busy"), broken.member("broken")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(status.code(), Code::Internal);
    let error = Error::from_status(&status);
    assert_eq!((error.domain(), error.reason()), ("wardkeep.client", "ATTEMPTS_FAILED"));
    for part in
        ["gone", &address, "phase connect", "Connection refused", "busy", "ResourceExhausted", "corrupt"]
    {
        assert!(error.what().contains(part), "{part:?} is not in {:?}", error.what());
    }
    assert_eq!(error.as_proto().related_ids.len(), 3);
    assert!(error.as_proto().related_ids.contains(&theirs.id().to_owned()));
    assert!(!error.as_proto().request_id.is_empty());
    assert_eq!(channel.stats().failed_calls, 1);
}

#[tokio::test]
async fn the_same_deliberate_answer_from_all_reaches_the_caller_as_given() {
    let (a, b) = (
        Puppet::refusing(Status::not_found("no such book")).await,
        Puppet::refusing(Status::not_found("no such book")).await,
    );
    let channel = all(vec![a.member("a"), b.member("b")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::NotFound, "no such book"));
}

/// Refuses every call with a new error, and records its ID.
async fn busy_node(ids: &Arc<Mutex<Vec<String>>>) -> Puppet {
    let ids = ids.clone();
    Puppet::start(move |_| {
        let error = Error::new(Restarting);
        ids.lock().unwrap().push(error.id().to_owned());
        std::future::ready(Status::from(error).into_http())
    })
    .await
}

#[tokio::test]
async fn with_a_single_member_the_caller_gets_its_last_error() {
    let ids = Arc::new(Mutex::new(Vec::new()));
    let busy = busy_node(&ids).await;
    for policy in [ReplicationPolicy::Single, ReplicationPolicy::All(2)] {
        ids.lock().unwrap().clear();
        let channel = builder([busy.member("busy")]).policy(policy).build().unwrap();
        let status = get_fleet(&channel).await.unwrap_err();
        let error = Error::from_status(&status);
        let ids = ids.lock().unwrap();
        assert!(ids.len() > 1, "it is asked again: {ids:?}");
        assert_eq!((error.reason(), error.id()), ("RESTARTING", &**ids.last().unwrap()), "{policy:?}");
        assert_eq!(error.user_message(), "Please come back soon.");
    }
}

#[tokio::test]
async fn the_members_error_wins_over_a_later_connection_failure() {
    let asked = AtomicUsize::new(0);
    let said = Error::new(Restarting);
    let ended = Status::from(said.clone()).into_http::<Body>().headers().clone();
    let peer = raw::Raw::start(move |_| match asked.fetch_add(1, SeqCst) {
        0 => vec![raw::Step::Only(ended.clone())],
        _ => vec![raw::Step::Reset(2)],
    })
    .await;
    let channel = builder([peer.member()]).build().unwrap();
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(Error::from_status(&status).id(), said.id(), "{status:?}");
}

#[tokio::test]
async fn if_all_members_give_the_same_error_the_caller_gets_it_unchanged() {
    let one = Error::new(Restarting);
    let refusing = || Puppet::refusing(one.clone().into());
    let (a, b) = (refusing().await, refusing().await);
    let channel = all(vec![a.member("a"), b.member("b")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(Error::from_status(&status).id(), one.id());
    // This also holds if each member makes the error itself, and for its metadata.
    let ids = Arc::new(Mutex::new(Vec::new()));
    let (a, b) = (busy_node(&ids).await, busy_node(&ids).await);
    let channel = all(vec![a.member("a"), b.member("b")]);
    let status = get_fleet(&channel).await.unwrap_err();
    let error = Error::from_status(&status);
    assert_eq!(error.reason(), "RESTARTING");
    assert!(ids.lock().unwrap().iter().any(|id| id == error.id()));
    let info = ErrorDetails::with_error_info("DB_DOWN", "shop", [("db".to_owned(), "7".to_owned())]);
    let mut refusal = Status::with_error_details(Code::Unavailable, "the database is down", info);
    refusal.metadata_mut().insert("x-shop", "closed".parse().unwrap());
    let (a, b) = (Puppet::refusing(refusal.clone()).await, Puppet::refusing(refusal).await);
    let channel = all(vec![a.member("a"), b.member("b")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(
        (status.message(), status.metadata().get("x-shop").unwrap().as_bytes()),
        ("the database is down", &b"closed"[..])
    );
    assert_eq!(status.get_details_error_info().unwrap().metadata["db"], "7");
}

#[tokio::test]
async fn a_handlers_error_reaches_the_caller_even_if_another_member_is_down() {
    let info = ErrorDetails::with_error_info("SOLD_OUT", "shop", [("book".to_owned(), "7".to_owned())]);
    let sold_out = Status::with_error_details(Code::NotFound, "no such book", info);
    let shop = Puppet::refusing(sold_out).await;
    let channel = all(vec![nobody("gone").await, shop.member("shop")]);
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::NotFound, "no such book"));
    let info = status.get_details_error_info().unwrap();
    assert_eq!((info.reason.as_str(), info.metadata["book"].as_str()), ("SOLD_OUT", "7"));
    assert_eq!(Error::from_status(&status).reason(), "ATTEMPTS_FAILED");
}

/// Checks the error of a call that must not be repeated, and whose outcome is unknown.
fn assert_open(status: &Status, code: Code) {
    let error = Error::from_status(status);
    assert_eq!((error.reason(), error.code()), (OUTCOME_UNKNOWN, code.into()), "{error}");
    assert!(error.retry_after().is_none() && status.get_details_retry_info().is_none());
    assert!(status.message().contains("not known whether this was done"), "{}", status.message());
    assert!(!error.is_malformed());
}

#[tokio::test]
async fn a_lost_call_that_must_not_be_repeated_has_an_unknown_outcome() {
    let head = || raw::Step::Head(200, http::HeaderMap::new());
    let half = || raw::Step::Data(framed(&fleet("x")).slice(..4));
    for steps in [
        vec![raw::Step::GoAway(2)],
        vec![raw::Step::Reset(2)],
        vec![head(), raw::Step::Reset(2)],
        vec![head(), half(), raw::Step::GoAway(2)],
        vec![raw::Step::Head(502, http::HeaderMap::new()), raw::Step::End],
    ] {
        let (asked, what) = (Arc::new(AtomicUsize::new(0)), format!("{steps:?}"));
        let count = asked.clone();
        let peer = raw::Raw::start(move |_| {
            count.fetch_add(1, SeqCst);
            steps.clone()
        })
        .await;
        let channel = builder([peer.member()]).build().unwrap();
        let status = within(operator(&channel).restart_ward(WardRequest::default())).await.unwrap_err();
        assert_open(&status, Code::Unavailable);
        assert_eq!(asked.load(SeqCst), 1, "{what}");
        // A call that may be repeated can be tried again.
        let status = get_fleet(&channel).await.unwrap_err();
        assert!(Error::from_status(&status).retry_after().is_some(), "{what}: {status:?}");
    }
    let mute = Puppet::mute().await;
    let channel = builder([mute.member("mute")]).default_deadline(Duration::from_secs(1)).build().unwrap();
    let status = within(operator(&channel).restart_ward(WardRequest::default())).await.unwrap_err();
    assert_open(&status, Code::DeadlineExceeded);
}

#[tokio::test]
async fn an_earlier_refusal_does_not_hide_that_the_outcome_is_unknown() {
    let asked = AtomicUsize::new(0);
    let mut refusal = Status::from(Error::new(Restarting)).into_http::<Body>().headers().clone();
    refusal.insert(wardkeep_proto::headers::REFUSED, "1".parse().unwrap());
    let peer = raw::Raw::start(move |_| match asked.fetch_add(1, SeqCst) {
        0 => vec![raw::Step::Only(refusal.clone())],
        _ => vec![raw::Step::Reset(2)],
    })
    .await;
    let channel = builder([peer.member()]).build().unwrap();
    let status = within(operator(&channel).restart_ward(WardRequest::default())).await.unwrap_err();
    assert_open(&status, Code::Unavailable);
}

#[tokio::test]
async fn a_deadline_is_kept_by_the_calls_own_timer() {
    // Nobody accepts these connections. A server that does would itself notice that the deadline has passed.
    let silent = ["a", "b"].map(|name| (name, std::net::TcpListener::bind("127.0.0.1:0").unwrap()));
    let members = silent
        .each_ref()
        .map(|(name, listener)| Member::new(*name, format!("http://{}", listener.local_addr().unwrap())));
    let channel = builder(members).default_deadline(Duration::from_millis(200)).build().unwrap();
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    let error = Error::from_status(&status);
    assert_eq!(error.reason(), "DEADLINE_EXCEEDED");
    assert!(error.what().contains("phase connect"), "{}", error.what());
    assert!(error.what().contains("within 200 ms") || error.what().contains("within 199 ms"));
}

#[tokio::test]
async fn a_call_never_outlives_the_request_it_serves() {
    let mute = Puppet::mute().await;
    let channel = all(vec![mute.member("mute")]);
    let now = tokio::time::Instant::now();
    let mut outer = RequestContext::from_headers("/outer/Call", &http::HeaderMap::new(), now);
    outer.deadline = now + Duration::from_millis(100);
    let mut request = tonic::Request::new(GetFleetRequest {});
    request.set_timeout(Duration::from_secs(15));
    let mut client = operator(&channel);
    let status = within(context::scope(outer.clone(), client.get_fleet(request))).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(Error::from_status(&status).as_proto().request_id, outer.request_id.to_string());
}

#[tokio::test]
async fn a_member_that_stalls_after_its_headers_does_not_hold_up_the_others() {
    let held = Mutex::new(Vec::new());
    let stalling = Puppet::start(move |_| {
        let (more, rest) = mpsc::channel(1);
        held.lock().unwrap().push(more);
        let half = framed(&fleet("stalling")).slice(..4);
        std::future::ready(frames(vec![Frame::data(half)], Some(rest)))
    })
    .await;
    let good = Puppet::good("good").await;
    let channel = all(vec![stalling.member("stalling"), good.member("good")]);
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!(reply.winner().unwrap().node, "good");

    let alone =
        builder([stalling.member("stalling")]).default_deadline(Duration::from_secs(1)).build().unwrap();
    let status = get_fleet(&alone).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(Error::from_status(&status).what().contains("phase body"));
}

#[tokio::test]
async fn a_truncated_reply_is_no_success() {
    let truncated = Puppet::start(|_| async {
        frames(vec![Frame::data(framed(&fleet("truncated")).slice(..7)), ok()], None)
    })
    .await;
    let empty = Puppet::start(|_| async { frames(vec![ok()], None) }).await;
    let good = Puppet::good("good").await;
    let channel = all(vec![truncated.member("t"), empty.member("e"), good.member("good")]);
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!(reply.winner().unwrap().node, "good");
}

#[tokio::test]
async fn details_that_are_not_base64_do_not_panic() {
    const BAD: &[(&str, &str)] = &[("grpc-status", "9"), ("grpc-status-details-bin", "*not base64*")];
    let in_trailers = Puppet::start(|_| async { frames(vec![trailers(BAD)], None) }).await;
    let in_headers = Puppet::start(|_| async {
        let mut reply = frames(vec![], None);
        BAD.iter().for_each(|(k, v)| _ = reply.headers_mut().insert(*k, v.parse().unwrap()));
        reply
    })
    .await;
    for puppet in [in_trailers, in_headers] {
        for channel in [all(vec![puppet.member("x")]), Replicated::from_static_members([puppet.member("x")])]
        {
            let status = get_fleet(&channel).await.unwrap_err();
            assert_eq!(status.code(), Code::FailedPrecondition);
        }
    }
}

#[tokio::test]
async fn methods_that_may_not_be_repeated_are_sent_once() {
    let act = |_| async { whole(&fleet("x")) };
    let (a, b) = (Puppet::start(act).await, Puppet::start(act).await);
    let asked = || a.asked() + b.asked();
    let members = vec![a.member("a"), b.member("b")];
    let known = all(members.clone());
    let reply = within(operator(&known).restart_ward(WardRequest::default())).await.unwrap();
    assert_eq!(reply.winner().unwrap().not_hedged, Some(wardkeep_client::NotHedged::NotSafe));
    assert_eq!(asked(), 1);
    let unknown = Replicated::builder().members(members).policy(ReplicationPolicy::All(2)).build().unwrap();
    get_fleet(&unknown).await.unwrap();
    assert_eq!(asked(), 2);
}

#[tokio::test]
async fn a_call_that_may_not_be_repeated_moves_on_from_an_unreachable_member() {
    let good = Puppet::good("good").await;
    for _ in 0..2 {
        let channel = builder(vec![nobody("gone").await, good.member("good")]).build().unwrap();
        let reply = within(operator(&channel).restart_ward(WardRequest::default())).await.unwrap();
        let winner = reply.winner().unwrap();
        assert_eq!((winner.node.as_str(), winner.attempts), ("good", 2));
        // From now on, the unreachable member is asked last.
        let reply = within(operator(&channel).restart_ward(WardRequest::default())).await.unwrap();
        assert_eq!(reply.winner().unwrap().attempts, 1);
    }
}

#[tokio::test]
async fn a_stream_wins_with_its_headers_and_is_then_passed_on() {
    let event = |n| Frame::data(framed(&Event { sequence: n, ..Default::default() }));
    let (slow, begun, dropped) = Puppet::hanging().await;
    let (feed, rest) = mpsc::channel(4);
    let rest = Arc::new(Mutex::new(Some(rest)));
    let fast = Puppet::start(move |_| {
        let (begun, rest) = (begun.clone(), rest.lock().unwrap().take());
        async move {
            begun.acquire().await.unwrap().forget();
            frames(vec![event(1)], rest)
        }
    })
    .await;
    let channel = all(vec![slow.member("slow"), fast.member("fast")]);
    let reply = within(operator(&channel).watch_events(WatchEventsRequest::default())).await.unwrap();
    assert_eq!(reply.winner().unwrap().node, "fast");
    within(dropped.acquire()).await.unwrap().forget();
    let mut events = reply.into_inner();
    assert_eq!(within(events.message()).await.unwrap().unwrap().sequence, 1);
    feed.send(event(2)).await.unwrap();
    assert_eq!(within(events.message()).await.unwrap().unwrap().sequence, 2);
    feed.send(trailers(&[("grpc-status", "8"), ("grpc-message", "enough")])).await.unwrap();
    let status = within(events.message()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, "enough"));
}

#[tokio::test]
async fn a_stream_that_was_passed_on_still_has_its_deadline() {
    let (_feed, rest) = mpsc::channel(1);
    let rest = Arc::new(Mutex::new(Some(rest)));
    let puppet = Puppet::start(move |_| {
        let first = Frame::data(framed(&Event::default()));
        std::future::ready(frames(vec![first], rest.lock().unwrap().take()))
    })
    .await;
    let channel = builder([puppet.member("x")]).default_deadline(Duration::from_secs(1)).build().unwrap();
    let mut events =
        within(operator(&channel).watch_events(WatchEventsRequest::default())).await.unwrap().into_inner();
    assert!(within(events.message()).await.unwrap().is_some());
    let status = within(events.message()).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(Error::from_status(&status).reason(), "DEADLINE_EXCEEDED");
}

#[tokio::test]
async fn methods_declared_idempotent_without_descriptors_are_raced_to_their_trailers() {
    let (mute, good) = (Puppet::mute().await, Puppet::good("good").await);
    let channel = Replicated::builder()
        .members([mute.member("mute"), good.member("good")])
        .idempotent("/wardkeep.v1.Operator/GetFleet")
        .policy_for("/wardkeep.v1.Operator/GetFleet", ReplicationPolicy::All(2))
        .build()
        .unwrap();
    for _ in 0..2 {
        let reply = get_fleet(&channel).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, "good");
    }
}

#[tokio::test]
async fn requests_and_replies_above_their_limits_fail_with_a_clear_error() {
    let good = Puppet::good("a name of more than twenty bytes").await;
    let small = builder([good.member("x")]).max_request_bytes(4).build().unwrap();
    let status = get_fleet(&small).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(Error::from_status(&status).reason(), "REQUEST_TOO_LARGE");
    let small = builder([good.member("x")]).max_reply_bytes(20).build().unwrap();
    let status = get_fleet(&small).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(Error::from_status(&status).what().contains("larger than 20 bytes"));
}

#[tokio::test]
async fn without_members_a_call_fails_at_once_and_says_why_there_are_none() {
    let error = builder([]).build().err().unwrap();
    assert_eq!((error.code(), error.reason()), (Code::InvalidArgument.into(), "NO_MEMBERS"));
    let channel = Replicated::from_static_members([]);
    let status = get_fleet(&channel).await.unwrap_err();
    let error = Error::from_status(&status);
    assert_eq!((error.code(), error.reason()), (Code::Unavailable.into(), "NO_MEMBERS"));
    assert!(error.retry_after().is_some());
    assert!(error.what().ends_with("no member is known: the channel has no members"), "{error}");
}
