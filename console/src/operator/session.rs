//! Connections to the supervisor and to other servers. A connection is opened before the first request, so
//! that an unreachable server is reported as such. Every request has a deadline.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::TryStreamExt as _;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, transport::Channel};
use wardkeep_proto::{
    backoff::doubling,
    checked::Checked,
    endpoint::{tcp_connector, tls_endpoint},
    error::Code,
    identity::Role,
    machine_name,
    supervisors::Supervisors,
    tls::{Server, boxed, connector},
    v1::{Fleet, GetFleetRequest, operator_client::OperatorClient},
};
use wardkeep_report::{names::sort, upgrades::is_part_of_up};
use wardkeep_tls::{Credentials, TlsError, has_certificate, joined_supervisor};

use crate::{
    operator::{
        address::{address, addresses, default_supervisor},
        exit::{Exit, Failure},
        options::Global,
        out::Out,
    },
    project::{self, Found},
};

/// If a connection is not open after this time, the server counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How much longer we wait than the deadline sent to the server, so that its own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(250);

/// Pause before the first attempt to reconnect. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(200);

const LONGEST_PAUSE: Duration = Duration::from_secs(3);

/// A supervisor that hands over ends its calls within a second. One that fails later is frozen, or cannot be reached.
const ENDS_WITHIN: Duration = Duration::from_millis(1_500);

/// On a busy machine, the successor of `up` may need so long before it answers.
const SLOW_UPGRADE: Duration = Duration::from_secs(10);

/// Largest reply that is accepted.
pub const MAX_REPLY_BYTES: usize = 64 << 20;

/// A channel that survives malformed status details from a peer. Plain tonic panics on them.
pub type CheckedChannel = Checked<Channel>;

/// What every command needs: output, supervisor and timeout.
#[derive(Clone, Debug)]
pub struct Session {
    /// Where results go.
    pub out: Out,
    /// Address of the supervisor.
    pub supervisor: String,
    /// How long to wait for an answer, or for a change to take effect.
    pub timeout: Duration,
    /// The user has chosen it.
    pub timeout_is_given: bool,
    /// Where the certificate of this user is, if there is one.
    pub tls_dir: PathBuf,
    /// The nodes of the directory by their addresses, once it was read. With TLS, each has to prove its name.
    pub node_names: OnceLock<HashMap<String, String>>,
}

/// The project in whose folder this process was started. It is not looked for if the user has named a supervisor.
static PROJECT: OnceLock<Option<Found>> = OnceLock::new();

fn own_project() -> Option<&'static Found> {
    PROJECT.get()?.as_ref()
}

fn not_up(folder: &Path) -> Failure {
    let folder = folder.display();
    let message = format!(
        "the project in {folder} is not up; start it with `wardkeep up`, or name another with --supervisor"
    );
    Failure::new(Exit::Unreachable, message)
}

impl Session {
    /// Creates a session from the global options.
    ///
    /// # Errors
    /// Fails if the address of the supervisor is not valid.
    pub fn new(global: &Global) -> Result<Self, Failure> {
        let tls_dir = global.tls_dir.clone().unwrap_or_else(wardkeep_tls::default_dir);
        let project =
            if global.supervisor.is_none() { PROJECT.get_or_init(project::find).as_ref() } else { None };
        let supervisor = match project {
            Some(Found::Up(address)) => address.clone(),
            _ => global.supervisor.clone().unwrap_or_else(|| default_supervisor(&tls_dir)),
        };
        Ok(Self {
            out: Out::new(global.output),
            supervisor: addresses(&supervisor, has_certificate(&tls_dir))?,
            timeout: global.timeout,
            timeout_is_given: global.timeout_is_given,
            tls_dir,
            node_names: OnceLock::new(),
        })
    }

    /// The session for a change that grants work so much time to finish. The default timeout comes on top of that.
    pub fn granting(&self, time: Duration) -> Self {
        let more =
            if self.timeout_is_given { Duration::ZERO } else { time.min(Duration::from_hours(366 * 24)) };
        Self { timeout: self.timeout + more, ..self.clone() }
    }

    /// Completes and checks an address that the user has typed.
    pub fn address(&self, text: &str) -> Result<String, Failure> {
        address(text, has_certificate(&self.certificate_dir()))
    }

