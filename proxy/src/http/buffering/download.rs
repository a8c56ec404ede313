//! Takes a reply off a worker's hands if its caller reads slowly.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::OptionFuture, stream};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt as _;
use tokio::{runtime::Handle, sync::mpsc, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};
use wardkeep_proto::sync::Mutex;

use super::{Frames, Item, MAX_BODY_BYTES, spool::Spool, unreadable};

/// A caller that has asked for nothing in this time is slow.
const SLOW: Duration = Duration::from_millis(50);

enum Source {
    /// The caller reads from the server.
    Direct {
        body: Body,
        left: u64,
        /// Since the last look.
        has_asked: bool,
        waits_for_server: bool,
    },
    Relayed(Frames),
}

struct Download {
    source: Arc<Mutex<Source>>,
    _relay: AbortOnDropHandle<()>,
}

/// The same body. A caller that keeps up gets it as it comes.
pub(in crate::http) fn relieve(body: Body, length: u64) -> Body {
    let source =
        Arc::new(Mutex::new(Source::Direct { body, left: length, has_asked: true, waits_for_server: false }));
    let relay = AbortOnDropHandle::new(Handle::current().spawn(relay_if_slow(source.clone())));
    Body::new(Download { source, _relay: relay })
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        match &mut *self.source.lock() {
            Source::Relayed(frames) => Pin::new(frames).poll_frame(cx),
            Source::Direct { body, left, has_asked, waits_for_server } => {
                let polled = Pin::new(body).poll_frame(cx);
                if let Poll::Ready(Some(Ok(frame))) = &polled {
                    *left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64);
                }
                *has_asked = true;
                *waits_for_server = polled.is_pending();
                polled
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &*self.source.lock() {
            Source::Direct { body, .. } => body.is_end_stream(),
            Source::Relayed(frames) => frames.is_end_stream(),
        }
    }
}

async fn relay_if_slow(source: Arc<Mutex<Source>>) {
    loop {
        sleep(SLOW).await;
        let taken = take_if_slow(&mut source.lock());
        if let Some((body, frames)) = taken {
            return relay(body, frames).await;
        }
    }
}

fn take_if_slow(source: &mut Source) -> Option<(Body, mpsc::Sender<(Item, bool)>)> {
    let Source::Direct { body, left, has_asked, waits_for_server } = source else { return None };
    if std::mem::take(has_asked) || *waits_for_server || *left > MAX_BODY_BYTES {
        return None;
    }
    let body = std::mem::take(body);
    let (frames, mut received) = mpsc::channel(1);
    *source = Source::Relayed(Frames::new(stream::poll_fn(move |cx| received.poll_recv(cx)).boxed()));
    Some((body, frames))
}

/// Reads the body as fast as it comes. When no more can be kept, it reads as fast as the caller does: a server drops a reader that
/// takes nothing for long. This task ends with the receiver.
async fn relay(body: Body, frames: mpsc::Sender<(Item, bool)>) {
    let mut spool = Spool::default();
    let mut body = Some(body);
    // It follows what is in the spool.
    let mut held: Option<Item> = None;
    loop {
        tokio::select! {
            biased;
            Ok(room) = frames.reserve(), if !spool.is_empty() || held.is_some() => {
                let spooled = spool.pop().await.map(|read| read.map(Frame::data).map_err(unreadable));
                if let Some(item) = spooled.or_else(|| held.take()) {
                    room.send((item, spool.is_empty() && held.is_none() && body.is_none()));
                }
            }
            Some(item) = OptionFuture::from(body.as_mut().map(Body::frame)), if held.is_none() => {
                let is_data = item.as_ref().is_some_and(|it| it.as_ref().is_ok_and(Frame::is_data));
                // This frees the worker.
                body.take_if(|body| !is_data || body.is_end_stream());
                held = item;
            }
            else => return,
        }
        if let Some(data) = held.as_ref().and_then(|it| it.as_ref().ok()?.data_ref())
            && spool.push(data).await
        {
            held = None;
        }
    }
}
