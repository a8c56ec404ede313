//! Plain HTTP servers as members of a channel.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Response, request::Parts};
use tonic::{Status, body::Body};
use tower::BoxError;
use wardkeep_client::{HttpServer, Member, NotReady, ReplicatedBuilder};
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::WorkerQueue;
use wardkeep_proto::protocol::http::{hosts, message::HttpRequest, service, ward_of};
use wardkeep_transport::upstream::{
    self, Connect, Failure, PROBE_IS_REDIRECTED, Settings, Unwell, Upstream, parse_probe,
};

/// In place of a ward, for the members that name no host.
const ANY_HOST: &str = "members";

/// Gives each member its HTTP service. What the user has written in front of it is a host.
pub(crate) fn offer_http(members: &mut [Member]) -> Result<(), String> {
    for member in members {
        for offer in &mut member.offers {
            offer.hosts = vec![offer.service.to_ascii_lowercase()];
            hosts::check(&offer.hosts).map_err(|why| format!("in front of a member, {why}"))?;
            offer.service = service(&offer.hosts[0]);
        }
        if member.offers.is_empty() {
            *member = member.clone().offering(service(ANY_HOST));
        }
    }
    Ok(())
}

/// Lets a channel talk HTTP to the members that the user has named.
pub(crate) fn speak_http(channel: ReplicatedBuilder, file: &ProxyFile) -> Result<ReplicatedBuilder, String> {
    let path = |text: &String| {
        parse_probe(text).ok_or_else(|| format!("the probe {text:?} is not a path such as /healthz"))
    };
    let settings = Settings {
        is_http2: file.http2,
        probe: file.probe.as_ref().map(path).transpose()?,
        never_resends: file.observe,
    };
    let has_sessions = file.sticky || file.affinity.is_some() && !file.loose_affinity;
    let ProxyFile { workers, max_wait, observe, .. } = *file;
    Ok(channel.http_members(move |member: &Member, connect: Connect| {
        let queue =
            (has_sessions && workers.is_some()).then(|| WorkerQueue::new(workers, max_wait, None, observe));
        Arc::new(HttpMember {
            queue: queue.inspect(|queue| queue.set_servers(1)),
            upstream: Upstream::new(connect, settings.clone()),
            host: host_of(member).to_owned(),
        })
    }))
}

/// The `Host` of a member's probe.
fn host_of(member: &Member) -> &str {
    let named = member.offers.iter().filter_map(|offer| ward_of(&offer.service));
    let mut named = named.filter(|host| *host != ANY_HOST && !host.starts_with('*'));
    let of_address = member.uri.split_once("://").filter(|(scheme, _)| scheme.starts_with("http"));
    named.next().or(of_address.map(|(_, authority)| authority)).unwrap_or("localhost")
}

struct HttpMember {
    upstream: Arc<Upstream>,
    host: String,
    /// Sessions pass the queue of their service, and wait here for the declared workers.
    queue: Option<WorkerQueue>,
}

impl HttpServer for HttpMember {
    fn send<'a>(
        &'a self,
        request: &'a HttpRequest,
        call: &'a Parts,
        rest: Body,
        on_resend: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<Response<Body>, BoxError>> {
        let send = move |rest| async move {
            let mut request = upstream::Request::new(request, call, rest);
            self.upstream.send(&mut request, on_resend).await.map_err(error_for_channel)
        };
        match self.queue.clone() {
            Some(queue) => {
                let call = Request::from_parts(call.clone(), rest);
                Box::pin(queue.send(call, move |call, _| send(call.into_body())))
            }
            None => Box::pin(send(rest)),
        }
    }

    fn check(&self) -> BoxFuture<'_, Result<(), NotReady>> {
        Box::pin(async {
            let was_redirected = self.upstream.is_probe_redirected();
            let checked = self.upstream.check(&self.host).await;
            if !was_redirected && self.upstream.is_probe_redirected() {
                tracing::warn!(host = self.host, "a member {PROBE_IS_REDIRECTED}");
            }

            checked.map_err(|unwell| match unwell {
                Unwell::Failed(bad @ Failure::BadReply(_)) => NotReady::NotServing(with_advice(&bad)),
                Unwell::Failed(failure) => NotReady::Down(error_for_channel(failure)),
                Unwell::Closes => NotReady::Down(unwell.into()),
                Unwell::Probe(_) => NotReady::NotServing(format!("it {unwell}")),
            })
        })
    }

    fn ping(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.upstream.ping().await.is_ok() })
    }
}

fn with_advice(bad_reply: &Failure) -> String {
    format!("{bad_reply}; if it speaks HTTP/2, pass --http2")
}

/// The channel knows its own errors of connecting.
fn error_for_channel(failure: Failure) -> BoxError {
    match failure {
        Failure::Unsent(error) => error,
        Failure::BadRequest(status) => status.into(),
        bad @ Failure::BadReply(_) => Status::unknown(with_advice(&bad)).into(),
        other => other.into(),
    }
}
