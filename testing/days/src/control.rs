//! The control: least connections, and equal copies take turns. With declared workers it has one queue, like HAProxy with `maxconn`.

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

struct LeastConnections {
    site: Arc<Site>,
    queue: Semaphore,
    /// Each request holds a reference to that of its copy.
    connections: Vec<Arc<()>>,
    turn: AtomicUsize,
    step: usize,
}

impl LeastConnections {
    async fn send(self: Arc<Self>, order: Order) -> bool {
        let _worker = self.queue.acquire().await;
        let turn = self.turn.fetch_add(self.step, Relaxed);
        let copies = self.connections.len();
        let in_turn = (turn..turn + copies).map(|copy| copy % copies);
        let copy = in_turn.min_by_key(|copy| Arc::strong_count(&self.connections[*copy])).unwrap_or_default();
        let _connection = self.connections[copy].clone();
        self.site.order(copy, order).count().await > 0
    }
}

/// With each request, the turn moves on by `step` copies.
pub(crate) async fn play(day: &Day, site: Arc<Site>, step: usize) -> Vec<Reply> {
    let copies = day.servers.copies;
    let queue =
        Semaphore::new(day.declared_workers().map_or(Semaphore::MAX_PERMITS, |workers| workers * copies));
    let connections = (0..copies).map(|_| Arc::default()).collect();
    let balancer = Arc::new(LeastConnections { site, queue, connections, turn: 0.into(), step });
    caller::play(day, |request| balancer.clone().send(request.order)).await
}
