//! Finds out who has opened a connection. A server with TLS also takes plaintext on the same port: from its own user, for
//! health checks, and to tell others what to do.

use std::{future::pending, io, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};
use wardkeep_proto::{
    sync::Mutex,
    tls::{Accepted, Caller, Io, Tls},
};

use crate::{peer::Peer, preface, throttle::Throttle};

/// Does the handshakes of one listener, and logs those that fail. Cheap to clone.
#[derive(Clone)]
pub struct Handshakes {
    tls: Option<Arc<dyn Tls>>,
    protocol: &'static [u8],
    limit: Duration,
    warnings: Arc<Mutex<Throttle<20, 1, 60>>>,
}

/// A connection after its handshake.
pub struct Opened {
    /// The stream, decrypted if it has TLS.
    pub io: Box<dyn Io>,
    /// Whether it has TLS.
    pub is_encrypted: bool,
    /// `None` if the caller needs no certificate: the server has no TLS, or this is plaintext from root or its own user.
    pub caller: Option<Caller>,
    /// Completes when the caller's certificate is no longer valid.
    pub outdated: BoxFuture<'static, ()>,
}

impl Handshakes {
    /// `protocol` is its ALPN name, and `limit` is how long a handshake may take.
    pub fn new(tls: Option<Arc<dyn Tls>>, protocol: &'static [u8], limit: Duration) -> Self {
        Self { tls, protocol, limit, warnings: Arc::default() }
    }

    /// Does a handshake if the server has TLS and the client begins one.
    ///
    /// # Errors
    /// Fails if the handshake does, or takes too long.
    pub async fn open(&self, io: impl Io, peer: Peer) -> io::Result<Opened> {
        let plaintext =
            |io, caller| Opened { io, is_encrypted: false, caller, outdated: Box::pin(pending()) };
        let Some(tls) = &self.tls else { return Ok(plaintext(Box::new(io), None)) };
        let opening = async {
            let greeted = preface::read(Box::new(io)).await?;
            if !greeted.is_tls() {
                let why = "it does not use TLS; connect to https://, with a certificate from `wardkeep join`";
                return Ok(plaintext(
                    greeted.rewind(),
                    (!peer.is_own()).then(|| Caller::Unknown(why.into())),
                ));
            }
            let Accepted { io, caller, outdated } = tls.accept(greeted.rewind(), self.protocol).await?;
            Ok(Opened { io, is_encrypted: true, caller: Some(caller), outdated })
        };
        let late = |_| {
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("no TLS handshake within {:?}", self.limit)))
        };
        timeout(self.limit, opening).await.unwrap_or_else(late).inspect_err(|error| {
            // Probes of load balancers just close the connection.
            if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::TimedOut) {
                self.warn(peer, &error.to_string());
            }
        })
    }

    /// Logs why a connection is closed, unless that was done within the last minute.
    pub(crate) fn warn(&self, peer: Peer, why: &str) {
        let from = match peer {
            Peer::User(user) => format!("UID {user} on this machine"),
            Peer::Address(Some(address)) => address.to_string(),
            Peer::Address(None) => "an unknown address".to_owned(),
        };
        let line = format!("closed a connection from {from}: {why:.300}");
        if self.warnings.lock().admits(&line, Instant::now()) {
            tracing::warn!("{line}");
        }
    }
}
