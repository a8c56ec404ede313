//! Servers that are not wardkeep nodes: what a channel demands of them, and what happens to calls that share
//! a connection.

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use http::Uri;
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Code, Request, Status};
use wardkeep_client::{Member, Replicated, ReplicatedBuilder, ReplicationPolicy, ResponseExt as _};
use wardkeep_proto::{Error, v1::GetFleetRequest};

use crate::common::*;

const FRAME_HEAD: usize = 9;
const HEADERS: u8 = 1;
const PING: u8 = 6;

/// What a server has seen.
#[derive(Default)]
struct Seen {
    connections: AtomicUsize,
    /// Connections that are open now.
    open: AtomicUsize,
    began: AtomicUsize,
    pings: AtomicUsize,
}

#[derive(Clone, Copy)]
enum Manner {
    /// Answers after `after`. Allows `streams` concurrent calls on a connection.
    Answers { after: Duration, streams: u32 },
    /// Accepts connections, but never sends anything.
    Silent,
    /// Closes the connection at the first request. The GOAWAY says that it has processed streams up to
    /// `last`.
    SendsAway { last: u32 },
}

/// Servers by host name. They are connected through pipes in memory, so that time can be paused.
#[derive(Clone, Default)]
struct World(Arc<HashMap<&'static str, (Manner, Arc<Seen>)>>);

impl World {
    fn new(servers: &[(&'static str, Manner)]) -> Self {
        Self(Arc::new(servers.iter().map(|(name, manner)| (*name, (*manner, Arc::default()))).collect()))
    }

    fn seen(&self, name: &str) -> &Seen {
        &self.0[name].1
    }

    /// A builder for a channel to all servers.
    fn channel(&self) -> ReplicatedBuilder {
        let world = self.clone();
        let connector = tower::service_fn(move |uri: Uri| {
            let (manner, seen) = world.0[uri.host().unwrap()].clone();
            async move { Ok::<_, io::Error>(TokioIo::new(connect(manner, seen))) }
        });
        let mut names: Vec<_> = self.0.keys().collect();
        names.sort();
        let members = names.into_iter().map(|name| Member::new(*name, format!("http://{name}:1")));
        Replicated::builder().start_in_order().members(members).connector(connector)
    }
}

fn connect(manner: Manner, seen: Arc<Seen>) -> DuplexStream {
    let (ours, theirs) = duplex(1 << 20);
    seen.connections.fetch_add(1, SeqCst);
    seen.open.fetch_add(1, SeqCst);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        match manner {
            Manner::Answers { after, streams } => serve(theirs, after, streams, &seen).await,
            Manner::Silent => std::future::pending().await,
            Manner::SendsAway { last } => send_away(theirs, last, &seen).await,
        }
        seen.open.fetch_sub(1, SeqCst);
    });
    // The tasks end with the test's runtime.
    tasks.detach_all();
    ours
}

/// Reads the next complete frame.
async fn frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; FRAME_HEAD];
    from.read_exact(&mut frame).await?;
    let length = u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize;
    frame.resize(FRAME_HEAD + length, 0);
    from.read_exact(&mut frame[FRAME_HEAD..]).await?;
    Ok(frame)
}

