//! A supervisor that shares its store with others. It stands by until it has the lease, leads until the lease ends, and
//! stands by again.
//!
//! `daemon/src/election/` gets the lease, and each lease starts a new term (`daemon/src/term.rs`).
//! `daemon/src/database/postgres/transactions.rs` lets a term write only while the lease has its epoch. While this
//! supervisor stands by, `daemon/src/api/relay.rs` passes calls on to the leader.

use std::{future::pending, path::Path, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Request, transport::Channel};
use wardkeep_config::file::{LEASE, LEASES};
use wardkeep_proto::{
    Error,
    checked::Checked,
    endpoint::{node_endpoint, tls_endpoint},
    headers::FORWARDED_FOR,
    tls::{Server, connector},
    v1::{self, directory_client::DirectoryClient, operator_client::OperatorClient},
};
use wardkeep_server::{config_diff, error_buffer::ErrorBuffer, peer::supervisor_connector};
use wardkeep_tls::authority::{AuthorityFile, Secret};

use crate::{
    api::relay::{Leader, Role, why_no_leader},
    database::postgres::{
        authority::PostgresAuthority,
        driver::Address,
        lease::PostgresLease,
        schema::{self, Unusable},
        transactions::{Postgres, User},
    },
    election::{Election, lease::Lease},
    error::{StoreError, SupervisorError},
    history::{self, sql::SqlStore},
    jobs::{Jobs, sql::SqlJobs},
    notify,
    term::{Lasting, Term},
};

/// Pause before the next attempt to connect to the leader, and between two looks for errors that it should have.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);

/// Largest directory that a standby accepts from the leader. That of a large fleet exceeds tonic's default of 4 MiB.
const MAX_DIRECTORY_BYTES: usize = 64 << 20;

/// A PostgreSQL database that several supervisors share. One of them leads, and the others stand by. See
/// `docs/guides/high-availability.md` in the repository.
///
/// ```no_run
/// # use wardkeep_daemon as wardkeep;
/// use wardkeep::supervisor::{SharedStore, Supervisor};
///
/// # async fn example() -> Result<(), wardkeep_proto::Error> {
/// let store = SharedStore::open("postgres://wardkeep@db/fleet", None).await?;
/// let supervisor = Supervisor::builder().store(store).bind("127.0.0.1:7400").await?;
/// supervisor.run_until(std::future::pending()).await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct SharedStore {
    #[doc(hidden)]
    pub address: Address,
    lease: Duration,
    pub(crate) advertise: Option<String>,
}

