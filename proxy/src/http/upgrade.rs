//! Connects a caller to its program after an upgrade, such as that to a WebSocket.

use std::{future::pending, io::Cursor, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::Response;
use http_body_util::BodyExt as _;
use tokio::{io::AsyncReadExt as _, sync::oneshot, time::sleep};
use tonic::{Status, body::Body};
use wardkeep_proto::{protocol::http::message::later, tls::Io};
use wardkeep_server::http1::Upgrade;
use wardkeep_transport::tunnel::{self, Received};

use crate::requests::Recording;

/// How long the program may go on sending when the caller has closed its side.
const HALF_CLOSED_FOR: Duration = Duration::from_secs(30);

/// An upgrade that the program has yet to agree to.
pub(super) struct Tunnel(oneshot::Sender<Body>);

impl Tunnel {
    /// Also returns the body of the call, which will be what the caller sends.
    pub(super) fn new() -> (Self, Body) {
        let (release, released) = oneshot::channel();
        let body = later(async {
            match released.await {
                Ok(body) => body,
                // The program has not agreed. The end of its reply ends this, too.
                Err(_) => pending().await,
            }
        });
        (Self(release), body)
    }

    /// Makes the caller's connection the tunnel, when this reply has been sent.
    pub(super) fn open_after(self, reply: &mut Response<Body>, recording: Recording) {
        let of_program = std::mem::take(reply.body_mut());
        let upgrade = Upgrade::new(|io, read| self.connect(io, read, of_program, recording).boxed());
        reply.extensions_mut().insert(upgrade);
    }

    /// `read` is what the caller has sent already.
    async fn connect(self, io: Box<dyn Io>, read: Bytes, of_program: Body, recording: Recording) {
        let (reading, writing) = tokio::io::split(io);
        let (is_open, closed) = oneshot::channel::<()>();
        let received = Received(Cursor::new(read).chain(reading)).map_frame(move |frame| {
            let _until_the_end = &is_open;
            frame
        });
        let received = Body::new(received.map_err(|error| Status::cancelled(error.to_string())));

        _ = self.0.send(recording.request_body(received));
        tokio::select! {
            () = tunnel::send(recording.reply_body(of_program), writing) => {}
            () = closed.then(|_| sleep(HALF_CLOSED_FOR)) => {}
        }
    }
}
