//! Asks a supervisor for what consoles show.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use prost_types::Timestamp;
use tonic::{Response, Status, Streaming, body::Body};
use tower::{service_fn, util::BoxCloneSyncService};
use wardkeep_proto::v1::{
    self, jobs_client::JobsClient, operator_client::OperatorClient, requests_client::RequestsClient,
};
use wardkeep_report::names::{self, sort};
use wardkeep_server::boxed_service::BoxedService;

use crate::{
    memo::{Memo, Shared},
    operator::{
        exit::{Exit, Failure},
        explanation, resolve,
        session::{MAX_REPLY_BYTES, Session},
    },
};

/// A supervisor that takes longer to answer counts as lost.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Most events of a story, lines of output, and jobs.
pub(super) const MOST: u32 = 100;

/// Most pages of output that are read for one request. Each has up to 500 lines.
const MAX_PAGES: usize = 8;

/// A connection to a supervisor, or its services within this process.
type Link = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

fn link_to(services: BoxedService) -> Link {
    Link::new(service_fn(move |request| services.serve(request).map(Ok)))
}

pub enum Supervisor {
    Here(BoxedService),
    At(Session),
}

pub struct Source {
    supervisor: Supervisor,
    known: Known,
}

#[derive(Default)]
struct Known {
    /// A new connection also renews the user's certificate.
    link: Memo<(), Link, 60_000>,
    fleet: Memo<(), v1::Fleet, 200>,
    trends: Memo<(), v1::Trends, 4_000>,
    /// By name and latest event of the fleet.
    events: Memo<(String, u64), Vec<v1::Event>, 3_000>,
    output: Memo<String, Vec<v1::OutputLine>, 500>,
    errors: Memo<(), v1::ErrorList, 2_000>,
    error: Memo<String, v1::Error, 60_000>,
    jobs: Memo<v1::JobState, v1::JobList, 1_000>,
    requests: Memo<String, v1::RequestList, 1_000>,
    attempts: Memo<String, v1::AttemptList, 1_000>,
}

/// Waits for an answer. The call is boxed, because those of tonic are large.
fn ask<'a, T: 'a>(
    call: impl Future<Output = Result<Response<T>, Status>> + Send + 'a,
) -> BoxFuture<'a, Result<T, Failure>> {
    Box::pin(async {
        let answer =
            tokio::time::timeout(TIMEOUT, call).await.map_err(|_| Failure::no_answer("the supervisor"))?;
        answer.map(Response::into_inner).map_err(|status| Failure::from_status("the supervisor", &status))
    })
}

/// Waits for the first messages of a stream.
fn ask_for_stream<'a, T: Send + 'a>(
    opened: impl Future<Output = Result<Response<Streaming<T>>, Status>> + Send + 'a,
    most: usize,
) -> BoxFuture<'a, Result<Vec<T>, Failure>> {
    ask(async move { opened.await?.into_inner().take(most).try_collect().await.map(Response::new) })
}

impl Source {
    pub fn new(supervisor: Supervisor) -> Self {
        Self { supervisor, known: Known::default() }
    }

    async fn link(&self) -> Result<Link, Failure> {
        let session = match &self.supervisor {
            Supervisor::Here(services) => return Ok(link_to(services.clone())),
            Supervisor::At(session) => session,
        };
        let connect = async { Ok(link_to(Arc::new(session.channel(&session.supervisor).await?))) };
        self.known.link.get((), connect.boxed()).await.map(Arc::unwrap_or_clone)
    }

    async fn operator(&self) -> Result<OperatorClient<Link>, Failure> {
        Ok(OperatorClient::new(self.link().await?).max_decoding_message_size(MAX_REPLY_BYTES))
    }

    pub async fn fleet(&self) -> Shared<v1::Fleet> {
        let poll = async {
            let polled = ask(self.operator().await?.poll_fleet(v1::GetFleetRequest {})).await;
            let mut fleet = polled.inspect_err(|_| self.known.link.clear())?;
            sort(&mut fleet);
            Ok(fleet)
        };
        self.known.fleet.get((), poll).await
    }

    pub(super) async fn trends(&self) -> Shared<v1::Trends> {
        let read = async { ask(self.operator().await?.get_trends(v1::GetTrendsRequest {})).await };
        self.known.trends.get((), read).await
    }

