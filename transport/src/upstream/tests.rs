use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Full};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    time::{Instant, timeout},
};
use wardkeep_proto::{
    protocol::http::message::{HttpReply, HttpRequest},
    sync::Mutex,
    tls::Io,
};

use super::*;

const EMPTY_REPLY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// A server that accepts one connection, and its end of that.
fn server() -> (Arc<Upstream>, DuplexStream) {
    let (ours, theirs) = duplex(4 << 10);
    let only_connection = Mutex::new(Some(Box::new(ours) as Box<dyn Io>));
    let connect = move || -> BoxFuture<'static, _> {
        Box::pin(std::future::ready(only_connection.lock().take().ok_or_else(|| "refused".into())))
    };
    (Upstream::new(Arc::new(connect), Settings::default()), theirs)
}

fn get() -> HttpRequest {
    HttpRequest::get(PathAndQuery::from_static("/"), HeaderMap::new())
}

/// The head of an upload, and its body.
fn upload(length: usize) -> (HttpRequest, Body) {
    let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, HeaderValue::from(length))]);
    let head = HttpRequest { method: Method::POST, headers, is_whole: false, is_safe: false, ..get() };
    (head, Body::new(Full::from(vec![0; length])))
}

/// The server reads the head of the request, and writes this `reply`.
async fn exchange(
    (upstream, server): &mut (Arc<Upstream>, DuplexStream),
    (message, rest): (HttpRequest, Body),
    reply: &str,
) -> Response<Body> {
    let call = http::Request::new(()).into_parts().0;
    let mut request = Request::new(&message, &call, rest);
    let answer = async {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(server.read_u8().await.unwrap());
        }
        server.write_all(reply.as_bytes()).await.unwrap();
    };
    let sent = async { upstream.send(&mut request, &|| ()).await.unwrap() };
    tokio::join!(sent, answer).0
}

#[tokio::test(start_paused = true)]
async fn chunks_that_have_arrived_together_are_one_frame_and_none_waits_for_the_next() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut server = server();
    let begun = Instant::now();

    // All replies come over the same connection, the last one after an upload.
    for is_after_upload in [false, false, true] {
        if is_after_upload {
            exchange(&mut server, upload(10), EMPTY_REPLY).await;
            server.1.read_exact(&mut [0; 10]).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut body = exchange(&mut server, (get(), Body::empty()), head).await.into_body();
        for events in [1, 50, 1] {
            server.1.write_all("2\r\nab\r\n".repeat(events).as_bytes()).await.unwrap();
            let frame = body.frame().await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), "ab".repeat(events));
        }
        server.1.write_all(b"0\r\n\r\n").await.unwrap();
        assert!(body.frame().await.is_none());
    }
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_upload_can_move_on_if_its_server_has_died_since_the_last_request() {
    let mut server = server();
    exchange(&mut server, (get(), Body::empty()), EMPTY_REPLY).await;
    drop(server.1);

    let ((message, rest), call) = (upload(100_000), http::Request::new(()).into_parts().0);
    let mut request = Request::new(&message, &call, rest);
    assert!(matches!(server.0.send(&mut request, &|| ()).await, Err(Failure::Unsent(_))));
    assert!(request.can_be_sent());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_replied_early_gets_the_rest_of_the_upload() {
    let mut server = server();
    // An upload leaves its connection to the next one.
    exchange(&mut server, upload(10), EMPTY_REPLY).await;
    server.1.read_exact(&mut [0; 10]).await.unwrap();
    tokio::task::yield_now().await;

    exchange(&mut server, upload(50_000), EMPTY_REPLY).await;

    let mut rest = vec![1; 50_000];
    timeout(Duration::from_millis(10), server.1.read_exact(&mut rest)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_short_reply_has_arrived_also_if_it_has_trailers() {
    for (end, has_arrived) in [("0\r\n\r\n", true), ("0\r\nServer-Timing: a\r\n\r\n", true), ("", false)] {
        let reply = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n{end}");
        let reply = exchange(&mut server(), (get(), Body::empty()), &reply).await;
        assert_eq!(HttpReply::of(&reply).unwrap().has_arrived, has_arrived, "{end:?}");
    }
}
