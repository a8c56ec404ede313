//! Checks the first bytes of a new connection. Without this, h2 would wait forever for a client that sends
//! nothing, and close a connection that does not speak HTTP/2 without an answer.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadBuf, copy, sink};
use wardkeep_proto::{
    hooked_io::{Hook, Hooked, Polled},
    tls::Io,
};

/// The first bytes of every HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of the preface and the header of the SETTINGS frame that must follow.
const GREETING_BYTES: usize = PREFACE.len() + 9;

/// How much of a foreign request is read and discarded. If the connection were closed with unread bytes, it
/// would be reset, and the client would not see the answer.
const MAX_DISCARDED_BYTES: u64 = 64 * 1024;

/// A connection whose first bytes have been read.
pub(crate) struct Greeted {
    io: Box<dyn Io>,
    greeting: BytesMut,
}

/// Reads the first bytes of a client. This has no time limit of its own.
///
/// # Errors
/// Fails if the connection ends too early.
pub(crate) async fn read(io: Box<dyn Io>) -> io::Result<Greeted> {
    let mut greeted = Greeted { io, greeting: BytesMut::with_capacity(GREETING_BYTES) };
    while greeted.is_http2() && greeted.greeting.len() < GREETING_BYTES {
        if greeted.io.read_buf(&mut greeted.greeting).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(greeted)
}

impl Greeted {
    /// The connection from its first byte on.
    pub(crate) fn rewind(self) -> Box<dyn Io> {
        Box::new(Hooked { io: self.io, hook: Unread(self.greeting.freeze()) })
    }

    /// Whether the client begins with a TLS handshake (RFC 8446, section 5.1).
    pub(crate) fn is_tls(&self) -> bool {
        self.greeting[0] == 22
    }

    /// Whether the bytes read so far are those of an HTTP/2 client.
    pub(crate) fn is_http2(&self) -> bool {
        let said = self.greeting.len().min(PREFACE.len());
        self.greeting[..said] == PREFACE[..said]
    }

    /// Answers in HTTP/1.1 that this server speaks only HTTP/2. Clients that started with TLS
    /// show this text, or report that the server does not use TLS.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub(crate) async fn explain(mut self, here: Option<SocketAddr>) -> io::Result<()> {
        let here = here.map_or_else(|| "HOST:PORT".to_owned(), |address| address.to_string());
        let text = format!(
            "This is a gRPC server. It speaks HTTP/2, and nothing else.\n\
             Call it with a gRPC client, or with this command:\n\
             \n    wardkeep call grpc.health.v1.Health/Check '{{}}' --address {here}\n\n\
             The metrics of a supervisor have a port of their own: 7480, unless --http-listen names another.\n"
        );
        let answer = format!(
            "HTTP/1.1 505 HTTP Version Not Supported\r\ncontent-type: text/plain; charset=utf-8\r\n\
             content-length: {}\r\nconnection: close\r\n\r\n{text}",
            text.len()
        );
        self.io.write_all(answer.as_bytes()).await?;
        self.io.shutdown().await?;
        copy(&mut self.io.take(MAX_DISCARDED_BYTES), &mut sink()).await.map(drop)
    }
}

/// Bytes that have been taken from a connection. They are read again before all others.
pub(crate) struct Unread(pub(crate) Bytes);

impl Hook for Unread {
    fn read(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        if self.0.is_empty() {
            return io.poll_read(cx, buf);
        }
        buf.put_slice(&self.0.split_to(self.0.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}