impl SharedStore {
    /// Connects to the database at `url`, and creates or migrates its tables. What the URL leaves out comes from libpq's
    /// variables, such as `PGPASSWORD`.
    ///
    /// # Errors
    /// Fails if the URL is not valid, the database cannot be reached, or its tables are from a later version.
    pub fn open<'a>(url: &'a str, password_file: Option<&'a Path>) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let store = Self::at(url, password_file)?;
            match schema::migrate(&store.address).await {
                Ok(()) => Ok(store),
                Err(Unusable::ForNow(why) | Unusable::ForGood(why)) => Err(store.unusable(why)),
            }
        })
    }

    /// Reads the URL, and does not connect.
    #[doc(hidden)]
    pub fn at(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let address = Address::parse(url, password_file).map_err(|why| SupervisorError::BadStore(why.0))?;
        Ok(Self { address, lease: LEASE, advertise: None })
    }

    /// Sets how long a lease lasts, from 1 s to 10 min (default: 3 s). If the leader dies, another takes over after this
    /// time. A commit must take less than a third of it.
    #[must_use]
    pub fn lease(self, length: Duration) -> Self {
        Self { lease: length.clamp(*LEASES.start(), *LEASES.end()), ..self }
    }

    /// Sets the `host:port` or `host` at which others reach this one. Default: the address that it listens on, with the
    /// name of the machine if it listens on all.
    #[must_use]
    pub fn advertise(self, address: impl Into<String>) -> Self {
        Self { advertise: Some(address.into()), ..self }
    }

    /// The certificate authority in this store, which is encrypted with the secret in `secret_file`. `dir` is for the
    /// certificate of a supervisor on this machine.
    ///
    /// # Errors
    /// Fails if the secret cannot be read, or is too short.
    pub fn authority(&self, dir: &Path, secret_file: Option<&Path>) -> Result<AuthorityFile, Error> {
        let row = PostgresAuthority::open(&self.address).map_err(|why| self.unusable(why))?;
        Ok(AuthorityFile::shared(dir, Box::new(row), secret_file.map(Secret::read).transpose()?))
    }

    pub(crate) fn unusable(&self, why: StoreError) -> Error {
        SupervisorError::Store { store: self.address.to_string(), what: why.0 }.into()
    }

    /// Takes part in the election until `stop`. `own` is where other supervisors reach this one.
    pub(crate) async fn run(
        self,
        lasting: &Lasting,
        own: String,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        lasting.leadership.send_modify(|seen| seen.store = self.address.to_string());
        let row = PostgresLease::new(&self.address, own.clone(), self.lease);
        let mut election = Election::new(row, self.lease, lasting.leadership.clone());
        let mut ended = Ok(());
        while ended.is_ok() {
            let lease = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                lease = election.campaign() => lease,
                never = follow(lasting, &own) => never,
            };
            lasting.set_role(Role::Waits);
            ended = tokio::select! {
                ended = self.lead(lasting, &lease, stop) => ended,
                never = election.hold(&lease) => never,
            };
            election.release(&lease).await;
        }
        lasting.set_role(Role::Waits);
        election.leave().await;
        ended
    }

    /// Leads until the lease ends, or until `stop`.
    async fn lead(&self, lasting: &Lasting, lease: &Lease, stop: &CancellationToken) -> Result<(), Error> {
        let until = async {
            if let Some(why) = stop.run_until_cancelled(lease.ended()).await {
                tracing::warn!(epoch = lease.epoch(), "this supervisor no longer leads: {why}");
            }
            lasting.set_role(Role::Waits);
        };
        let mut until = Box::pin(until);
        let opened = tokio::select! {
            opened = self.open_term(lease) => opened,
            () = &mut until => return Ok(()),
        };
        match opened {
            Ok(term) => {
                take_edits_of_file(lasting).await;
                tracing::info!(epoch = lease.epoch(), "this supervisor leads");
                term.run(lasting, until).await
            }
            Err(error) => {
                lease.give_up(error.to_string());
                until.await;
                Ok(())
            }
        }
    }

    async fn open_term(&self, lease: &Lease) -> Result<Term, Error> {
        let open =
            || Postgres::open(&self.address, User::Leader(lease.clone())).map_err(|why| self.unusable(why));
        let (mut of_history, of_jobs) = (open()?, open()?);
        let read_key =
            move || of_history.value("SELECT key FROM request_key", &[]).map(|key| (of_history, key));
        let read = spawn_blocking(read_key).await.unwrap_or_else(|why| Err(StoreError(why.to_string())));
        let (of_history, key) = read.map_err(|why| self.unusable(why))?;
        let place = self.address.to_string();
        let (history, jobs) = tokio::try_join!(
            history::open_with(Some(place.clone().into()), move || Ok(SqlStore::new(of_history))),
            Jobs::open_with(place, None, move || Ok(SqlJobs::on(of_jobs))),
        )?;
        let request_key = key.unwrap_or_default();
        Ok(Term { epoch: lease.epoch(), history, jobs: Some(jobs), request_key, lease: Some(lease.clone()) })
    }
}

/// `config apply` reaches only the leader. So the supervisor in `up` reads its file again before it leads, or a failover would
/// bring old access rules back.
async fn take_edits_of_file(lasting: &Lasting) {
    let Some(file) = lasting.file.clone().filter(|_| lasting.up.is_some()) else { return };
    let Ok(Ok(mut now)) = spawn_blocking(move || (file.read)()).await else { return };
    let before = lasting.config().entries;
    if config_diff::refusal(&config_diff::diff(&before, &now.entries)).is_none() {
        // Only a successor applies those.
        now.entries.retain(|entry| !entry.is("", config_diff::PROXY));
        now.entries.extend(before.into_iter().filter(|entry| entry.is("", config_diff::PROXY)));
        lasting.config.send_replace(now);
    }
}

