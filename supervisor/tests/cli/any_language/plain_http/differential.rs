//! The same random requests, directly and through proxy and node. They differ only in what `docs/reference/http.md` lists.

use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use wardkeep_client::testing::Dice;

use super::*;
use http::{Request, Version};

const VERBS: [&str; 9] = ["GET", "GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "PROPFIND"];
const SEGMENTS: [&str; 10] =
    ["users", "17", "", "..", ".", "%2F", "%2e%2e", "a;b=c", "caf%C3%A9", "a+b,@:~*"];
const QUERIES: [&str; 6] = ["", "", "?", "?a=1&a=2", "?q=%26+%zz", "?next=/x?y=[1]"];
const HEADERS: [(&str, &[u8]); 13] = [
    ("cookie", b"a=1; b=\"2\""),
    ("accept", b"text/html"),
    ("accept", b"*/*;q=0.1"),
    ("accept-encoding", b"gzip, br"),
    ("authorization", b"Basic YTpi"),
    ("range", b"bytes=0-9,20-"),
    ("if-none-match", b"W/\"x\""),
    ("x_under_score", b"1"),
    ("x-empty", b""),
    ("x-latin", b"caf\xe9"),
    ("x-long", &[b'x'; 9_000]),
    ("grpc-timeout", b"1n"),
    ("content-type", b"application/octet-stream"),
];
const SIZES: [usize; 6] = [0, 1, 1_000, 32_768, 32_769, 400_000];

/// Headers of one connection, and those that the proxy adds.
const MAY_DIFFER: [&str; 8] = [
    "connection",
    "transfer-encoding",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "date",
    "wardkeep-error-id",
];

fn request(seed: u64, version: Version) -> Request<Body> {
    let mut dice = Dice::new(seed);
    let mut below = |limit: usize| dice.number() as usize % limit;
    let verb = VERBS[below(VERBS.len())];
    let path = Vec::from_iter((0..below(8)).map(|_| SEGMENTS[below(SEGMENTS.len())])).join("/");
    let (host, target) =
        (["Shop.test", "shop.test:8080", "[::1]:80"][below(3)], QUERIES[below(QUERIES.len())]);
    let request = Request::builder().version(version).method(verb).header("x-seed", seed);
    let mut request = match version {
        Version::HTTP_2 => request.uri(format!("http://{host}/{path}{target}")),
        _ => request.uri(format!("/{path}{target}")).header("host", host),
    };
    for (name, value) in HEADERS.into_iter().filter(|_| below(4) == 0) {
        request = request.header(name, value);
    }
    let size = if verb.starts_with('P') { SIZES[below(SIZES.len())] } else { 0 };
    let body = Bytes::from_iter((0..size).map(|at| (at % 251) as u8));
    if size == 0 {
        return request.body(Body::empty()).unwrap();
    }
    // Of each three seeds, one has HTTP/1.0, which has no chunks.
    if seed.is_multiple_of(3) || below(2) == 0 {
        return request.header("content-length", size).body(Body::new(Full::new(body))).unwrap();
    }
    let chunks =
        Vec::from_iter(body.chunks(7_000).map(|it| Ok::<_, Status>(Frame::data(body.slice_ref(it)))));
    request.body(Body::new(StreamBody::new(futures_util::stream::iter(chunks)))).unwrap()
}

#[derive(Debug, PartialEq)]
struct Seen {
    /// The verb, the target and the digest of the body.
    request: [String; 3],
    request_headers: Vec<(String, String)>,
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
}

/// The order of values counts only among those of one name.
fn comparable<T>(mut headers: Vec<(String, T)>) -> Vec<(String, T)> {
    headers.retain(|(name, _)| !MAY_DIFFER.contains(&name.as_str()));
    headers.sort_by(|one, other| one.0.cmp(&other.0));
    headers
}

async fn exchange(address: &str, request: Request<Body>) -> (Seen, Bytes) {
    let io = TokioIo::new(TcpStream::connect(address).await.unwrap());
    io.inner().set_nodelay(true).unwrap();
    let (reply, _connection) = if request.version() == Version::HTTP_2 {
        let (mut sender, connection) = http2::Builder::new(TokioExecutor::new())
            .max_header_list_size(1 << 20)
            .handshake(io)
            .await
            .unwrap();
        let connection = AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection));
        (sender.send_request(request).await, connection)
    } else {
        let (mut sender, connection) = http1::handshake(io).await.unwrap();
        let connection = AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection));
        (sender.send_request(request).await, connection)
    };
    let (mut head, body) = reply.unwrap().into_parts();
    let saw = head.headers.remove("saw").unwrap_or_else(|| panic!("{head:?}"));
    let (verb, target, headers, digest) = serde_json::from_slice(saw.as_bytes()).unwrap();
    let mut headers: Vec<(String, String)> = headers;
    // hyper's client adds this over HTTP/2.
    headers.retain(|(name, value)| name != "content-length" || value != "0");
    let seen = Seen {
        request: [verb, target, digest],
        request_headers: comparable(headers),
        status: head.status.as_u16(),
        headers: comparable(
            head.headers.iter().map(|(name, it)| (name.to_string(), it.as_bytes().into())).collect(),
        ),
    };
    (seen, body.collect().await.unwrap().to_bytes())
}

