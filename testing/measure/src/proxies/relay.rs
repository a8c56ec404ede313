//! The least that a proxy on the h2 crate can do: it passes each stream on to the next member, on one thread.

use bytes::Bytes;
use h2::{RecvStream, SendStream, client::SendRequest, server::SendResponse};
use http::{Request, Response};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    try_join,
};

use super::Result;

/// So large that flow control costs nothing.
const WINDOW: u32 = 16 << 20;

/// Serves one caller's connection at a time.
pub(super) async fn run(address: &str, members: &[String]) -> Result<()> {
    let (listener, mut tasks, mut senders) = (TcpListener::bind(address).await?, JoinSet::new(), Vec::new());
    for member in members {
        let socket = TcpStream::connect(member).await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        let builder = builder.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
        let (sender, connection) = builder.handshake(socket).await?;
        tasks.spawn(connection);
        senders.push(sender);
    }
    let mut senders = senders.iter().cycle();
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::server::Builder::new();
        let builder = builder.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
        let mut connection = builder.handshake(socket).await?;
        while let (Some(Ok((request, reply))), Some(sender)) = (connection.accept().await, senders.next()) {
            tasks.spawn(pass(request, reply, sender.clone()));
            while tasks.try_join_next().is_some() {}
        }
    }
}

type Passed = std::result::Result<(), h2::Error>;

async fn pass(
    request: Request<RecvStream>,
    mut reply: SendResponse<Bytes>,
    member: SendRequest<Bytes>,
) -> Passed {
    let (head, body) = request.into_parts();
    let (answer, upstream) = member.ready().await?.send_request(Request::from_parts(head, ()), false)?;
    let back = async {
        let (head, body) = answer.await?.into_parts();
        copy(body, reply.send_response(Response::from_parts(head, ()), false)?).await
    };
    try_join!(copy(body, upstream), back).map(drop)
}

async fn copy(mut from: RecvStream, mut to: SendStream<Bytes>) -> Passed {
    while let Some(data) = from.data().await.transpose()? {
        from.flow_control().release_capacity(data.len())?;
        // h2 takes many empty frames for an attack.
        if !data.is_empty() {
            to.send_data(data, false)?;
        }
    }
    match from.trailers().await? {
        Some(trailers) => to.send_trailers(trailers),
        None => to.send_data(Bytes::new(), true),
    }
}
