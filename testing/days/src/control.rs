//! The control: least connections, and equal copies take turns. With declared workers it has one queue, like HAProxy with `maxconn`.
//!
//! Like nginx, it passes over a copy whose port is closed. A session stays with the copy that has last answered it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use futures_util::StreamExt as _;
use tokio::sync::Semaphore;
use wardkeep_measure::days::{
    Day, Order,
    caller::{self, Reply},
    server::Site,
};

use crate::{
    processes::{Phase, Process},
    visitors::{Visit, Visitors},
};

struct LeastConnections {
    processes: Vec<Arc<Process>>,
    visitors: Arc<Visitors>,
    site: Arc<Site>,
    queue: Semaphore,
    /// Each request holds a reference to that of its copy.
    connections: Vec<Arc<()>>,
    turn: AtomicUsize,
    step: usize,
}

impl LeastConnections {
    async fn send(self: Arc<Self>, order: Order, visit: Visit) -> bool {
        // A session waits at its own copy.
        let home = visit.session.as_ref().map(|session| session.copy);
        let _worker = if home.is_none() { self.queue.acquire().await.ok() } else { None };
        let turn = self.turn.fetch_add(self.step, Relaxed);
        let copies = self.connections.len();
        let in_turn = (turn..turn + copies).map(|copy| copy % copies);
        let listening = in_turn.filter(|copy| self.processes[*copy].listens());
        let best =
            listening.min_by_key(|copy| (Some(*copy) != home, Arc::strong_count(&self.connections[*copy])));
        let Some(copy) = best else { return false };

        let _connection = (self.connections[copy].clone(), self.processes[copy].connections.token());
        self.processes[copy].until_not(Phase::Loading).await;
        let mut parts = self.site.order(copy, order);
        let is_served = parts.next().await.is_some();
        self.visitors.answered(visit, copy, None);
        parts.count().await;
        is_served
    }
}

/// With each request, the turn moves on by `step` copies.
pub(crate) async fn play(
    day: &Day,
    site: Arc<Site>,
    processes: Vec<Arc<Process>>,
    visitors: Arc<Visitors>,
    step: usize,
) -> Vec<Reply> {
    let copies = day.servers.copies;
    let queue =
        Semaphore::new(day.declared_workers().map_or(Semaphore::MAX_PERMITS, |workers| workers * copies));
    let connections = (0..copies).map(|_| Arc::default()).collect();
    let balancer =
        Arc::new(LeastConnections { processes, visitors, site, queue, connections, turn: 0.into(), step });
    caller::play(day, |request| balancer.clone().send(request.order, balancer.visitors.begin())).await
}
