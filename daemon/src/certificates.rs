//! The supervisor's certificate and its authority while it runs, and what `wardkeep status` says about certificates.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep},
};
use wardkeep_proto::{
    identity::{Identity, Role},
    sync::Mutex,
    v1::{self, EventKind},
};
use wardkeep_tls::{
    Credentials, Details, TlsError,
    authority::{Authority, AuthorityFile, Change},
    utc,
};

use crate::fleet::messages::FleetMessage;

/// How often to look whether a command has changed the authority.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Machines that run report twice within this time.
const REPORT_LIFETIME: Duration = Duration::from_secs(70);

const YEAR: Duration = Duration::from_hours(365 * 24);

/// See the [module](self).
pub(crate) struct Certificates {
    pub(crate) own: Credentials,
    file: AuthorityFile,
    /// `None`: the certificates are from somebody else's authority.
    pub(crate) authority: watch::Sender<Option<Arc<Authority>>>,
    /// Why the authority's file cannot be used.
    failure: watch::Sender<Option<String>>,
    pub(crate) secret_failures: watch::Sender<SecretFailures>,
    /// By role and name.
    reports: Mutex<BTreeMap<String, Report>>,
}

/// Why tokens cannot be put into the Secrets from which pods join.
#[derive(Clone, Default)]
pub(crate) struct SecretFailures {
    pub(crate) texts: Vec<String>,
    pub(crate) are_problems: bool,
}

/// What a machine has said about its certificate.
struct Report {
    at: Instant,
    used: Details,
    problem: String,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.own.fmt(f)
    }
}

impl Certificates {
    pub(crate) fn open(file: AuthorityFile) -> Result<Arc<Self>, TlsError> {
        let dir = file.dir();
        // Any change renews the supervisor's certificate, which may have expired while it was down.
        let authority =
            file.exists().then(|| file.change(SystemTime::now(), |_| Ok(())).and_then(|()| file.read()));
        let authority = watch::Sender::new(authority.transpose()?);
        let own = Credentials::open(dir)?;
        if own.identity().role() != Role::Supervisor {
            let (dir, identity) = (dir.display(), own.identity());
            return Err(TlsError::Refused(format!(
                "the certificate in {dir} is for {identity}, not for a supervisor"
            )));
        }
        Ok(Arc::new(Self {
            own,
            file,
            authority,
            failure: Default::default(),
            secret_failures: Default::default(),
            reports: Mutex::default(),
        }))
    }

