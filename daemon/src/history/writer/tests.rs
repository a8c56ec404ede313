use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::timeout;
use wardkeep_proto::v1;

use crate::{
    error::StoreError,
    history::{
        disk::Disk,
        pending::{CommandKind, PendingCommand, tests::intent},
        queue::{BATCH, COMPACT_ABOVE, MAX_QUEUED, Progress, Queue, compact},
        store::{Away, Change, Filter, KnownNode, Retention, Write},
        writer::History,
    },
};

const KEPT: Retention = Retention { max_age: Duration::from_secs(1 << 40), max_bytes: u64::MAX };

/// A history on a disk that is full while `full` is set.
struct Bench {
    history: History,
    disk: Disk,
    full: Arc<AtomicBool>,
    /// The number of writes in each transaction.
    transactions: Arc<Mutex<Vec<usize>>>,
}

fn bench(full: bool) -> Bench {
    let disk = Disk::default();
    let (full, transactions) = (Arc::new(AtomicBool::new(full)), Arc::<Mutex<Vec<_>>>::default());
    let (is_full, begun) = (full.clone(), transactions.clone());
    let store = disk.with(Box::new(move |writes| {
        if is_full.load(Relaxed) {
            return Err(StoreError("the disk is full".into()));
        }
        begun.lock().unwrap().push(writes.len());
        Ok(())
    }));
    Bench { history: History::start(store, KEPT, 0), disk, full, transactions }
}

impl Bench {
    fn push(&self, sequence: u64) -> u64 {
        let event = Arc::new(v1::Event { sequence, ..Default::default() });
        self.history.push(Write { events: vec![event], ..Write::default() })
    }

    async fn until(&mut self, seen: impl Fn(&Progress) -> bool) {
        let waited = async {
            while !seen(&self.history.progress()) {
                self.history.progressed().await;
            }
        };
        timeout(Duration::from_secs(20), waited).await.expect("the writer hangs");
    }

    async fn read(&self) -> Vec<u64> {
        let page = self.history.reader().page(&Filter::default(), None, 100_000).await.unwrap();
        page.iter().map(|event| event.sequence).collect()
    }
}

#[tokio::test]
async fn queued_writes_are_committed_in_one_transaction_and_then_confirmed() {
    let mut bench = bench(true);
    bench.push(1);
    bench.until(|progress| progress.failing.is_some()).await;
    for sequence in 2..=100 {
        bench.push(sequence);
    }
    bench.full.store(false, Relaxed);
    bench.until(|progress| progress.written == 100).await;
    assert_eq!(*bench.transactions.lock().unwrap(), [100], "group commit");
    assert_eq!(bench.read().await, (1..=100).collect::<Vec<_>>());
    bench.history.close().await;
}

#[tokio::test]
async fn a_full_disk_is_reported_reads_go_on_and_nothing_is_lost_once_there_is_room_again() {
    let mut bench = bench(false);
    let ticket = bench.push(1);
    bench.until(|progress| progress.written == ticket).await;
    bench.full.store(true, Relaxed);
    bench.push(2);
    bench.until(|progress| progress.failing.is_some()).await;
    assert_eq!(bench.history.progress().failing.unwrap().why, "the disk is full");
    let last = bench.push(3);
    assert_eq!(bench.read().await, [1, 2, 3], "queued events can be read from memory");
    bench.full.store(false, Relaxed);
    bench.until(|progress| progress.failing.is_none() && progress.written == last).await;
    assert_eq!(bench.disk.store().page(&Filter::default(), 0, 9).unwrap().len(), 3);
    assert_eq!(bench.history.progress().dropped, 0);
    bench.history.close().await;
}

#[tokio::test]
async fn events_beyond_the_limit_are_dropped_and_counted_but_pending_commands_are_never_lost() {
    let mut bench = bench(true);
    let change = Change::Open(PendingCommand { id: 9, ..intent(CommandKind::Restart, "w", 3) });
    bench.history.push(Write { events: vec![Arc::default()], changes: vec![change], ..Write::default() });
    let mut last = 0;
    for sequence in 1..=MAX_QUEUED as u64 + 10 {
        last = bench.push(sequence);
    }
    bench.full.store(false, Relaxed);
    bench.until(|progress| progress.written == last).await;
    assert_eq!(bench.history.progress().dropped, 11);
    let state = bench.disk.store().state(0).unwrap();
    assert_eq!(state.intents.first().map(|intent| intent.id), Some(9));
    assert_eq!(state.last_sequence, MAX_QUEUED as u64 + 10);
    bench.history.close().await;
}

