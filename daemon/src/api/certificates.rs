//! `Certificates`: lets machines join, and renews their certificates.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::FutureExt as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use wardkeep_proto::{
    Error,
    endpoint::{address, is_tls},
    identity::Role,
    tls::Caller,
    v1,
};
use wardkeep_server::access::Denied;
use wardkeep_tls::{Details, TlsError, authority::Authority};

use crate::{
    api::{Answer, truncate},
    certificates::Certificates,
};

/// How long `Renew` waits for something new.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// See the [module](self).
pub(crate) struct Api {
    /// `None`: the supervisor has no TLS.
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// That of `wardkeep up`.
    pub(crate) project: Option<v1::ProjectMarks>,
    /// Ends the waits of callers.
    pub(crate) stop: CancellationToken,
    pub(crate) leadership: watch::Receiver<v1::Leadership>,
}

/// As many as a machine remembers.
const MOST_SUPERVISORS: usize = 16;

/// All supervisors of the store, if the caller does not know one of them.
fn news_of_supervisors(
    seen: &v1::Leadership,
    known: Option<&v1::SupervisorAddresses>,
) -> Option<v1::SupervisorAddresses> {
    let known = &known?.addresses;
    let all = std::iter::once(&seen.leader).chain(seen.standbys.iter().map(|standby| &standby.address));
    let is_usable = |text: &&String| address(text).is_ok_and(|uri| is_tls(&uri));
    let addresses = Vec::from_iter(all.filter(is_usable).take(MOST_SUPERVISORS).cloned());
    addresses.iter().any(|it| !known.contains(it)).then_some(v1::SupervisorAddresses { addresses })
}

fn refused(why: &str) -> Status {
    Error::from(TlsError::Refused(why.to_owned())).into()
}

#[tonic::async_trait]
impl v1::certificates_server::Certificates for Api {
    async fn join(&self, request: Request<v1::JoinRequest>) -> Answer<v1::CertificateFiles> {
        let from = request.remote_addr().map(|address| address.ip().to_canonical());
        let (_, extensions, request) = request.into_parts();
        let deny =
            |why: &str| Error::from(Denied::unknown(&extensions, "wardkeep.v1.Certificates/Join", why));
        let certificates = self.certificates.as_ref().filter(|it| it.authority.borrow().is_some());
        let (certificates, from) =
            certificates.zip(from).ok_or_else(|| deny("this supervisor has no authority"))?;
        let (this, now) = (certificates.clone(), SystemTime::now());
        let other_project = self
            .project
            .as_ref()
            .zip(request.project.as_ref())
            .and_then(|(ours, theirs)| why_other_project(ours, theirs));
        let joined = certificates.with_file(move |file| {
            // Without the lock, so that wrong tokens hold up nobody.
            if let Err(why) = this.read()?.grant(&request.secret, now) {
                return Ok(Err(why.to_string()));
            }
            if let Some(why) = other_project {
                return Ok(Err(why));
            }
            let files = file.change(now, |authority| authority.join(&request, from, now))?;
            // The new member may call `Renew` at once.
            this.read().map(|_| Ok(files))
        });
        Ok(Response::new(joined.await.map_err(Error::from)?.map_err(|why| deny(&why))?))
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Answer<v1::RenewReply> {
        let (_, extensions, mut request) = request.into_parts();
        let (Some(certificates), Some(Caller::Known { identity, key })) =
            (&self.certificates, extensions.get())
        else {
            return Err(refused("certificates are renewed only over TLS; connect to https://"));
        };
        // Other authorities may change the key at each renewal. Nothing is signed for those.
        let signs = certificates.authority.borrow().is_some();
        let is_own =
            |used: &Details| (used.key == **key || !signs) && used.identity.as_ref() == Ok(&**identity);
        let used = Details::of(&request.certificate).filter(is_own);
        let used =
            used.ok_or_else(|| refused("this connection was opened with another key; open a new one"))?;
        truncate::sentence(&mut request.problem);
        if !request.wait {
            // The caller may have changed the authority a moment ago. If the file is damaged, `status` says so.
            let this = certificates.clone();
            let _ = certificates.with_file(move |_| this.read()).await;
        }
        certificates.report(identity, used.clone(), request.problem);
        let now = SystemTime::now();
        if !request.wait && certificates.authority.borrow().as_ref().is_some_and(|it| it.is_news(&used, now))
        {
            // After `tls renew`, a script may finish the rotation at once.
            let used = used.clone();
            let note = move |authority: &mut Authority| {
                authority.note_used(&used, now);
                Ok(())
            };
            certificates.with_file(move |file| file.change(now, note)).await.map_err(Error::from)?;
        }
        let (begun, mut authority) = (Instant::now(), certificates.authority.subscribe());
        let mut leadership = self.leadership.clone();
        loop {
            // The supervisor's own certificate is renewed on its disk.
            let current =
                authority.borrow_and_update().clone().filter(|_| identity.role() != Role::Supervisor);
            let now = SystemTime::now();
            let files = current
                .map(|it| it.renew(&used, &request.trust_hash, now))
                .transpose()
                .map_err(Error::from)?
                .flatten();
            let left = LONGEST_WAIT.saturating_sub(begun.elapsed());
            let news = |seen: &v1::Leadership| news_of_supervisors(seen, request.supervisors.as_ref());
            let supervisors = news(&leadership.borrow_and_update());
            if files.is_some() || supervisors.is_some() || !request.wait || left.is_zero() {
                return Ok(Response::new(v1::RenewReply { files, supervisors }));
            }
            tokio::select! {
                () = self.stop.cancelled() => return Ok(Response::new(v1::RenewReply::default())),
                _ = authority.changed() => {}
                true = leadership.wait_for(|seen| news(seen).is_some()).map(|seen| seen.is_ok()) => {}
                () = sleep(used.renew_at().duration_since(now).unwrap_or(left).min(left)) => {}
            }
        }
    }
}

fn why_other_project(ours: &v1::ProjectMarks, theirs: &v1::ProjectMarks) -> Option<String> {
    let has_same_file = !ours.file_hash.is_empty() && ours.file_hash == theirs.file_hash;
    (ours.name != theirs.name && !has_same_file).then(|| {
        format!(
            "the token is for the project {0:?}, and this is {1:.60?} with another file; if they are the same, write project = {0:?} under [supervisor]",
            ours.name, theirs.name
        )
    })
}
