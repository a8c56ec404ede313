//! Three supervisors hold elections in virtual time, while they crash, freeze and lose their store. Each seed is another
//! world. The store behaves as PostgreSQL does: a takeover waits for fenced writes, a renewal does not, and a call whose
//! caller has given up may still take effect.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    task::Poll,
};

use fastrand::Rng;
use tokio::{
    runtime::Builder,
    sync::{Notify, oneshot},
    task::JoinSet,
    time::sleep,
};

use super::*;

const LENGTH: Duration = Duration::from_secs(3);

const SUPERVISORS: usize = 3;

/// A mistake that the simulation has to find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    /// The store accepts writes of any epoch.
    NoFence,
    /// The holder counts on more time than the store gives it.
    LongerLease,
}

struct World {
    random: Rng,
    flaw: Option<Flaw>,
    begun: Instant,
    /// How fast the store's clock runs, compared with those of the supervisors.
    speed: f64,
    epoch: u64,
    ends_at: Duration,
    /// Fenced writes that have begun.
    writing: usize,
    /// The epoch of the last write that was stored.
    written: u64,
    is_down: bool,
    commit_takes: Duration,
    is_cut_off: [bool; SUPERVISORS],
    frozen_until: [Instant; SUPERVISORS],
    leases: [Option<Lease>; SUPERVISORS],
    /// Calls that the store works on.
    calls: JoinSet<()>,
    broken: Option<String>,
}

impl World {
    fn now(&self) -> Duration {
        self.begun.elapsed().mul_f64(self.speed)
    }

    fn holders(&self) -> Vec<u64> {
        self.leases.iter().flatten().filter(|lease| lease.why_ended().is_none()).map(Lease::epoch).collect()
    }

    fn granted(&self) -> Duration {
        self.now() + if self.flaw == Some(Flaw::LongerLease) { LENGTH * 2 / 3 } else { LENGTH }
    }

    fn is_valid(&self, epoch: u64) -> bool {
        self.epoch == epoch && self.ends_at > self.now()
    }
}

/// The store, as one supervisor reaches it.
#[derive(Clone)]
struct Link {
    world: Arc<Mutex<World>>,
    released: Arc<Notify>,
    own: usize,
}

impl Link {
    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// The way to the store, or back. Now and then a message is very late.
    async fn travel(&self) {
        let most = if self.world().random.u8(..50) == 0 { 4_000 } else { 20 };
        let delay = Duration::from_millis(self.world().random.u64(1..most));
        sleep(delay).await;
        if self.world().is_cut_off[self.own] {
            pending().await
        }
    }

