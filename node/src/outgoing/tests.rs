use std::{future::pending, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{Request, Response};
use tokio::time::{Instant, advance, sleep};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    Error,
    context::RequestContext,
    headers,
    outgoing::{Observer as _, Reply},
    v1,
};

use super::{CopyCalls, Registry};

const GET: &str = "/shop.Stock/Get";
const LIMIT: Duration = Duration::from_secs(6);

fn copies() -> [Arc<CopyCalls>; 2] {
    let registry = Arc::<Registry>::default();
    [1, 2].map(|number| CopyCalls::new(&registry, 0, number))
}

fn request() -> Request<Body> {
    Request::builder().uri(GET).body(Body::empty()).unwrap()
}

/// A call that ends with this status after some time.
fn call(copy: &Arc<CopyCalls>, request: Request<Body>, takes: Duration, status: Status) -> Reply {
    copy.clone().observe(request, false, &|_| {
        let reply = status.clone().into_http();
        sleep(takes).map(|()| Ok(reply)).boxed()
    })
}

fn hanging(copy: &Arc<CopyCalls>, is_stream: bool) -> Reply {
    copy.clone().observe(request(), is_stream, &|_| pending().boxed())
}

fn error(text: &str) -> Error {
    Error::from_status(&Status::unknown(text))
}

fn incoming() -> RequestContext {
    RequestContext::from_headers("/shop.Cart/Get", &Default::default(), Instant::now())
}

#[tokio::test(start_paused = true)]
async fn only_the_copy_that_waits_is_excused_and_its_call_ends_after_twice_the_limit() {
    let [waits, other] = copies();
    call(&other, request(), Duration::ZERO, Status::ok("")).await.unwrap();
    let mut reply = hanging(&waits, false);
    advance(LIMIT / 4).await;
    assert!(!waits.excuse(LIMIT));
    advance(LIMIT).await;
    assert!(waits.excuse(LIMIT) && !other.excuse(LIMIT));
    assert!((&mut reply).now_or_never().is_none());
    advance(LIMIT).await;
    assert!(waits.excuse(LIMIT));
    assert_eq!(Error::from_status(&reply.await.unwrap_err()).reason(), "WAITED_TOO_LONG");
    advance(LIMIT).await;
    assert!(!waits.excuse(LIMIT), "what still does not end hangs by itself");
}

#[tokio::test(start_paused = true)]
async fn subscriptions_and_long_polls_are_no_excuse() {
    let [copy, _] = copies();
    call(&copy, request(), LIMIT * 5, Status::ok("")).await.unwrap();
    let _calls = [hanging(&copy, true), hanging(&copy, false)];
    advance(LIMIT * 5).await;
    assert!(!copy.excuse(LIMIT));
}

