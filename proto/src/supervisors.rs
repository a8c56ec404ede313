//! Finds the best of several supervisors that share a store.
//!
//! Each of them passes calls on to the leader, so any will do. But one may be frozen or cut off, and the leader saves a
//! hop. So all addresses are asked for the gRPC health of [`LEADERSHIP`], and the best answer wins.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, Uri};
use tokio::{net::lookup_host, time::timeout};
use tonic::transport::{Channel, Endpoint};
use tower::{BoxError, ServiceExt as _, service_fn};

use crate::{
    Error,
    endpoint::{BadAddress, address, is_tls, node_endpoint, port, tcp_connector, tls_endpoint},
    tls::{Connector, Server, Tls, bare_host, boxed, connector, encrypts},
};

/// The service whose gRPC health says what a supervisor does: `SERVING` if it leads, `NOT_SERVING` if it stands by, and
/// `UNKNOWN` if it cannot reach a leader.
pub const LEADERSHIP: &str = "wardkeep.v1.Stewardship";

/// How long to wait for a better answer after the first one.
const BETTER_ANSWER_WAIT: Duration = Duration::from_millis(250);

/// Most addresses that are asked at the same time.
const AT_A_TIME: usize = 32;

/// The addresses of one or more supervisors.
///
/// ```
/// use wardkeep_proto::supervisors::Supervisors;
///
/// let supervisors = Supervisors::parse("http://a:7400,b:7400")?;
/// assert_eq!(supervisors.all()[1], "http://b:7400");
/// # Ok::<(), wardkeep_proto::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Supervisors {
    /// Never empty.
    all: Arc<[Uri]>,
}

/// What a supervisor says about itself. Later variants are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    HasNoLeader,
    StandsBy,
    Leads,
}

impl Supervisors {
    /// Parses addresses that are separated by commas. Only the first needs a scheme.
    ///
    /// # Errors
    /// Fails if one does not look like `http://host:port`, or has another scheme than the first.
    pub fn parse(text: &str) -> Result<Self, BadAddress> {
        let mut parts = text.split(',').map(str::trim);
        let first = address(parts.next().unwrap_or_default())?;
        let scheme = first.scheme_str().unwrap_or_default();
        let others = parts.map(|part| match part.split_once("://") {
            None => address(&format!("{scheme}://{part}")),
            Some((own, _)) if own == scheme => address(part),
            Some(_) => {
                Err(BadAddress(format!("{part:?} must begin with {scheme}://, like the first address")))
            }
        });
        let all = std::iter::once(Ok(first.clone())).chain(others).collect::<Result<_, _>>()?;
        Ok(Self { all })
    }

    /// The first address.
    pub fn first(&self) -> &Uri {
        &self.all[0]
    }

    /// All addresses.
    pub fn all(&self) -> &[Uri] {
        &self.all
    }

    /// These, and those that the machine with this certificate [has been told of](Tls::supervisors). Addresses with
    /// `http://` get none added.
    #[must_use]
    pub fn and_those_of(&self, tls: &dyn Tls) -> Self {
        if !is_tls(self.first()) {
            return self.clone();
        }
        let learned = tls.supervisors().into_iter().filter_map(|text| address(&text).ok());
        let others = learned.filter(|uri| is_tls(uri) && !self.all.contains(uri));
        Self { all: self.all.iter().cloned().chain(others).collect() }
    }

    /// An encrypting connector to the best of these [and the others](Self::and_those_of), as they are known at each
    /// connection.
    pub fn learning_connector(&self, tls: Arc<dyn Tls>) -> Connector {
        let this = self.clone();
        Connector::new(service_fn(move |only: Uri| {
            let encrypting = connector(tls.clone(), Server::Supervisor);
            this.and_those_of(&*tls).connector(encrypting, true).oneshot(only)
        }))
    }

