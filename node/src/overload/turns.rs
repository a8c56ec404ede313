//! Lets handlers that compute for long take turns.
//!
//! As long as there is a task to run, tokio looks at its sockets and timers only after 61 of them. If each computes for
//! 5 ms, nobody on this node hears from a client for 300 ms. It also looks after a task has yielded, once there is
//! nothing else to run. So handlers line up, and whoever is first yields before it goes on.
//!
//! A handler's first turn comes at once, so that it can soon ask others for what it needs. It lines up only if other
//! first turns have just taken long. Otherwise new calls could keep the others from ever ending.

use std::{
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::{Instant, timeout},
};

use crate::attempts::nanos;

/// A poll that takes longer than this holds up others.
const LONG: Duration = Duration::from_millis(1);

/// If nobody in front has moved for this time, they may block their threads. Then nobody lines up until they move.
const STUCK: Duration = Duration::from_millis(100);

/// After so many short polls, a long first turn is forgotten: a line that quick calls keep joining would never end. One
/// long turn alone means nothing, because its thread may only have been interrupted.
const FORGET_AFTER: u32 = 32;

/// What all handlers of a node share. See the [module](self).
#[derive(Debug)]
pub(crate) struct Turns {
    /// As many handlers as there are threads have their turn.
    line: Arc<Semaphore>,
    /// How many turns have ended.
    ended: AtomicU64,
    is_stuck: AtomicBool,
    /// How long handlers have computed since tokio last looked at its sockets, in nanoseconds. Short polls do not count.
    computed: AtomicU64,
    /// How long the last yield took. If other tasks keep the threads busy, handlers may compute as long as they do.
    yielded: AtomicU64,
    /// [`FORGET_AFTER`] for each of the last two long first turns, less one for each short poll since.
    long_firsts: AtomicU32,
}

impl Turns {
    pub(crate) fn new(threads: usize) -> Arc<Self> {
        Arc::new(Self {
            line: Arc::new(Semaphore::new(threads)),
            ended: AtomicU64::new(0),
            is_stuck: AtomicBool::new(false),
            computed: AtomicU64::new(0),
            yielded: AtomicU64::new(0),
            long_firsts: AtomicU32::new(0),
        })
    }

    /// Whether tokio has to look at its sockets and timers before a handler goes on.
    fn must_yield(&self) -> bool {
        self.computed.load(Relaxed) > self.yielded.load(Relaxed)
    }

    fn may_go_on(&self, is_first: bool) -> bool {
        is_first && self.long_firsts.load(Relaxed) <= FORGET_AFTER
            || self.is_stuck.load(Relaxed)
            || !self.must_yield() && self.line.available_permits() > 0
    }

    /// Waits for a turn. It lasts until the permit is dropped.
    async fn line_up(self: Arc<Self>) -> Option<OwnedSemaphorePermit> {
        let mut permit = pin!(self.line.clone().acquire_owned());
        let permit = loop {
            let before = self.ended.load(Relaxed);
            match timeout(STUCK, permit.as_mut()).await {
                Ok(permit) => break permit.ok(),
                Err(_) if self.ended.load(Relaxed) == before => {
                    self.is_stuck.store(true, Relaxed);
                    break None;
                }
                Err(_) => {}
            }
        };
        if self.must_yield() {
            let begun = Instant::now();
            // Without a limit, this would never end if the next task on this thread blocks it.
            let _ = timeout(STUCK, yield_now()).await;
            self.computed.store(0, Relaxed);
            self.yielded.store(nanos(begun.elapsed()), Relaxed);
        }
        permit
    }
}

/// The turns of one handler.
#[derive(Default)]
pub(crate) struct Turn {
    /// Its first turn has ended.
    has_begun: bool,
    waits: Option<Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>> + Send>>>,
    /// Held during a turn for which it has lined up.
    permit: Option<OwnedSemaphorePermit>,
}

impl Turn {
    /// Waits until it is the handler's turn. Then poll it once, and call [`end`](Self::end).
    pub(crate) fn poll_begin(&mut self, turns: &Arc<Turns>, cx: &mut Context<'_>) -> Poll<()> {
        if self.waits.is_none() && !turns.may_go_on(!self.has_begun) {
            self.waits = Some(Box::pin(turns.clone().line_up()));
        }
        if let Some(waits) = &mut self.waits {
            self.permit = ready!(waits.as_mut().poll(cx));
            self.waits = None;
        }
        Poll::Ready(())
    }