    /// The latest events of `NODE` or `NODE/WARD`.
    pub async fn events(&self, fleet: &v1::Fleet, name: &str) -> Shared<Vec<v1::Event>> {
        let (node, ward) = name.split_once('/').unwrap_or((name, ""));
        let request = v1::WatchEventsRequest {
            limit: MOST,
            node: node.into(),
            ward: ward.into(),
            ..Default::default()
        };
        let read = async { ask_for_stream(self.operator().await?.watch_events(request), usize::MAX).await };
        let latest = fleet.supervisor.as_ref().map_or(0, |it| it.last_event_sequence);
        self.known.events.get((name.to_owned(), latest), read).await
    }

    /// The error that says what a ward was doing at its latest stall.
    pub async fn last_stall(&self, events: &[v1::Event]) -> Option<Arc<v1::Error>> {
        self.error(&explanation::last_stall(events)?).await.ok().filter(|it| !it.activities.is_empty())
    }

    /// The latest lines of a program.
    pub async fn output(&self, fleet: &v1::Fleet, ward: &v1::Ward) -> Shared<Vec<v1::OutputLine>> {
        let newest = v1::WatchOutputRequest { newest: MOST, ..Default::default() };
        self.known.output.get(names::path(ward), self.read_output(fleet, ward, newest, usize::MAX)).await
    }

    /// The first lines of a program from this time on.
    pub(super) async fn output_since(
        &self,
        fleet: &v1::Fleet,
        ward: &v1::Ward,
        since: Timestamp,
    ) -> Result<Vec<v1::OutputLine>, Failure> {
        let lines = v1::WatchOutputRequest { since: Some(since), ..Default::default() };
        self.read_output(fleet, ward, lines, MAX_PAGES).await
    }

    async fn read_output(
        &self,
        fleet: &v1::Fleet,
        ward: &v1::Ward,
        lines: v1::WatchOutputRequest,
        pages: usize,
    ) -> Result<Vec<v1::OutputLine>, Failure> {
        // The supervisor would record an error each time that it is asked in vain.
        if ward.spec.as_ref().is_none_or(|spec| spec.kind() != v1::WardKind::Process) {
            return Err(Failure::usage("Only programs have output of their own. See the log of the node."));
        }
        let node = resolve::node(fleet, &ward.node)?;
        if !node.attending || node.verdict() == v1::Verdict::Unreachable {
            let why = "The output is on the node, which cannot be reached.";
            return Err(Failure::new(Exit::Unreachable, why));
        }
        let (node, name) = (ward.node.clone(), names::short_name(ward).to_owned());
        let request = v1::WatchOutputRequest { node, ward: name, ..lines };
        let pages = ask_for_stream(self.operator().await?.watch_output(request), pages).await?;
        Ok(pages.into_iter().flat_map(|page| page.lines).collect())
    }

    pub async fn errors(&self) -> Shared<v1::ErrorList> {
        let read = async { ask(self.operator().await?.list_errors(v1::ListErrorsRequest {})).await };
        self.known.errors.get((), read).await
    }

    pub async fn error(&self, id: &str) -> Shared<v1::Error> {
        let request = v1::GetErrorRequest { id: id.to_owned() };
        let read = async { ask(self.operator().await?.get_error(request)).await };
        self.known.error.get(id.to_owned(), read).await
    }

    pub async fn jobs(&self, state: v1::JobState) -> Shared<v1::JobList> {
        let request = v1::ListJobsRequest { states: vec![state.into()], limit: MOST, ..Default::default() };
        let read = async { ask(JobsClient::new(self.link().await?).list_jobs(request)).await };
        self.known.jobs.get(state, read).await
    }

    /// `key` stands for the query, whose times change from one moment to the next.
    pub(super) async fn requests(&self, key: String, query: v1::RequestQuery) -> Shared<v1::RequestList> {
        let read = async { ask(RequestsClient::new(self.link().await?).list_requests(query)).await };
        self.known.requests.get(key, read).await
    }

    pub async fn attempts(&self, call: &str) -> Shared<v1::AttemptList> {
        let request = v1::ListAttemptsRequest { call_id: call.to_owned() };
        let read = async { ask(self.operator().await?.list_attempts(request)).await };
        self.known.attempts.get(call.to_owned(), read).await
    }
}