    /// Where the certificate is that this command uses. In a project that has joined a fleet, it is that of the machine,
    /// unless the user has an operator's.
    pub fn certificate_dir(&self) -> PathBuf {
        let Some(Found::Up(_)) = own_project() else { return self.tls_dir.clone() };
        let Some(of_project) = project::own_certificate() else { return self.tls_dir.clone() };
        let has_more_rights = match (Credentials::open(&self.tls_dir), Credentials::open(&of_project)) {
            (Ok(user), Ok(machine)) => {
                user.identity().role() == Role::Operator
                    && machine.identity().role() == Role::Node
                    && user.identity().domain() == machine.identity().domain()
            }
            // Another user cannot read the machine's key.
            (user, _) => user.is_ok(),
        };
        if has_more_rights { self.tls_dir.clone() } else { of_project }
    }

    /// The certificate for a connection to this address. `None` if it needs none.
    ///
    /// # Errors
    /// Fails if there is none, or its files cannot be used.
    pub fn credentials(&self, address: &str) -> Result<Option<Credentials>, Failure> {
        let credentials = address.starts_with("https://").then(|| Credentials::open(self.certificate_dir()));
        credentials.transpose().map_err(|why| Failure::usage(format!("cannot use TLS: {why}")))
    }

    /// Connects to the supervisor.
    ///
    /// # Errors
    /// Fails if nothing answers at its address.
    pub async fn operator(&self) -> Result<OperatorClient<CheckedChannel>, Failure> {
        // The state of a large fleet exceeds tonic's default of 4 MiB.
        let client = OperatorClient::new(self.channel(&self.supervisor).await?);
        Ok(client.max_decoding_message_size(MAX_REPLY_BYTES))
    }

    /// Connects to the supervisor, and asks for the state of the fleet. Its nodes are sorted by name.
    ///
    /// # Errors
    /// Fails if the supervisor does not answer in time.
    pub async fn fleet(&self) -> Result<(OperatorClient<CheckedChannel>, Fleet), Failure> {
        self.through_upgrade(|| async {
            let mut operator = self.operator().await?;
            let request = self.request(GetFleetRequest {});
            let mut fleet = self.ask(operator.get_fleet(request)).await?;
            sort(&mut fleet);
            Ok((operator, fleet))
        })
        .await
    }

    /// Like [`fleet`](Self::fleet), for a command that changes something.
    ///
    /// # Errors
    /// Also fails while `up` shuts down.
    pub async fn fleet_to_change(&self) -> Result<(OperatorClient<CheckedChannel>, Fleet), Failure> {
        let (operator, fleet) = self.fleet().await?;
        if fleet.supervisor.as_ref().is_some_and(|it| !it.stop_waits_for.is_empty()) {
            let why = "nothing was changed, because `up` is stopping; see `wardkeep status`";
            return Err(Failure::usage(why));
        }
        Ok((operator, fleet))
    }

    /// Reads again if the supervisor has ended meanwhile. In an upgrade of `up`, its port stays open for the next one.
    ///
    /// # Errors
    /// That of the last try.
    pub async fn through_upgrade<T, F>(&self, read: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let began = Instant::now();
        let has_ended = Failure::is_end_of_supervisor;
        let mut result = Box::pin(read()).await;
        if result.as_ref().is_err_and(has_ended) && began.elapsed() < ENDS_WITHIN {
            result = Box::pin(read()).await;
        }
        let patience = self.timeout.min(SLOW_UPGRADE);
        while result.as_ref().is_err_and(has_ended) && began.elapsed() < patience && self.project_is_up() {
            tokio::time::sleep(FIRST_PAUSE).await;
            result = Box::pin(read()).await;
        }
        result
    }

    /// Makes a change. If it is refused because `up` is being upgraded, waits for that and makes it then.
    ///
    /// # Errors
    /// That of the last try.
    pub async fn after_upgrade<T, F>(&self, change: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let deadline = Instant::now() + self.granting(wardkeep_server::upgrade::GRACE).timeout;
        let is_upgrading = |fleet: &Fleet| {
            let mut upgrades = fleet.nodes.iter().filter_map(|node| node.info.as_ref()?.upgrades.as_ref());
            upgrades.any(|it| it.part_of_up && it.under_way)
        };
        loop {
            match change().await {
                Err(failure) if failure.code == "UPGRADING" && Instant::now() < deadline => {}
                other => return other,
            }
            self.out.progress("waiting for the upgrade of `up` ...");
            while Instant::now() < deadline && is_upgrading(&self.fleet().await?.1) {
                tokio::time::sleep(FIRST_PAUSE).await;
            }
        }
    }

