//! HTTP/2 and TCP settings of outgoing connections: those of clients and nodes, and of your own
//! `tonic::transport::Channel`.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::Endpoint;
use tower::{
    retry::backoff::{ExponentialBackoff, ExponentialBackoffMaker, MakeBackoff as _},
    util::rng::HasherRng,
};

use crate::{Error, Kind, error::Code, http2::LARGE_FRAME_SIZE};

/// Pauses before the next attempts to connect: `first`, then always twice as long, up to `longest`. Jitter is
/// added to all but the longest.
pub fn reconnect_backoff(first: Duration, longest: Duration) -> ExponentialBackoff {
    let settings = ExponentialBackoffMaker::new(first, longest, 0.99, HasherRng::default());
    settings.unwrap_or_default().make_backoff()
}

/// Removes the brackets around an IPv4 address, so that a template such as `[${POD_IP}]:7500` fits both families.
#[doc(hidden)]
pub fn without_ipv4_brackets(address: &str) -> String {
    if let Some((before, rest)) = address.split_once('[')
        && let Some((host, after)) = rest.split_once(']')
        && host.parse::<Ipv4Addr>().is_ok()
    {
        return format!("{before}{host}{after}");
    }
    address.to_owned()
}

/// Where processes of this machine reach a listener.
#[doc(hidden)]
pub fn reachable(mut listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => listener.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => listener.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    listener
}

/// Default limit for opening a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How many reset streams h2 remembers, and for how long. It ignores late frames on those that it remembers.
const RESET_STREAMS: (usize, Duration) = (200_000, Duration::from_millis(100));
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const STREAM_WINDOW: u32 = 4 << 20;
/// The window of a stream on a short way. It is what a caller who does not read keeps in our memory: two chunks of a large reply.
const NEAR_STREAM_WINDOW: u32 = 200 << 10;
/// On a longer way, a stream gets so much for each millisecond that its connection has taken to open. That is at least one round trip, so
/// the window allows 65 MB/s up to 64 ms.
const WINDOW_PER_MILLISECOND: u32 = 64 << 10;
/// The largest headers or trailers of a reply. h2 ends the connection, with all calls on it, if a reply has
/// four times as much. By default that is at 64 KiB, a size that the details of an error can reach.
const HEADER_BYTES: u32 = 256 << 10;

/// TCP keepalive: idle time before the first probe, and the interval between probes. Servers object to
/// frequent HTTP/2 pings, but not to these.
const TCP_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
/// The connection fails if the peer does not acknowledge sent data within this time (gRFC A18).
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

/// How often HTTP/2 pings check that the peer is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pings {
    /// As often as every gRPC server allows: every 5 minutes, and only while a call is in progress. Servers
    /// close the connection of a client that pings more often (gRFC A8, and grpc's `doc/keepalive.md`).
    Allowed,
    /// Often enough to detect a frozen process within 8 s. Only nodes and supervisors of wardkeep allow that.
    Quick,
}

impl Pings {
    /// How long the peer may be silent before it is pinged, and how long to wait for its answer.
    pub fn times(self) -> (Duration, Duration) {
        match self {
            // The server measures the time between two arrivals, so stay 10 s above its limit of 5 minutes.
            Self::Allowed => (Duration::from_secs(5 * 60 + 10), Duration::from_secs(20)),
            Self::Quick => (Duration::from_secs(5), Duration::from_secs(3)),
        }
    }
}

/// An endpoint for a `tonic::transport::Channel` to any gRPC server, with the settings that this client uses
/// itself.
///
/// * Cancelled calls do not harm the connection. By default h2 takes many resets for an attack, even its own,
///   and ends the connection. This lifts its limits: how many reset streams it remembers, how many late
///   frames it accepts on them, and the flow-control window that those frames use up.
/// * TCP keepalive detects a host that is gone. HTTP/2 pings are sent only as often as every gRPC server
///   allows.
///
/// Use [`node_endpoint`] for nodes and supervisors of wardkeep.
///
/// # Errors
/// Fails if `uri` does not look like `http://host:port`.
pub fn endpoint(uri: &str) -> Result<Endpoint, Error> {
    Ok(with_pings(plaintext(uri)?, Pings::Allowed))
}

/// Like [`endpoint`], for a node or supervisor of wardkeep. HTTP/2 pings detect a peer that is gone or frozen
/// within 8 s, even while no call is in progress. Do not use it for other servers: they close the connection
/// of a client that pings so often.
///
/// # Errors
/// Fails if `uri` does not look like `http://host:port`.
pub fn node_endpoint(uri: &str) -> Result<Endpoint, Error> {
    Ok(with_pings(plaintext(uri)?, Pings::Quick))
}

/// Like [`node_endpoint`], for `https://host:port`. Connect it with a [`connector`](crate::tls::connector): it does
/// not encrypt anything by itself.
///
/// # Errors
/// Fails if `uri` is not an address.
pub fn tls_endpoint(uri: &str) -> Result<Endpoint, Error> {
    let origin = address(uri)?;
    // With `https://`, tonic would add its own TLS in programs that have that feature.
    let tcp = format!("http://{}:{}", origin.host().unwrap_or_default(), port(&origin));
    Ok(with_pings(address(&tcp)?, Pings::Quick).origin(origin))
}