    /// Works with the authority's file on a thread that may block.
    pub(crate) async fn with_file<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&AuthorityFile) -> Result<T, TlsError> + Send + 'static,
    ) -> Result<T, TlsError> {
        let this = self.clone();
        let done = spawn_blocking(move || work(&this.file)).await;
        done.unwrap_or_else(|why| Err(TlsError::File { path: self.file.path(), why: why.to_string() }))
    }

    pub(crate) fn report(&self, from: &Identity, used: Details, problem: String) {
        self.reports.lock().insert(from.to_string(), Report { at: Instant::now(), used, problem });
    }

    /// Keeps the authority and the supervisor's certificate up to date, and puts changes into the history while
    /// there is a fleet.
    pub(crate) async fn follow(
        self: Arc<Self>,
        fleet: watch::Receiver<Option<mpsc::Sender<FleetMessage>>>,
    ) -> ! {
        loop {
            self.reports.lock().retain(|_, report| report.at.elapsed() < REPORT_LIFETIME);
            if self.authority.borrow().is_some() {
                let (this, fleet) = (self.clone(), fleet.borrow().clone());
                let leads = fleet.is_some();
                let changes = self.with_file(move |_| this.update(leads, SystemTime::now())).await;
                let failure = changes.as_ref().err().map(|why| format!("cannot use the authority: {why}"));
                if self.failure.send_replace(failure.clone()) != failure {
                    failure.inspect(|why| tracing::error!("{why}"));
                }
                for (Change { actor, node, text }, fleet) in
                    changes.into_iter().flatten().zip(fleet.iter().cycle())
                {
                    // This fails only while the supervisor shuts down.
                    let _ = fleet
                        .send(FleetMessage::Record { kind: EventKind::Certificate, node, text, actor })
                        .await;
                }
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Reads the authority's file, and publishes it if it has changed.
    pub(crate) fn read(&self) -> Result<Arc<Authority>, TlsError> {
        let new = self.file.read()?;
        self.authority
            .send_if_modified(|known| !known.replace(new.clone()).is_some_and(|old| Arc::ptr_eq(&old, &new)));
        Ok(new)
    }

    /// Writes what all machines have reported at once: during a rotation, they all renew within a second. If
    /// this supervisor `leads`, takes the changes for the history.
    fn update(&self, leads: bool, now: SystemTime) -> Result<Vec<Change>, TlsError> {
        let authority = self.read()?;
        let news: Vec<_> = self
            .reports
            .lock()
            .values()
            .map(|it| &it.used)
            .filter(|used| authority.is_news(used, now))
            .cloned()
            .collect();
        if news.is_empty()
            && (!leads || authority.changes.is_empty())
            && !authority.is_due(&self.own.details(), now)
        {
            return Ok(Vec::new());
        }
        let changes = self.file.change(now, |authority| {
            news.iter().for_each(|used| authority.note_used(used, now));
            Ok(if leads { authority.changes.drain(..).collect() } else { Vec::new() })
        });
        self.own.reload();
        changes
    }

    /// What needs attention now, and what will.
    pub(crate) fn findings(&self, nodes: &[v1::Node]) -> (Vec<String>, Vec<String>) {
        let (now, authority) = (SystemTime::now(), self.authority.borrow().clone());
        let mut problems = Vec::from_iter(self.failure.borrow().clone());
        let mut notices = Vec::new();
        match self.secret_failures.borrow().clone() {
            SecretFailures { texts, are_problems: true } => problems.extend(texts),
            SecretFailures { texts, .. } => notices.extend(texts),
        }
        let own = Report {
            at: Instant::now(),
            used: self.own.details(),
            problem: self.own.problem().unwrap_or_default(),
        };
        let reports = self.reports.lock();
        let running =
            reports.iter().map(|(name, report)| (name.as_str(), report)).chain([("the supervisor", &own)]);
        for (name, Report { used, problem, .. }) in running {
            if !problem.is_empty() {
                problems.push(format!("{name} cannot use or store its new certificate: {problem}"));
            }
            // Other authorities renew after two thirds of the lifetime at the latest.
            let line = expiry(name, used.until, used.lifetime() / 4, now).filter(|_| authority.is_none());
            if used.until < now { &mut problems } else { &mut notices }
                .extend(line.map(|line| line + "; replace its files"));
        }
        let root = self.own.authority();
        let remedy =
            if authority.is_some() { "; run `wardkeep tls rotate`" } else { "; add a new one to ca.crt" };
        notices.extend(
            expiry("the authority", root.until, YEAR.min(root.lifetime() / 4), now).map(|line| line + remedy),
        );
        notices.extend(authority.iter().flat_map(|authority| notices_of(authority, now)));
        let away =
            nodes.iter().filter(|node| !node.attending && !node.left).filter_map(|node| node.info.as_ref());
        for v1::NodeInfo { name, .. } in away.filter(|node| node.uri.starts_with("https://")) {
            if authority.as_ref().is_some_and(|it| !it.is_member(&format!("node/{name}"))) {
                problems.push(format!(
                    "the certificate of node/{name} was revoked; to let it back in, run `wardkeep join` there"
                ));
            }
        }
        (problems, notices)
    }
}

/// A phrase about a certificate that has expired, or expires within the time `warning`.
fn expiry(owner: &str, until: SystemTime, warning: Duration, now: SystemTime) -> Option<String> {
    let verb = if until < now { "expired" } else { "expires" };
    (until < now + warning).then(|| format!("the certificate of {owner} {verb} at {}", utc(until)))
}

/// Members that are late with their renewal, and a rotation that is not finished.
fn notices_of(authority: &Authority, now: SystemTime) -> Vec<String> {
    let lasting = authority.members(now).filter(|(name, _)| !authority.is_ephemeral(name));
    let late = lasting.filter_map(|(name, member)| {
        let line = expiry(name, member.until, authority.lifetime() / 2, now)?;
        let remedy = if member.until < now { "join" } else { "tls renew" };
        Some(format!("{line}; run `wardkeep {remedy}` there, or `wardkeep tls revoke {name}` if it is gone"))
    });
    let rotation = authority.not_rotated(now).map(|waiting| match waiting.len() {
        0 => "all machines use the new authority; run `wardkeep tls rotate --finish`".to_owned(),
        some => format!("the rotation of the authority waits for {some} more; see `wardkeep tls ls`"),
    });
    rotation.into_iter().chain(late).collect()
}