    /// Runs `work` at the store, even if the caller gives up.
    async fn call<T: Send + 'static, F>(&self, work: impl FnOnce(Self) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let ((answer, answered), this, work) = (oneshot::channel(), self.clone(), work(self.clone()));
        self.world().calls.spawn(async move {
            this.travel().await;
            if !this.world().is_down {
                let done = work.await;
                this.travel().await;
                let _ = answer.send(done);
            }
        });
        answered.await.map_err(|_| StoreError("connection refused".into()))
    }

    async fn commit(&self) {
        let takes = self.world().commit_takes;
        sleep(takes).await;
    }

    /// A transaction of the leader. The store ends it after half a lease at the latest.
    async fn write(&self, epoch: u64) -> Result<(), StoreError> {
        self.call(|store| async move {
            let takes = {
                let mut world = store.world();
                if !world.is_valid(epoch) && world.flaw != Some(Flaw::NoFence) {
                    return;
                }
                world.writing += 1;
                Duration::from_millis(world.random.u64(..1_500).pow(3) / 2_250_000)
            };
            sleep(takes).await;
            let mut world = store.world();
            world.writing -= 1;
            if epoch < world.written.max(world.epoch) {
                world.broken = Some(format!("epoch {epoch} has written in epoch {}", world.epoch));
            }
            world.written = epoch;
        })
        .await
    }

    /// Waits for the locks of fenced writes.
    async fn writes_ended(&self) {
        while self.world().writing > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl LeaseStore for Link {
    async fn look(&mut self) -> Result<Seen, StoreError> {
        let left = |world: &World| world.ends_at.saturating_sub(world.now());
        self.call(|store| async move { Seen { left: left(&store.world()), leadership: Default::default() } })
            .await
    }

    async fn take(&mut self) -> Result<Option<u64>, StoreError> {
        self.call(|store| async move {
            let has_ended = |world: &World| world.ends_at <= world.now();
            has_ended(&store.world()).then_some(())?;
            store.writes_ended().await;
            let epoch = {
                let mut world = store.world();
                has_ended(&world).then_some(())?;
                world.epoch = (world.now().as_millis() as u64).max(world.epoch + 1);
                world.ends_at = world.granted();
                if let [holder, ..] = world.holders()[..] {
                    world.broken = Some(format!("epoch {} began while {holder} had authority", world.epoch));
                }
                world.epoch
            };
            store.commit().await;
            Some(epoch)
        })
        .await
    }

    async fn renew(&mut self, epoch: u64) -> Result<bool, StoreError> {
        self.call(|store| async move {
            let is_valid = store.world().is_valid(epoch);
            if is_valid {
                let ends_at = store.world().granted();
                store.world().ends_at = ends_at;
                store.commit().await;
            }
            is_valid
        })
        .await
    }

    async fn release(&mut self, epoch: u64, highest: u64) -> Result<(), StoreError> {
        self.call(|store| async move {
            if highest > epoch {
                store.writes_ended().await;
            }
            let mut world = store.world();
            if world.epoch == epoch {
                (world.ends_at, world.epoch) = (world.now(), epoch.max(highest));
                store.released.notify_waiters();
            }
        })
        .await
    }

    async fn leave(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn released(&mut self) {
        self.released.notified().await;
    }
}

async fn supervisor(link: Link) {
    let mut election = Election::new(link.clone(), LENGTH, watch::Sender::default());
    loop {
        let lease = election.campaign().await;
        link.world().leases[link.own] = Some(lease.clone());
        // It does not look at its lease before a write: it could be frozen right after that.
        let writes = async {
            loop {
                let _ = timeout(LENGTH, link.write(lease.epoch())).await;
                sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            biased;
            () = writes => {}
            _ = lease.ended() => {}
            never = election.hold(&lease) => match never {},
        }
        election.release(&lease).await;
    }
}

/// A supervisor that does not run while it is frozen.
async fn process(link: Link) {
    let (mut running, mut thaw) = (pin!(supervisor(link.clone())), pin!(sleep(Duration::ZERO)));
    poll_fn(|cx| {
        let until = link.world().frozen_until[link.own];
        if until > Instant::now() {
            thaw.as_mut().reset(until);
            let _ = thaw.as_mut().poll(cx);
            return Poll::Pending;
        }
        running.as_mut().poll(cx)
    })
    .await;
}

/// Returns the first promise that was broken.
async fn simulate(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    let (mut dice, begun) = (Rng::with_seed(seed), Instant::now());
    let world = World {
        random: dice.fork(),
        speed: 0.95 + dice.f64() / 10.0,
        frozen_until: [begun; SUPERVISORS],
        flaw,
        begun,
        epoch: 0,
        ends_at: Duration::ZERO,
        writing: 0,
        written: 0,
        is_down: false,
        commit_takes: Duration::ZERO,
        is_cut_off: [false; SUPERVISORS],
        leases: Default::default(),
        calls: JoinSet::new(),
        broken: None,
    };
    let link = Link { world: Arc::new(Mutex::new(world)), released: Arc::default(), own: 0 };
    let start = |own| JoinSet::from_iter([process(Link { own, ..link.clone() })]);
    let mut processes: Vec<_> = (0..SUPERVISORS).map(start).collect();
    for _ in 0..dice.usize(4..12) {
        sleep(Duration::from_millis(dice.u64(..4_000))).await;
        let (mut world, one) = (link.world(), dice.usize(..SUPERVISORS));
        match (dice.u8(..8), world.leases[one].clone()) {
            (0, _) => (processes[one], world.leases[one]) = (start(one), None),
            (1 | 2, _) => world.frozen_until[one] = Instant::now() + Duration::from_millis(dice.u64(..8_000)),
            (3, _) => world.is_down ^= true,
            (4, _) => world.commit_takes = Duration::from_millis([0, 500, 2_000, 9_000][dice.usize(..4)]),
            (5, Some(lease)) => _ = lease.move_above(lease.epoch() + 1_000_000, &lease.epoch().to_string()),
            (6, Some(lease)) => lease.give_up("it cannot write"),
            _ => world.is_cut_off[one] ^= true,
        }
    }
    let before = {
        let mut world = link.world();
        (world.is_down, world.commit_takes, world.is_cut_off) = Default::default();
        world.frozen_until.into_iter().max().unwrap_or(begun).max(Instant::now())
    };
    sleep_until(before).await;
    while link.world().holders().is_empty() {
        if before.elapsed() > 5 * LENGTH {
            return Err("nobody leads, although nothing is wrong any more".to_owned());
        }
        sleep(Duration::from_millis(100)).await;
    }
    link.world().broken.take().map_or(Ok(()), Err)
}

fn world(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(simulate(seed, flaw))
}

/// `WARDKEEP_SEEDS=10000 cargo test --workspace --lib never_have_authority` runs more.
#[test]
fn two_supervisors_never_have_authority_at_once() {
    let seeds = std::env::var("WARDKEEP_SEEDS").map_or(0, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds.max(1_000) {
        assert_eq!(world(seed, None), Ok(()), "seed {seed}");
    }
}

/// Checks the simulation itself.
#[test]
fn known_bugs_in_the_election_are_found() {
    for flaw in [Flaw::NoFence, Flaw::LongerLease] {
        assert!((1..=300).any(|seed| world(seed, Some(flaw)).is_err()), "{flaw:?}");
    }
}