    /// Whether a process that has a certificate encrypts its connections to them. They all have the same scheme.
    ///
    /// # Errors
    /// Fails if [`encrypts`] refuses one of them.
    pub fn are_encrypted(&self) -> Result<bool, String> {
        self.all.iter().try_fold(false, |_, uri| encrypts(uri))
    }

    /// A channel to the best of them, which connects when it is first used. If its connection ends, it chooses again.
    /// `https://` needs a [connector with TLS](crate::tls::connector).
    ///
    /// # Errors
    /// Fails for `https://` without `tls`.
    pub fn channel(&self, tls: Option<Connector>) -> Result<Channel, Error> {
        let (endpoint, connector) = self.route(tls)?;
        Ok(crate::tls::lazy_channel(&endpoint, connector))
    }

    /// The parts of a [`channel`](Self::channel), if you want to change its settings.
    ///
    /// # Errors
    /// Fails for `https://` without `tls`.
    pub fn route(&self, tls: Option<Connector>) -> Result<(Endpoint, Connector), Error> {
        let first = self.first().to_string();
        let endpoint = if tls.is_some() { tls_endpoint(&first)? } else { node_endpoint(&first)? };
        Ok((endpoint, self.connector(tls.unwrap_or_else(|| boxed(tcp_connector())), true)))
    }

    /// A connector that connects to the [best](Self::best) address with `inner`.
    pub fn connector(&self, inner: Connector, looks_up: bool) -> Connector {
        let this = self.clone();
        Connector::new(service_fn(move |only: Uri| {
            let (this, inner) = (this.clone(), inner.clone());
            async move {
                let best = this.best(inner.clone(), looks_up).await?;
                inner.oneshot(best.unwrap_or(only)).await
            }
        }))
    }

    /// Finds the best address. `None` if there is no choice. With `looks_up`, each record of a host name counts as an
    /// address. This has no time limit.
    ///
    /// # Errors
    /// Fails if no connection can be opened to any of them.
    pub async fn best(&self, connector: Connector, looks_up: bool) -> Result<Option<Uri>, BoxError> {
        let records = move |uri: Uri| async move { if looks_up { records(uri).await } else { vec![uri] } };
        let addresses = if self.all.len() > 1 {
            stream::iter(self.all.to_vec())
                .map(records)
                .buffer_unordered(AT_A_TIME)
                .flat_map(stream::iter)
                .boxed()
        } else {
            match records(self.first().clone()).await {
                several if several.len() > 1 => stream::iter(several).boxed(),
                _ => return Ok(None),
            }
        };
        let ask = move |uri: Uri| rank(connector.clone(), uri.clone()).map(|rank| Ok((rank?, uri)));
        let mut answers = addresses.map(ask).buffer_unordered(AT_A_TIME).boxed();
        let mut failure: BoxError = "there is no address".into();
        let mut best = loop {
            match answers.next().await {
                Some(Ok(answer)) => break answer,
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            }
        };
        let better = async {
            while best.0 < Rank::Leads
                && let Some(answer) = answers.next().await
            {
                if let Some(answer) = answer.ok().filter(|answer| answer.0 > best.0) {
                    best = answer;
                }
            }
        };
        let _ = timeout(BETTER_ANSWER_WAIT, better).await;
        Ok(Some(best.1))
    }
}

impl fmt::Display for Supervisors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.first().fmt(f)?;
        self.all.iter().skip(1).try_for_each(|uri| write!(f, ",{uri}"))
    }
}

/// The addresses of a host. If it cannot be looked up, its name is returned, so that the connector reports why.
async fn records(uri: Uri) -> Vec<Uri> {
    // Whether a connection has TLS is up to the connector. TCP connectors accept only `http://`.
    let tcp = |host: &str, port| format!("http://{host}:{port}").parse().ok();
    match lookup_host((bare_host(&uri), port(&uri))).await {
        Ok(found) => found.filter_map(|at| format!("http://{at}").parse().ok()).collect(),
        Err(_) => Vec::from_iter(tcp(uri.host().unwrap_or_default(), port(&uri))),
    }
}

