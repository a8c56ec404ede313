//! Takes orders from a queue, and writes them to the ledger in batches.

use std::{io::Write as _, path::PathBuf, sync::Arc};

use anyhow::Context as _;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

const BATCH: usize = 100;

/// Clones share the queue, so it outlives a run that fails.
#[derive(Clone)]
pub(crate) struct Consumer {
    queue: Arc<Mutex<mpsc::Receiver<String>>>,
    ledger: PathBuf,
}

pub(crate) fn new(ledger: PathBuf) -> (mpsc::Sender<String>, Consumer) {
    let (sender, queue) = mpsc::channel(BATCH);
    (sender, Consumer { queue: Arc::new(Mutex::new(queue)), ledger })
}

impl Consumer {
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut queue = self.queue.lock().await;
        let mut batch = Vec::new();
        while let Some(Some(order)) = stop.run_until_cancelled(queue.recv()).await {
            batch.push(order);
            if batch.len() == BATCH {
                self.write(&std::mem::take(&mut batch)).context("cannot write a batch")?;
            }
        }

        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        self.write(&batch).context("cannot write the last batch")
    }

    fn write(&self, batch: &[String]) -> std::io::Result<()> {
        let mut ledger = std::fs::File::options().create(true).append(true).open(&self.ledger)?;
        batch.iter().try_for_each(|order| writeln!(ledger, "{order}"))
    }
}
