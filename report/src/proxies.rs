//! What proxies say about their callers, and about the nodes that they call.
//!
//! `proxy/src/requests/losses.rs` decides whether callers keep losing requests.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::{
    requests::time,
    v1::{Fleet, LostRequests, Node, Proxy},
};

use crate::{
    format::{id_prefix, list, one_line, some},
    graph::{Graph, VertexKind},
    names::name_of,
    services::{latency, percent, short_method},
};

/// A node that restarts is back sooner, or the supervisor has noticed that it is gone.
const UNREACHABLE_FOR: Duration = Duration::from_secs(10);

/// Most proxies that a sentence names.
const MAX_NAMED: usize = 3;

/// "127.0.0.1:8080 on web-1".
pub fn place(proxy: &Proxy) -> String {
    format!("{} on {}", proxy.address, proxy.machine)
}

/// The requests to one service that the callers of one proxy keep losing.
#[derive(Clone, Copy)]
pub(crate) struct Loss<'a> {
    proxy: &'a Proxy,
    requests: &'a LostRequests,
}

impl<'a> Loss<'a> {
    /// The worst that a proxy reports for each vertex, if that is more than its service may fail.
    pub(crate) fn by_vertex(fleet: &'a Fleet, graph: &Graph<'_>) -> BTreeMap<usize, Self> {
        let mut worst = BTreeMap::new();
        for proxy in &fleet.proxies {
            for requests in &proxy.lost {
                let find =
                    |kind| graph.vertices.iter().position(|it| it.kind == kind && it.name == requests.ward);
                let Some(index) = find(VertexKind::Ward).or_else(|| find(VertexKind::Outside)) else {
                    continue;
                };
                let loss = Self { proxy, requests };
                if loss.share()
                    > worst.get(&index).map_or(graph.vertices[index].max_failure_rate(), Self::share)
                {
                    worst.insert(index, loss);
                }
            }
        }
        worst
    }

    fn lost(&self) -> u64 {
        let LostRequests { failed, denied, abandoned, .. } = *self.requests;
        failed.saturating_add(denied).saturating_add(abandoned)
    }

    fn share(&self) -> f64 {
        self.lost() as f64 / self.requests.requests.max(1) as f64
    }

    /// How long callers wait, if most of the requests are lost because they give up.
    pub(crate) fn patience(&self) -> Option<Duration> {
        (self.requests.abandoned > self.lost() / 2).then(|| time(self.requests.abandoned_after))
    }

    pub(crate) fn sentence(&self) -> String {
        let LostRequests { ward, requests, status, abandoned_path, .. } = self.requests;
        let status = status.clone().unwrap_or_default();
        let id = some(&status.error_id).map_or_default(|id| format!(" [error {}]", id_prefix(id)));
        let why = match (self.patience(), some(&status.error)) {
            (Some(waited), _) => {
                let waited = latency(waited);
                let route = one_line(&short_method(abandoned_path));
                format!(
                    "callers give up after {waited}, the last one at {route}; see `wardkeep requests --failed`"
                )
            }
            (None, Some(error)) => format!("{error}{id}"),
            (None, None) => "see `wardkeep requests --failed`".to_owned(),
        };
        let share = percent(self.lost(), *requests);
        format!("{ward} loses {share} % of its requests at proxy {}: {why}", place(self.proxy))
    }
}

/// Names the proxies that cannot connect to a node.
pub(crate) fn cannot_reach(node: &Node, fleet: &Fleet) -> Option<String> {
    let name = name_of(node);
    let all = fleet.proxies.iter().flat_map(|proxy| proxy.unreachable.iter().map(move |it| (proxy, it)));
    let reports = Vec::from_iter(all.filter(|(_, it)| it.node == name && time(it.lasted) >= UNREACHABLE_FOR));
    let why = &reports.first()?.1.why;

    let proxies = list(reports.iter().map(|(proxy, _)| place(proxy)), MAX_NAMED);
    let uri = &node.info.as_ref()?.uri;
    Some(format!(
        "node {name} gets no calls from proxy {proxies}, which cannot connect to {uri}: {why}; check the firewall, and the node's `advertise`"
    ))
}
