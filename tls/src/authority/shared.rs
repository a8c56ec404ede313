//! An authority in a store that several supervisors share. It is encrypted there, so neither the database's operators nor
//! its backups can sign certificates.

use std::path::Path;

use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce},
    hkdf::{HKDF_SHA256, Salt},
    rand::{SecureRandom as _, SystemRandom},
};

use super::state::Authority;
use crate::{error::TlsError, files};

/// Fewest characters of a secret. It is not a password: nothing slows down guessing.
const SHORTEST_SECRET: usize = 32;

/// Where an encrypted authority is kept. All methods may block.
pub trait SharedStore: Send + Sync {
    /// What it is called in messages.
    fn name(&self) -> &str;

    /// Reads the authority. `None` if there is none, or if its version is `known`.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn read(&self, known: u64) -> Result<Option<Sealed>, TlsError>;

    /// Calls `change` once with the authority, while nobody else can change it. Stores the bytes that it returns.
    ///
    /// # Errors
    /// Fails if `change` does, or if the store cannot be read or written.
    fn change(
        &self,
        change: &mut dyn FnMut(Option<Sealed>) -> Result<Option<Vec<u8>>, TlsError>,
    ) -> Result<(), TlsError>;
}

/// An encrypted authority.
#[derive(Debug)]
pub struct Sealed {
    /// It is 1 at first, and grows with each change.
    pub version: u64,
    /// What [`Secret::seal`] has returned.
    pub bytes: Vec<u8>,
}

/// The key that encrypts an authority, with ChaCha20-Poly1305 (RFC 8439). It is derived with HKDF (RFC 5869).
pub struct Secret {
    key: LessSafeKey,
    /// `da87370` takes a byte order mark for a part of the secret. This key opens what it has sealed with one.
    with_mark: LessSafeKey,
}

impl Secret {
    /// Reads a file with at least 32 random characters.
    ///
    /// # Errors
    /// Fails if it cannot be read, or is shorter.
    pub fn read(file: &Path) -> Result<Self, TlsError> {
        let text = files::read(file)?;
        if text.trim().len() < SHORTEST_SECRET {
            let why =
                format!("a secret needs {SHORTEST_SECRET} characters; make one with `openssl rand -hex 32`");
            return Err(TlsError::file(file, why));
        }
        let key = |text: &str| {
            let key = Salt::new(HKDF_SHA256, b"wardkeep authority").extract(text.trim().as_bytes());
            let key = key.expand(&[], &CHACHA20_POLY1305).map_err(|why| TlsError::file(file, why))?;
            Ok::<_, TlsError>(LessSafeKey::new(key.into()))
        };
        Ok(Self { key: key(&text)?, with_mark: key(&format!("\u{feff}{text}"))? })
    }

    /// Encrypts an authority.
    ///
    /// # Errors
    /// Fails if the system has no random numbers.
    pub fn seal(&self, authority: &Authority) -> Result<Vec<u8>, TlsError> {
        let seal = || {
            let (mut nonce, mut bytes) = ([0; NONCE_LEN], serde_json::to_vec(authority).ok()?);
            SystemRandom::new().fill(&mut nonce).ok()?;
            self.key
                .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
                .ok()?;
            Some([nonce.as_slice(), &bytes].concat())
        };
        seal().ok_or_else(|| TlsError::Refused("cannot encrypt the authority".to_owned()))
    }

    /// Decrypts what [`seal`](Self::seal) has returned.
    ///
    /// # Errors
    /// Fails if that was with another secret, or if the bytes were changed.
    pub fn open(&self, sealed: &[u8]) -> Result<Authority, TlsError> {
        let open = |key: &LessSafeKey| {
            let (nonce, bytes) = sealed.split_first_chunk()?;
            let mut bytes = bytes.to_vec();
            let text =
                key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut bytes).ok()?;
            serde_json::from_slice(text).ok()
        };
        let why = "cannot decrypt the authority; use the same secret as when it was stored";
        open(&self.key).or_else(|| open(&self.with_mark)).ok_or_else(|| TlsError::Refused(why.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn a_secret_that_is_not_text_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [0x80; 2 * SHORTEST_SECRET]).unwrap();
        let refusal = Secret::read(file.path()).err().unwrap().to_string();
        assert!(refusal.contains("it is not text"), "{refusal}");
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_secret_but_what_was_sealed_with_one_still_opens() {
        let read = |text: String| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            Secret::read(file.path()).unwrap()
        };
        let text = "x".repeat(SHORTEST_SECRET);
        let (plain, marked) = (read(text.clone()), read(format!("\u{feff}{text}\r\n")));
        let authority =
            Authority::new("sup.example.com", Duration::from_secs(86_400), SystemTime::now()).unwrap();
        assert!(plain.open(&marked.seal(&authority).unwrap()).is_ok());
        let of_old_release = Secret { key: marked.with_mark, with_mark: marked.key };
        assert!(plain.open(&of_old_release.seal(&authority).unwrap()).is_ok());
    }
}