/// Asks a supervisor what it does. This speaks HTTP/2 itself, because a tonic channel would outlive the question.
async fn rank(connector: Connector, uri: Uri) -> Result<Rank, BoxError> {
    let io = connector.oneshot(uri).await?.into_inner();
    let (requests, connection) = h2::client::handshake(io).await?;
    let ask = pin!(async {
        let request = Request::post("http://supervisor/grpc.health.v1.Health/Check")
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let (reply, mut body) = requests.ready().await?.send_request(request.body(())?, false)?;
        body.send_data(health_request(), true)?;
        // After five bytes of framing comes the status, unless it is `UNKNOWN`.
        Ok(match reply.await?.into_body().data().await.transpose()?.as_deref() {
            Some([_, _, _, _, _, 8, 1]) => Rank::Leads,
            Some([_, _, _, _, _, 8, 2]) => Rank::StandsBy,
            _ => Rank::HasNoLeader,
        })
    });
    tokio::select! {
        biased;
        rank = ask => rank,
        Err(error) = connection => Err(error.into()),
    }
}

/// A `grpc.health.v1.HealthCheckRequest` for [`LEADERSHIP`], with gRPC's framing.
fn health_request() -> Bytes {
    let service = LEADERSHIP.to_owned();
    let mut request = BytesMut::new();
    request.put_u8(0);
    request.put_u32(prost::encoding::string::encoded_len(1, &service) as u32);
    prost::encoding::string::encode(1, &service, &mut request);
    request.freeze()
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use hyper_util::rt::TokioIo;
    use tokio::io::duplex;

    use super::*;

    #[test]
    fn later_addresses_have_the_scheme_of_the_first() {
        let parsed = Supervisors::parse("https://a:1, b:2,https://c:3").unwrap();
        assert_eq!(parsed.all(), ["https://a:1", "https://b:2", "https://c:3"]);
        for bad in ["", "a:1,b:2", "http://a:1,", "https://a:1,http://b:2"] {
            assert!(Supervisors::parse(bad).is_err(), "{bad}");
        }
    }

    /// Connects to supervisors that behave as their names say.
    fn supervisors() -> Connector {
        boxed(service_fn(|uri: Uri| async move {
            let status: &[u8] = match uri.host().unwrap() {
                "down" => return Err(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)),
                "frozen" => pending().await,
                "leader" => &[0, 0, 0, 0, 2, 8, 1],
                "standby" => &[0, 0, 0, 0, 2, 8, 2],
                _ => &[0; 5],
            };
            let (ours, theirs) = duplex(1 << 16);
            #[expect(clippy::disallowed_methods, reason = "it ends with its connection")]
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(theirs).await?;
                while let Some((_, mut respond)) = connection.accept().await.transpose()? {
                    respond.send_response(http::Response::new(()), false)?.send_data(status.into(), true)?;
                }
                Ok::<_, h2::Error>(())
            });
            Ok(TokioIo::new(ours))
        }))
    }

    async fn best(text: &str) -> Option<String> {
        let best = Supervisors::parse(text).unwrap().best(supervisors(), false).await.unwrap();
        best.map(|uri| uri.host().unwrap().to_owned())
    }

    #[tokio::test]
    async fn the_leader_is_preferred_and_then_whoever_reaches_it() {
        assert_eq!(best("http://frozen,down,alone,standby,leader").await.unwrap(), "leader");
        assert_eq!(best("http://frozen,down,alone,standby").await.unwrap(), "standby");
        assert_eq!(best("http://down,alone").await.unwrap(), "alone");
        assert_eq!(best("http://frozen").await, None, "with one address, nobody is asked");
        assert!(Supervisors::parse("http://down,down").unwrap().best(supervisors(), false).await.is_err());
    }
}