#[tokio::test(start_paused = true)]
async fn a_dependency_that_stays_slow_stays_an_excuse() {
    let [copy, _] = copies();
    for _ in 0..3 {
        let reply = call(&copy, request(), LIMIT, Status::ok(""));
        advance(LIMIT / 2).await;
        assert!(copy.excuse(LIMIT));
        reply.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_dependency_that_becomes_slower_bit_by_bit_is_an_excuse() {
    let [copy, _] = copies();
    call(&copy, request(), LIMIT * 3 / 10, Status::ok("")).await.unwrap();
    for tenths in [4, 5, 7] {
        let reply = call(&copy, request(), LIMIT * tenths / 10, Status::ok(""));
        advance(LIMIT * 3 / 8).await;
        assert!(!copy.excuse(LIMIT));
        reply.await.unwrap();
    }
    let _call = hanging(&copy, false);
    advance(LIMIT * 9 / 10).await;
    assert!(copy.excuse(LIMIT));
}

#[tokio::test(start_paused = true)]
async fn an_error_is_linked_by_a_quoted_id_or_a_request_id_and_else_only_by_time() {
    let ([copy, other], began, served) = (copies(), Instant::now(), incoming());
    let below = [(); 3].map(|()| error("the database is not there"));
    for (index, failure) in below.iter().enumerate() {
        let mut request = request();
        if index == 1 {
            request.headers_mut().insert(headers::REQUEST_ID, served.request_id.to_string().parse().unwrap());
        }
        call(&copy, request, Duration::ZERO, failure.clone().into()).await.unwrap();
    }
    let link = |error: &Error, request: &RequestContext| {
        copy.cause_of(error, request, began).map(|v1::FailedCall { error_id, likely, .. }| (error_id, likely))
    };
    let quotes = error(&format!("RpcError: please report {}", below[0].id()));
    assert_eq!(link(&quotes, &incoming()), Some((below[0].id().to_owned(), false)));
    assert_eq!(link(&error("no"), &served), Some((below[1].id().to_owned(), false)));
    assert_eq!(link(&error("no"), &incoming()), Some((below[2].id().to_owned(), true)));
    assert_eq!(link(&error("no"), &incoming()), None, "each failure explains one error");
    assert_eq!(other.cause_of(&quotes, &served, began), None);
}

#[tokio::test(start_paused = true)]
async fn an_answer_such_as_not_found_excuses_nothing() {
    let ([copy, _], began) = (copies(), Instant::now());
    call(&copy, request(), Duration::ZERO, Status::not_found("no such item")).await.unwrap();
    assert!(!copy.had_trouble(began));
    assert_eq!(copy.cause_of(&error("a bug"), &incoming(), began), None);
    call(&copy, request(), Duration::ZERO, Status::resource_exhausted("busy")).await.unwrap();
    assert!(copy.had_trouble(began));
}

#[tokio::test(start_paused = true)]
async fn calls_hang_only_while_no_later_one_is_answered() {
    let [copy, _] = copies();
    let hangs = |second| copy.report(Duration::from_secs(second)).methods[0].hangs;
    call(&copy, request(), Duration::from_millis(10), Status::ok("")).await.unwrap();
    assert!(!hangs(1));
    let _calls = [hanging(&copy, false), hanging(&copy, false)];
    advance(Duration::from_secs(3)).await;
    assert!(hangs(4));
    call(&copy, request(), Duration::from_millis(10), Status::ok("")).await.unwrap();
    assert!(!hangs(5));
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_candidate_in_the_shadow_are_marked_and_do_not_count_for_its_ward() {
    let [candidate, _] = copies();
    candidate.set_shadowed(true);
    let reply = candidate.clone().observe(request(), false, &|request| {
        assert_eq!(request.headers()[headers::SHADOW], "1");
        async { Ok(Response::new(Body::empty())) }.boxed()
    });
    reply.await.unwrap();
    assert_eq!(candidate.counts()["shop.Stock"], 1);
    assert_eq!(candidate.report(Duration::ZERO).methods, []);
}

#[tokio::test(start_paused = true)]
async fn a_reply_counts_as_a_failure_if_a_call_fails_that_may_have_asked_for_it() {
    let [copy, _] = copies();
    let moment = Duration::from_millis(1);
    for (side, has_failed) in [("new", true), ("old", false)] {
        let began = tokio::time::Instant::now();
        let mut status = Status::ok("");
        status.metadata_mut().insert("wardkeep-canary", format!("{side} d1").parse().unwrap());
        call(&copy, request(), moment * 2, status).await.unwrap();

        // Two other calls end first. The one that fails has begun too late to have asked.
        copy.call_ended(began, false);
        copy.call_ended(began + moment, true);
        copy.call_ended(began, has_failed);
    }
    let counted = copy.report(Duration::ZERO).trials.remove(0).calls.unwrap();
    assert_eq!(
        [counted.old, counted.new].map(|it| it.map(|it| (it.calls, it.failures))),
        [Some((1, 0)), Some((1, 1))]
    );
}
