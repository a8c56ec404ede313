//! The process of the guard. It parses each request and builds a new one, so the engine gets only what was checked.

use std::{io, os::fd::AsFd as _, sync::Arc};

use bollard::{
    Docker,
    models::{ContainerCreateBody, ExecConfig, NetworkConnectRequest},
};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::{body::Incoming, client, server, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::{
    net::{UnixListener, UnixStream},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::rules::{Action, Scope, action, without_version};
use crate::{connect, container::Known, engine::describe, list_containers};

/// The settings of a container are mostly its variables, of which the kernel takes 2 MiB.
const MAX_BODY_BYTES: usize = 4 << 20;

/// Each container needs one for its output.
const MAX_CONNECTIONS: usize = 4_096;

struct Guard {
    docker: Docker,
    socket: String,
    scope: Scope,
}

/// The engine's way to say no.
struct Refusal(StatusCode, String);

impl Refusal {
    fn forbidden() -> Self {
        Self(
            StatusCode::FORBIDDEN,
            "wardkeep may change only the labelled services of its project".to_owned(),
        )
    }
}

impl From<bollard::errors::Error> for Refusal {
    fn from(error: bollard::errors::Error) -> Self {
        let status = if crate::is_absent(&error) { StatusCode::NOT_FOUND } else { StatusCode::BAD_GATEWAY };
        Self(status, describe(&error))
    }
}

fn failed(error: impl ToString) -> Refusal {
    Refusal(StatusCode::BAD_GATEWAY, error.to_string())
}

/// Serves the listener that is this process's input.
///
/// # Errors
/// Says in one line why it cannot.
pub async fn serve() -> Result<!, String> {
    let listener =
        listener().map_err(|error| format!("only `wardkeep up --docker` can start this: {error}"))?;
    let host = connect::host();
    let docker = connect::engine_at(&host).await?;
    let (own_id, project) = connect::own_container(&docker).await?;
    let socket = host.trim_start_matches("unix://").to_owned();
    let guard = Arc::new(Guard { docker, socket, scope: Scope { project, own_id } });

    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => _ = connections.spawn(guard.clone().serve_connection(stream)),
                Err(_) => tokio::time::sleep(crate::RETRY_PAUSE).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

fn listener() -> io::Result<UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.local_addr()?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

impl Guard {
    async fn serve_connection(self: Arc<Self>, stream: UnixStream) {
        let answer = service_fn(async |request| {
            let passed = async { self.pass_on(self.checked(request).await?).await }.await;
            passed.map(|reply| reply.map(Either::Left)).or_else(|Refusal(status, message)| {
                let body = Full::from(json!({ "message": message }).to_string());
                Response::builder().status(status).body(Either::Right(body))
            })
        });
        // An error means that `up` has closed the connection.
        _ = server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await;
    }

    /// The request to send in its place. It names containers by their IDs, because names can change meanwhile.
    async fn checked(&self, request: Request<Incoming>) -> Result<Request<Full<Bytes>>, Refusal> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(failed)?.to_bytes();
        let (version, path) = without_version(head.uri.path());
        let mut query = head.uri.query().unwrap_or_default().to_owned();

        let (path, json) = match action(&head.method, path, &query).ok_or_else(Refusal::forbidden)? {
            Action::Harmless => (path.to_owned(), None),
            Action::List => {
                query = self.scope.list_query(&query).ok_or_else(Refusal::forbidden)?;
                (path.to_owned(), None)
            }
            Action::Read(id, what) => (path_of(&self.readable(id).await?, what), None),
            Action::Change(id, what) => (path_of(&self.changeable(id).await?, what), None),
            Action::Exec(id) => {
                let ExecConfig { cmd, .. } = serde_json::from_slice(&body).map_err(failed)?;
                (path_of(&self.changeable(id).await?, "exec"), Some(json!({ "Cmd": cmd })))
            }
            Action::StartExec => (path.to_owned(), Some(json!({ "Detach": true }))),
            Action::Create => {
                let new: ContainerCreateBody = serde_json::from_slice(&body).map_err(failed)?;
                self.find(|model| self.scope.may_create(&new, model)).await?;
                (path.to_owned(), Some(json!(new)))
            }
            Action::Connect(network) => {
                let mut wanted: NetworkConnectRequest = serde_json::from_slice(&body).map_err(failed)?;
                wanted.container = self.changeable(&wanted.container).await?.id().to_owned();
                let has_network = |it: &Known| it.networks().any(|(name, _)| name == network);
                self.find(|it| self.scope.may_change(it) && has_network(it)).await?;
                (path.to_owned(), Some(json!(wanted)))
            }
        };

        Request::builder()
            .method(&head.method)
            .uri(format!("{version}{path}?{query}"))
            .header(header::HOST, "engine")
            .header(header::CONTENT_TYPE, "application/json")
            .body(json.map_or_default(|json| Full::from(json.to_string())))
            .map_err(failed)
    }

    async fn readable(&self, id: &str) -> Result<Known, Refusal> {
        let container = Known::new(self.docker.inspect_container(id, None).await?);
        if self.scope.may_read(&container) {
            Ok(container)
        } else {
            Err(Refusal(StatusCode::NOT_FOUND, format!("the project has no container {id}")))
        }
    }

    async fn changeable(&self, id: &str) -> Result<Known, Refusal> {
        let container = self.readable(id).await?;
        if self.scope.may_change(&container) { Ok(container) } else { Err(Refusal::forbidden()) }
    }

    /// Fails unless the project has such a container.
    async fn find(&self, is_wanted: impl Fn(&Known) -> bool) -> Result<(), Refusal> {
        for listed in list_containers(&self.docker, &self.scope.project).await? {
            if self.readable(&listed.id.unwrap_or_default()).await.is_ok_and(|it| is_wanted(&it)) {
                return Ok(());
            }
        }
        Err(Refusal::forbidden())
    }

    async fn pass_on(&self, request: Request<Full<Bytes>>) -> Result<Response<ReplyBody>, Refusal> {
        let stream = UnixStream::connect(&self.socket).await.map_err(failed)?;
        let (mut sender, connection) =
            client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
        let task = AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(connection));
        let reply = sender.send_request(request).await.map_err(failed)?;

        // The body owns the connection, so a stream of events ends with its reader.
        Ok(reply.map(|body| {
            let body = body.map_err(move |error| {
                task.abort();
                error
            });
            body.boxed()
        }))
    }
}

type ReplyBody = http_body_util::combinators::BoxBody<Bytes, hyper::Error>;

fn path_of(container: &Known, what: &str) -> String {
    format!("/containers/{}/{what}", container.id()).trim_end_matches('/').to_owned()
}
