//! The certificate of this process: follows its files, renews it, and does handshakes with it.

use std::{
    fmt,
    future::pending,
    io,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard},
    time::{Duration, SystemTime},
};

use futures_util::future::BoxFuture;
use rustls::{
    pki_types::{CertificateDer, UnixTime},
    sign::SingleCertAndKey,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tonic::transport::Channel;
use tower::retry::backoff::Backoff as _;
use wardkeep_proto::{
    Error,
    checked::Checked,
    endpoint::{reconnect_backoff, tls_endpoint},
    hooked_io::Hooked,
    identity::Identity,
    supervisors::Supervisors,
    sync::Mutex,
    tls::{Accepted, Caller, Io, Server, Tls, connector},
    v1::{
        CertificateFiles, RenewReply, RenewRequest, SupervisorAddresses,
        certificates_client::CertificatesClient,
    },
};

use crate::{
    certificate::{Details, trust_hash, utc},
    error::TlsError,
    files::{self, AUTHORITIES, CERTIFICATE, KEY, REVOKED, Stamp},
    loaded::Loaded,
    revocable::Revocable,
    supervisors,
    verify::{ServerCheck, explained, revoked_keys},
};

/// Time between two looks for new files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The supervisor answers within half of this.
const RENEW_TIMEOUT: Duration = Duration::from_secs(60);

/// The certificate of this process, its key, and the authorities that it trusts. Clones share them.
///
/// New files are used within a second. If they cannot be used, the old ones stay in use, and the log and `wardkeep status`
/// say why.
#[derive(Clone)]
pub struct Credentials(Arc<Inner>);

struct Inner {
    dir: PathBuf,
    state: Mutex<State>,
    /// Of all clients that share these credentials, only one opens a connection to renew them.
    renewing: tokio::sync::Mutex<()>,
}

struct State {
    loaded: Arc<Loaded>,
    /// Of the files that `loaded` was read from.
    stamps: [Stamp; 4],
    next_look: Instant,
    /// Why the files on disk are not used.
    unusable: Option<String>,
    /// Why files from the supervisor could not be stored.
    not_stored: Option<String>,
    supervisors: Vec<String>,
}

fn stamps(dir: &Path) -> [Stamp; 4] {
    [CERTIFICATE, KEY, AUTHORITIES, REVOKED].map(|name| files::stamp(&dir.join(name)))
}

impl State {
    /// Parses files that are to replace those in use.
    fn successor(&self, dir: &Path, files: CertificateFiles) -> Result<Loaded, TlsError> {
        let (old, new) = (&self.loaded, Loaded::new(dir, files)?);
        if (new.identity.role(), new.identity.name()) != (old.identity.role(), old.identity.name()) {
            let why =
                format!("it is for {}, not {}; restart this process to use it", new.identity, old.identity);
            return Err(TlsError::file(dir.join(CERTIFICATE), why));
        }
        if new.own.cert != old.own.cert || new.files.authorities != old.files.authorities {
            new.check(dir)?;
        }
        Ok(new)
    }

    /// Revoked keys count even if the other new files cannot be used.
    fn add_revoked(&mut self, text: &str) {
        Arc::make_mut(&mut Arc::make_mut(&mut self.loaded).trust).revoked.extend(revoked_keys(text));
    }

    fn reload(&mut self, dir: &Path) {
        self.next_look = Instant::now() + LOOK_INTERVAL;
        let stamps = stamps(dir);
        if stamps == self.stamps {
            self.unusable = None;
            return;
        }
        match files::read_public(dir).and_then(|files| self.successor(dir, files)) {
            Ok(new) => {
                if new.details != self.loaded.details {
                    tracing::info!("using a new certificate, valid until {}", utc(new.details.until));
                }
                (self.loaded, self.stamps, self.unusable, self.not_stored) =
                    (Arc::new(new), stamps, None, None);
            }
            Err(error) => {
                self.add_revoked(&files::read(&dir.join(REVOKED)).unwrap_or_default());
                if self.unusable.replace(error.to_string()) != self.unusable {
                    tracing::error!("the old certificate stays in use: {error}");
                }
            }
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.0.dir).finish()
    }
}

impl Credentials {
    /// Reads the certificate `tls.crt`, its key `tls.key` and the authorities `ca.crt` in a directory.
    ///
    /// `wardkeep join` creates them. A certificate of your own authority needs a SPIFFE ID like
    /// `spiffe://example.com/role/node/shop-1`. A certificate that has expired is no error here, because a node has to run
    /// its wards anyway: see [`check`](Self::check).
    ///
    /// # Errors
    /// Fails if a file cannot be read, if the files do not belong together, or if other users can read the key.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, TlsError> {
        let dir = dir.into();
        if dir.join(CERTIFICATE).try_exists().is_ok_and(|exists| !exists) {
            return Err(TlsError::file(dir, "no certificate is there; get one with `wardkeep join`"));
        }
        let stamps = stamps(&dir);
        let loaded = Arc::new(Loaded::new(&dir, files::read_public(&dir)?)?);
        let state = State {
            loaded,
            stamps,
            next_look: Instant::now(),
            unusable: None,
            not_stored: None,
            supervisors: supervisors::read(&dir),
        };
        Ok(Self(Arc::new(Inner { dir, state: Mutex::new(state), renewing: Default::default() })))
    }

    /// Reads the certificate in the [default directory](crate::default_dir).
    ///
    /// # Errors
    /// Fails like [`open`](Self::open).
    pub fn find() -> Result<Self, TlsError> {
        Self::open(files::default_dir())
    }

    /// Who this process is.
    pub fn identity(&self) -> Identity {
        self.current().identity.clone()
    }

    /// What the certificate says.
    pub fn details(&self) -> Details {
        self.current().details.clone()
    }

    /// What the certificate of the trusted authority says. If there are several, the one that is valid for longest.
    pub fn authority(&self) -> Details {
        self.current().authority.clone()
    }

    /// Checks the certificate as a peer would.
    ///
    /// # Errors
    /// Fails if it has expired, is not valid yet, is known to be revoked, or is not from a trusted authority.
    pub fn check(&self) -> Result<(), TlsError> {
        self.current().check(&self.0.dir)
    }

    /// Why newer files cannot be used or stored, if that is so.
    pub fn problem(&self) -> Option<String> {
        let state = self.state();
        state.unusable.clone().or_else(|| state.not_stored.clone())
    }

    /// Reads new files now, instead of within a second.
    pub fn reload(&self) {
        self.state().reload(&self.0.dir);
    }

    /// A tonic channel to `https://host:port`, where `server` has to answer. It connects when it is first used, and does
    /// not renew the certificate.
    ///
    /// # Errors
    /// Fails if `uri` is not an address.
    pub fn channel(&self, uri: &str, server: Server) -> Result<Channel, Error> {
        Supervisors::parse(uri)?.channel(Some(connector(Arc::new(self.clone()), server)))
    }

    /// Asks the supervisor for newer files once, and stores them. Nodes and clients do this by themselves.
    ///
    /// # Errors
    /// Fails if the supervisor does not answer or refuses, or if the files cannot be stored.
    pub async fn renew(&self, supervisor: &Channel) -> Result<(), TlsError> {
        // The second request tells the supervisor that the new files have arrived.
        for _ in 0..2 {
            let reply = ask(supervisor, self.report(false)).await?;
            self.learn(reply.supervisors).await;
            let Some(files) = reply.files else { break };
            self.store(files).await?;
        }
        Ok(())
    }

    /// Waits until the supervisor has newer files, or until there is something new to report.
    async fn renew_when_due(&self, supervisor: &Channel) -> Result<(), TlsError> {
        let report = self.report(true);
        let changed = async {
            while self.report(true) == report {
                sleep(LOOK_INTERVAL).await;
            }
        };
        let reply = tokio::select! {
            reply = ask(supervisor, report.clone()) => reply?,
            () = changed => return Ok(()),
        };
        self.learn(reply.supervisors).await;
        match reply.files {
            Some(files) => self.store(files).await,
            None => Ok(()),
        }
    }

    /// They are used also if they cannot be stored.
    async fn learn(&self, named: Option<SupervisorAddresses>) {
        let Some(named) = named else { return };
        let all = supervisors::merged(named.addresses, &self.supervisors());
        self.state().supervisors.clone_from(&all);
        let dir = self.0.dir.clone();
        if let Ok(Err(error)) = spawn_blocking(move || supervisors::write(&dir, &all)).await {
            tracing::warn!("a restart will forget the other supervisors: {error}");
        }
    }

    /// A channel to the supervisor that this machine has joined, or to another one that shares its store.
    fn channel_to_joined(&self) -> Option<Channel> {
        let joined = Supervisors::parse(&files::joined_supervisor(&self.0.dir)?).ok()?;
        let endpoint = tls_endpoint(&joined.first().to_string()).ok()?;
        Some(wardkeep_proto::tls::lazy_channel(&endpoint, joined.learning_connector(Arc::new(self.clone()))))
    }

    async fn renew_over(&self, supervisor: &Channel) -> ! {
        let pauses = || reconnect_backoff(Duration::from_millis(200), Duration::from_secs(10));
        let (mut backoff, mut failures) = (pauses(), 0_u64);
        loop {
            match self.renew_when_due(supervisor).await {
                Ok(()) => (backoff, failures) = (pauses(), 0),
                Err(error) => {
                    failures += 1;
                    // A restart of the supervisor is not worth a warning. Later ones get rarer.
                    if failures >= 8 && failures.is_power_of_two() {
                        let until = utc(self.details().until);
                        tracing::warn!("cannot renew the certificate, which is valid until {until}: {error}");
                    }
                }
            }
            backoff.next_backoff().await;
        }
    }

    fn report(&self, wait: bool) -> RenewRequest {
        let loaded = self.current();
        RenewRequest {
            certificate: loaded.own.cert.first().map_or_default(|own| own.to_vec()),
            trust_hash: trust_hash(&loaded.files.authorities, &loaded.files.revoked),
            problem: self.problem().unwrap_or_default(),
            wait,
            supervisors: Some(SupervisorAddresses { addresses: self.supervisors() }),
        }
    }

    async fn store(&self, mut files: CertificateFiles) -> Result<(), TlsError> {
        let this = self.clone();
        let stored = spawn_blocking(move || {
            let dir = &this.0.dir;
            let lock = files::lock(dir);
            // Another process may have stored a newer certificate just now.
            this.reload();
            this.state().add_revoked(&files.revoked);
            let _lock = lock?;
            if files.certificate.is_empty() {
                files.certificate.clone_from(&this.current().files.certificate);
            }
            let new = Arc::new(this.state().successor(dir, files)?);
            // Used even if the disk is full.
            this.state().loaded = new.clone();
            files::write_public(dir, &new.files)
        });
        let stored = stored.await.unwrap_or_else(|panic| Err(TlsError::file(&self.0.dir, panic)));
        self.reload();
        self.state().not_stored = stored.as_ref().err().map(ToString::to_string);
        stored
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.state.lock();
        if Instant::now() >= state.next_look {
            state.reload(&self.0.dir);
        }
        state
    }

    fn current(&self) -> Arc<Loaded> {
        self.state().loaded.clone()
    }

    fn revocable(&self, io: impl Io, key: String) -> Box<dyn Io> {
        let this = self.clone();
        let hook = Revocable::new(move || this.current().trust.revoked.contains(&key));
        Box::new(Hooked { io: Box::new(io), hook })
    }

    /// Waits until the certificate of a client, which `checked` has accepted, is no longer valid.
    async fn outdated(
        self,
        chain: Vec<CertificateDer<'static>>,
        until: SystemTime,
        mut checked: Arc<Loaded>,
    ) {
        while SystemTime::now() <= until {
            sleep(LOOK_INTERVAL).await;
            let now = self.current();
            let has_others =
                !Arc::ptr_eq(&now, &checked) && now.files.authorities != checked.files.authorities;
            if has_others && now.trust.client(&chain, UnixTime::now()).is_err() {
                return;
            }
            checked = now;
        }
    }
}

