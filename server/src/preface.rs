//! Checks the first bytes of a new connection. Without this, h2 would wait forever for a client that sends
//! nothing, and close a connection that does not speak HTTP/2 without an answer.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, copy, sink};

/// The first bytes of every HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of the preface and the header of the SETTINGS frame that must follow.
const GREETING_BYTES: usize = PREFACE.len() + 9;

/// How much of a foreign request is read and discarded. If the connection were closed with unread bytes, it
/// would be reset, and the client would not see the answer.
const MAX_DISCARDED_BYTES: u64 = 64 * 1024;

/// A connection whose first bytes have been read. Reading from it returns them again.
pub(crate) struct Greeted<I> {
    io: I,
    greeting: [u8; GREETING_BYTES],
    /// Number of bytes in `greeting` that have been read...
    read: usize,
    /// ...and number of these that have been returned to the reader.
    passed: usize,
}

/// Reads the first bytes of a client. This has no time limit of its own.
///
/// # Errors
/// Fails if the connection ends too early.
pub(crate) async fn read<I: AsyncRead + Unpin>(io: I) -> io::Result<Greeted<I>> {
    let mut greeted = Greeted { io, greeting: [0; GREETING_BYTES], read: 0, passed: 0 };
    while greeted.is_http2() && greeted.read < GREETING_BYTES {
        match greeted.io.read(&mut greeted.greeting[greeted.read..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => greeted.read += n,
        }
    }
    Ok(greeted)
}

impl<I> Greeted<I> {
    /// Whether the client begins with a TLS handshake (RFC 8446, section 5.1).
    pub(crate) fn is_tls(&self) -> bool {
        self.greeting[0] == 22
    }

    /// Whether the bytes read so far are those of an HTTP/2 client.
    pub(crate) fn is_http2(&self) -> bool {
        let said = self.read.min(PREFACE.len());
        self.greeting[..said] == PREFACE[..said]
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> Greeted<I> {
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

impl<I: AsyncRead + Unpin> AsyncRead for Greeted<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.passed == self.read {
            return Pin::new(&mut self.io).poll_read(cx, buf);
        }
        let end = self.read.min(self.passed + buf.remaining());
        buf.put_slice(&self.greeting[self.passed..end]);
        self.passed = end;
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Greeted<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