#[tokio::test]
async fn writes_that_were_queued_before_the_end_are_written() {
    let bench = bench(false);
    for sequence in 1..=3_000 {
        bench.push(sequence);
    }
    let (disk, transactions) = (bench.disk.clone(), bench.transactions.clone());
    bench.history.close().await;
    assert_eq!(disk.store().state(0).unwrap().last_sequence, 3_000);
    assert!(transactions.lock().unwrap().iter().all(|writes| *writes <= BATCH));
}

/// A history that reports each commit when it begins, and ends it with the result that the test sends.
struct Gated {
    history: History,
    disk: Disk,
    begun: std::sync::mpsc::Receiver<()>,
    ends: std::sync::mpsc::Sender<bool>,
    sequence: u64,
}

fn gated() -> Gated {
    let disk = Disk::default();
    let ((begin, begun), (ends, end)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel());
    let store = disk.with(Box::new(move |_| {
        begin.send(()).unwrap();
        match end.recv_timeout(Duration::from_secs(20)) {
            Ok(true) => Ok(()),
            _ => Err(StoreError("the disk is full".into())),
        }
    }));
    Gated { history: History::start(store, KEPT, 0), disk, begun, ends, sequence: 0 }
}

impl Gated {
    fn push(&mut self, events: usize, changes: Vec<Change>) -> u64 {
        let events = (0..events).map(|_| {
            self.sequence += 1;
            Arc::new(v1::Event { sequence: self.sequence, ..Default::default() })
        });
        let events = events.collect();
        self.history.push(Write { events, changes, ..Write::default() })
    }

    /// Waits until a transaction has begun.
    fn begins(&self) {
        self.begun.recv_timeout(Duration::from_secs(20)).expect("the writer hangs");
    }