/// Whether an address begins with `https://`.
pub fn is_tls(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// The port of an address, or the default of its scheme.
pub fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if is_tls(uri) { 443 } else { 80 })
}

/// Why a process without a certificate cannot connect to `https://`.
pub const NO_CERTIFICATE: &str =
    "https:// needs a certificate; get one with `wardkeep join`, and in Rust pass it to `.tls(...)`";

fn plaintext(uri: &str) -> Result<Uri, BadAddress> {
    let address = address(uri)?;
    if is_tls(&address) {
        return Err(BadAddress(format!("cannot connect to {uri}: {NO_CERTIFICATE}")));
    }
    Ok(address)
}

/// A text that is not the address of a server.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BadAddress(pub(crate) String);

impl Kind for BadAddress {
    fn domain(&self) -> &'static str {
        "wardkeep.client"
    }

    fn reason(&self) -> &'static str {
        "BAD_ADDRESS"
    }

    fn code(&self) -> Code {
        Code::InvalidArgument
    }

    fn user_message(&self) -> String {
        format!("The client is not set up correctly: {self}.")
    }
}

/// Parses the address of a server.
///
/// # Errors
/// Fails if the text does not look like `http://host:port` or `https://host:port`.
pub fn address(uri: &str) -> Result<Uri, BadAddress> {
    let bad = |why: &str| {
        BadAddress(format!("{uri:?} is not an address: {why}; it must look like http://host:port"))
    };
    let parsed: Uri = uri.parse().map_err(|e: http::uri::InvalidUri| bad(&e.to_string()))?;
    match parsed.scheme_str() {
        Some("http" | "https") => Ok(parsed),
        Some(_) => Err(bad("unknown scheme")),
        None => Err(bad("no scheme")),
    }
}

fn with_pings(uri: Uri, pings: Pings) -> Endpoint {
    let (interval, timeout) = pings.times();
    Endpoint::from(uri)
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(TCP_KEEPALIVE.0))
        .tcp_keepalive_interval(Some(TCP_KEEPALIVE.1))
        .http2_max_concurrent_reset_streams(RESET_STREAMS.0)
        .http2_reset_stream_duration(RESET_STREAMS.1)
        .http2_max_local_error_reset_streams(None)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
        .http2_max_header_list_size(HEADER_BYTES)
        .http2_keep_alive_interval(interval)
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(pings == Pings::Quick)
}

/// The same settings, for connections that are opened without tonic. Pings are not part of them.
pub fn http2() -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .enable_push(false)
        .max_concurrent_reset_streams(RESET_STREAMS.0)
        .reset_stream_duration(RESET_STREAMS.1)
        .max_local_error_reset_streams(None)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_window_size(STREAM_WINDOW)
        .max_header_list_size(HEADER_BYTES);
    builder
}

/// Like [`http2`], for a connection that passes large replies on. If its server may be far, [`wider_window`] has to follow.
#[doc(hidden)]
pub fn http2_nearby() -> h2::client::Builder {
    let mut builder = http2();
    builder.initial_window_size(NEAR_STREAM_WINDOW).max_frame_size(LARGE_FRAME_SIZE);
    builder
}

/// The window for the streams of a connection that has taken so long to open, if that of [`http2_nearby`] would slow them down.
#[doc(hidden)]
pub fn wider_window(opened_in: Duration) -> Option<u32> {
    let milliseconds = u32::try_from(opened_in.as_millis()).unwrap_or(u32::MAX);
    let window = milliseconds.saturating_mul(WINDOW_PER_MILLISECOND).min(STREAM_WINDOW);
    (window > NEAR_STREAM_WINDOW).then_some(window)
}

/// A connector for TCP connections that detect when the other host is gone (gRFC A18).
///
/// Use it inside a connector of your own, because [`Endpoint::connect_with_connector`] ignores the TCP
/// settings of the endpoint.
pub fn tcp_connector() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(TCP_KEEPALIVE.0));
    tcp.set_keepalive_interval(Some(TCP_KEEPALIVE.1));
    // Other systems use their own default.
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT));
    tcp
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_scheme_a_host_and_a_port() {
        assert!(endpoint("http://127.0.0.1:7500").is_ok());
        for bad in ["127.0.0.1:7500", "", "ftp://x", "http//x", "https://x:1", "/path"] {
            let error = endpoint(bad).unwrap_err();
            assert_eq!((error.reason(), error.code()), ("BAD_ADDRESS", Code::InvalidArgument), "{bad}");
        }
    }

    #[test]
    fn only_the_streams_of_a_far_server_get_a_wide_window() {
        let windows = [0, 3, 16, 80, u64::MAX].map(|millis| wider_window(Duration::from_millis(millis)));
        assert_eq!(windows, [None, None, Some(1 << 20), Some(4 << 20), Some(4 << 20)]);
    }

    #[test]
    fn servers_of_others_are_pinged_no_more_than_grpc_allows_by_default() {
        assert!(Pings::Allowed.times().0 > Duration::from_secs(300));
    }
}
