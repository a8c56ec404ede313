//! A connection after an upgrade, such as a WebSocket. Its bytes travel in the bodies of the call and its reply.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};

/// Most bytes of one read.
const READ_BYTES: usize = 16 << 10;

/// What a connection receives, as a body. It has no buffer, because most such connections are idle.
pub struct Received<R>(pub R);

impl<R: AsyncRead + Unpin> http_body::Body for Received<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.0).poll_read(cx, &mut read))?;
        let data = Bytes::copy_from_slice(read.filled());
        Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
    }
}

/// Sends a body until it ends or fails, and then closes this direction.
pub async fn send(
    mut content: impl http_body::Body<Data = Bytes, Error = tonic::Status> + Unpin,
    mut connection: impl AsyncWrite + Unpin,
) {
    while let Some(Ok(Ok(data))) = content.frame().await.map(|frame| frame.map(Frame::into_data)) {
        if connection.write_all(&data).await.is_err() || connection.flush().await.is_err() {
            return;
        }
    }
    // The peer may have gone already.
    let _ = connection.shutdown().await;
}
