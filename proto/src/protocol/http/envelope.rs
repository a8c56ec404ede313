//! An HTTP [`message`](super::message) on the wire between a proxy and a node, as the body of a gRPC call.
//!
//! The body is made of parts. The first has the head, and as much of the content as had arrived. The application's headers are
//! inside it, so they never mix with ours.
//!
//! The head of a reply's envelope says how the request has ended, and the body follows although that is a gRPC status. After
//! `100 Continue`, the trailers say it instead. Other trailers mean that the reply has broken off.

mod parts;

use std::{future::pending, sync::Arc};

use futures_util::{FutureExt as _, StreamExt as _, future::ready, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::{BodyStream, Full, StreamBody};
use tokio::sync::oneshot;
use tonic::{Status, body::Body};

use self::parts::{Content, Direction, Part, Reader, body_of, malformed};
pub use self::parts::{first_part, read_fields, write_fields};
use super::{
    OTHER_ROUTES,
    message::{HttpReply, HttpRequest, later, whole_content},
    write_failure,
};
use crate::headers::{COPY, GRPC_STATUS, HTTP_STATUS, SAFE, find_header};

/// Lets the body of a request follow, when the node has said `100 Continue`.
#[derive(Default)]
pub struct Withheld(Option<oneshot::Sender<()>>);

/// Whether the proxy has found the request in an envelope with these headers safe.
pub fn is_marked_safe(envelope: &HeaderMap) -> bool {
    find_header(envelope, &SAFE).is_some()
}

/// Makes a call the envelope of its `request`.
pub fn seal_request(call: &mut Request<Body>, request: &HttpRequest) -> Withheld {
    if request.is_safe {
        call.headers_mut().insert(SAFE, HeaderValue::from_static("1"));
    }
    let mut rest = std::mem::take(call.body_mut());
    let mut withheld = Withheld::default();
    if request.expects_continue() {
        let (release, released) = oneshot::channel();
        withheld = Withheld(Some(release));
        // If the program replies without the body, the end of that reply ends this, too.
        rest = later(async { if released.await.is_ok() { rest } else { pending().await } });
    }
    *call.body_mut() =
        body_of(first_part(request).into(), (!request.is_whole).then_some(rest), Direction::Request);
    withheld
}

/// Takes a request out of its envelope. The receiver completes when its caller is to be told `100 Continue`.
///
/// # Errors
/// Fails if the envelope breaks off or is not valid.
pub async fn open_request(call: &mut Request<Body>) -> Result<oneshot::Receiver<()>, Status> {
    let mut reader = Reader::new(std::mem::take(call.body_mut()));
    let first = reader.next().await?;
    let rest = Content::after(&first, reader)?;
    let is_whole = first.is_last && first.trailers.is_empty();
    let request = HttpRequest {
        method: Method::from_bytes(&first.method).map_err(|_| malformed("it has no verb"))?,
        target: PathAndQuery::from_maybe_shared(first.target)
            .map_err(|_| malformed("its path is not valid"))?,
        headers: read_fields(&first.headers)?,
        data: first.data,
        is_whole,
        is_safe: is_whole && is_marked_safe(call.headers()),
    };

    let (wants_body, is_body_wanted) = oneshot::channel();
    *call.body_mut() = Body::new(rest);
    if request.expects_continue() {
        let rest = std::mem::take(call.body_mut());
        *call.body_mut() = later(async {
            _ = wants_body.send(());
            rest
        });
    }
    call.extensions_mut().insert(Arc::new(request));
    Ok(is_body_wanted)
}

/// Puts a program's reply into its envelope. An error of ours stays as it is.
pub fn seal_reply(mut reply: Response<Body>) -> Response<Body> {
    let Some(head) = reply.extensions_mut().remove::<HttpReply>() else { return reply };
    write_head(reply.headers_mut(), head.status, head.copy);
    reply.headers_mut().entry(GRPC_STATUS).or_insert(HeaderValue::from_static("0"));

    let whole = whole_content(reply.body_mut());
    let first = Part {
        status: head.status.as_u16().into(),
        headers: write_fields(&head.headers),
        is_last: whole.is_some(),
        data: whole.unwrap_or_default(),
        ..Part::default()
    };
    reply.map(|rest| body_of(first.framed(), (!first.is_last).then_some(rest), Direction::Reply))
}

/// The envelope of a request whose body a `copy` wants. It says `100 Continue`, and then what the program has replied.
pub fn seal_after_continue(
    copy: u32,
    reply: impl Future<Output = Response<Body>> + Send + 'static,
) -> Response<Body> {
    let go_on = Part { status: StatusCode::CONTINUE.as_u16().into(), ..Part::default() };
    let frames = reply.map(|reply| {
        let (head, body) = seal_reply(reply).into_parts();
        BodyStream::new(body).chain(stream::once(ready(Ok(Frame::trailers(head.headers)))))
    });
    let frames = stream::once(ready(Ok(Frame::data(go_on.framed())))).chain(frames.flatten_stream());

    let mut envelope = Response::new(Body::new(StreamBody::new(frames)));
    write_head(envelope.headers_mut(), StatusCode::CONTINUE, Some(copy));
    envelope
}

fn write_head(envelope: &mut HeaderMap, status: StatusCode, copy: Option<u32>) {
    envelope.insert(HTTP_STATUS, status.as_u16().into());
    if let Some(copy) = copy {
        envelope.insert(COPY, copy.into());
    }
}

/// Takes a program's reply out of its envelope. An error of ours stays as it is.
///
/// # Errors
/// Fails if the envelope breaks off before the head of that reply, or is not valid.
pub async fn open_reply(envelope: Response<Body>, withheld: Withheld) -> Result<Response<Body>, Status> {
    if find_header(envelope.headers(), &HTTP_STATUS).is_none() {
        return Ok(envelope);
    }
    let (mut outer, body) = envelope.into_parts();
    let mut reader = Reader::new(body);
    let mut first = reader.next().await?;

    if first.status == 100 {
        if let Withheld(Some(release)) = withheld {
            _ = release.send(());
        }
        let next = reader.next().await;
        outer.headers.extend(reader.take_trailers());
        first = match next {
            Ok(first) => first,
            Err(_) if outer.headers.contains_key(GRPC_STATUS) => {
                return Ok(Response::from_parts(outer, Body::empty()));
            }
            Err(broken) => return Err(broken),
        };
    }

    let status = u16::try_from(first.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let head = HttpReply {
        status: status.ok_or_else(|| malformed("it has no status"))?,
        headers: read_fields(&first.headers)?,
        copy: find_header(&outer.headers, &COPY).and_then(|id| id.to_str().ok()?.parse().ok()),
        ..HttpReply::default()
    };
    // The trailers of a long reply come too late.
    if find_header(&outer.headers, &GRPC_STATUS).is_none() {
        write_failure(&mut outer.headers, &head, || OTHER_ROUTES.to_owned());
    }
    outer.extensions.insert(head);

    let body = if first.is_last && first.trailers.is_empty() {
        Body::new(Full::new(first.data))
    } else {
        Body::new(Content::after(&first, reader)?.preceded_by(first.data))
    };
    Ok(Response::from_parts(outer, body))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use http::header;
    use http_body_util::BodyExt as _;
    use tokio::time::timeout;

    use super::*;

    fn body(frames: impl IntoIterator<Item = Frame<Bytes>>) -> Body {
        Body::new(StreamBody::new(stream::iter(Vec::from_iter(frames.into_iter().map(Ok::<_, Status>)))))
    }

    fn reply(status: StatusCode, body: Body) -> Response<Body> {
        let mut reply = Response::new(body);
        reply.extensions_mut().insert(HttpReply { status, ..HttpReply::default() });
        reply
    }

    async fn content(envelope: &[u8], chunk: usize) -> Result<(Bytes, Option<HeaderMap>), Status> {
        let mut reply = Response::new(body(envelope.chunks(chunk).map(|it| Frame::data(it.to_vec().into()))));
        write_head(reply.headers_mut(), StatusCode::OK, None);
        let collected = open_reply(reply, Withheld::default()).await?.into_body().collect().await?;
        let trailers = collected.trailers().cloned();
        Ok((collected.to_bytes(), trailers))
    }

    #[tokio::test]
    async fn a_message_arrives_whole_however_it_is_cut_or_fails() {
        let trailers = HeaderMap::from_iter([(header::ETAG, HeaderValue::from_bytes(b"a:\xff").unwrap())]);
        let texts = ["one".to_owned(), String::new(), "two".repeat(1_400), "three".to_owned()];
        let frames = texts.clone().map(|text| Frame::data(text.into()));
        let rest = body(frames.into_iter().chain([Frame::trailers(trailers.clone())]));

        let envelope =
            seal_reply(reply(StatusCode::OK, rest)).into_body().collect().await.unwrap().to_bytes();
        for size in (1..60).chain(envelope.len() - 60..envelope.len()) {
            assert_eq!(
                content(&envelope, size).await.unwrap(),
                (texts.concat().into(), Some(trailers.clone()))
            );
            content(&envelope[..size], 7).await.unwrap_err();
        }
    }

    #[test]
    fn the_head_of_a_request_has_the_bytes_that_earlier_releases_send() {
        let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("a"))]);
        let request = HttpRequest::get(PathAndQuery::from_static("/b?c"), headers);
        assert_eq!(first_part(&request), b"\0\0\0\0\x16\x0a\x03GET\x12\x04/b?c\x22\x07host:a\n\x38\x01"[..]);
    }

    #[test]
    fn the_head_of_a_request_is_encoded_like_any_other_part() {
        let cookie = (header::COOKIE, HeaderValue::from_str(&"c".repeat(300)).unwrap());
        let without_path = http::Uri::from_static("http://a?b").into_parts().path_and_query.unwrap();
        for target in [PathAndQuery::from_static("/"), PathAndQuery::from_static("*"), without_path] {
            for headers in [HeaderMap::new(), HeaderMap::from_iter([cookie.clone(), cookie.clone()])] {
                for (data, is_whole) in [("", true), ("", false), ("body", true)] {
                    let request = HttpRequest {
                        data: data.into(),
                        is_whole,
                        ..HttpRequest::get(target.clone(), headers.clone())
                    };
                    let part = Part {
                        method: "GET".into(),
                        target: target.to_string().into(),
                        headers: write_fields(&headers),
                        data: data.into(),
                        is_last: is_whole,
                        ..Part::default()
                    };
                    assert_eq!(first_part(&request), part.framed());
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_is_read_only_after_the_program_has_asked_for_it() {
        let headers = HeaderMap::from_iter([(header::EXPECT, HeaderValue::from_static("100-continue"))]);
        let request =
            HttpRequest { is_whole: false, ..HttpRequest::get(PathAndQuery::from_static("/"), headers) };
        let mut call = Request::new(body([Frame::data("text".into())]));
        let withheld = seal_request(&mut call, &request);
        let mut is_body_wanted = open_request(&mut call).await.unwrap();
        assert!(is_body_wanted.try_recv().is_err());

        let mut upload = call.into_body();
        assert!(timeout(Duration::from_secs(5), upload.frame()).await.is_err());
        is_body_wanted.await.unwrap();

        let echo = async {
            reply(StatusCode::CREATED, Body::new(Full::new(upload.collect().await.unwrap().to_bytes())))
        };
        let opened = open_reply(seal_after_continue(7, echo), withheld).await.unwrap();
        let head = HttpReply::of(&opened).unwrap();
        assert_eq!((head.status, head.copy), (StatusCode::CREATED, Some(7)));
        assert_eq!(opened.into_body().collect().await.unwrap().to_bytes(), "text");
    }
}
