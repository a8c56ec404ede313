//! Asks proxies and nodes for the records of requests, and joins their answers. The supervisor keeps none.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{
    sync::{
        broadcast::{self, error::RecvError},
        mpsc,
    },
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use wardkeep_proto::{
    Error,
    identity::Role,
    requests::query,
    v1::{self, RequestList, RequestQuery, RequestRecord, requests_server::Requests},
};

use crate::{
    api::{Answer, access, operator, truncate},
    error::SupervisorError,
    fleet::proxies::MAX_PROXIES,
};

/// How long a query waits for proxies. With the two questions to nodes, that is less than the web UI waits.
const PROXY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A proxy that owes an answer for so long has to call again.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

/// Most queries that wait for a proxy. It skips older ones.
const MAX_WAITING: usize = 16;

/// A query, and where its answers go.
type Question = (RequestQuery, mpsc::Sender<Vec<RequestRecord>>);

pub(crate) struct Api {
    operator: operator::Api,
    /// Each proxy has a receiver.
    proxies: broadcast::Sender<Question>,
    stop: CancellationToken,
}

impl Api {
    pub(crate) fn new(operator: operator::Api, stop: CancellationToken) -> Self {
        Self { operator, proxies: broadcast::Sender::new(MAX_WAITING), stop }
    }

    async fn ask_proxies(&self, query: &RequestQuery) -> RequestList {
        let (answers, mut answered) = mpsc::channel(1);
        let asked = self.proxies.send((query.clone(), answers)).unwrap_or_default();
        // One that has just lost its connection counts as silent.
        let known = self.operator.snapshot.borrow().proxies.len();

        let mut list = RequestList { requests: Vec::new(), silent: asked.max(known) as u32 };
        let deadline = Instant::now() + PROXY_TIMEOUT;
        while let Ok(Some(records)) = timeout_at(deadline, answered.recv()).await {
            list.silent -= 1;
            list.requests.extend(records);
            query::keep_latest(&mut list.requests, query::limit(query));
        }
        list
    }

    /// Each record has one attempt.
    async fn ask_nodes(&self, call_ids: Vec<String>, query: RequestQuery) -> Result<RequestList, Error> {
        let found = self.operator.attempts(call_ids, Some(query)).await?;
        let record = |ended: v1::EndedAttempt| {
            let mut record =
                RequestRecord { id: ended.call_id, started_at: ended.arrived_at, ..ended.record? };
            record.attempts.iter_mut().for_each(|attempt| attempt.member.clone_from(&ended.node));
            Some(record)
        };
        Ok(RequestList {
            requests: found.attempts.into_iter().filter_map(record).collect(),
            silent: found.silent_nodes,
        })
    }

    async fn find(&self, query: &RequestQuery) -> Result<RequestList, Error> {
        let (mut list, of_nodes) =
            tokio::join!(self.ask_proxies(query), self.ask_nodes(Vec::new(), query.clone()));
        let mut of_nodes = of_nodes?;
        list.silent += of_nodes.silent;
        query::keep_latest(&mut of_nodes.requests, query::limit(query) * query::ATTEMPTS_PER_RECORD);

        // A node knows only its own attempts, and a proxy does not know where those were that it has cancelled.
        let lacking = list.requests.iter().filter(|it| it.attempts.iter().any(|it| it.queued.is_none()));
        let ids = BTreeSet::from_iter(lacking.chain(&of_nodes.requests).map(|it| it.id.clone()));
        if ids.is_empty() {
            return Ok(list);
        }
        let mut by_call = BTreeMap::<_, Vec<_>>::new();
        for record in self.ask_nodes(Vec::from_iter(ids), RequestQuery::default()).await?.requests {
            by_call.entry(record.id.clone()).or_default().push(record);
        }

        for record in &mut list.requests {
            for of_node in by_call.remove(&record.id).unwrap_or_default() {
                query::complete(record, &of_node);
            }
        }
        list.requests
            .extend(by_call.into_values().filter_map(query::join).filter(|it| query::matches(query, it)));
        query::keep_latest(&mut list.requests, query::limit(query));
        Ok(list)
    }
}

/// The open call of a proxy.
struct Proxy {
    /// In place of the name that it gives itself.
    identity: Option<String>,
    questions: broadcast::Receiver<Question>,
    answers: Streaming<RequestList>,
    /// Who gets its next answer.
    asker: Option<mpsc::Sender<Vec<RequestRecord>>>,
}

impl Proxy {
    /// Passes on the answer to its last query, and waits for the next. `None` ends its call.
    async fn next_query(&mut self) -> Option<RequestQuery> {
        if let Some(asker) = self.asker.take() {
            let mut records = timeout(GIVEN_UP_AFTER, self.answers.message()).await.ok()?.ok()??.requests;
            if let Some(identity) = &self.identity {
                records.iter_mut().for_each(|record| record.proxy.clone_from(identity));
            }
            _ = asker.send(records).await;
        }
        loop {
            let question = tokio::select! {
                question = self.questions.recv() => question,
                // It has closed its side, or speaks out of turn.
                _ = self.answers.message() => return None,
            };
            match question {
                Ok((query, asker)) => {
                    self.asker = Some(asker);
                    return Some(query);
                }
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

#[tonic::async_trait]
impl Requests for Api {
    async fn list_requests(&self, request: Request<RequestQuery>) -> Answer<RequestList> {
        let with_paths = !request.metadata().contains_key(access::VIEWER);
        let mut query = RequestQuery { with_paths, ..request.into_inner() };
        truncate::id(&mut query.id);
        [&mut query.ward, &mut query.route].into_iter().for_each(truncate::sentence);
        Ok(Response::new(self.find(&query).await?))
    }

    type AnswerQueriesStream = BoxStream<'static, Result<RequestQuery, Status>>;

    async fn answer_queries(
        &self,
        request: Request<Streaming<RequestList>>,
    ) -> Answer<Self::AnswerQueriesStream> {
        if self.proxies.receiver_count() >= MAX_PROXIES {
            return Err(Error::from(SupervisorError::Full { what: "proxies", most: MAX_PROXIES }).into());
        }
        let proxy = Proxy {
            identity: access::caller().filter(|it| it.role() != Role::Supervisor).map(|it| it.to_string()),
            questions: self.proxies.subscribe(),
            answers: request.into_inner(),
            asker: None,
        };
        let queries = stream::unfold(proxy, async |mut proxy| Some((Ok(proxy.next_query().await?), proxy)));
        Ok(Response::new(queries.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }
}
