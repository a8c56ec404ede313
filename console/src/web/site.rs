//! Answers the requests of browsers.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Frame;
use maud::html;
use serde::Deserialize;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use wardkeep_server::web_port::{plain, reply};

use super::{
    login::{is_same, redirect, secret},
    overview,
    page::{Page, event, link},
    records, requests, subject,
};
use crate::{
    action::Action,
    memo::{Memo, Shared},
    operator::{
        exit::{Exit, Failure},
        session::Session,
    },
    source::Source,
    summary::{reason, service_name},
};

/// Most pages that are kept up to date. That leaves connections for metrics.
const MAX_STREAMS: usize = 128;

const MAX_FORM_BYTES: usize = 16 * 1024;
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

const HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The fields of queries and forms.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    name: String,
    action: Option<Action>,
    reason: String,
    token: String,
}

pub(super) struct Site {
    source: Source,
    /// Set if the site can make changes.
    session: Option<Session>,
    /// In each form. Other sites cannot read it.
    token: String,
    /// By path and name.
    pages: Memo<(String, String), Page, 400>,
    streams: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Site {
    pub(super) fn new(source: Source, session: Option<Session>, stop: CancellationToken) -> Arc<Self> {
        let streams = Arc::new(Semaphore::new(MAX_STREAMS));
        Arc::new(Self { source, session, token: secret(), pages: Memo::default(), streams, stop })
    }

    pub(super) async fn answer(self: Arc<Self>, path: String, request: Request<Body>) -> Response<Body> {
        let query = request.uri().query().unwrap_or_default();
        let fields: Fields = serde_urlencoded::from_str(query).unwrap_or_default();
        // That page has several fields of its own.
        let name = if path == "requests" { query.to_owned() } else { fields.name };
        let name = name.trim().trim_end_matches('…');
        let headers = request.headers();
        let says = |name, value| headers.get(name).is_some_and(|it| it == value);
        let wants_events = says("accept", "text/event-stream");
        let is_embedded = says("sec-fetch-site", "cross-site") && !says("sec-fetch-dest", "document");
        let mut response = match (path.as_str(), fields.action) {
            ("act", _) if request.method() == Method::POST => self.act(request).boxed().await,
            _ if ![Method::GET, Method::HEAD].contains(request.method()) => {
                let mut refused = plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed\n");
                refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
                refused
            }
            _ if is_embedded => plain(StatusCode::FORBIDDEN, "other sites can only link to this one\n"),
            ("style.css", _) => reply(StatusCode::OK, "text/css", include_str!("style.css")),
            ("live.js", _) => reply(StatusCode::OK, "text/javascript", include_str!("live.js")),
            ("act", Some(action)) => self.question(action, name).response(),
            ("find", _) => match records::find(&self.source, name).await {
                Some(found) => redirect(&found),
                None => self.whole(&path, name).await,
            },
            _ if wants_events => self.follow(path, name.to_owned()),
            _ => self.whole(&path, name).await,
        };
        response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
        response
    }

    async fn whole(&self, path: &str, name: &str) -> Response<Body> {
        match self.page(path, name).await.0 {
            Ok(page) => page.response(),
            Err(why) => {
                Page::failed(StatusCode::SERVICE_UNAVAILABLE, "The supervisor does not answer", &reason(&why))
                    .live()
                    .response()
            }
        }
    }

    async fn page(&self, path: &str, name: &str) -> (Shared<Page>, Instant) {
        let source = &self.source;
        let name = if matches!(path, "" | "errors" | "graph" | "jobs") { "" } else { name };
        let render = async {
            let page = match path {
                "" => overview::page(source).await,
                "show" => match service_name(name) {
                    Some(name) => super::service::page(source, name).await,
                    None => subject::page(source, name).await,
                },
                "graph" => super::graph::page(source).await,
                "errors" => records::errors(source).await,
                "error" => records::error(source, name).await,
                "jobs" => records::jobs(source).await,
                "requests" => requests::list(source, name).await,
                "request" => requests::one(source, name).await,
                "calls" => records::calls(source, name).await,
                "find" => records::matches(source, name).await,
                _ => Err(Failure::not_found("There is no such page.")),
            };
            let Err(why) = page else { return page };
            let (status, title) = match why.exit {
                // A node may be about to connect.
                Exit::NotFound | Exit::Usage => (StatusCode::NOT_FOUND, "Not found"),
                _ if source.fleet().await.is_ok() => {
                    (StatusCode::INTERNAL_SERVER_ERROR, "This cannot be shown")
                }
                _ => return Err(why),
            };
            Ok(Page::failed(status, title, &reason(&why)).live())
        };
        self.pages.until((path.to_owned(), name.to_owned()), render.boxed()).await
    }

    /// Sends the changes of a page. A slow reader gets fewer of them, so nothing piles up.
    fn follow(self: Arc<Self>, path: String, name: String) -> Response<Body> {
        let Ok(seat) = self.streams.clone().try_acquire_owned() else {
            let full = event("lost", &format!("More than {MAX_STREAMS} pages are open."));
            return reply(StatusCode::OK, "text/event-stream", full);
        };
        let stop = self.stop.clone().cancelled_owned();
        let changes = stream::unfold(
            (None, Instant::now(), seat),
            move |(shown, due, seat): (Option<Arc<Page>>, _, _)| {
                let (site, path, name) = (self.clone(), path.clone(), name.clone());
                async move {
                    sleep_until(due).await;
                    let (page, due) = site.page(&path, &name).await;
                    let events = page.as_ref().map_or_else(
                        |why| vec![event("lost", &reason(why))],
                        |page| page.changes(shown.as_deref()),
                    );
                    Some((stream::iter(events), (page.ok().or(shown), due, seat)))
                }
            },
        );
        let frames = changes
            .boxed()
            .flatten()
            .take_until(stop)
            .map(|event: Bytes| Ok::<_, Infallible>(Frame::data(event)));
        let mut response = Response::new(Body::new(StreamBody::new(frames)));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        response
    }

    fn question(&self, action: Action, name: &str) -> Page {
        let (title, [verb, noun, effect]) = (action.title(name), action.words());
        Page::new(
            &title,
            [html! {
                h1 { (title) "?" }
                p { (effect) }
                @if self.session.is_some() {
                    form.question method="post" action="act" {
                        input type="hidden" name="token" value=(self.token);
                        input type="hidden" name="action" value={ (verb.to_lowercase()) "-" (noun) };
                        input type="hidden" name="name" value=(name);
                        @if action != Action::RetryJob {
                            label { "Reason, for the history (optional)" input name="reason" maxlength="500"; }
                        }
                        p.buttons { button.danger { (title) } a.button href=(back(action, name)) { "Cancel" } }
                    }
                } @else {
                    p { "This address is read-only. To make changes, run " code { "wardkeep web" } " and open its link." }
                    a.button href=(back(action, name)) { "Back" }
                }
            }],
        )
    }

    async fn act(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let [origin, host] =
            [header::ORIGIN, header::HOST].map(|name| head.headers.get(name).map(HeaderValue::as_bytes));
        let is_ours = host.is_some() && origin.and_then(|origin| origin.strip_prefix(b"http://")) == host;
        let refused = || {
            let why = "Only the web UI of `wardkeep web` can make changes.";
            Page::failed(StatusCode::FORBIDDEN, "Nothing was changed", why).response()
        };
        let Some(session) = self.session.as_ref().filter(|_| is_ours) else { return refused() };
        let Some(Fields { action: Some(action), name, reason: why, .. }) =
            form(body).await.filter(|it| is_same(&self.token, &it.token))
        else {
            return refused();
        };
        match action.run(session, &name, &why).await {
            Ok(()) => redirect(&back(action, &name)),
            // It is under way, and that page shows how far it is.
            Err(why) if why.code == "NOT_SEEN" => redirect(&back(action, &name)),
            Err(why) => {
                let is_unanswered = matches!(why.exit, Exit::Timeout | Exit::Unreachable);
                let how = if is_unanswered { "no answer" } else { "did not work" };
                let title = format!("{}: {how}", action.title(&name));
                Page::failed(StatusCode::CONFLICT, &title, &reason(&why)).response()
            }
        }
    }
}

fn form(body: Body) -> impl Future<Output = Option<Fields>> + Send {
    let read = timeout(FORM_TIMEOUT, Limited::new(body, MAX_FORM_BYTES).collect());
    read.map(|read| serde_urlencoded::from_bytes(&read.ok()?.ok()?.to_bytes()).ok()).boxed()
}

/// The page that shows the effect of an action.
fn back(action: Action, name: &str) -> String {
    match action {
        Action::RetryJob => "jobs".to_owned(),
        Action::StartGroup => "./".to_owned(),
        _ => link("show", name),
    }
}