async fn ask(supervisor: &Channel, report: RenewRequest) -> Result<RenewReply, TlsError> {
    match timeout(RENEW_TIMEOUT, CertificatesClient::new(Checked(supervisor.clone())).renew(report)).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(TlsError::Supervisor(Error::from_status(&status).to_string())),
        Err(_) => Err(TlsError::Supervisor("the supervisor does not answer".to_owned())),
    }
}

impl Tls for Credentials {
    fn identity(&self) -> Identity {
        self.identity()
    }

    fn host(&self) -> Option<String> {
        self.current().details.hosts.first().cloned()
    }

    fn accept(&self, io: Box<dyn Io>, protocol: &[u8]) -> BoxFuture<'static, io::Result<Accepted>> {
        // A client with a token may already expect the authority that was created a moment ago.
        if self.problem().is_none() {
            self.reload();
        }
        let (this, config) = (self.clone(), self.current().server_config(protocol));
        Box::pin(async move {
            let acceptor = TlsAcceptor::from(Arc::new(config.map_err(io::Error::other)?));
            let io = acceptor.accept(io).await.map_err(explained)?;
            let (loaded, chain) =
                (this.current(), io.get_ref().1.peer_certificates().unwrap_or_default().to_vec());
            Ok(match loaded.trust.client(&chain, UnixTime::now()) {
                Ok((identity, Details { key, until, .. })) => Accepted {
                    caller: Caller::Known { identity: identity.into(), key: key.as_str().into() },
                    io: this.revocable(io, key),
                    outdated: Box::pin(this.outdated(chain, until, loaded)),
                },
                Err(why) => Accepted {
                    io: Box::new(io),
                    caller: Caller::Unknown(why.into()),
                    outdated: Box::pin(pending()),
                },
            })
        })
    }

    fn connect(&self, io: Box<dyn Io>, server: Server) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let (this, loaded) = (self.clone(), self.current());
        Box::pin(async move {
            let own = Arc::new(SingleCertAndKey::from(loaded.own.clone()));
            let check = ServerCheck::Trusted(loaded.trust.clone(), server);
            let io = check.connect(io, |config| config.with_client_cert_resolver(own)).await?;
            let peer = io.get_ref().1.peer_certificates().and_then(|chain| Details::of(chain.first()?));
            Ok(this.revocable(io, peer.ok_or(io::ErrorKind::InvalidData)?.key))
        })
    }

    fn keep_renewed(&self, supervisor: Option<Channel>) -> BoxFuture<'static, !> {
        let this = self.clone();
        Box::pin(async move {
            if let Some(supervisor) = supervisor {
                this.renew_over(&supervisor).await;
            }
            let _only_one = this.0.renewing.lock().await;
            match this.channel_to_joined() {
                Some(supervisor) => this.renew_over(&supervisor).await,
                // The certificate is not from `wardkeep join`, so something else renews it.
                None => pending().await,
            }
        })
    }

    fn supervisors(&self) -> Vec<String> {
        self.0.state.lock().supervisors.clone()
    }
}
