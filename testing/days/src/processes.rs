//! The processes behind the copies of a day. Like gunicorn, each opens its port before it loads, and finishes its requests before it exits.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    task::{JoinSet, yield_now},
    time::sleep,
};
use tokio_util::task::TaskTracker;
use wardkeep_measure::days::{
    Day, Habits, Trouble,
    server::{Condition, Site},
};

use crate::network::{Listener, Network};

/// Docker's pause before it starts a container again.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// After so many turns, all other tasks have done what is due in this millisecond.
const TURNS_TO_SETTLE: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Loading,
    Serving,
    /// Its port is closed.
    Finishing,
    Exited,
}

pub(crate) struct Process {
    pub(crate) address: SocketAddr,
    pub(crate) phase: watch::Sender<Phase>,
    /// Its connections. It exits when they have ended.
    pub(crate) connections: TaskTracker,
}

impl Process {
    pub(crate) fn listens(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Loading | Phase::Serving)
    }

    pub(crate) async fn until_not(&self, phase: Phase) {
        let _ = self.phase.subscribe().wait_for(|now| *now != phase).await;
    }

    async fn load(&self, time: Duration) {
        self.phase.send_replace(Phase::Loading);
        sleep(time).await;
        self.phase.send_replace(Phase::Serving);
    }

    async fn exit(&self, network: &Network) {
        // A real server may close a connection while a request is on its way. The control has no connections, so it would be spared that.
        for _ in 0..TURNS_TO_SETTLE {
            yield_now().await;
        }
        network.set_closed(self.address, true);
        self.phase.send_replace(Phase::Finishing);
        self.connections.close();
        self.connections.wait().await;

        self.phase.send_replace(Phase::Exited);
        sleep(RESTART_PAUSE).await;
        network.set_closed(self.address, false);
    }

    async fn accept(self: Arc<Self>, mut listener: Listener, site: Arc<Site>, copy: usize, habits: Habits) {
        let mut connections = JoinSet::new();
        while let Some(io) = listener.0.recv().await {
            while connections.try_join_next().is_some() {}
            let process = self.clone();
            let site = site.clone();
            connections.spawn(self.connections.track_future(async move {
                process.until_not(Phase::Loading).await;
                if habits.has_one_thread {
                    site.until_free(copy).await;
                }
                let is_finishing = async {
                    // Its first request may be waiting already.
                    sleep(Duration::from_millis(1)).await;
                    process.until_not(Phase::Serving).await;
                };
                site.serve(copy, io, is_finishing).await;
            }));
        }
    }
}

/// Returns a process for each copy, and the tasks that run them. The first request comes after `lead`.
pub(crate) fn start(
    day: &Day,
    site: &Arc<Site>,
    network: &Network,
    lead: Duration,
) -> (Vec<Arc<Process>>, JoinSet<()>) {
    let mut tasks = JoinSet::new();
    let mut processes = Vec::new();
    for copy in 0..day.servers.copies {
        let (listener, address) = network.listen();
        let phase = watch::Sender::new(Phase::Serving);
        let process = Arc::new(Process { address, phase, connections: TaskTracker::new() });
        tasks.spawn(process.clone().accept(listener, site.clone(), copy, day.habits));
        processes.push(process);
    }
    tasks.spawn(follow_habits(processes.clone(), network.clone(), day.habits, lead));
    if let Some(trouble) = day.trouble {
        tasks.spawn(make_trouble(
            trouble,
            day.lasts(),
            site.clone(),
            processes.clone(),
            network.clone(),
            lead,
        ));
    }
    (processes, tasks)
}

async fn make_trouble(
    trouble: Trouble,
    day_lasts: Duration,
    site: Arc<Site>,
    processes: Vec<Arc<Process>>,
    network: Network,
    lead: Duration,
) {
    let after = async |time, copy, condition| {
        sleep(time).await;
        site.set_condition(copy, condition);
    };
    sleep(lead).await;
    match trouble {
        // Callers are timing out before the first copy answers.
        Trouble::Overload { from: Duration::ZERO, deadline, .. } => {
            join_all(processes.iter().map(|process| process.load(deadline))).await;
        }
        // These are in the requests.
        Trouble::Hangs { .. } | Trouble::Overload { .. } => {}
        Trouble::Pauses { lasts, every } => {
            for copy in (0..processes.len()).cycle() {
                after(every.saturating_sub(lasts), copy, Condition::Paused).await;
                after(lasts, copy, Condition::Healthy).await;
            }
        }
        Trouble::Slow { from, times } => after(from, 0, Condition::Slow(times)).await,
        Trouble::Fails { from, one_in } => after(from, 0, Condition::Fails(one_in)).await,
        Trouble::Deadlocks { from } => {
            after(from, 0, Condition::Deadlocked).await;
            // Otherwise the day would never end.
            after(day_lasts - from + Duration::from_secs(60), 0, Condition::Dead).await;
        }
        Trouble::Dies { at, lasts } => {
            let process = &processes[0];
            process.until_not(Phase::Loading).await;
            after(at, 0, Condition::Dead).await;
            network.set_closed(process.address, true);
            process.phase.send_replace(Phase::Exited);

            after(lasts, 0, Condition::Healthy).await;
            network.set_closed(process.address, false);
            process.phase.send_replace(Phase::Serving);
        }
    }
}

async fn follow_habits(processes: Vec<Arc<Process>>, network: Network, habits: Habits, lead: Duration) {
    processes[0].load(habits.loads_for).await;
    let Some(interval) = habits.recycles_after else { return };
    sleep(lead).await;
    for process in processes.iter().cycle() {
        sleep(interval).await;
        process.exit(&network).await;
        process.load(habits.loads_for).await;
    }
}