    async fn ends(&mut self, ticket: u64) {
        let ends = self.ends.clone();
        let all = std::thread::spawn(move || {
            while ends.send(true).is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let written = async {
            while self.history.progress().written < ticket {
                self.history.progressed().await;
            }
        };
        timeout(Duration::from_secs(20), written).await.expect("the writer hangs");
        drop(all);
    }
}

fn open(id: u64) -> Change {
    Change::Open(PendingCommand { id, ..intent(CommandKind::Restart, "w", 3) })
}

fn close(id: u64) -> Change {
    Change::Close { id, at: 0, outcome: String::new() }
}

#[tokio::test]
async fn writes_in_flight_are_neither_dropped_nor_written_twice() {
    let mut gated = gated();
    gated.push(1, vec![]);
    gated.begins();
    gated.push(1, vec![open(9)]);
    gated.push(1, vec![close(9)]);
    gated.ends.send(true).unwrap();
    gated.begins();
    // Both writes are in flight when the queue overflows.
    let last = gated.push(MAX_QUEUED - 1, vec![]);
    gated.ends(last).await;
    assert_eq!(gated.disk.store().state(0).unwrap().intents, [], "it was closed");
    assert_eq!(gated.history.progress().dropped, 0);
}

#[tokio::test]
async fn changes_keep_their_order_when_events_between_them_are_dropped() {
    let ward = || ("n".to_owned(), "w".to_owned());
    for written in [true, false] {
        let mut gated = gated();
        gated.push(1, vec![Change::Hold { ward: ward(), quarantined: true }, open(9)]);
        gated.begins();
        gated.push(10, vec![Change::Release { ward: ward() }]);
        gated.push(MAX_QUEUED, vec![close(9)]);
        gated.ends.send(written).unwrap();
        let last = gated.push(1, vec![Change::Hold { ward: ward(), quarantined: false }]);
        gated.ends(last).await;
        let state = gated.disk.store().state(0).unwrap();
        assert_eq!((state.holds, state.intents), (vec![(ward(), false)], vec![]));
        assert!(gated.history.progress().dropped >= 10, "{}", gated.history.progress().dropped);
    }
}

#[tokio::test]
async fn an_empty_write_is_done_at_once_and_costs_no_transaction() {
    let mut bench = bench(false);
    let ticket = bench.push(1);
    assert_eq!(bench.history.push(Write::default()), ticket);
    bench.until(|progress| progress.written == ticket).await;
    assert_eq!(bench.history.push(Write::default()), ticket);
    let transactions = bench.transactions.clone();
    bench.history.close().await;
    assert_eq!(*transactions.lock().unwrap(), [1]);
}

#[tokio::test]
async fn changes_without_events_are_written_at_the_end_too() {
    let bench = bench(true);
    for id in 1..=3 * BATCH as u64 {
        bench.history.push(Write { changes: vec![open(id)], ..Write::default() });
    }
    bench.full.store(false, Relaxed);
    let disk = bench.disk.clone();
    bench.history.close().await;
    assert_eq!(disk.store().state(0).unwrap().intents.len(), 3 * BATCH);
}

#[test]
fn memory_stays_bounded_while_the_disk_fails() {
    let mut queue = Queue::default();
    for n in 1..=84_000 {
        // A write is attempted again and again, and fails after a while.
        match n % 10_000 {
            1_000 => drop(queue.take()),
            2_000 => _ = queue.put_back(),
            _ => {}
        }
        let hold = Change::Hold { ward: ("n".into(), "w".into()), quarantined: n % 2 == 0 };
        let changes = if n <= 60_000 { vec![open(n), hold, close(n)] } else { vec![] };
        let events = if n <= 60_000 && n % 3 == 0 { vec![] } else { vec![Arc::default()] };
        queue.push(Write { events, changes, ..Write::default() });
    }
    let changes: usize = queue.writes.iter().map(|waiting| waiting.write.changes.len()).sum();
    assert!(
        changes <= 2 * COMPACT_ABOVE && queue.writes.len() <= 2 * MAX_QUEUED,
        "{changes}, {}",
        queue.writes.len()
    );
}

#[test]
fn a_failed_check_of_the_file_loses_no_change() {
    let mut queue = Queue::default();
    let write = |change| Write { changes: vec![change], ..Write::default() };
    queue.push(write(open(1)));
    queue.take();
    queue.written();
    // Nothing is in flight when the check fails.
    queue.put_back();
    queue.push(write(close(1)));
    // Enough changes that they are compacted.
    for _ in 0..=COMPACT_ABOVE {
        queue.push(write(Change::Hold { ward: ("n".into(), "w".into()), quarantined: true }));
    }
    let mut left = queue.writes.iter().flat_map(|waiting| &waiting.write.changes);
    assert!(left.any(|change| *change == close(1)));
}

#[tokio::test]
async fn errors_can_be_read_before_they_are_written_and_afterwards_too() {
    let mut bench = bench(true);
    let error = |id: &str| (0, Arc::new(v1::Error { id: id.into(), ..Default::default() }));
    let last = bench.history.push(Write { errors: vec![error("01a"), error("02a")], ..Write::default() });
    let reader = bench.history.reader();
    for full in [true, false] {
        bench.full.store(full, Relaxed);
        if !full {
            bench.until(|progress| progress.written == last).await;
        }
        let found = reader.errors("01", 9).await.unwrap();
        assert_eq!(found.iter().map(|error| error.id.as_str()).collect::<Vec<_>>(), ["01a"], "{full}");
    }
}

#[test]
fn compacting_keeps_the_last_changes_about_a_node() {
    let away = |at| Change::Away { node: "n".into(), away: Away { at, for_good: false } };
    let name = || "n".to_owned();
    let attends =
        || Change::Attends(Box::new(KnownNode { name: name(), hello: v1::Hello::default(), away: None }));
    let mut changes = vec![attends(), away(1), attends(), away(2), away(3)];
    compact(&mut changes, 0);
    assert_eq!(changes, [attends(), away(3)]);
    let mut changes = vec![attends(), away(1), Change::Forget { node: name() }];
    compact(&mut changes, 0);
    assert_eq!(changes, [Change::Forget { node: name() }]);
}

#[test]
fn compacting_keeps_the_last_change_about_each_thing() {
    let hold = |quarantined| Change::Hold { ward: ("n".into(), "w".into()), quarantined };
    let open =
        |due_at| Change::Open(PendingCommand { id: 1, due_at, ..intent(CommandKind::Restart, "w", 3) });
    let close = Change::Close { id: 1, at: 0, outcome: String::new() };
    let mut changes = vec![hold(true), open(1), open(2), close.clone(), hold(false)];
    let mut unknown = changes.clone();
    compact(&mut changes, 1);
    assert_eq!(changes, [close, hold(false)]);
    compact(&mut unknown, 0);
    assert_eq!(unknown, [hold(false)]);
    let mut changes = vec![open(1), open(2)];
    compact(&mut changes, 0);
    assert_eq!(changes, [open(2)]);
}
