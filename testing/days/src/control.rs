//! The controls: least connections, and that with a fixed hedge delay. With declared workers they have one queue, like HAProxy with `maxconn`.
//!
//! Like nginx, they pass over a copy whose port is closed. A session stays with the copy that has last answered it.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use wardkeep_measure::days::{
    Day, Order, Route,
    caller::{self, Reply},
};

use crate::{
    processes::Phase,
    stage::{self, Outcome, START, Stage},
    visitors::Visit,
};

/// A second attempt of a safe request. It is also sent as soon as the first one fails.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Hedge {
    pub(crate) delay: Duration,
    /// It is sent only if it finds a free worker, and leaves one. Unlike wardkeep, the control can see the workers.
    pub(crate) needs_room: bool,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Control {
    pub(crate) first_turn: usize,
    /// With each request, the turn among equal copies moves on by so many.
    pub(crate) step: usize,
    pub(crate) hedge: Option<Hedge>,
}

impl Control {
    pub(crate) const PLAIN: Self = Self { first_turn: 0, step: 1, hedge: None };
    /// Deadlines come from its replies. If they fitted the luck of the plain control, an equally good balancer would miss more of them.
    pub(crate) const YESTERDAY: Self = Self { step: 0, ..Self::PLAIN };

    pub(crate) fn play(self, day: &Day) -> crate::Result<Outcome> {
        stage::play(day, async |stage| Ok(self.send_all(day, stage).await.into()))
    }

    async fn send_all(self, day: &Day, stage: &Stage) -> Vec<Reply> {
        let copies = day.servers.copies;
        let workers = day.declared_workers().map_or(Semaphore::MAX_PERMITS, |workers| workers * copies);
        let balancer = Arc::new(LeastConnections {
            control: self,
            stage: stage.clone(),
            queue: Semaphore::new(workers),
            connections: (0..copies).map(|_| Arc::default()).collect(),
            turn: self.first_turn.into(),
        });
        sleep(START).await;
        caller::play(day, |request| balancer.clone().send(request.order, stage.visitors.begin())).await
    }
}

struct LeastConnections {
    control: Control,
    stage: Stage,
    queue: Semaphore,
    /// Each request holds a reference to that of its copy.
    connections: Vec<Arc<()>>,
    turn: AtomicUsize,
}

impl LeastConnections {
    async fn send(self: Arc<Self>, order: Order, visit: Visit) -> bool {
        // A session waits at its own copy.
        let home = visit.session.as_ref().map(|session| session.copy);
        let _worker = if home.is_none() { self.queue.acquire().await.ok() } else { None };
        let turn = self.turn.fetch_add(self.control.step, Relaxed);
        let Some(copy) = self.choose(turn, home, None) else { return false };
        let mut first = pin!(self.attempt(copy, order, &visit));

        let Some(hedge) = self.control.hedge else { return first.await };
        if home.is_some() || !order.route.is_safe() {
            return first.await;
        }
        let delay = if order.route == Route::Poll { Duration::MAX } else { hedge.delay };
        match (timeout(delay, &mut first).await, self.choose(turn, None, Some(copy))) {
            (Ok(false), Some(other)) => self.attempt(other, order, &visit).await,
            (Ok(is_served), _) => is_served,
            (Err(_), Some(other)) if !hedge.needs_room || self.has_room(other) => tokio::select! {
                biased;
                true = first => true,
                true = self.attempt(other, order, &visit) => true,
                else => false,
            },
            (Err(_), _) => first.await,
        }
    }

    fn choose(&self, turn: usize, home: Option<usize>, except: Option<usize>) -> Option<usize> {
        let copies = self.connections.len();
        let in_turn = (turn..turn + copies).map(|copy| copy % copies);
        let open = in_turn.filter(|copy| Some(*copy) != except && self.stage.copies[*copy].listens());
        open.min_by_key(|copy| (Some(*copy) != home, Arc::strong_count(&self.connections[*copy])))
    }

    fn has_room(&self, copy: usize) -> bool {
        let site = &self.stage.site;
        site.free_workers(copy) > 0 && site.free_slots() > 1
    }

    async fn attempt(&self, copy: usize, order: Order, visit: &Visit) -> bool {
        let process = &self.stage.copies[copy];
        let _connection = (self.connections[copy].clone(), process.connections.token());
        process.until_not(Phase::Loading).await;
        let mut parts = self.stage.site.order(copy, order);
        let is_served = parts.next().await.is_some();
        if is_served {
            self.stage.visitors.answered(visit.clone(), copy, None);
        }
        parts.count().await;
        is_served
    }
}
