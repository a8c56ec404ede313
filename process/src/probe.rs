//! How to ask a program for its health: over gRPC (`grpc.health.v1`), HTTP or TCP, or with a command.

use std::{ffi::OsString, time::Duration};

use http::Uri;
use tonic::transport::Endpoint;
use wardkeep_proto::{Error, endpoint::endpoint};
use wardkeep_transport::upstream::parse_probe;

use crate::http_probe::Redirects;

/// What to ask, and how often.
#[derive(Clone, Debug)]
pub struct Probe {
    /// If there are several, the first one that succeeds is kept.
    pub(crate) ways: Vec<Way>,
    pub interval: Duration,
    pub timeout: Duration,
}

#[derive(Clone, Debug)]
pub(crate) enum Way {
    Grpc {
        endpoint: Box<Endpoint>,
        service: String,
    },
    Http(Uri, Redirects),
    /// `host:port`.
    Tcp(String),
    /// A program and its arguments.
    Command(OsString, Vec<OsString>),
}

impl Probe {
    fn of(way: Way) -> Self {
        Self { ways: vec![way], interval: Duration::from_secs(1), timeout: Duration::from_secs(2) }
    }

    pub(crate) fn grpc(uri: &str, service: String) -> Result<Self, Error> {
        let endpoint = Box::new(endpoint(uri)?);
        // A path suggests HTTP. But a gRPC server at such an address has to work, too.
        let http = (service.is_empty() && endpoint.uri().path() != "/")
            .then(|| Way::Http(endpoint.uri().clone(), Redirects::Succeed));
        let ways = http.into_iter().chain([Way::Grpc { endpoint, service }]).collect();
        Ok(Self { ways, interval: Duration::from_secs(1), timeout: Duration::from_millis(500) })
    }

    pub(crate) fn http(url: &str) -> Result<Self, String> {
        if url.starts_with("https://") {
            return Err(
                "http has no TLS; use the program's plain port, `tcp`, or a `command` such as curl".into()
            );
        }
        let is_plain = |uri: &Uri| uri.scheme_str() == Some("http") && has_host_and_port(uri, Some(80));
        let uri = url.parse().ok().filter(is_plain);
        uri.map(|uri| Self::of(Way::Http(uri, Redirects::Succeed))).ok_or_else(|| {
            "http needs a URL without a user, such as \"http://127.0.0.1:8000/healthz\"".into()
        })
    }

    /// For the copies of a program that serves HTTP.
    pub(crate) fn of_each_copy(text: &str) -> Result<Self, String> {
        let uri = parse_probe(text)
            .ok_or("each copy is asked at its own port, so write a path, such as \"/healthz\"")?;
        Ok(Self::of(Way::Http(uri, Redirects::Succeed)))
    }

    /// `None` unless this is a probe for HTTP alone.
    pub(crate) fn following_redirects(mut self) -> Option<Self> {
        let [Way::Http(_, redirects)] = &mut self.ways[..] else { return None };
        *redirects = Redirects::Follow;
        Some(self)
    }

    pub(crate) fn tcp(address: &str) -> Result<Self, String> {
        let plain = address.trim_start_matches("tcp://");
        match plain.parse::<Uri>() {
            Ok(uri) if uri.scheme().is_none() && has_host_and_port(&uri, None) => {
                Ok(Self::of(Way::Tcp(plain.into())))
            }
            _ => Err(format!("tcp needs a host and a port, such as \"127.0.0.1:6379\", not {address:?}")),
        }
    }

    pub(crate) fn command(mut words: impl Iterator<Item = OsString>) -> Result<Self, String> {
        let path = words.next().ok_or("command names no program")?;
        Ok(Self::of(Way::Command(path, words.collect())))
    }

    /// What it asks for, if this is a probe for HTTP alone that follows no redirects.
    pub fn http_target(&self) -> Option<&Uri> {
        let [Way::Http(uri, Redirects::Succeed)] = &self.ways[..] else { return None };
        Some(uri)
    }

    /// Longest time between two pulses of a healthy program.
    pub(crate) fn max_pulse_gap(&self) -> Duration {
        self.interval.saturating_add(self.timeout)
    }
}

fn has_host_and_port(uri: &Uri, default: Option<u16>) -> bool {
    let (Some(host), Some(all)) = (uri.host(), uri.authority()) else { return false };
    let port = if all.as_str() == host { default } else { uri.port_u16() };
    !host.is_empty() && !all.as_str().contains('@') && port.is_some_and(|port| port > 0)
}
