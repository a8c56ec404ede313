//! Keeps the end of a withdrawn reply from the layers, which would take it for a failure. They see their body dropped, as
//! they do under tonic when a caller cancels. The caller still gets the trailers.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tonic::{Status, body::Body};
use wardkeep_proto::{headers, sync::Mutex};

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// Carries the trailers past the layers.
#[derive(Default)]
pub(super) struct LoserEnd(Mutex<Option<HeaderMap>>);

impl LoserEnd {
    /// Wraps the ward's body.
    pub(super) fn inside(self: Arc<Self>, body: Body) -> Body {
        Body::new(Wrapped { body, end: self, side: Side::Inside })
    }

    /// Wraps the body that has passed the layers.
    pub(super) fn outside(self: Arc<Self>, body: Body) -> Body {
        Body::new(Wrapped { body, end: self, side: Side::Outside })
    }
}

enum Side {
    Inside,
    Outside,
}

struct Wrapped {
    body: Body,
    end: Arc<LoserEnd>,
    side: Side,
}

impl Wrapped {
    fn poll_inside(&mut self, cx: &mut Context<'_>) -> Polled {
        if self.end.0.lock().is_some() {
            return Poll::Pending;
        }
        let frame = ready!(http_body::Body::poll_frame(Pin::new(&mut self.body), cx));
        let trailers = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.trailers_ref());
        let Some(trailers) = trailers.filter(|it| it.contains_key(headers::FATE)) else {
            return Poll::Ready(frame);
        };
        *self.end.0.lock() = Some(trailers.clone());
        Poll::Pending
    }

    fn poll_outside(&mut self, cx: &mut Context<'_>) -> Polled {
        let polled = http_body::Body::poll_frame(Pin::new(&mut self.body), cx);
        if polled.is_ready() {
            return polled;
        }
        let Some(trailers) = self.end.0.lock().take() else { return Poll::Pending };
        self.body = Body::empty();
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

impl http_body::Body for Wrapped {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.side {
            Side::Inside => self.poll_inside(cx),
            Side::Outside => self.poll_outside(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && self.end.0.lock().is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
