//! The records of the requests that a proxy has taken (decision 21).
//!
//! A [`Recording`] follows one request, and leaves a [`Record`]. [`log_line`] makes a line of that, and [`log_file`] writes it.
//! [`page`] serves records to the command if there is no supervisor, and [`losses`] tells `status` what callers lose.
//!
//! `transport/src/call/attempts/record.rs` gives a record its attempts, and `node/src/attempts/records.rs` knows their
//! copies. `daemon/src/api/requests.rs` asks both proxies and nodes, and joins their answers.

mod log_file;
mod log_line;
mod losses;
pub(super) mod page;
mod record;
mod recording;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicBool},
};

use ipnet::IpNet;
use tokio::time::Instant;
use wardkeep_client::Member;
use wardkeep_config::proxy::{AccessLogFormat, ProxyFile};
use wardkeep_node::AttemptsInFlight;
use wardkeep_proto::{
    error::Code,
    machine_name,
    protocol::http::ward_of,
    requests::{Keep as _, Kept, query, totals},
    sync::Mutex,
    v1,
};

use self::{log_file::LogFile, log_line::Head, losses::Losses, record::Record};
pub(super) use self::{log_file::check_path, recording::Recording};
use crate::public_ward::offer_for;

/// Each attempt takes a place. With the longest texts, all places together need less than 6 MiB.
const RECENT: usize = 2_048;
const OF_EACH_KIND: usize = 256;

pub(super) struct Records {
    /// Where the proxy listens.
    address: SocketAddr,
    trusted_proxies: Vec<IpNet>,
    keeps_queries: bool,
    observes: bool,
    /// Set in `up`.
    own_node: Option<AttemptsInFlight>,
    log: Option<(LogFile, AccessLogFormat)>,
    started: Instant,
    /// The grace is over, so each request that ends from now on is cut off.
    cuts_requests: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    kept: Kept<Arc<Record>, RECENT, OF_EACH_KIND>,
    services: BTreeMap<String, Counts>,
}

#[derive(Default)]
struct Counts {
    totals: v1::RequestTotals,
    losses: Losses,
}

impl Records {
    /// Fails with one line if the access log cannot be opened.
    pub(super) fn new(
        file: &ProxyFile,
        address: SocketAddr,
        trusted_proxies: Vec<IpNet>,
        own_node: Option<AttemptsInFlight>,
    ) -> Result<Arc<Self>, String> {
        let log = file.access_log.as_deref().map(LogFile::open).transpose()?;
        Ok(Arc::new(Self {
            address,
            trusted_proxies,
            keeps_queries: file.log_queries,
            observes: file.observe,
            own_node,
            log: log.map(|log| (log, file.access_log_format.unwrap_or_default())),
            started: Instant::now(),
            cuts_requests: AtomicBool::new(false),
            state: Mutex::default(),
        }))
    }

    fn add(&self, record: Record, head: Option<&Head>) {
        if let Some(((log, format), head)) = self.log.as_ref().zip(head) {
            log.add(&log_line::line(*format, &record, head));
        }
        let record = Arc::new(record);
        let attempts = if record.places() > 1 { record.attempt_messages() } else { Vec::new() };
        let service = record.service();
        let ending = record.ending();
        let path = record.call_path().unwrap_or_default();

        let mut state = self.state.lock();
        // Callers can make up the names of gRPC services.
        let may_be_new =
            state.services.len() < totals::MAX_WARDS && record.reply.code != Some(Code::Unimplemented);
        let count = |counts: &mut Counts| {
            totals::count(&mut counts.totals, record.outcome(), &attempts);
            totals::count_observed(&mut counts.totals, record.would_have);
            if let Some(ending) = ending {
                counts.losses.count(record.ended() - self.started, path, ending);
            }
        };
        match state.services.get_mut(service) {
            Some(known) => count(known),
            None if may_be_new && (ward_of(service).is_some() || !record.attempts.is_empty()) => {
                count(state.services.entry(service.to_owned()).or_default());
            }
            None => {}
        }
        state.kept.add(record);
    }

    pub(super) fn find(&self, query: &v1::RequestQuery, members: &[Member]) -> v1::RequestList {
        // Requests wait for this lock, so all else is done without it.
        let mut records = Vec::from_iter(self.state.lock().kept.all().cloned());
        let now = Instant::now();
        records.retain(|record| query::wants_age(query, now - record.ended()));
        records.sort_by_key(|record| Reverse(record.ended()));

        let proxy = format!("{}/{}", machine_name(), self.address);
        let message = |record: &Arc<Record>| v1::RequestRecord {
            proxy: proxy.clone(),
            ward: ward(record.service(), members).to_owned(),
            ..record.message(query.with_paths)
        };
        let matching = records.iter().map(message).filter(|record| query::matches(query, record));
        let mut requests = Vec::from_iter(matching.take(query::limit(query)));
        requests.reverse();
        v1::RequestList { requests, silent: 0 }
    }

    /// What the proxy has done for each ward.
    pub(super) fn report(&self, members: &[Member]) -> v1::Proxy {
        let now = self.started.elapsed();
        let read =
            |(service, it): (&String, &Counts)| (service.clone(), it.totals.clone(), it.losses.report(now));
        let by_service = Vec::from_iter(self.state.lock().services.iter().map(read));

        let mut by_ward = BTreeMap::new();
        let mut lost = Vec::new();
        for (service, mut counts, losses) in by_service {
            ward(&service, members).clone_into(&mut counts.ward);
            lost.extend(losses.map(|it| v1::LostRequests { ward: counts.ward.clone(), ..it }));
            let others = by_ward.remove(&counts.ward).unwrap_or_default();
            by_ward.insert(counts.ward.clone(), totals::sum(others, counts));
        }
        v1::Proxy {
            machine: machine_name().to_owned(),
            address: self.address.to_string(),
            dependencies: None,
            lost,
            unreachable: Vec::new(),
            observes: self.observes,
            totals: by_ward.into_values().collect(),
            access_log_dropped: self.log.as_ref().map_or(0, |(log, _)| log.dropped()),
        }
    }

    /// Gives the last lines of the access log a moment to be written.
    pub(super) async fn close(&self) {
        if let Some((log, _)) = &self.log {
            log.close().await;
        }
    }
}

/// The ward that has a service. Plain servers go by the name of the service.
fn ward<'a>(service: &'a str, members: &'a [Member]) -> &'a str {
    let of_grpc = || offer_for(service, members).map(|(_, offer)| offer.ward.as_str());
    ward_of(service)
        .or_else(of_grpc)
        .filter(|ward| !ward.is_empty() && !service.is_empty())
        .unwrap_or(service)
}
