//! Gets the first certificate of a machine, in exchange for a token.

use std::{error::Error as _, path::Path, time::Duration};

use nix::unistd::{AccessFlags, access};
use rcgen::{PublicKeyData as _, SigningKey as _};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};
use wardkeep_proto::{
    Error,
    checked::Checked,
    identity::{Identity, Role},
    supervisors::Supervisors,
    tls::{Io, connector_with},
    v1::{JoinRequest, ProjectMarks, certificates_client::CertificatesClient},
};

use crate::{
    authority::AuthorityFile,
    certificate::new_key,
    credentials::Credentials,
    error::TlsError,
    files::{self, KEY, PUBLIC, SECRET, SUPERVISOR, SUPERVISORS},
    token::Token,
    verify::ServerCheck,
};

/// How long the supervisor may take to answer, and how long [`join_if_needed`] waits for it to start.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Gets a certificate for `name`, and writes it to `dir`. The private key never leaves this machine. `hosts` are names by
/// which clients in other languages reach a node, in addition to its IP address.
///
/// # Errors
/// The outer error is one of this machine: the name is not valid, or the files cannot be written. The inner one is that
/// of the call: the supervisor cannot be reached, is not the one of the token, or refuses.
pub async fn join(
    token: &Token,
    name: &str,
    hosts: &[String],
    dir: &Path,
) -> Result<Result<Credentials, Status>, Error> {
    join_as(false, None, token, name, hosts, dir).await
}

/// Like [`join`], for the node of `wardkeep up`.
///
/// # Errors
/// Like [`join`].
#[doc(hidden)]
pub async fn join_as_up(
    token: &Token,
    project: Option<ProjectMarks>,
    name: &str,
    hosts: &[String],
    dir: &Path,
) -> Result<Result<Credentials, Status>, Error> {
    join_as(true, project, token, name, hosts, dir).await
}

async fn join_as(
    up: bool,
    project: Option<ProjectMarks>,
    token: &Token,
    name: &str,
    hosts: &[String],
    dir: &Path,
) -> Result<Result<Credentials, Status>, Error> {
    // Checked first, so that the token is not used up in vain.
    Identity::new("any", Role::Node, name).map_err(TlsError::from)?;
    if AuthorityFile::of(dir).exists() {
        let why = "it has the supervisor's authority; to join from this machine, name another directory with --tls-dir";
        return Err(TlsError::file(dir, why).into());
    }
    files::create_dir(dir)?;
    access(dir, AccessFlags::W_OK).map_err(|why| TlsError::file(dir, why.desc()))?;

    let authority = token.authority.clone();
    let connector = connector_with(move |io| {
        let opening =
            ServerCheck::Pinned(authority.clone()).connect(io, |config| config.with_no_client_auth());
        Box::pin(async move { Ok(Box::new(opening.await?) as Box<dyn Io>) })
    });
    let supervisor = format!("https://{}", token.supervisor);
    let channel = Supervisors::parse(&supervisor)?.channel(Some(connector))?;
    let key = new_key()?;
    let mut request = Request::new(JoinRequest {
        secret: token.secret.clone(),
        name: name.to_owned(),
        hosts: hosts.to_vec(),
        public_key: key.der_bytes().to_vec(),
        signature: key.sign(token.secret.as_bytes()).map_err(TlsError::from)?,
        up,
        project,
    });
    request.set_timeout(TIMEOUT);
    let issued = match CertificatesClient::new(Checked(channel)).join(request).await {
        Ok(issued) => issued.into_inner(),
        Err(status) => return Ok(Err(status)),
    };
    let _lock = files::lock(dir)?;
    files::write(&dir.join(SUPERVISOR), &format!("{supervisor}\n"), PUBLIC)?;
    // They may be those of another fleet.
    _ = std::fs::remove_file(dir.join(SUPERVISORS));
    files::write(&dir.join(KEY), &key.serialize_pem(), SECRET)?;
    files::write_public(dir, &issued)?;
    Ok(Ok(Credentials::open(dir)?))
}

/// For containers: uses the certificate in `dir` if it is valid and for `name`. Otherwise it joins with the token in
/// `token_file`, and with the name of this machine as its host. It waits up to 30 s for the supervisor to start.
///
/// # Errors
/// Fails if the token cannot be read, or like [`join`].
pub async fn join_if_needed(token_file: &Path, name: &str, dir: &Path) -> Result<Credentials, Error> {
    if let Some(known) =
        Credentials::open(dir).ok().filter(|it| it.identity().name() == name && it.check().is_ok())
    {
        return Ok(known);
    }
    let (token, begun) = (Token::read(token_file)?, Instant::now());
    loop {
        match join(&token, name, &[wardkeep_proto::machine_name().to_owned()], dir).await? {
            // Only a failure of the connection has a source.
            Err(status) if status.source().is_some() && begun.elapsed() < TIMEOUT => {
                sleep(Duration::from_millis(250)).await
            }
            joined => return joined.map_err(|status| Error::from_status(&status)),
        }
    }
}