    /// Connects to any server.
    ///
    /// # Errors
    /// Fails if nothing answers at the address.
    pub async fn channel(&self, address: &str) -> Result<CheckedChannel, Failure> {
        if address != self.supervisor {
            return self.connect(address).await;
        }
        match own_project() {
            Some(Found::Down(folder)) => Err(not_up(folder)),
            // A machine that has joined a fleet means that one.
            Some(Found::NeverUp(folder)) if joined_supervisor(&self.tls_dir).is_none() => {
                let channel = self.connect(address).await?;
                if Box::pin(self.leads_to_up(&channel)).await { Err(not_up(folder)) } else { Ok(channel) }
            }
            _ => self.connect(address).await,
        }
    }

    /// What to say if no supervisor can be reached, if that is because the project of this folder is not up.
    pub fn project_is_not_up(&self) -> Option<Failure> {
        match own_project() {
            Some(Found::Down(folder) | Found::NeverUp(folder)) => Some(not_up(folder)),
            Some(Found::Up(_)) | None => None,
        }
    }

    /// Whether the supervisor is that of this folder's `up`, and that process is alive.
    pub fn project_is_up(&self) -> bool {
        matches!(own_project(), Some(Found::Up(address)) if project::supervisor().as_ref() == Some(address))
    }

    /// Returns if the supervisor was that of this folder's `up`, and that has ended.
    pub async fn until_project_is_down(&self) {
        if !matches!(own_project(), Some(Found::Up(_))) {
            return std::future::pending().await;
        }
        while self.project_is_up() {
            tokio::time::sleep(LONGEST_PAUSE).await;
        }
    }

    async fn leads_to_up(&self, channel: &CheckedChannel) -> bool {
        let mut operator = OperatorClient::new(channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
        let fleet = self.ask(operator.poll_fleet(self.request(GetFleetRequest {}))).await;
        fleet.is_ok_and(|fleet| fleet.nodes.iter().flat_map(|node| &node.info).any(is_part_of_up))
    }

    async fn connect(&self, address: &str) -> Result<CheckedChannel, Failure> {
        let timeout = self.timeout.min(CONNECT_TIMEOUT);
        // Other servers close the connection of a client that checks it as often as ours allow.
        let is_ours = address == self.supervisor;
        let credentials = self.credentials(address)?;
        let not_an_address = |_| Failure::usage(format!("{address} is not an address: use http://HOST:PORT"));
        let mut addresses = Supervisors::parse(address).map_err(|bad| not_an_address(bad.into()))?;
        // Who names another supervisor means that one.
        let is_joined = || {
            joined_supervisor(&self.certificate_dir()).is_some_and(|it| address.trim_end_matches('/') == it)
        };
        if let Some(own) = &credentials
            && is_ours
            && (matches!(own_project(), Some(Found::Up(_))) || is_joined())
        {
            addresses = addresses.and_those_of(own);
        }
        let server = match self.node_names.get().and_then(|names| names.get(address)) {
            _ if is_ours => Server::Supervisor,
            Some(name) => Server::Node(name.clone()),
            None => Server::at(addresses.first()),
        };
        let tls = credentials.clone().map(|own| connector(Arc::new(own), server));
        let route = match tls {
            tls if is_ours => addresses.route(tls),
            Some(tls) => tls_endpoint(address).map(|endpoint| (endpoint, tls)),
            None => wardkeep_client::endpoint(address).map(|endpoint| (endpoint, boxed(tcp_connector()))),
        };
        let (endpoint, connector) = route.map_err(not_an_address)?;
        // Without a limit of tonic's own, the one below says how long it has waited.
        let endpoint = endpoint.connect_timeout(timeout + 2 * GRACE);
        let connect = wardkeep_proto::tls::connected_channel(&endpoint, connector);
        // `connect_timeout` does not cover a listener that accepts the connection and then stays silent.
        let Ok(connected) = tokio::time::timeout(timeout + GRACE, Box::pin(connect)).await else {
            let within = humantime::format_duration(timeout);
            let why = format!("cannot reach {address}: no connection within {within}");
            return Err(Failure::new(Exit::Unreachable, why));
        };
        let channel = connected.map_err(|e| Failure::unreachable(address, &e))?;
        // People have no daemon that renews their certificates. If the supervisor refuses, the command itself says why.
        if let Some(credentials) = credentials.filter(|_| is_ours)
            && let Ok(Err(why @ TlsError::File { .. })) =
                tokio::time::timeout(timeout, Box::pin(credentials.renew(&channel))).await
        {
            self.out.progress(&format!("(cannot renew your certificate: {why})"));
        }
        Ok(Checked(channel))
    }

    /// Makes a request with a deadline.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        request
    }

