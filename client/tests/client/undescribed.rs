//! Streams of methods that are declared idempotent, but are not in the descriptors.

use std::sync::Mutex;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use tokio::sync::mpsc;
use tonic::{Status, body::Body};
use tower::ServiceExt as _;
use wardkeep_client::{Member, Replicated, ReplicationPolicy, Winner};

use crate::common::*;

fn channel(members: impl IntoIterator<Item = Member>) -> Replicated {
    Replicated::builder()
        .start_in_order()
        .members(members)
        .assume_idempotent()
        .policy(ReplicationPolicy::All(2))
        .build()
        .unwrap()
}

async fn call(channel: &Replicated, body: Body) -> Response<Body> {
    let request = Request::post("/wardkeep.v1.Operator/Any").header("content-type", "application/grpc");
    within(channel.clone().oneshot(request.body(body).unwrap())).await.unwrap()
}

fn message(text: &str) -> Bytes {
    framed(&fleet(text))
}

async fn next(body: &mut Body) -> Bytes {
    within(body.frame()).await.unwrap().unwrap().into_data().unwrap()
}

#[tokio::test]
async fn a_quiet_stream_delivers_its_headers_and_its_first_message() {
    for first in [None, Some(message("snapshot"))] {
        let (later, rest) = mpsc::channel(1);
        let reply = Mutex::new(Some(frames(Vec::from_iter(first.clone().map(Frame::data)), Some(rest))));
        let server = Puppet::start(move |_| std::future::ready(reply.lock().unwrap().take().unwrap())).await;
        let mut body =
            call(&channel([server.member("a")]), Body::new(Full::new(message("watch")))).await.into_body();
        if let Some(first) = first {
            assert_eq!(next(&mut body).await, first);
        }
        later.send(Frame::data(message("change"))).await.unwrap();
        assert_eq!(next(&mut body).await, message("change"));
    }
}

#[tokio::test]
async fn a_conversation_goes_to_one_member_and_gets_each_answer_before_the_next_question() {
    let echo = async |request: Request<Body>| frames(Vec::new(), None).map(|_| request.into_body());
    let (a, b) = (Puppet::start(echo).await, Puppet::start(echo).await);
    let (questions, rest) = mpsc::channel(1);
    let body = frames(vec![Frame::data(message("one"))], Some(rest)).into_body();
    let reply = call(&channel([a.member("a"), b.member("b")]), body).await;
    assert_eq!(reply.extensions().get::<Winner>().unwrap().attempts, 1);
    let mut answers = reply.into_body();
    assert_eq!(next(&mut answers).await, message("one"));
    questions.send(Frame::data(message("two"))).await.unwrap();
    assert_eq!(next(&mut answers).await, message("two"));
}

#[tokio::test]
async fn a_request_that_pauses_still_moves_on_from_a_member_that_is_unavailable() {
    let draining = Puppet::refusing(Status::unavailable("draining")).await;
    let good = Puppet::good("good").await;
    let channel = channel([draining.member("draining"), good.member("good")]);
    let (_open, rest) = mpsc::channel(1);
    let reply = call(&channel, frames(vec![Frame::data(message("slow"))], Some(rest)).into_body()).await;
    assert_eq!((next(&mut reply.into_body()).await, draining.asked()), (message("good"), 1));
}