#[tokio::test]
async fn random_requests_and_replies_pass_unchanged() {
    // Beside other tests, the long run does not end in time.
    if wardkeep_kit::long() {
        wardkeep_kit::alone();
    }
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let variables = fs::read_to_string(format!("/proc/{}/environ", web.ok("GET /pid").await)).unwrap();
        let direct =
            format!("127.0.0.1:{}", variables.split('\0').find_map(|it| it.strip_prefix("PORT=")).unwrap());
        for seed in 0..wardkeep_kit::scaled(240, 6_000) {
            let version = [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2][seed as usize % 3];
            let (expected, body) = exchange(&direct, request(seed, Version::HTTP_11)).await;
            let (mut seen, seen_body) = exchange(&web.0, request(seed, version)).await;
            // A reply that has arrived whole may get a length.
            if expected.headers.iter().all(|(name, _)| name != "content-length") {
                seen.headers.retain(|(name, _)| name != "content-length");
            }
            // So may a request.
            if expected.request_headers.iter().all(|(name, _)| name != "content-length") {
                seen.request_headers.retain(|(name, _)| name != "content-length");
            }
            assert_eq!(seen, expected, "seed {seed}");
            assert!(seen_body == body, "seed {seed}: the bodies differ");
        }
    })
    .await;
}

#[tokio::test]
async fn odd_messages_that_pass_nginx_pass_in_both_versions_of_http() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("web", ""));
        let (_up, web) = folder.up_web("", 1).await;
        let offer =
            web.ask("GET /raw?426%20X%0AUpgrade:websocket%0AConnection:upgrade%0AContent-Length:2").await;
        assert!(offer.status == 426 && offer.head.contains("upgrade: websocket"), "{offer:?}");
        assert_eq!(web.ok("GET /raw?200%20X%0Acharset=utf-8%0AContent-Length:2").await, "ok");
        let chunks =
            "POST /headers HTTP/1.1\nHost: a\nConnection: close\nTransfer-Encoding: chunked\n\n2\nok\n0\n\n";
        assert!(Raw::open(&web.0, chunks).await.reply().await.body.contains("content-length: 2\n"));

        let io = TokioIo::new(TcpStream::connect(&web.0).await.unwrap());
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        let _connection = AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection));
        for (target, status, lengths) in [
            ("raw?204%20X%0AContent-Length:2", 204, 0),
            ("raw?200%20X%0AContent-Length:2%0AContent-Length:2", 200, 1),
            ("raw?426%20X%0AUpgrade:websocket%0AContent-Length:2", 426, 1),
        ] {
            let request = Request::get(format!("http://a/{target}")).header("cookie", "a".repeat(40_000));
            let reply = sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
            let seen = (reply.status().as_u16(), reply.headers().get_all("content-length").iter().count());
            assert_eq!(seen, (status, lengths), "{target}");
            assert!(reply.headers().contains_key("date"));
        }
        assert!(web.ok("POST /headers").await.contains("content-length: 0\n"));
    })
    .await;
}
