//! Keeps an authority on disk, and the certificate of its supervisor up to date. All methods may block.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

use rcgen::{KeyPair, PublicKeyData as _};

use super::state::Authority;
use crate::{
    certificate::{Details, new_key},
    error::TlsError,
    files::{self, CERTIFICATE, KEY, SECRET, Stamp},
};

const FILE: &str = "authority.json";

/// The file `authority.json` in a directory with certificates. Several processes can use it at the same time.
pub struct AuthorityFile {
    dir: PathBuf,
    last_read: Mutex<Option<(Stamp, Arc<Authority>)>>,
}

impl AuthorityFile {
    /// The file in this directory. It need not exist.
    pub fn of(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), last_read: Mutex::default() }
    }

    /// Where it is.
    pub fn path(&self) -> PathBuf {
        self.dir.join(FILE)
    }

    /// Whether the directory has an authority.
    pub fn exists(&self) -> bool {
        self.path().exists()
    }

    /// Stores a new authority. Returns `false`, and changes nothing, if there is one for the same address.
    ///
    /// # Errors
    /// Fails if the directory has another authority or certificate, or cannot be written.
    pub fn create(&self, authority: &Authority, now: SystemTime) -> Result<bool, TlsError> {
        files::create_dir(&self.dir)?;
        let _lock = files::lock(&self.dir)?;
        if self.exists() {
            let known = self.parse()?;
            let why = format!(
                "this is the authority of {}; for a second one, name another directory with --tls-dir",
                known.address()
            );
            return if known.address() == authority.address() {
                Ok(false)
            } else {
                Err(TlsError::file(self.path(), why))
            };
        }
        if files::has_certificate(&self.dir) {
            let why = "it has a certificate already; move it away, or name another directory with --tls-dir";
            return Err(TlsError::file(&self.dir, why));
        }
        self.write(authority)?;
        self.renew_supervisor(authority, now).map(|()| true)
    }

    /// Reads the authority. If the file has not changed, this is cheap and returns the same `Arc`.
    ///
    /// # Errors
    /// Fails if the file is missing or damaged, or if other users can read it.
    pub fn read(&self) -> Result<Arc<Authority>, TlsError> {
        let mut last = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = files::stamp(&self.path());
        match &*last {
            Some((read_at, authority)) if *read_at == stamp => Ok(authority.clone()),
            _ => Ok(last.insert((stamp, Arc::new(self.parse()?))).1.clone()),
        }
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
        let _lock = files::lock(&self.dir)?;
        let before = self.parse()?;
        let mut authority = before.clone();
        authority.trim(now);
        let result = change(&mut authority)?;
        if authority != before {
            self.write(&authority)?;
        }
        self.renew_supervisor(&authority, now).map(|()| result)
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