    /// Waits for an answer, at most for `--timeout`.
    ///
    /// # Errors
    /// The error of the server, or a timeout.
    pub async fn answer<T>(
        &self,
        address: &str,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        let failure = match tokio::time::timeout(self.timeout.saturating_add(GRACE), call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => Failure::from_status(address, &status),
            Err(_) => Failure::no_answer(address),
        };
        if failure.exit != Exit::Timeout || failure.id.is_some() {
            return Err(failure);
        }
        let waited = humantime::format_duration(self.timeout);
        Err(Failure { message: format!("{} (--timeout is {waited})", failure.message), ..failure })
    }

    /// Like [`answer`](Self::answer), for a call to the supervisor.
    ///
    /// # Errors
    /// The error of the supervisor, or a timeout.
    pub fn ask<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> impl Future<Output = Result<T, Failure>> {
        self.answer(&self.supervisor, call)
    }

    /// Reads a stream of the supervisor to its end, at most for `--timeout`.
    ///
    /// # Errors
    /// The error of the supervisor, or a timeout.
    pub async fn all<T>(
        &self,
        opened: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
    ) -> Result<Vec<T>, Failure> {
        let all = async { Ok(Response::new(opened.await?.into_inner().try_collect().await?)) };
        self.ask(all).await
    }

    /// Shows what comes on a stream of the supervisor, until the connection is lost. Returns why it was.
    ///
    /// # Errors
    /// An error that the supervisor would return again, or that of `show`.
    pub async fn follow<T>(
        &self,
        opened: Result<Response<Streaming<T>>, Status>,
        mut show: impl FnMut(T) -> Result<(), Failure>,
    ) -> Result<Failure, Failure> {
        let mut stream = match opened {
            Ok(response) => response.into_inner(),
            Err(status) => return self.connection_lost(&status),
        };
        loop {
            match stream.message().await {
                Ok(Some(message)) => show(message)?,
                Ok(None) => {
                    let stopped = format!("the supervisor at {} has stopped", self.supervisor);
                    return Ok(Failure::new(Exit::Unreachable, stopped));
                }
                Err(status) => return self.connection_lost(&status),
            }
        }
    }

    /// Why a followed stream broke off. An error if reconnecting would not help.
    fn connection_lost(&self, status: &Status) -> Result<Failure, Failure> {
        let failure = Failure::from_status(&self.supervisor, status);
        let may_pass = failure.exit == Exit::Unreachable || status.code() == Code::Unavailable;
        if may_pass { Ok(failure) } else { Err(failure) }
    }

    /// Reconnects to the supervisor, however long that takes. Reports on stderr that it does.
    pub async fn reconnect(&self, lost: &Failure) -> (OperatorClient<CheckedChannel>, Fleet) {
        self.out.progress(&format!("({}; connecting again ...)", lost.message));
        let mut failures = 0;
        loop {
            tokio::time::sleep(doubling(FIRST_PAUSE..=LONGEST_PAUSE, failures)).await;
            if let Ok(connected) = self.fleet().await {
                self.out.progress("(connected again)");
                return connected;
            }
            failures += 1;
        }
    }
}

/// Who runs this command, for the history: `user@machine`.
pub fn actor() -> String {
    let set = |key: &&str| std::env::var(key).ok().filter(|name| !name.is_empty());
    // Containers and systemd units may set none of these variables. Then the user ID has to do.
    let user = ["USER", "LOGNAME", "USERNAME"].iter().find_map(set);
    let user = user.unwrap_or_else(|| format!("uid {}", nix::unistd::getuid()));
    format!("{user}@{}", machine_name())
}
