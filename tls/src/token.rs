//! The token with which a machine joins.

use std::{fmt, path::Path, str::FromStr};

use crate::{error::TlsError, files};

/// What `wardkeep tls token` prints: `wk1.AUTHORITY.SECRET@HOST:PORT`. It names the authority, so a machine knows whom
/// it talks to before it sends the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The SHA-256 hash of the authority's public key, in hex.
    pub(crate) authority: String,
    pub(crate) secret: String,
    /// Host and port of the supervisor.
    pub supervisor: String,
}

impl Token {
    /// Reads a token from a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has something else in it.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        files::read(path)?.parse().map_err(|why| TlsError::file(path, why))
    }

    /// Writes the token to a file that only its owner can read.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), TlsError> {
        files::write(path, &format!("{self}\n"), files::SECRET)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wk1.{}.{}@{}", self.authority, self.secret, self.supervisor)
    }
}

/// Does not show the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("supervisor", &self.supervisor).finish_non_exhaustive()
    }
}

impl FromStr for Token {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
        let parts = || {
            let (hashes, supervisor) = text.trim().strip_prefix("wk1.")?.split_once('@')?;
            let (authority, secret) = hashes.split_once('.')?;
            supervisor.parse::<http::uri::Authority>().ok()?.port()?;
            let token =
                Self { authority: authority.into(), secret: secret.into(), supervisor: supervisor.into() };
            (authority.len() == 64 && secret.len() == 32).then_some(token)
        };
        let why = "this is not a whole token; one from `wardkeep tls token` looks like wk1.AUTHORITY.SECRET@HOST:PORT";
        parts().ok_or_else(|| TlsError::Refused(why.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_can_be_copied_and_pasted_but_not_in_part() {
        let text = format!("wk1.{}.{}@[::1]:7400", "a".repeat(64), "5".repeat(32));
        let token: Token = format!(" {text}\r\n").parse().unwrap();
        assert_eq!(token.to_string(), text);
        assert!(!format!("{token:?}").contains("555"));
        for bad in ["", &text[1..], &text[..80], &text.replacen('a', "", 1), &text.replace(":7400", "")] {
            assert!(bad.parse::<Token>().is_err(), "{bad}");
        }
    }
}
