//! Keeps an authority on disk, and the certificate of its supervisor up to date. All methods may block.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rcgen::{KeyPair, PublicKeyData as _};
use wardkeep_proto::{identity::Role, sync::Mutex};

use super::{
    shared::{Sealed, Secret, SharedStore},
    state::Authority,
};
use crate::{
    certificate::{Details, new_key},
    error::TlsError,
    files::{self, CERTIFICATE, KEY, SECRET, Stamp},
};

const FILE: &str = "authority.json";

/// The file `authority.json` in a directory with certificates, or its equivalent in a [`SharedStore`]. Several processes
/// can use it at the same time.
pub struct AuthorityFile {
    dir: PathBuf,
    shared: Option<(Box<dyn SharedStore>, Option<Secret>)>,
    last_read: Mutex<Option<(Stamp, Arc<Authority>)>>,
}

impl AuthorityFile {
    /// The file in this directory. It need not exist.
    pub fn of(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), shared: None, last_read: Mutex::default() }
    }

    /// The authority in a store, where it is encrypted with `secret`. The supervisor's certificate is in `dir`.
    pub fn shared(dir: &Path, store: Box<dyn SharedStore>, secret: Option<Secret>) -> Self {
        Self { shared: Some((store, secret)), ..Self::of(dir) }
    }

    /// The directory with the supervisor's certificate.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Where it is.
    pub fn path(&self) -> PathBuf {
        self.shared.as_ref().map_or_else(|| self.dir.join(FILE), |(store, _)| store.name().into())
    }

    /// Whether there is an authority. If that is not known, this is true, and [`read`](Self::read) says why.
    pub fn exists(&self) -> bool {
        match &self.shared {
            Some((store, _)) => !matches!(store.read(0), Ok(None)),
            None => self.path().exists(),
        }
    }

    /// Stores a new authority. Returns `false`, and changes nothing, if there is one for the same address.
    ///
    /// # Errors
    /// Fails if the directory has another authority or certificate, or cannot be written.
    pub fn create(&self, authority: &Authority, now: SystemTime) -> Result<bool, TlsError> {
        files::create_dir(&self.dir)?;
        let _lock = files::lock(&self.dir)?;
        let mut is_new = false;
        self.replace(|known| match known {
            Some(known) if known.address() == authority.address() => Ok(None),
            Some(known) => {
                let other = match self.shared {
                    Some(_) => "database",
                    None => "directory with --tls-dir, or to start over, move this directory away",
                };
                let why = format!(
                    "this is the authority of {}; for a second one, name another {other}",
                    known.address()
                );
                Err(TlsError::file(self.path(), why))
            }
            None if files::has_certificate(&self.dir) && self.shared.is_none() => Err(self.is_taken()),
            None => {
                self.check_dir()?;
                is_new = true;
                Ok(Some(authority.clone()))
            }
        })?;
        if is_new {
            self.renew_supervisor(authority, now)?;
        }
        Ok(is_new)
    }

    /// Reads the authority. If the file has not changed, this is cheap and returns the same `Arc`.
    ///
    /// # Errors
    /// Fails if the file is missing or damaged, or if other users can read it.
    pub fn read(&self) -> Result<Arc<Authority>, TlsError> {
        let mut last = self.last_read.lock();
        let Some((store, _)) = &self.shared else {
            let stamp = files::stamp(&self.path());
            return match &*last {
                Some((read_at, authority)) if *read_at == stamp => Ok(authority.clone()),
                _ => Ok(last.insert((stamp, Arc::new(self.parse()?))).1.clone()),
            };
        };
        let known = last.as_ref().and_then(|(stamp, _)| *stamp).map_or(0, |(version, ..)| version);
        if let Some(sealed) = store.read(known)? {
            let authority = self.unseal(&sealed)?;
            // Whoever has changed it could not write the files of this machine: revoked keys, for example.
            if known > 0 {
                let _lock = files::lock(&self.dir)?;
                self.renew_supervisor(&authority, SystemTime::now())?;
            }
            *last = Some((Some((sealed.version, 0, 0, 0)), Arc::new(authority)));
        }
        last.as_ref().map(|(_, authority)| authority.clone()).ok_or_else(|| self.is_missing())
    }

    /// Changes the authority. When this returns, the change is on disk, and the supervisor's own files are up to date.
    ///
    /// # Errors
    /// Fails if `change` does, or if the files cannot be read or written.
    pub fn change<T>(
        &self,
        now: SystemTime,
        change: impl FnOnce(&mut Authority) -> Result<T, TlsError>,
    ) -> Result<T, TlsError> {
        if self.shared.is_some() {
            files::create_dir(&self.dir)?;
            self.check_dir()?;
        }
        let _lock = files::lock(&self.dir)?;
        let mut changed = None;
        self.replace(|before| {
            let before = before.ok_or_else(|| self.is_missing())?;
            let mut authority = before.clone();
            authority.trim(now);
            let result = change(&mut authority)?;
            let new = (authority != before).then(|| authority.clone());
            changed = Some((authority, result));
            Ok(new)
        })?;
        let (authority, result) = changed.ok_or_else(|| self.is_missing())?;
        self.renew_supervisor(&authority, now).map(|()| result)
    }

    /// Passes the stored authority to `new`, and stores what that returns. The directory must be locked.
    fn replace(
        &self,
        new: impl FnOnce(Option<Authority>) -> Result<Option<Authority>, TlsError>,
    ) -> Result<(), TlsError> {
        let Some((store, _)) = &self.shared else {
            let before = self.exists().then(|| self.parse()).transpose()?;
            return new(before)?.map_or(Ok(()), |authority| self.write(&authority));
        };
        let mut new = Some(new);
        store.change(&mut |before| {
            let before = before.map(|sealed| self.unseal(&sealed)).transpose()?;
            let after = new.take().map(|new| new(before)).transpose()?.flatten();
            after.map(|authority| self.secret()?.seal(&authority)).transpose()
        })
    }

    fn secret(&self) -> Result<&Secret, TlsError> {
        let secret = self.shared.as_ref().and_then(|(_, secret)| secret.as_ref());
        secret.ok_or_else(|| {
            TlsError::file(
                self.path(),
                "its authority is encrypted; name the secret with --store-secret-file",
            )
        })
    }

    fn unseal(&self, sealed: &Sealed) -> Result<Authority, TlsError> {
        self.secret()?.open(&sealed.bytes).map_err(|why| TlsError::file(self.path(), why))
    }

    /// Keeps the supervisor's certificate from replacing that of a node or a person.
    fn check_dir(&self) -> Result<(), TlsError> {
        let own = files::read(&self.dir.join(CERTIFICATE)).ok().and_then(|pem| Details::of_pem(&pem));
        match own.map(|own| own.identity) {
            Some(Ok(identity)) if identity.role() != Role::Supervisor => Err(self.is_taken()),
            _ => Ok(()),
        }
    }

    fn is_taken(&self) -> TlsError {
        TlsError::file(
            &self.dir,
            "it has a certificate already; move it away, or name another directory with --tls-dir",
        )
    }

    fn is_missing(&self) -> TlsError {
        TlsError::file(self.path(), "there is no authority; create one with `wardkeep tls init`")
    }

    fn parse(&self) -> Result<Authority, TlsError> {
        let parsed = serde_json::from_str(&files::read_secret(&self.path())?);
        // The parser's own message may quote the key.
        parsed.map_err(|why| {
            TlsError::file(self.path(), format!("damaged at line {}; restore it from a backup", why.line()))
        })
    }

    fn write(&self, authority: &Authority) -> Result<(), TlsError> {
        let text = serde_json::to_string_pretty(authority).map_err(|why| TlsError::file(self.path(), why))?;
        files::write(&self.path(), &text, SECRET)
    }

    /// Also creates what is missing, so a backup needs only the authority's file.
    fn renew_supervisor(&self, authority: &Authority, now: SystemTime) -> Result<(), TlsError> {
        let path = self.dir.join(KEY);
        if !path.exists() {
            files::write(&path, &new_key()?.serialize_pem(), SECRET)?;
        }
        let key = KeyPair::from_pem(&files::read_secret(&path)?);
        let key = key.map_err(|_| TlsError::file(&path, "not a private key; delete it to get a new one"))?;
        let mut certificate = files::read(&self.dir.join(CERTIFICATE)).unwrap_or_default();
        if Details::of_pem(&certificate)
            .is_none_or(|own| own.public_key != key.der_bytes() || authority.is_due(&own, now))
        {
            certificate = authority.sign_for_supervisor(key.der_bytes(), now)?;
        }
        files::write_public(&self.dir, &authority.files(certificate))
    }
}
