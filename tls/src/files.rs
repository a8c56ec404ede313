//! The directory with the certificate of this machine. Its files have the names that Kubernetes and cert-manager use.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown, lchown},
    path::{Path, PathBuf},
};

use encoding_rs::UTF_8;
use nix::unistd::geteuid;
use wardkeep_proto::v1::CertificateFiles;

use crate::error::TlsError;

/// The certificate, and those that connect it to an authority.
pub(crate) const CERTIFICATE: &str = "tls.crt";
pub(crate) const KEY: &str = "tls.key";
/// The authorities to trust.
pub(crate) const AUTHORITIES: &str = "ca.crt";
/// The hashes of revoked keys. Optional.
pub(crate) const REVOKED: &str = "revoked";
/// The address of the supervisor that this machine has joined.
pub(crate) const SUPERVISOR: &str = "supervisor";
/// The addresses of all supervisors that it has been told of, one in each line. Optional.
pub(crate) const SUPERVISORS: &str = "supervisors";

pub(crate) const PUBLIC: u32 = 0o644;
pub(crate) const SECRET: u32 = 0o600;

/// Where certificates are by default: in `WARDKEEP_TLS_DIR` if that is set, else in `/etc/wardkeep/tls` for root, and
/// in `~/.config/wardkeep/tls` for other users.
pub fn default_dir() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let of_user = || {
        let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        config.filter(|_| !geteuid().is_root()).map(|config| config.join("wardkeep/tls"))
    };
    variable("WARDKEEP_TLS_DIR").or_else(of_user).unwrap_or_else(|| "/etc/wardkeep/tls".into())
}

/// Whether a directory has a certificate, usable or not.
pub fn has_certificate(dir: &Path) -> bool {
    dir.join(CERTIFICATE).exists()
}

/// The address of the supervisor that this machine has joined, such as `https://sup.example.com:7400`.
pub fn joined_supervisor(dir: &Path) -> Option<String> {
    let address = fs::read_to_string(dir.join(SUPERVISOR)).ok()?;
    Some(address.trim().to_owned()).filter(|address| !address.is_empty())
}

/// Changes whenever a file is replaced, edited, or gets another mode.
pub(crate) type Stamp = Option<(u64, u64, i64, i64)>;

pub(crate) fn stamp(path: &Path) -> Stamp {
    fs::metadata(path).ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

pub(crate) fn read(path: &Path) -> Result<String, TlsError> {
    let bytes = fs::read(path).map_err(|why| TlsError::file(path, why))?;
    let (text, _, is_damaged) = UTF_8.decode(&bytes);
    if is_damaged {
        return Err(TlsError::file(
            path,
            "it is not text; use PEM for certificates and keys, and hex for a secret",
        ));
    }
    Ok(text.into_owned())
}

/// Set it to `1` to use a key that other users can read.
const ALLOW_READABLE_KEY: &str = "WARDKEEP_ALLOW_READABLE_KEY";

/// Reads a private key. Like PostgreSQL, it refuses one that other users have access to, unless it is root's and only its
/// group may read it: Kubernetes mounts secrets like that. With `WARDKEEP_ALLOW_READABLE_KEY=1`, anyone may read it.
///
/// # Errors
/// Fails if the key cannot be read, or is not private.
pub fn read_secret(path: &Path) -> Result<String, TlsError> {
    let may_be_read =
        std::env::var_os(ALLOW_READABLE_KEY).is_some_and(|value| value == "1" || value == "true");
    if let Some(file) =
        fs::metadata(path).ok().filter(|file| !is_private(file.uid(), file.mode(), may_be_read))
    {
        let why = format!(
            "other users have access to this key (mode {:04o}); run `chmod 600` on it, mount it as root's with mode \
             0440, or set {ALLOW_READABLE_KEY}=1 if they can only read it",
            file.mode() & 0o777
        );
        return Err(TlsError::file(path, why));
    }
    read(path)
}

fn is_private(owner: u32, mode: u32, may_be_read: bool) -> bool {
    let forbidden = match (may_be_read, owner) {
        (true, _) => 0o022,
        (false, 0) => 0o037,
        (false, _) => 0o077,
    };
    mode & forbidden == 0
}

/// Reads everything but the key.
pub(crate) fn read_public(dir: &Path) -> Result<CertificateFiles, TlsError> {
    let revoked = dir.join(REVOKED);
    Ok(CertificateFiles {
        certificate: read(&dir.join(CERTIFICATE))?,
        authorities: read(&dir.join(AUTHORITIES))?,
        revoked: if revoked.exists() { read(&revoked)? } else { String::new() },
    })
}

/// Writes those of the files that have changed. The certificate comes last: without it, a machine has not joined.
pub(crate) fn write_public(dir: &Path, files: &CertificateFiles) -> Result<(), TlsError> {
    for (name, text) in
        [(AUTHORITIES, &files.authorities), (REVOKED, &files.revoked), (CERTIFICATE, &files.certificate)]
    {
        let path = dir.join(name);
        if read(&path).ok().as_ref() != Some(text) {
            write(&path, text, PUBLIC)?;
        }
    }
    Ok(())
}

/// Keeps other processes from changing the files of a directory, until the result is dropped.
pub(crate) fn lock(dir: &Path) -> Result<File, TlsError> {
    File::open(dir).and_then(|opened| opened.lock().map(|()| opened)).map_err(|why| TlsError::file(dir, why))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// What root creates belongs to the owner of the directory. Otherwise a daemon could not read its files after
/// `sudo wardkeep tls token`.
fn owner_for(path: &Path) -> io::Result<Option<u32>> {
    let owner = fs::metadata(parent(path))?.uid();
    Ok(geteuid().is_root().then_some(owner))
}

/// Creates a directory that only its owner can enter, unless it exists.
pub(crate) fn create_dir(dir: &Path) -> Result<(), TlsError> {
    let create = || {
        fs::create_dir_all(parent(dir))?;
        fs::DirBuilder::new().mode(0o700).create(dir)?;
        lchown(dir, owner_for(dir)?, None)
    };
    if dir.is_dir() { Ok(()) } else { create().map_err(|why| TlsError::file(dir, why)) }
}

/// Replaces a file at once, so that nobody reads half of it.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    let replace = || {
        let mut file =
            tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(parent(path))?;
        fchown(&file, owner_for(path)?, None)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(parent(path))?.sync_all()
    };
    replace().map_err(|why| TlsError::file(path, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_roots_key_may_be_read_by_its_group_and_no_key_written_by_others() {
        let accepted = |owner, may_be_read| {
            [0o600, 0o440, 0o640, 0o644, 0o660, 0o666]
                .map(|mode| u8::from(is_private(owner, mode, may_be_read)))
        };
        assert_eq!(accepted(1000, false), [1, 0, 0, 0, 0, 0]);
        assert_eq!(accepted(0, false), [1, 1, 1, 0, 0, 0]);
        assert_eq!(accepted(1000, true), [1, 1, 1, 1, 0, 0]);
    }
}