    /// Ends a turn that has taken so long.
    pub(crate) fn end(&mut self, turns: &Turns, took: Duration) {
        if took > LONG {
            let more = turns.long_firsts.load(Relaxed).min(FORGET_AFTER) + FORGET_AFTER;
            turns.long_firsts.store(if self.has_begun { 0 } else { more }, Relaxed);
            turns.computed.fetch_add(nanos(took), Relaxed);
        } else {
            let _ = turns.long_firsts.try_update(Relaxed, Relaxed, |polls| polls.checked_sub(1));
        }
        if let Some(_permit) = self.permit.take() {
            turns.ended.fetch_add(1, Relaxed);
            turns.is_stuck.store(false, Relaxed);
        }
        self.has_begun = true;
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, poll_fn},
        sync::mpsc,
        thread,
    };

    use futures_util::FutureExt as _;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UnixStream,
        task::{JoinSet, block_in_place},
        time::sleep,
    };

    use super::*;

    async fn take_turns<T>(turns: Arc<Turns>, handler: impl Future<Output = T>) -> T {
        let (mut turn, mut handler) = (Turn::default(), pin!(handler));
        poll_fn(|cx| {
            ready!(turn.poll_begin(&turns, cx));
            let begun = Instant::now();
            let polled = handler.as_mut().poll(cx);
            turn.end(&turns, begun.elapsed());
            polled
        })
        .await
    }

    #[tokio::test]
    async fn sockets_are_served_while_many_handlers_compute() {
        let (turns, polls) = (Turns::new(1), Arc::new(AtomicU64::new(0)));
        let mut handlers = JoinSet::new();
        for _ in 0..8 {
            let polls = polls.clone();
            // A handler that always has more to do.
            let handler = poll_fn(move |cx| {
                thread::sleep(Duration::from_millis(2));
                cx.waker().wake_by_ref();
                // It ends, so that the test fails rather than hangs.
                if polls.fetch_add(1, Relaxed) < 1_000 { Poll::Pending } else { Poll::Ready(()) }
            });
            handlers.spawn(take_turns(turns.clone(), handler));
        }
        let (mut client, mut server) = UnixStream::pair().unwrap();
        let client = async {
            for _ in 0..10 {
                client.write_all(&[1]).await.unwrap();
                client.read_exact(&mut [0]).await.unwrap();
            }
        };
        let server = async {
            for _ in 0..10 {
                server.read_exact(&mut [0]).await.unwrap();
                server.write_all(&[1]).await.unwrap();
            }
        };
        tokio::join!(client, server);
        // Without the turns, each of ten round trips takes at least 61 polls.
        let polls = polls.load(Relaxed);
        assert!(polls < 400, "{polls}");
    }

    #[tokio::test]
    async fn handlers_go_on_in_the_order_in_which_they_were_ready() {
        let turns = Turns::new(1);
        let mut handlers = JoinSet::new();
        for number in 0_u64..60 {
            handlers.spawn(take_turns(turns.clone(), async move {
                sleep(Duration::from_millis(number * 2)).await;
                thread::sleep(Duration::from_millis(4));
                number
            }));
        }
        let mut furthest = 0;
        for place in 0..60 {
            let number = handlers.join_next().await.unwrap().unwrap();
            furthest = furthest.max(number.abs_diff(place));
        }
        assert!(furthest < 5, "a handler was {furthest} places from its own");
    }

    #[tokio::test]
    async fn other_busy_tasks_do_not_keep_handlers_from_going_on() {
        let turns = Turns::new(1);
        turns.long_firsts.store(2 * FORGET_AFTER, Relaxed);
        let mut others = JoinSet::new();
        for _ in 0..2 {
            others.spawn(async {
                loop {
                    thread::sleep(Duration::from_millis(1));
                    // tokio does not look at its sockets as long as there is such a task.
                    let mut is_woken = false;
                    poll_fn(|cx| {
                        cx.waker().wake_by_ref();
                        if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }
                    })
                    .await;
                }
            });
        }
        let begun = Instant::now();
        let compute = || take_turns(turns.clone(), async { thread::sleep(Duration::from_millis(2)) });
        (0..100).map(|_| compute()).collect::<JoinSet<_>>().join_all().await;
        // With a pause of 61 polls before each of them, this would take 6 s.
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
    }

    #[tokio::test]
    async fn first_turns_line_up_only_while_others_take_long() {
        let turns = Turns::new(1);
        let slow = || take_turns(turns.clone(), async { thread::sleep(2 * LONG) });
        let has_to_wait = || {
            let _somebody_in_line = turns.line.try_acquire().unwrap();
            take_turns(turns.clone(), async {}).now_or_never().is_none()
        };
        slow().await;
        assert!(!has_to_wait());
        slow().await;
        assert!(has_to_wait());
        for _ in 0..3 * FORGET_AFTER {
            take_turns(turns.clone(), async {}).await;
        }
        assert!(!has_to_wait());
    }

    #[tokio::test]
    async fn a_handler_that_leaves_the_line_holds_up_nobody() {
        let turns = Turns::new(1);
        turns.computed.store(1, Relaxed);
        turns.long_firsts.store(2 * FORGET_AFTER, Relaxed);
        for _ in 0..3 {
            assert!(futures_util::poll!(pin!(take_turns(turns.clone(), pending::<()>()))).is_pending());
        }
        take_turns(turns, async {}).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn handlers_that_block_hold_up_nobody() {
        let turns = Turns::new(2);
        turns.long_firsts.store(2 * FORGET_AFTER, Relaxed);
        let (mut blocked, mut ends) = (JoinSet::new(), Vec::new());
        for _ in 0..2 {
            // Each handler that has lined up resets this.
            turns.computed.store(u64::MAX, Relaxed);
            let (end, ended) = mpsc::channel::<()>();
            ends.push(end);
            blocked.spawn(take_turns(turns.clone(), async move { block_in_place(|| ended.recv().is_err()) }));
            wardkeep_kit::until(|| turns.computed.load(Relaxed) == 0).await;
        }
        let begun = Instant::now();
        for _ in 0..3 {
            let computes = || take_turns(turns.clone(), async { thread::sleep(Duration::from_millis(2)) });
            JoinSet::from_iter([computes(), computes(), computes()]).join_all().await;
        }
        assert!(begun.elapsed() < 3 * STUCK, "only the first ones wait");
        drop(ends);
        assert_eq!(blocked.join_all().await, [true, true]);
    }
}