/// Keeps a connection to the leader. While there is no leader, this supervisor runs the programs of `[[notify]]`.
async fn follow(lasting: &Lasting, own: &str) -> ! {
    let mut leadership = lasting.leadership.subscribe();
    let following = async {
        loop {
            let leader = leadership.borrow_and_update().leader.clone();
            let connected = async {
                // The lease may be that of this supervisor's last process.
                if leader.is_empty() || leader == own {
                    return pending().await;
                }
                let mut before = String::new();
                loop {
                    let Err(error) = stand_by(lasting, &leader).await;
                    lasting.set_role(Role::Waits);
                    if std::mem::replace(&mut before, error.to_string()) != before {
                        tracing::warn!(leader, "cannot reach the leader: {error}");
                    }
                    sleep(FOLLOW_PAUSE).await;
                }
            };
            tokio::select! {
                () = connected => {}
                _ = leadership.wait_for(|seen| seen.leader != leader) => {}
            }
            lasting.set_role(Role::Waits);
        }
    };
    let without_leader = || {
        let mut seen = lasting.leadership.borrow().clone();
        let waits = matches!(*lasting.role.borrow(), Role::Waits);
        (seen.problem, seen.leader) = (why_no_leader(&seen), String::new());
        let supervisor = v1::Supervisor { leadership: waits.then_some(seen), ..Default::default() };
        v1::Fleet { supervisor: Some(supervisor), ..Default::default() }
    };
    let errors = lasting.error_buffer.clone();
    tokio::select! {
        never = following => never,
        never = notify::run(lasting.config.subscribe(), without_leader, None, watch::Sender::default(), errors) => never,
    }
}

/// Connects to the leader, and keeps a copy of its directory for as long as it answers.
async fn stand_by(lasting: &Lasting, leader: &str) -> Result<!, Error> {
    // The address comes from the database. With TLS, only a certificate shows that a supervisor is there.
    let (endpoint, dial) = match lasting.tls() {
        Some(tls) => (tls_endpoint(leader)?, connector(tls, Server::Supervisor)),
        None => (node_endpoint(leader)?, supervisor_connector()),
    };
    let channel = wardkeep_proto::tls::lazy_channel(&endpoint, dial.clone());
    let failed = |status: tonic::Status| Error::from_status(&status);
    // Only the leader answers a watch that is marked like this.
    let mut headers = http::HeaderMap::new();
    headers.insert(FORWARDED_FOR, http::HeaderValue::from_static(""));
    let metadata = tonic::metadata::MetadataMap::from_headers(headers);
    let request = Request::from_parts(metadata, Default::default(), v1::WatchDirectoryRequest::default());
    let mut directory =
        DirectoryClient::new(Checked(channel.clone())).max_decoding_message_size(MAX_DIRECTORY_BYTES);
    let mut views = directory.watch(request).await.map_err(failed)?.into_inner();
    tracing::info!(leader, "this supervisor stands by");
    lasting.set_role(Role::Follows(Arc::new(Leader::new(endpoint, dial))));
    let copying = async {
        while let Some(view) = views.message().await.map_err(failed)? {
            lasting.view.send_replace(Arc::new(view));
        }
        Err(SupervisorError::ShuttingDown.into())
    };
    tokio::select! {
        ended = copying => ended,
        never = hand_over_errors(&lasting.error_buffer, channel) => never,
    }
}

/// Sends this supervisor's errors to the leader, so that their IDs can be looked up, and denied calls are in the history.
async fn hand_over_errors(errors: &ErrorBuffer, leader: Channel) -> ! {
    let mut leader = OperatorClient::new(Checked(leader));
    loop {
        if let Some(records) = errors.take()
            && leader.record_errors(records.clone()).await.is_err()
        {
            errors.give_back(records);
        }
        sleep(FOLLOW_PAUSE).await;
    }
}