async fn serve(client: DuplexStream, after: Duration, streams: u32, seen: &Arc<Seen>) {
    let (near, far) = duplex(1 << 20);
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = tokio::io::split(near);
    let counting = async {
        let mut preface = [0; 24];
        from_client.read_exact(&mut preface).await?;
        to_server.write_all(&preface).await?;
        loop {
            let frame = frame(&mut from_client).await?;
            let is_ping = frame[3] == PING && frame[4] == 0;
            seen.pings.fetch_add(usize::from(is_ping), SeqCst);
            to_server.write_all(&frame).await?;
        }
    };
    let answer = service_fn(|request: http::Request<hyper::body::Incoming>| {
        seen.began.fetch_add(1, SeqCst);
        let details =
            request.headers().get("x-details").map(|wanted| wanted.to_str().unwrap().parse().unwrap());
        async move {
            let Some(details) = details else {
                sleep(after).await;
                return Ok::<_, std::convert::Infallible>(whole(&fleet("answers")));
            };
            let mut reply = Status::not_found("no such fleet").into_http();
            reply.headers_mut().insert("x-details", "d".repeat(details).parse().unwrap());
            Ok(reply)
        }
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_concurrent_streams(streams).max_header_list_size(8_192);
    tokio::select! {
        ended = counting => { let _: io::Result<()> = ended; }
        _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        _ = builder.serve_connection(TokioIo::new(far), answer) => {}
    }
}

async fn send_away(mut client: DuplexStream, last: u32, seen: &Seen) {
    let mut preface = [0; 24];
    client.read_exact(&mut preface).await.unwrap();
    client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    while frame(&mut client).await.unwrap()[3] != HEADERS {}
    seen.began.fetch_add(1, SeqCst);
    // A GOAWAY frame with NO_ERROR.
    client.write_all(&[0, 0, 8, 7, 0, 0, 0, 0, 0]).await.unwrap();
    client.write_all(&(u64::from(last) << 32).to_be_bytes()).await.unwrap();
    while frame(&mut client).await.is_ok_and(|frame| frame[3] != 7) {}
}

fn answers(after: Duration, streams: u32) -> Manner {
    Manner::Answers { after, streams }
}

const MINUTE: Duration = Duration::from_secs(60);

fn lasting() -> Request<GetFleetRequest> {
    let mut request = Request::new(GetFleetRequest {});
    request.set_timeout(60 * MINUTE);
    request
}

#[tokio::test(start_paused = true)]
async fn a_call_of_twenty_minutes_is_sent_once_and_pinged_no_more_than_servers_allow() {
    let world = World::new(&[("a", answers(20 * MINUTE, 100))]);
    let channel = world.channel().assume_idempotent().build().unwrap();
    operator(&channel).get_fleet(lasting()).await.unwrap();
    let seen = world.seen("a");
    assert_eq!((seen.began.load(SeqCst), seen.connections.load(SeqCst)), (1, 1));
    assert!((1..=4).contains(&seen.pings.load(SeqCst)), "{} pings", seen.pings.load(SeqCst));
    // There are no pings without calls.
    let before = seen.pings.load(SeqCst);
    sleep(60 * MINUTE).await;
    assert_eq!(seen.pings.load(SeqCst), before);
}

/// Makes so many calls at once. Returns how many seconds they take.
async fn call_at_once(channel: &Replicated, calls: usize) -> u64 {
    let begun = Instant::now();
    let calls = (0..calls).map(|_| {
        let mut client = operator(channel);
        async move { client.get_fleet(lasting()).await.unwrap() }
    });
    join_all(calls).await;
    begun.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn calls_beyond_the_stream_limit_get_further_connections() {
    let world = World::new(&[("a", answers(Duration::from_secs(10), 10))]);
    let channel = world.channel().assume_idempotent().policy(ReplicationPolicy::Single).build().unwrap();
    assert_eq!(call_at_once(&channel, 100).await, 10);
    let seen = world.seen("a");
    assert_eq!((seen.began.load(SeqCst), seen.connections.load(SeqCst)), (100, 10));
    assert_eq!(channel.stats().waited_for_stream, 0);
    sleep(2 * MINUTE).await;
    assert_eq!(seen.open.load(SeqCst), 1, "what is not needed any more is closed");
    operator(&channel).get_fleet(lasting()).await.unwrap();
    assert_eq!(seen.connections.load(SeqCst), 10);
}

#[tokio::test(start_paused = true)]
async fn calls_beyond_all_connections_wait_and_say_so() {
    let world = World::new(&[("a", answers(Duration::from_secs(10), 2))]);
    let channel = world.channel().build().unwrap();
    let hurried = async {
        sleep(Duration::from_secs(2)).await;
        let mut request = lasting();
        request.set_timeout(Duration::from_millis(500));
        Error::from_status(&operator(&channel).get_fleet(request).await.unwrap_err())
    };
    let (took, late) = tokio::join!(call_at_once(&channel, 150), hurried);
    assert_eq!((took, world.seen("a").connections.load(SeqCst)), (20, 64));
    assert_eq!(channel.stats().waited_for_stream, 150 - 2 * 64);
    assert!(late.reason() == "DEADLINE_EXCEEDED" && late.what().contains("free stream"), "{late:?}");
    assert!(!channel.stats().members["a"].on_probation);
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_sent_once_leave_a_silent_member_after_the_connect_timeout() {
    let world = World::new(&[("a", Manner::Silent), ("b", answers(Duration::ZERO, 100))]);
    let channel = world.channel().build().unwrap();
    let begun = Instant::now();
    let calls = (0..20).map(|_| {
        let mut client = operator(&channel);
        async move { client.get_fleet(lasting()).await }
    });
    for reply in join_all(calls).await {
        assert_eq!(reply.unwrap().winner().unwrap().node, "b");
    }
    assert_eq!(begun.elapsed().as_secs(), 2);
    assert_eq!(world.seen("b").began.load(SeqCst), 20);
}

#[tokio::test(start_paused = true)]
async fn any_call_that_its_server_did_not_process_goes_to_another_one() {
    let world = World::new(&[("a", Manner::SendsAway { last: 0 }), ("b", answers(Duration::ZERO, 100))]);
    let channel = world.channel().build().unwrap();
    for _ in 0..4 {
        let reply = operator(&channel).get_fleet(lasting()).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, "b");
    }
    assert_eq!(world.seen("b").began.load(SeqCst), 4);
    assert!(world.seen("a").began.load(SeqCst) > 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_its_server_may_have_processed_is_not_sent_again() {
    let world = World::new(&[("a", Manner::SendsAway { last: 1 }), ("b", answers(Duration::ZERO, 100))]);
    let channel = world.channel().build().unwrap();
    let mut failed = 0;
    for _ in 0..4 {
        failed += usize::from(operator(&channel).get_fleet(lasting()).await.is_err());
    }
    let (a, b) = (world.seen("a").began.load(SeqCst), world.seen("b").began.load(SeqCst));
    assert!(a > 0 && a == failed && a + b == 4, "{a} and {b}, {failed} failed");
}

#[tokio::test(start_paused = true)]
async fn headers_that_are_too_large_are_named_and_not_sent() {
    let world = World::new(&[("a", answers(MINUTE, 100)), ("b", answers(MINUTE, 100))]);
    let channel = world.channel().assume_idempotent().policy(ReplicationPolicy::All(2)).build().unwrap();
    let (mut innocent, mut client) = (operator(&channel), operator(&channel));
    let large = async {
        let mut request = lasting();
        request.metadata_mut().insert("x-large", "v".repeat(10_000).parse().unwrap());
        client.get_fleet(request).await
    };
    let (innocent, large) = tokio::join!(innocent.get_fleet(lasting()), large);
    innocent.unwrap();
    let error = Error::from_status(&large.unwrap_err());
    assert_eq!((error.code(), error.retry_after()), (Code::ResourceExhausted.into(), None));
    assert!(error.what().contains("the largest is x-large with 10000"), "{}", error.what());
    for name in ["a", "b"] {
        let seen = world.seen(name);
        assert_eq!((seen.began.load(SeqCst), seen.connections.load(SeqCst)), (1, 1), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_with_large_details_does_not_affect_other_calls() {
    let world = World::new(&[("a", answers(MINUTE, 100))]);
    let channel = world.channel().assume_idempotent().build().unwrap();
    let (mut innocent, mut client) = (operator(&channel), operator(&channel));
    let large = async {
        let mut request = lasting();
        request.metadata_mut().insert("x-details", "100000".parse().unwrap());
        client.get_fleet(request).await
    };
    let (innocent, large) = tokio::join!(innocent.get_fleet(lasting()), large);
    innocent.unwrap();
    assert_eq!(large.unwrap_err().code(), Code::NotFound);
    let seen = world.seen("a");
    assert_eq!((seen.began.load(SeqCst), seen.connections.load(SeqCst)), (2, 1));
}
