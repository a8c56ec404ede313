//! The job queues that wardkeep is compared with. `cargo measure jobs` runs this program: it does what its arguments
//! say, and prints the figures.
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::disallowed_methods)]

mod apalis;
mod fang;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Mutex,
    time::{Duration, Instant},
};

/// How long jobs are added.
const LASTS: Duration = Duration::from_secs(2);

/// Jobs that are added together.
const BATCH: usize = 100;

/// Jobs that are carried out, to see how long that takes.
const MANY: usize = 2_000;

/// Jobs that are added one by one to idle workers, and the pause between them.
const SINGLE: (usize, Duration) = (200, Duration::from_millis(20));

/// Jobs that run at the same time.
const WORKERS: usize = 64;

/// Jobs that run while their worker is killed.
const HELD: usize = 100;

/// Jobs with this number and higher ones never end.
const HOLD: usize = 1 << 32;

/// When each job has begun, by its number.
static BEGUN: Mutex<BTreeMap<usize, Instant>> = Mutex::new(BTreeMap::new());

/// What a job does.
async fn work(number: usize) {
    BEGUN.lock().unwrap().entry(number).or_insert_with(Instant::now);
    if number >= HOLD {
        std::future::pending::<()>().await;
    }
}

/// A job queue with its file in a directory.
trait Peer {
    async fn open(file: &Path) -> Self;
    async fn add(&mut self, number: usize);
    /// Adds [`BATCH`] jobs together. Returns false if that is not possible.
    async fn add_batch(&mut self) -> bool;
    async fn work(&mut self, workers: usize);
}

async fn until_begun(jobs: usize) {
    while BEGUN.lock().unwrap().len() < jobs {
        tokio::time::sleep(Duration::from_micros(200)).await;
    }
}

async fn measure<P: Peer>(what: &str, file: &Path) -> Vec<f64> {
    let mut peer = P::open(file).await;
    let begin = Instant::now();
    match what {
        "add" => {
            let mut added = 0.0;
            while begin.elapsed() < LASTS {
                peer.add(0).await;
                added += 1.0;
            }
            vec![added / begin.elapsed().as_secs_f64()]
        }
        "batch" => {
            let mut added = 0;
            while begin.elapsed() < LASTS {
                if !peer.add_batch().await {
                    return vec![f64::NAN];
                }
                added += BATCH;
            }
            vec![added as f64 / begin.elapsed().as_secs_f64()]
        }
        "done" => {
            for number in 0..MANY {
                peer.add(number).await;
            }
            let begin = Instant::now();
            peer.work(WORKERS).await;
            until_begun(MANY).await;
            vec![MANY as f64 / begin.elapsed().as_secs_f64()]
        }
        "delay" => {
            peer.work(WORKERS).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let mut added = Vec::new();
            for number in 0..SINGLE.0 {
                tokio::time::sleep(SINGLE.1).await;
                added.push(Instant::now());
                peer.add(number).await;
            }
            until_begun(SINGLE.0).await;
            let begun = BEGUN.lock().unwrap();
            let mut waits: Vec<_> = begun.iter().map(|(number, begun)| *begun - added[*number]).collect();
            waits.sort_unstable();
            [50, 99].map(|percent| waits[waits.len() * percent / 100].as_secs_f64() * 1e3).into()
        }
        "hold" | "again" => {
            if what == "hold" {
                for number in 0..HELD {
                    peer.add(HOLD + number).await;
                }
            }
            // More workers than jobs, because fang gives some jobs to two of them.
            peer.work(2 * HELD).await;
            until_begun(HELD).await;
            println!("{HELD}");
            std::future::pending().await
        }
        _ => panic!("add, batch, done, delay, hold or again"),
    }
}

#[tokio::main]
async fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [peer, what, file] = args.as_slice() else { panic!("wardkeep-job-peers apalis|fang WHAT FILE") };
    let file = Path::new(file);
    let figures = match peer.as_str() {
        "apalis" => measure::<apalis::Queue>(what, file).await,
        _ => measure::<fang::Queue>(what, file).await,
    };
    println!("{}", figures.iter().map(f64::to_string).collect::<Vec<_>>().join(" "));
}
